//! `[[bridges]]`, `[[bridge_grants]]` and `[secrets]`

use isthmus_bridge::{AwsGrant, Config as Bridges, Configured, Secrets};
use isthmus_model::{Table, Value as ModelValue};

use super::declare::settings;
use super::structured::{Structured, given};
use super::value::{Setting, Value};

settings! {
    impl Bridges in "" {
        /// Bridges to other brokers, SQS, SNS and Kinesis (docs/guides/bridges.md). To write them
        /// as tables, remove `bridges = []`:
        ///   [[bridges]]
        ///   name = "orders-to-aws"
        ///   from = { queue = "orders" }
        ///   to = { sqs = "https://sqs.eu-central-1.amazonaws.com/123456789012/orders" }
        bridges: Vec<Configured> = [];
        /// Grants that let bridges defined through the API use the machine's AWS credentials.
        /// For example:
        ///   { vhosts = ["/"], resources = ["https://sqs.eu-central-1.amazonaws.com/123456789012/shop-*"] }
        grants as "bridge_grants": Vec<AwsGrant> = [];
        /// Passwords that bridges, federation upstreams and [mesh] refer to as ${secret.NAME}. Each
        /// has a value, a file or an env, and can be used only with the listed hosts and in the
        /// listed virtual hosts. SIGHUP reloads them. For example:
        ///   billing = { env = "BILLING_PASSWORD", hosts = ["amqps://billing.example"], vhosts = ["/"] }
        secrets: Secrets = {};
        kinds: isthmus_bridge::EndKinds;
    }
}

impl Setting for Vec<Configured> {
    fn read(value: &Value) -> Result<Self, String> {
        const EXPECTED: &str = "must be a list of tables; write [[bridges]] above each bridge";
        let ModelValue::List(bridges) = converted(value)? else { return Err(EXPECTED.to_owned()) };
        let read = |bridge: &ModelValue| match bridge {
            ModelValue::Map(table) => Configured::new(table),
            _ => Err(EXPECTED.to_owned()),
        };
        bridges.iter().map(read).collect()
    }
}

impl Setting for Vec<AwsGrant> {
    fn read(value: &Value) -> Result<Self, String> {
        Structured::read(value).map(|grants| grants.0)
    }
}

impl Setting for Secrets {
    fn read(value: &Value) -> Result<Self, String> {
        Structured::read(value).map(|secrets| secrets.0)
    }
}

/// TOML's parser has bounded the depth.
fn converted(value: &Value) -> Result<ModelValue, String> {
    Ok(match value {
        Value::Given(text) => converted(&given(text)?)?,
        Value::Text(text) => ModelValue::String(text.clone()),
        Value::Integer(number) => ModelValue::Int(*number),
        Value::Fraction(number) => ModelValue::Double(*number),
        Value::Boolean(flag) => ModelValue::Bool(*flag),
        Value::List(items) => {
            ModelValue::List(items.iter().map(converted).collect::<Result<_, _>>()?)
        }
        Value::Table(entries) => {
            let entries = entries.iter().map(|(key, value)| Ok((key.clone(), converted(value)?)));
            ModelValue::Map(Table(entries.collect::<Result<_, String>>()?))
        }
        Value::Other(kind) => return Err(format!("cannot hold {kind}")),
    })
}
