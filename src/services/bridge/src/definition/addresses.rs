//! Which keys may have templates, and destinations at which each message names its recipient.

use isthmus_links::variables::{
    VARIABLE, has_literal_variable, has_variable, uri_parts_with_variables,
};
use isthmus_model::advisory::TOPIC_EXCHANGE;
use isthmus_model::{Table, Value};

use super::keys::Keys;
use super::{Changes, Definition, Input, Output, Template, Unroutable, migration};

const QUEUE: &str = "dest-queue";

/// Keys whose value is the same for all messages. A variable there would be taken literally.
const FIXED: [&str; 26] = [
    "src-queue",
    "src-queue-args",
    "src-exchange",
    "src-exchange-key",
    "src-address",
    "src-topics",
    "src-super-stream",
    "src-subscriptions",
    "src-client-id",
    "src-consumer-name",
    "src-consumer-args",
    "src-strip-prefix",
    "dest-queue-args",
    "dest-address",
    "dest-super-stream",
    "dest-client-id",
    "dest-oauth-client-id",
    "dest-oauth-scope",
    "dest-oauth-audience",
    "dest-attributes",
    "dest-publish-properties",
    "publish-properties",
    "dest-properties",
    "dest-application-properties",
    "dest-message-annotations",
    "dead-letter-queue",
];

/// The ends of the AWS keys that may name a secret. The other AWS keys are fixed.
const AWS_SECRETS: [&str; 2] = ["secret-access-key", "session-token"];

/// The URI's parser checks where secrets are.
fn has_variable_in_uri(value: &Value) -> bool {
    uri_parts_with_variables(value).iter().any(|part| !part.contains("${secret."))
}

/// A move takes its names from another broker, where they may contain anything.
fn is_move(keys: &Keys<'_>) -> bool {
    keys.get(migration::NAME).is_some()
}

/// Refuses variables in the keys of `table` that are no templates.
pub(super) fn refuse_variables(table: &Table, keys: &Keys<'_>) -> Result<(), String> {
    let is_http = table.get("dest-protocol").and_then(Value::as_str) == Some("http");
    let is_refused = |(key, value): &&(String, Value)| match (key.as_str(), value) {
        ("dest-uri", _) if is_http => false,
        ("src-uri" | "dest-uri", _) => has_variable_in_uri(value),
        ("remove-headers", _) => has_variable(value),
        ("set-headers", Value::Map(headers)) => has_literal_variable(headers),
        (key, _) if key.contains("aws-") => {
            !AWS_SECRETS.iter().any(|end| key.ends_with(end)) && has_variable(value)
        }
        (key, _) => FIXED.contains(&key) && has_variable(value),
    };
    let Some((key, _)) = table.0.iter().find(is_refused).filter(|_| !is_move(keys)) else {
        return Ok(());
    };
    let problem = match key.as_str() {
        "set-headers" => "only values that are strings can contain ${…}".to_owned(),
        "dest-uri" | "dest-address" | "dest-super-stream" => {
            let [queue, exchange, key, topic] =
                [QUEUE, "dest-exchange", "dest-exchange-key", "dest-topic"]
                    .map(|it| keys.spelt(it));
            format!(
                "cannot contain ${{…}}; write a fixed value. The addresses that can differ for \
                 each message are {queue}, {exchange}, {key} and {topic}"
            )
        }
        _ => "cannot contain ${…}; write a fixed value".to_owned(),
    };
    Err(keys.error(key, problem))
}

/// If `dest-queue` has variables, sends each message to the queue that they name, and returns true.
pub(super) fn read_queue_template(keys: &Keys<'_>, changes: &mut Changes) -> Result<bool, String> {
    let Some(text) = keys.name(QUEUE)?.filter(|text| text.contains(VARIABLE) && !is_move(keys))
    else {
        return Ok(false);
    };
    for other in ["dest-exchange", "dest-exchange-key"] {
        if keys.get(other).is_some() {
            return Err(keys.error(QUEUE, format!("cannot be used with {}", keys.spelt(other))));
        }
    }
    if !keys.table("dest-queue-args")?.is_empty() {
        return Err(keys.error("dest-queue-args", "a queue that a template names is never created"));
    }
    changes.routing_key = keys.parsed(QUEUE, Template::parse)?;
    (changes.exchange, changes.has_queue_template) = (Some(Template::literal("")), true);
    // A caller that answers whatever has a reply address would otherwise answer itself.
    if text == "${reply_to}" && changes.properties.get("reply_to").is_none() {
        changes.properties.0.push(("reply_to".to_owned(), Value::String(String::new())));
    }
    Ok(true)
}

impl Changes {
    fn has_key_template(&self) -> bool {
        self.routing_key.as_ref().is_some_and(|key| key.constant().is_none())
    }

    /// Whether each message names its recipient, such as a caller or a device. Waiting for one
    /// that is absent or full would hold up all others.
    pub(super) fn skips_recipients(
        &self,
        (input, output): (&Input, &Output),
        unroutable: Option<Unroutable>,
    ) -> bool {
        let is_from_sqs = matches!((input, output), (Input::Sqs(..), Output::Local(..)))
            && self.has_key_template();
        if self.has_queue_template || is_from_sqs && self.fixed_exchange() == Some("") {
            return unroutable != Some(Unroutable::Hold);
        }
        is_from_sqs
            && (self.has_topic || self.fixed_exchange() == Some(TOPIC_EXCHANGE))
            && matches!(unroutable, None | Some(Unroutable::DeadLetter))
    }
}

impl Definition {
    /// Whether senders who have no permissions here choose the queues, so that each one is checked.
    pub(crate) fn checks_each_queue(&self) -> bool {
        self.changes.has_queue_template
            || matches!(self.input, Input::Sqs(..)) && self.changes.has_key_template()
    }

    /// The SQS queue whose messages name their queues, and the virtual host of those.
    fn reply_route(&self) -> Option<((String, &str), &str)> {
        match (&self.input, &self.output) {
            (Input::Sqs(from, _), Output::Local(to, _)) if self.changes.has_queue_template => {
                Some(((from.endpoint.origin(), from.resource.as_str()), to.vhost.as_str()))
            }
            _ => None,
        }
    }

    /// Refuses a bridge that would compete with one of `others` for the replies to their callers.
    pub(super) fn check_replies(&self, others: &[Definition]) -> Result<(), String> {
        let Some((source, vhost)) = self.reply_route() else { return Ok(()) };
        let mut routes = others.iter().filter_map(Definition::reply_route);
        if routes.any(|(other_source, other_vhost)| other_source == source && other_vhost != vhost)
        {
            return Err(
                "another bridge delivers the messages of this SQS queue in another virtual \
                        host, and a queue's name does not say in which it is; give each virtual \
                        host its own SQS queue"
                    .to_owned(),
            );
        }
        Ok(())
    }
}
