//! Long lists for the management API, which filters, sorts and pages them. A row becomes JSON only
//! if it is shown.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::{Client, User};
use isthmus_model::CommandError;
use serde::Deserialize;
use serde_json::Value;

use super::actor::Actor;
use super::management::command_error;
use super::{mobile, rows, service_client};
use crate::endpoint::Shared;
use crate::error::Error;

/// A row of a list.
pub(super) trait Item: Send + Sync {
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

    fn show(&self, shared: &Shared) -> Value;

    /// The virtual host and the name of the queue whose length is its field `waiting`.
    fn outbox(&self) -> Option<(&Arc<str>, String)> {
        None
    }
}

pub(super) type Items = Vec<Box<dyn Item>>;

#[derive(Deserialize)]
struct Request {
    of: Kind,
    vhosts: Vec<String>,
    /// Of a topic or a platform application.
    name: Option<String>,
    #[serde(default)]
    platform: String,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Topics,
    Subscriptions,
    Applications,
    Endpoints,
    OptOuts,
}

/// The topics, subscriptions, platform applications, endpoints or opt-outs that a user may see.
pub struct Listing {
    shared: Arc<Shared>,
    items: Items,
}

impl Listing {
    /// Collects the rows of virtual hosts that the user may see.
    pub(crate) async fn collect(
        shared: Arc<Shared>,
        user: Arc<dyn User>,
        request: Value,
    ) -> Result<Listing, CommandError> {
        let request: Request = serde_json::from_value(request)
            .map_err(|error| CommandError::Invalid(error.to_string()))?;
        let mut items = Vec::new();
        for vhost in &request.vhosts {
            let actor = Actor::of_user(&shared, &user, vhost, None);
            add(&actor, &request, &mut items).await.map_err(command_error)?;
        }
        Ok(Listing { shared, items })
    }

    /// How many rows there are.
    pub fn count(&self) -> usize {
        self.items.len()
    }

    /// The texts of a row that a filter looks at. The first is its name.
    pub fn texts(&self, row: usize) -> [&str; 3] {
        self.items[row].texts()
    }

    /// A text field of a row, if it is one that lists are sorted by.
    pub fn text(&self, row: usize, field: &str) -> Option<&str> {
        self.items[row].text(field)
    }

    /// The same for a number.
    pub fn number(&self, row: usize, field: &str) -> Option<u64> {
        self.items[row].number(field)
    }

    /// A row without its backlog.
    pub fn show(&self, row: usize) -> Value {
        self.items[row].show(&self.shared)
    }

    /// Rows with their backlogs.
    pub fn complete<'l>(
        &'l self,
        rows: &'l [usize],
    ) -> BoxFuture<'l, Result<Vec<Value>, CommandError>> {
        let items = rows.iter().map(|row| &*self.items[*row]).collect();
        Box::pin(with_backlogs(&self.shared, items))
    }
}

async fn add(actor: &Actor<'_>, request: &Request, items: &mut Items) -> Result<(), Error> {
    let name = request.name.as_deref();
    match request.of {
        Kind::Topics => rows::add_topics(actor, items).await,
        Kind::Subscriptions => rows::add_subscriptions(actor, name, items).await?,
        Kind::Applications => mobile::add_applications(actor, items),
        Kind::Endpoints => {
            let path = format!("{}/{}", request.platform, name.unwrap_or_default());
            mobile::add_endpoints(actor, &path, items).await?;
        }
        Kind::OptOuts => mobile::add_opt_outs(actor, items).await?,
    }
    Ok(())
}

/// The JSON of `items`, with the number of messages in their outboxes.
pub(super) async fn with_backlogs(
    shared: &Shared,
    items: Vec<&dyn Item>,
) -> Result<Vec<Value>, CommandError> {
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
                row["waiting"] = (queue.ready + queue.taken + queue.delayed).into();
            }
            last = Some((vhost, client));
        }
        shown.push(row);
        tokio::task::consume_budget().await;
    }
    Ok(shown)
}
