//! Measures the backlog upstream while there may be one. An idle link asks nothing.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::Link;
use crate::amqp::Channel;

const INTERVAL: Duration = Duration::from_secs(2);

/// Schedules the next measurement of the upstream backlog.
#[derive(Default)]
pub(super) struct BacklogWatch {
    due: Option<Instant>,
}

impl BacklogWatch {
    /// Shows a measured backlog. One that is not 0 is measured again.
    pub(super) fn set(&mut self, link: &Link, channel: &Channel, backlog: u32) {
        link.meter.update(|status| status.backlog = Some(backlog.into()));
        if backlog > 0 {
            self.suspect(channel);
        }
    }

    /// There may be a backlog.
    pub(super) fn suspect(&mut self, channel: &Channel) {
        self.due
            .get_or_insert_with(|| channel.connection.reserve_lookup(Instant::now() + INTERVAL));
    }

    /// Takes the upstream's answer, if it has come.
    pub(super) fn follow(&mut self, link: &Link, channel: &mut Channel) {
        if let Some(backlog) = channel.take_backlog() {
            self.set(link, channel, backlog);
        }
    }

    /// Completes when it is time to ask. Cancel safe.
    pub(super) async fn wait(&mut self) {
        let Some(due) = self.due else { return std::future::pending().await };
        sleep_until(due).await;
        self.due = None;
    }
}
