//! Removes the keys and URI options that release 0.5 and RabbitMQ ignore, and that are refused now.

use isthmus_model::{Table, Value};

use super::COMPONENT;
use super::keys::VALUE;
use crate::conversion::Origin;
use crate::{Action, Conversion, Notice};

pub(super) fn convert(conversion: &mut Conversion) {
    // In a file that somebody has written, they are mistakes.
    if conversion.origin == Origin::Document && !conversion.is_from_rabbitmq {
        return;
    }
    for (component, kind) in [(COMPONENT, "bridge"), ("federation-upstream", "federation upstream")]
    {
        for (key, stored) in conversion.parameters(component) {
            let (Some((_, name)), Some(Value::Map(mut definition))) =
                (key.component_and_name(), stored.get(VALUE).cloned())
            else {
                continue;
            };
            let ignored = isthmus_links::clean(component, &mut definition);
            if ignored.is_empty() {
                continue;
            }
            let detail = format!(
                "Settings without an effect are refused now, so these are removed: {}. Correct any \
                 file or script that defines it.",
                Vec::from_iter(ignored.iter().map(ToString::to_string)).join("; ")
            );
            conversion.notify(Notice::new(Action::Convert, kind, &key.vhost, name, detail));
            let mut stored = Table::clone(&stored);
            stored.merge(&Table(vec![(VALUE.to_owned(), Value::Map(definition))]));
            conversion.set(key, stored);
        }
    }
}
