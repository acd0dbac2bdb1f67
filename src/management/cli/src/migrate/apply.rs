//! `isthmus migrate apply`.

use clap::Args;
use isthmus_api::definitions::{ImportReport, LeftOutCode};
use isthmus_api::field;
use isthmus_api::overview::CurrentUser;
use isthmus_api::previews::ImportPreview;
use isthmus_api::users::User;
use isthmus_definitions::paused_kind;
use isthmus_migrate::Plan;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::existing::{self, Kept, Reason};
use super::setting_keys;
use super::source::SourceArgs;
use super::{aws, folder, report};
use crate::Host;
use crate::api_client::Reply;
use crate::definitions;
use crate::table::{cell, printable};
use crate::{Broker, GUEST, ManageError, Target, say};

const PATH: &str = "/api/definitions";

#[derive(Debug, Args)]
#[command(mut_arg("source", |source| source.value_name("DIR|SOURCE").help(
    "The folder that `plan --out` wrote, or a source as for `plan`"
)))]
pub(super) struct ApplyArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Replace users, permissions, policies and bridges that exist; never your own login
    #[arg(long)]
    overwrite: bool,
}

pub(super) fn run(args: &ApplyArgs, target: &Target, host: &dyn Host) -> Result<(), ManageError> {
    let plan = match args.source.path().filter(|path| folder::is_plan(path)) {
        Some(_) if args.source.accept_wider_access => {
            let text = "--accept-wider-access cannot change a written plan; pass it to `migrate \
                        plan`, or apply the source";
            return Err(ManageError::Usage(text.to_owned()));
        }
        Some(path) => folder::read(path)?,
        None => args.source.plan(host)?,
    };
    let broker = Broker::new(target, host)?;
    broker.require_isthmus()?;
    let operator = match broker.api.is_local() {
        true => crate::GUEST.to_owned(),
        false => broker.get::<CurrentUser>("/api/whoami")?.body.name,
    };
    // Without their secrets, the bridges that exist would all differ from the plan.
    let has_parameters = plan.definitions.get("parameters").is_some_and(|it| *it != json!([]));
    let before = broker.get::<IgnoredAny>(&format!("{PATH}?secrets={has_parameters}"))?.json;
    aws::check_accounts(&broker, &plan, &before)?;
    let mut selection = existing::select(&plan.definitions, &before, &operator, args.overwrite);
    let queues = selection.queues_with_attributes();
    if !args.overwrite && !queues.is_empty() {
        let document = json!({ "queues": queues });
        let preview = broker.post_for::<ImportPreview>(&format!("{PATH}-preview"), &document)?;
        selection.keep_changed_queues(&preview.body.differences);
    }
    let response = broker.api.ask("import", "POST", PATH, Some(&json!(selection.import)))?;
    let after = broker.get::<IgnoredAny>(PATH)?.json;
    let created = existing::created(&before, &after);
    let response = Reply::<Option<ImportReport>>::decode(PATH, response)?;
    let listed = response.body.map(|report| report.left_out).unwrap_or_default();
    let listed = Reply::rows(listed, &response.json[field!(ImportReport, left_out)]);
    let listed = listed.iter().filter(|one| one.code != LeftOutCode::Reserved);
    let (paused, refused): (Vec<_>, Vec<_>) = listed.partition(|one| paused_kind(one).is_some());
    let (settings, open_items) = (setting_keys(&plan.settings), report::open_items(&plan));
    let extra_guest = has_extra_guest(&plan, &after);
    if broker.json {
        let wider = Vec::from_iter(plan.items.iter().filter(|item| item.wider_access.is_some()));
        say(&report::json_text(&json!({
            "created": created,
            "existing": selection.existing,
            "kept": selection.kept,
            "paused": paused,
            "left_out": refused,
            "settings": settings,
            "open_items": open_items,
            "extra_guest": extra_guest,
            "wider_access": wider,
        })));
    } else {
        say(&match created.is_empty() {
            true => "Created nothing.".to_owned(),
            false => format!("Created {}.", report::counted(&created)),
        });
        if !selection.existing.is_empty() {
            say(&printable(&format!("Already there: {}.", report::counted(&selection.existing))));
        }
        say_kept(&selection.kept);
        let [paused, refused] =
            [&paused, &refused].map(|rows| Vec::from_iter(rows.iter().map(|row| &row.body)));
        definitions::report(&paused, &refused);
        if !settings.is_empty() {
            say(&printable(&format!(
                "These settings take effect only in the configuration file, after a restart: {}. \
                 Copy them from the isthmus.toml that `plan --out` writes.",
                settings.join(", ")
            )));
        }
        if extra_guest {
            say(
                "This broker keeps its user guest, which the source does not have. Create another \
                 administrator, and run `isthmus users delete guest`.",
            );
        }
        if open_items > 0 {
            say(&format!("Manual or unsupported items: {open_items}. `plan` lists them."));
        }
        for line in report::wider_access(&plan, &args.source.name()) {
            say(&printable(&line));
        }
    }
    let differs = selection.kept.iter().any(|kept| kept.reason == Reason::Differs);
    if differs || open_items > 0 || !refused.is_empty() { Err(ManageError::Manual) } else { Ok(()) }
}

/// `auth.guest` applies only to a broker's first start.
fn has_extra_guest(plan: &Plan, exported: &Value) -> bool {
    let has_guest = |users: &Value| {
        users.as_array().into_iter().flatten().any(|user| user[field!(User, name)] == GUEST)
    };
    plan.settings.get("auth").and_then(|auth| auth.get("guest")?.as_bool()) == Some(false)
        && has_guest(&exported["users"])
        && !plan.definitions.get("users").is_some_and(has_guest)
}

fn say_kept(kept: &[Kept<'_>]) {
    if kept.iter().any(|one| one.reason == Reason::Password) {
        say("Existing users keep their passwords; --overwrite sets those of the plan.");
    }
    for Kept { section, object, reason } in kept {
        let why = match reason {
            Reason::Password => continue,
            Reason::OwnLogin => "it is your own login; change it as another administrator",
            Reason::Differs => "it differs from the plan; --overwrite replaces it",
        };
        let field = |(name, value): (&String, &Value)| format!("{name} '{}'", cell(value));
        let fields: Vec<_> = object.iter().map(field).collect();
        say(&format!("kept: {} {}: {why}", printable(section), fields.join(", ")));
    }
}
