//! `[outgoing]`

use std::sync::OnceLock;

use isthmus_outbound::{Network, NetworkSettings, Proxy};

use super::value::{Setting, Value};

/// `[outgoing]`
#[derive(Clone, Debug, Default)]
pub(crate) struct Outgoing {
    pub(super) settings: NetworkSettings,
    network: OnceLock<Result<Network, OutgoingError>>,
}

/// The CA file cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
#[error("outgoing.ca_file: {0}")]
pub(crate) struct OutgoingError(isthmus_outbound::Error);

impl Outgoing {
    /// The proxies and CAs for everything that connects to AWS or to a provider. All callers get the
    /// same one.
    ///
    /// # Errors
    /// [`OutgoingError`]
    pub(crate) fn network(&self) -> Result<Network, OutgoingError> {
        self.network.get_or_init(|| Network::new(&self.settings).map_err(OutgoingError)).clone()
    }

    /// As [`Outgoing::network`], but always with the proxy variables: their feature flag is in the
    /// data, which the command line lacks, and the broker cannot read before the key service answers.
    ///
    /// # Errors
    /// If the CA file cannot be used.
    pub(crate) fn network_with_variables(&self) -> Result<Network, isthmus_outbound::Error> {
        Network::new(&self.settings).inspect(|network| network.follow_variables_while(|| true))
    }
}

impl PartialEq for Outgoing {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

impl Setting for Option<Proxy> {
    fn read(value: &Value) -> Result<Self, String> {
        let url = String::read(value)?;
        (!url.is_empty()).then(|| url.parse()).transpose()
    }
}
