//! Message move tasks: they bring dead letters back.
//!
//! A task runs on the leader. Its state is an attribute of the queue that it empties, so the next
//! leader goes on with it.

mod work;

use std::collections::HashMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use isthmus_broker::redrive::Sources;
use isthmus_broker::topology::is_service_queue;
use isthmus_broker::{Client, Environment, LeaderService, Unrestricted};
use isthmus_contract::Command;
use isthmus_model::{Action, CommandError, QueueId, Sequence, Table, TopologyChange, Value};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::work::{End, next_sequence, work};
use super::lookup::Named;
use super::manage::sources;
use crate::common::address::{Address, vhosts};
use crate::common::answer::Answer;
use crate::common::call::{Call, may};
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::queue::Queue;
use crate::common::queue::cache::all_with_attributes;
use crate::common::shared::Shared;
use crate::common::value::Fields;

/// The attribute of a queue that has its tasks, the latest first.
const TASKS: &str = "MoveTasks";

/// Tasks that are remembered.
const TASKS_MAX: usize = 10;

/// Messages a second at the most.
const RATE_MAX: i64 = 500;

/// The state of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Task {
    id: String,
    /// In milliseconds since 1970.
    started_ms: i64,
    /// The queue that gets the messages; `None` for those in which they died.
    destination: Option<String>,
    /// Messages a second, if the client has said so.
    rate: Option<i64>,
    /// It moves the messages below this sequence. Release 0.4 did not store it.
    end: Option<Sequence>,
    to_move: i64,
    moved: i64,
    status: String,
    failure: Option<String>,
}

const RUNNING: &str = "RUNNING";
const CANCELLED: &str = "CANCELLED";

impl Task {
    fn table(&self) -> Value {
        let text = |text: &str| Value::String(text.to_owned());
        let fields = [
            ("id", Some(text(&self.id))),
            ("started_ms", Some(Value::Int(self.started_ms))),
            ("destination", self.destination.as_deref().map(text)),
            ("rate", self.rate.map(Value::Int)),
            ("end", self.end.map(|end| Value::Int(end.cast_signed()))),
            ("to_move", Some(Value::Int(self.to_move))),
            ("moved", Some(Value::Int(self.moved))),
            ("status", Some(text(&self.status))),
            ("failure", self.failure.as_deref().map(text)),
        ];
        let fields = fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        Value::Map(Table(fields.collect()))
    }

    fn read(value: &Value) -> Option<Task> {
        let Value::Map(table) = value else { return None };
        let text = |name: &str| table.get(name).and_then(Value::as_str).map(str::to_owned);
        let number = |name: &str| table.get(name).and_then(Value::as_i64);
        Some(Task {
            id: text("id")?,
            started_ms: number("started_ms")?,
            destination: text("destination"),
            rate: number("rate"),
            end: number("end").map(i64::unsigned_abs),
            to_move: number("to_move").unwrap_or_default(),
            moved: number("moved").unwrap_or_default(),
            status: text("status")?,
            failure: text("failure"),
        })
    }

    /// The tasks among the attributes of a queue, the latest first.
    fn all(attributes: &Table) -> Vec<Task> {
        match attributes.get(TASKS) {
            Some(Value::List(tasks)) => tasks.iter().filter_map(Task::read).collect(),
            _ => Vec::new(),
        }
    }
}

fn attribute(tasks: &[Task]) -> Table {
    Table(vec![(TASKS.to_owned(), Value::List(tasks.iter().map(Task::table).collect()))])
}

/// A task to begin or to go on with.
struct Job {
    vhost: Arc<str>,
    source: String,
    /// All tasks of the queue; the first is this one.
    tasks: Vec<Task>,
    is_cancelled: watch::Receiver<bool>,
    queue: QueueId,
}

/// The tasks of this node.
pub(crate) struct Moves {
    jobs: UnboundedSender<Job>,
    /// Locked by [`MoveTasks`] during a term.
    inbox: tokio::sync::Mutex<UnboundedReceiver<Job>>,
    /// Those that run, and whether they are to end.
    active: Mutex<HashMap<QueueId, watch::Sender<bool>>>,
}

impl Default for Moves {
    fn default() -> Moves {
        let (jobs, inbox) = unbounded_channel();
        Moves { jobs, inbox: inbox.into(), active: Mutex::default() }
    }
}

impl Moves {
    /// Begins a task, unless one runs for this queue.
    fn begin(&self, vhost: &Arc<str>, source: &str, queue: QueueId, tasks: Vec<Task>) -> bool {
        let (cancel, is_cancelled) = watch::channel(false);
        let mut active = self.active.lock();
        if active.contains_key(&queue) {
            return false;
        }
        active.insert(queue, cancel);
        let (vhost, source) = (Arc::clone(vhost), source.to_owned());
        self.jobs.send(Job { vhost, source, tasks, is_cancelled, queue }).is_ok()
    }

    /// Whether the task of a queue is about to end because somebody wants that.
    fn is_cancelled(&self, queue: QueueId) -> bool {
        let active = self.active.lock();
        active.get(&queue).is_some_and(|is_cancelled| *is_cancelled.borrow())
    }
}

/// Runs the tasks during a term.
pub(crate) struct MoveTasks {
    shared: Arc<Shared>,
    running: JoinSet<()>,
}

impl MoveTasks {
    pub(crate) fn new(shared: Arc<Shared>) -> MoveTasks {
        MoveTasks { shared, running: JoinSet::new() }
    }
}

impl LeaderService for MoveTasks {
    fn name(&self) -> &'static str {
        "sqs-moves"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        let MoveTasks { shared, running } = self;
        Box::pin(async move {
            let mut inbox = shared.sqs().moves.inbox.lock().await;
            resume(shared).await;
            loop {
                tokio::select! {
                    biased;
                    Some(_) = running.join_next() => {}
                    job = inbox.recv() => match job {
                        Some(job) => {
                            let work = execute(Arc::clone(shared), job);
                            isthmus_tasks::reported("sqs-move-slot", work).spawn_in(running);
                        }
                        None => return,
                    },
                }
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.running.shutdown().await;
            // The next term resumes these from the queues' attributes, and must not run them twice.
            let mut inbox = self.shared.sqs().moves.inbox.lock().await;
            let mut active = self.shared.sqs().moves.active.lock();
            while inbox.try_recv().is_ok() {}
            active.clear();
        })
    }
}

/// Goes on with what the leader before has begun.
async fn resume(shared: &Shared) {
    for vhost in vhosts(&shared.broker).await.unwrap_or_default() {
        let queues = all_with_attributes(&shared.broker, &vhost).await.unwrap_or_default();
        for (entry, attributes) in queues {
            let tasks = Task::all(&attributes);
            if tasks.first().is_some_and(|task| task.status == RUNNING) {
                shared.sqs().moves.begin(&vhost, &entry.def.name, entry.id, tasks);
            }
        }
    }
}

async fn execute(shared: Arc<Shared>, mut job: Job) {
    let result = match shared.broker.client(Arc::clone(&job.vhost), Box::new(Unrestricted)).await {
        Ok(client) => {
            let result =
                isthmus_tasks::contain("sqs-move", work(&shared.broker, &client, &mut job)).await;
            let result = result.unwrap_or_else(|it| Err(CommandError::Unavailable(it.to_string())));
            if !matches!(result, Err(CommandError::NotLeader)) {
                let (status, failure) = match &result {
                    Ok(End::Completed) => ("COMPLETED", None),
                    Ok(End::Cancelled) => (CANCELLED, None),
                    Ok(End::NoSource) => ("FAILED", Some("CouldNotDetermineMessageSource")),
                    Err(error) => ("FAILED", Some(Error::from(error.clone()).code.row().query)),
                };
                if let Some(task) = job.tasks.first_mut() {
                    task.status = status.to_owned();
                    task.failure = failure.map(str::to_owned);
                }
                note(&client, &job).await
            } else {
                Err(CommandError::NotLeader)
            }
        }
        Err(error) => Err(error),
    };
    if let Err(error) = result {
        // The next leader goes on with it.
        tracing::debug!(queue = job.source, %error, "a message move task is interrupted");
    }
    shared.sqs().moves.active.lock().remove(&job.queue);
}

/// Writes down how far a task is.
async fn note(client: &Client, job: &Job) -> Result<(), CommandError> {
    let (name, attributes) = (job.source.as_str().into(), attribute(&job.tasks));
    let change = TopologyChange::SetQueueAttributes { name, attributes };
    client.ask(|token| Command::Topology { token, change }).await.map(drop)
}

fn no_resource(parameter: &str) -> Error {
    let text =
        format!("The resource that you specified for the {parameter} parameter doesn't exist.");
    Error::new(Code::ResourceNotFound, text)
}

/// The queue that a parameter names by its ARN.
async fn queue_of(call: &Call<'_>, arn: &str, parameter: &str) -> Result<Named, Error> {
    let address = Address::of_arn(arn)
        .ok_or_else(|| Error::value(arn, parameter, "It must be the ARN of a queue."))?;
    let action = if parameter == "SourceArn" { call.operation } else { "SendMessage" };
    let look = async {
        let Named { account, queue } = call.queue_at(&address, action).await?;
        call.check_sees(&account, &queue.name).await?;
        // What is remembered may be a second old.
        let queues = &call.connection.shared.queues;
        let queue = queues.look(&account.client, &account.vhost, &queue.name).await?;
        Ok(Named { account, queue })
    };
    look.await.map_err(|error: Error| match error.code {
        Code::QueueDoesNotExist => no_resource(parameter),
        _ => error,
    })
}

/// StartMessageMoveTask
pub(crate) async fn start(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let source_arn = fields.required("SourceArn")?;
    let rate = fields.number("MaxNumberOfMessagesPerSecond")?;
    if let Some(rate) = rate.filter(|rate| !(1..=RATE_MAX).contains(rate)) {
        let reason = "Must be between 1 and 500, if provided.";
        return Err(Error::value(&rate.to_string(), "MaxNumberOfMessagesPerSecond", reason));
    }
    let Named { account, queue } = queue_of(call, &source_arn, "SourceArn").await?;
    if isthmus_model::stream::declares_stream(queue.arguments()) {
        let text = "The source is a stream, and messages cannot be moved out of a stream.";
        return Err(Error::new(Code::UnsupportedOperation, text));
    }
    let broker = &call.connection.shared.broker;
    let mut sources = sources(broker, &account.vhost, &queue.name).await?;
    let known = Sources::of(broker, &account.vhost, &queue.name).await;
    sources.extend_from_slice(known.of_bridges());
    let invalid = |text: &'static str| Err(Error::new(Code::InvalidParameterValue, text));
    if sources.is_empty() {
        return invalid("Source queue must be configured as a Dead Letter Queue.");
    }
    let destination = match fields.text("DestinationArn")?.filter(|arn| !arn.is_empty()) {
        None => None,
        Some(arn) => {
            let named = queue_of(call, &arn, "DestinationArn").await?;
            if named.account.id != account.id || named.queue.is_fifo != queue.is_fifo {
                return invalid("The destination must be a queue of the same type and account.");
            }
            if is_service_queue(&named.queue.name) {
                return Err(no_resource("DestinationArn"));
            }
            Some(named.queue.name.clone())
        }
    };
    // He must be allowed what the task does.
    let mut access = call.access(&account.vhost).await?;
    let mut is_allowed = may(&mut *access, Action::Read, &queue.name).await;
    let written: Vec<&str> = match &destination {
        Some(name) => vec![name.as_str()],
        // The retry queue of a bridge takes only what that bridge has dead-lettered.
        None => sources.iter().map(|name| &**name).filter(|name| !is_service_queue(name)).collect(),
    };
    for name in &written {
        is_allowed = is_allowed && may(&mut *access, Action::Write, name).await;
    }
    drop(access);
    if !is_allowed {
        let text =
            "Moving messages needs permission to read the source and to write the destination.";
        return Err(Error::new(Code::AccessDenied, text));
    }
    let on_source = ["ReceiveMessage", "DeleteMessage"].map(|action| (&*queue.name, action));
    let mut needed = on_source.to_vec();
    needed.extend(written.into_iter().map(|name| (name, "SendMessage")));
    for (name, action) in needed {
        let address = Address { account: Some(account.id.as_str().into()), name: name.into() };
        call.queue_at(&address, action).await?;
    }
    let mut tasks = Task::all(queue.attributes());
    let is_running = tasks.first().is_some_and(|task| task.status == RUNNING);
    let task = Task {
        id: crate::common::head::uuid(&call.env().random()),
        started_ms: i64::try_from(call.env().now_ms()).unwrap_or_default(),
        destination,
        rate,
        end: Some(next_sequence(broker, queue.id).await?),
        to_move: i64::try_from(queue.messages()).unwrap_or_default(),
        moved: 0,
        status: RUNNING.to_owned(),
        failure: None,
    };
    let handle = handle_of(&task, &call.naming(&account).arn(&queue.name));
    tasks.insert(0, task);
    tasks.truncate(TASKS_MAX);
    if is_running || !begin(call, &account.vhost, &queue, &tasks).await? {
        return invalid(
            "There is already a task running. Only one active task is allowed for a source queue \
             arn at a given time.",
        );
    }
    let mut answer = call.answer(256);
    answer.text("TaskHandle", &handle);
    Ok(answer)
}

/// Writes a new task down and begins it, unless one runs.
async fn begin(
    call: &Call<'_>,
    vhost: &Arc<str>,
    queue: &Queue,
    tasks: &[Task],
) -> Result<bool, Error> {
    let shared = Arc::clone(&call.connection.shared);
    if shared.sqs().moves.active.lock().contains_key(&queue.id) {
        return Ok(false);
    }
    let (vhost, name, id) = (Arc::clone(vhost), queue.name.clone(), queue.id);
    let tasks = tasks.to_vec();
    // Apart from the request: if its client goes away, what is written down must still begin.
    let beginning = isthmus_tasks::reported("aws-request", async move {
        keep(&shared, &vhost, &name, &tasks).await?;
        Ok::<bool, CommandError>(shared.sqs().moves.begin(&vhost, &name, id, tasks))
    })
    .spawn();
    // It is cut off only when the process ends.
    Ok(beginning.await.unwrap_or(Err(CommandError::NotLeader))?)
}

/// Writes tasks down. Who may begin one need not be allowed to change the queue.
async fn keep(
    shared: &Shared,
    vhost: &Arc<str>,
    queue: &str,
    tasks: &[Task],
) -> Result<(), CommandError> {
    let client = shared.broker.client(Arc::clone(vhost), Box::new(Unrestricted)).await?;
    let change =
        TopologyChange::SetQueueAttributes { name: queue.into(), attributes: attribute(tasks) };
    client.ask(|token| Command::Topology { token, change }).await.map(drop)
}

/// What a client names a task by.
fn handle_of(task: &Task, source_arn: &str) -> String {
    STANDARD.encode(json!({ "taskId": task.id, "sourceArn": source_arn }).to_string())
}

/// CancelMessageMoveTask
pub(crate) async fn cancel(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let invalid =
        || Error::new(Code::InvalidParameterValue, "Value for parameter TaskHandle is invalid.");
    let handle = fields.required("TaskHandle")?;
    let handle = STANDARD.decode(handle.as_bytes()).map_err(|_| invalid())?;
    let handle: serde_json::Value = serde_json::from_slice(&handle).map_err(|_| invalid())?;
    let (Some(id), Some(arn)) = (handle["taskId"].as_str(), handle["sourceArn"].as_str()) else {
        return Err(invalid());
    };
    let Named { account, queue } = queue_of(call, arn, "SourceArn").await?;
    let mut access = call.access(&account.vhost).await?;
    if !may(&mut *access, Action::Read, &queue.name).await {
        return Err(no_resource("SourceArn"));
    }
    drop(access);
    let mut tasks = Task::all(queue.attributes());
    let task = tasks.iter_mut().find(|task| task.id == id && task.status == RUNNING);
    let Some(task) = task else {
        return Err(Error::new(Code::ResourceNotFound, "Task does not exist."));
    };
    let mut moved = task.moved;
    let running = call.connection.shared.sqs().moves.active.lock().get(&queue.id).cloned();
    match running {
        Some(cancel) => {
            cancel.send_replace(true);
            // Until that is stored, the next leader would resume the task.
            cancel.closed().await;
            let queues = &call.connection.shared.queues;
            let queue = queues.look(&account.client, &account.vhost, &queue.name).await?;
            let ended = Task::all(queue.attributes()).into_iter().find(|task| task.id == id);
            moved =
                ended.filter(|task| task.status != RUNNING).ok_or(CommandError::NotLeader)?.moved;
        }
        None => {
            task.status = CANCELLED.to_owned();
            keep(&call.connection.shared, &account.vhost, &queue.name, &tasks).await?;
        }
    }
    let mut answer = call.answer(64);
    answer.number("ApproximateNumberOfMessagesMoved", moved);
    Ok(answer)
}

/// ListMessageMoveTasks
pub(crate) async fn list(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let arn = fields.required("SourceArn")?;
    let max = fields.number("MaxResults")?.unwrap_or(1);
    let count = usize::try_from(max).ok().filter(|max| (1..=TASKS_MAX).contains(max));
    let count = count.ok_or_else(|| {
        Error::value(&max.to_string(), "MaxResults", "Must be between 1 and 10, if provided.")
    })?;
    let Named { account, queue } = queue_of(call, &arn, "SourceArn").await?;
    let is_cancelled = call.connection.shared.sqs().moves.is_cancelled(queue.id);
    let names = call.naming(&account);
    let source = names.arn(&queue.name);
    let tasks = Task::all(queue.attributes());
    let mut answer = call.answer(1_024);
    let entry = Names("Results", "ListMessageMoveTasksResultEntry");
    answer.objects(entry, tasks.iter().take(count), |answer, task| {
        let is_running = task.status == RUNNING;
        // Only a task that runs can be named.
        if is_running {
            answer.text("TaskHandle", &handle_of(task, &source));
        }
        answer.text("Status", if is_running && is_cancelled { "CANCELLING" } else { &task.status });
        answer.text("SourceArn", &source);
        if let Some(destination) = &task.destination {
            answer.text("DestinationArn", &names.arn(destination));
        }
        if let Some(rate) = task.rate {
            answer.number("MaxNumberOfMessagesPerSecond", rate);
        }
        answer.number("ApproximateNumberOfMessagesMoved", task.moved);
        answer.number("ApproximateNumberOfMessagesToMove", task.to_move);
        if let Some(failure) = &task.failure {
            answer.text("FailureReason", failure);
        }
        answer.number("StartedTimestamp", task.started_ms);
    });
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_kept_with_their_queue() {
        let task = |id: &str, destination: Option<&str>| Task {
            id: id.to_owned(),
            started_ms: 5,
            destination: destination.map(str::to_owned),
            rate: destination.map(|_| 7),
            end: destination.map(|_| 9),
            to_move: 3,
            moved: 2,
            status: RUNNING.to_owned(),
            failure: None,
        };
        let tasks = [task("b", Some("q")), task("a", None)];
        assert_eq!(Task::all(&attribute(&tasks)), tasks);
        assert_eq!(Task::all(&Table::default()), []);
    }
}
