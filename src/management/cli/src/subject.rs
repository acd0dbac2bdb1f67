//! The object that a request is about, so that errors name it instead of an HTTP path.

use percent_encoding::percent_decode_str;

use crate::table::printable;

/// The start of a path, the object's description, and the command that lists such objects. The
/// first match applies. `{v}` is the virtual host.
#[rustfmt::skip]
const OBJECTS: &[(&str, &str, &str)] = &[
    ("access-keys/{a}", "access key {a}", "access-keys list"),
    ("bindings/{v}/e/{a}/e/{b}", "exchange {a} or {b}", "exchanges list"),
    ("bindings/{v}/e/{a}/q/{b}", "exchange {a} or queue {b}", "queues list"),
    ("bridges/{v}/{a}", "bridge {a}", "bridges list"),
    ("connections/{a}", "connection {a}", "connections list"),
    ("data-streams/{v}/{a}/consumers/{b}", "consumer {b} of data stream {a}", "data-streams show {a}"),
    ("data-streams/{v}/{a}", "data stream {a}", "data-streams list"),
    ("delivery-streams/{v}/{a}", "delivery stream {a}", "delivery-streams list"),
    ("exchanges/{v}/{a}", "exchange {a}", "exchanges list"),
    ("iam/roles/{v}/{a}/policies/{b}", "policy {b} of role {a}", "iam roles show {a}"),
    ("iam/roles/{v}/{a}", "role {a}", "iam roles list"),
    ("iam/users/{a}/policies/{b}", "policy {b} of user {a}", "iam users list"),
    ("iam/users/{a}", "IAM user {a}", "iam users list"),
    ("parameters/federation-upstream/{v}/{a}", "upstream {a}", "federation list"),
    ("parameters/shovel/{v}/{a}", "bridge {a}", "bridges list"),
    ("permissions/{v}/{a}", "permission entry of user {a}", "permissions list"),
    ("operator-policies/{v}/{a}", "operator policy {a}", "policies list --operator"),
    ("policies/{v}/{a}", "policy {a}", "policies list"),
    ("queries/{v}/{a}", "query {a}", "queries list"),
    ("queues/{v}/{a}", "queue {a}", "queues list"),
    ("scheduled/{v}/{a}", "scheduled message {a}", "scheduled list"),
    ("sns/{v}/applications/{a}/{b}/endpoints/{c}", "endpoint {c} of platform application {b}", "push endpoints {a} {b}"),
    ("sns/{v}/applications/{a}/{b}", "platform application {b}", "push list"),
    ("stream/super-streams/{v}/{a}", "super stream {a}", "streams list --super"),
    ("streams/{v}/{a}/offsets/{b}", "offset {b} of stream {a}", "streams offsets {a}"),
    ("streams/{v}/{a}/publishers/{b}", "publisher {b} of stream {a}", "streams publishers {a}"),
    ("streams/{v}/{a}", "stream {a}", "streams list"),
    ("table-schemas/{v}/{a}", "table schema {a}", "table-schemas list"),
    ("topics/{v}/{a}/subscriptions/{b}", "subscription {b} of topic {a}", "topics subscriptions {a}"),
    ("topics/{v}/{a}", "topic {a}", "topics list"),
    ("user-limits/{a}", "user {a}", "users list"),
    ("users/{a}", "user {a}", "users list"),
];

/// Other paths that continue with a virtual host, besides those of [`OBJECTS`].
const IN_VHOST: [&str; 11] = [
    "consumers/",
    "definitions/",
    "federation-links/",
    "message-search/",
    "migrations/",
    "mqtt/retained/",
    "query-checks/",
    "query-previews/",
    "topic-subscriptions/",
    "trace/",
    "vhosts/",
];

pub(crate) struct Subject {
    /// Such as "queue 'jobs' in virtual host '/'".
    pub(crate) name: String,
    list_command: String,
    /// Whether the path is that of an object directly in a virtual host, which PUT would create.
    is_top_level: bool,
}

impl Subject {
    /// `path` has no query.
    pub(crate) fn of(path: &str) -> Option<Subject> {
        let words = Vec::from_iter(path.strip_prefix("/api/")?.split('/'));
        OBJECTS.iter().find_map(|(pattern, name, list)| {
            let parts = Vec::from_iter(pattern.split('/'));
            let is_top_level = parts.len() == words.len() && pattern.ends_with("{v}/{a}");
            let (mut name, mut list) = ((*name).to_owned(), (*list).to_owned());
            for (&part, &word) in parts.iter().zip(words.get(..parts.len())?) {
                if part == "{v}" {
                    name += &format!(" in virtual host {}", quoted(word));
                    if word != "%2F" {
                        list += &format!(" --vhost {}", quoted(word));
                    }
                } else if part.starts_with('{') {
                    [name, list] = [name, list].map(|text| text.replacen(part, &quoted(word), 1));
                } else if part != word {
                    return None;
                }
            }
            Some(Subject { name, list_command: list, is_top_level })
        })
    }

    fn vhost_of(path: &str) -> Option<Subject> {
        let path = path.strip_prefix("/api/")?;
        let prefixes = OBJECTS.iter().filter_map(|object| Some(object.0.split_once("{v}")?.0));
        let rest = prefixes.chain(IN_VHOST).find_map(|prefix| path.strip_prefix(prefix))?;
        let name = format!("virtual host {}", quoted(rest.split('/').next()?));
        Some(Subject { name, list_command: "vhosts list".to_owned(), is_top_level: false })
    }
}

fn quoted(segment: &str) -> String {
    format!("'{}'", printable(&percent_decode_str(segment).decode_utf8_lossy()))
}

/// Explains a 404. `reason` is the broker's, if it says more than the status.
pub(crate) fn not_found(method: &str, path: &str, reason: Option<&str>) -> String {
    let object = Subject::of(path).filter(|object| !(method == "PUT" && object.is_top_level));
    match (object.or_else(|| Subject::vhost_of(path)), reason) {
        (Some(Subject { name, list_command, .. }), None) => {
            format!("{name} was not found; see `isthmus {list_command}`")
        }
        (Some(Subject { name, list_command, .. }), Some(reason)) if !reason.contains(';') => {
            // AWS's error texts do not quote the object, and most do not name it.
            let subject = if reason.contains('\'') { String::new() } else { name + ": " };
            format!("{subject}{}; see `isthmus {list_command}`", reason.trim_end_matches('.'))
        }
        (_, Some(reason)) => reason.to_owned(),
        (None, None) if path.starts_with("/api/jobs/") => {
            "the broker no longer knows the job; check the queues, and repeat the command if \
             messages remain"
                .to_owned()
        }
        (None, None) => "the broker does not support this command; check that --url is the \
                         management API, and that the broker is as recent as this CLI"
            .to_owned(),
    }
}
