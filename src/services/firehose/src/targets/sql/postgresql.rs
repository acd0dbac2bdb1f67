//! PostgreSQL: `COPY FROM STDIN`, with each shard's position in the same transaction. A repeat skips
//! what is behind these positions, so no record is loaded twice.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::SinkExt;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error, Statement};

use super::budget::Budget;
use super::column::Column;
use super::command::{copy_into, identifiers};
use super::rows::RowFormat;
use super::{Database, blame};
use crate::delivery::{Delivery, runs};
use crate::error_records::{ErrorRecord, Reason};
use crate::isolation::{Blame, Isolation};
use crate::plan::{Id, Origin};
use crate::processors::Item;
use crate::retries::Problem;
use crate::{blocking, error_output};

const ERROR_TYPE: &str = "postgresql-failed";

/// It is in the schema of the destination table.
const OFFSETS_TABLE: &str = "isthmus_firehose_offsets";

/// The size of one `COPY`. It bounds memory, and the work of finding a bad record.
const COPY_RECORDS_MAX: usize = 5_000;
const COPY_BYTES_MAX: usize = 4 << 20;

/// Each column's name, whether it is an array, whether it holds JSON, and whether it is loaded by
/// default. A domain has the output function of its base type.
const COLUMNS: &str = "SELECT attname::text, t.typoutput = 'array_out'::regproc, \
    coalesce(e.typoutput, t.typoutput) IN ('json_out'::regproc, 'jsonb_out'::regproc), \
    attgenerated = '' AND attidentity <> 'a' \
    FROM pg_attribute JOIN pg_type t ON t.oid = atttypid \
    LEFT JOIN pg_type b ON b.oid = t.typbasetype \
    LEFT JOIN pg_type e ON e.oid = coalesce(b.typelem, t.typelem) \
    WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum";

/// The lock of a leader that has lost its network must not hold up the next one for long.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET CONSTRAINTS ALL IMMEDIATE; \
    SET LOCAL idle_in_transaction_session_timeout = '60s'";

/// The index of a record that cannot be loaded, and why.
type Rejected = (usize, Arc<Reason>);

/// Bad records are set aside before the transaction that moves the positions past them.
pub(super) async fn deliver(
    delivery: &mut Delivery<'_>,
    database: &Database,
    format: &RowFormat,
    mut items: Vec<Item>,
) -> Vec<ErrorRecord> {
    let mut ends = BTreeMap::new();
    for Item { origin, .. } in &items {
        let end = ends.entry(origin.shard).or_insert(*origin);
        *end = Origin { arrived_ms: end.arrived_ms.max(origin.arrived_ms), ..*origin };
    }
    loop {
        match attempt(delivery, database, format, &items, &ends).await {
            Ok(rejected) if rejected.is_empty() => {
                delivery.retries.succeeded();
                delivery.count(&items);
                return Vec::new();
            }
            Ok(rejected) => {
                let (mut rejected, mut errors) = (BTreeMap::from_iter(rejected), Vec::new());
                for (index, item) in std::mem::take(&mut items).into_iter().enumerate() {
                    match rejected.remove(&index) {
                        Some(reason) => errors.push(ErrorRecord::of(&item, reason)),
                        None => items.push(item),
                    }
                }
                error_output::write(delivery, errors).await;
            }
            Err(problem) => {
                if let Err(reason) = delivery.retries.failed(ERROR_TYPE, problem).await {
                    return ErrorRecord::all(&items, &reason);
                }
            }
        }
    }
}

/// Commits, unless it returns records that cannot be loaded.
async fn attempt(
    delivery: &Delivery<'_>,
    database: &Database,
    format: &RowFormat,
    items: &[Item],
    ends: &BTreeMap<u32, Origin>,
) -> Result<Vec<Rejected>, Problem> {
    let (client, driver) = database.connect(delivery.sinks).await?;
    let table = &database.command.table;
    let offsets = identifiers(&[&table[..table.len() - 1], &[OFFSETS_TABLE.into()]].concat(), ".");
    let (budget, stream) = (Arc::clone(&driver.budget), &delivery.plan.stream_id);
    let load = Load { client: &client, budget, database, format, stream, offsets };
    database.run(driver, delivery.on_failure, load.run(items, ends)).await?
}

struct Load<'l> {
    client: &'l Client,
    budget: Arc<Budget>,
    database: &'l Database,
    format: &'l RowFormat,
    stream: &'l str,
    /// The quoted name of the table with the positions.
    offsets: String,
}

impl Load<'_> {
    /// The inner error is that of a table that accepts no row.
    async fn run(
        &self,
        items: &[Item],
        ends: &BTreeMap<u32, Origin>,
    ) -> Result<Result<Vec<Rejected>, Problem>, Error> {
        self.create_offsets().await?;
        let columns = Arc::new(self.columns().await?);
        let lock = Id::default().derive(self.stream, []).0 as i64;
        self.client
            .batch_execute(&format!("{BEGIN}; SELECT pg_advisory_xact_lock({lock})"))
            .await?;
        let positions = self.positions().await?;
        let is_new = |origin: &Origin| {
            positions.get(&origin.shard).is_none_or(|done| {
                (origin.offset, origin.subsequence) > (done.offset, done.subsequence)
                    || origin.arrived_ms > done.arrived_ms
            })
        };
        let new = Vec::from_iter(items.iter().enumerate().filter(|(_, item)| is_new(&item.origin)));
        // First, so that a server that cannot write fails before any record is blamed.
        for end in Vec::from_iter(ends.values().filter(|end| is_new(end))) {
            self.store_position(end).await?;
        }
        let names = Vec::from_iter(columns.iter().map(|column| column.name.clone()));
        let head = copy_into(&self.database.command.table, &names);
        let statement = format!("{head} FROM STDIN ({})", self.format.options());
        let statement = self.client.prepare(&statement).await?;
        self.client.batch_execute("SAVEPOINT copy").await?;
        let (mut rejected, mut has_loaded) = (Vec::new(), false);
        for run in runs(&new, COPY_RECORDS_MAX, COPY_BYTES_MAX, |(_, item)| item.data.len()) {
            let records =
                Vec::from_iter(run.iter().map(|(index, item)| (*index, item.data.clone())));
            let (format, columns) = (self.format.clone(), Arc::clone(&columns));
            let (rows, invalid) = blocking(move || Rows::of(&format, &columns, records)).await;
            rejected.extend(invalid);
            let search = self.copy_valid(&statement, &rows, has_loaded).await?;
            if let Some(problem) = search.undecided() {
                return Ok(Err(problem));
            }
            has_loaded = search.has_accepted;
            for (at, problem) in search.rejected {
                rejected.push((rows.records[at].0, bad_record(problem.message)));
            }
        }
        // A connection pooler gives the session to someone else after the transaction.
        drop(statement);
        if rejected.is_empty() {
            self.client.batch_execute("COMMIT").await?;
        }
        Ok(Ok(rejected))
    }

    /// `IF NOT EXISTS` would need the right to create tables even if this one exists.
    async fn create_offsets(&self) -> Result<(), Error> {
        let query = "SELECT 1 WHERE to_regclass($1) IS NULL";
        if self.client.query_typed(query, &[(&self.offsets, Type::TEXT)]).await?.is_empty() {
            return Ok(());
        }
        let statement = format!(
            "CREATE TABLE IF NOT EXISTS {} (delivery_stream text, shard bigint, \
             record_offset bigint NOT NULL, subsequence bigint NOT NULL, \
             arrived_ms bigint NOT NULL, PRIMARY KEY (delivery_stream, shard))",
            self.offsets
        );
        self.client.batch_execute(&statement).await
    }

    /// Empty for all columns, unless their names are needed.
    async fn columns(&self) -> Result<Vec<Column>, Error> {
        let command = &self.database.command;
        let mut columns = Vec::from_iter(command.columns.iter().map(|name| Column::named(name)));
        if !matches!(self.format, RowFormat::Json { .. }) {
            return Ok(columns);
        }
        let table = identifiers(&command.table, ".");
        for row in self.client.query_typed(COLUMNS, &[(&table, Type::TEXT)]).await? {
            let column = Column {
                name: row.try_get(0)?,
                is_array: row.try_get(1)?,
                is_json: row.try_get(2)?,
            };
            if let Some(at) = command.columns.iter().position(|name| *name == column.name) {
                columns[at] = column;
            } else if command.columns.is_empty() && row.try_get(3)? {
                columns.push(column);
            }
        }
        Ok(columns)
    }

    async fn positions(&self) -> Result<BTreeMap<u32, Origin>, Error> {
        let query = format!(
            "SELECT shard, record_offset, subsequence, arrived_ms FROM {} WHERE delivery_stream = $1",
            self.offsets
        );
        let mut positions = BTreeMap::new();
        for row in self.client.query_typed(&query, &[(&self.stream, Type::TEXT)]).await? {
            let number = |index: usize| row.try_get(index).map(i64::cast_unsigned);
            let (shard, subsequence) = (number(0)? as u32, number(2)? as u32);
            positions.insert(
                shard,
                Origin { shard, offset: number(1)?, subsequence, arrived_ms: number(3)? },
            );
        }
        Ok(positions)
    }

    async fn store_position(&self, end: &Origin) -> Result<(), Error> {
        let Origin { shard, offset, subsequence, arrived_ms } = end;
        let statement = format!(
            "INSERT INTO {} VALUES ($1, {shard}, {offset}, {subsequence}, {arrived_ms}) \
             ON CONFLICT (delivery_stream, shard) DO UPDATE SET record_offset = {offset}, \
             subsequence = {subsequence}, arrived_ms = {arrived_ms}",
            self.offsets
        );
        self.client.query_typed(&statement, &[(&self.stream, Type::TEXT)]).await.map(drop)
    }

    /// One bad row fails a `COPY`, so a range that fails is split until the record is found.
    async fn copy_valid(
        &self,
        statement: &Statement,
        rows: &Rows,
        has_loaded: bool,
    ) -> Result<Isolation, Error> {
        let mut search = Isolation::new(rows.records.len(), has_loaded);
        while let Some(range) = search.next_range() {
            let data = rows.slice(&range);
            self.budget.renew(0);
            // An error before any data is sent concerns the table or the settings.
            let mut sink = pin!(self.client.copy_in::<_, Bytes>(statement).await?);
            self.budget.renew(data.len());
            sink.send(data).await?;
            match sink.finish().await.map_err(|error| (blame::of(&error), error)) {
                Ok(_) => {
                    self.client.batch_execute("RELEASE copy; SAVEPOINT copy").await?;
                    // An empty record does not show that the table accepts rows.
                    if !rows.slice(&range).is_empty() {
                        search.accepted();
                    }
                }
                Err((Blame::Destination, error)) => return Err(error),
                Err((blame, error)) => {
                    self.client.batch_execute("ROLLBACK TO copy").await?;
                    let suspect = blame::line(&error).and_then(|line| rows.record_at(&range, line));
                    let problem =
                        Problem::new("PostgreSQL.CopyFailed", self.database.describe(&error));
                    search.refused(range, blame, problem, suspect);
                }
            }
        }
        Ok(search)
    }
}

fn bad_record(message: String) -> Arc<Reason> {
    Reason::of_record(ERROR_TYPE, "PostgreSQL.InvalidRecord", message)
}

/// Input for `COPY`.
struct Rows {
    data: Bytes,
    /// Each record's index, and where its rows begin.
    records: Vec<(usize, usize)>,
}

impl Rows {
    fn of(
        format: &RowFormat,
        columns: &[Column],
        given: Vec<(usize, Bytes)>,
    ) -> (Rows, Vec<Rejected>) {
        let (mut data, mut records, mut rejected) = (Vec::new(), Vec::new(), Vec::new());
        for (index, record) in given {
            let start = data.len();
            match format.write(&record, columns, &mut data) {
                Ok(()) => records.push((index, start)),
                Err(why) => {
                    data.truncate(start);
                    rejected.push((index, bad_record(why)));
                }
            }
        }
        (Rows { data: data.into(), records }, rejected)
    }

    /// The record with this `line` of the rows in `range`.
    fn record_at(&self, range: &Range<usize>, line: usize) -> Option<usize> {
        let mut lines = 0;
        range.clone().find(|at| {
            lines += self.slice(&(*at..at + 1)).split_inclusive(|byte| *byte == b'\n').count();
            lines >= line
        })
    }

    fn slice(&self, range: &Range<usize>) -> Bytes {
        let start = |at: usize| self.records.get(at).map_or(self.data.len(), |(_, start)| *start);
        self.data.slice(start(range.start)..start(range.end))
    }
}
