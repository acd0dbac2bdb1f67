//! Checks a plan with the broker's own configuration loader and definitions import.

use isthmus_cli::{GUEST, ManageError, setting_keys};
use isthmus_definitions::{Document, LeftOutCode};
use isthmus_migrate::{Origin, Outcome, Plan, WiderAccess};
use serde_json::Value;
use toml::Table;

use crate::config::{Backend, Config, Problem, Sources};
use crate::definitions::left_out;

/// Without one of these settings, a broker could admit more clients than the source did.
const RESTRICTING: [&str; 3] = ["auth.", "tls.", "listeners.client_auth"];

/// Adds a manual item for everything that a broker would refuse. Such settings are removed, because
/// they would stop its start, unless they restrict clients. Such definitions stay, for the operator
/// to fix.
pub(crate) fn verify(plan: &mut Plan, source: &str) -> Result<(), ManageError> {
    let mut accepted = plan.settings.clone();
    let config = loop {
        let problem = match load(&accepted) {
            Ok(config) => break config,
            Err(problem) => problem,
        };
        let key = cause(&accepted, &problem)?;
        remove(&mut accepted, &key);
        let action = if restricts(&plan.settings, &key) {
            "the broker does not start until you fix it in isthmus.toml"
        } else {
            remove(&mut plan.settings, &key);
            "left out of isthmus.toml; set it yourself"
        };
        let origin = origin(plan, source, |_, detail| detail.contains(&key));
        let Problem { key: refused, message, .. } = problem;
        let detail = format!("{action} ({refused}: {message})");
        plan.note(Outcome::Manual, origin, format!("setting {key}"), detail);
    };
    let mut document = Document::default();
    plan.definitions.iter().for_each(|(name, value)| document.set(name, value.clone()));
    note_first_user(plan, &document, &config, source);
    note_websockets(plan, source);
    let refused = left_out(document, &config).map_err(|error| failed(&error))?;
    for one in refused.iter().filter(|one| one.code != LeftOutCode::Reserved) {
        let name = one.object.get("name").and_then(Value::as_str);
        let kind = one.section.get(..4).unwrap_or_default();
        let is_it = |subject: &str, _: &str| {
            subject.starts_with(kind) && subject.split([' ', '\'']).any(|word| Some(word) == name)
        };
        let origin = origin(plan, source, is_it);
        let detail = format!("the import refuses it: {}; {}", one.reason, one.action);
        plan.note(Outcome::Manual, origin, one.described(), detail);
    }
    Ok(())
}

/// Without its `off`, a listener would open at its default address.
fn restricts(settings: &Table, key: &str) -> bool {
    let address = |name: &str| settings.get("listeners")?.get(name)?.as_str();
    key.strip_prefix("listeners.").and_then(address) == Some("off")
        || RESTRICTING.iter().any(|section| key.starts_with(section))
}

/// Says who administers a new broker, if the plan has no administrator.
fn note_first_user(plan: &mut Plan, document: &Document, config: &Config, source: &str) {
    let is_reported = plan.items.iter().any(|item| item.subject == "administrator");
    if is_reported || document.administrator().is_some() {
        return;
    }
    let replaces_guest = document.section("users").iter().any(|user| user["name"] == GUEST);
    let backends = &config.auth.backends.0;
    let detail = if config.auth.guest && !replaces_guest && backends.contains(&Backend::Internal) {
        "a new broker has guest with the password guest, and its access key test, for local \
         clients. To replace it, set ISTHMUS_DEFAULT_USER and ISTHMUS_DEFAULT_PASS for the first start"
    } else if *backends == [Backend::Internal] {
        "a new broker with these files has none, not even guest. Set ISTHMUS_DEFAULT_USER, to a \
         name that is not in the plan, and ISTHMUS_DEFAULT_PASS for its first start, or use \
         `migrate apply`"
    } else {
        return;
    };
    plan.note(Outcome::Changed, Origin::whole(source), "administrator", detail);
}

/// The console's listener stays open for the CLI, and is a way around client certificates.
fn note_websockets(plan: &mut Plan, source: &str) {
    let rules = plan.settings.get("listeners").and_then(|all| all.get("client_auth")?.as_table());
    let is_reported =
        plan.items.iter().any(|item| item.wider_access == Some(WiderAccess::ConsoleWebsockets));
    if !is_reported
        && rules.is_some_and(|rules| rules.values().any(|rule| rule.as_str() == Some("required")))
    {
        let detail = "listeners.http serves WebSockets, where users with a password need no client \
                      certificate. Keep it on 127.0.0.1, or replace it by https with client_auth";
        plan.note(Outcome::Changed, Origin::whole(source), "console listener", detail);
    }
}

/// The origin of the first item whose subject and detail match, or else the whole source.
fn origin(plan: &Plan, source: &str, matches: impl Fn(&str, &str) -> bool) -> Origin {
    let item = plan.items.iter().find(|item| matches(&item.subject, &item.detail));
    item.map_or_else(|| Origin::whole(source), |item| item.origin.clone())
}

fn failed(error: &dyn std::fmt::Display) -> ManageError {
    ManageError::Usage(format!("cannot check the plan: {error}"))
}

/// The configuration, or its first problem.
fn load(settings: &Table) -> Result<Config, Problem> {
    let sources =
        Sources { plan: Some(("plan".into(), settings.to_string())), ..Sources::default() };
    Config::load_whole(&sources).map_err(|mut problems| problems.remove(0))
}

/// The key to remove. A problem may name a key that is missing, and that another one requires.
fn cause(settings: &Table, problem: &Problem) -> Result<String, ManageError> {
    for key in [problem.key.clone()].into_iter().chain(setting_keys(settings)) {
        let mut rest = settings.clone();
        if remove(&mut rest, &key) && !load(&rest).is_err_and(|next| is_same(&next, problem)) {
            return Ok(key);
        }
    }
    Err(failed(&format_args!("{}: {}", problem.key, problem.message)))
}

fn is_same(one: &Problem, other: &Problem) -> bool {
    one.key == other.key && one.message == other.message
}

/// Whether the key was there.
fn remove(table: &mut Table, key: &str) -> bool {
    table.remove(key).is_some()
        || key.split_once('.').is_some_and(|(section, rest)| {
            let inner = table.get_mut(section).and_then(toml::Value::as_table_mut);
            inner.is_some_and(|inner| remove(inner, rest))
        })
}
