//! The record of losses: one row for each subject and reason (ADR 62).
//!
//! Each row is a setting without a virtual host. So it is replicated and backed up, outlives its
//! subject and its virtual host, and is ignored by release 0.5.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_model::loss::{Loss, LossId, LossReason, Subject, SubjectKind};
use isthmus_model::{SettingKey, SettingKind, Table, Value};

use crate::{Fact, Settings};

const PREFIX: &str = "loss\n";

/// The setting with the number of the newest row.
const LAST_NUMBER: &str = "losses.last-number";

/// Named subjects for one reason in one virtual host. Others share a row.
const NAMED_PER_REASON_MAX: usize = 200;

/// From this many rows on, new subjects share a row. From twice as many, virtual hosts do too.
const NAMED_MAX: usize = 5_000;

/// Requested discards are recent until they pause for this long. Then their count starts again.
pub const RECENT_MS: u64 = 15 * 60_000;

/// A row of requested discards is removed this long after the last one.
pub const REQUESTED_KEPT_MS: u64 = 24 * 3_600_000;

/// The losses of one subject for one reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The sum of the reports that are not acknowledged, with the latest detail.
    pub loss: Loss,
    /// Its number, and its total including what is acknowledged.
    pub id: LossId,
    /// When the first report arrived, in Unix milliseconds.
    pub first_ms: u64,
    /// When the last one did.
    pub last_ms: u64,
}

/// Rows are in this order, so that those of one reason in one virtual host are neighbours.
type Key = (LossReason, Subject);

/// The length keeps apart names that contain the separator.
fn setting(reason: LossReason, Subject { vhost, kind, name }: &Subject) -> SettingKey {
    let (reason, kind, len) = (reason.label(), kind.label(), vhost.len());
    let name = format!("{PREFIX}{reason}\n{kind}\n{len}\n{vhost}{name}");
    SettingKey::global(SettingKind::Parameter, &name)
}

fn last_number_setting() -> SettingKey {
    SettingKey::global(SettingKind::Parameter, LAST_NUMBER)
}

fn number(table: &Table, field: &str) -> Option<u64> {
    if let Value::Uint(number) = table.get(field)? { Some(*number) } else { None }
}

impl Row {
    /// The stored row of a subject and a reason.
    pub fn of(settings: &Settings, subject: &Subject, reason: LossReason) -> Option<Row> {
        Row::read(settings.get(&setting(reason, subject))?)
    }

    /// Every stored row.
    pub fn all(settings: &Settings) -> impl Iterator<Item = Row> {
        let from_first = settings.starting_at(SettingKey::global(SettingKind::Parameter, PREFIX));
        let rows = from_first.take_while(|(key, _)| key.name.starts_with(PREFIX));
        rows.filter_map(|(_, table)| Row::read(table))
    }

    /// Whether its last report is less than [`RECENT_MS`] old.
    pub fn is_recent(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.last_ms) < RECENT_MS
    }

    /// Whether it has only requested discards, and none for [`REQUESTED_KEPT_MS`].
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.loss.reason.is_requested() && now_ms.saturating_sub(self.last_ms) >= REQUESTED_KEPT_MS
    }

    fn read(table: &Table) -> Option<Row> {
        let text = |field| table.get(field)?.as_str();
        let kind = SubjectKind::from_label(text("kind")?)?;
        Some(Row {
            loss: Loss {
                subject: Subject::new(kind, text("vhost")?, text("name")?),
                reason: LossReason::from_label(text("reason")?)?,
                count: number(table, "count")?,
                replay_from_ms: number(table, "replay_from_ms"),
                detail: text("detail").map(Arc::from),
            },
            id: LossId { row: number(table, "number")?, total: number(table, "total")? },
            first_ms: number(table, "first_ms")?,
            last_ms: number(table, "last_ms")?,
        })
    }

    fn table(&self) -> Table {
        let Loss { subject, reason, count, replay_from_ms, detail } = &self.loss;
        let text = |text: &str| Value::String(text.to_owned());
        let fields = [
            ("vhost", Some(text(&subject.vhost))),
            ("kind", Some(text(subject.kind.label()))),
            ("name", Some(text(&subject.name))),
            ("reason", Some(text(reason.label()))),
            ("count", Some(Value::Uint(*count))),
            ("replay_from_ms", replay_from_ms.map(Value::Uint)),
            ("detail", detail.as_deref().map(text)),
            ("number", Some(Value::Uint(self.id.row))),
            ("total", Some(Value::Uint(self.id.total))),
            ("first_ms", Some(Value::Uint(self.first_ms))),
            ("last_ms", Some(Value::Uint(self.last_ms))),
        ];
        Table(fields.into_iter().filter_map(|(name, it)| Some((name.to_owned(), it?))).collect())
    }
}

/// The record as its one writer has it, with changes that are not in the ledger yet.
#[derive(Debug, Default)]
pub struct LossRecord {
    rows: BTreeMap<Key, Row>,
    changed: BTreeSet<Key>,
    last_number: u64,
    stored_number: u64,
    /// When expired rows were last removed, in Unix milliseconds.
    swept_ms: u64,
}

impl LossRecord {
    /// The record in `settings`.
    pub fn load(settings: &Settings) -> LossRecord {
        let stored = settings.get(&last_number_setting()).and_then(|table| number(table, "number"));
        let rows = Row::all(settings).map(|row| ((row.loss.reason, row.loss.subject.clone()), row));
        let last_number = stored.unwrap_or(0);
        let record = LossRecord::default();
        LossRecord { rows: rows.collect(), last_number, stored_number: last_number, ..record }
    }

    /// Adds a report that arrived at `now_ms`.
    pub fn add(&mut self, loss: Loss, now_ms: u64) {
        if loss.count == 0 {
            return;
        }
        self.remove_expired(now_ms);
        let key = self.place(loss.reason, loss.subject);
        let row = self.rows.entry(key.clone()).or_insert_with(|| {
            self.last_number += 1;
            let id = LossId { row: self.last_number, total: 0 };
            Row { loss: Loss::new(key.1.clone(), key.0, 0), id, first_ms: now_ms, last_ms: now_ms }
        });
        if loss.reason.is_requested() && !row.is_recent(now_ms) {
            (row.loss.count, row.first_ms) = (0, now_ms);
        }
        row.id.total = row.id.total.saturating_add(loss.count);
        row.last_ms = row.last_ms.max(now_ms);
        let sum = &mut row.loss;
        sum.count = sum.count.saturating_add(loss.count);
        sum.replay_from_ms = sum.replay_from_ms.into_iter().chain(loss.replay_from_ms).min();
        sum.detail = loss.detail.or(sum.detail.take());
        self.changed.insert(key);
    }

    /// The row for a report: its subject's if there is room, or else a shared one.
    fn place(&self, reason: LossReason, subject: Subject) -> Key {
        let own = (reason, subject);
        if self.rows.contains_key(&own) {
            return own;
        }
        let (vhost, len) = (&own.1.vhost, self.rows.len());
        let shared = (reason, Subject::others(vhost));
        let before = self.rows.range(..&shared).rev();
        let named = before.take_while(|((other, it), _)| *other == reason && it.vhost == *vhost);
        if len < NAMED_MAX && named.count() < NAMED_PER_REASON_MAX {
            own
        } else if len < 2 * NAMED_MAX || self.rows.contains_key(&shared) {
            shared
        } else {
            (reason, Subject::others(""))
        }
    }

    fn remove_expired(&mut self, now_ms: u64) {
        if now_ms.abs_diff(self.swept_ms) >= RECENT_MS {
            self.swept_ms = now_ms;
            let expired = self.rows.extract_if(.., |_, row| row.has_expired(now_ms));
            self.changed.extend(expired.map(|(key, _)| key));
        }
    }

    /// Takes the rows of a deleted virtual host away from its name, because a new one may have other
    /// users. Returns whether there were any.
    pub fn disown(&mut self, vhost: &str) -> bool {
        let rows = Vec::from_iter(self.rows.extract_if(.., |key, _| &*key.1.vhost == vhost));
        let has_rows = !rows.is_empty();
        for (key, Row { loss, last_ms, .. }) in rows {
            if !loss.reason.is_requested() {
                let subject = Subject::new(key.1.kind, "", &format!("{vhost}/{}", key.1.name));
                self.add(Loss { subject, ..loss }, last_ms);
            }
            self.changed.insert(key);
        }
        has_rows
    }

    /// Acknowledges what the rows had counted when they had these IDs. Repeating it changes nothing.
    pub fn acknowledge(&mut self, ids: &[LossId]) {
        let mut seen = BTreeMap::new();
        for id in ids {
            seen.entry(id.row)
                .and_modify(|total| *total = id.total.max(*total))
                .or_insert(id.total);
        }
        self.rows.retain(|key, row| {
            let later = seen.get(&row.id.row).and_then(|seen| row.id.total.checked_sub(*seen));
            if let Some(later) = later.filter(|later| *later < row.loss.count) {
                row.loss.count = later;
                self.changed.insert(key.clone());
            }
            row.loss.count > 0
        });
    }

    /// The facts that store the changes since the last call.
    pub fn take_facts(&mut self) -> Vec<Fact> {
        let set = |key, table: Option<Table>| Fact::Setting { key, value: table.map(Arc::new) };
        let changed = std::mem::take(&mut self.changed).into_iter();
        let mut facts = Vec::from_iter(
            changed.map(|key| set(setting(key.0, &key.1), self.rows.get(&key).map(Row::table))),
        );
        if std::mem::replace(&mut self.stored_number, self.last_number) != self.last_number {
            let table = Table(vec![("number".to_owned(), Value::Uint(self.last_number))]);
            facts.push(set(last_number_setting(), Some(table)));
        }
        facts
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::Time;

    use super::*;
    use crate::{Ledger, LogEntry};

    /// Stores the changes, and loads the record as the next leader would.
    fn fail_over(record: &mut LossRecord, ledger: &mut Ledger) -> Vec<Row> {
        ledger.apply(&LogEntry { time: Time(1), facts: record.take_facts() });
        *record = LossRecord::load(ledger.settings());
        Row::all(ledger.settings()).collect()
    }

    fn loss(vhost: &str, name: &str, reason: LossReason, count: u64) -> Loss {
        Loss::new(Subject::new(SubjectKind::Bridge, vhost, name), reason, count)
    }

    #[test]
    fn an_acknowledgement_covers_only_what_was_seen() {
        let (mut record, mut ledger) = (LossRecord::default(), Ledger::new());
        let mut step = |count, ids: &[LossId]| {
            record.add(loss("/", "a", LossReason::Overtaken, count), 1);
            record.acknowledge(ids);
            fail_over(&mut record, &mut ledger).pop().map(|row| (row.id, row.loss.count))
        };
        let (seen, _) = step(5, &[]).expect("a row");
        let (later, count) = step(2, &[seen]).expect("the later losses");
        assert_eq!(count, 2);
        assert_eq!(step(0, &[seen, LossId { total: 8, ..later }]), Some((later, 2)));
        assert_eq!(step(0, &[later, seen]), None);
        assert_eq!(step(7, &[later]), Some((LossId { row: 2, total: 7 }, 7)));
    }

    #[test]
    fn the_size_is_bounded_and_no_count_is_dropped() {
        let (mut record, mut ledger) = (LossRecord::default(), Ledger::new());
        for name in 0..1_000 {
            record.add(loss("busy", &name.to_string(), LossReason::Overtaken, 2), 1);
        }
        assert_eq!(fail_over(&mut record, &mut ledger).len(), NAMED_PER_REASON_MAX + 1);
        for vhost in 0..3 * NAMED_MAX {
            record.add(loss(&vhost.to_string(), "a", LossReason::Overtaken, 1), 1);
        }
        let rows = fail_over(&mut record, &mut ledger);
        assert_eq!(rows.len(), 2 * NAMED_MAX + 1);
        assert_eq!(rows.iter().map(|row| row.loss.count).sum::<u64>(), 17_000);
        let first = Subject::new(SubjectKind::Bridge, "0", "a");
        assert!(Row::of(ledger.settings(), &first, LossReason::Overtaken).is_some());
    }

    #[test]
    fn only_requested_discards_expire() {
        let (mut record, mut ledger) = (LossRecord::default(), Ledger::new());
        record.add(loss("/", "lost", LossReason::Overtaken, 1), 0);
        for (count, now_ms) in [(4, 0), (2, RECENT_MS), (1, RECENT_MS + 1)] {
            record.add(loss("/", "asked", LossReason::BridgeLoop, count), now_ms);
        }
        let counts =
            |rows: Vec<Row>| Vec::from_iter(rows.iter().map(|it| (it.loss.count, it.id.total)));
        assert_eq!(counts(fail_over(&mut record, &mut ledger)), [(3, 7), (1, 1)]);
        record.add(loss("/", "lost", LossReason::Overtaken, 1), 400 * REQUESTED_KEPT_MS);
        assert_eq!(counts(fail_over(&mut record, &mut ledger)), [(2, 2)]);
    }
}
