//! The two policies for dead letters: where they go, and whose a queue takes.

use serde_json::json;

use super::settings::{REDRIVE, REDRIVE_ALLOW, wrong};
use crate::common::address::Address;
use crate::common::error::Error;

/// Where messages go that were received too often.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Redrive {
    /// The queue's ARN, as it was given.
    pub(crate) arn: String,
    /// Its name.
    pub(crate) queue: String,
    /// Its account.
    pub(crate) account: String,
    /// How often a message is received.
    pub(crate) receives_max: i64,
}

impl Redrive {
    /// Reads a redrive policy.
    pub(crate) fn read(text: &str) -> Result<Redrive, Error> {
        let invalid = |reason: &str| Error::value(text, REDRIVE, reason);
        let Ok(serde_json::Value::Object(fields)) = serde_json::from_str(text) else {
            return Err(wrong(REDRIVE, "Redrive policy is not a valid JSON map."));
        };
        let field = |name: &str| {
            fields.get(name).ok_or_else(|| {
                invalid(&format!("Redrive policy does not contain mandatory attribute: {name}."))
            })
        };
        let (count, target) = (field("maxReceiveCount")?, field("deadLetterTargetArn")?);
        if fields.len() > 2 {
            return Err(invalid(
                "Only following attributes are supported: [deadLetterTargetArn, maxReceiveCount].",
            ));
        }
        let arn = target.as_str().unwrap_or_default();
        let address = Address::of_arn(arn);
        let (Some(queue), Some(account)) = (
            address.as_ref().map(|address| address.name.to_string()),
            address.as_ref().and_then(|address| address.account.as_deref()),
        ) else {
            return Err(invalid("Invalid value for deadLetterTargetArn."));
        };
        // Some clients write it as a text.
        let count = count.as_str().map_or_else(|| count.to_string(), str::to_owned);
        let receives_max = count.trim().parse().ok().filter(|count| (1..=1_000).contains(count));
        let receives_max = receives_max.ok_or_else(|| {
            invalid(&format!(
                "Invalid value for maxReceiveCount: {count}, valid values are from 1 to 1000 both \
                 inclusive."
            ))
            .explained(format!("the maximum receive count must be from 1 to 1000, not {count}"))
        })?;
        Ok(Redrive { arn: arn.to_owned(), queue, account: account.to_owned(), receives_max })
    }

    /// It as SQS shows it.
    pub(crate) fn text(&self) -> String {
        json!({ "deadLetterTargetArn": self.arn, "maxReceiveCount": self.receives_max }).to_string()
    }
}

/// Which queues may send their dead letters to a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RedriveAllow {
    All,
    None,
    /// Those with these ARNs.
    Queues(Vec<String>),
}

impl RedriveAllow {
    pub(crate) fn read(text: &str) -> Result<RedriveAllow, Error> {
        let invalid = |reason: &str| Error::value(text, REDRIVE_ALLOW, reason);
        let Ok(serde_json::Value::Object(fields)) = serde_json::from_str(text) else {
            return Err(invalid("It must be a JSON object."));
        };
        let arns = fields.get("sourceQueueArns").and_then(|arns| arns.as_array());
        let arns = arns.map(|arns| {
            arns.iter().filter_map(|arn| arn.as_str().map(str::to_owned)).collect::<Vec<_>>()
        });
        match (fields.get("redrivePermission").and_then(|word| word.as_str()), arns) {
            (Some("allowAll"), None) => Ok(RedriveAllow::All),
            (Some("denyAll"), None) => Ok(RedriveAllow::None),
            (Some("byQueue"), Some(arns)) if (1..=10).contains(&arns.len()) => {
                Ok(RedriveAllow::Queues(arns))
            }
            (Some("byQueue"), _) => Err(invalid("sourceQueueArns must have 1 to 10 ARNs.")
                .explained("the redrive allow policy must name 1 to 10 source queues")),
            (Some("allowAll" | "denyAll"), Some(_)) => {
                Err(invalid("sourceQueueArns goes with the redrivePermission byQueue only."))
            }
            _ => Err(invalid("redrivePermission must be allowAll, denyAll or byQueue.")),
        }
    }

    pub(crate) fn allows(&self, source: &str) -> bool {
        match self {
            RedriveAllow::All => true,
            RedriveAllow::None => false,
            // The region of a request is in every ARN, and means nothing here.
            RedriveAllow::Queues(arns) => {
                let source = Address::of_arn(source);
                source.is_some() && arns.iter().any(|arn| Address::of_arn(arn) == source)
            }
        }
    }
}
