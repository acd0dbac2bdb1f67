//! What changes for federation links, and for the buffers of links and bridges.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_core::policy::Policy;
use isthmus_model::internal::{Internal, is_link_name};
use isthmus_model::{QueueDef, SettingKind};

use crate::{Action, Conversion, Flag, Notice};

pub(super) fn review(conversion: &mut Conversion) {
    if conversion.was_disabled(Flag::LinkDiversion) {
        review_upstreams(conversion);
    }
    if conversion.was_disabled(Flag::LinkBufferPolicies) {
        review_policies(conversion);
    }
}

fn review_upstreams(conversion: &mut Conversion) {
    for (key, _) in conversion.parameters("federation-upstream") {
        let Some((_, name)) = key.component_and_name() else { continue };
        let detail = "Its exchange links now dead-letter the messages for a queue that stays full, \
                      instead of stalling the other subscribers. Monitor the queue \
                      `federation.dead-letters`.";
        let kind = "federation upstream";
        conversion.notify(Notice::new(Action::Review, kind, &key.vhost, name, detail.to_owned()));
    }
}

/// Whether it holds messages in transit. Policies have always skipped the buffers of a mesh.
fn is_buffer(def: &QueueDef) -> bool {
    match Internal::of(def) {
        Some(Internal::Bridge | Internal::DeadLetters) => !def.name.starts_with("amq."),
        Some(Internal::Federation) => is_link_name(&def.name),
        _ => false,
    }
}

fn review_policies(conversion: &mut Conversion) {
    let buffers: BTreeMap<Arc<str>, Vec<Arc<QueueDef>>> = (conversion.queues.iter())
        .map(|(vhost, queues)| {
            let buffers = queues.values().map(|queue| &queue.def).filter(|def| is_buffer(def));
            (Arc::clone(vhost), buffers.cloned().collect())
        })
        .collect();
    let kinds = [
        (SettingKind::Policy, "policy", "no longer applies to"),
        (SettingKind::OperatorPolicy, "operator policy", "now only limits the size of"),
    ];
    for (kind, noun, effect) in kinds {
        for (key, table) in conversion.settings(kind) {
            let (Ok(policy), Some(buffers)) =
                (Policy::parse(kind, &table), buffers.get(&key.vhost))
            else {
                continue;
            };
            let mut caught = buffers
                .iter()
                .filter(|def| policy.names_queue(def) && policy.is_broad_for(&def.name));
            let Some(example) = caught.next() else { continue };
            let detail = format!(
                "It {effect} the buffers and dead-letter queues of links and bridges, such as '{}', \
                 where it could discard messages. To limit them as before, add one whose pattern \
                 names them, such as `^federation: ` or `^bridge\\.`.",
                example.name
            );
            conversion.notify(Notice::new(Action::Review, noun, &key.vhost, &key.name, detail));
        }
    }
}
