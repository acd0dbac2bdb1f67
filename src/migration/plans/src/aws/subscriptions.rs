//! The subscriptions of a topic.

use serde_json::json;
use url::Url;

use super::query::{self, Client, Reply, Service::Sns};
use super::topics::ATTRIBUTES;
use super::{Account, Texts, VHOST, kept, name_of};
use crate::{Error, Outcome};

/// The user whose permissions apply to deliveries. It has no password, and so cannot log in.
const SUBSCRIBER: &str = "sns-subscriber";

/// Attributes that are imported as they are.
const SETTINGS: [&str; 6] = [
    "DeliveryPolicy",
    "FilterPolicy",
    "FilterPolicyScope",
    "RawMessageDelivery",
    "RedrivePolicy",
    "SubscriptionRoleArn",
];

/// Attributes that cannot be set.
const STATE: [&str; 10] = [
    "ConfirmationWasAuthenticated",
    "EffectiveDeliveryPolicy",
    "Endpoint",
    "Owner",
    "PendingConfirmation",
    "Protocol",
    "ReplayStatus",
    "SubscriptionArn",
    "SubscriptionPrincipal",
    "TopicArn",
];

pub(super) struct Listed {
    /// A word such as `PendingConfirmation`, unless the subscription is active.
    arn: String,
    protocol: String,
    endpoint: String,
}

impl Listed {
    fn is_active(&self) -> bool {
        self.arn.starts_with("arn:")
    }

    /// Any part of a URL after its host may be a secret.
    fn shown(&self) -> String {
        match &*self.protocol {
            "http" | "https" => match Url::parse(&self.endpoint) {
                Ok(url) => url.origin().ascii_serialization(),
                Err(_) => self.protocol.clone(),
            },
            protocol => format!("{protocol} {}", self.endpoint),
        }
    }
}

pub(super) fn list(client: &dyn Client, topic: &str) -> Reply<Vec<Listed>> {
    let operation = (Sns, "ListSubscriptionsByTopic");
    query::list(client, operation, &[("TopicArn", topic)], "member", |member| {
        let [arn, protocol, endpoint] = ["SubscriptionArn", "Protocol", "Endpoint"]
            .map(|name| query::text(member, name).unwrap_or_default());
        Some(Listed { arn, protocol, endpoint })
    })
}

pub(super) fn plan(account: &mut Account<'_>, topic: &str, all: &[Listed]) -> Result<(), Error> {
    let client = account.client;
    let read = |listed: &Listed| {
        listed.is_active().then(|| {
            let parameters = [("SubscriptionArn", &*listed.arn)];
            query::call(client, (Sns, "GetSubscriptionAttributes"), &parameters, |root| {
                query::texts(root, ATTRIBUTES)
            })
        })
    };
    query::for_each(all, read, |listed, attributes| {
        let target = match account.queues.contains_key(&listed.endpoint) {
            true => format!("queue {}", name_of(&listed.endpoint)),
            false => listed.shown(),
        };
        let subject = format!("subscription {topic} -> {target}");
        let Some(attributes) = attributes else {
            let detail = "not imported: it is not confirmed, or has been deleted";
            account.note(Outcome::Changed, subject, detail);
            return Ok(());
        };
        if let Some(given) = account.take(&subject, "sns:GetSubscriptionAttributes", attributes)? {
            plan_subscription(account, &subject, topic, listed, given);
        }
        Ok(())
    })
}

fn plan_subscription(
    account: &mut Account<'_>,
    subject: &str,
    topic: &str,
    listed: &Listed,
    mut attributes: Texts,
) {
    // Lists mask the password of a URL.
    let endpoint = attributes.remove("Endpoint").unwrap_or_else(|| listed.endpoint.clone());
    let has_policy = account.queues.get(&endpoint).copied();
    if has_policy.is_none()
        && let Some(why) = obstacle(account, &listed.protocol, &endpoint)
    {
        return account.note(Outcome::Manual, subject, format!("not imported: {why}"));
    }
    attributes.retain(|name, value| {
        let (outcome, detail) = match (&**name, &**value) {
            // Defaults, which exports do not have.
            (_, "") | ("RawMessageDelivery", "false") => return false,
            ("FilterPolicyScope", "MessageAttributes") => return false,
            (name, _) if STATE.contains(&name) => return false,
            (name, _) if SETTINGS.contains(&name) => return true,
            ("ReplayPolicy", _) => (
                Outcome::Changed,
                "not imported: the archive starts empty, and the subscription gets new messages",
            ),
            _ => (Outcome::Unsupported, "Isthmus has no such attribute"),
        };
        account.note(outcome, format!("{name} of {subject}"), detail);
        false
    });
    let (outcome, detail) = match (has_policy, &*listed.protocol) {
        (Some(true), _) => (Outcome::Same, kept(&attributes, &Texts::new())),
        (Some(false), _) => (
            Outcome::Manual,
            "as at AWS, it delivers nothing until the queue has a policy that allows SNS to send. \
             Emulators deliver anyway; for that, remove aws.sns.require_queue_policy"
                .to_owned(),
        ),
        (None, "http" | "https" | "email" | "email-json") => (
            Outcome::Manual,
            "the import sends the endpoint a confirmation request, and deliveries begin when it \
             confirms. Set aws.url, and let a webhook accept Isthmus's signatures"
                .to_owned(),
        ),
        (None, _) => (
            Outcome::Manual,
            "it delivers from the import on, and needs the settings of its protocol \
             (docs/reference/sns.md)"
                .to_owned(),
        ),
    };
    account.note(outcome, subject, detail);
    if !account.plan.definitions.contains_key("subscriptions") {
        add_subscriber(account);
    }
    let subscription = json!({
        "vhost": VHOST,
        "topic": topic,
        "id": name_of(&listed.arn),
        "protocol": listed.protocol,
        "endpoint": endpoint,
        "account": account.id,
        "subscriber": { "user": SUBSCRIBER },
        "attributes": attributes,
    });
    account.plan.define("subscriptions", subscription);
}

/// Why a subscription that does not deliver to a planned queue is not imported.
fn obstacle(account: &Account<'_>, protocol: &str, endpoint: &str) -> Option<&'static str> {
    if protocol == "sqs" {
        Some(
            "the queue is in another account or region, or is missing from this plan. Subscribe a \
             local queue, and forward it with a bridge",
        )
    } else if endpoint.contains(":****@") {
        Some("SNS hides its password. Subscribe it with `isthmus topics subscribe`")
    } else if !account.options.external_subscriptions {
        Some("it would call an outside endpoint. Add --external-subscriptions when that is ready")
    } else {
        None
    }
}

fn add_subscriber(account: &mut Account<'_>) {
    account.plan.define("users", json!({ "name": SUBSCRIBER, "password_hash": "", "tags": [] }));
    let permission = json!({
        "vhost": VHOST, "user": SUBSCRIBER, "configure": "", "write": ".*", "read": r"^amq\.topic$",
    });
    account.plan.define("permissions", permission);
    account.plan.set("aws.sns.require_queue_policy", true);
    let detail = "a new user who owns the subscriptions, and cannot log in. With \
                  aws.sns.require_queue_policy, each queue's policy decides on deliveries, as at AWS";
    account.note(Outcome::Changed, format!("user {SUBSCRIBER}"), detail);
}
