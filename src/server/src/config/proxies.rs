//! Which proxies each listener trusts.

use isthmus_auth::CertificateName;

use super::Config;
use super::listen::{Listeners, Networks};
use super::per_listener::PerListener;
use super::value::{Setting, Value};

/// `listeners.proxy_protocol_from`
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ProxyNetworks {
    pub(crate) everywhere: Networks,
    by_listener: PerListener<Networks>,
}

impl ProxyNetworks {
    pub(super) fn read(value: &Value, listeners: &Listeners) -> Result<Self, String> {
        let is_table = match value {
            Value::Given(text) => text.contains(['=', '{']),
            other => matches!(other, Value::Table(_)),
        };
        Ok(match is_table {
            true => Self {
                by_listener: PerListener::read(value, listeners, |_| true)?,
                ..Self::default()
            },
            false => Self { everywhere: Networks::read(value)?, ..Self::default() },
        })
    }

    /// The proxies of the listener called `name`.
    pub(crate) fn at(&self, name: &str) -> &Networks {
        self.by_listener.get(name).unwrap_or(&self.everywhere)
    }
}

/// A setting that `listeners.proxy_certificates` needs and lacks.
pub(super) fn check(config: &Config) -> Option<(&'static str, String)> {
    let listeners = &config.listeners;
    let names = listeners.iter().map(|each| each.listener.name);
    let mut enabled = names.filter(|name| listeners.proxy_certificates.get(name) == Some(&true));
    enabled.find_map(|name| {
        let needs = if listeners.proxy_protocol_from.at(name).is_empty() {
            "the proxies' addresses in listeners.proxy_protocol_from"
        } else if config.auth.certificate_user.0 != CertificateName::CommonName {
            "auth.certificate_user = \"common_name\", because a PROXY header has no other name"
        } else {
            return None;
        };
        Some(("listeners.proxy_certificates", format!("{name} needs {needs}")))
    })
}
