//! Converts bridges, and names the bridges and federation links that behave differently now.

mod effects;
mod ignored;
mod keys;
mod links;
#[cfg(test)]
mod tests;
mod variables;

use isthmus_core::policy::Policies;
use isthmus_model::{SettingKey, SettingKind, Table, Value};

use self::keys::Keys;
use crate::conversion::Origin;
use crate::{Action, Conversion, Flag, Notice};

const COMPONENT: &str = "shovel";
const UNROUTABLE: &str = "unroutable";
const RECEIVES_MAX: &str = "dest-max-receive-count";

/// The default of [`RECEIVES_MAX`] without `aws-semantics`.
const EARLIER_RECEIVES_MAX: i64 = 10;

pub(crate) fn convert(conversion: &mut Conversion) {
    ignored::convert(conversion);
    let policies = policies(conversion);
    let subscribed = effects::queues_with_envelopes(conversion);
    for (key, stored) in conversion.parameters(COMPONENT) {
        let Some(keys) = Keys::of(&key, &stored) else { continue };
        if keys.is_plain_shovel() {
            convert_shovel(conversion, &key, keys);
        } else if loses_its_limit(conversion, keys, &policies) {
            convert_lambda_consumer(conversion, &key, keys);
        }
        for detail in effects::of(conversion, keys, &subscribed) {
            conversion.notify(keys.notice(Action::Review, detail));
        }
        variables::pause(conversion, &key);
    }
    links::review(conversion);
}

impl Conversion {
    /// Adds notices for the bridges of the configuration file, which only the operator can convert.
    /// Each is its virtual host, its name and its definition.
    pub fn review_configured_bridges<'b>(
        &mut self,
        bridges: impl IntoIterator<Item = (&'b str, &'b str, &'b Value)>,
    ) {
        let (policies, subscribed) = (policies(self), effects::queues_with_envelopes(self));
        for (vhost, name, definition) in bridges {
            let key = SettingKey::parameter(vhost, COMPONENT, name);
            let stored = Table(vec![(keys::VALUE.to_owned(), definition.clone())]);
            let Some(keys) = Keys::of(&key, &stored) else { continue };
            if loses_its_limit(self, keys, &policies) {
                let detail = format!(
                    "It now retries a failed message until it expires. To keep dead-lettering it, \
                     set `to.max_receive_count = {EARLIER_RECEIVES_MAX}` in the configuration file."
                );
                self.notify(keys.notice(Action::Review, &detail));
            }
            if let Some(detail) = variables::effect(keys) {
                self.notify(keys.notice(Action::Review, &detail));
            }
            for detail in effects::of(self, keys, &subscribed) {
                self.notify(keys.notice(Action::Review, detail));
            }
        }
    }
}

fn policies(conversion: &Conversion) -> Policies {
    let mut policies = Policies::default();
    for kind in [SettingKind::Policy, SettingKind::OperatorPolicy] {
        for (key, value) in conversion.settings(kind) {
            policies.set(&key, Some(&value));
        }
    }
    policies
}

/// What to store instead of the setting `stored` while a member with release 0.5 can still become the
/// leader. `None` if that release runs it identically.
pub(crate) fn setting_for_format_6(key: &SettingKey, stored: &Table) -> Option<Table> {
    Keys::of(key, stored).filter(|keys| keys.is_plain_shovel()).map(holding)
}

fn holding(shovel: Keys<'_>) -> Table {
    shovel.stored_with(UNROUTABLE, Value::String("hold".to_owned()))
}

/// With `client-defaults`, release 0.5 drops the messages that a shovel cannot route.
fn convert_shovel(conversion: &mut Conversion, key: &SettingKey, shovel: Keys<'_>) {
    let dropped =
        conversion.origin != Origin::Document && !conversion.was_disabled(Flag::ClientDefaults);
    if conversion.keeps_format_6 {
        conversion.set(key.clone(), holding(shovel));
        let detail = "`unroutable` is set to `hold`, because a node with release 0.5 would \
                      otherwise drop the messages that reach no queue. This is the default now, so \
                      you can remove the key when all nodes are upgraded.";
        conversion.notify(shovel.notice(Action::Convert, detail));
    }
    if dropped {
        let detail = "It now holds a message that reaches no queue, instead of dropping it, and \
                      later messages wait behind it. Set `unroutable` to `drop` if such messages \
                      are expected, or to `dead-letter` to keep them.";
        conversion.notify(shovel.notice(Action::Review, detail));
    }
}

/// Whether it is a Lambda consumer that had the earlier default of [`RECEIVES_MAX`].
fn loses_its_limit(conversion: &Conversion, keys: Keys<'_>, policies: &Policies) -> bool {
    conversion.was_disabled(Flag::AwsSemantics)
        && keys.protocol("dest") == "lambda"
        && !keys.has(RECEIVES_MAX)
        && !has_redrive_policy(conversion, keys, policies)
}

/// Without a limit, the messages that a function fails would expire instead of being dead-lettered.
fn convert_lambda_consumer(conversion: &mut Conversion, key: &SettingKey, consumer: Keys<'_>) {
    let limit = Value::Int(EARLIER_RECEIVES_MAX);
    conversion.set(key.clone(), consumer.stored_with(RECEIVES_MAX, limit));
    let detail = format!(
        "`{RECEIVES_MAX}` is set to {EARLIER_RECEIVES_MAX}, its earlier default, so that failed \
         messages are still dead-lettered. Without it, they are now retried until they expire. Add \
         the key to any file or script that defines this bridge."
    );
    conversion.notify(consumer.notice(Action::Convert, &detail));
}

/// Whether the source queue itself dead-letters what the function fails.
fn has_redrive_policy(conversion: &Conversion, consumer: Keys<'_>, policies: &Policies) -> bool {
    // With these, the bridge attaches a consumer, and the queue does not count the attempts.
    let filters_at_source = consumer.has("filter")
        && consumer.has("src-queue")
        && consumer.text("unselected") != Some("drop");
    if filters_at_source || consumer.has("src-consumer-args") {
        return false;
    }
    let Some((vhost, name)) = consumer.local_source_queue() else { return false };
    conversion.queue(&vhost, &name).is_some_and(|queue| {
        let effective = policies.of_queue(&vhost, &queue.def);
        let options = effective.options_with(&queue.def, Some(&queue.attributes));
        !queue.def.is_stream()
            && options.delivery_limit.is_some()
            && options.dead_letter_exchange.is_some()
    })
}

impl Keys<'_> {
    fn notice(self, action: Action, detail: &str) -> Notice {
        Notice::new(action, "bridge", self.vhost, self.name, detail.to_owned())
    }
}
