//! The permissions that the author of a policy needs: read where it takes messages from, and write
//! where it puts them. They cover every name that the pattern can match, now or later.

use isthmus_model::Action;
use isthmus_pattern::Names;

use super::{ApplyTo, Policy};

/// One permission that a policy needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// The key that needs it.
    pub key: &'static str,
    /// Read or write.
    pub action: Action,
    /// Whether `names` are topics, and not queues.
    pub of_topics: bool,
    /// For which names.
    pub names: Names,
}

impl Policy {
    /// What its author must be allowed; nothing if it redirects no messages.
    pub fn needs(&self) -> Vec<Need> {
        let (definition, mut needs) = (&self.definition, Vec::new());
        let mut add = |key, action, of_topics, names| {
            needs.push(Need { key, action, of_topics, names });
        };
        let templates = [
            ("dead-letter-queue", &definition.dead_letter_queue),
            ("expiry-queue", &definition.expiry_queue),
        ];
        for matched in self.pattern.names() {
            for (key, template) in templates {
                let Some(template) = template else { continue };
                add(key, Action::Read, false, matched.clone());
                add(key, Action::Write, false, template.names(&matched));
            }
            if definition.forward_to.is_some() {
                add("forward-to", Action::Read, self.apply_to == ApplyTo::Topics, matched.clone());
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
}
