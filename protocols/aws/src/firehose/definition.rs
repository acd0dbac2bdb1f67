//! What is stored of a delivery stream, and the names that belong to it.

use std::sync::Arc;

use isthmus_broker::Environment;
use isthmus_broker::FIREHOSE_OFFSET_PREFIX;
use isthmus_firehose::Destination;
use isthmus_iam::Tags;
use isthmus_model::{Creator, SettingKey, SettingKind, Table, Value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::invalid;
use crate::common::access::Subscriber;
use crate::common::address::is_account;
use crate::common::creator;
use crate::common::encryption::SERVICE_KEY;
use crate::common::error::{Code, Error};
use crate::common::keys::AccessKeys;

/// The purpose of the key that encrypts the secrets of destinations.
const SECRETS: &str = "firehose secrets";

/// The field of a setting that has its JSON.
const JSON: &str = "json";

/// A delivery stream as it is stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Definition {
    /// Differs when a name is created again.
    pub(super) id: String,
    pub(super) region: String,
    pub(super) created_ms: u64,
    /// See [`crate::common::creator`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    creator: Option<String>,
    /// When the destination was last updated.
    pub(super) updated_ms: Option<u64>,
    /// Grows with each update of the destination.
    pub(super) version: u64,
    /// `None` for direct puts.
    pub(super) source: Option<Source>,
    pub(super) throughput_hint: Option<u32>,
    pub(super) encryption: Option<Encryption>,
    pub(super) tags: Tags,
    /// The destination's settings, without secrets.
    pub(super) destination: String,
    /// Its secrets, encrypted with the key ring.
    sealed: Option<Vec<u8>>,
}

/// A Kinesis stream of the same account.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) stream: String,
    /// The region in its ARN, which is only shown.
    pub(super) region: String,
    /// Only shown: the stream is read with the owner's rights.
    pub(super) role_arn: String,
    /// Who has last chosen the destination.
    pub(super) owner: Subscriber,
}

/// Server-side encryption as it was requested. See [`crate::common::encryption`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Encryption {
    /// `None` for a key that AWS owns.
    pub(super) key_arn: Option<String>,
}

impl Definition {
    /// For direct puts, and without a destination yet.
    pub(super) fn new(env: &Environment, region: &str) -> Definition {
        Definition {
            id: format!("{:032x}", u128::from_be_bytes(env.random())),
            region: region.to_owned(),
            created_ms: env.now_ms(),
            creator: None,
            updated_ms: None,
            version: 1,
            source: None,
            throughput_hint: None,
            encryption: None,
            tags: Tags::new(),
            destination: String::new(),
            sealed: None,
        }
    }

    pub(super) fn creator(&self) -> Creator {
        creator::from_name(self.creator.as_deref())
    }

    pub(super) fn set_creator(&mut self, creator: Creator) {
        self.creator = creator::name(creator).map(str::to_owned);
    }

    pub(super) fn source_stream(&self) -> Option<&str> {
        self.source.as_ref().map(|source| &*source.stream)
    }

    /// The key that it requests encryption with.
    pub(super) fn requested_key(&self) -> Option<&str> {
        Some(self.encryption.as_ref()?.key_arn.as_deref().unwrap_or(SERVICE_KEY))
    }

    /// Stores a destination.
    pub(super) fn set_destination(
        &mut self,
        keys: &dyn AccessKeys,
        destination: &Destination,
    ) -> Result<(), Error> {
        let stored = destination.stored();
        if stored.secrets.is_some() && stored.secrets != self.secrets(keys) {
            let refused =
                |why| invalid(format!("The destination's secret cannot be stored: {why}"));
            keys.check_shared().map_err(refused)?;
        }
        self.destination = stored.settings;
        self.seal(keys, stored.secrets.as_deref())
    }

    /// Counts an update of the destination.
    pub(super) fn bump_version(&mut self, env: &Environment) {
        (self.version, self.updated_ms) = (self.version + 1, Some(env.now_ms()));
    }

    /// Encrypts the secrets of the destination with the ring's newest key.
    pub(super) fn seal(&mut self, keys: &dyn AccessKeys, plain: Option<&str>) -> Result<(), Error> {
        let failed = || Error::new(Code::InternalFailure, "The secrets could not be encrypted.");
        let sealed = plain.map(|plain| keys.seal(SECRETS, &self.id, plain.as_bytes()));
        self.sealed = sealed.map(|sealed| sealed.ok_or_else(failed)).transpose()?;
        Ok(())
    }

    /// `None` if there are none, or the ring no longer has their key.
    pub(super) fn secrets(&self, keys: &dyn AccessKeys) -> Option<String> {
        String::from_utf8(keys.open(SECRETS, &self.id, self.sealed.as_ref()?)?).ok()
    }

    /// Why the next leader may be unable to decrypt its secrets.
    pub(super) fn secret_error(&self, keys: &dyn AccessKeys) -> Option<String> {
        self.sealed.as_ref().and_then(|_| keys.check_shared().err())
    }

    /// The destination with its secrets. If they cannot be decrypted, it fails the check of the sinks.
    pub(super) fn open_destination(&self, keys: &dyn AccessKeys) -> Result<Destination, Error> {
        Ok(Destination::from_stored(&self.destination, self.secrets(keys).as_deref())?)
    }
}

/// The value of a setting that holds JSON.
pub(super) fn to_table(value: &impl Serialize) -> Table {
    Table(vec![(JSON.to_owned(), Value::String(serde_json::json!(value).to_string()))])
}

/// Reads what [`to_table`] wrote.
pub(super) fn from_table<T: DeserializeOwned>(table: &Table) -> Option<T> {
    serde_json::from_str(table.get(JSON)?.as_str()?).ok()
}

/// The setting of a delivery stream.
pub(super) fn key_of(vhost: &str, name: &str) -> SettingKey {
    SettingKey::of_vhost(SettingKind::DeliveryStream, vhost, name)
}

/// The name under which a delivery stream stores its offsets.
pub(super) fn offset_name(name: &str) -> Arc<str> {
    format!("{FIREHOSE_OFFSET_PREFIX}{name}").into()
}

/// Whether a delivery stream can have this name.
pub(super) fn is_name(name: &str) -> bool {
    name.len() <= 64 && crate::kinesis::arn::is_name(name)
}

/// The ARN of a delivery stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Arn<'a> {
    pub(crate) region: &'a str,
    pub(crate) account: &'a str,
    pub(crate) name: &'a str,
}

impl<'a> Arn<'a> {
    /// Reads `arn:aws:firehose:REGION:ACCOUNT:deliverystream/NAME`.
    pub(crate) fn parse(text: &'a str) -> Option<Arn<'a>> {
        let mut parts = text.strip_prefix("arn:aws")?.splitn(5, ':');
        let (service, region, account) = (parts.nth(1)?, parts.next()?, parts.next()?);
        let name = parts.next()?.strip_prefix("deliverystream/")?;
        let is_valid = service == "firehose" && is_account(account) && is_name(name);
        is_valid.then_some(Arn { region, account, name })
    }
}

impl std::fmt::Display for Arn<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Arn { region, account, name } = self;
        write!(f, "arn:aws:firehose:{region}:{account}:deliverystream/{name}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arns_are_read_back() {
        let arn = Arn { region: "eu-west-1", account: "123456789012", name: "a.b" };
        let text = arn.to_string();
        assert_eq!(Arn::parse(&text), Some(arn));
        for (from, to) in
            [("firehose", "sqs"), ("123", ""), ("deliverystream", "stream"), (".", " ")]
        {
            assert_eq!(Arn::parse(&text.replace(from, to)), None, "{from}");
        }
    }
}
