//! Translates rights to JMS destinations into permissions that allow no more than they did.

use std::collections::{BTreeSet, HashMap};

use serde_json::json;

use super::users::User;
use super::wildcard::{Wildcard, escape};
use super::{VHOST, list};
use crate::wider::{ALL_FIELDS, Exclusion, WiderAccess, Withheld};
use crate::{Files, Origin, Outcome, Plan};

/// Queues and exchanges that hold topic messages or replies, which a queue wildcard must not reach.
const RESERVED_QUEUES: &str = r"amq\.|(?:jms|stomp|mqtt)-subscription-|mqtt-shared-";
const TEMPORARY_QUEUES: &str = r"amq\.rabbitmq\.reply-to\..*";
const TEMPORARY_TOPICS: &str = r"(?:jms|stomp)-temp-topic\.";
const SUBSCRIPTIONS: &str = "(?:jms|stomp)-subscription-";

/// The broker's limit for a compiled pattern, less a margin for the look-aheads.
const COMPILED_BYTES_MAX: usize = 900 << 10;
const LOOK_AHEADS_MAX: usize = 500;

/// The names that match `names` but none of `except`.
#[derive(Clone)]
pub(crate) struct Grant<'a> {
    pub(crate) names: &'a Wildcard,
    pub(crate) except: Vec<&'a Wildcard>,
}

impl<'a> Grant<'a> {
    pub(crate) fn new(names: &'a Wildcard) -> Grant<'a> {
        Grant { names, except: Vec::new() }
    }
}

/// What a user may do in the source.
#[derive(Default)]
pub(crate) struct Rights<'a> {
    pub(crate) create_queues: Vec<Grant<'a>>,
    pub(crate) write_queues: Vec<Grant<'a>>,
    pub(crate) read_queues: Vec<Grant<'a>>,
    pub(crate) write_topics: Vec<Grant<'a>>,
    pub(crate) read_topics: Vec<Grant<'a>>,
    pub(crate) writes_temporary: bool,
    pub(crate) reads_temporary: bool,
    pub(crate) subscribes_durably: bool,
    /// Whether some of `read_topics` allow no durable subscriptions.
    pub(crate) has_non_durable_topics: bool,
}

impl Rights<'_> {
    pub(crate) fn all() -> Rights<'static> {
        static ALL: Wildcard = Wildcard::ALL;
        let all = || vec![Grant::new(&ALL)];
        Rights {
            create_queues: all(),
            write_queues: all(),
            read_queues: all(),
            write_topics: all(),
            read_topics: all(),
            writes_temporary: true,
            reads_temporary: true,
            subscribes_durably: true,
            has_non_durable_topics: false,
        }
    }
}

/// The parts of a user's permissions that allow more than `rights`.
fn wider_access(
    rights: &Rights<'_>,
    is_unrestricted: bool,
    has_client_ids: bool,
) -> Vec<(WiderAccess, Exclusion)> {
    let writes_all = is_everything(&rights.write_topics);
    let has_subscriptions = has_client_ids
        || rights.subscribes_durably && writes_all && is_everything(&rights.read_topics);
    let mut wider = Vec::new();
    // In the source, only the connection that owns a temporary topic can subscribe to it.
    if !is_unrestricted && rights.read_topics.iter().any(|it| it.names.first_word().is_none()) {
        let (exchange, names) = (Some("amq.topic".to_owned()), Some("[*#](?s:.*)".to_owned()));
        let effect = "such subscriptions are refused";
        let part = Exclusion { exchange, fields: &["read"], names, effect };
        wider.push((WiderAccess::TemporaryTopics, part));
    }
    if has_subscriptions && rights.has_non_durable_topics {
        let names = Some(format!("{SUBSCRIPTIONS}.*"));
        let effect = "the user has no durable subscriptions";
        let part = Exclusion { exchange: None, fields: ALL_FIELDS, names, effect };
        wider.push((WiderAccess::DurableSubscriptions, part));
    }
    wider
}

fn is_everything(grants: &[Grant<'_>]) -> bool {
    grants.iter().any(|grant| *grant.names == Wildcard::ALL && grant.except.is_empty())
}

/// How a set of names becomes a regular expression.
type Render = fn(&Wildcard) -> String;

/// The alternatives of a pattern. Wildcards do not match names that begin with `reserved`.
fn alternatives(
    grants: &[Grant<'_>],
    names: Render,
    except: Render,
    reserved: &str,
) -> Vec<String> {
    let (mut plain, mut guarded) = (BTreeSet::new(), BTreeSet::new());
    let is_all = is_everything(grants);
    for grant in grants.iter().filter(|grant| !is_all || *grant.names == Wildcard::ALL) {
        let excepted: Vec<_> = grant.except.iter().map(|each| except(each)).collect();
        let regex = match excepted.join("|") {
            none if none.is_empty() => names(grant.names),
            excepted => format!("(?!(?:{excepted})$){}", names(grant.names)),
        };
        let may_be_reserved = grant.names.first_word().is_none_or(|word| {
            word == "amq" || ["jms-", "stomp-", "mqtt-"].iter().any(|start| word.starts_with(start))
        });
        if may_be_reserved && !reserved.is_empty() { &mut guarded } else { &mut plain }
            .insert(regex);
    }
    let guarded = Vec::from_iter(guarded).join("|");
    let guarded = (!guarded.is_empty()).then(|| format!("(?!{reserved})(?:{guarded})"));
    plain.into_iter().chain(guarded).collect()
}

/// The patterns of a permission and of its topic permissions, each as alternatives.
#[derive(Default)]
struct Patterns {
    is_unrestricted: bool,
    configure: Vec<String>,
    write: Vec<String>,
    read: Vec<String>,
    queue_keys: Vec<String>,
    written_keys: Vec<String>,
    read_keys: Vec<String>,
    /// Whether the user could subscribe durably, and needs a permission for each client id.
    needs_client_ids: bool,
    is_too_large: bool,
}

impl Patterns {
    fn new(rights: &Rights<'_>) -> Patterns {
        let has_all_topics =
            is_everything(&rights.write_topics) && is_everything(&rights.read_topics);
        let has_temporary = rights.writes_temporary && rights.reads_temporary;
        let of_queues = [&rights.create_queues, &rights.write_queues, &rights.read_queues];
        if has_all_topics
            && has_temporary
            && rights.subscribes_durably
            && of_queues.iter().all(|grants| is_everything(grants))
        {
            return Patterns { is_unrestricted: true, ..Patterns::default() };
        }
        let queues =
            |grants| alternatives(grants, Wildcard::regex, Wildcard::regex, RESERVED_QUEUES);
        let unless = |is_allowed| if is_allowed { "" } else { TEMPORARY_TOPICS };
        let mut patterns = Patterns {
            configure: queues(&rights.create_queues),
            read: queues(&rights.read_queues),
            queue_keys: queues(&rights.write_queues),
            written_keys: alternatives(
                &rights.write_topics,
                Wildcard::regex,
                Wildcard::regex,
                unless(rights.writes_temporary),
            ),
            read_keys: alternatives(
                &rights.read_topics,
                Wildcard::regex_of_keys_within,
                Wildcard::regex_of_keys_overlapping,
                unless(rights.reads_temporary),
            ),
            ..Patterns::default()
        };
        patterns.drop_too_large();
        patterns.add_fixed_names(rights, has_all_topics);
        patterns
    }

    /// An import would skip such a pattern, and a missing topic permission allows everything.
    fn drop_too_large(&mut self) {
        let Patterns { configure, read, queue_keys, written_keys, read_keys, .. } = self;
        for alternatives in [configure, read, queue_keys, written_keys, read_keys] {
            if !compiles(&anchored(alternatives)) {
                alternatives.clear();
                self.is_too_large = true;
            }
        }
    }

    fn add_fixed_names(&mut self, rights: &Rights<'_>, has_all_topics: bool) {
        let subscribes = rights.subscribes_durably && !self.read_keys.is_empty();
        // These permissions also reach the subscriptions of other users.
        if subscribes && has_all_topics {
            for alternatives in [&mut self.configure, &mut self.write, &mut self.read] {
                alternatives.push(format!("{SUBSCRIPTIONS}.*"));
            }
        }
        self.needs_client_ids = subscribes && !has_all_topics;
        if rights.writes_temporary {
            self.queue_keys.push(TEMPORARY_QUEUES.to_owned());
            self.written_keys.push(format!("{TEMPORARY_TOPICS}.*"));
        }
        if rights.reads_temporary {
            // Without wildcards, which would match those of other connections.
            self.read_keys.push(format!("{TEMPORARY_TOPICS}[^*#]+"));
        }
        let exchange = |name: &str, keys: &[String]| (!keys.is_empty()).then(|| escape(name));
        self.write.extend(exchange("amq.default", &self.queue_keys));
        self.write.extend(exchange("amq.topic", &self.written_keys));
        self.read.extend(exchange("amq.topic", &self.read_keys));
    }

    fn define(&self, plan: &mut Plan, user: &str, subscriptions: &[String]) {
        let pattern = |alternatives: &[String]| match self.is_unrestricted {
            true => ".*".to_owned(),
            false => anchored(&[alternatives, subscriptions].concat()),
        };
        let permission = json!({
            "user": user, "vhost": VHOST, "configure": pattern(&self.configure),
            "write": pattern(&self.write), "read": pattern(&self.read),
        });
        plan.define("permissions", permission);
        if self.is_unrestricted {
            return;
        }
        let exchanges = [
            ("", &self.queue_keys, &Vec::new()),
            ("amq.topic", &self.written_keys, &self.read_keys),
        ];
        for (exchange, write, read) in exchanges {
            let permission = json!({
                "user": user, "vhost": VHOST, "exchange": exchange,
                "write": anchored(write), "read": anchored(read),
            });
            plan.define("topic_permissions", permission);
        }
    }
}

fn anchored(alternatives: &[String]) -> String {
    if alternatives.is_empty() {
        String::new()
    } else {
        format!("^(?:{})$", alternatives.join("|"))
    }
}

fn compiles(pattern: &str) -> bool {
    let compile = || {
        let mut builder = regex::RegexBuilder::new(&pattern.replace("(?!", "(?:"));
        builder.size_limit(COMPILED_BYTES_MAX).build().is_ok()
    };
    pattern.len() < 1000 || pattern.matches("(?!").count() <= LOOK_AHEADS_MAX && compile()
}

/// Defines the permissions of each user. `rights_of` gets a user's groups.
pub(crate) fn define<'a>(
    plan: &mut Plan,
    files: &Files<'_>,
    origin: &Origin,
    users: &[User],
    rights_of: impl Fn(&BTreeSet<String>) -> Rights<'a>,
) {
    let mut by_groups = HashMap::new();
    let mut is_restricted = false;
    for user in users {
        let (patterns, rights) = by_groups.entry(&user.groups).or_insert_with(|| {
            let rights = rights_of(&user.groups);
            (Patterns::new(&rights), rights)
        });
        let variable = format!("client-ids.{}", user.source_name);
        let ids = files.variables.get(&variable).filter(|_| patterns.needs_client_ids);
        let of_client = |id: &str| {
            format!("{SUBSCRIPTIONS}{}:.*", escape(&id.replace('%', "%25").replace(':', "%3A")))
        };
        let subscriptions: Vec<_> = ids.iter().flat_map(|ids| list(ids)).map(of_client).collect();
        patterns.define(plan, &user.name, &subscriptions);
        is_restricted |= !patterns.is_unrestricted;
        for (kind, part) in
            wider_access(rights, patterns.is_unrestricted, !subscriptions.is_empty())
        {
            let part =
                Withheld::Permission { user: user.name.clone(), vhost: VHOST.to_owned(), part };
            plan.note_wider(kind, user.origin.clone(), part);
        }

        let mut note = |subject: &str, detail: String| {
            let subject = format!("{subject} of {}", user.source_name);
            plan.note(Outcome::Manual, user.origin.clone(), subject, detail);
        };
        if patterns.needs_client_ids && ids.is_none() {
            let detail = format!(
                "They need a permission for each client id. If this user has any, plan again with \
                 --var {variable}=ID,ID."
            );
            note("durable subscriptions", detail);
        }
        if patterns.is_too_large {
            let detail = "Some need too large a regular expression, and were not granted. Combine \
                          their entries with wildcards, and plan again.";
            note("permissions", detail.to_owned());
        }
    }
    if is_restricted {
        let detail = "Topics and a connection's own temporary queues need no permission to create. \
                      A wildcard subscription is refused unless its user may read every topic that \
                      it can match. See docs/guides/migrate-activemq.md#permissions.";
        plan.note(Outcome::Changed, origin.clone(), "authorization", detail);
    }
}
