//! A proxy: the local queue that stands for a temporary queue or topic of another member.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use isthmus_broker::{Client, Consume, Consumer};
use isthmus_contract::{Command, declare};
use isthmus_model::federation::{MESH, PURPOSE, Relay, purpose};
use isthmus_model::internal::{GENERATED_PREFIX, MESH_PREFIX};
use isthmus_model::{
    Annotations, AttachMode, Batch, BindingDef, CommandError, Destination, Lifetime, NO_TTL,
    QueueDef, RecordFlags, RecordOptions, Reply, Table, TopologyChange, TtlMs, Value,
};
use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinSet};

use super::address::{Address, Path};
use crate::link::Plan;
use crate::link::bindings::{table_of, text};
use crate::link::convert::Message;
use crate::link::forward::batches_of;

/// The size of the queue with the replies for one member. When it is full, it drops the oldest.
const BUFFER_BYTES: u64 = 64 << 20;

const REPLIES_PER_BATCH: usize = 256;

/// The queue with the replies for `member`. The parentheses set it apart from an exchange's queue.
pub(crate) fn buffer_name(member: &str) -> Arc<str> {
    format!("{MESH_PREFIX}(replies) -> {member}").into()
}

/// Its arguments. Both members declare it, because either may need it first.
pub(super) fn buffer_arguments() -> Table {
    table_of([
        ("x-max-length-bytes", Value::Uint(BUFFER_BYTES)),
        ("x-queue-type", text("classic")),
        (PURPOSE, text(MESH)),
    ])
}

pub(super) async fn declare_buffer(client: &Client, via: &Plan) -> Result<(), CommandError> {
    let name = buffer_name(&via.upstream.name);
    let def = declare::queue(name, Lifetime::Volatile, false, buffer_arguments(), &via.key.vhost)?;
    change(client, TopologyChange::DeclareQueue(def)).await.map(drop)
}

/// Batches that put `replies` into the queue for `member`.
pub(super) fn batches_for(member: &str, replies: &[Message<'_>]) -> Vec<Arc<Batch>> {
    batches_of(&Relay::MeshQueue(buffer_name(member)), None, replies)
}

pub(super) fn is_proxy(def: &QueueDef) -> bool {
    matches!(def.lifetime, Lifetime::Exclusive(_)) && purpose(&def.arguments) == Some(MESH)
}

async fn change(client: &Client, change: TopologyChange) -> Result<Reply, CommandError> {
    client.ask(|token| Command::Topology { token, change }).await
}

/// Dropping it ends its consumer, and that deletes its queue.
pub(super) struct Proxy {
    state: Arc<State>,
    _task: JoinSet<()>,
    mover: AbortHandle,
}

struct State {
    /// The link that brought the request.
    via: Mutex<Arc<Plan>>,
    has_replies: AtomicBool,
}

impl Proxy {
    /// Its replies go to the member at the other end of `via`.
    pub(super) async fn create(
        client: &Client,
        address: &Address,
        via: &Arc<Plan>,
    ) -> Result<Proxy, CommandError> {
        let def = QueueDef {
            name: Arc::clone(&address.key),
            lifetime: Lifetime::Exclusive(client.id()),
            auto_delete: true,
            options: Default::default(),
            arguments: table_of([(PURPOSE, text(MESH))]),
        };
        let declaration = match address.is_queue() {
            true => TopologyChange::DeclareOwnQueue(def),
            false => TopologyChange::MakeQueue { prefix: GENERATED_PREFIX.into(), def },
        };
        let Reply::Queue { name, .. } = change(client, declaration).await? else {
            return Err(CommandError::NotFound("the proxy was not declared".to_owned()));
        };
        let how = Consume {
            mode: AttachMode::ConsumeSettled,
            tag: "mesh-replies".into(),
            ..Consume::default()
        };
        let consumer = client.consume(&name, how).await?;
        if !address.is_queue() {
            let binding = BindingDef {
                source: Arc::clone(&address.exchange),
                destination: Destination::Queue(name),
                routing_key: Arc::clone(&address.key),
                arguments: Table::default(),
            };
            change(client, TopologyChange::Bind(binding)).await?;
        }
        let state = Arc::new(State {
            via: Mutex::new(Arc::clone(via)),
            has_replies: AtomicBool::new(false),
        });
        let mut task = JoinSet::new();
        let mover = isthmus_tasks::reported(
            "reply-proxy",
            move_replies(client.clone(), consumer, address.clone(), Arc::clone(&state)),
        )
        .spawn_in(&mut task);
        Ok(Proxy { state, _task: task, mover })
    }

    /// The link that brought the request; `None` if the queue was deleted, as happens when its client
    /// reconnects to this member.
    pub(super) fn via(&self) -> Option<Arc<Plan>> {
        (!self.mover.is_finished()).then(|| Arc::clone(&self.state.via.lock()))
    }

    pub(super) fn redirect(&self, via: &Arc<Plan>) {
        *self.state.via.lock() = Arc::clone(via);
    }

    /// Whether replies have arrived since the last call.
    pub(super) fn take_use(&self) -> bool {
        self.state.has_replies.swap(false, Ordering::Relaxed)
    }
}

async fn move_replies(client: Client, mut consumer: Consumer, address: Address, state: Arc<State>) {
    while let Ok(replies) = consumer.next_up_to(REPLIES_PER_BATCH).await {
        state.has_replies.store(true, Ordering::Relaxed);
        let via = Arc::clone(&state.via.lock());
        let path = Path::new(&address.exchange).leaving(&via.cluster);
        let replies: Vec<_> =
            replies.iter().map(|reply| outgoing(reply, &path, &address.key)).collect();
        if client.publish_all(&batches_for(&via.upstream.name, &replies)).await.is_err() {
            break;
        }
    }
}

fn outgoing<'r>(reply: &'r isthmus_broker::Message, path: &'r str, key: &'r str) -> Message<'r> {
    let ((batch, record), delivery) = (reply.record(), reply.delivery());
    let is_expiry_spent = delivery.annotations.as_deref().is_some_and(Annotations::expiry_spent);
    let ttl_ms = record.ttl_ms.get().filter(|_| !is_expiry_spent);
    Message {
        id: None,
        encoding: batch.encoding,
        exchange: Cow::from(path),
        routing_key: Cow::from(key),
        head: batch.head(record).into(),
        body: reply.body(),
        options: RecordOptions {
            ttl_ms: ttl_ms.map_or(NO_TTL, |ms| TtlMs::new(ms.saturating_sub(delivery.waited_ms))),
            priority: record.priority,
            flags: record.flags.without(RecordFlags::RETAIN.with(RecordFlags::DELAYED)),
        },
        annotations: delivery.annotations.clone(),
        redelivered: false,
    }
}
