//! Converts a ledger.

use std::sync::Arc;

use isthmus_core::{FORMAT_6, FORMAT_NEWEST, Fact, Ledger, ShareOptions};
use isthmus_model::{
    Batch, BatchAnnotations, Command, ManageOp, Publish, RecordFlags, SettingKey, SettingKind,
    Table,
};

use crate::conversion::Origin;
use crate::{Conversion, Flag, Notice, bridges, losses, migration};

/// The setting with which releases 0.3 to 0.5 remember to enable the flags of a new cluster.
const NEW_DATA: &str = "data.new";

/// What the first entry of a term adds to upgrade a ledger.
#[derive(Debug, Default)]
pub struct Upgrade {
    /// The format in which the term begins.
    pub format: u32,
    /// The changes of settings.
    pub facts: Vec<Fact>,
    /// What to log once the entry is committed.
    pub notices: Vec<Notice>,
}

impl Upgrade {
    /// The upgrade for a node that is not in a cluster.
    pub fn of_single_node(ledger: &Ledger, shares: &ShareOptions) -> Upgrade {
        Upgrade::to(ledger, FORMAT_NEWEST, shares)
    }

    /// The upgrade for a cluster's leader, whose connected members all read `readable`.
    ///
    /// A log in format 6 keeps it until the log shows that all members read the next, so that they
    /// can roll back. New and older logs switch at once, because no term runs in their formats.
    pub fn of_cluster(ledger: &Ledger, readable: u32, shares: &ShareOptions) -> Upgrade {
        let format = if ledger.format() < FORMAT_6 { readable } else { ledger.format() };
        Upgrade::to(ledger, format, shares)
    }

    fn to(ledger: &Ledger, format: u32, shares: &ShareOptions) -> Upgrade {
        let (settings, keeps_format_6) = (ledger.settings(), format == FORMAT_6);
        let mut upgrade = Upgrade { format, ..Upgrade::default() };
        // Repeated in each term, because a leader with release 0.5 may have disabled a flag again.
        if ledger.format() < FORMAT_NEWEST && !ledger.topology().vhosts().is_empty() {
            let mut conversion = Conversion::of_ledger(ledger, keeps_format_6);
            conversion.convert_mqtt_queues(shares);
            upgrade.facts = conversion.attribute_facts(ledger);
            conversion.changes().for_each(|(key, value)| upgrade.set(key, Some(Arc::clone(value))));
            upgrade.facts.extend(losses::convert(ledger));
            upgrade.facts.extend(migration::convert(ledger));
            upgrade.notices = conversion.notices().to_vec();
        }
        if keeps_format_6 {
            // Members with release 0.5 then behave like this one.
            let keys = Flag::ALL.iter().map(|flag| flag.key());
            let disabled = keys.filter(|key| settings.get(key).is_none());
            disabled.for_each(|key| upgrade.set(&key, Some(Arc::default())));
        } else {
            settings.of_kind(SettingKind::Behaviour).for_each(|(key, _)| upgrade.set(key, None));
        }
        let new_data = SettingKey::global(SettingKind::Parameter, NEW_DATA);
        if settings.get(&new_data).is_some() {
            upgrade.set(&new_data, None);
        }
        upgrade
    }

    fn set(&mut self, key: &SettingKey, value: Option<Arc<Table>>) {
        self.facts.push(Fact::Setting { key: key.clone(), value });
    }
}

/// While the log is in format 6, changes `command` so that release 0.5 runs what it stores identically.
#[inline]
pub fn adapt_to_format(ledger: &Ledger, command: &mut Command) {
    if ledger.format() != FORMAT_6 {
        return;
    }
    match command {
        Command::Manage { op: ManageOp::Set { key, value: Some(value) }, .. } => {
            if let Some(adapted) = bridges::setting_for_format_6(key, value) {
                *value = Arc::new(adapted);
            }
        }
        Command::Publish(Publish { batch, .. }) => {
            without_confirmed(batch);
            // Nothing can be parked yet, so a full queue must refuse it.
            if batch.marks.is_parked_if_full() {
                Arc::make_mut(batch).marks = BatchAnnotations::default();
            }
        }
        _ => {}
    }
}

/// Release 0.5 cannot read this flag, and keeps such messages in memory.
fn without_confirmed(batch: &mut Arc<Batch>) {
    if batch.records.iter().any(|record| record.flags.has(RecordFlags::CONFIRMED)) {
        for record in &mut Arc::make_mut(batch).records {
            record.flags = record.flags.without(RecordFlags::CONFIRMED);
        }
    }
}

impl Conversion {
    /// Converts the definitions of a ledger before format 7.
    pub(crate) fn of_ledger(ledger: &Ledger, keeps_format_6: bool) -> Conversion {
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
        for notice in migration::notices(ledger) {
            conversion.notify(notice);
        }
        conversion
    }
}

#[cfg(test)]
mod tests {
    use isthmus_core::LogEntry;
    use isthmus_model::{IdSalt, Time};

    use super::*;

    fn apply(ledger: &mut Ledger, facts: Vec<Fact>) {
        ledger.apply(&LogEntry { time: Time(1), facts });
    }

    fn begin_term(ledger: &mut Ledger, Upgrade { format, facts, .. }: Upgrade) {
        let term = ledger.term() + 1;
        apply(ledger, [ledger.term_facts(term, IdSalt(term), format), facts].concat());
    }

    fn stored_in(format: u32) -> Ledger {
        let mut ledger = Ledger::new();
        let switch = ledger.switch_to(format);
        apply(&mut ledger, [Fact::Term(1), Fact::DeclareVhost("/".into())].into());
        apply(&mut ledger, switch.into_iter().collect());
        ledger
    }

    fn of_single_node(ledger: &Ledger) -> Upgrade {
        Upgrade::of_single_node(ledger, &ShareOptions::default())
    }

    fn of_cluster(ledger: &Ledger, readable: u32) -> Upgrade {
        Upgrade::of_cluster(ledger, readable, &ShareOptions::default())
    }

    fn enabled(ledger: &Ledger) -> usize {
        ledger.settings().of_kind(SettingKind::Behaviour).count()
    }

    #[test]
    fn only_a_cluster_in_format_6_waits_for_its_members() {
        for (ledger, format) in
            [(Ledger::new(), 7), (stored_in(2), 7), (stored_in(5), 7), (stored_in(6), 6)]
        {
            assert_eq!(of_cluster(&ledger, FORMAT_NEWEST).format, format);
            assert_eq!(of_cluster(&ledger, FORMAT_6).format, FORMAT_6);
            assert_eq!(of_single_node(&ledger).format, FORMAT_NEWEST);
        }
    }

    #[test]
    fn flags_are_enabled_in_format_6_and_removed_afterwards() {
        let mut ledger = stored_in(FORMAT_6);
        for _ in 0..2 {
            let upgrade = of_cluster(&ledger, FORMAT_NEWEST);
            begin_term(&mut ledger, upgrade);
            assert_eq!((ledger.format(), enabled(&ledger)), (FORMAT_6, Flag::ALL.len()));
            assert_eq!(of_cluster(&ledger, FORMAT_NEWEST).facts, []);
            // As a leader with release 0.5 can do.
            apply(&mut ledger, vec![Fact::Setting { key: Flag::QueueTrash.key(), value: None }]);
        }
        let upgrade = of_single_node(&ledger);
        begin_term(&mut ledger, upgrade);
        assert_eq!((ledger.format(), enabled(&ledger)), (FORMAT_NEWEST, 0));
        assert_eq!(of_single_node(&ledger).facts, []);
    }
}
