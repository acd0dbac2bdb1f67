//! What an upgrade changes besides the stored definitions, for `isthmus upgrade check`.
//!
//! These are the rules of earlier releases. The caller evaluates today's permissions.

mod behaviour;
mod installation;
mod routes;

use isthmus_core::{FORMAT_6, Ledger};

pub use self::routes::Route;
use crate::{Conversion, Flag};

/// Data that an earlier release has written, and that is not converted for good yet.
#[derive(Clone, Copy)]
pub struct Review<'l> {
    ledger: &'l Ledger,
}

impl<'l> Review<'l> {
    /// `None` if there is nothing to upgrade.
    pub fn of(ledger: &'l Ledger) -> Option<Review<'l>> {
        let is_old = ledger.format() <= FORMAT_6 && !ledger.topology().vhosts().is_empty();
        is_old.then_some(Review { ledger })
    }

    /// The conversion of its definitions.
    pub fn conversion(self, is_cluster_member: bool) -> Conversion {
        Conversion::of_ledger(self.ledger, is_cluster_member && self.allows_rolling_upgrade())
    }

    /// Whether a cluster with this data can be upgraded node by node.
    pub fn allows_rolling_upgrade(self) -> bool {
        self.ledger.format() == FORMAT_6
    }

    fn was_disabled(self, flag: Flag) -> bool {
        self.ledger.settings().get(&flag.key()).is_none()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_core::{Fact, LogEntry};
    use isthmus_model::Time;

    use super::*;

    /// Old data with the virtual host `/`, in which only `disabled` are disabled.
    pub(super) fn ledger(disabled: &[Flag], more: Vec<Fact>) -> Ledger {
        let mut facts = vec![Fact::Term(1), Fact::DeclareVhost("/".into())];
        let enabled = Flag::ALL.iter().filter(|flag| !disabled.contains(flag));
        facts
            .extend(enabled.map(|it| Fact::Setting { key: it.key(), value: Some(Arc::default()) }));
        facts.extend(more);
        let mut ledger = Ledger::new();
        ledger.apply(&LogEntry { time: Time(1), facts });
        ledger
    }

    #[test]
    fn new_and_converted_data_need_no_review() {
        let of_format = |format| ledger(&[], vec![Fact::Format { format, members_since: None }]);
        let is_rolling =
            |format| Review::of(&of_format(format)).map(Review::allows_rolling_upgrade);
        assert_eq!([5, 6, 7].map(is_rolling), [Some(false), Some(true), None]);
        assert!(Review::of(&Ledger::new()).is_none());
    }
}
