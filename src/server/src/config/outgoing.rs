//! `[outgoing]`

use std::path::PathBuf;
use std::sync::OnceLock;

use isthmus_outbound::{Network, NetworkSettings, Proxy};

use super::Config;
use super::aws::sns::networks;
use super::declare::{Key, Section, settings};
use super::value::{Setting, Value};

settings! {
    /// See docs/guides/outgoing-connections.md.
    impl NetworkSettings in "outgoing" {
        /// The HTTP proxy for AWS, push providers, SMS gateways and OAuth 2.0 keys, like
        /// "http://USER:PASSWORD@proxy:3128". If it is empty, HTTPS_PROXY, HTTP_PROXY and NO_PROXY
        /// apply.
        proxy: Option<Proxy> = "";
        /// Hosts, domains and networks that are reached directly, like ["example.com",
        /// "10.0.0.0/8"].
        no_proxy: Vec<String> = [], check(|entries| no_proxy(entries));
        /// The HTTP proxy for SNS webhooks and Firehose endpoints, which never use the one above.
        web_hook_proxy: Option<Proxy> = "";
        /// CAs and self-signed server certificates (PEM) that are trusted in addition to the
        /// system's CAs.
        ca_file: PathBuf = "";
    }
}

fn no_proxy(entries: &[String]) -> Result<(), String> {
    networks(&Vec::from_iter(entries.iter().filter(|entry| entry.contains('/')).cloned()))
}

/// The settings, and the network that is created from them.
#[derive(Clone, Debug)]
pub(crate) struct Outgoing {
    pub(super) settings: NetworkSettings,
    network: OnceLock<Result<Network, OutgoingError>>,
}

/// The CA file cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
#[error("outgoing.ca_file: {0}")]
pub(crate) struct OutgoingError(pub(crate) isthmus_outbound::Error);

impl Outgoing {
    /// The proxies and CAs for everything that connects to AWS or to a provider. All callers get the
    /// same one.
    ///
    /// # Errors
    /// [`OutgoingError`]
    pub(crate) fn network(&self) -> Result<Network, OutgoingError> {
        self.network.get_or_init(|| Network::new(&self.settings).map_err(OutgoingError)).clone()
    }
}

impl Section for Outgoing {
    const NAME: &str = NetworkSettings::NAME;
    const DESCRIPTION: &[&str] = NetworkSettings::DESCRIPTION;

    fn defaults() -> Self {
        Self { settings: NetworkSettings::defaults(), network: OnceLock::new() }
    }

    fn declare(keys: &mut Vec<Key>, this: impl Fn(&mut Config) -> &mut Self + Copy + 'static) {
        NetworkSettings::declare(keys, move |config| &mut this(config).settings);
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
