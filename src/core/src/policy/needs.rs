//! The permissions that the author of a policy needs: read where it takes messages from, and write
//! where it puts them. They cover every name that the pattern can match, now or later.

use isthmus_model::internal::{FEDERATION_PREFIX, MESH_PREFIX, SUBSCRIPTION_PREFIXES};
use isthmus_model::jms::{is_pattern, virtual_topic};
use isthmus_model::{Action, Table, Value};
use isthmus_pattern::{NameSet, Names};

use super::names::may_overlap;
use super::{ApplyTo, Policy, TransientMessages};

/// Server-named queues and those of links. Like subscriptions, they hold messages that the permission
/// for their name does not give access to.
const PRIVATE_PREFIXES: [&str; 3] = ["amq.", FEDERATION_PREFIX, MESH_PREFIX];

/// What a permission is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Queues.
    Queues,
    /// Routing keys at `amq.topic`.
    Topics,
    /// Exchanges. Reading includes all their routing keys.
    Exchanges,
    /// Routing keys at the default exchange.
    DirectSends,
    /// All queues, exchanges and routing keys of the virtual host.
    Everything,
}

/// One permission that a policy needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// The key that needs it.
    pub key: &'static str,
    /// Read or write.
    pub action: Action,
    /// What `names` are names of.
    pub subject: Subject,
    /// For which names.
    pub names: Names,
}

impl Need {
    /// A later policy can let a wildcard queue collect the virtual topics of all that it matches.
    fn behind_wildcard(&self) -> Option<Need> {
        let (Names::Exactly(name) | Names::StartingWith(name)) = &self.names;
        let reads_queues = (self.action, self.subject) == (Action::Read, Subject::Queues);
        let end = name.find(['*', '>', '#']).filter(|_| reads_queues && is_pattern(name))?;
        Some(Need { names: Names::StartingWith(name[..end].to_owned()), ..*self })
    }

    /// For a key whose source of messages cannot be narrowed down.
    pub fn read_everything(key: &'static str) -> Need {
        let names = Names::StartingWith(String::new());
        Need { key, action: Action::Read, subject: Subject::Everything, names }
    }
}

impl Policy {
    /// What every author must be allowed, for the keys that RabbitMQ does not have.
    pub fn needs(&self) -> Vec<Need> {
        let (definition, mut needs) = (&self.definition, Vec::new());
        let mut add = |key, action, of_topics, names| {
            let subject = if of_topics { Subject::Topics } else { Subject::Queues };
            needs.push(Need { key, action, subject, names });
        };
        let templates = [
            ("dead-letter-queue", &definition.dead_letter_queue),
            ("expiry-queue", &definition.expiry_queue),
        ];
        // The queues of a topic's subscriptions are not named after it.
        let any = Names::StartingWith(String::new());
        for matched in self.pattern.names() {
            for (key, template) in templates {
                let Some(template) = template else { continue };
                add(key, Action::Read, self.apply_to == ApplyTo::Topics, matched.clone());
                add(
                    key,
                    Action::Write,
                    false,
                    template.names(if self.dead_letters_topics() { &any } else { &matched }),
                );
            }
            if definition.forward_to.is_some() {
                add("forward-to", Action::Read, self.apply_to == ApplyTo::Topics, matched.clone());
            }
            // The excess goes to `ActiveMQ.DLQ`, which the author may be able to read.
            if definition.delivery.pending_max.is_some() {
                add("pending-message-limit", Action::Read, true, matched.clone());
            }
            let prefix = definition.virtual_topic_prefix.as_ref();
            if let Some(topics) = prefix.and_then(|prefix| prefix.topics(&matched)) {
                add("virtual-topic-prefix", Action::Read, true, topics);
                add("virtual-topic-prefix", Action::Write, false, matched);
            }
        }
        for target in definition.forward_to.iter().flat_map(|targets| targets.iter()) {
            let name = Names::Exactly(target.name.to_string());
            add("forward-to", Action::Write, target.is_topic, name);
        }
        needs
    }

    /// [`Policy::needs`], and what authors who are not administrators need in addition.
    pub fn policymaker_needs(&self) -> Vec<Need> {
        let (definition, mut needs) = (&self.definition, self.needs());
        let matched = self.pattern.names();
        let mut add = |key, action, subject, names: &[Names]| {
            needs.extend(names.iter().map(|names| Need {
                key,
                action,
                subject,
                names: names.clone(),
            }));
        };
        let exactly = |name: &str| [Names::Exactly(name.to_owned())];
        let has_queues = !matches!(self.apply_to, ApplyTo::Exchanges | ApplyTo::Topics);
        let has_exchanges = self.apply_to.includes_exchanges();
        let dead_letter_exchange = definition.dead_letter_exchange.as_deref();
        let routing_key = definition.dead_letter_routing_key.as_deref();
        if has_queues && let Some(exchange) = dead_letter_exchange {
            add("dead-letter-exchange", Action::Read, Subject::Queues, &matched);
            add("dead-letter-exchange", Action::Write, Subject::Exchanges, &exactly(exchange));
        }
        // It also redirects the dead letters of a queue that declares its own exchange.
        if has_queues && let Some(key) = routing_key {
            add("dead-letter-routing-key", Action::Read, Subject::Queues, &matched);
            if dead_letter_exchange.is_none_or(str::is_empty) {
                add("dead-letter-routing-key", Action::Write, Subject::DirectSends, &exactly(key));
            }
        }
        if has_exchanges && let Some(exchange) = &definition.alternate_exchange {
            add("alternate-exchange", Action::Read, Subject::Exchanges, &matched);
            add("alternate-exchange", Action::Write, Subject::Exchanges, &exactly(exchange));
        }
        if let Some(upstreams) = &definition.upstreams {
            for (applies, subject) in
                [(has_queues, Subject::Queues), (has_exchanges, Subject::Exchanges)]
            {
                if applies {
                    add(upstreams.key(), Action::Read, subject, &matched);
                    add(upstreams.key(), Action::Write, subject, &matched);
                }
            }
        }
        if has_queues && let Some(key) = self.removing_key() {
            add(key, Action::Read, Subject::Queues, &matched);
        }
        // Like a length limit of 0, it discards everything while a queue has no consumer.
        if definition.delivery.is_selector_aware {
            add("virtual-topic-selector-aware", Action::Read, Subject::Queues, &matched);
        }
        needs.extend(Vec::from_iter(needs.iter().filter_map(Need::behind_wildcard)));
        let private = needs.iter().find(|need| {
            (need.action, need.subject) == (Action::Read, Subject::Queues)
                && can_be_private(&need.names)
        });
        let everything = private.map(|need| Need::read_everything(need.key));
        needs.extend(everything);
        // A subscriber of a matching topic may have other topics too.
        let limit = definition.delivery.pending_max;
        needs.extend(limit.map(|_| Need::read_everything("pending-message-limit")));
        needs
            .extend(self.dead_letters_topics().then(|| Need::read_everything("dead-letter-queue")));
        needs
    }

    /// A key that can discard messages, or push them into the dead-letter target that a queue
    /// already has. Like a purge, that needs the read permission.
    fn removing_key(&self) -> Option<&'static str> {
        let definition = &self.definition;
        let keys = [
            ("message-ttl", definition.message_ttl_ms.is_some()),
            ("max-length", definition.length_max.is_some()),
            ("max-length-bytes", definition.bytes_max.is_some()),
            ("overflow", definition.overflow.is_some()),
            ("delivery-limit", definition.delivery_limit.is_some()),
            ("consumer-timeout", definition.consumer_timeout_ms.is_some()),
            ("expires", definition.expires_ms.is_some()),
            ("expires-when-empty", definition.expires_when_empty_ms.is_some()),
            ("max-age", definition.stream.age_ms_max.is_some()),
            ("last-value-key", definition.last_value_key.is_some()),
            ("x-message-deduplication", definition.dedup.is_enabled == Some(true)),
            ("undeliverable", definition.discards_undeliverable == Some(true)),
            (
                "transient-messages",
                definition.transient_messages == Some(TransientMessages::Memory),
            ),
        ];
        keys.into_iter().find_map(|(key, is_set)| is_set.then_some(key))
    }

    /// The consumer queues whose virtual topics this policy lets the wildcard queue `name` collect.
    /// Its readers need the permission for all of them.
    pub fn queues_behind_wildcard(&self, name: &str) -> Vec<NameSet> {
        let prefix = self.definition.virtual_topic_prefix.as_ref();
        let topic = prefix.and_then(|prefix| prefix.topic_of(name));
        let Some(topic) =
            topic.filter(|topic| is_pattern(topic) && may_overlap(&self.pattern, name))
        else {
            return Vec::new();
        };
        let (consumer, words) =
            (&name[..name.len() - topic.len()], Vec::from_iter(topic.split('.')));
        let Some(tail) = words.iter().position(|word| matches!(*word, ">" | "#")) else {
            return vec![NameSet::of_words(consumer, &words)];
        };
        let head = &words[..tail];
        let mut sets = vec![NameSet::of_words(consumer, &[head, &["*"]].concat()).and_longer()];
        // `shop.>` also matches the topic `shop`.
        let parent = NameSet::of_words(consumer, head);
        if tail > 0 && (head.contains(&"*") || self.pattern.matches(&parent.example('*'))) {
            sets.push(parent);
        }
        sets
    }

    /// Whether the stored policy `table` configures virtual topics. Cheaper than parsing it.
    pub fn has_virtual_topics(table: &Table) -> bool {
        let definition = table.get("definition");
        matches!(definition, Some(Value::Map(keys)) if keys.get("virtual-topic-prefix").is_some())
    }
}

/// Whether one of these queues can be another client's subscription or reply queue.
fn can_be_private(queues: &Names) -> bool {
    let mut prefixes = PRIVATE_PREFIXES.iter().chain(SUBSCRIPTION_PREFIXES);
    match queues {
        Names::Exactly(name) => {
            virtual_topic(name).is_some() || prefixes.any(|prefix| name.starts_with(prefix))
        }
        Names::StartingWith(start) => prefixes
            .chain(&["Consumer."])
            .any(|prefix| start.starts_with(prefix) || prefix.starts_with(start.as_str())),
    }
}
