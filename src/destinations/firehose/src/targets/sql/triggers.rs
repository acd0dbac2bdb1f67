//! The triggers of a PostgreSQL table, as far as they affect how rows are loaded and counted.

use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use super::command::identifiers;

/// It includes partitions, and assumes that the table behind a view has triggers. The bits of
/// `tgtype` are `FOR EACH ROW`, `BEFORE` and `INSERT`.
const TRIGGERS: &str = "WITH RECURSIVE tables(id) AS (SELECT $1::regclass::oid \
    UNION SELECT inhrelid FROM pg_inherits JOIN tables ON inhparent = id) \
    SELECT bool_or(relkind = 'v' OR tgrelid IS NOT NULL), \
    bool_or(coalesce(tgtype & 7 = 7, false)) \
    FROM tables JOIN pg_class c ON c.oid = id \
    LEFT JOIN pg_trigger ON tgrelid = id AND NOT tgisinternal";

#[derive(Clone, Copy, Default)]
pub(crate) struct Triggers {
    /// Whether a row can have an effect even though a later one overwrites it.
    pub(crate) exist: bool,
    /// Whether one can store a new row elsewhere. The server does not count such a row.
    pub(crate) may_route: bool,
}

impl Triggers {
    pub(super) async fn of(client: &Client, table: &[String]) -> Result<Triggers, Error> {
        let table = identifiers(table, ".");
        let rows = client.query_typed(TRIGGERS, &[(&table, Type::TEXT)]).await?;
        let Some(row) = rows.first() else { return Ok(Triggers::default()) };
        Ok(Triggers { exist: row.try_get(0)?, may_route: row.try_get(1)? })
    }
}
