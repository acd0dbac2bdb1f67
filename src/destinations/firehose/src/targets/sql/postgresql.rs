//! PostgreSQL: rows are loaded with each shard's position in the same transaction. A repeat skips
//! what is behind these positions, so no record is loaded twice.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::SinkExt;
use futures_util::future::BoxFuture;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use super::batch::{Prepared, Statement, Writer, record_at};
use super::budget::Budget;
use super::column::Column;
use super::command::identifiers;
use super::offsets::Offsets;
use super::options::LoadOptions;
use super::rows::literal;
use super::time::TimeColumn;
use super::triggers::Triggers;
use super::{Database, blame};
use crate::delivery::{Delivery, runs};
use crate::error_records::{ErrorRecord, Reason};
use crate::isolation::{Blame, Isolation};
use crate::plan::{Id, Origin};
use crate::positions::{Checkpoint, DatabaseState, Position, Positions, Redriven};
use crate::processors::Item;
use crate::retries::{PAUSE_MAX, Problem};
use crate::settings::Target;
use crate::{Destination, Invalid, Plan, Sinks, blocking, error_output};

const ERROR_TYPE: &str = "postgresql-failed";
const COPY_FAILED: &str = "PostgreSQL.CopyFailed";

/// Why a redrive leaves a record of an upsert in the error queue.
const KEY_EXISTS: &str = "the redrive inserted no row, because its key exists and that row may be \
    newer; replay the delivery stream from this record's arrival, or put the record again";

/// The size of one statement. It bounds memory, and the work of finding a bad record.
const COPY_RECORDS_MAX: usize = 5_000;
const COPY_BYTES_MAX: usize = 4 << 20;

/// Each column's name, whether it is an array, the output function of its values, and whether it has
/// a default, is generated, and is always an identity. A domain has the function of its base type.
const COLUMNS: &str = "SELECT attname::text, t.typoutput = 'array_out'::regproc, \
    coalesce(e.typoutput, t.typoutput)::text, \
    atthasdef OR attidentity <> '' OR t.typdefault IS NOT NULL, \
    attgenerated <> '', attidentity = 'a' \
    FROM pg_attribute JOIN pg_type t ON t.oid = atttypid \
    LEFT JOIN pg_type b ON b.oid = t.typbasetype \
    LEFT JOIN pg_type e ON e.oid = coalesce(b.typelem, t.typelem) \
    WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum";

/// The lock of a leader that has lost its network must not hold up the next one for long.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET CONSTRAINTS ALL IMMEDIATE; \
    SET LOCAL idle_in_transaction_session_timeout = '60s'";

/// The index of a record that cannot be loaded, and why.
type Rejected = (usize, Arc<Reason>);

/// How a transaction has ended.
enum Attempt {
    /// With the positions before it, and the records that `ON CONFLICT DO NOTHING` has skipped.
    Committed { before: Positions, after: DatabaseState, ignored: usize },
    /// Rolled back, because these records cannot be loaded.
    Rejected(Vec<Rejected>),
    /// Rolled back, because earlier records must be loaded first.
    Behind(DatabaseState),
    /// Rolled back, because the table accepts no row. The records may be at fault.
    Refused(Problem),
}

/// Bad records are set aside before the transaction that moves the positions past them.
pub(super) async fn deliver(
    delivery: &mut Delivery<'_>,
    database: &Database,
    options: &LoadOptions,
    mut items: Vec<Item>,
) -> Vec<ErrorRecord> {
    let (epoch, mut ends) = (delivery.plan.checkpoint.epoch, Positions::new());
    for Item { origin, .. } in &items {
        let end = ends.entry(origin.shard).or_default();
        let arrived_ms = end.arrived_ms.max(origin.arrived_ms);
        *end = Position { arrived_ms, ..Position::of(*origin, epoch) };
    }
    let mut may_have_committed = delivery.plan.is_repeat;
    // An upsert waits for the end of an outage, since a redrive cannot update rows.
    let keeps_order = options.upserts() && delivery.plan.queued.is_empty();
    loop {
        match attempt(delivery, database, options, &items, &ends).await {
            Ok(Attempt::Committed { before, after, ignored }) => {
                for queued in items.iter().filter_map(|item| delivery.plan.queued_at(item.origin)) {
                    let Origin { shard, offset, arrived_ms, .. } = queued.origin;
                    let record = Redriven { count: 1, first: offset, first_ms: arrived_ms };
                    record.add_to(&mut delivery.outcome.redriven, shard);
                }
                // What an unconfirmed commit has loaded is not counted yet.
                let confirmed = if may_have_committed { confirmed(delivery) } else { &before };
                let total = items.len();
                items.retain(|item| is_new(item, epoch, &before) || is_new(item, epoch, confirmed));
                items.truncate(items.len().saturating_sub(ignored));
                delivery.retries.succeeded();
                delivery.count(&items);
                delivery.outcome.records_skipped += (total - items.len()) as u64;
                delivery.outcome.database = Some(after);
                return Vec::new();
            }
            Ok(Attempt::Behind(state)) => {
                delivery.outcome.database = Some(state);
                return Vec::new();
            }
            Ok(Attempt::Rejected(rejected)) => {
                let (mut rejected, mut errors) = (BTreeMap::from_iter(rejected), Vec::new());
                for (index, item) in std::mem::take(&mut items).into_iter().enumerate() {
                    match rejected.remove(&index) {
                        Some(reason) => errors.push(ErrorRecord::of(&item, reason)),
                        None => items.push(item),
                    }
                }
                error_output::write(delivery, errors).await;
            }
            Err(problem) if keeps_order => {
                may_have_committed |= problem.code == COPY_FAILED;
                delivery.retries.pause(&problem.message, PAUSE_MAX).await;
            }
            Ok(Attempt::Refused(problem)) | Err(problem) => {
                may_have_committed |= problem.code == COPY_FAILED;
                if let Err(reason) = delivery.retries.failed(ERROR_TYPE, problem).await {
                    return ErrorRecord::all(&items, &reason);
                }
            }
        }
    }
}

/// The positions that the database has confirmed, also for earlier parts of this delivery.
fn confirmed<'d>(delivery: &'d Delivery<'_>) -> &'d Positions {
    let latest = delivery.outcome.database.as_ref();
    latest.map_or(&delivery.plan.checkpoint.positions, |state| &state.positions)
}

fn is_new(item: &Item, epoch: u64, positions: &Positions) -> bool {
    Position::of(item.origin, epoch).is_after(positions.get(&item.origin.shard))
}

/// The last source position of redriven `items` in each shard. After an outage the database's own is
/// still before them, and a reload from there would load them a second time.
fn redriven(plan: &Plan, items: &[Item]) -> Positions {
    let mut positions = Positions::new();
    for origin in items.iter().filter_map(|item| Some(plan.queued_at(item.origin)?.origin)) {
        // A replay must not be skipped.
        let next = plan.checkpoint.source_offsets.get(&origin.shard);
        let position = Position::of(origin, plan.checkpoint.epoch);
        if next.is_some_and(|next| origin.offset < *next)
            && position.continues(positions.get(&origin.shard))
        {
            positions.insert(origin.shard, position);
        }
    }
    positions
}

async fn attempt(
    delivery: &Delivery<'_>,
    database: &Database,
    options: &LoadOptions,
    items: &[Item],
    ends: &Positions,
) -> Result<Attempt, Problem> {
    let (client, driver) = database.connect(delivery.sinks).await?;
    let offsets = Offsets::new(&client, database, &delivery.plan.checkpoint);
    let (budget, stream) = (Arc::clone(&driver.budget), &delivery.plan.stream_id);
    let (epoch, redriven) = (delivery.plan.checkpoint.epoch, redriven(&delivery.plan, items));
    let redrive = Some(&*delivery.plan).filter(|plan| options.upserts() && !plan.queued.is_empty());
    let inserts = redrive.map(|_| options.without_updates());
    let (client, options) = (&client, inserts.as_ref().unwrap_or(options));
    let load =
        Load { client, budget, database, options, stream, offsets, epoch, redriven, redrive };
    database.run(driver, delivery.on_failure, load.run(items, ends, confirmed(delivery))).await?
}

impl Sinks {
    /// Compares a PostgreSQL destination with `checkpoint`, without changing anything.
    ///
    /// # Errors
    /// If it is another destination, is not allowed, or does not answer.
    #[inline(never)]
    pub fn database_state<'a>(
        &'a self,
        destination: &'a Destination,
        checkpoint: &'a Checkpoint,
    ) -> BoxFuture<'a, Result<DatabaseState, Invalid>> {
        Box::pin(async move {
            self.check(destination)?;
            let Target::Database(database) = &destination.settings.target else {
                return Err(Invalid("The destination is not a database".into()));
            };
            let invalid = |problem: Problem| Invalid(problem.message);
            let (client, driver) = database.connect(self).await.map_err(invalid)?;
            let offsets = Offsets::new(&client, database, checkpoint);
            let reading = async {
                let exists = offsets.exists().await?;
                let positions = if exists { offsets.read().await? } else { Positions::new() };
                offsets.state(positions, &checkpoint.positions).await
            };
            database.run(driver, &|_| (), reading).await.and_then(|state| state).map_err(invalid)
        })
    }
}

struct Load<'l> {
    client: &'l Client,
    budget: Arc<Budget>,
    database: &'l Database,
    options: &'l LoadOptions,
    stream: &'l str,
    offsets: Offsets<'l>,
    epoch: u64,
    redriven: Positions,
    /// The plan, if it redrives the records of an upsert. The table does not say which record wrote a
    /// row, so they are only inserted, and rejected if their key exists.
    redrive: Option<&'l Plan>,
}

impl Load<'_> {
    /// The inner error concerns the server or the settings.
    async fn run(
        &self,
        items: &[Item],
        ends: &Positions,
        confirmed: &Positions,
    ) -> Result<Result<Attempt, Problem>, Error> {
        if !self.offsets.exists().await? {
            match self.offsets.state(Positions::new(), confirmed).await? {
                Ok(state) if !state.is_behind => self.offsets.create().await?,
                other => return Ok(other.map(Attempt::Behind)),
            }
        }
        let columns = match self.columns().await? {
            Ok(columns) => columns,
            Err(problem) => return Ok(Err(problem)),
        };
        let table = &self.database.command.table;
        let triggers = match self.options.conflict {
            Some(_) => Triggers::of(self.client, table).await?,
            None => Triggers::default(),
        };
        let writer = Writer::new(table, self.options, columns, triggers);
        let (writer, lock) = (Arc::new(writer), Id::default().derive(self.stream, []).0 as i64);
        let zone = literal(self.options.zone_name());
        let begin =
            format!("{BEGIN}; SELECT pg_advisory_xact_lock({lock}); SET LOCAL TimeZone = {zone}");
        self.client.batch_execute(&begin).await?;
        let mut after = match self.offsets.state(self.offsets.read().await?, confirmed).await? {
            Ok(state) if !state.is_behind => state,
            other => return Ok(other.map(Attempt::Behind)),
        };
        // With its positions back, a later rollback is found again.
        if after.positions.is_empty() {
            for (shard, end) in confirmed {
                self.offsets.store(*shard, *end).await?;
            }
            after.positions.clone_from(confirmed);
        }
        let before = after.positions.clone();
        // First, so that a server that cannot write fails before any record is blamed.
        let ends = ends.iter().filter(|(shard, end)| end.is_after(before.get(shard)));
        let redriven = self.redriven.iter().filter(|(shard, end)| end.continues(before.get(shard)));
        for (shard, end) in Vec::from_iter(ends.chain(redriven)) {
            self.offsets.store(*shard, *end).await?;
            after.positions.insert(*shard, *end);
        }
        self.client.batch_execute("SAVEPOINT copy").await?;
        let mut new = Vec::from_iter(
            items.iter().enumerate().filter(|(_, it)| is_new(it, self.epoch, &before)),
        );
        if let Some(plan) = self.redrive {
            // The first record of a key gets the row, and that must be the newest.
            new.reverse();
            new.sort_by_cached_key(|(_, item)| {
                let Origin { arrived_ms, offset, subsequence, .. } = plan.in_source(item.origin).0;
                Reverse((arrived_ms, offset, subsequence))
            });
        }
        let (mut rejected, mut has_loaded, mut ignored) = (Vec::new(), false, 0);
        for run in runs(&new, COPY_RECORDS_MAX, COPY_BYTES_MAX, |(_, item)| item.data.len()) {
            let given = Vec::from_iter(run.iter().map(|(index, item)| (*index, item.data.clone())));
            let shared = Arc::clone(&writer);
            let (records, invalid) = blocking(move || prepare(&shared, given)).await;
            rejected.extend(invalid);
            let search = self.load_valid(&writer, &records, has_loaded, &mut ignored).await?;
            if let Some(problem) = search.undecided() {
                return Ok(Ok(Attempt::Refused(problem)));
            }
            has_loaded = search.has_accepted;
            for (at, problem) in search.rejected {
                rejected.push((records[at].index, bad_record(problem.message)));
            }
        }
        if !rejected.is_empty() {
            return Ok(Ok(Attempt::Rejected(rejected)));
        }
        self.client.batch_execute("COMMIT").await?;
        Ok(Ok(Attempt::Committed { before, after, ignored }))
    }

    /// The columns that records can fill.
    async fn columns(&self) -> Result<Result<Vec<Column>, Problem>, Error> {
        let (command, options) = (&self.database.command, self.options);
        let zone = options.time_zone.as_ref().filter(|_| options.zone_name() != "UTC");
        let key = options.conflict.as_ref().map_or(&[][..], |conflict| &conflict.key);
        let (table, mut all) = (identifiers(&command.table, "."), Vec::new());
        for row in self.client.query_typed(COLUMNS, &[(&table, Type::TEXT)]).await? {
            let (name, output): (String, &str) = (row.try_get(0)?, row.try_get(2)?);
            let (is_generated, is_identity): (bool, bool) = (row.try_get(4)?, row.try_get(5)?);
            let is_time = matches!(output, "timestamp_out" | "timestamptz_out" | "date_out");
            let time = TimeColumn {
                unit: options.time_unit,
                zone: zone.cloned(),
                ignores_offset: output == "timestamp_out",
            };
            let column = Column {
                name,
                is_array: row.try_get(1)?,
                is_json: matches!(output, "json_out" | "jsonb_out"),
                has_default: row.try_get(3)?,
                is_identity,
                time: is_time.then_some(time),
            };
            all.push((column, is_generated));
        }
        let find = |name: &String| {
            let found = all.iter().find(|(column, _)| column.name == *name);
            found.map(|(column, _)| column.clone()).ok_or_else(|| {
                Problem::new(COPY_FAILED, format!("column \"{name}\" of {table} does not exist"))
            })
        };
        Ok(match key.iter().find_map(|name| find(name).err()) {
            Some(problem) => Err(problem),
            None if command.columns.is_empty() => {
                let writable = all.iter().filter(|(_, is_generated)| !is_generated);
                Ok(writable.map(|(column, _)| column.clone()).collect())
            }
            None => command.columns.iter().map(find).collect(),
        })
    }

    /// One bad row fails a statement, so a range that fails is split until the record is found.
    async fn load_valid(
        &self,
        writer: &Arc<Writer>,
        records: &Arc<[Prepared]>,
        has_loaded: bool,
        ignored: &mut usize,
    ) -> Result<Isolation, Error> {
        let mut search = Isolation::new(records.len(), has_loaded);
        let ignores = writer.counts_duplicates();
        while let Some(range) = search.next_range() {
            let (writer, all, part) = (Arc::clone(writer), Arc::clone(records), range.clone());
            let statement = blocking(move || writer.statement(&all[part])).await;
            let rows: usize = records[range.clone()].iter().map(Prepared::row_count).sum();
            match self.execute(statement).await?.map_err(|error| (blame::of(&error), error)) {
                Ok(stored) if self.redrive.is_some() && stored < rows => {
                    self.client.batch_execute("ROLLBACK TO copy").await?;
                    let problem = Problem::new(COPY_FAILED, KEY_EXISTS);
                    search.refused(range, Blame::Records, problem, None);
                }
                Ok(stored) => {
                    self.client.batch_execute("RELEASE copy; SAVEPOINT copy").await?;
                    // An empty record does not show that the table accepts rows.
                    if rows > 0 {
                        search.accepted();
                    }
                    if ignores {
                        // The server only counts rows, and a record can have several.
                        *ignored += rows.saturating_sub(stored) * range.len() / rows.max(1);
                    }
                }
                Err((Blame::Destination, error)) => return Err(error),
                Err((blame, error)) => {
                    self.client.batch_execute("ROLLBACK TO copy").await?;
                    let suspect =
                        blame::line(&error).and_then(|line| record_at(records, &range, line));
                    let problem = Problem::new(COPY_FAILED, self.database.describe(&error));
                    search.refused(range, blame, problem, suspect);
                }
            }
        }
        Ok(search)
    }

    /// Returns the number of stored rows. The inner error may be caused by one of the rows.
    async fn execute(&self, statement: Statement) -> Result<Result<usize, Error>, Error> {
        match statement {
            Statement::Copy(command, data) => {
                self.budget.renew(0);
                // An error before any data is sent concerns the table or the settings.
                let mut sink = pin!(self.client.copy_in::<_, Bytes>(command.as_str()).await?);
                self.budget.renew(data.len());
                sink.send(data).await?;
                Ok(sink.finish().await.map(|rows| rows as usize))
            }
            Statement::Insert(commands) => {
                self.budget.renew(commands.len());
                let rows = |message: &SimpleQueryMessage| match message {
                    SimpleQueryMessage::CommandComplete(rows) => *rows as usize,
                    _ => 0,
                };
                let messages = self.client.simple_query(&commands).await;
                Ok(messages.map(|all| all.iter().map(rows).fold(0, usize::saturating_add)))
            }
        }
    }
}

fn bad_record(message: String) -> Arc<Reason> {
    Reason::of_record(ERROR_TYPE, "PostgreSQL.InvalidRecord", message)
}

fn prepare(writer: &Writer, given: Vec<(usize, Bytes)>) -> (Arc<[Prepared]>, Vec<Rejected>) {
    let (mut records, mut rejected) = (Vec::new(), Vec::new());
    for (index, data) in given {
        match writer.prepare(index, &data) {
            Ok(record) => records.push(record),
            Err(why) => rejected.push((index, bad_record(why))),
        }
    }
    (records.into(), rejected)
}
