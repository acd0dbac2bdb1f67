//! Making, changing, listing and deleting queues.

use std::borrow::Cow;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use isthmus_broker::Broker;
use isthmus_contract::{Command, ManageOp};
use isthmus_model::internal::Internal;
use isthmus_model::{
    CommandError, Lifetime, QueueDef, Reply, SharedOptions, Table, TopologyChange, Value,
    attributes,
};

use super::lookup::Named;
use super::{shards, tags};
use crate::common::access::Target;
use crate::common::address::Address;
use crate::common::answer::Answer;
use crate::common::call::{Account, Call, sees};
use crate::common::encryption::{Origin, Warning};
use crate::common::error::{Code, Error};
use crate::common::policy;
use crate::common::protocol::Names;
use crate::common::queue::Queue;
use crate::common::queue::cache::all_with_attributes;
use crate::common::queue::settings::{
    Given, POLICY, RETENTION, SQS_SSE, is_fifo, is_name, requested_key,
};
use crate::common::value::Fields;

/// Queues in a list at the most.
const LIST_MAX: usize = 1_000;

/// Queues that are looked at before other tasks run.
const SLICE: usize = 256;

/// How attributes are written in requests and answers.
const ATTRIBUTES: Names = Names("Attributes", "Attribute");

/// The list of ListDeadLetterSourceQueues, which is there even if it is empty.
const SOURCE_URLS: &str = "queueUrls";

/// Asks the broker to declare, change or delete.
pub(crate) async fn change(
    account: &Account,
    change: TopologyChange,
) -> Result<Reply, CommandError> {
    account.client.ask(|token| Command::Topology { token, change }).await
}

/// Reads attributes that are to be set, and checks what concerns other queues.
async fn given(
    call: &Call<'_>,
    account: &Account,
    name: &str,
    is_fifo: bool,
    fields: Fields<'_, '_>,
) -> Result<Given, Error> {
    let given = Given::read(is_fifo, fields.text_map(ATTRIBUTES, ("Name", "Value"))?)?;
    if let Some(Some(redrive)) = given.redrive()? {
        let text = given.get("RedrivePolicy").unwrap_or_default();
        let refuse = |reason: &str, problem: &str| {
            let why = format!("the dead-letter queue '{}' {problem}", redrive.queue);
            Err(Error::value(text, "RedrivePolicy", reason).explained(why))
        };
        if redrive.account != account.id {
            return refuse(
                "Dead-letter target owner should be same as the source.",
                "must be in the same virtual host",
            );
        }
        let queues = &call.connection.shared.queues;
        let target = match queues.look(&account.client, &account.vhost, &redrive.queue).await {
            Ok(target) => target,
            Err(error) if error.code == Code::QueueDoesNotExist => {
                return refuse(
                    "Dead letter target does not exist.",
                    "does not exist; create it first",
                );
            }
            Err(error) => return Err(error),
        };
        if call.kinesis_stream_of(account, &target).await?.is_some() {
            return refuse("Dead letter target does not exist.", "is a shard of a data stream");
        }
        call.authorize_dead_letters(account, &target).await?;
        if target.is_fifo != is_fifo {
            let kind = if is_fifo { "FIFO" } else { "standard" };
            let problem = format!("must be a {kind} queue, like this one");
            // The two periods are AWS' own.
            return refuse(
                "Dead-letter queue must be same type of queue as the source..",
                &problem,
            );
        }
        if !target.takes_dead_letters_of(&call.naming(account).arn(name)) {
            return refuse(
                "The value for the dead-letter queue's RedriveAllowPolicy attribute prevents you \
                 from completing this request.",
                "does not accept this queue as a source; change its redrive allow policy",
            );
        }
    }
    Ok(given)
}

/// Refuses names that SQS does not give.
fn check_name(name: &str, says_fifo: bool) -> Result<(), Error> {
    let text = match (is_name(name), is_fifo(name), says_fifo) {
        (true, true, true) | (true, false, false) => return Ok(()),
        (_, _, true) => {
            "The name of a FIFO queue can only include alphanumeric characters, hyphens, or \
             underscores, must end with .fifo suffix and be 1 to 80 in length."
        }
        (_, _, false) => {
            "Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length"
        }
    };
    Err(Error::new(Code::InvalidParameterValue, text))
}

/// CreateQueue
pub(crate) async fn create(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let name = fields.required("QueueName")?;
    let said = fields.text_map(ATTRIBUTES, ("Name", "Value"))?;
    let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
    let says_fifo = said.iter().any(|(name, value)| name == "FifoQueue" && is_true(value));
    check_name(&name, says_fifo)?;
    let def = QueueDef {
        name: (*name).into(),
        lifetime: Lifetime::Durable,
        auto_delete: false,
        options: SharedOptions::default(),
        arguments: Table::default(),
    };
    declare(call, fields, def, Retention::FourDays).await
}

/// How long a new queue keeps messages if the request does not say.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retention {
    FourDays,
    Unlimited,
}

/// Creates the queue `def` with the attributes and tags of a CreateQueue request.
pub(super) async fn declare(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
    def: QueueDef,
    retention: Retention,
) -> Result<Answer, Error> {
    let name = Arc::clone(&def.name);
    let account = call.account(None).await?;
    let tags = tags::read(fields, Names("tags", "Tag"))?;
    let queues = &call.connection.shared.queues;
    let exists = match queues.look(&account.client, &account.vhost, &name).await {
        Ok(queue) => Some(queue),
        Err(error) if error.code == Code::QueueDoesNotExist => None,
        Err(error) => return Err(error),
    };
    let target = Target {
        // Policies see a new queue with the tags that it will have.
        tags: Some(exists.as_ref().map_or(&tags.set, |queue| &queue.tags)),
        tag_change: Some(&tags),
        ..Target::named(&account.id, &name)
    };
    call.authorize("sqs", call.operation, &target).await?;
    if !tags.set.is_empty() {
        call.authorize("sqs", "TagQueue", &target).await?;
    }
    let given = given(call, &account, &name, is_fifo(&name), fields).await?;
    if let Some(queue) = &exists {
        call.check_sees(&account, &name).await.map_err(|_| denied(&name))?;
        let target = Target { policy: queue.policy.as_deref(), ..target };
        call.authorize("sqs", call.operation, &target).await?;
        if let Some(stream) = call.kinesis_stream_of(&account, queue).await? {
            let text = format!(
                "The name {name} belongs to a shard of the Kinesis stream {stream}. Queues and shards \
                 share their names in this broker, so choose another name."
            );
            return Err(Error::new(Code::InvalidParameterValue, text));
        }
        check_same(call, &account, queue, &given)?;
        // Nothing is stored, so there is nothing to warn of.
        let _ = check_encryption(call, Some(queue), &given)?;
    } else {
        let warning = check_encryption(call, None, &given)?;
        given.check_throughput_limit(None)?;
        let now_s = call.env().now_s().unsigned_abs();
        let mut attributes = given.for_new_queue(is_fifo(&name), now_s)?;
        attributes.0.extend(tags::as_attributes(&tags));
        if retention == Retention::Unlimited && given.get(RETENTION).is_none() {
            attributes.0.retain(|(name, _)| name != attributes::RETENTION_MS);
        }
        call.forget(&account, &name);
        let made = change(&account, TopologyChange::DeclareQueueWith { def, attributes }).await;
        call.forget(&account, &name);
        // Somebody else may have been quicker.
        if !matches!(made?, Reply::Queue { is_new: true, .. }) {
            let queue = queues.look(&account.client, &account.vhost, &name).await?;
            check_same(call, &account, &queue, &given)?;
        } else {
            warning.log(&call.naming(&account).arn(&name));
        }
    }
    let mut answer = call.answer(128);
    answer.text("QueueUrl", &call.url(&account.id, &name));
    Ok(answer)
}

/// Checks the encryption that `given` requests of a queue, which may not exist yet.
fn check_encryption(
    call: &Call<'_>,
    queue: Option<&Queue>,
    given: &Given,
) -> Result<Warning, Error> {
    let old_key = queue.and_then(|queue| requested_key(queue.attributes()));
    let shared = &call.connection.shared;
    shared.check_encryption(
        old_key,
        given.requested_key(),
        Origin::Client,
        Code::InvalidAttributeValue,
    )
}

fn denied(name: &str) -> Error {
    Error::new(Code::AccessDenied, format!("Access to the queue {name} is denied."))
}

/// Refuses to make a queue that is there and is another. What is not given is not compared.
fn check_same(
    call: &Call<'_>,
    account: &Account,
    queue: &Queue,
    given: &Given,
) -> Result<(), Error> {
    let mut given = given.clone();
    if !call.connection.shared.reports_encryption() {
        // This is what the queue reports, whatever it has requested.
        given.0.retain(|(name, value)| (*name, value.as_str()) != (SQS_SSE, "false"));
    }
    let Some(name) = given.difference(queue, &call.naming(account)) else { return Ok(()) };
    let text = format!(
        "A queue already exists with the same name and a different value for attribute {name}"
    );
    Err(Error::new(Code::QueueNameExists, text))
}

/// SetQueueAttributes
pub(crate) async fn set_attributes(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let named = match &fields.text_map(ATTRIBUTES, ("Name", "Value"))?[..] {
        [] => return Err(Error::missing("Attribute.Name")),
        [(name, _)] if name == POLICY => call.queue_for_policy(fields).await?,
        _ => call.queue(fields).await?,
    };
    update(call, &named, named.queue.is_fifo, fields, Table::default()).await?;
    Ok(call.answer(0))
}

/// Validates and sets the attributes of a SetQueueAttributes request, and `more` with them.
pub(super) async fn update(
    call: &Call<'_>,
    Named { account, queue }: &Named,
    is_fifo: bool,
    fields: Fields<'_, '_>,
    more: Table,
) -> Result<(), Error> {
    let given = given(call, account, &queue.name, is_fifo, fields).await?;
    given.check_throughput_limit(
        queue.attributes().get("DeduplicationScope").and_then(Value::as_str),
    )?;
    let warning = check_encryption(call, Some(queue), &given)?;
    let mut attributes = given.changes(call.env().now_s().unsigned_abs())?;
    attributes.0.extend(more.0);
    let _editing = call.connection.shared.queues.edit(queue).await;
    set(call, account, &queue.name, attributes).await?;
    warning.log(&call.naming(account).arn(&queue.name));
    Ok(())
}

/// Sets attributes of a queue.
pub(crate) async fn set(
    call: &Call<'_>,
    account: &Account,
    name: &str,
    attributes: Table,
) -> Result<(), Error> {
    call.forget(account, name);
    let has_policy = attributes.get(POLICY).is_some();
    let set = TopologyChange::SetQueueAttributes { name: name.into(), attributes };
    let result = change(account, set).await;
    call.forget(account, name);
    if has_policy {
        call.connection.shared.queues.policy_changes.send_replace(());
    }
    result?;
    Ok(())
}

/// GetQueueAttributes
pub(crate) async fn get_attributes(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let Named { account, queue } = call.queue_now(fields).await?;
    call.check_sees(&account, &queue.name).await?;
    let asked = fields.texts(Names("AttributeNames", "AttributeName"))?;
    let claims = call.connection.shared.queue_claims();
    let shown = queue.shown_all(&asked, &call.naming(&account), claims)?;
    let mut answer = call.answer(1_024);
    answer.map(ATTRIBUTES, ("Name", "Value"), shown, |answer, name, value| {
        answer.text(name, &value);
    });
    Ok(answer)
}

/// GetQueueUrl
pub(crate) async fn get_url(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let name = fields.required("QueueName")?;
    let owner = fields.text("QueueOwnerAWSAccountId")?.filter(|owner| !owner.is_empty());
    let Named { account, queue } =
        call.queue_at(&Address { account: owner, name }, call.operation).await?;
    call.check_sees(&account, &queue.name).await?;
    let mut answer = call.answer(128);
    answer.text("QueueUrl", &call.url(&account.id, &queue.name));
    Ok(answer)
}

/// DeleteQueue
pub(crate) async fn delete(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let Named { account, queue } = call.queue_now(fields).await?;
    call.forget(&account, &queue.name);
    let name = queue.name.as_str().into();
    let delete = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
    let result = change(&account, delete).await;
    call.forget(&account, &queue.name);
    result?;
    Ok(call.answer(0))
}

/// PurgeQueue
pub(crate) async fn purge(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let Named { account, queue } = call.queue(fields).await?;
    let op = ManageOp::PurgeAll { queue: queue.name.as_str().into() };
    account.client.ask(|token| Command::Manage { token, op }).await?;
    Ok(call.answer(0))
}

/// ListQueues
pub(crate) async fn list(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let prefix = fields.text("QueueNamePrefix")?.unwrap_or_default();
    let account = call.account(None).await?;
    call.authorize("sqs", call.operation, &Target::named(&account.id, "*")).await?;
    let shared = &call.connection.shared;
    let names = shared.queues.names.of(&shared.broker, &account.vhost).await;
    let (names, topology) = names.ok_or(CommandError::NotLeader)?;
    let after = last_of_previous_page(fields)?.unwrap_or_default();
    let names = names.range::<str, _>((Included(after.as_str().max(&prefix)), Unbounded));
    let names = names.map(|name| &**name).take_while(|name| name.starts_with(&*prefix));
    let is_application_queue = |name: &str| {
        Internal::of_name(name).is_none()
            && shards::stream_of(&topology, &account.vhost, name).is_none()
    };
    let names = names.filter(|name| is_application_queue(name));
    list_of(call, &account, fields, "QueueUrls", names).await
}

/// ListDeadLetterSourceQueues
pub(crate) async fn list_sources(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let Named { account, queue } = call.queue(fields).await?;
    call.check_sees(&account, &queue.name).await?;
    let sources = sources(&call.connection.shared.broker, &account.vhost, &queue.name).await?;
    list_of(call, &account, fields, SOURCE_URLS, sources.iter().map(|name| &**name)).await
}

/// The queues whose dead letters go to the queue called `name`.
pub(crate) async fn sources(
    broker: &Broker,
    vhost: &Arc<str>,
    name: &str,
) -> Result<Vec<Arc<str>>, CommandError> {
    let queues = all_with_attributes(broker, vhost).await;
    let queues = queues.ok_or(CommandError::NotLeader)?.into_iter();
    let sources = queues.filter(|(entry, set)| {
        let options = &entry.def.options;
        let declared = options.dead_letter_routing_key.as_deref();
        let declared = declared.filter(|_| options.dead_letter_exchange.as_deref() == Some(""));
        set.get(attributes::DEAD_LETTER_QUEUE).and_then(Value::as_str).or(declared) == Some(name)
    });
    Ok(sources.map(|(entry, _)| Arc::clone(&entry.def.name)).collect())
}

/// The token holds a name, so that pages stay right while queues come and go.
fn last_of_previous_page(fields: Fields<'_, '_>) -> Result<Option<String>, Error> {
    let Some(token) = fields.text("NextToken")?.filter(|token| !token.is_empty()) else {
        return Ok(None);
    };
    let name = URL_SAFE_NO_PAD.decode(token.as_bytes()).ok();
    let name = name.and_then(|name| String::from_utf8(name).ok());
    let invalid = || Error::new(Code::InvalidParameterValue, "Invalid or expired next token.");
    name.map(Some).ok_or_else(invalid)
}

/// Answers with the URLs of a page of queues, in order, as far as the user may know of them.
async fn list_of<'n>(
    call: &Call<'_>,
    account: &Account,
    fields: Fields<'_, '_>,
    json: &'static str,
    names: impl Iterator<Item = &'n str>,
) -> Result<Answer, Error> {
    let given = fields.number("MaxResults")?;
    let max = match given {
        None => LIST_MAX,
        Some(max) => usize::try_from(max)
            .ok()
            .filter(|max| (1..=LIST_MAX).contains(max))
            .ok_or_else(|| {
                let reason = "MaxResults must be an integer between 1 and 1000.";
                Error::value(&max.to_string(), "MaxResults", reason)
            })?,
    };
    let after = last_of_previous_page(fields)?;
    let mut access = call.access(&account.vhost).await?;
    let mut page: Vec<&str> = Vec::new();
    let mut are_more = false;
    let names = names.filter(|name| after.as_deref().is_none_or(|after| *name > after));
    for (at, name) in names.enumerate() {
        // There may be a hundred thousand that the user must not see.
        if at % SLICE == SLICE - 1 {
            tokio::task::yield_now().await;
        }
        if !sees(&mut *access, name).await {
            continue;
        }
        if page.len() == max {
            are_more = true;
            break;
        }
        page.push(name);
    }
    let mut answer = call.answer(100 * page.len());
    answer.texts(Names(json, "QueueUrl"), page.iter().map(|name| call.url(&account.id, name)));
    if page.is_empty() && json == SOURCE_URLS {
        answer.empty_list(json);
    }
    // Without MaxResults there is one page.
    if are_more && given.is_some() {
        let last = page.last().copied().unwrap_or_default();
        answer.text("NextToken", &URL_SAFE_NO_PAD.encode(last));
    }
    Ok(answer)
}

/// AddPermission
pub(crate) async fn add_permission(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let label = fields.required("Label")?;
    let accounts = fields.texts(Names("AWSAccountIds", "AWSAccountId"))?;
    let actions = fields.texts(Names("Actions", "ActionName"))?;
    change_policy(call, fields, |policy, arn| policy::add(policy, arn, &label, &accounts, &actions))
        .await
}

/// RemovePermission
pub(crate) async fn remove_permission(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let label = fields.required("Label")?;
    change_policy(call, fields, |policy, _| policy::remove(policy, &label)).await
}

async fn change_policy(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
    changed: impl FnOnce(Option<&str>, &str) -> Result<String, Error>,
) -> Result<Answer, Error> {
    let Named { account, queue } = call.queue(fields).await?;
    call.check_sees(&account, &queue.name).await?;
    let _editing = call.connection.shared.queues.edit(&queue).await;
    let Named { account, queue } = call.queue_now(fields).await?;
    let policy = queue.attributes().get(POLICY).and_then(Value::as_str);
    let text = changed(policy, &call.naming(&account).arn(&queue.name))?;
    let given = Given::read(queue.is_fifo, vec![(Cow::Borrowed(POLICY), text.into())])?;
    set(call, &account, &queue.name, given.changes(call.env().now_s().unsigned_abs())?).await?;
    Ok(call.answer(0))
}
