//! ElasticMQ's `elasticmq.conf`, with the keys of 1.x and 2.x.

mod hocon;
mod queues;
mod server;

use serde_json::json;

use self::hocon::{Document, Entry};
use crate::aws::VHOST;
use crate::{Error, Files, Outcome, Plan, SourceFile};

/// Not `anonymous`: `apply` would give its permissions to a running broker's user of that name.
const USER: &str = "elasticmq";

/// Sections that only ElasticMQ's files begin a line with.
const MARKS: [&str; 5] = ["queues", "rest-sqs", "rest-stats", "node-address", "messages-storage"];

pub(crate) fn detects(file: &SourceFile) -> bool {
    let opens = |line: &str, section: &str| {
        line.trim_start().strip_prefix(section).is_some_and(|rest| {
            rest.trim_start_matches([' ', '\t', '=', ':']).starts_with('{')
                || section != "queues" && rest.starts_with('.')
        })
    };
    let name = file.name().to_ascii_lowercase();
    let has_mark = || file.text.lines().any(|line| MARKS.iter().any(|mark| opens(line, mark)));
    name.starts_with("elasticmq") && name.ends_with(".conf")
        || (name.contains(".conf") || name.ends_with(".hocon")) && has_mark()
}

pub(crate) fn plan(found: &[SourceFile], files: &Files<'_>) -> Result<Plan, Error> {
    let mut plan = Plan { product: "ElasticMQ".to_owned(), ..Plan::default() };
    let rank =
        |file: &&SourceFile| (file.name() != "elasticmq.conf", !file.text.contains("include"));
    let Some(main) = found.iter().min_by_key(rank) else { return Ok(plan) };
    let document = Document::read(main, files, &mut plan)?;
    server::plan(&document.root(), &mut plan);
    let stored = stored_queues(&document.root(), main, files, &mut plan)?;
    let documents: Vec<_> = [Some(&document), stored.as_ref()].into_iter().flatten().collect();
    let sections = documents.iter().filter_map(|document| document.root().get("queues"));
    queues::plan(&sections.collect::<Vec<_>>(), &mut plan);
    for file in found {
        if !documents.iter().any(|document| document.paths.contains(&file.path)) {
            let detail = format!("{} does not include it; plan it separately", main.name());
            plan.advise(file.origin(), format!("file {}", file.name()), detail);
        }
    }
    accept_any_key(main, &mut plan);
    Ok(plan)
}

/// Test mode would also open SNS, whose subscriptions reach the local network.
fn accept_any_key(main: &SourceFile, plan: &mut Plan) {
    plan.define("users", json!({ "name": USER, "password_hash": "", "tags": [] }));
    let permission =
        json!({ "user": USER, "vhost": VHOST, "configure": ".*", "write": ".*", "read": ".*" });
    plan.define("permissions", permission);
    plan.set("aws.anonymous_user", USER);
    plan.set("aws.sqs_accepts_any_key", true);
    let detail = format!(
        "as before, anyone who reaches the listener can use all queues with any key, as the user \
         {USER}. To require keys, remove aws.sqs_accepts_any_key. Other services need one"
    );
    plan.for_start.credentials_item = Some(plan.items.len());
    plan.note(Outcome::Changed, main.origin(), "clients' credentials", detail);
}

/// The file in which ElasticMQ keeps the queues that clients have created.
fn stored_queues(
    root: &Entry<'_>,
    main: &SourceFile,
    files: &Files<'_>,
    plan: &mut Plan,
) -> Result<Option<Document>, Error> {
    let storage = root.get("queues-storage").or_else(|| root.get("persisted-queues-storage"));
    let Some(storage) = storage.filter(|storage| server::is_enabled(storage) == Some(true)) else {
        return Ok(None);
    };
    let named = storage.get("path").and_then(|path| path.text()).unwrap_or_default();
    match files.find(named, main) {
        Some(path) => Document::read(&files.read(&path)?, files, plan).map(Some),
        None => {
            let detail = format!(
                "not found, so queues that clients have created are missing; put it beside {}, and \
                 plan again",
                main.name()
            );
            plan.note(Outcome::Manual, storage.origin(), format!("stored queues {named}"), detail);
            Ok(None)
        }
    }
}

/// Adds the item of a key.
fn note(plan: &mut Plan, entry: &Entry<'_>, outcome: Outcome, detail: impl Into<String>) {
    plan.note(outcome, entry.origin(), entry.subject(), detail);
}

/// Reports a key that ElasticMQ does not have.
fn unknown<'k>(plan: &mut Plan, entry: &Entry<'_>, known: impl IntoIterator<Item = &'k str>) {
    let distance = |key: &&str| strsim::damerau_levenshtein(key, entry.key());
    let detail = match known.into_iter().min_by_key(distance).filter(|key| distance(key) <= 3) {
        Some(meant) => format!("unknown key, which has no effect; did you mean {meant}?"),
        None => "unknown key, which has no effect unless a placeholder uses it".to_owned(),
    };
    plan.for_start.advisory_in_tests.push(plan.items.len());
    note(plan, entry, Outcome::Manual, detail);
}

/// Reports a value that ElasticMQ would refuse.
fn invalid(plan: &mut Plan, entry: &Entry<'_>, expected: &str) {
    note(plan, entry, Outcome::Manual, format!("left out: it must be {expected}"));
}
