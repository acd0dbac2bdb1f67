//! What is searched, and what each kind is found by.
//!
//! Every match has `name` and `detail`, which tells it from others of that name, and what else
//! identifies it in the API.

use std::sync::Arc;

use isthmus_auth::Directory;
use isthmus_broker::clients::Clients;
use isthmus_broker::retained::Retained;
use isthmus_model::{ExchangeDef, QueueDef, SettingKey, SettingKind, Table, federation};
use serde_json::{Value, json};

use super::ranking::{Group, Rank, Wanted};
use crate::api::jms;
use crate::api::mqtt::MqttMapping;
use crate::api::mqtt::clients::devices;
use crate::api::view::View;
use crate::internal;
use crate::mirror::Member;

/// The broker at one moment, and what the caller may see of it.
pub(super) struct Sources {
    pub(super) wanted: Wanted,
    /// Those that the caller may see, sorted.
    pub(super) vhosts: Vec<Arc<str>>,
    pub(super) view: View,
    pub(super) sessions: Clients,
    pub(super) retained: Retained,
    pub(super) bridges: Vec<Value>,
    pub(super) directory: Arc<Directory>,
    pub(super) mqtt: Option<MqttMapping>,
    pub(super) is_administrator: bool,
    /// The caller's name, unless another backend has logged them in: only then do they own keys.
    pub(super) internal_user: Option<Arc<str>>,
}

impl Sources {
    fn sees(&self, vhost: &str) -> bool {
        self.vhosts.binary_search_by(|seen| (**seen).cmp(vhost)).is_ok()
    }

    /// The settings of a kind in the virtual hosts that the caller may see.
    pub(super) fn settings(
        &self,
        kind: SettingKind,
    ) -> impl Iterator<Item = (&SettingKey, &Arc<Table>)> {
        self.view.settings.of_kind(kind).filter(|(key, _)| self.sees(&key.vhost))
    }

    /// Those of the kind `queue` or `stream`: by name, or by an SQS queue's URL or ARN. Internal
    /// queues are left out.
    pub(super) fn queues(&self, kind: &'static str) -> Group {
        let text = &self.wanted.text;
        let is_address =
            ["arn:aws:sqs:", "http://", "https://"].iter().any(|s| text.starts_with(s));
        let addressed = text.rsplit([':', '/']).next().filter(|_| is_address);
        let all = self.vhosts.iter().flat_map(|vhost| {
            let queues = self.view.topology.unsorted_queues(vhost).into_iter().flatten();
            queues.map(move |queue| (vhost, &*queue.def))
        });
        let rank = |def: &QueueDef| {
            let name = &*def.name;
            let is_addressed = addressed.is_some_and(|last| name.eq_ignore_ascii_case(last));
            let rank = if is_addressed { Some(Rank::Exact) } else { self.wanted.rank(name) };
            rank.filter(|_| {
                internal::purpose(def).is_none() && def.is_stream() == (kind == "stream")
            })
        };
        self.wanted.group(
            kind,
            all,
            |(_, def)| &def.name,
            |(_, def)| rank(def),
            |(vhost, _)| json!({ "vhost": &***vhost, "detail": "" }),
        )
    }

    /// By its name, or by an ARN of `service` that ends in it.
    fn rank_stream(&self, service: &str, name: &str) -> Option<Rank> {
        let arn = self.wanted.text.strip_prefix("arn:aws:").filter(|arn| arn.starts_with(service));
        match arn.and_then(|arn| arn.split('/').nth(1)) {
            Some(addressed) => name.eq_ignore_ascii_case(addressed).then_some(Rank::Exact),
            None => self.wanted.rank(name),
        }
    }

    fn all_exchanges(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<ExchangeDef>)> {
        self.vhosts.iter().flat_map(|vhost| {
            let exchanges = self.view.topology.exchanges(vhost).into_iter().flatten();
            exchanges.map(move |exchange| (vhost, exchange))
        })
    }

    pub(super) fn data_streams(&self) -> Group {
        self.wanted.group(
            "data_stream",
            self.all_exchanges().filter(|(_, exchange)| exchange.is_super_stream()),
            |(_, exchange)| &exchange.name,
            |(_, exchange)| self.rank_stream("kinesis:", &exchange.name),
            |(vhost, _)| json!({ "vhost": &***vhost, "detail": "" }),
        )
    }

    pub(super) fn delivery_streams(&self) -> Group {
        self.wanted.group(
            "delivery_stream",
            self.settings(SettingKind::DeliveryStream),
            |(key, _)| &key.name,
            |(key, _)| self.rank_stream("firehose:", &key.name),
            |(key, _)| json!({ "vhost": &*key.vhost, "detail": "" }),
        )
    }

    pub(super) fn exchanges(&self) -> Group {
        self.wanted.group(
            "exchange",
            self.all_exchanges().filter(|(_, def)| federation::purpose(&def.arguments).is_none()),
            |(_, exchange)| &exchange.name,
            |(_, exchange)| self.wanted.rank(&exchange.name),
            |(vhost, exchange)| json!({ "vhost": &***vhost, "detail": exchange.kind.name() }),
        )
    }

    /// By client ID or connection name, address or user.
    pub(super) fn connections(&self, members: &[&Member]) -> Group {
        let wanted = &self.wanted;
        self.wanted.group(
            "connection",
            members,
            |member| member.client(),
            |member| {
                let by_name = wanted.rank(member.client()).or_else(|| wanted.related(&member.name));
                by_name.or_else(|| wanted.related(member.user.as_deref()?))
            },
            |member| {
                let user = member.user.as_deref().unwrap_or("not logged in");
                json!({
                    "vhost": member.vhost.as_deref(),
                    "connection": &*member.name,
                    "detail": format!("{}, {user}, {}", member.protocol, member.host),
                })
            },
        )
    }

    /// By client ID, whether they are connected or not.
    pub(super) fn mqtt_clients(
        &self,
        members: &[&Member],
        sees: impl Fn(&Arc<str>) -> bool,
    ) -> Group {
        self.wanted.group(
            "mqtt_client",
            devices(&self.sessions, members, sees),
            |device| device.id,
            |device| self.wanted.rank(device.id),
            |device| {
                let state = if device.connection.is_some() { "connected" } else { "offline" };
                json!({ "vhost": device.vhost, "detail": format!("{state}, {}", device.user) })
            },
        )
    }

    /// The broker's own `$SYS` topics only if the text starts with `$`.
    pub(super) fn retained_topics(&self) -> Group {
        let with_system = self.wanted.text.starts_with('$');
        let all =
            self.mqtt.iter().flat_map(|m| m.topics(&self.retained, &self.vhosts, with_system));
        self.wanted.group(
            "retained_topic",
            all,
            |topic| &topic.name,
            |topic| self.wanted.rank(&topic.name),
            |topic| {
                json!({ "vhost": &**topic.vhost, "detail": format!("{} B", topic.payload_bytes()) })
            },
        )
    }

    /// By name or client ID.
    pub(super) fn jms_subscriptions(&self) -> Group {
        self.wanted.group(
            "jms_subscription",
            jms::subscriptions(&self.view.topology, &self.vhosts),
            |one| &one.name,
            |one| self.wanted.rank(&one.name).or_else(|| self.wanted.related(&one.client_id)),
            |one| {
                let client = Some(&one.client_id).filter(|id| !id.is_empty());
                let client = client.map(|id| format!(", client {id}")).unwrap_or_default();
                json!({
                    "vhost": one.vhost,
                    "queue": &*one.queue.def.name,
                    "detail": format!("topic {}{client}", one.topics().join(", ")),
                })
            },
        )
    }

    pub(super) fn bridges(&self) -> Group {
        let named = self.bridges.iter().filter_map(|bridge| {
            Some((bridge["vhost"].as_str()?, bridge["name"].as_str()?, &bridge["state"]))
        });
        self.wanted.group(
            "bridge",
            named.filter(|(vhost, ..)| self.sees(vhost)),
            |(_, name, _)| name,
            |(_, name, _)| self.wanted.rank(name),
            |(vhost, _, state)| json!({ "vhost": vhost, "detail": state }),
        )
    }

    pub(super) fn users(&self) -> Group {
        let all = self.is_administrator.then(|| self.view.settings.of_kind(SettingKind::User));
        self.wanted.group(
            "user",
            all.into_iter().flatten(),
            |(key, _)| &key.name,
            |(key, _)| self.wanted.rank(&key.name),
            |_| json!({ "detail": "" }),
        )
    }

    /// By their IDs.
    pub(super) fn access_keys(&self) -> Group {
        let seen = self.directory.access_keys().filter(|(_, key)| {
            let is_own = self.internal_user.as_ref() == Some(key.user());
            !key.is_revoked() && (self.is_administrator || is_own)
        });
        self.wanted.group(
            "access_key",
            seen,
            |(id, _)| id,
            |(id, _)| self.wanted.rank(id),
            |(_, key)| json!({ "user": &**key.user(), "detail": format!("user {}", key.user()) }),
        )
    }

    pub(super) fn vhosts(&self) -> Group {
        self.wanted.group(
            "vhost",
            &self.vhosts,
            |name| name,
            |name| self.wanted.rank(name),
            |_| json!({ "detail": "" }),
        )
    }

    pub(super) fn policies(&self) -> Group {
        let kinds = [SettingKind::Policy, SettingKind::OperatorPolicy];
        self.wanted.group(
            "policy",
            kinds.into_iter().flat_map(|kind| self.settings(kind)),
            |(key, _)| &key.name,
            |(key, _)| self.wanted.rank(&key.name),
            |(key, table)| {
                let is_operator = key.kind == SettingKind::OperatorPolicy;
                let pattern = table.get("pattern").and_then(|v| v.as_str()).unwrap_or_default();
                let kind = if is_operator { "operator policy, " } else { "" };
                let detail = format!("{kind}pattern {pattern}");
                json!({ "vhost": &*key.vhost, "operator": is_operator, "detail": detail })
            },
        )
    }
}
