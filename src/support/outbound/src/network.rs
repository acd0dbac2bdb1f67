//! The operator's settings for outgoing connections, and the connectors that follow them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::aws::InstanceCredentials;
use crate::proxy::Proxies;
use crate::{Connector, Error, Proxy, Tls};

/// `[outgoing]` of the configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NetworkSettings {
    /// Replaces the proxy variables.
    pub proxy: Option<Proxy>,
    /// The only proxy that web hooks use.
    pub web_hook_proxy: Option<Proxy>,
    /// Hosts that are reached directly, as in `NO_PROXY`.
    pub no_proxy: Vec<String>,
    /// CAs that are trusted in addition to the system's; empty for none.
    pub ca_file: PathBuf,
}

/// How this machine reaches other networks: proxies, CAs and environment variables. The server
/// creates one and passes clones to everything that connects to AWS or to a provider.
#[derive(Clone)]
pub struct Network(Arc<Inner>);

struct Inner {
    settings: NetworkSettings,
    tls: Tls,
    variables: BTreeMap<String, String>,
    instance_credentials: InstanceCredentials,
}

/// No proxy, no environment variables, and the system's CAs.
impl Default for Network {
    fn default() -> Network {
        Network::of(NetworkSettings::default(), Tls::system(), BTreeMap::new())
    }
}

/// The variables may hold secrets.
impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.settings.fmt(f)
    }
}

impl Network {
    /// Nothing is connected yet.
    ///
    /// # Errors
    /// If the CA file cannot be used.
    pub fn new(settings: &NetworkSettings) -> Result<Network, Error> {
        let tls = Tls::system_and(settings.ca_file().as_slice())?;
        Ok(Network::of(settings.clone(), tls, process_variables()))
    }

    fn of(settings: NetworkSettings, tls: Tls, variables: BTreeMap<String, String>) -> Network {
        let instance_credentials = InstanceCredentials::default();
        Network(Arc::new(Inner { settings, tls, variables, instance_credentials }))
    }

    pub(crate) fn instance_credentials(&self) -> &InstanceCredentials {
        &self.0.instance_credentials
    }

    /// A connector with the configured proxy and CAs, for addresses that the operator has chosen,
    /// such as push providers and SMS gateways. [`aws::Service`](crate::aws::Service) is for AWS.
    pub fn connector(&self) -> Connector {
        let NetworkSettings { proxy, no_proxy, .. } = &self.0.settings;
        if proxy.is_some() {
            return self.configured_connector();
        }
        let direct = Connector::new(self.tls());
        let proxy = |name: &str| {
            let invalid = |why| Error::Invalid(format!("{}: {why}", name.to_ascii_uppercase()));
            self.proxy_variable(name).map(|url| url.parse::<Proxy>().map_err(invalid))
        };
        let (secure, plain) = (proxy("https_proxy"), proxy("http_proxy"));
        if secure.is_none() && plain.is_none() {
            return direct;
        }
        let listed = self.proxy_variable("no_proxy").unwrap_or_default().split(',');
        let exceptions = listed.map(str::to_owned).chain(no_proxy.iter().cloned()).collect();
        direct.with_proxies(Proxies { secure, plain, exceptions })
    }

    /// As [`Network::connector`], but ignores the variables.
    pub fn configured_connector(&self) -> Connector {
        self.through(Connector::new(self.tls()), self.0.settings.proxy.as_ref())
    }

    /// A connector for web hooks, whose addresses subscribers choose. It ignores the variables.
    pub fn web_hook_connector(&self) -> Connector {
        self.through(Connector::new(self.tls()), self.0.settings.web_hook_proxy.as_ref())
    }

    /// Trusts the system's CAs and the configured ones.
    pub fn tls(&self) -> Tls {
        self.0.tls.clone()
    }

    /// The file with the configured CAs, for clients that have their own TLS.
    pub fn ca_file(&self) -> Option<&Path> {
        self.0.settings.ca_file()
    }

    /// As [`Network::tls`], with one more CA file.
    pub(crate) fn tls_and(&self, ca_file: &Path) -> Result<Tls, Error> {
        Tls::system_and(&Vec::from_iter(self.ca_file().into_iter().chain([ca_file])))
    }

    fn through(&self, direct: Connector, proxy: Option<&Proxy>) -> Connector {
        let Some(proxy) = proxy else { return direct };
        let (proxy, exceptions) = (Some(Ok(proxy.clone())), self.0.settings.no_proxy.clone());
        direct.with_proxies(Proxies { secure: proxy.clone(), plain: proxy, exceptions })
    }

    /// An environment variable, unless it is empty.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.0.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// As in Python, the lower-case variable wins even if it is empty.
    fn proxy_variable(&self, name: &str) -> Option<&str> {
        match self.0.variables.contains_key(name) {
            true => self.variable(name),
            false => self.variable(&name.to_ascii_uppercase()),
        }
    }
}

impl NetworkSettings {
    fn ca_file(&self) -> Option<&Path> {
        Some(&*self.ca_file).filter(|path| !path.as_os_str().is_empty())
    }
}

fn process_variables() -> BTreeMap<String, String> {
    let all = std::env::vars_os().map(|(name, value)| (name.into_string(), value.into_string()));
    all.filter_map(|(name, value)| Some((name.ok()?, value.ok()?))).collect()
}
