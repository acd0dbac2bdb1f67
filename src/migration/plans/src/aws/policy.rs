//! Resource policies. A policy allows on Isthmus at most what it allows at AWS.

use std::collections::BTreeSet;

use isthmus_auth::iam::check_queue_policy;
use regex::Regex;
use serde_json::{Value, json};

use super::Account;
use crate::Outcome;

/// Condition keys that requests have only if the broker is configured for them, in lower case.
const CONFIGURED: [(&str, &str); 4] = [
    ("orgid", "aws.organization"),
    ("orgpaths", "aws.organization"),
    ("sourcevpc", "aws.vpc_endpoints"),
    ("vpcsourceip", "aws.vpc_endpoints"),
];

/// The policy to import for the queue or topic `owner`. One that cannot be enforced denies
/// everything: without its queue, a client would create one that has no policy.
pub(super) fn plan(account: &mut Account<'_>, owner: &str, text: &str, has_tags: bool) -> String {
    let subject = format!("policy of {owner}");
    let mut walk = Walk { region: account.options.region, has_tags, notes: BTreeSet::new() };
    match walk.policy(text) {
        Ok(policy) => {
            for (outcome, detail) in walk.notes {
                account.note(outcome, &subject, detail);
            }
            policy
        }
        Err(why) => {
            let detail = format!(
                "it denies everything until an administrator sets another (docs/guides/iam.md), \
                 because Isthmus cannot enforce it: {why}"
            );
            account.note(Outcome::Manual, subject, detail);
            let statement = json!({
                "Sid": "NotMigrated", "Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*",
            });
            json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
        }
    }
}

struct Walk<'a> {
    region: &'a str,
    /// Whether the owner's tags could be read.
    has_tags: bool,
    notes: BTreeSet<(Outcome, String)>,
}

impl Walk<'_> {
    fn policy(&mut self, text: &str) -> Result<String, String> {
        check_queue_policy(&text.into()).map_err(|error| error.to_string())?;
        let given: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let mut policy = given.clone();
        self.value("", &mut policy)?;
        // Unchanged text keeps tools such as Terraform from seeing a difference.
        Ok(if policy == given { text.to_owned() } else { policy.to_string() })
    }

    /// `key` is the name of the field that has `value`.
    fn value(&mut self, key: &str, value: &mut Value) -> Result<(), String> {
        match value {
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.value(key, item)),
            Value::Object(fields) => fields.iter_mut().try_for_each(|(key, value)| {
                self.key(&key.to_ascii_lowercase())?;
                self.value(key, value)
            }),
            Value::String(service) if key == "Service" && service != "sns.amazonaws.com" => {
                let detail = format!(
                    "{service} cannot send to Isthmus; let it send to a queue at AWS, and forward \
                     that with a bridge"
                );
                self.notes.insert((Outcome::Manual, detail));
                Ok(())
            }
            Value::String(text) => self.arn(text),
            _ => Ok(()),
        }
    }

    fn key(&mut self, key: &str) -> Result<(), String> {
        if !self.has_tags && key.starts_with("aws:resourcetag/") {
            return Err("it depends on tags that could not be read".to_owned());
        }
        for (_, setting) in CONFIGURED.iter().filter(|(part, _)| key.contains(part)) {
            let detail = format!("its conditions need {setting} (docs/guides/iam.md)");
            self.notes.insert((Outcome::Manual, detail));
        }
        Ok(())
    }

    /// Isthmus does not compare regions, and its users and roles have no path.
    fn arn(&mut self, text: &mut String) -> Result<(), String> {
        let parts: Vec<&str> = text.splitn(6, ':').collect();
        match parts[..] {
            ["arn", _, "sqs" | "sns", region, _, _] if !self.is_own(region) => {
                let detail = format!(
                    "its ARNs in {region} are marked, so that they do not match local queues and \
                     topics of the same name"
                );
                self.notes.insert((Outcome::Changed, detail));
                *text = format!("{text} (other region)");
            }
            ["arn", partition, "iam", "", account, resource] => {
                let segments: Vec<&str> = resource.split('/').collect();
                let [kind @ ("user" | "role"), _, .., name] = segments[..] else { return Ok(()) };
                if resource.contains(['*', '?', '$']) {
                    return Err(format!("users and roles have no path to match with {resource}"));
                }
                let detail = "it names users and roles without their path, as Isthmus does";
                self.notes.insert((Outcome::Changed, detail.to_owned()));
                *text = format!("arn:{partition}:iam::{account}:{kind}/{name}");
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether the region of an ARN, which may have wildcards or a variable, covers the planned one.
    fn is_own(&self, region: &str) -> bool {
        let pattern = regex::escape(region).replace(r"\*", ".*").replace(r"\?", ".");
        region == self.region
            || region.contains('$')
            || Regex::new(&format!("^{pattern}$")).is_ok_and(|regex| regex.is_match(self.region))
    }
}
