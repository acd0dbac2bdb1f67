//! What a running bridge knows: its definition, whose permissions it has, and where it may connect.

use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;

use isthmus_broker::{Client, Entering, Environment, Limits, Peer, Unrestricted, User, decide};
use isthmus_contract::Description;
use isthmus_model::{Action, CommandError, Resource, Table, Value};
use isthmus_outbound::aws::{self, CredentialSource};
use isthmus_outbound::{Connector, Tls};
use rand::seq::SliceRandom;

use crate::definition::{Definition, Password, Place, Service, Uri};
use crate::end::{Failure, Work};
use crate::link::Link;
use crate::message::hash;
use crate::meter::Meter;
use crate::stored::{Key, Owner, Plan};
use crate::supervisor::Shared;
use crate::wire::Wire;

/// EC2's instance metadata over IPv6 is in this /32.
const EC2_NETWORK: [u16; 2] = [0xfd00, 0xec2];

/// How far the author of a bridge is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Whoever writes the configuration file owns the machine.
    File,
    Administrator,
    Policymaker,
}

impl Trust {
    /// The trust that the tags of `user` give, if any.
    pub(crate) fn of(user: &dyn User) -> Option<Trust> {
        let tags = user.tags();
        let all = [("administrator", Trust::Administrator), ("policymaker", Trust::Policymaker)];
        all.into_iter().find(|(name, _)| tags.iter().any(|tag| tag == name)).map(|(_, trust)| trust)
    }
}

/// See the module's documentation.
pub(crate) struct Context {
    pub(crate) shared: Arc<Shared>,
    pub(crate) vhost: Arc<str>,
    pub(crate) name: Arc<str>,
    pub(crate) definition: Definition,
    pub(crate) meter: Arc<Meter>,
    /// The two directions of the link to AWS.
    pub(crate) uplink: Link,
    pub(crate) downlink: Link,
    /// Tells the bridge's virtual host from those of all other clusters.
    pub(crate) vhost_mark: String,
    /// Tells the bridge from all others.
    pub(crate) mark: String,
    /// Whether the ends are only tried: then they declare nothing and subscribe to nothing.
    pub(crate) is_test: bool,
    owner: Arc<dyn User>,
    pub(crate) trust: Trust,
}

impl Context {
    /// Checks `plan`. `origin` is the cluster's id.
    pub(crate) fn new(
        shared: &Arc<Shared>,
        key: &Key,
        plan: &Plan,
        origin: &str,
        meter: Arc<Meter>,
    ) -> Result<Context, CommandError> {
        let Key { vhost, name } = key.clone();
        let definition = shared.config.read(&vhost, &name, &plan.value);
        let mut definition = definition.map_err(CommandError::Invalid)?;
        let trust = shared.trust(&plan.owner).ok_or_else(|| {
            CommandError::Refused(format!(
                "its owner '{}' is no longer a policymaker or an administrator; define the bridge again to take it over",
                plan.owner.name().unwrap_or_default()
            ))
        })?;
        shared.config.allow(&vhost, trust, &definition).map_err(CommandError::Refused)?;
        if shared.network.follows_variables() {
            definition.follow_environment(&shared.network).map_err(CommandError::Invalid)?;
        }
        let owner = match &plan.owner {
            Owner::User(name) => (shared.users)(name),
            _ => Arc::new(Itself("(bridge)".into())),
        };
        let vhost_mark = format!("{:012x}", hash(&[origin.as_bytes(), vhost.as_bytes()]) >> 80);
        let mark = format!("{vhost_mark}.{:08x}", hash(&[name.as_bytes()]) >> 96);
        let shared = Arc::clone(shared);
        let link =
            |end: Option<&Service>| Link::new(end.map(|aws| aws.timeout).unwrap_or_default());
        Ok(Context {
            uplink: link(definition.output.service()),
            downlink: link(definition.input.service()),
            shared,
            vhost,
            name,
            definition,
            meter,
            vhost_mark,
            mark,
            is_test: false,
            owner,
            trust,
        })
    }

    pub(crate) fn key(&self) -> Key {
        Key { vhost: Arc::clone(&self.vhost), name: Arc::clone(&self.name) }
    }

    /// The clock and random numbers.
    pub(crate) fn env(&self) -> &Environment {
        &self.shared.env
    }

    /// Checks that a policymaker may still enter the bridge's virtual host, whose secrets it uses.
    pub(crate) async fn check_owner(&self) -> Result<(), CommandError> {
        match self.trust {
            Trust::Policymaker => check_access(&*self.owner, &self.vhost, &[]).await,
            Trust::File | Trust::Administrator => Ok(()),
        }
    }

    /// Who acts at `place`.
    pub(crate) fn user(&self, place: &Place) -> Result<Arc<dyn User>, CommandError> {
        match place.user.as_deref().filter(|name| *name != &**self.owner.name()) {
            None => Ok(Arc::clone(&self.owner)),
            Some(name) if self.trust != Trust::Policymaker => Ok((self.shared.users)(name)),
            Some(name) => Err(CommandError::Refused(format!(
                "only administrators may let a bridge act as another user ('{name}')"
            ))),
        }
    }

    /// Opens a session at this broker.
    pub(crate) async fn client(&self, place: &Place) -> Result<Client, CommandError> {
        let peer = Peer::plain(([127, 0, 0, 1], 0).into());
        let user = self.user(place)?;
        let client = self.shared.broker.connect(user, &place.vhost, peer, "bridge").await?;
        let properties = [("bridge", &self.name), ("bridge_vhost", &self.vhost)];
        let properties =
            properties.map(|(key, text)| (key.into(), Value::String(text.to_string())));
        client.describe(Description {
            client_name: Some(self.name.to_string()),
            client_properties: Table(properties.into()),
            ..Description::default()
        });
        Ok(client)
    }

    /// Connects to one of `uris` after the other, in random order, until `log_in` succeeds.
    pub(crate) async fn connect<'a, T>(
        &self,
        uris: &'a [Uri],
        log_in: impl Fn(Wire, &'a Uri) -> Work<'a, T>,
    ) -> Result<T, Failure> {
        let mut uris: Vec<&Uri> = uris.iter().collect();
        uris.shuffle(&mut rand::rng());
        let mut last = Failure::refused("there is no URI");
        for uri in uris {
            last = match self.broker_connector(uri)?.connect(&uri.host, uri.port, uri.tls).await {
                Ok(stream) => match log_in(Wire::new(stream), uri).await {
                    Ok(connection) => return Ok(connection),
                    Err(failure) => failure.at(&uri.to_string()),
                },
                Err(error) => error.into(),
            };
        }
        Err(last)
    }

    /// A connector for the broker at `uri`, with the options in its query.
    fn broker_connector(&self, uri: &Uri) -> Result<Connector, Failure> {
        let network = &self.shared.network;
        let [ca_file, chain, key] =
            ["cacertfile", "certfile", "keyfile"].map(|name| uri.option(name).map(Path::new));
        let tls = if ca_file.is_some() { Tls::new(ca_file, None)? } else { network.tls() };
        let tls = tls.with_identity_files(chain.map(|chain| (chain, key.unwrap_or(chain))))?;
        let connector = match uri.option("proxy") {
            Some("true") => network.connector().with_tls(tls),
            None | Some("false") => Connector::new(tls),
            Some(_) => return Err(Failure::refused("the option proxy must be true or false")),
        };
        Ok(self.restricted(match uri.option("server_name_indication") {
            Some("disable") => connector.without_server_name(),
            Some(name) => connector.with_server_name(name),
            None => connector,
        }))
    }

    /// A connector for the servers of `service`, whose requests are signed with `source`.
    pub(crate) fn aws_connector(
        &self,
        service: &Service,
        source: &CredentialSource,
    ) -> Result<Connector, Failure> {
        let environment = aws::Environment::of(&self.shared.network, Some(source));
        Ok(self.restricted(environment.connector(service.ca_file.as_deref().map(Path::new))?))
    }

    /// Policymakers get nowhere that trusts the machine itself: there `guest` may log in, and cloud
    /// metadata hands out credentials.
    pub(crate) fn restricted(&self, connector: Connector) -> Connector {
        if self.trust != Trust::Policymaker {
            return connector;
        }
        connector.with_check(|host, address| match is_machine_local(address.ip()) {
            true => Err(format!("{host} is a loopback or link-local address; only bridges of administrators may connect there")),
            false => Ok(()),
        })
    }

    /// The text of a password for `server`.
    pub(crate) fn reveal(
        &self,
        password: Option<&Password>,
        server: &Uri,
    ) -> Result<Option<String>, Failure> {
        let text =
            password.map(|password| self.shared.config.reveal(&self.vhost, password, server));
        text.transpose().map_err(Failure::refused)
    }
}

/// Checks that `user` may enter `vhost` and do what is `needed` there.
pub(crate) async fn check_access(
    user: &dyn User,
    vhost: &str,
    needed: &[(Action, Resource<'_>)],
) -> Result<(), CommandError> {
    let mut access = user.enter(&vhost.into()).await?;
    for (action, resource) in needed {
        decide(&mut *access, |access| access.check(*action, *resource)).await?;
    }
    Ok(())
}

fn is_machine_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => v4.is_loopback() || v4.is_link_local() || v4.octets()[0] == 0,
        IpAddr::V6(v6) => {
            [Ipv6Addr::LOCALHOST, Ipv6Addr::UNSPECIFIED].contains(&v6)
                || v6.is_unicast_link_local()
                || v6.segments().starts_with(&EC2_NETWORK)
        }
    }
}

/// The broker as a user, who may do everything.
struct Itself(Arc<str>);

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_that_trust_the_machine_are_recognised() {
        let is_local = |text: &str| is_machine_local(text.parse().expect("an address"));
        let local = "127.9.9.9 0.0.0.0 169.254.1.1 ::1 :: ::ffff:127.0.0.1 fe80::1 fd00:ec2::1";
        assert!(local.split(' ').all(is_local));
        assert!(!["10.0.0.1", "192.0.2.1", "2001:db8::1", "fd00::1"].into_iter().any(is_local));
    }
}
