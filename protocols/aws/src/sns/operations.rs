//! The operations of SNS on the wire: their parameters and their answers.

use std::borrow::Cow;
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt};
use isthmus_iam::TagChange;
use isthmus_model::{SettingKey, SettingKind};
use serde_json::json;

use isthmus_notify::has_login;

use super::actor::{Actor, Need, stored_subscriber};
use super::attributes::{Attributes, among_attributes, flag};
use super::catalog::after;
use super::changes::{check_tags, tagged};
use super::page_token;
use super::replay::Progress;
use super::subscription::{State, Subscription};
use super::topic::{ACTIONS, Arn, Topic};
use super::{invalid, links, mobile, publish, wording};
use crate::common::address::is_account;
use crate::common::answer::{Answer, XmlStyle};
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::policy;
use crate::common::protocol::{self, Names};
use crate::common::queue::settings::{POLICY, is_fifo};
use crate::common::service::{Execute, Operation, Service};
use crate::common::value::Fields;

/// SNS's row in the table of services.
pub(crate) static SERVICE: Service = Service {
    signing_scope: "sns",
    protocols: &[protocol::Protocol::Query],
    target_prefix: None,
    version: Some("2010-03-31"),
    xml: XmlStyle { namespace: "http://sns.amazonaws.com/doc/2010-03-31/", wraps_lists: true },
    operations: &[
        Operation::new("Publish", |c, f| execute(c, publish::one(c, f))).public(),
        Operation::new("PublishBatch", |c, f| execute(c, publish::batch(c, f))).public(),
        Operation::new("ConfirmSubscription", |c, f| execute(c, confirm_subscription(c, f))),
        Operation::new("CreateTopic", ON_ACCOUNT),
        Operation::new("ListTopics", ON_ACCOUNT),
        Operation::new("ListSubscriptions", ON_ACCOUNT),
        Operation::new("DeleteTopic", ON_TOPIC),
        Operation::new("GetTopicAttributes", ON_TOPIC),
        Operation::new("SetTopicAttributes", ON_TOPIC),
        Operation::new("AddPermission", ON_TOPIC),
        Operation::new("RemovePermission", ON_TOPIC),
        Operation::new("Subscribe", ON_TOPIC),
        Operation::new("ListSubscriptionsByTopic", ON_TOPIC),
        Operation::new("Unsubscribe", ON_SUBSCRIPTION),
        Operation::new("GetSubscriptionAttributes", ON_SUBSCRIPTION),
        Operation::new("SetSubscriptionAttributes", ON_SUBSCRIPTION),
        Operation::new("TagResource", ON_RESOURCE),
        Operation::new("UntagResource", ON_RESOURCE),
        Operation::new("ListTagsForResource", ON_RESOURCE),
        Operation::new("GetDataProtectionPolicy", ON_RESOURCE),
        Operation::new("CheckIfPhoneNumberIsOptedOut", MOBILE),
        Operation::new("CreatePlatformApplication", MOBILE),
        Operation::new("CreatePlatformEndpoint", MOBILE),
        Operation::new("CreateSMSSandboxPhoneNumber", MOBILE),
        Operation::new("DeleteEndpoint", MOBILE),
        Operation::new("DeletePlatformApplication", MOBILE),
        Operation::new("DeleteSMSSandboxPhoneNumber", MOBILE),
        Operation::new("GetEndpointAttributes", MOBILE),
        Operation::new("GetPlatformApplicationAttributes", MOBILE),
        Operation::new("GetSMSAttributes", MOBILE),
        Operation::new("GetSMSSandboxAccountStatus", MOBILE),
        Operation::new("ListEndpointsByPlatformApplication", MOBILE),
        Operation::new("ListOriginationNumbers", MOBILE),
        Operation::new("ListPhoneNumbersOptedOut", MOBILE),
        Operation::new("ListPlatformApplications", MOBILE),
        Operation::new("ListSMSSandboxPhoneNumbers", MOBILE),
        Operation::new("OptInPhoneNumber", MOBILE),
        Operation::new("SetEndpointAttributes", MOBILE),
        Operation::new("SetPlatformApplicationAttributes", MOBILE),
        Operation::new("SetSMSAttributes", MOBILE),
        Operation::new("VerifySMSSandboxPhoneNumber", MOBILE),
    ],
    unknown_operation: unsupported,
};

// Management operations, by the parameter that has the ARN of what they act on.
const ON_ACCOUNT: Execute = |c, f| execute(c, manage(c, f, None));
const ON_TOPIC: Execute = |c, f| execute(c, manage(c, f, Some("TopicArn")));
const ON_SUBSCRIPTION: Execute = |c, f| execute(c, manage(c, f, Some("SubscriptionArn")));
const ON_RESOURCE: Execute = |c, f| execute(c, manage(c, f, Some("ResourceArn")));

const MOBILE: Execute = |c, f| execute(c, mobile::operate(c, f));

/// Items of a list in one answer.
const PAGE: usize = 100;

fn unsupported(action: &str) -> Error {
    if action.contains("DataProtection") {
        return invalid(format!("{action}: this broker has no data protection policies"));
    }
    Error::new(Code::InvalidAction, format!("The action {action} is not valid for SNS."))
}

pub(super) fn answer(call: &Call<'_>) -> Answer {
    call.answer(1_024)
}

/// Runs an operation, and translates its error for SNS.
fn execute<'a>(
    call: &'a Call<'a>,
    operation: impl Future<Output = Result<Answer, Error>> + Send + 'a,
) -> BoxFuture<'a, Result<Answer, Error>> {
    Box::pin(operation.map(|result| {
        match (result.map_err(|error| wording::of_sns(call.operation, error)), call.operation) {
            (Err(error), "DeleteTopic" | "Unsubscribe") if error.code == Code::NOT_FOUND => {
                Ok(answer(call))
            }
            (Err(error), name) if error.code == Code::NOT_FOUND && name.ends_with("Resource") => {
                Err(Error::new(Code::RESOURCE_NOT_FOUND, "Resource does not exist"))
            }
            (result, _) => result,
        }
    }))
}

async fn confirm_subscription(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let mut answer = answer(call);
    answer.text("SubscriptionArn", &confirm(call, fields).await?);
    Ok(answer)
}

async fn manage(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
    parameter: Option<&'static str>,
) -> Result<Answer, Error> {
    let mut answer = answer(call);
    let out = &mut answer;
    let text = parameter.map(|name| present(fields, name)).transpose()?;
    let arn =
        text.as_deref().zip(parameter).map(|(text, name)| Arn::parse(text, name)).transpose()?;
    let tags = tag_change(call.operation, fields)?;
    let (actor, _) = Actor::of_call(call, arn.map(|arn| arn.account)).await?;
    let actor = Actor { tag_change: Some(&tags), ..actor };
    let (name, id) = arn.map_or(("", ""), |arn| (arn.topic, arn.subscription.unwrap_or_default()));
    match call.operation {
        "CreateTopic" => {
            out.text("TopicArn", &create_topic(&actor, call.region, fields, &tags).await?)
        }
        "DeleteTopic" => actor.delete_topic(name).await?,
        "ListTopics" => list_topics(&actor, fields, out).await?,
        "GetTopicAttributes" => write_attributes(out, topic_attributes(&actor, name).await?),
        "SetTopicAttributes" => actor.set_topic_attributes(name, &one_attribute(fields)?).await?,
        "AddPermission" => actor.change_topic(name, |topic| add_permission(topic, fields)).await?,
        "RemovePermission" => actor.change_topic(name, |t| remove_permission(t, fields)).await?,
        "TagResource" => actor.change_topic(name, |topic| tagged(topic, tags.set.clone())).await?,
        "UntagResource" => actor.change_topic(name, |topic| Ok(untagged(topic, &tags))).await?,
        "ListTagsForResource" => {
            let topic = actor.topic(Need::Any, name).await?;
            out.objects(Names("Tags", "member"), &topic.tags, |out, (key, value)| {
                out.text("Key", key);
                out.text("Value", value);
            });
        }
        // No topic has one. Tools ask for it when they read a topic.
        "GetDataProtectionPolicy" => drop(actor.topic(Need::Any, name).await?),
        "Subscribe" => out.text("SubscriptionArn", &subscribe(&actor, name, fields).await?),
        "Unsubscribe" => actor.unsubscribe(name, id).await?,
        "ListSubscriptions" => list_subscriptions(&actor, None, fields, out).await?,
        "ListSubscriptionsByTopic" => list_subscriptions(&actor, Some(name), fields, out).await?,
        "GetSubscriptionAttributes" => {
            actor.look_up(Need::Any, name, &[]).await?;
            let key = Subscription::key(&actor.vhost, name, id);
            let (topic, subscription) = actor.shared.sns().catalog().subscription(&key)?;
            let mut shown = subscription.shown(&topic);
            // Amazon returns the password here, and Terraform compares it with its own.
            if !(has_login(&subscription.endpoint) && actor.may_see_login(&subscription).await) {
                shown.insert("Endpoint".to_owned(), actor.shown_endpoint(&subscription).into());
            }
            if let Ok(subscriber) = stored_subscriber(&subscription.subscriber)
                && let Some(arn) = subscriber.principal_arn(actor.shared).await
            {
                shown.insert("SubscriptionPrincipal".to_owned(), arn);
            }
            if let Some(progress) = Progress::of(actor.shared, &subscription) {
                shown.insert("ReplayStatus".to_owned(), progress.status.name().to_owned());
            }
            write_attributes(out, shown);
        }
        "SetSubscriptionAttributes" => {
            actor.set_subscription_attributes(name, id, &one_attribute(fields)?).await?;
        }
        other => return Err(unsupported(other)),
    }
    Ok(answer)
}

/// A required parameter, which may be empty.
fn present<'v>(fields: Fields<'v, '_>, name: &str) -> Result<Cow<'v, str>, Error> {
    fields.text(name)?.ok_or_else(|| Error::missing(name))
}

pub(super) fn attributes(fields: Fields<'_, '_>) -> Result<Attributes, Error> {
    let given = fields.within("Attributes").text_map(Names::ENTRIES, ("key", "value"))?;
    Ok(given.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
}

fn one_attribute(fields: Fields<'_, '_>) -> Result<Attributes, Error> {
    let value = fields.text("AttributeValue")?.unwrap_or_default();
    let name = fields.required("AttributeName")?;
    wording::check_attribute(&name, &value)?;
    Ok([(name.into(), value.into())].into())
}

pub(super) fn write_attributes(answer: &mut Answer, attributes: Attributes) {
    answer.map(
        Names("Attributes", "entry"),
        ("key", "value"),
        attributes,
        |answer, name, value| {
            answer.text(name, &value);
        },
    );
}

/// The tags that a request sets or removes. Policies must not see any that it will ignore.
fn tag_change(operation: &str, fields: Fields<'_, '_>) -> Result<TagChange, Error> {
    let mut change = TagChange::default();
    match operation {
        "CreateTopic" | "TagResource" => {
            for (key, value) in fields.within("Tags").text_map(Names::MEMBERS, ("Key", "Value"))? {
                if change.set.insert(key.into(), value.into()).is_some() {
                    return Err(invalid("Duplicated keys are not allowed."));
                }
            }
        }
        "UntagResource" => {
            let keys = fields.within("TagKeys").texts(Names::MEMBERS)?;
            change.removed = keys.into_iter().map(Cow::into_owned).collect();
        }
        _ => {}
    }
    check_tags(&change)?;
    Ok(change)
}

fn untagged(topic: &Topic, change: &TagChange) -> Topic {
    let mut topic = topic.clone();
    topic.tags.retain(|key, _| !change.removed.contains(key));
    topic
}

fn is_set(fields: Fields<'_, '_>, name: &str) -> Result<bool, Error> {
    Ok(!flag(name, &fields.text(name)?.unwrap_or_default())?.is_empty())
}

async fn create_topic(
    actor: &Actor<'_>,
    region: &str,
    fields: Fields<'_, '_>,
    tags: &TagChange,
) -> Result<String, Error> {
    if fields.text("DataProtectionPolicy")?.is_some_and(|policy| !policy.is_empty()) {
        return Err(unsupported("DataProtectionPolicy"));
    }
    let (name, attributes) = (present(fields, "Name")?, attributes(fields)?);
    wording::check_topic_type(is_fifo(&name), &attributes)?;
    actor.create_topic(&name, region, &attributes, tags.set.clone()).await
}

async fn topic_attributes(actor: &Actor<'_>, name: &str) -> Result<Attributes, Error> {
    let topic = actor.topic(Need::Any, name).await?;
    let mut shown = topic.shown(actor.shared.reports_encryption());
    let counts = actor.shared.sns().catalog().counts(&topic.key);
    for (kind, count) in ["Confirmed", "Pending", "Deleted"].into_iter().zip(counts) {
        shown.insert(format!("Subscriptions{kind}"), count.to_string());
    }
    if let Some(ms) = topic.archive_beginning_ms(actor.shared.env.now_s()) {
        shown.insert("BeginningArchiveTime".to_owned(), isthmus_notify::timestamp(ms));
    }
    Ok(shown)
}

fn add_permission(topic: &Topic, fields: Fields<'_, '_>) -> Result<Topic, Error> {
    let accounts = fields.within("AWSAccountId").texts(Names::MEMBERS)?;
    let actions = fields.within("ActionName").texts(Names::MEMBERS)?;
    if accounts.is_empty() || !accounts.iter().all(|account| is_account(account)) {
        return Err(invalid("AWSAccountId Reason: an account has 12 digits"));
    }
    if actions.is_empty() || !actions.iter().all(|a| ACTIONS.contains(&&**a) || a == "Receive") {
        return Err(invalid("Policy statement action out of service scope!"));
    }
    let principals = accounts.iter().map(|account| format!("arn:aws:iam::{account}:root"));
    let statement = json!({
        "Sid": fields.required("Label")?,
        "Effect": "Allow",
        "Principal": { "AWS": policy::one_or_all(principals) },
        "Action": policy::one_or_all(actions.iter().map(|action| format!("SNS:{action}"))),
        "Resource": topic.arn,
    });
    let text = policy::add_statement(&topic.policy_text(), statement);
    topic.with(&[(POLICY.into(), text.ok_or_else(|| invalid("Statement already exists"))?)].into())
}

fn remove_permission(topic: &Topic, fields: Fields<'_, '_>) -> Result<Topic, Error> {
    let text = policy::remove_statement(&topic.policy_text(), &fields.required("Label")?);
    topic.with(&text.map(|text| (POLICY.to_owned(), text)).into_iter().collect())
}

async fn subscribe(actor: &Actor<'_>, name: &str, fields: Fields<'_, '_>) -> Result<String, Error> {
    let (protocol, attributes) = (fields.required("Protocol")?, attributes(fields)?);
    let protocol = wording::protocol(&protocol, &attributes)?;
    for (name, value) in &attributes {
        wording::check_attribute(name, value).map_err(among_attributes)?;
    }
    let (endpoint, wants_arn) =
        (fields.required("Endpoint")?, is_set(fields, "ReturnSubscriptionArn")?);
    let made = actor.subscribe(name, protocol, &endpoint, &attributes).await?;
    Ok(if wants_arn || made.state.is_active() { made.arn } else { "pending confirmation".into() })
}

/// The token is the permission, as it is in a link. Only turning the link off needs more.
async fn confirm(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<String, Error> {
    let mut state = State::Confirmed;
    if is_set(fields, "AuthenticateOnUnsubscribe")? {
        let arn = fields.required("TopicArn")?;
        let arn = Arn::parse(&arn, "TopicArn")?;
        Actor::of_call(call, Some(arn.account)).await?.0.topic(Need::Read, arn.topic).await?;
        state = State::Authenticated;
    }
    links::confirm(&call.connection.shared, fields, state).await
}

/// A page of what the actor may see. `next` gives the item that follows a key, with its own key.
async fn page<T>(
    actor: &Actor<'_>,
    mut last: SettingKey,
    fields: Fields<'_, '_>,
    answer: &mut Answer,
    next: impl Fn(SettingKey) -> Option<(SettingKey, T)>,
) -> Result<Vec<T>, Error> {
    if let Some(token) = fields.text("NextToken")?.filter(|token| !token.is_empty()) {
        let name = page_token::decode(&token).and_then(|name| String::from_utf8(name).ok());
        last.name = name.ok_or_else(|| invalid("NextToken"))?.into();
    }
    let (mut access, mut items, mut shown) = (actor.access().await?, Vec::new(), Arc::from(""));
    while let Some((key, item)) = next(last) {
        let topic = key.name.split(':').next().unwrap_or_default();
        if Need::Any.check(&mut *access, topic).await.is_ok() {
            if items.len() == PAGE {
                answer.text("NextToken", &page_token::encode(&*shown));
                break;
            }
            items.push(item);
            shown = Arc::clone(&key.name);
        }
        last = key;
        tokio::task::consume_budget().await;
    }
    Ok(items)
}

async fn list_topics(
    actor: &Actor<'_>,
    fields: Fields<'_, '_>,
    out: &mut Answer,
) -> Result<(), Error> {
    actor.check_policies("*", None, &[]).await?;
    let next = |key| {
        let catalog = actor.shared.sns().catalog();
        after(&catalog.topics, key).next().map(|topic| (topic.key.clone(), Arc::clone(topic)))
    };
    let topics = page(actor, Topic::key(&actor.vhost, ""), fields, out, next).await?;
    out.objects(Names("Topics", "member"), topics, |out, topic| out.text("TopicArn", &topic.arn));
    Ok(())
}

async fn list_subscriptions(
    actor: &Actor<'_>,
    topic: Option<&str>,
    fields: Fields<'_, '_>,
    out: &mut Answer,
) -> Result<(), Error> {
    let prefix = match topic {
        Some(name) => actor.topic(Need::Any, name).await.map(|_| format!("{name}:"))?,
        None => actor.check_policies("*", None, &[]).await.map(|()| String::new())?,
    };
    let next = |key| {
        let catalog = actor.shared.sns().catalog();
        let found = after(&catalog.subscriptions, key).find(|s| s.state != State::Unsubscribed)?;
        found.key.name.starts_with(&prefix).then(|| (found.key.clone(), Arc::clone(found)))
    };
    let first = SettingKey::of_vhost(SettingKind::Subscription, &actor.vhost, &prefix);
    let subscriptions = page(actor, first, fields, out, next).await?;
    out.objects(Names("Subscriptions", "member"), subscriptions, |out, one| {
        let arn = if one.state.is_active() { &one.arn } else { "PendingConfirmation" };
        out.text("SubscriptionArn", arn);
        out.text("Owner", &actor.account);
        out.text("Protocol", one.protocol.name());
        out.text("Endpoint", &actor.shown_endpoint(&one));
        out.text("TopicArn", one.topic_arn());
    });
    Ok(())
}
