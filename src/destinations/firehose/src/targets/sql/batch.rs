//! Records that are ready for loading, and the statement for any range of them.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;

use bytes::Bytes;

use super::column::Column;
use super::command::{copy_into, identifier, identifiers};
use super::options::{Conflict, LoadOptions};
use super::rows::{literal, write_text};
use super::table::{Row, Table};
use super::triggers::Triggers;

/// Turns records into statements for one table.
pub(crate) struct Writer {
    name: Vec<String>,
    options: LoadOptions,
    table: Table,
    triggers: Triggers,
}

/// A valid record.
pub(crate) struct Prepared {
    /// Its index in the delivery.
    pub(super) index: usize,
    rows: Vec<Row>,
}

impl Prepared {
    pub(super) fn row_count(&self) -> usize {
        self.rows.len()
    }
}

pub(crate) enum Statement {
    /// The command and its input.
    Copy(String, Bytes),
    /// One or more commands. `COPY` knows neither conflicts nor defaults for some of its rows.
    Insert(String),
}

impl Writer {
    pub(crate) fn new(
        name: &[String],
        options: &LoadOptions,
        columns: Vec<Column>,
        triggers: Triggers,
    ) -> Writer {
        let table = Table::new(&options.format, columns);
        Writer { name: name.to_vec(), options: options.clone(), table, triggers }
    }

    pub(crate) fn prepare(&self, index: usize, data: &[u8]) -> Result<Prepared, String> {
        Ok(Prepared { index, rows: self.table.rows(data)? })
    }

    pub(crate) fn statement(&self, records: &[Prepared]) -> Statement {
        let rows = Vec::from_iter(records.iter().flat_map(|record| &record.rows));
        let used = BTreeSet::from_iter(rows.iter().flat_map(|row| row.keys().copied()));
        let lacks_default = |at: &usize| {
            self.table.columns[*at].has_default && rows.iter().any(|row| !row.contains_key(at))
        };
        Statement::Insert(match &self.options.conflict {
            None if !used.iter().any(lacks_default) => return self.copy(&used, &rows),
            None => self.insert(&used, &rows),
            Some(Conflict { key, updates: false }) => {
                format!("{} ON CONFLICT {} DO NOTHING", self.insert(&used, &rows), target(key))
            }
            Some(Conflict { key, updates: true }) => self.upsert(key, &rows),
        })
    }

    fn names(&self, columns: impl IntoIterator<Item = usize>) -> Vec<String> {
        columns.into_iter().map(|at| self.table.columns[at].name.clone()).collect()
    }

    fn copy(&self, used: &BTreeSet<usize>, rows: &[&Row]) -> Statement {
        let mut data = Vec::new();
        for row in rows {
            for (place, at) in used.iter().enumerate() {
                data.extend((place > 0).then_some(b'\t'));
                write_text(row.get(at).and_then(Option::as_deref), &mut data);
            }
            data.push(b'\n');
        }
        let head = copy_into(&self.name, &self.names(used.iter().copied()));
        Statement::Copy(format!("{head} FROM STDIN (FORMAT text)"), data.into())
    }

    /// Literals have no type, so the columns read them as they read the input of `COPY`.
    fn insert(&self, used: &BTreeSet<usize>, rows: &[&Row]) -> String {
        let table = identifiers(&self.name, ".");
        let names = identifiers(&self.names(used.iter().copied()), ", ");
        let mut sql = format!("INSERT INTO {table} AS t ({names}) OVERRIDING SYSTEM VALUE VALUES");
        for (number, row) in rows.iter().enumerate() {
            sql += if number == 0 { "(" } else { ",(" };
            for (place, at) in used.iter().enumerate() {
                sql.extend((place > 0).then_some(','));
                match row.get(at) {
                    None => sql += "DEFAULT",
                    Some(None) => sql += "NULL",
                    Some(Some(text)) => sql += &literal(text),
                }
            }
            sql.push(')');
        }
        sql
    }

    fn upsert(&self, key: &[String], rows: &[&Row]) -> String {
        let runs = self.upsert_runs(key, rows);
        let commands = runs.iter().map(|rows| {
            let used = BTreeSet::from_iter(rows[0].keys().copied());
            let updated = used.iter().copied().filter(|at| !self.table.columns[*at].is_identity);
            let mut names = self.names(updated);
            names.retain(|name| !key.contains(name));
            let set = names.iter().map(|name| format!("{0} = excluded.{0}", identifier(name)));
            let action = match Vec::from_iter(set).join(", ") {
                set if set.is_empty() => "NOTHING".to_owned(),
                set => format!("UPDATE SET {set}"),
            };
            format!("{} ON CONFLICT {} DO {action}", self.insert(&used, rows), target(key))
        });
        Vec::from_iter(commands).join(";")
    }

    /// A row's values for the key columns. A null or generated key equals no other.
    fn key_of<'r>(key: &[Option<usize>], row: &'r Row) -> Option<Vec<&'r str>> {
        key.iter().map(|at| row.get(at.as_ref()?)?.as_deref()).collect()
    }

    /// Drops each row that a later one with the same key and columns replaces. Each update of a row
    /// in one transaction is slower than the last.
    fn without_overwritten<'r>(key: &[Option<usize>], rows: &[&'r Row]) -> Vec<&'r Row> {
        let mut seen = HashSet::new();
        let mut kept = Vec::from_iter(rows.iter().rev().copied().filter(|row| {
            let row: &'r Row = row;
            Writer::key_of(key, row)
                .is_none_or(|values| seen.insert((values, Vec::from_iter(row.keys()))))
        }));
        kept.reverse();
        kept
    }

    /// The rows of each command. A row updates only the columns that it has, and a command cannot
    /// update a row twice. Where equal keys are spelled differently it fails, and is split.
    fn upsert_runs<'r>(&self, key: &[String], rows: &[&'r Row]) -> Vec<Vec<&'r Row>> {
        let index = |name: &String| self.table.columns.iter().position(|it| it.name == *name);
        let key = Vec::from_iter(key.iter().map(index));
        let rows = if self.triggers.exist {
            rows.to_vec()
        } else {
            Writer::without_overwritten(&key, rows)
        };
        let (mut runs, mut seen) = (Vec::<Vec<&Row>>::new(), HashSet::new());
        for row in rows {
            let values = Writer::key_of(&key, row);
            let is_new = values.as_ref().is_none_or(|values| !seen.contains(values));
            match runs.last_mut() {
                Some(run) if is_new && run[0].keys().eq(row.keys()) => run.push(row),
                _ => {
                    runs.push(vec![row]);
                    seen.clear();
                }
            }
            seen.extend(values);
        }
        runs
    }

    /// Whether the rows that a statement does not count are duplicates.
    pub(super) fn counts_duplicates(&self) -> bool {
        !self.triggers.may_route && self.options.conflict.as_ref().is_some_and(|it| !it.updates)
    }
}

fn target(key: &[String]) -> String {
    if key.is_empty() { String::new() } else { format!("({})", identifiers(key, ", ")) }
}

/// The record with this `line` of the input of `range`.
pub(super) fn record_at(records: &[Prepared], range: &Range<usize>, line: usize) -> Option<usize> {
    let mut lines = 0;
    range.clone().find(|at| {
        lines += records[*at].row_count();
        lines >= line
    })
}
