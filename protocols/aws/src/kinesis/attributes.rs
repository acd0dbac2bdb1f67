//! What Kinesis stores about a stream beside its shards: the setting `DataStream`.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::Settings;
use isthmus_iam::{Kind, Policy, Tags};
use isthmus_model::{SettingKey, SettingKind, Table, json};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::arn::Address;

/// The default of [`Attributes::record_kib_max`], and its lowest value.
pub(super) const RECORD_KIB_MIN: u32 = 1024;
/// Its highest value.
pub(super) const RECORD_KIB_MAX: u32 = 10 * 1024;

/// The attributes of a stream. A super stream that Kinesis has never changed has the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attributes {
    /// In Unix milliseconds; 0 if it is not known.
    pub(crate) created_ms: u64,
    /// The capacity mode `ON_DEMAND`.
    pub(crate) on_demand: bool,
    /// The record distribution strategy `AUTO`: partition keys are optional and ignored.
    pub(crate) auto_distribution: bool,
    pub(crate) record_kib_max: u32,
    pub(crate) warm_throughput_mibps: Option<u32>,
    /// The key of `StartStreamEncryption`. It is only shown; the broker has its own keys.
    pub(crate) kms_key_id: Option<String>,
    /// Those of `EnableEnhancedMonitoring`. The broker's own metrics do not depend on them.
    pub(crate) shard_level_metrics: Vec<String>,
    pub(crate) tags: Tags,
    pub(crate) policy: Option<String>,
    /// The consumers of enhanced fan-out, by name.
    pub(crate) consumers: BTreeMap<String, Consumer>,
}

impl Default for Attributes {
    fn default() -> Attributes {
        Attributes {
            created_ms: 0,
            on_demand: false,
            auto_distribution: false,
            record_kib_max: RECORD_KIB_MIN,
            warm_throughput_mibps: None,
            kms_key_id: None,
            shard_level_metrics: Vec::new(),
            tags: Tags::new(),
            policy: None,
            consumers: BTreeMap::new(),
        }
    }
}

/// A registered consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Consumer {
    /// When it was registered, in Unix seconds. It is part of the ARN.
    pub(crate) created_s: u64,
    pub(crate) tags: Tags,
    pub(crate) policy: Option<String>,
}

impl Attributes {
    /// The key of a stream's setting.
    pub(crate) fn key(vhost: &str, stream: &str) -> SettingKey {
        SettingKey::of_vhost(SettingKind::DataStream, vhost, stream)
    }

    /// The attributes of a stream.
    pub(crate) fn of(settings: &Settings, vhost: &str, stream: &str) -> Attributes {
        from_setting(settings.get(&Attributes::key(vhost, stream)))
    }

    /// The most bytes of a record's data and partition key together.
    pub(crate) fn record_bytes_max(&self) -> usize {
        self.record_kib_max as usize * 1024
    }

    /// `StreamMode`
    pub(crate) fn mode(&self) -> &'static str {
        if self.on_demand { "ON_DEMAND" } else { "PROVISIONED" }
    }

    /// `RecordDistributionStrategy`
    pub(crate) fn distribution_strategy(&self) -> &'static str {
        if self.auto_distribution { "AUTO" } else { "USER_PARTITION_KEY" }
    }

    /// `EncryptionType` and `KeyId` of the stream. Its records have their own type.
    pub(crate) fn encryption(&self, reports_encryption: bool) -> (&'static str, Option<&str>) {
        match self.kms_key_id.as_deref().filter(|_| reports_encryption) {
            Some(key) => ("KMS", Some(key)),
            None => ("NONE", None),
        }
    }

    /// The tags and the policy of the consumer at `address`, or else of the stream.
    pub(super) fn tags_and_policy(
        &mut self,
        address: Address<'_>,
    ) -> (&mut Tags, &mut Option<String>) {
        match address.consumer.and_then(|(name, _)| self.consumers.get_mut(name)) {
            Some(consumer) => (&mut consumer.tags, &mut consumer.policy),
            None => (&mut self.tags, &mut self.policy),
        }
    }

    /// The parsed resource policies, by consumer; the stream's own has an empty name.
    pub(super) fn policies(&self) -> BTreeMap<String, Policy> {
        let of_consumers = self.consumers.iter().map(|(name, one)| (name.as_str(), &one.policy));
        let parsed = of_consumers.chain([("", &self.policy)]).filter_map(|(name, text)| {
            Some((name.to_owned(), Policy::stored(text.as_ref()?, Kind::Resource)))
        });
        parsed.collect()
    }
}

/// Reads what [`to_setting`] wrote; the default if there is no such setting.
pub(super) fn from_setting<T: DeserializeOwned + Default>(table: Option<&Arc<Table>>) -> T {
    let read = |table: &Arc<Table>| serde_json::from_value(json::object(table)).ok();
    table.and_then(read).unwrap_or_default()
}

/// A structure as the value of a setting.
pub(super) fn to_setting(value: &impl Serialize) -> Table {
    let Ok(Json::Object(mut members)) = serde_json::to_value(value) else {
        return Table::default();
    };
    members.retain(|_, value| !value.is_null());
    json::table(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_survive_as_a_setting() {
        let tags = Tags::from([("team".to_owned(), String::new())]);
        let consumer = Consumer { created_s: 7, tags: tags.clone(), policy: Some("{}".to_owned()) };
        let attributes = Attributes {
            created_ms: 1,
            on_demand: true,
            warm_throughput_mibps: Some(0),
            shard_level_metrics: vec!["IncomingBytes".to_owned()],
            tags,
            consumers: [("c".to_owned(), consumer)].into(),
            ..Attributes::default()
        };
        let read: Attributes = from_setting(Some(&Arc::new(to_setting(&attributes))));
        assert_eq!(read, attributes);
        assert_eq!(from_setting::<Attributes>(None).record_bytes_max(), 1 << 20);
    }
}
