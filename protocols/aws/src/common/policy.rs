//! Editing the policies of queues and topics: AddPermission and RemovePermission.

use std::borrow::Cow;

use isthmus_iam::{Kind, Policy};
use serde_json::{Map, Value, json};

use crate::common::error::{Code, Error};
use crate::common::queue::settings::{POLICY, wrong};

/// Operations that a permission may name.
pub(crate) const ACTIONS: [&str; 9] = [
    "*",
    "SendMessage",
    "ReceiveMessage",
    "DeleteMessage",
    "ChangeMessageVisibility",
    "GetQueueAttributes",
    "GetQueueUrl",
    "ListDeadLetterSourceQueues",
    "PurgeQueue",
];

/// Actions of one permission at the most.
const ACTIONS_MAX: usize = 7;

/// Checks a policy that is to be set.
///
/// # Errors
/// If it is none, or says what is not enforced.
pub(crate) fn check(text: &str) -> Result<(), Error> {
    let read = Policy::parse(text, Kind::Resource);
    read.map(drop).map_err(|error| wrong(POLICY, &format!("{error}.")))
}

/// Adds a permission to the policy of the queue `arn`, which may have none yet.
///
/// # Errors
/// If there is one with this label, or it makes no sense.
pub(crate) fn add(
    policy: Option<&str>,
    arn: &str,
    label: &str,
    accounts: &[Cow<'_, str>],
    actions: &[Cow<'_, str>],
) -> Result<String, Error> {
    if accounts.is_empty() {
        return Err(Error::missing("AWSAccountIds"));
    }
    if actions.is_empty() {
        return Err(Error::missing("Actions"));
    }
    if !crate::common::batch::is_id(label) {
        let reason = "Must be 1 to 80 alphanumeric characters, hyphens or underscores.";
        return Err(Error::value(label, "Label", reason));
    }
    if actions.len() > ACTIONS_MAX {
        let text =
            format!("{} Actions were found, maximum allowed is {ACTIONS_MAX}.", actions.len());
        return Err(Error::new(Code::OverLimit, text));
    }
    if let Some(other) = actions.iter().find(|action| !ACTIONS.contains(&&***action)) {
        let reason = "Only the queue owner is allowed to invoke this action.";
        return Err(Error::new(
            Code::InvalidParameterValue,
            format!("Value SQS:{other} for parameter ActionName is invalid. Reason: {reason}"),
        ));
    }
    if let Some(other) =
        accounts.iter().find(|account| !crate::common::address::is_account(account))
    {
        let text = format!(
            "Value [{other}] for parameter PrincipalId is invalid. Reason: Unable to verify."
        );
        return Err(Error::new(Code::InvalidParameterValue, text));
    }
    let principals = accounts.iter().map(|id| format!("arn:aws:iam::{id}:root"));
    let actions = actions.iter().map(|action| format!("SQS:{action}"));
    let statement = json!({
        "Sid": label,
        "Effect": "Allow",
        "Principal": { "AWS": one_or_all(principals) },
        "Action": one_or_all(actions),
        "Resource": arn,
    });
    let empty = json!({ "Version": "2008-10-17", "Id": format!("{arn}/SQSDefaultPolicy") });
    add_statement(policy.unwrap_or(&empty.to_string()), statement)
        .ok_or_else(|| Error::value(label, "Label", "Already exists."))
}

/// Removes a permission; what is left is empty if it was the last.
///
/// # Errors
/// If there is none with this label.
pub(crate) fn remove(policy: Option<&str>, label: &str) -> Result<String, Error> {
    let left = policy.and_then(|policy| remove_statement(policy, label));
    left.ok_or_else(|| Error::value(label, "Label", "can't find label."))
}

/// `policy` with one more statement; `None` if it has one with the same `Sid`.
pub(crate) fn add_statement(policy: &str, statement: Value) -> Option<String> {
    let mut policy = serde_json::from_str(policy).unwrap_or_default();
    let statements = statements_of(&mut policy);
    if statements.iter().any(|other| other["Sid"] == statement["Sid"]) {
        return None;
    }
    statements.push(statement);
    Some(Value::Object(policy).to_string())
}

/// `policy` without the statement `sid`, or an empty text if that was the last; `None` if it has no
/// such statement.
pub(crate) fn remove_statement(policy: &str, sid: &str) -> Option<String> {
    let mut policy = serde_json::from_str(policy).ok()?;
    let statements = statements_of(&mut policy);
    let before = statements.len();
    statements.retain(|statement| statement["Sid"] != sid);
    match statements.len() {
        left if left == before => None,
        0 => Some(String::new()),
        _ => Some(Value::Object(policy).to_string()),
    }
}

fn statements_of(policy: &mut Map<String, Value>) -> &mut Vec<Value> {
    let statements = policy.entry("Statement").or_insert_with(|| json!([]));
    if !statements.is_array() {
        let single = statements.take();
        *statements = Value::Array(vec![single]);
    }
    match statements {
        Value::Array(statements) => statements,
        _ => unreachable!("it was made a list"),
    }
}

/// A single text, or a list.
pub(crate) fn one_or_all(texts: impl Iterator<Item = String>) -> Value {
    let mut texts: Vec<Value> = texts.map(Value::String).collect();
    if texts.len() == 1 { texts.remove(0) } else { Value::Array(texts) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARN: &str = "arn:aws:sqs:eu-west-1:000000000000:a";

    #[test]
    fn permissions_come_and_go() {
        let (one, two) =
            ([Cow::from("111111111111")], [Cow::from("111111111111"), "222222222222".into()]);
        let action = [Cow::from("ReceiveMessage")];
        let first = add(None, ARN, "a", &one, &action).expect("added");
        assert_eq!(check(&first), Ok(()));
        let read: Value = serde_json::from_str(&first).expect("JSON");
        assert_eq!(
            (&read["Version"], &read["Id"]),
            (&json!("2008-10-17"), &json!(format!("{ARN}/SQSDefaultPolicy")))
        );
        let statement = &read["Statement"][0];
        assert_eq!(statement["Principal"]["AWS"], "arn:aws:iam::111111111111:root");
        assert_eq!(statement["Action"], "SQS:ReceiveMessage");
        let again = add(Some(&first), ARN, "a", &one, &action).expect_err("twice").message;
        assert_eq!(again, "Value a for parameter Label is invalid. Reason: Already exists.");
        let second = add(Some(&first), ARN, "b", &two, &action).expect("added");
        let read: Value = serde_json::from_str(&second).expect("JSON");
        assert_eq!(read["Statement"][1]["Principal"]["AWS"].as_array().map(Vec::len), Some(2));
        let left = remove(Some(&second), "a").expect("removed");
        assert_eq!(remove(Some(&left), "b"), Ok(String::new()));
        let error = remove(Some(&left), "a").expect_err("gone").message;
        assert_eq!(error, "Value a for parameter Label is invalid. Reason: can't find label.");
        assert!(add(None, ARN, "a", &one, &["DeleteQueue".into()]).is_err());
        assert!(add(None, ARN, "a", &["1".into()], &action).is_err());
    }
}
