//! The data that each resource searches.

use std::sync::Arc;

use isthmus_api::bridges::BridgeStatus;
use isthmus_api::search::SearchRank;
use isthmus_auth::{Directory, Team};
use isthmus_broker::clients::Clients;
use isthmus_broker::retained::Retained;
use isthmus_model::{ExchangeDef, SettingKey, SettingKind, Table};

use super::ranking::Wanted;
use crate::api::view::View;
use crate::resources::mqtt::MqttMapping;

/// The broker at one moment, and what the caller may see of it.
pub(crate) struct Sources {
    pub(crate) wanted: Wanted,
    /// Those that the caller may see, sorted.
    pub(crate) vhosts: Vec<Arc<str>>,
    pub(crate) view: View,
    pub(crate) sessions: Clients,
    pub(crate) retained: Retained,
    pub(crate) bridges: Vec<BridgeStatus>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) mqtt: Option<MqttMapping>,
    pub(crate) is_administrator: bool,
    /// Set for a policymaker who is not an administrator.
    pub(crate) team: Option<Team>,
    /// The caller's name, unless another backend has logged them in: only then do they own keys.
    pub(crate) internal_user: Option<Arc<str>>,
}

impl Sources {
    pub(crate) fn sees(&self, vhost: &str) -> bool {
        self.vhosts.binary_search_by(|seen| (**seen).cmp(vhost)).is_ok()
    }

    /// The settings of a kind in the virtual hosts that the caller may see.
    pub(crate) fn settings(
        &self,
        kind: SettingKind,
    ) -> impl Iterator<Item = (&SettingKey, &Arc<Table>)> {
        self.view.settings.of_kind(kind).filter(|(key, _)| self.sees(&key.vhost))
    }

    /// By its name, or by an ARN of `service` that ends in it.
    pub(crate) fn rank_stream(&self, service: &str, name: &str) -> Option<SearchRank> {
        let arn = self.wanted.text.strip_prefix("arn:aws:").filter(|arn| arn.starts_with(service));
        match arn.and_then(|arn| arn.split('/').nth(1)) {
            Some(addressed) => name.eq_ignore_ascii_case(addressed).then_some(SearchRank::Exact),
            None => self.wanted.rank(name),
        }
    }

    pub(crate) fn all_exchanges(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<ExchangeDef>)> {
        self.vhosts.iter().flat_map(|vhost| {
            let exchanges = self.view.topology.exchanges(vhost).into_iter().flatten();
            exchanges.map(move |exchange| (vhost, exchange))
        })
    }
}
