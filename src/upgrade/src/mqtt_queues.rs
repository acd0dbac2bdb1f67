//! MQTT queues were declared with default limits, beyond which they dropped confirmed messages.
//!
//! A declaration cannot change, so an attribute lifts those limits. Release 0.5 ignores it.

use std::sync::Arc;

use isthmus_core::ShareOptions;
use isthmus_model::attributes::UNLIMITED;
use isthmus_model::internal::Internal;
use isthmus_model::{Table, Value};

use crate::{Action, Conversion, Notice};

/// The defaults of `mqtt.queue_messages_max` and `mqtt.queue_bytes_max` before release 0.6.
const OLD_DEFAULTS: (u64, u64) = (100_000, 1 << 30);

impl Conversion {
    /// Lifts the old default limits of MQTT queues, except one that the configuration sets too.
    pub fn convert_mqtt_queues(&mut self, configured: &ShareOptions) {
        let mut notices = Vec::new();
        for (vhost, queues) in &mut self.queues {
            let mut count = 0_u64;
            for queue in queues.values_mut() {
                let def = &queue.def;
                // With arguments, a client of another protocol has declared it.
                if !Internal::of_name(&def.name).is_some_and(Internal::is_mqtt)
                    || !def.arguments.is_empty()
                    || queue.attributes.get(UNLIMITED).is_some()
                {
                    continue;
                }
                let is_default = |limit, old, set| limit == Some(old) && set != old;
                let lifted = match (
                    is_default(
                        def.options.length_max,
                        OLD_DEFAULTS.0,
                        configured.queue_messages_max,
                    ),
                    is_default(def.options.bytes_max, OLD_DEFAULTS.1, configured.queue_bytes_max),
                ) {
                    (true, true) => "both",
                    (true, false) => "messages",
                    (false, true) => "bytes",
                    (false, false) => continue,
                };
                let attribute = Table(vec![(UNLIMITED.to_owned(), Value::String(lifted.into()))]);
                Arc::make_mut(&mut queue.attributes).merge(&attribute);
                count += 1;
            }
            if count > 0 {
                let detail = format!(
                    "The default limits of 100,000 messages and 1 GiB no longer apply to {count} of \
                     them. Limits from the configuration or from a policy still do."
                );
                let object = format!("the queues of MQTT sessions in vhost '{vhost}'");
                notices.push(Notice { action: Action::Convert, object, detail });
            }
        }
        notices.into_iter().for_each(|notice| self.notify(notice));
    }
}

#[cfg(test)]
mod tests {
    use isthmus_core::policy::Effective;
    use isthmus_core::{Fact, Ledger, LogEntry};
    use isthmus_model::{Lifetime, QueueDef, QueueId, QueueOptions, Time};

    use super::*;
    use crate::Upgrade;

    /// The limits of a queue after the upgrade.
    fn upgraded(name: &str, limits: (u64, u64), configured: &ShareOptions) -> [Option<u64>; 2] {
        let (length_max, bytes_max) = (Some(limits.0), Some(limits.1));
        let def = Arc::new(QueueDef {
            name: name.into(),
            lifetime: Lifetime::Durable,
            auto_delete: false,
            options: QueueOptions { length_max, bytes_max, ..QueueOptions::default() }.into(),
            arguments: Table::default(),
        });
        let (id, mut ledger) = (QueueId(1), Ledger::new());
        let declare = Fact::DeclareQueue { vhost: "/".into(), id, def };
        let facts = vec![Fact::DeclareVhost("/".into()), declare];
        ledger.apply(&LogEntry { time: Time(1), facts });
        let facts = Upgrade::of_single_node(&ledger, configured).facts;
        ledger.apply(&LogEntry { time: Time(2), facts });
        assert_eq!(Upgrade::of_single_node(&ledger, configured).facts, [], "converted once");
        let queue = ledger.queue(id).expect("declared");
        let options = Effective::NONE.options_with(&queue.def, Some(&queue.attributes));
        [options.length_max, options.bytes_max]
    }

    #[test]
    fn only_the_default_limits_of_mqtt_queues_are_lifted() {
        let (session, unset) = ("mqtt-subscription-aqos1", ShareOptions::default());
        assert_eq!(upgraded(session, OLD_DEFAULTS, &unset), [None, None]);
        assert_eq!(upgraded("mqtt-shared-g/t", OLD_DEFAULTS, &unset), [None, None]);
        assert_eq!(upgraded(session, (50, 1 << 30), &unset), [Some(50), None]);
        assert_eq!(upgraded(session, (100_000, 4096), &unset), [None, Some(4096)]);
        assert_eq!(upgraded("orders", OLD_DEFAULTS, &unset), [Some(100_000), Some(1 << 30)]);
        let configured = ShareOptions { queue_messages_max: 100_000, ..unset };
        assert_eq!(upgraded(session, OLD_DEFAULTS, &configured), [Some(100_000), None]);
    }
}
