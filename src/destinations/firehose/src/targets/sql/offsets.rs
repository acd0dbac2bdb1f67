//! The table in which PostgreSQL keeps the position of each shard.

use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use super::Database;
use super::command::identifiers;
use crate::positions::{Checkpoint, DatabaseState, Position, Positions, TableIds};
use crate::retries::Problem;

/// It is in the schema of the destination table.
const TABLE: &str = "isthmus_firehose_offsets";

/// Whether a restore is running. A dump creates the primary key only after it has loaded all data.
const IS_RESTORING: &str = "SELECT 1 WHERE to_regclass($1) IS NOT NULL \
    AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = to_regclass($1) AND indisunique) \
    OR EXISTS (SELECT FROM pg_stat_activity \
    WHERE datname = current_database() AND application_name = 'pg_restore')";

/// The schema and object id of this table, and the id of the destination table unless it is a view,
/// which has no rows to lose.
const TABLES: &str = "SELECT o.relnamespace::regnamespace::text, o.oid, d.oid FROM pg_class o \
    LEFT JOIN pg_class d ON d.oid = to_regclass($1) AND d.relkind IN ('r', 'p') \
    WHERE o.oid = to_regclass($2)";

/// Keeps Pgpool-II from sending a query to a standby, whose lag would look like lost commits.
const ON_PRIMARY: &str = "/*NO LOAD BALANCE*/";

/// The rows of one delivery stream. Their key is its id, followed by `/EPOCH` after a replay.
pub(super) struct Offsets<'o> {
    client: &'o Client,
    database: &'o Database,
    checkpoint: &'o Checkpoint,
    /// The quoted name.
    table: String,
}

impl<'o> Offsets<'o> {
    pub(super) fn new(
        client: &'o Client,
        database: &'o Database,
        checkpoint: &'o Checkpoint,
    ) -> Offsets<'o> {
        let table = &database.command.table;
        let table = identifiers(&[&table[..table.len() - 1], &[TABLE.into()]].concat(), ".");
        Offsets { client, database, checkpoint, table }
    }

    /// Fails without the destination table: the database may be awaiting its restore.
    pub(super) async fn exists(&self) -> Result<bool, Error> {
        let query = format!("{ON_PRIMARY} SELECT to_regclass($1) IS NOT NULL, $2::regclass::text");
        let destination = identifiers(&self.database.command.table, ".");
        let rows = self
            .client
            .query_typed(&query, &[(&self.table, Type::TEXT), (&destination, Type::TEXT)])
            .await?;
        rows.first().map_or(Ok(false), |row| row.try_get(0))
    }

    /// It needs the right to create tables even if this one exists.
    pub(super) async fn create(&self) -> Result<(), Error> {
        let statement = format!(
            "CREATE TABLE IF NOT EXISTS {} (delivery_stream text, shard bigint, \
             record_offset bigint NOT NULL, subsequence bigint NOT NULL, \
             arrived_ms bigint NOT NULL, PRIMARY KEY (delivery_stream, shard))",
            self.table
        );
        self.client.batch_execute(&statement).await
    }

    /// Earlier epochs count, because a backup from before a replay has only those.
    pub(super) async fn read(&self) -> Result<Positions, Error> {
        let query = format!(
            "{ON_PRIMARY} SELECT shard, record_offset, subsequence, arrived_ms, \
             substr(delivery_stream, length($1) + 2) FROM {} \
             WHERE starts_with(delivery_stream || '/', $1 || '/')",
            self.table
        );
        let (id, mut positions) = (&self.checkpoint.stream_id, Positions::new());
        for row in self.client.query_typed(&query, &[(id, Type::TEXT)]).await? {
            let number = |index: usize| row.try_get(index).map(i64::cast_unsigned);
            let (offset, subsequence, arrived_ms) = (number(1)?, number(2)? as u32, number(3)?);
            let (shard, epoch) =
                (number(0)? as u32, row.try_get::<_, &str>(4)?.parse().unwrap_or(0));
            let position = Position { epoch, offset, subsequence, arrived_ms };
            // A restored broker does not know the replays after its backup.
            if epoch <= self.checkpoint.epoch && position.is_after(positions.get(&shard)) {
                positions.insert(shard, position);
            }
        }
        Ok(positions)
    }

    /// Compares the stored `positions` with those that were `confirmed`.
    pub(super) async fn state(
        &self,
        positions: Positions,
        confirmed: &Positions,
    ) -> Result<Result<DatabaseState, Problem>, Error> {
        for row in self.client.query_typed("SELECT pg_is_in_recovery()", &[]).await? {
            // A standby that lags has not lost anything.
            if row.try_get(0)? {
                let why = format!("{} is a read-only standby", self.database.url.origin());
                return Ok(Err(Problem::new("PostgreSQL.CopyFailed", why)));
            }
        }
        let differs = confirmed.iter().any(|(shard, end)| end.is_after(positions.get(shard)));
        if differs && self.is_restoring().await? {
            let why = format!(
                "{} is being restored: pg_restore is connected, or {TABLE} has no primary key yet",
                self.database.url.origin()
            );
            return Ok(Err(Problem::new("PostgreSQL.CopyFailed", why)));
        }
        let is_behind = differs && !(positions.is_empty() && self.checkpoint.lacks_positions);
        let (schema, tables) = self.tables().await?;
        Ok(Ok(DatabaseState { positions, is_behind, tables, schema }))
    }

    async fn tables(&self) -> Result<(Option<String>, Option<TableIds>), Error> {
        let query = format!("{ON_PRIMARY} {TABLES}");
        let destination = identifiers(&self.database.command.table, ".");
        let rows = self
            .client
            .query_typed(&query, &[(&destination, Type::TEXT), (&self.table, Type::TEXT)])
            .await?;
        let Some(row) = rows.first() else { return Ok((None, None)) };
        let (offsets, destination): (u32, Option<u32>) = (row.try_get(1)?, row.try_get(2)?);
        let ids = destination.map(|destination| TableIds { destination, offsets });
        Ok((Some(row.try_get(0)?), ids))
    }

    async fn is_restoring(&self) -> Result<bool, Error> {
        let query = format!("{ON_PRIMARY} {IS_RESTORING}");
        Ok(!self.client.query_typed(&query, &[(&self.table, Type::TEXT)]).await?.is_empty())
    }

    pub(super) async fn store(&self, shard: u32, end: Position) -> Result<(), Error> {
        let Position { epoch, offset, subsequence, arrived_ms } = end;
        let id = &self.checkpoint.stream_id;
        let key = if epoch == 0 { id.clone() } else { format!("{id}/{epoch}") };
        let statement = format!(
            "INSERT INTO {} VALUES ($1, {shard}, {offset}, {subsequence}, {arrived_ms}) \
             ON CONFLICT (delivery_stream, shard) DO UPDATE SET record_offset = {offset}, \
             subsequence = {subsequence}, arrived_ms = {arrived_ms}",
            self.table
        );
        self.client.query_typed(&statement, &[(&key, Type::TEXT)]).await.map(drop)
    }
}
