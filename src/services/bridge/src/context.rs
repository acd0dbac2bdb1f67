//! What a running bridge knows: its definition, whose permissions it has, and where it may connect.

use std::path::Path;
use std::sync::Arc;

use isthmus_broker::{Client, Environment, Peer, User, decide};
use isthmus_contract::Description;
use isthmus_model::loss::{Loss, LossReason, Subject, SubjectKind};
use isthmus_model::{Action, CommandError, Resource, Table, Value};
use isthmus_outbound::Connector;
use isthmus_outbound::aws::{self, CredentialSource};
use rand::seq::SliceRandom;

use crate::definition::{Definition, Password, Place, Service, Uri};
use crate::end::{Failure, Work};
use crate::link::Link;
use crate::message::hash;
use crate::meter::Meter;
use crate::remote::{Itself, Trust, connector};
use crate::stored::{Key, Owner, Plan};
use crate::supervisor::Shared;
use crate::wire::Wire;

/// The state that a running bridge's source, pump and destination share.
pub(crate) struct Context {
    pub(crate) shared: Arc<Shared>,
    pub(crate) vhost: Arc<str>,
    pub(crate) name: Arc<str>,
    pub(crate) definition: Definition,
    pub(crate) meter: Arc<Meter>,
    /// When it got this definition, in Unix milliseconds. For the file's, when this node started it.
    pub(crate) defined_ms: u64,
    /// The two directions of the link to AWS.
    pub(crate) uplink: Link,
    pub(crate) downlink: Link,
    /// Tells the bridge's virtual host from those of all other clusters.
    pub(crate) vhost_mark: String,
    /// Tells the bridge from all others.
    pub(crate) mark: String,
    /// Whether the ends are only tried: then they declare nothing and subscribe to nothing.
    pub(crate) is_test: bool,
    /// Whether the consumers that are about to connect here all use AMQP 0-9-1.
    pub(crate) expects_amqp091: bool,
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
        definition.follow_environment(&shared.network).map_err(CommandError::Invalid)?;
        let owner = match &plan.owner {
            Owner::User(name) => (shared.users)(name),
            _ => Arc::new(Itself("(bridge)".into())),
        };
        let vhost_mark = vhost_mark(origin, &vhost);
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
            defined_ms: plan.since_ms.unwrap_or(meter.since_ms),
            meter,
            vhost_mark,
            mark,
            is_test: false,
            expects_amqp091: false,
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
            last = match connector(&self.shared.network, self.trust, uri)?
                .connect(&uri.host, uri.port, uri.tls)
                .await
            {
                Ok(stream) => match log_in(Wire::new(stream), uri).await {
                    Ok(connection) => return Ok(connection),
                    Err(failure) => failure.at(&uri.to_string()),
                },
                Err(error) => error.into(),
            };
        }
        Err(last)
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

    /// `connector`, limited to the addresses that the bridge's owner may reach.
    pub(crate) fn restricted(&self, connector: Connector) -> Connector {
        self.trust.restrict(connector)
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

    /// Adds to the record of losses. A position that is stored afterwards never precedes it in the log.
    pub(crate) fn record_loss(&self, reason: LossReason, count: u64) {
        if !self.is_test {
            let subject = Subject::new(SubjectKind::Bridge, &self.vhost, &self.name);
            self.shared.broker.record_loss(Loss::new(subject, reason, count));
        }
    }

    /// The source has removed so many `messages` before the bridge read them, or may have removed some.
    pub(crate) fn report_gap(&self, messages: Option<u64>) {
        self.meter.lock().counts.gaps += 1;
        match messages {
            Some(count) => self.record_loss(LossReason::Overtaken, count),
            None => self.record_loss(LossReason::SourceGap, 1),
        }
    }
}

/// See [`Context::vhost_mark`]. `origin` is the cluster's id.
pub(crate) fn vhost_mark(origin: &str, vhost: &str) -> String {
    format!("{:012x}", hash(&[origin.as_bytes(), vhost.as_bytes()]) >> 80)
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
