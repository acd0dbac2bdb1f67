//! Asks the old broker whether a message to a reply address reaches anybody there.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp091::ReplyCode;
use isthmus_contract::jms::{Destination, binding_key};
use tokio::time::Instant;

use crate::amqp091::calls::Calls;
use crate::amqp091::connection::Connection;
use crate::context::Context;
use crate::definition::Uri;
use crate::end::Failure;
use crate::migration::survey::{self, Product, Surveyed};
use crate::migration::topics;
use crate::openwire::control::Control;
use crate::remote::Trust;

/// How long answers are reused. RabbitMQ logs an error for each queue that it does not have.
const FRESH_FOR: Duration = Duration::from_secs(30);

/// How ActiveMQ's clients begin the names of temporary destinations. Artemis has others, too, and
/// does not list them.
const LISTED_PREFIX: &str = "ID:";

/// Whether RabbitMQ has chosen `name`, or it is a UUID, as Celery's reply queues are.
fn is_generated(name: &str) -> bool {
    name.starts_with("amq.") || name.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}

/// What the old broker has recently said.
#[derive(Default)]
pub(super) struct Answers {
    /// Whether RabbitMQ has a queue; `None` if the move's user may not ask.
    queues: HashMap<Arc<str>, Option<bool>>,
    /// ActiveMQ's temporary destinations.
    temporary: HashSet<Destination>,
    lacks_advisories: bool,
    /// ActiveMQ's topics that have a subscriber.
    topics: HashSet<String>,
    expires_at: Option<Instant>,
}

/// The questions about one batch. An answer is `None` if the old broker does not tell.
pub(super) struct Lookup<'a> {
    cx: &'a Context,
    uris: &'a [Uri],
    answers: &'a mut Answers,
    connection: Option<Box<Connection>>,
    /// Whether `answers.temporary` is newer than the batch.
    has_listed: bool,
    /// A survey that is newer than the batch.
    surveyed: Option<Surveyed>,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(cx: &'a Context, uris: &'a [Uri], answers: &'a mut Answers) -> Lookup<'a> {
        let now = Instant::now();
        if answers.expires_at.is_none_or(|at| at <= now) {
            *answers = Answers { expires_at: Some(now + FRESH_FOR), ..Answers::default() };
        }
        Lookup { cx, uris, answers, connection: None, has_listed: false, surveyed: None }
    }

    /// Whether RabbitMQ has the queue `name`.
    pub(super) async fn has_queue(&mut self, name: &Arc<str>) -> Result<Option<bool>, Failure> {
        if let Some(known) = self.answers.queues.get(name) {
            return Ok(*known);
        }
        let connection = match &mut self.connection {
            Some(open) => open,
            None => self.connection.insert(Box::new(Connection::open(self.cx, self.uris).await?)),
        };
        let mut exists = Some(true);
        if let Err(failure) = connection.look_up_queue(name).await {
            if connection.is_closed_with(ReplyCode::NotFound) {
                exists = Some(false);
            } else if connection.is_closed_with(ReplyCode::AccessRefused) {
                exists = None;
            } else if !connection.is_closed_with(ReplyCode::ResourceLocked) {
                return Err(failure);
            }
            connection.open_channel().await?;
        }
        // A caller with a fixed name may return at any time.
        if exists != Some(false) || is_generated(name) {
            self.answers.queues.insert(Arc::clone(name), exists);
        }
        Ok(exists)
    }

    /// Whether ActiveMQ has the temporary destination `address`.
    pub(super) async fn has_temporary(
        &mut self,
        address: &Destination,
    ) -> Result<Option<bool>, Failure> {
        let answers = &mut *self.answers;
        if answers.lacks_advisories
            || !address.unique().is_some_and(|it| it.starts_with(LISTED_PREFIX))
        {
            return Ok(None);
        }
        if !self.has_listed && !answers.temporary.contains(address) {
            let mut control = Box::new(Control::open(self.cx, self.uris).await?);
            let listed = control.temporary_destinations().await?;
            control.close().await.ok();
            (self.has_listed, answers.lacks_advisories) = (true, listed.is_none());
            answers.temporary = listed.unwrap_or_default();
        }
        Ok((!answers.lacks_advisories).then(|| answers.temporary.contains(address)))
    }

    /// Whether an application subscribes to ActiveMQ's `topic`. Only Jolokia tells.
    pub(super) async fn has_subscriber(&mut self, topic: &str) -> Result<Option<bool>, Failure> {
        let cx = self.cx;
        let management = cx.definition.migration.as_ref().and_then(|it| it.management.as_ref());
        let Some(uri) = management.filter(|_| cx.trust != Trust::Policymaker) else {
            return Ok(None);
        };
        let (shared, vhost, of) = (&cx.shared, &cx.vhost, Product::ActiveMq);
        if self.answers.topics.contains(topic) {
            return Ok(Some(true));
        }
        // A caller may have subscribed just before its request.
        let surveyed = match &self.surveyed {
            Some(surveyed) => surveyed,
            None => self.surveyed.insert(survey::fresh(shared, vhost, uri, of).await),
        };
        let survey = surveyed.as_ref().as_ref().map_err(Failure::temporary)?;
        let has_one = survey.topics.iter().any(|it| topics::overlap(&binding_key(it), topic));
        self.answers.topics.extend(has_one.then(|| topic.to_owned()));
        Ok(Some(has_one))
    }

    pub(super) async fn close(self) {
        if let Some(connection) = self.connection {
            connection.close().await.ok();
        }
    }
}
