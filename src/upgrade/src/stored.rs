//! Converts a ledger.

use std::sync::Arc;

use isthmus_core::{Fact, Ledger};

use crate::conversion::Origin;
use crate::{Conversion, Flag};

impl Conversion {
    /// What a single node would convert in a ledger before format 7.
    pub fn of_ledger(ledger: &Ledger) -> Conversion {
        Conversion::of_ledger_in(ledger, false)
    }

    fn of_ledger_in(ledger: &Ledger, keeps_format_6: bool) -> Conversion {
        let settings = ledger.settings();
        let disabled = Flag::ALL.iter().copied().filter(|flag| settings.get(&flag.key()).is_none());
        let mut conversion = Conversion::new(Origin::Stored, disabled.collect());
        conversion.keeps_format_6 = keeps_format_6;
        for (key, value) in settings.iter() {
            conversion.add_setting(key.clone(), Arc::clone(value));
        }
        for vhost in ledger.topology().vhosts() {
            let entries = ledger.topology().queues(vhost).unwrap_or_default();
            for queue in entries.into_iter().filter_map(|entry| ledger.queue(entry.id)) {
                conversion.add_queue(vhost, Arc::clone(&queue.def), Arc::clone(&queue.attributes));
            }
        }
        conversion.run();
        conversion
    }

    /// The facts that store the converted definitions.
    pub fn facts(&self) -> Vec<Fact> {
        let set = |(key, value): (&_, &_)| Fact::Setting {
            key: Clone::clone(key),
            value: Some(Arc::clone(value)),
        };
        self.changes().map(set).collect()
    }
}
