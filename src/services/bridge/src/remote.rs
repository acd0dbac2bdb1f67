//! Connections to other brokers, under the rules that bridges and federation links share.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::{Entering, Limits, Unrestricted, User};
use isthmus_outbound::{Connector, Network, Stream, Tls, isolation};

pub use crate::amqp091::calls::Calls;
pub use crate::amqp091::connection::{Connection as AmqpConnection, closing_failure};
pub use crate::backoff::Backoff;
use crate::config::Config;
use crate::definition::{AMQP, Uri, check_options};
use crate::end::Failure;
pub use crate::message::OVERSIZED_BYTES_MAX;
pub use crate::uplink::{Echoes, Uplink};
pub use crate::wire::Wire;

/// How far the author of a bridge or an upstream is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// Whoever writes the configuration file owns the machine.
    File,
    /// A user with the tag `administrator`.
    Administrator,
    /// A user with the tag `policymaker`.
    Policymaker,
}

impl Trust {
    /// The trust that the tags of `user` give, if any.
    pub fn of(user: &dyn User) -> Option<Trust> {
        let tags = user.tags();
        let all = [("administrator", Trust::Administrator), ("policymaker", Trust::Policymaker)];
        all.into_iter().find(|(name, _)| tags.iter().any(|tag| tag == name)).map(|(_, trust)| trust)
    }

    /// Policymakers get nowhere that trusts the machine itself: there `guest` may log in, and cloud
    /// metadata hands out credentials.
    pub(crate) fn restrict(self, connector: Connector) -> Connector {
        if self != Trust::Policymaker {
            return connector;
        }
        connector.with_check(|host, address| match is_machine_local(address.ip()) {
            true => Err(format!("{host} is a loopback or link-local address; only bridges of administrators may connect there")),
            false => Ok(()),
        })
    }
}

fn is_machine_local(address: IpAddr) -> bool {
    isolation::is_metadata(address)
        || match address.to_canonical() {
            IpAddr::V4(v4) => v4.is_loopback() || v4.is_link_local() || v4.octets()[0] == 0,
            IpAddr::V6(v6) => {
                [Ipv6Addr::LOCALHOST, Ipv6Addr::UNSPECIFIED].contains(&v6)
                    || v6.is_unicast_link_local()
            }
        }
}

/// The broker as a user, who may do everything.
pub struct Itself(pub Arc<str>);

impl User for Itself {
    fn name(&self) -> &Arc<str> {
        &self.0
    }

    fn tags(&self) -> Vec<String> {
        Vec::new()
    }

    fn enter(&self, _vhost: &Arc<str>) -> Entering {
        Box::pin(async { Ok(Box::new(Unrestricted) as _) })
    }

    fn limits(&self, _vhost: &str) -> Limits {
        Limits::default()
    }
}

/// A connector for the broker at `uri`, with the options in its query.
pub(crate) fn connector(network: &Network, trust: Trust, uri: &Uri) -> Result<Connector, Failure> {
    let [chain, key] = ["certfile", "keyfile"].map(|name| uri.option(name).map(Path::new));
    connector_as(network, trust, uri, chain.map(|chain| (chain, key.unwrap_or(chain))))
}

/// The same with the certificate and the key of `identity`, instead of those of the URI.
pub(crate) fn connector_as(
    network: &Network,
    trust: Trust,
    uri: &Uri,
    identity: Option<(&Path, &Path)>,
) -> Result<Connector, Failure> {
    let ca_file = uri.option("cacertfile").map(Path::new);
    let tls = if ca_file.is_some() { Tls::new(ca_file, None)? } else { network.tls() };
    let tls = tls.with_identity_files(identity)?;
    let connector = match uri.option("proxy") {
        Some("true") => network.connector().with_tls(tls),
        None | Some("false") => Connector::new(tls),
        Some(_) => return Err(Failure::refused("the option proxy must be true or false")),
    };
    let connector = match uri.option("alpn").or_else(|| crate::mqtt::aws_iot::alpn(uri)) {
        Some(names) => connector.with_alpn(names.split(',')),
        None => connector,
    };
    Ok(trust.restrict(match uri.option("server_name_indication") {
        Some("disable") => connector.without_server_name(),
        Some(name) => connector.with_server_name(name),
        None => connector,
    }))
}

/// The URI of an AMQP 0-9-1 broker. It is displayed without user, password and query.
#[derive(Clone)]
pub struct AmqpUri(pub(crate) Uri);

impl AmqpUri {
    /// # Errors
    /// What is wrong with it, without quoting it.
    pub fn parse(text: &str) -> Result<AmqpUri, String> {
        let uri = Uri::parse_remote(text, AMQP)?;
        check_options(isthmus_links::Protocol::Amqp091, text).map(|()| AmqpUri(uri))
    }

    /// Its host, in lower case.
    pub fn host(&self) -> &str {
        &self.0.host
    }

    /// Its virtual host, if it names one.
    pub fn vhost(&self) -> Option<&str> {
        (!self.0.path.is_empty()).then(|| self.0.vhost())
    }

    /// The heartbeat timeout that it asks for, in seconds.
    pub fn heartbeat_s(&self) -> u16 {
        self.0.heartbeat_s()
    }
}

impl fmt::Display for AmqpUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Tools compare it with the upstream's definition.
        let slash = if self.0.path.is_empty() { "" } else { "/" };
        write!(f, "{}{slash}{}", self.0.origin(), self.0.written_path)
    }
}

impl Config {
    /// Checks that an author with this trust may use the secret and the files of `uri` in `vhost`.
    ///
    /// # Errors
    /// What is not allowed.
    pub fn allow_amqp(&self, vhost: &str, trust: Trust, uri: &AmqpUri) -> Result<(), String> {
        self.allow_uri(vhost, trust, &uri.0)
    }

    /// The SASL mechanism and response for `uri`.
    ///
    /// # Errors
    /// If its secret may not be used in `vhost`, or cannot be read.
    pub fn login(&self, vhost: &str, uri: &AmqpUri) -> Result<(&'static str, String), Failure> {
        self.sasl(vhost, &uri.0)
    }

    pub(crate) fn sasl(&self, vhost: &str, uri: &Uri) -> Result<(&'static str, String), Failure> {
        let password = uri.password.as_ref().map(|password| self.reveal(vhost, password, uri));
        let password = password.transpose().map_err(Failure::refused)?;
        let [user, password] =
            [&uri.user, &password].map(|given| given.as_deref().unwrap_or("guest"));
        Ok(match uri.option("auth_mechanism") {
            Some("external" | "EXTERNAL") => ("EXTERNAL", String::new()),
            _ => ("PLAIN", format!("\0{user}\0{password}")),
        })
    }
}

/// Opens streams to other brokers. A simulation has its own network.
pub trait Dial: Send + Sync {
    /// Connects to `uri`, if an author with this trust may.
    fn dial<'a>(&'a self, trust: Trust, uri: &'a AmqpUri)
    -> BoxFuture<'a, Result<Stream, Failure>>;
}

impl Dial for Network {
    fn dial<'a>(
        &'a self,
        trust: Trust,
        AmqpUri(uri): &'a AmqpUri,
    ) -> BoxFuture<'a, Result<Stream, Failure>> {
        Box::pin(async move {
            Ok(connector(self, trust, uri)?.connect(&uri.host, uri.port, uri.tls).await?)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_that_trust_the_machine_are_recognised() {
        let is_local = |text: &str| is_machine_local(text.parse().expect("an address"));
        let local = "127.9.9.9 0.0.0.0 169.254.1.1 ::1 :: ::ffff:127.0.0.1 fe80::1 fd00:ec2::1";
        assert!(local.split(' ').all(is_local));
        assert!(is_local("100.100.100.200"));
        assert!(!["10.0.0.1", "192.0.2.1", "2001:db8::1", "fd00::1"].into_iter().any(is_local));
    }
}
