//! SNS's place in the server: its ways out, and the addresses that it must not reach.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_aws::SnsOptions;
use isthmus_aws::notify::outbound::Tls;
use isthmus_aws::notify::outbound::aws::Environment as Aws;
use isthmus_aws::notify::{Guard, Lambda, LambdaSettings, Mailer, Relay, WebHooks, parse_network};
use isthmus_broker::{Environment, LeaderService, ServiceRunner};

use crate::aws::AWS;
use crate::broker::Broker;
use crate::config::{Config, OutgoingError};
use crate::listeners::Listening;

/// How often the names of the cluster's members are resolved, and how long that may take.
const RESOLVE_EVERY: Duration = Duration::from_secs(5);

/// A setting of SNS that cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnsError {
    #[error("aws.sns.{0}: {1}")]
    Key(&'static str, String),
    #[error(transparent)]
    Outgoing(#[from] OutgoingError),
}

fn of_key<E: Display>(key: &'static str) -> impl Fn(E) -> SnsError {
    move |error| SnsError::Key(key, error.to_string())
}

/// The ways out, as configured. Nothing is connected yet.
///
/// # Errors
/// [`SnsError`]
pub(crate) fn options(config: &Config) -> Result<SnsOptions, SnsError> {
    let sns = &config.aws.sns;
    let network = config.outgoing.network()?;
    let ca_file = Some(&*sns.ca_file).filter(|path| !path.as_os_str().is_empty());
    let tls = ca_file.map_or_else(|| Ok(network.tls()), |file| Tls::new(Some(file), None));
    let tls = tls.map_err(of_key("ca_file"))?;
    let connector = network.web_hook_connector().with_tls(tls.clone());
    let networks = sns.targets.iter().map(|text| parse_network(text)).collect::<Result<_, _>>();
    let guard = Guard::new(networks.map_err(of_key("targets"))?, sns.ports.0.clone());

    let authorities = ca_file.or(network.ca_file()).map(isthmus_text::read_pem);
    let authorities = authorities.transpose().map_err(of_key("ca_file"))?;
    let system = rustix::system::uname();
    let relay = Relay {
        url: &sns.mail_relay,
        from: &sns.mail_from,
        hello_name: &sns.mail_hello_name,
        host_name: system.nodename().to_str().unwrap_or_default(),
        login: (!sns.mail_user.is_empty()).then(|| (&*sns.mail_user, sns.mail_password.0.reveal())),
        authorities: authorities.as_deref(),
    };
    let mailer = (!relay.url.is_empty()).then(|| Mailer::new(&relay));

    let source = (!sns.lambda_credentials.is_empty()).then(|| sns.lambda_credentials.parse());
    let source = source.transpose().map_err(of_key("lambda.credentials"))?;
    let functions = LambdaSettings {
        endpoint: &sns.lambda_endpoint.0,
        region: &sns.lambda_region,
        credentials: source,
        emulators: &sns.lambda_emulators.0,
    };
    let lambda = functions.is_enabled().then(|| {
        let connector = Aws::of(&network, functions.credentials.as_ref()).connector(ca_file)?;
        Lambda::new(network.clone(), connector, functions)
    });
    Ok(SnsOptions {
        mobile: crate::mobile::options(&sns.mobile, &network, network.connector().with_tls(tls))
            .map_err(of_key("sms"))?,
        mailer: mailer.transpose().map_err(of_key("mail"))?,
        lambda: lambda.transpose().map_err(of_key("lambda"))?,
        web_hooks: WebHooks::new(connector, Arc::new(guard)),
        topics_max: sns.topics_max as usize,
        subscriptions_max: sns.subscriptions_max as usize,
        signs_for_queues: sns.sign_for_queues.0,
        certificate_url: Some(sns.certificate_url.0.clone()).filter(|url| !url.is_empty()),
    })
}

/// Starts deliveries, as soon as the guard knows the broker's own addresses.
pub(crate) fn start_deliveries(
    config: &Config,
    broker: &Broker,
    listening: &Listening,
    runner: &mut ServiceRunner,
) {
    let of_clients = addresses(listening).map(|(_, address)| address.port());
    let ports = of_clients.chain(config.cluster.listened().0.into_iter().map(|addr| addr.port));
    let listeners: Vec<_> = ports.map(|port| (Ipv4Addr::UNSPECIFIED, port).into()).collect();
    broker.aws().guard().set_own(listeners.clone());
    broker.aws().set_listener_url(listener_url(listening));
    runner.start(OwnAddresses { broker: broker.clone(), listeners, peers: BTreeMap::new() });
}

fn addresses(listening: &Listening) -> impl Iterator<Item = (&'static str, SocketAddr)> {
    let all = listening.iter().flat_map(|(name, all)| all.split(',').map(move |one| (name, one)));
    all.filter_map(|(name, address)| Some((name, address.parse().ok()?)))
}

/// Where this node serves AWS's SDKs, as far as it can know.
fn listener_url(listening: &Listening) -> String {
    let of =
        |wanted, scheme| Some((scheme, addresses(listening).find(|(name, _)| *name == wanted)?.1));
    let found = [of(AWS.plain.name, "http"), of(AWS.tls.name, "https")].into_iter().flatten();
    match found.min_by_key(|(_, address)| address.ip().is_loopback()) {
        Some((scheme, address)) if address.ip().is_unspecified() => {
            let system = rustix::system::uname();
            format!("{scheme}://{}:{}", system.nodename().to_string_lossy(), address.port())
        }
        Some((scheme, address)) => format!("{scheme}://{address}"),
        None => format!("http://localhost:{}", AWS.plain.default_port),
    }
}

/// What web hooks must never reach.
struct OwnAddresses {
    broker: Broker,
    listeners: Vec<SocketAddr>,
    /// By name. A member whose name does not resolve keeps the addresses that it had.
    peers: BTreeMap<String, Vec<SocketAddr>>,
}

impl OwnAddresses {
    async fn update(&mut self) {
        let Some(membership) = self.broker.inner().membership() else { return };
        // Replaced only at the end, because a change of leader cancels the look-ups.
        let mut peers = BTreeMap::new();
        for name in membership.status().peers.into_iter().map(|status| status.peer.addr) {
            let lookup = tokio::net::lookup_host(name.clone());
            let found = tokio::time::timeout(RESOLVE_EVERY, lookup).await.ok().and_then(Result::ok);
            let found = found.map(Vec::from_iter).or_else(|| self.peers.get(&name).cloned());
            peers.insert(name, found.unwrap_or_default());
        }
        self.peers = peers;
        let all = self.peers.values().flatten().chain(&self.listeners);
        self.broker.aws().guard().set_own(all.copied().collect());
    }

    async fn keep_updating(&mut self) {
        loop {
            self.update().await;
            self.broker.aws().enable_deliveries();
            tokio::time::sleep(RESOLVE_EVERY).await;
        }
    }
}

impl LeaderService for OwnAddresses {
    fn name(&self) -> &'static str {
        "own-addresses"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(self.keep_updating())
    }

    /// A new leader delivers at once, so a standby must know the addresses already.
    fn stand_by(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.keep_updating())
    }
}
