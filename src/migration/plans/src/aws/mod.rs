//! An AWS account's queues and topics in one region. Only `List…` and `Get…` operations are called.

mod policy;
mod query;
pub(crate) mod queue;
mod queues;
mod subscriptions;
mod topics;

use std::collections::BTreeMap;

pub use self::query::{Client, Service};
use self::query::{Failure, Reply};
use crate::{Error, Origin, Outcome, Plan};

/// The virtual host that the account becomes.
pub(crate) const VHOST: &str = "/";

/// Attributes or tags.
pub(crate) type Texts = BTreeMap<String, String>;

/// What to plan.
pub struct Options<'a> {
    /// Such as `eu-west-1`.
    pub region: &'a str,
    /// Whether to import subscriptions that deliver to anything but the account's queues.
    pub external_subscriptions: bool,
}

/// Plans the account that `client` has credentials for.
pub fn plan(client: &dyn Client, options: &Options<'_>) -> Result<Plan, Error> {
    let origin = Origin::whole(format!("aws://{}", options.region));
    let plan = Plan { product: "Amazon SQS and SNS".to_owned(), ..Plan::default() };
    let mut account = Account { client, options, origin, plan, id: None, queues: BTreeMap::new() };
    match (queues::list(client), topics::list(client)) {
        (Err(failure), Err(_)) => return Err(account.error("sqs:ListQueues", &failure)),
        (urls, arns) => {
            let urls = account.take("all queues", "sqs:ListQueues", urls)?;
            queues::plan(&mut account, &urls.unwrap_or_default())?;
            let arns = account.take("all topics", "sns:ListTopics", arns)?;
            topics::plan(&mut account, &arns.unwrap_or_default())?;
        }
    }
    Ok(account.finish())
}

/// The default account of LocalStack and ElasticMQ, which accept any access key.
const EMULATOR_ACCOUNT: &str = "000000000000";

/// A plan under way.
struct Account<'a> {
    client: &'a dyn Client,
    options: &'a Options<'a>,
    origin: Origin,
    plan: Plan,
    /// Known from the first ARN.
    id: Option<String>,
    /// The ARNs of the planned queues, and whether each has a policy.
    queues: BTreeMap<String, bool>,
}

impl Account<'_> {
    fn note(&mut self, outcome: Outcome, subject: impl Into<String>, detail: impl Into<String>) {
        self.plan.note(outcome, self.origin.clone(), subject, detail);
    }

    fn error(&self, action: &str, failure: &Failure) -> Error {
        Error::new(self.origin.clone(), failure.advice(action))
    }

    /// The result of a call. A refusal becomes an item, and only a lost connection ends the plan.
    fn take<T>(
        &mut self,
        subject: &str,
        action: &str,
        reply: Reply<T>,
    ) -> Result<Option<T>, Error> {
        match reply {
            Ok(value) => Ok(Some(value)),
            Err(failure @ Failure::NoResponse(_)) => Err(self.error(action, &failure)),
            Err(failure) => {
                let detail = format!("not planned: {}", failure.advice(action));
                self.note(Outcome::Manual, subject, detail);
                Ok(None)
            }
        }
    }

    fn learn_id(&mut self, arn: &str) {
        self.id = self.id.take().or_else(|| arn.split(':').nth(4).map(str::to_owned));
    }

    fn note_key(&mut self, subject: &str) {
        let detail = "Isthmus never calls KMS with this key, so its key policy restricts nobody; \
                      set a master key to encrypt all data at rest (docs/guides/encryption.md)";
        self.note(Outcome::Manual, format!("KMS key of {subject}"), detail);
    }

    fn finish(mut self) -> Plan {
        let Some(id) = self.id.take() else {
            let detail = "found no queues or topics; check the region and the credentials' account";
            self.note(Outcome::Changed, format!("region {}", self.options.region), detail);
            return self.plan;
        };
        self.plan.product += &format!(", account {id}");
        self.plan.set("aws.accounts", vec![format!("{id}={VHOST}")]);
        // With guest, the key `test` would have full access, as it has only at an emulator.
        if id != EMULATOR_ACCOUNT {
            self.plan.set("auth.guest", false);
        }
        let detail = "aws.accounts keeps the number, so ARNs stay the same. Queue URLs get the \
                      broker's address";
        self.note(Outcome::Changed, format!("account {id}"), detail);
        let detail = "not read. Create a user and an access key for each application, and add its \
                      identity policies; without one, only its permissions restrict a user \
                      (docs/guides/migrate-aws.md)";
        self.note(Outcome::Manual, "IAM users, roles and their policies", detail);
        let detail = "not read, and they stay with the queues at AWS; see docs/guides/lambda.md and \
                      docs/guides/autoscaling.md";
        self.note(Outcome::Changed, "Lambda triggers and CloudWatch alarms", detail);
        self.plan
    }
}

/// The name at the end of an ARN or a queue URL.
fn name_of(address: &str) -> &str {
    address.rsplit([':', '/']).next().unwrap_or(address)
}

/// The names of `attributes`, for the item of the object that keeps them.
fn kept(attributes: &Texts, tags: &Texts) -> String {
    let names = attributes.keys().map(String::as_str).chain((!tags.is_empty()).then_some("tags"));
    match names.collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => "imported".to_owned(),
        names => format!("imported with {names}"),
    }
}
