//! What emulators do not produce: pages, refusals, and policies that Isthmus reads differently.

use std::collections::HashMap;

use isthmus_migrate::aws::{self, Client, Options, Service};
use isthmus_migrate::{Error, Outcome, Plan};
use serde_json::{Value, json};

/// Has the queues `a` and `b` on two pages, and no topics.
struct Account {
    policy: Value,
    /// Actions, with the error code of each.
    refused: &'static [(&'static str, &'static str)],
}

impl Client for Account {
    fn post(&self, _: Service, form: String) -> Result<(u16, String), String> {
        let form: HashMap<_, _> = url::form_urlencoded::parse(form.as_bytes()).collect();
        let action = &*form["Action"];
        if let Some((_, code)) = self.refused.iter().find(|(refused, _)| *refused == action) {
            return Ok((400, format!("<ErrorResponse><Code>{code}</Code></ErrorResponse>")));
        }
        let attribute = |(name, value): (&str, String)| {
            format!("<Attribute><Name>{name}</Name><Value>{value}</Value></Attribute>")
        };
        let result = match (action, form.get("NextToken")) {
            ("ListQueues", None) => "<QueueUrl>a</QueueUrl><NextToken>+/=</NextToken>".to_owned(),
            ("ListQueues", Some(token)) if token == "+/=" => "<QueueUrl>b</QueueUrl>".to_owned(),
            ("GetQueueAttributes", _) => [
                ("QueueArn", format!("arn:aws:sqs:eu-west-1:123456789012:{}", form["QueueUrl"])),
                (
                    "Policy",
                    json!({ "Version": "2012-10-17", "Statement": [self.policy] }).to_string(),
                ),
                ("Novelty", "1".to_owned()),
            ]
            .map(attribute)
            .concat(),
            _ => String::new(),
        };
        Ok((200, format!("<{action}Response>{result}</{action}Response>")))
    }
}

fn plan(condition: &Value, refused: &'static [(&str, &str)]) -> Result<Plan, Error> {
    let policy = json!({
        "Effect": "Allow", "Principal": "*", "Action": "sqs:*", "Resource": "*", "Condition": condition,
    });
    let options = Options { region: "eu-west-1", external_subscriptions: false };
    aws::plan(&Account { policy, refused }, &options)
}

fn statement(plan: &Plan) -> Value {
    let text = plan.definitions["queues"][0]["attributes"]["Policy"].as_str().expect("a policy");
    serde_json::from_str::<Value>(text).expect("JSON")["Statement"][0].take()
}

fn detail<'p>(plan: &'p Plan, outcome: Outcome, subject: &str) -> &'p str {
    let found = plan.items.iter().find(|item| item.outcome == outcome && item.subject == subject);
    &found.unwrap_or_else(|| panic!("no {subject} in {:#?}", plan.items)).detail
}

fn secure() -> Value {
    json!({ "Bool": { "aws:SecureTransport": "true" } })
}

#[test]
fn all_pages_are_read_and_unknown_attributes_reported() {
    let plan = plan(&secure(), &[]).expect("a plan");
    assert_eq!(plan.definitions["queues"][1]["name"], "b");
    assert!(detail(&plan, Outcome::Unsupported, "Novelty of queue b").contains("no such"));
    assert_eq!(statement(&plan)["Condition"], secure());
}

#[test]
fn refusals_are_items_unless_nothing_can_be_listed() {
    let refused = &[("GetQueueAttributes", "AccessDenied"), ("ListTopics", "Throttling")];
    let partial = plan(&secure(), refused).expect("a plan");
    assert!(detail(&partial, Outcome::Manual, "queue a").contains("allow sqs:GetQueueAttributes"));
    assert!(detail(&partial, Outcome::Manual, "all topics").contains("throttling"));
    assert!(partial.definitions.is_empty(), "a queue must not be created without its policy");
    let refused = &[("ListQueues", "InvalidClientTokenId"), ("ListTopics", "InvalidClientTokenId")];
    assert!(plan(&secure(), refused).expect_err("no plan").what.contains("credentials"));
}

#[test]
fn arns_match_what_they_matched_at_aws() {
    for (given, expected) in [
        ("arn:aws:sns:eu-west-1:123456789012:t", None),
        ("arn:aws:sns:eu-*:123456789012:t", None),
        ("arn:aws:sns:us-*:123456789012:*", Some("arn:aws:sns:us-*:123456789012:* (other region)")),
        ("arn:aws:iam::123456789012:user/team/app", Some("arn:aws:iam::123456789012:user/app")),
    ] {
        let plan = plan(&json!({ "ArnLike": { "aws:SourceArn": given } }), &[]).expect("a plan");
        let arn = &statement(&plan)["Condition"]["ArnLike"]["aws:SourceArn"];
        assert_eq!(arn, expected.unwrap_or(given));
    }
}

#[test]
fn a_policy_that_cannot_be_enforced_denies_everything() {
    for condition in [
        json!({ "StringEquals": { "aws:Novelty": "1" } }),
        json!({ "ArnNotLike": { "aws:PrincipalArn": "arn:aws:iam::123456789012:role/guests/*" } }),
        json!({ "StringNotEquals": { "aws:ResourceTag/secret": "yes" } }),
    ] {
        let plan = plan(&condition, &[("ListQueueTags", "AccessDenied")]).expect("a plan");
        assert_eq!(statement(&plan)["Effect"], "Deny", "{condition}");
        assert!(detail(&plan, Outcome::Manual, "policy of queue a").contains("denies everything"));
    }
}
