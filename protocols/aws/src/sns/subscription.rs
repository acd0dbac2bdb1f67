//! A subscription and its attributes.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::Environment;
use isthmus_filter_policy::{FilterPolicy, Scope};
use isthmus_model::{Creator, LeaseChange, Sequence, SettingKey, SettingKind, Table};
use isthmus_notify::DeliveryPolicy;
use parking_lot::Mutex;

use super::attributes::{self, Attributes, flag};
use super::delivery::kept::Kept;
use super::replay::{self, Period};
use super::topic::Topic;
use super::{invalid, new_id};
use crate::common::address::Address;
use crate::common::creator;
use crate::common::error::{Code, Error};

pub(super) const FILTER_POLICY: &str = "FilterPolicy";
pub(super) const FILTER_SCOPE: &str = "FilterPolicyScope";
pub(super) const REDRIVE: &str = "RedrivePolicy";
pub(super) const ROLE: &str = "SubscriptionRoleArn";
const RAW: &str = "RawMessageDelivery";

/// How long a subscription waits for its confirmation: two days.
const UNCONFIRMED_S: i64 = 2 * 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Protocol {
    Sqs,
    Http,
    Https,
    Email,
    EmailJson,
    Lambda,
    Firehose,
    Sms,
    Application,
}

impl Protocol {
    pub(super) const ALL: [Protocol; 9] = [
        Self::Sqs,
        Self::Http,
        Self::Https,
        Self::Email,
        Self::EmailJson,
        Self::Lambda,
        Self::Firehose,
        Self::Sms,
        Self::Application,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Protocol::Sqs => "sqs",
            Protocol::Http => "http",
            Protocol::Https => "https",
            Protocol::Email => "email",
            Protocol::EmailJson => "email-json",
            Protocol::Lambda => "lambda",
            Protocol::Firehose => "firehose",
            Protocol::Sms => "sms",
            Protocol::Application => "application",
        }
    }

    pub(super) fn parse(name: &str) -> Result<Protocol, Error> {
        let found = Protocol::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            let all = Protocol::ALL.map(Protocol::name).join(", ");
            invalid(format!(
                "Protocol Reason: this broker does not support {name}; use one of {all}"
            ))
        })
    }

    /// Whether the endpoint is in this broker.
    pub(super) fn is_local(self) -> bool {
        matches!(self, Protocol::Sqs | Protocol::Firehose)
    }

    pub(super) fn is_web_hook(self) -> bool {
        matches!(self, Protocol::Http | Protocol::Https)
    }

    pub(super) fn is_mail(self) -> bool {
        matches!(self, Protocol::Email | Protocol::EmailJson)
    }

    pub(super) fn is_mobile(self) -> bool {
        matches!(self, Protocol::Sms | Protocol::Application)
    }

    /// Whether the endpoint must agree. For the others, the subscriber's permissions decide.
    pub(super) fn needs_confirmation(self) -> bool {
        self.is_web_hook() || self.is_mail()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The endpoint has not agreed yet.
    Pending,
    /// It gets messages, and its link can end it.
    Confirmed,
    /// It gets messages, and only a signed request can end it.
    Authenticated,
    /// Its link has ended it. It is kept for two days, in which the endpoint can restore it.
    Unsubscribed,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            State::Pending => "pending",
            State::Confirmed => "confirmed",
            State::Authenticated => "authenticated",
            State::Unsubscribed => "unsubscribed",
        }
    }

    pub(super) fn from_name(name: &str) -> Option<State> {
        let all = [State::Pending, State::Confirmed, State::Authenticated, State::Unsubscribed];
        all.into_iter().find(|state| state.name() == name)
    }

    /// Whether the subscription gets messages.
    pub(super) fn is_active(self) -> bool {
        matches!(self, State::Confirmed | State::Authenticated)
    }
}

/// How deliveries went on this node. The counts are those of the outbox.
#[derive(Debug, Default)]
pub(super) struct Status {
    /// Whether the binding leads straight to the subscribed queue.
    pub(super) direct: bool,
    /// Whether it is known to have no outbox.
    pub(super) lacks_outbox: bool,
    /// The leases of messages that wait for a retry. They are cut short when the subscription ends.
    pub(super) retries: BTreeMap<Sequence, LeaseChange>,
    pub(super) delivered: u64,
    pub(super) failed_attempts: u64,
    pub(super) dead_lettered: u64,
    /// The record of losses also has those of earlier leaders, but may lag or have no row for them.
    pub(super) dropped: u64,
    /// Why the last attempt failed, until one succeeds.
    pub(super) last_error: Option<String>,
    /// Why no attempt can succeed at present.
    pub(super) blocked: Option<String>,
    /// Set while its messages are kept, because the subscriber may not read the topic.
    pub(super) kept: Option<Kept>,
    /// When a failure was last logged, in seconds since 1970.
    pub(super) logged_s: i64,
}

impl Status {
    pub(super) fn is_kept(&self) -> bool {
        self.blocked.is_some() && self.kept.is_some()
    }

    pub(super) fn problem(&self) -> Option<&str> {
        self.blocked.as_deref().or(self.last_error.as_deref())
    }
}

pub(super) fn no_subscription() -> Error {
    Error::new(Code::NOT_FOUND, "Subscription does not exist")
}

#[derive(Clone)]
pub(super) struct Subscription {
    /// Its name is `TOPIC:ID`.
    pub(super) key: SettingKey,
    pub(super) arn: String,
    pub(super) protocol: Protocol,
    pub(super) endpoint: String,
    /// Whose permissions its deliveries need: the text of a [`Subscriber`](crate::common::access::Subscriber).
    pub(super) subscriber: String,
    pub(super) creator: Creator,
    pub(super) state: State,
    /// When it got that state, in seconds since 1970.
    pub(super) since_s: i64,
    /// What proves in links that somebody gets the endpoint's messages.
    pub(super) secret: String,
    pub(super) attributes: Attributes,
    /// Tells the replay of its `ReplayPolicy` from earlier ones; empty without a policy.
    pub(super) replay_id: String,
    /// When it was deleted, in seconds since 1970, if only [its outbox is left](super::ended).
    pub(super) ended_s: Option<i64>,
    pub(super) status: Arc<Mutex<Status>>,
}

impl Subscription {
    pub(super) fn key(vhost: &str, topic: &str, id: &str) -> SettingKey {
        SettingKey::of_vhost(SettingKind::Subscription, vhost, &format!("{topic}:{id}"))
    }

    /// A subscription without attributes.
    pub(super) fn new(
        env: &Environment,
        topic: &Topic,
        id: &str,
        protocol: Protocol,
        endpoint: &str,
        subscriber: String,
    ) -> Subscription {
        Subscription {
            key: Subscription::key(&topic.key.vhost, &topic.key.name, id),
            arn: format!("{}:{id}", topic.arn),
            protocol,
            endpoint: endpoint.to_owned(),
            subscriber,
            creator: Creator::Unknown,
            state: if protocol.needs_confirmation() {
                State::Pending
            } else {
                State::Authenticated
            },
            since_s: env.now_s(),
            secret: new_id(env),
            attributes: Attributes::new(),
            replay_id: String::new(),
            ended_s: None,
            status: Arc::default(),
        }
    }

    pub(super) fn read(key: &SettingKey, table: &Table) -> Option<Subscription> {
        let text = |name| table.get(name)?.as_str();
        Some(Subscription {
            key: key.clone(),
            arn: text("arn")?.to_owned(),
            protocol: Protocol::parse(text("protocol")?).ok()?,
            endpoint: text("endpoint")?.to_owned(),
            subscriber: text("subscriber")?.to_owned(),
            creator: creator::read(table),
            state: State::from_name(text("state")?)?,
            since_s: text("since_s")?.parse().ok()?,
            secret: text("secret")?.to_owned(),
            attributes: attributes::from_table(table, "attributes")?,
            replay_id: text(replay::ID).unwrap_or_default().to_owned(),
            ended_s: None,
            status: Arc::default(),
        })
    }

    pub(super) fn table(&self) -> Table {
        let since_s = self.since_s.to_string();
        let mut texts = vec![
            ("arn", &*self.arn),
            ("protocol", self.protocol.name()),
            ("endpoint", &self.endpoint),
            ("subscriber", &self.subscriber),
            ("state", self.state.name()),
            ("since_s", &since_s),
            ("secret", &self.secret),
        ];
        texts.extend(creator::field(self.creator));
        texts.extend((!self.replay_id.is_empty()).then_some((replay::ID, &*self.replay_id)));
        attributes::to_table(&texts, &[("attributes", &self.attributes)])
    }

    pub(super) fn topic(&self) -> &str {
        self.key.name.split(':').next().unwrap_or_default()
    }

    pub(super) fn id(&self) -> &str {
        self.key.name.rsplit(':').next().unwrap_or_default()
    }

    pub(super) fn topic_arn(&self) -> &str {
        self.arn.rsplit_once(':').unwrap_or_default().0
    }

    /// The queue in which its messages wait, unless they go straight to the subscribed queue.
    pub(super) fn outbox(&self) -> String {
        isthmus_model::internal::sns_outbox(self.id())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.attributes.get(name).map(String::as_str)
    }

    pub(super) fn is_raw(&self) -> bool {
        self.get(RAW).is_some()
    }

    pub(super) fn scope(&self) -> Scope {
        self.get(FILTER_SCOPE).and_then(Scope::from_name).unwrap_or_default()
    }

    pub(super) fn filter(&self) -> Result<Option<FilterPolicy>, Error> {
        let policy = self.get(FILTER_POLICY).map(|text| FilterPolicy::parse(text, self.scope()));
        policy.transpose().map_err(invalid)
    }

    /// The policy in effect, if it is a web hook.
    pub(super) fn delivery(&self, topic: &Topic) -> Option<DeliveryPolicy> {
        self.protocol.is_web_hook().then(|| {
            let own = self.get("DeliveryPolicy").map(DeliveryPolicy::of_subscription);
            own.and_then(Result::ok).unwrap_or_default().under(&topic.delivery)
        })
    }

    /// The ARN of its dead-letter queue.
    pub(super) fn dead_letter_queue(&self) -> Option<String> {
        dead_letter_target(self.get(REDRIVE)?).ok()
    }

    /// Whether it has waited for a confirmation for too long.
    pub(super) fn has_expired(&self, now_s: i64) -> bool {
        !self.state.is_active() && now_s - self.since_s > UNCONFIRMED_S
    }

    /// The subscription in another state, from now on.
    pub(super) fn in_state(&self, state: State, now_s: i64) -> Subscription {
        Subscription { state, since_s: now_s, ..self.clone() }
    }

    /// The subscription with other attributes.
    pub(super) fn with(&self, changes: &Attributes) -> Result<Subscription, Error> {
        let attributes = attributes::changed(&self.attributes, changes, &|n, v| self.check(n, v))?;
        let mut changed = Subscription { attributes, ..self.clone() };
        // Whether a policy is valid depends on the scope, and either may have changed.
        if changed.filter()?.is_some_and(|policy| policy.is_empty()) {
            changed.attributes.remove(FILTER_POLICY);
        }
        Ok(changed)
    }

    fn check(&self, name: &str, value: &str) -> Result<String, Error> {
        let checked = match name {
            RAW => {
                let flag = flag(name, value)?;
                if flag.is_empty() || self.protocol.is_local() || self.protocol.is_web_hook() {
                    return Ok(flag);
                }
                let protocol = self.protocol.name();
                Err(format!(
                    "Delivery protocol [{protocol}] does not support raw message delivery."
                ))
            }
            FILTER_SCOPE if value == Scope::default().name() => return Ok(String::new()),
            FILTER_SCOPE | REDRIVE | "DeliveryPolicy" | replay::POLICY | ROLE
                if matches!(value, "" | "{}") =>
            {
                return Ok(String::new());
            }
            FILTER_POLICY => Ok(()),
            FILTER_SCOPE => Scope::from_name(value).map(drop).ok_or_else(|| {
                format!(
                    "Invalid value [{value}]. Please use either MessageBody or MessageAttributes"
                )
            }),
            REDRIVE => dead_letter_target(value).map(drop),
            "DeliveryPolicy" => DeliveryPolicy::of_subscription(value).map(drop),
            replay::POLICY => Period::parse(value).map(drop),
            ROLE if self.protocol != Protocol::Firehose => {
                Err("only the protocol firehose has one".into())
            }
            ROLE if is_role(value) => Ok(()),
            ROLE => Err("must be the ARN of an IAM role".into()),
            _ => return Err(invalid(format!("Unknown attribute {name}"))),
        };
        checked.map(|()| value.to_owned()).map_err(|why| invalid(format!("{name}: {why}")))
    }

    /// What GetSubscriptionAttributes answers.
    pub(super) fn shown(&self, topic: &Topic) -> Attributes {
        let mut shown = vec![
            ("SubscriptionArn", self.arn.clone()),
            ("TopicArn", topic.arn.clone()),
            ("Owner", topic.account().to_owned()),
            ("Protocol", self.protocol.name().to_owned()),
            ("Endpoint", self.endpoint.clone()),
            ("PendingConfirmation", (self.state == State::Pending).to_string()),
            ("ConfirmationWasAuthenticated", (self.state == State::Authenticated).to_string()),
            (RAW, self.is_raw().to_string()),
        ];
        let delivery = self.delivery(topic).map(|policy| policy.shown_for_subscription());
        shown.extend(delivery.map(|text| ("EffectiveDeliveryPolicy", text)));
        shown.extend(self.get(FILTER_POLICY).map(|_| (FILTER_SCOPE, self.scope().name().into())));
        let own = self.get("DeliveryPolicy").and_then(DeliveryPolicy::normalized_for_subscription);
        shown.extend(own.map(|text| ("DeliveryPolicy", text)));
        // These two are shown as above, or not at all.
        let set = self.attributes.clone().into_iter();
        let set = set.filter(|(name, _)| name != FILTER_SCOPE && name != "DeliveryPolicy");
        shown.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(set).collect()
    }
}

/// The account and the name in a queue's ARN.
pub(super) fn queue_of(arn: &str) -> Option<(&str, &str)> {
    Address::of_arn(arn).filter(|address| address.name.len() <= 255 && arn.len() <= 512)?;
    arn.splitn(5, ':').last()?.split_once(':')
}

fn is_role(arn: &str) -> bool {
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    matches!(parts[..], ["arn", _, "iam", "", _, name] if name.starts_with("role/"))
        && arn.len() <= 2_048
        && arn.bytes().all(|byte| byte.is_ascii_graphic())
}

fn dead_letter_target(policy: &str) -> Result<String, String> {
    let policy: serde_json::Value =
        serde_json::from_str(policy).map_err(|error| format!("failed to parse JSON. {error}"))?;
    let arn = policy["deadLetterTargetArn"].as_str().filter(|arn| queue_of(arn).is_some());
    Ok(arn.ok_or("deadLetterTargetArn is an invalid arn")?.to_owned())
}
