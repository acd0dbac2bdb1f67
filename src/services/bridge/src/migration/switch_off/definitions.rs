//! Compares the definitions of every virtual host of an old broker.

use std::collections::{BTreeMap, BTreeSet};

use super::{Check, Report, counted};
use crate::context::Context;
use crate::definition::Input;
use crate::migration::Move;
use crate::migration::compare::Pair;
use crate::supervisor::Bridges;

impl Bridges {
    /// A virtual host without a move is compared with the one of the same name.
    pub(super) async fn check_definitions(
        &self,
        cx: &Context,
        moves: &[&Move],
        old_vhosts: &[String],
        report: &mut Report,
    ) {
        let mut targets = BTreeMap::<&str, BTreeSet<&str>>::new();
        for Move { forward, .. } in moves {
            let old = forward.definition.uris().next().map_or("/", |uri| uri.vhost());
            targets.entry(old).or_default().insert(&forward.key.vhost);
        }
        if matches!(cx.definition.input, Input::OpenWire(..)) {
            let text = "users, permissions and policies, which ActiveMQ does not report";
            report.unreported(Check::Moves, text);
        } else {
            targets.retain(|old, _| old_vhosts.iter().any(|name| name == old));
            for name in old_vhosts {
                targets.entry(name).or_insert_with(|| [name.as_str()].into());
            }
            report.unreported(Check::Moves, "changed passwords, and parameters such as shovels");
        }
        for (old_vhost, vhosts) in targets {
            for vhost in vhosts {
                let drift = self.fresh_drift(&Pair { cx, vhost, old_vhost }).await;
                if let Some(error) = &drift.error {
                    report.unknown(Check::Moves, format!("in vhost '{vhost}', {error}"));
                }
                if drift.blocking > 0 {
                    let count = counted(drift.blocking as u64, "difference");
                    let text =
                        format!("the definitions of vhost '{vhost}' have {count} to resolve");
                    report.block(Check::Moves, text);
                }
                report.drift.extend((drift.count > 0).then_some(drift));
            }
        }
    }
}
