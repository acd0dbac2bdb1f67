//! PostgreSQL: `COPY FROM STDIN`, with each shard's position in the same transaction. A repeat skips
//! what is behind these positions, so every record is loaded exactly once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::SinkExt;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use super::Database;
use super::command::{copy_into, identifiers};
use super::rows::RowFormat;
use crate::blocking;
use crate::delivery::{Delivery, runs};
use crate::error_records::{ErrorRecord, Reason};
use crate::plan::{Id, Origin};
use crate::processors::Item;
use crate::retries::Problem;
use crate::targets::s3;

const ERROR_TYPE: &str = "postgresql-failed";

/// It is in the schema of the destination table.
const OFFSETS_TABLE: &str = "isthmus_firehose_offsets";

/// The size of one `COPY`. It bounds memory, and the work of finding a bad record.
const COPY_RECORDS_MAX: usize = 5_000;
const COPY_BYTES_MAX: usize = 4 << 20;

/// After this many failures in one `COPY`'s records, the ranges that still fail are given up whole.
const BISECTIONS_MAX: usize = 500;

/// The lock of a leader that has lost its network must not hold up the next one for long.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET CONSTRAINTS ALL IMMEDIATE; \
    SET LOCAL idle_in_transaction_session_timeout = '60s'";

/// The index of a record that cannot be loaded, and why.
type Rejected = (usize, Arc<Reason>);

/// Bad records are written to S3 before the transaction that moves the positions past them.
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
                s3::write_errors(delivery, errors).await;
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
    let load =
        Load { client: &client, database, format, stream: &delivery.plan.stream_id, offsets };
    database.run(driver, load.run(items, ends)).await
}

struct Load<'l> {
    client: &'l Client,
    database: &'l Database,
    format: &'l RowFormat,
    stream: &'l str,
    /// The quoted name of the table with the positions.
    offsets: String,
}

impl Load<'_> {
    async fn run(
        &self,
        items: &[Item],
        ends: &BTreeMap<u32, Origin>,
    ) -> Result<Vec<Rejected>, Error> {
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
        let head = copy_into(&self.database.command.table, &columns);
        let statement = format!("{head} FROM STDIN ({})", self.format.options());
        let mut rejected = Vec::new();
        for run in runs(&new, COPY_RECORDS_MAX, COPY_BYTES_MAX, |(_, item)| item.data.len()) {
            let records =
                Vec::from_iter(run.iter().map(|(index, item)| (*index, item.data.clone())));
            let (format, columns) = (self.format.clone(), Arc::clone(&columns));
            let (rows, invalid) = blocking(move || Rows::of(&format, &columns, records)).await;
            rejected.extend(invalid);
            self.copy_valid(&statement, &rows, &mut rejected).await?;
        }
        if rejected.is_empty() {
            for end in Vec::from_iter(ends.values().filter(|end| is_new(end))) {
                self.store_position(end).await?;
            }
            self.client.batch_execute("COMMIT").await?;
        }
        Ok(rejected)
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
    async fn columns(&self) -> Result<Vec<String>, Error> {
        let command = &self.database.command;
        if !command.columns.is_empty() || !matches!(self.format, RowFormat::Json { .. }) {
            return Ok(command.columns.clone());
        }
        let query = "SELECT attname::text FROM pg_attribute WHERE attrelid = $1::regclass \
            AND attnum > 0 AND NOT attisdropped AND attgenerated = '' AND attidentity <> 'a' \
            ORDER BY attnum";
        let table = identifiers(&command.table, ".");
        let rows = self.client.query_typed(query, &[(&table, Type::TEXT)]).await?;
        rows.iter().map(|row| row.try_get(0)).collect()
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

    /// One bad row fails a `COPY`, so a range that fails is halved until the record is found.
    async fn copy_valid(
        &self,
        statement: &str,
        rows: &Rows,
        rejected: &mut Vec<Rejected>,
    ) -> Result<(), Error> {
        let all = 0..rows.records.len();
        let (mut ranges, mut failures) = (vec![all], 0);
        while let Some(range) = ranges.pop().filter(|range| !range.is_empty()) {
            self.client.batch_execute("SAVEPOINT copy").await?;
            let error = match self.copy(statement, rows.slice(&range)).await {
                Ok(()) => {
                    self.client.batch_execute("RELEASE copy").await?;
                    continue;
                }
                Err(error) if is_about_data(&error) => error,
                Err(error) => return Err(error),
            };
            self.client.batch_execute("ROLLBACK TO copy; RELEASE copy").await?;
            failures += 1;
            if range.len() > 1 && failures < BISECTIONS_MAX {
                let middle = range.start.midpoint(range.end);
                ranges.extend([middle..range.end, range.start..middle]);
            } else {
                let reason = bad_record(self.database.describe(&error));
                rejected.extend(
                    rows.records[range].iter().map(|(index, _)| (*index, Arc::clone(&reason))),
                );
            }
        }
        Ok(())
    }

    async fn copy(&self, statement: &str, data: Bytes) -> Result<(), Error> {
        let mut sink = pin!(self.client.copy_in::<_, Bytes>(statement).await?);
        sink.send(data).await?;
        sink.finish().await.map(drop)
    }
}

/// Invalid values, violated constraints, exceeded limits, and exceptions that triggers raise.
fn is_about_data(error: &Error) -> bool {
    let code = error.code().map_or("", |state| state.code());
    ["22", "23", "54", "P0001"].iter().any(|class| code.starts_with(class))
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
        columns: &[String],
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

    fn slice(&self, range: &Range<usize>) -> Bytes {
        let start = |at: usize| self.records.get(at).map_or(self.data.len(), |(_, start)| *start);
        self.data.slice(start(range.start)..start(range.end))
    }
}
