//! What the server and the management API can ask of Firehose.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::{Author, ServiceRunner};
use isthmus_model::CommandError;
use serde_json::Value;

use super::definitions::{self, FirehoseErrors, FirehoseSections};
use super::delivery::Deliveries;
use super::{DeliveryStatus, schemas, statuses};
use crate::Endpoint;

impl Endpoint {
    /// Runs the deliveries on the leader, once they are [enabled](Endpoint::enable_deliveries).
    pub fn start_firehose(&self, runner: &mut ServiceRunner) {
        runner.start(Deliveries(Arc::clone(&self.0)));
    }

    /// Every delivery stream, by virtual host and name.
    pub fn delivery_statuses(&self) -> Vec<DeliveryStatus> {
        statuses(&self.0)
    }

    /// The table schemas of one virtual host or of all: `vhost`, `database`, `table` and `columns`.
    pub fn table_schemas(&self, vhost: Option<&str>) -> Vec<Value> {
        schemas::list(&self.0, vhost)
    }

    /// Stores a table schema, or deletes it unless a delivery stream uses it.
    #[inline(never)]
    pub fn set_table_schema<'a>(
        &'a self,
        author: Option<Author>,
        vhost: &'a str,
        database: &'a str,
        table: &'a str,
        schema: Option<Value>,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        Box::pin(async move {
            schemas::set(&self.0, author, (vhost, database, table), schema.as_ref()).await
        })
    }

    /// The definitions of table schemas and delivery streams, of one virtual host or of all.
    pub fn export_firehose(&self, vhost: Option<&str>) -> FirehoseSections {
        definitions::export(&self.0, vhost)
    }

    /// Imports such definitions for an administrator.
    #[inline(never)]
    pub fn import_firehose<'a>(
        &'a self,
        author: Option<Author>,
        sections: &'a FirehoseSections,
    ) -> BoxFuture<'a, Result<FirehoseErrors, CommandError>> {
        Box::pin(definitions::import(&self.0, author, sections))
    }
}
