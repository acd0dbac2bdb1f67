//! What the server can ask of Firehose.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::{Author, ServiceRunner};
use isthmus_model::CommandError;

use super::definitions::{self, FirehoseErrors, FirehoseSections};
use super::delivery::Deliveries;
use crate::Endpoint;

impl Endpoint {
    /// Runs the deliveries on the leader, once they are [enabled](Endpoint::enable_deliveries).
    pub fn start_firehose(&self, runner: &mut ServiceRunner) {
        runner.start(Deliveries(Arc::clone(&self.0)));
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
