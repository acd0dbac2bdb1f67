//! A policy's TTL counts from when a queue has logged it, so that a new policy spares the backlog.
//! Without `policy-ttl-backlog` nothing was logged, and the backlog would never expire.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_core::policy::Policies;
use isthmus_core::{Fact, Ledger};
use isthmus_model::{SettingKey, Table, Value};

use super::{KINDS, notice};
use crate::conversion::Origin;
use crate::{Action, Conversion, Flag};

/// The attribute with the TTL that a queue has from a policy.
pub(super) const POLICY_TTL: &str = "amq.policy_ttl";

pub(super) fn convert(conversion: &mut Conversion, policies: &Policies) {
    if conversion.origin != Origin::Stored || !conversion.was_disabled(Flag::PolicyTtlBacklog) {
        return;
    }
    let mut logged = BTreeSet::new();
    for (vhost, queues) in &mut conversion.queues {
        for queue in queues.values_mut().filter(|queue| !queue.def.is_stream()) {
            let effective = policies.of_queue(vhost, &queue.def);
            let ttl_ms = effective.options(&queue.def).message_ttl_ms;
            let Some(ms) = ttl_ms.filter(|_| ttl_ms != queue.def.options.message_ttl_ms) else {
                continue;
            };
            if queue.attributes.get(POLICY_TTL) == Some(&Value::Uint(ms)) {
                continue;
            }
            let attribute = Table(vec![(POLICY_TTL.to_owned(), Value::Uint(ms))]);
            Arc::make_mut(&mut queue.attributes).merge(&attribute);
            for (kind, named) in KINDS.into_iter().zip([effective.policy, effective.operator]) {
                let named = named.filter(|it| it.policy.definition().message_ttl_ms == ttl_ms);
                logged.extend(named.map(|it| SettingKey::of_vhost(kind, vhost, &it.name)));
            }
        }
    }
    for policy in logged {
        let detail = "Its queues now record its 'message-ttl', so their messages expire as before. \
                      If you shorten it later, that applies only to new messages.";
        conversion.notify(notice(Action::Convert, &policy, detail.to_owned()));
    }
}

impl Conversion {
    /// The facts that store the changed attributes of the queues of `ledger`.
    pub(crate) fn attribute_facts(&self, ledger: &Ledger) -> Vec<Fact> {
        let mut facts = Vec::new();
        for (vhost, queues) in &self.queues {
            facts.extend(queues.iter().filter_map(|(name, queue)| {
                let id = ledger.topology().queue(vhost, name).ok()?.id;
                let is_changed = !Arc::ptr_eq(&ledger.queue(id)?.attributes, &queue.attributes);
                let attributes = Arc::clone(&queue.attributes);
                is_changed.then_some(Fact::QueueAttributes { id, attributes })
            }));
        }
        facts
    }
}
