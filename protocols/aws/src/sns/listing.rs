//! Long lists for the management API, which filters, sorts and pages them. A row is built only
//! if it is shown.

use std::sync::Arc;

use isthmus_api::aws::{Pending, SnsList};
use isthmus_broker::Client;
use isthmus_model::CommandError;
use isthmus_model::internal::parking_queue;

use super::service_client;
use crate::common::shared::Shared;

/// A row of a list.
pub(super) trait Item: Send + Sync + 'static {
    /// Its type in responses.
    type Shown: Send;

    /// The texts that a filter looks at. The first is its name.
    fn texts(&self) -> [&str; 3];

    /// A field that is text.
    fn text(&self, _field: &str) -> Option<&str> {
        None
    }

    /// A field that is a number. A flag, or a field that may be null, is 0 or 1.
    fn number(&self, _field: &str) -> Option<u64> {
        None
    }

    fn show(&self, shared: &Shared) -> Self::Shown;

    /// The virtual host and the name of the queue whose length is its backlog.
    fn outbox(&self) -> Option<(&Arc<str>, String)> {
        None
    }

    fn set_backlog(_shown: &mut Self::Shown, _messages: u64) {}

    fn set_parked(_shown: &mut Self::Shown, _queue: &str, _messages: u64) {}
}

struct Listing<I> {
    shared: Arc<Shared>,
    items: Vec<I>,
}

pub(super) fn listing<I: Item>(shared: &Arc<Shared>, items: Vec<I>) -> Box<dyn SnsList<I::Shown>> {
    Box::new(Listing { shared: Arc::clone(shared), items })
}

impl<I: Item> SnsList<I::Shown> for Listing<I> {
    fn count(&self) -> usize {
        self.items.len()
    }

    fn texts(&self, row: usize) -> [&str; 3] {
        self.items[row].texts()
    }

    fn text(&self, row: usize, field: &str) -> Option<&str> {
        self.items[row].text(field)
    }

    fn number(&self, row: usize, field: &str) -> Option<u64> {
        self.items[row].number(field)
    }

    fn show(&self, row: usize) -> I::Shown {
        self.items[row].show(&self.shared)
    }

    fn complete<'l>(&'l self, rows: &'l [usize]) -> Pending<'l, Vec<I::Shown>> {
        Box::pin(with_backlogs(&self.shared, rows.iter().map(|row| &self.items[*row]).collect()))
    }
}

/// A row for each item, with the number of messages in its outbox, and of those that are parked.
pub(super) async fn with_backlogs<I: Item>(
    shared: &Shared,
    items: Vec<&I>,
) -> Result<Vec<I::Shown>, CommandError> {
    let mut shown = Vec::with_capacity(items.len());
    let mut last: Option<(&Arc<str>, Client)> = None;
    for item in items {
        let mut row = item.show(shared);
        if let Some((vhost, outbox)) = item.outbox() {
            let client = match last.take() {
                Some((of, client)) if of == vhost => client,
                _ => service_client(&shared.broker, vhost).await?,
            };
            if let Ok(queue) = client.describe_queue(&outbox).await {
                I::set_backlog(&mut row, queue.ready + queue.taken + queue.delayed);
            }
            let parking = parking_queue(&outbox);
            if let Ok(queue) = client.describe_queue(&parking).await {
                I::set_parked(&mut row, &parking, queue.ready + queue.taken);
            }
            last = Some((vhost, client));
        }
        shown.push(row);
        tokio::task::consume_budget().await;
    }
    Ok(shown)
}
