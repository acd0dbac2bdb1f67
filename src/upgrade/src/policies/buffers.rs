//! Catch-all policies skip the queues that hold messages in transit. Two flags decided which ones.
//! Where a queue would get another policy now, one for its exact name keeps the earlier keys.

use isthmus_core::topology::is_service_queue;
use isthmus_model::internal::Internal;
use isthmus_model::{Overflow, QueueDef, SettingKey, SettingKind, Table, Value};

use super::queue_types::QueueType;
use super::{Stored, noun, queues, ranked};
use crate::{Action, Conversion, Flag, Notice};

pub(super) fn convert(conversion: &mut Conversion, kind: SettingKind) {
    let guessed_buffers = conversion.was_disabled(Flag::BridgeBufferMarks);
    let limited_buffers = conversion.was_disabled(Flag::LinkBufferPolicies);
    if !guessed_buffers && !limited_buffers {
        return;
    }
    let vhosts = ranked(conversion, kind);
    for (vhost, def, _) in queues(conversion) {
        let policies = vhosts.get(&vhost).map_or(&[][..], Vec::as_slice);
        let buffer = Buffer { kind, vhost: &vhost, def: &def, policies };
        match Internal::of(&def) {
            None if guessed_buffers && Internal::guess(&def).is_some() => {
                buffer.convert_unmarked(conversion, limited_buffers);
            }
            // The mesh's buffers were always exempt.
            Some(Internal::Bridge | Internal::Federation | Internal::DeadLetters)
                if limited_buffers && !is_service_queue(&def.name) =>
            {
                buffer.convert_exempt(conversion);
            }
            _ => {}
        }
    }
}

/// A queue, with the policies of one kind in its virtual host.
struct Buffer<'a> {
    kind: SettingKind,
    vhost: &'a str,
    def: &'a QueueDef,
    policies: &'a [Stored],
}

impl Buffer<'_> {
    fn matching(&self) -> impl Iterator<Item = &Stored> {
        self.policies.iter().filter(|stored| stored.policy.matches_queue(self.def))
    }

    fn is_catch_all(&self, stored: &Stored) -> bool {
        stored.policy.is_broad_for(&self.def.name)
    }

    fn is_skipped_by(&self, stored: &Stored) -> bool {
        stored.policy.unsupported_key(self.def).is_some()
    }

    fn keys_of(&self, stored: &Stored) -> Table {
        QueueType::of(self.def).keys_of(stored)
    }

    /// A queue that counted as a buffer, and is an application's queue now.
    fn convert_unmarked(&self, conversion: &mut Conversion, limited_buffers: bool) {
        let (pattern, first) = (exactly(&self.def.name), self.matching().next());
        let is_exact =
            |it: &Stored| it.table.get("pattern") == Some(&Value::String(pattern.clone()));
        let keys = match first {
            Some(first) if is_exact(first) && !self.is_skipped_by(first) => return,
            // Catch-all policies applied to buffers too, and no policy skipped them for their type.
            _ if limited_buffers => {
                let has_copies = conversion.was_disabled(Flag::PolicyQueueTypes);
                let Some(first) = first.filter(|it| self.is_skipped_by(it) && !has_copies) else {
                    return;
                };
                self.keys_of(first)
            }
            _ if self.kind == SettingKind::Policy => {
                let named = self.matching().find(|it| !self.is_catch_all(it));
                let own_limit = || limits([None, self.def.options.bytes_max]);
                named.map_or_else(own_limit, |named| self.keys_of(named))
            }
            None => return,
            Some(first) if self.is_catch_all(first) => self.limits_that_discard_nothing(first),
            Some(first) if self.is_skipped_by(first) => self.keys_of(first),
            Some(_) => return,
        };
        let reason = "It resembles the buffer of a bridge but lacks the mark, so policies now treat \
                      it as an application's queue";
        self.pin(conversion, keys, reason);
    }

    /// A catch-all operator policy could only make a buffer reject publishes earlier.
    fn limits_that_discard_nothing(&self, operator: &Stored) -> Table {
        let definition = operator.policy.definition();
        let mut keys = limits([definition.length_max, definition.bytes_max]);
        // A classic queue's own `x-overflow` overrides that of a policy.
        if keys.is_empty() || self.def.options.overflow != Overflow::RejectPublish {
            return Table::default();
        }
        keys.0.push(("overflow".to_owned(), Value::String("reject-publish".to_owned())));
        keys
    }

    /// A buffer to which catch-all policies applied.
    fn convert_exempt(&self, conversion: &mut Conversion) {
        let class = Internal::of(self.def);
        let is_checked = class == Some(Internal::DeadLetters);
        let mut applying = self.matching().filter(|it| !(is_checked && self.is_skipped_by(it)));
        let Some(before) = applying.next().filter(|it| it.policy.catches_buffer(self.def, class))
        else {
            return;
        };
        let name = &before.key.name;
        let detail = if self.kind == SettingKind::OperatorPolicy {
            format!(
                "It holds messages in transit, so the catch-all operator policy '{name}' now only \
                 limits its size. When it is full, it rejects publishes instead of discarding \
                 messages."
            )
        } else if let Some(hidden) = applying.find(|it| !self.is_catch_all(it)) {
            let reason = format!(
                "It holds messages in transit, so the catch-all policy '{name}' now skips it, and \
                 '{}' would apply instead",
                hidden.key.name
            );
            return self.pin(conversion, self.keys_of(before), &reason);
        } else {
            format!(
                "It holds messages in transit, so the catch-all policy '{name}' no longer applies \
                 to it. To limit it, create a policy whose pattern names it, such as '{}'.",
                exactly(&self.def.name)
            )
        };
        conversion.notify(Notice::new(Action::Review, "queue", self.vhost, &self.def.name, detail));
    }

    /// Adds a policy for this queue alone, which overrides all others.
    fn pin(&self, conversion: &mut Conversion, keys: Table, reason: &str) {
        let queue = &self.def.name;
        let highest = self.matching().next().map_or(0, |it| it.policy.priority().max(0));
        let table =
            QueueType::of(self.def).policy(&exactly(queue), highest.saturating_add(1), keys);
        let mut key = SettingKey::of_vhost(self.kind, self.vhost, queue);
        for number in 2.. {
            if conversion.setting(&key).is_none() {
                break;
            }
            key.name = format!("{queue} ({number})").into();
        }
        let detail = format!(
            "{reason}. The new {} '{}' keeps the keys that were in effect for it. Delete that if \
             the others should apply.",
            noun(self.kind),
            key.name
        );
        conversion.notify(Notice::new(Action::Convert, "queue", self.vhost, queue, detail));
        conversion.set(key, table);
    }
}

/// The keys for a length and a size.
fn limits(limits: [Option<u64>; 2]) -> Table {
    let keys = ["max-length", "max-length-bytes"].into_iter().zip(limits);
    let key = |(key, max): (&str, Option<u64>)| {
        Some((key.to_owned(), Value::Int(i64::try_from(max?).ok()?)))
    };
    Table(keys.filter_map(key).collect())
}

/// A pattern that matches only this name.
fn exactly(name: &str) -> String {
    format!("^{}$", isthmus_core::policy::escape(name))
}
