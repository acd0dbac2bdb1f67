//! Amazon SQS. A queue is the same for all protocols; SQS adds only its attributes.
//!
//! - **Messages**: `send`, `receive` and `settle`, with the receipt `handle`.
//! - **Queues**: `manage`, `tags` and `moves`. `lookup` finds a request's queue.
//! - **The management API** runs these operations through `management`, and shows an `overview`.
//! - **Exports and imports** have a queue's attributes in the form of `definitions`.

pub(crate) mod definitions;
mod first_receives;
mod handle;
mod lookup;
mod manage;
pub(crate) mod management;
pub(crate) mod moves;
mod overview;
mod receive;
mod send;
mod settle;
mod shards;
mod tags;

use self::first_receives::FirstReceives;
use self::moves::Moves;
use crate::common::address::Address;
use crate::common::answer::{Answer, XmlStyle};
use crate::common::call::Call;
use crate::common::error::Error;
use crate::common::protocol::Protocol;
use crate::common::service::{Operation, Service, invalid_action};
use crate::common::shared::Shared;
use crate::sns::{Changed, Sns};

/// The state of SQS on this node.
#[derive(Default)]
pub(crate) struct Sqs {
    first_receives: FirstReceives,
    moves: Moves,
}

impl Shared {
    fn sqs(&self) -> &Sqs {
        self.state()
    }
}

/// SQS's row in the table of services.
pub(crate) static SERVICE: Service = Service {
    signing_scope: "sqs",
    protocols: &[Protocol::Json, Protocol::Query],
    target_prefix: Some("AmazonSQS."),
    version: None,
    xml: XmlStyle { namespace: "http://queue.amazonaws.com/doc/2012-11-05/", wraps_lists: false },
    operations: &OPERATIONS,
    unknown_operation: invalid_action,
};

/// The most frequent first.
static OPERATIONS: [Operation; 23] = [
    Operation::new("SendMessage", |c, f| Box::pin(send::one(c, f))).public(),
    Operation::new("ReceiveMessage", |c, f| Box::pin(receive::receive(c, f))).public().long_poll(),
    Operation::new("DeleteMessage", |c, f| Box::pin(settle::delete(c, f))).public(),
    Operation::new("SendMessageBatch", |c, f| Box::pin(send::batch(c, f))).public(),
    Operation::new("DeleteMessageBatch", |c, f| Box::pin(settle::delete_batch(c, f))).public(),
    Operation::new("ChangeMessageVisibility", |c, f| Box::pin(settle::change(c, f))).public(),
    Operation::new("ChangeMessageVisibilityBatch", |c, f| Box::pin(settle::change_batch(c, f)))
        .public(),
    Operation::new("GetQueueAttributes", |c, f| Box::pin(manage::get_attributes(c, f))).public(),
    Operation::new("GetQueueUrl", |c, f| Box::pin(manage::get_url(c, f))).public(),
    Operation::new("ListDeadLetterSourceQueues", |c, f| Box::pin(manage::list_sources(c, f)))
        .public(),
    Operation::new("PurgeQueue", |c, f| Box::pin(manage::purge(c, f))).public(),
    Operation::new("CreateQueue", |c, f| Box::pin(on_account(c, manage::create(c, f)))),
    Operation::new("ListQueues", |c, f| Box::pin(on_account(c, manage::list(c, f)))),
    Operation::new("DeleteQueue", |c, f| Box::pin(reroute(c, manage::delete(c, f)))),
    Operation::new("SetQueueAttributes", |c, f| Box::pin(reroute(c, manage::set_attributes(c, f)))),
    Operation::new("AddPermission", |c, f| Box::pin(reroute(c, manage::add_permission(c, f)))),
    Operation::new("RemovePermission", |c, f| {
        Box::pin(reroute(c, manage::remove_permission(c, f)))
    }),
    Operation::new("TagQueue", |c, f| Box::pin(reroute(c, tags::tag(c, f)))),
    Operation::new("UntagQueue", |c, f| Box::pin(reroute(c, tags::untag(c, f)))),
    Operation::new("ListQueueTags", |c, f| Box::pin(tags::list(c, f))),
    Operation::new("StartMessageMoveTask", |c, f| Box::pin(moves::start(c, f))),
    Operation::new("CancelMessageMoveTask", |c, f| Box::pin(moves::cancel(c, f))),
    Operation::new("ListMessageMoveTasks", |c, f| Box::pin(moves::list(c, f))),
];

/// Runs an operation that acts on an account. A GET of a queue's URL cannot ask for one.
async fn on_account(
    call: &Call<'_>,
    operation: impl Future<Output = Result<Answer, Error>>,
) -> Result<Answer, Error> {
    let is_queue_url = Address::of_path(call.path).is_some_and(|to| to.account.is_some());
    if call.method == "GET" && is_queue_url {
        return Err(invalid_action(call.operation));
    }
    operation.await
}

/// Runs an operation that can change what SNS may deliver, and waits until its routing follows.
async fn reroute(
    call: &Call<'_>,
    operation: impl Future<Output = Result<Answer, Error>>,
) -> Result<Answer, Error> {
    let answer = operation.await?;
    call.connection.shared.state::<Sns>().catch_up(Changed::Queues).await?;
    Ok(answer)
}
