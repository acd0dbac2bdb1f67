//! What is searched, and what each kind is found by.

use std::sync::Arc;

use isthmus_api::bridges::BridgeStatus;
use isthmus_api::search::{MatchContext, SearchGroup, SearchKind, SearchRank};
use isthmus_auth::Directory;
use isthmus_broker::clients::Clients;
use isthmus_broker::retained::Retained;
use isthmus_model::{ExchangeDef, QueueDef, SettingKey, SettingKind, Table, federation};

use super::ranking::Wanted;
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
    pub(super) bridges: Vec<BridgeStatus>,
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
    pub(super) fn queues(&self, kind: SearchKind) -> SearchGroup {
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
            let rank = if is_addressed { Some(SearchRank::Exact) } else { self.wanted.rank(name) };
            rank.filter(|_| {
                internal::purpose(def).is_none() && def.is_stream() == (kind == SearchKind::Stream)
            })
        };
        self.wanted.group(
            kind,
            all,
            |(_, def)| &def.name,
            |(_, def)| rank(def),
            |(vhost, _)| MatchContext::in_vhost(vhost, ""),
        )
    }

    /// By its name, or by an ARN of `service` that ends in it.
    fn rank_stream(&self, service: &str, name: &str) -> Option<SearchRank> {
        let arn = self.wanted.text.strip_prefix("arn:aws:").filter(|arn| arn.starts_with(service));
        match arn.and_then(|arn| arn.split('/').nth(1)) {
            Some(addressed) => name.eq_ignore_ascii_case(addressed).then_some(SearchRank::Exact),
            None => self.wanted.rank(name),
        }
    }

    fn all_exchanges(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<ExchangeDef>)> {
        self.vhosts.iter().flat_map(|vhost| {
            let exchanges = self.view.topology.exchanges(vhost).into_iter().flatten();
            exchanges.map(move |exchange| (vhost, exchange))
        })
    }

    pub(super) fn data_streams(&self) -> SearchGroup {
        self.wanted.group(
            SearchKind::DataStream,
            self.all_exchanges().filter(|(_, exchange)| exchange.is_super_stream()),
            |(_, exchange)| &exchange.name,
            |(_, exchange)| self.rank_stream("kinesis:", &exchange.name),
            |(vhost, _)| MatchContext::in_vhost(vhost, ""),
        )
    }

    pub(super) fn delivery_streams(&self) -> SearchGroup {
        self.wanted.group(
            SearchKind::DeliveryStream,
            self.settings(SettingKind::DeliveryStream),
            |(key, _)| &key.name,
            |(key, _)| self.rank_stream("firehose:", &key.name),
            |(key, _)| MatchContext::in_vhost(&key.vhost, ""),
        )
    }

    pub(super) fn exchanges(&self) -> SearchGroup {
        self.wanted.group(
            SearchKind::Exchange,
            self.all_exchanges().filter(|(_, def)| federation::purpose(&def.arguments).is_none()),
            |(_, exchange)| &exchange.name,
            |(_, exchange)| self.wanted.rank(&exchange.name),
            |(vhost, exchange)| MatchContext::in_vhost(vhost, exchange.kind.name()),
        )
    }

    /// By client ID or connection name, address or user.
    pub(super) fn connections(&self, members: &[&Member]) -> SearchGroup {
        let wanted = &self.wanted;
        self.wanted.group(
            SearchKind::Connection,
            members,
            |member| member.client(),
            |member| {
                let by_name = wanted.rank(member.client()).or_else(|| wanted.related(&member.name));
                by_name.or_else(|| wanted.related(member.user.as_deref()?))
            },
            |member| {
                let user = member.user.as_deref().unwrap_or("not logged in");
                MatchContext {
                    vhost: Some(member.vhost.as_deref().map(str::to_owned)),
                    connection: Some(member.name.to_string()),
                    detail: format!("{}, {user}, {}", member.protocol, member.host),
                    ..MatchContext::default()
                }
            },
        )
    }

    /// By client ID, whether they are connected or not.
    pub(super) fn mqtt_clients(
        &self,
        members: &[&Member],
        sees: impl Fn(&Arc<str>) -> bool,
    ) -> SearchGroup {
        self.wanted.group(
            SearchKind::MqttClient,
            devices(&self.sessions, members, sees),
            |device| device.id,
            |device| self.wanted.rank(device.id),
            |device| {
                let state = if device.connection.is_some() { "connected" } else { "offline" };
                MatchContext::in_vhost(device.vhost, format!("{state}, {}", device.user))
            },
        )
    }

    /// The broker's own `$SYS` topics only if the text starts with `$`.
    pub(super) fn retained_topics(&self) -> SearchGroup {
        let with_system = self.wanted.text.starts_with('$');
        let all =
            self.mqtt.iter().flat_map(|m| m.topics(&self.retained, &self.vhosts, with_system));
        self.wanted.group(
            SearchKind::RetainedTopic,
            all,
            |topic| &topic.name,
            |topic| self.wanted.rank(&topic.name),
            |topic| MatchContext::in_vhost(topic.vhost, format!("{} B", topic.payload_bytes())),
        )
    }

    /// By name or client ID.
    pub(super) fn jms_subscriptions(&self) -> SearchGroup {
        self.wanted.group(
            SearchKind::JmsSubscription,
            jms::subscriptions(&self.view.topology, &self.vhosts),
            |one| &one.name,
            |one| self.wanted.rank(&one.name).or_else(|| self.wanted.related(&one.client_id)),
            |one| {
                let client = Some(&one.client_id).filter(|id| !id.is_empty());
                let client = client.map(|id| format!(", client {id}")).unwrap_or_default();
                let detail = format!("topic {}{client}", one.topics().join(", "));
                MatchContext {
                    queue: Some(one.queue.def.name.to_string()),
                    ..MatchContext::in_vhost(one.vhost, detail)
                }
            },
        )
    }

    pub(super) fn bridges(&self) -> SearchGroup {
        self.wanted.group(
            SearchKind::Bridge,
            self.bridges.iter().filter(|bridge| self.sees(&bridge.vhost)),
            |bridge| &bridge.name,
            |bridge| self.wanted.rank(&bridge.name),
            |bridge| MatchContext::in_vhost(&bridge.vhost, bridge.state.name()),
        )
    }

    pub(super) fn users(&self) -> SearchGroup {
        let all = self.is_administrator.then(|| self.view.settings.of_kind(SettingKind::User));
        self.wanted.group(
            SearchKind::User,
            all.into_iter().flatten(),
            |(key, _)| &key.name,
            |(key, _)| self.wanted.rank(&key.name),
            |_| MatchContext::default(),
        )
    }

    /// By their IDs.
    pub(super) fn access_keys(&self) -> SearchGroup {
        let seen = self.directory.access_keys().filter(|(_, key)| {
            let is_own = self.internal_user.as_ref() == Some(key.user());
            !key.is_revoked() && (self.is_administrator || is_own)
        });
        self.wanted.group(
            SearchKind::AccessKey,
            seen,
            |(id, _)| id,
            |(id, _)| self.wanted.rank(id),
            |(_, key)| MatchContext {
                user: Some(key.user().to_string()),
                detail: format!("user {}", key.user()),
                ..MatchContext::default()
            },
        )
    }

    pub(super) fn vhosts(&self) -> SearchGroup {
        self.wanted.group(
            SearchKind::Vhost,
            &self.vhosts,
            |name| name,
            |name| self.wanted.rank(name),
            |_| MatchContext::default(),
        )
    }

    pub(super) fn policies(&self) -> SearchGroup {
        let kinds = [SettingKind::Policy, SettingKind::OperatorPolicy];
        self.wanted.group(
            SearchKind::Policy,
            kinds.into_iter().flat_map(|kind| self.settings(kind)),
            |(key, _)| &key.name,
            |(key, _)| self.wanted.rank(&key.name),
            |(key, table)| {
                let is_operator = key.kind == SettingKind::OperatorPolicy;
                let pattern = table.get("pattern").and_then(|v| v.as_str()).unwrap_or_default();
                let kind = if is_operator { "operator policy, " } else { "" };
                let detail = format!("{kind}pattern {pattern}");
                MatchContext {
                    operator: Some(is_operator),
                    ..MatchContext::in_vhost(&key.vhost, detail)
                }
            },
        )
    }
}
