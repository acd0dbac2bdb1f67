//! Listeners: which there are, and their addresses.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use isthmus_broker::{Peer, StompDialect};

use super::declare::{Key, Section, doc_text, settings};
use super::per_listener::PerListener;
use super::proxies::ProxyNetworks;
use super::tls::{ClientAuth, RecordSize};
use super::value::{Setting, Value};
use super::{ByteSize, Config};
use crate::any::WEBSOCKET;
use crate::aws::AWS;
use crate::protocols::{Listener, ListenerPair, Protocols};

/// The listeners where a client's first bytes tell the protocol.
pub(crate) const ANY: ListenerPair = ListenerPair::new(
    ("any", 61616),
    ("anys", 61617),
    "OpenWire, AMQP, MQTT, STOMP or streams, detected automatically, and WebSockets",
);

/// The listeners of health, metrics and management.
pub(crate) const HTTP: ListenerPair = ListenerPair::new(
    ("http", 15672),
    ("https", 15671),
    "The web console, /api, /metrics, /health, and WebSockets at /ws",
);

/// The listeners that serve only metrics. They are off by default.
pub(crate) const PROMETHEUS: ListenerPair = ListenerPair::new(
    ("prometheus", 15692),
    ("prometheus_tls", 15691),
    "Only metrics, like RabbitMQ's port 15692; see [prometheus]",
);

/// A listener with its configured addresses.
#[derive(Clone, Debug)]
pub(crate) struct Configured {
    /// The listener.
    pub(crate) listener: Listener,
    /// Whether it speaks TLS: it is opened only if there is a certificate.
    pub(crate) is_tls: bool,
    /// Where it listens.
    pub(crate) addrs: ListenAddrs,
    /// Whether the configuration names the addresses.
    pub(super) is_explicit: bool,
}

/// Compares the settings, wherever they came from.
impl PartialEq for Configured {
    fn eq(&self, other: &Self) -> bool {
        self.listener == other.listener && self.addrs == other.addrs
    }
}

impl Configured {
    /// Whether the broker starts without this listener if its port is in use.
    pub(crate) fn may_be_skipped(&self) -> bool {
        self.listener.is_optional
            && self.addrs == ListenAddrs::loopback(self.listener.default_port)
            && !self.is_explicit
    }
}

settings! {
    /// An address is "host:port"; with port 0 the system selects one. Several addresses are a list,
    /// and "off" closes the listener. Bind plain-text listeners to non-loopback addresses only in a
    /// trusted network. TLS listeners are opened if [tls] names a certificate.
    struct Listeners in "listeners" {
        /// Selects the protocol at `anys` by the host name in the TLS handshake (SNI): a list of
        /// "HOST=amqp", "HOST=mqtt", "HOST=stomp", "HOST=openwire", "HOST=stream" or
        /// "HOST=websocket".
        server_names: ServerNames = [],
            custom(|config, value| ServerNames::read(value, config.protocols));
        /// Proxies that send the address of their client with the PROXY protocol (version 1 or 2):
        /// networks or addresses, like ["10.0.0.0/8"]. A list applies to every listener, and a table
        /// to those that it names: { mqtts = ["10.0.0.0/8"] }. These proxies must send a PROXY
        /// header; other clients must not. See docs/guides/listeners.md.
        proxy_protocol_from: ProxyNetworks = [],
            custom(|config, value| ProxyNetworks::read(value, &config.listeners));
        /// Plain-text listeners whose proxies terminate TLS and verify client certificates:
        /// { mqtt = true }. The common name in the PROXY header (version 2) then logs in like a
        /// certificate, so these proxies can act as any user. See docs/guides/device-tls.md.
        proxy_certificates: PerListener<bool> = {}, custom(|config, value| {
            PerListener::read(value, &config.listeners, |name| {
                !config.listeners.is_tls(name) && ![HTTP, AWS, PROMETHEUS].iter().any(|it| it.has(name))
            })
        });
        /// The user of MQTT, STOMP, OpenWire and AMQP 1.0 clients that send no credentials, by
        /// listener: { mqtt = "devices", any = "apps" }. It must not have a management tag. Other
        /// listeners reject them.
        anonymous_users: PerListener<Arc<str>> = {}, custom(|config, value| {
            // The AWS listeners have `aws.anonymous_user`.
            PerListener::read(value, &config.listeners, |name| !AWS.has(name) && !PROMETHEUS.has(name))
        });
        /// Whose behaviour STOMP clients get, by listener: { stomp = "activemq" }. The default is
        /// "rabbitmq". See docs/reference/stomp.md.
        stomp_dialect: PerListener<StompDialect> = {}, custom(|config, value| {
            let serves_stomp = |name: &str| ["stomp", "any", "http"].contains(&name.trim_end_matches('s'));
            PerListener::read(value, &config.listeners, serves_stomp)
        });
        /// Overrides tls.client_auth per listener: { mqtts = "required", https = "off" }.
        client_auth: PerListener<ClientAuth> = {}, custom(per_tls_listener);
        /// The largest payload of an encrypted TLS record, from 512 bytes to 16 KiB, for clients
        /// with small buffers that do not send max_fragment_length: { mqtts = "1 KiB" }.
        tls_record_bytes_max: PerListener<RecordSize> = {}, custom(per_tls_listener);
        /// Whether TLS 1.3 clients get session tickets: { mqtts = true }. Off by default at mqtts,
        /// anys and https, which serve MQTT, because some builds of wolfSSL fail on them.
        tls13_tickets: PerListener<bool> = {}, custom(per_tls_listener);
        /// The memory limit for resumable TLS sessions: { mqtts = "256 MiB" }. The default is 32 MiB
        /// at mqtts and anys, and 1 MiB elsewhere. 0 disables resumption.
        tls_session_cache_bytes: PerListener<ByteSize> = {}, custom(per_tls_listener);
        /// In the order of the `ready` line.
        all: Vec<Configured> = (at_default_ports(Protocols::default()));
    }
}

impl Setting for StompDialect {
    fn read(value: &Value) -> Result<Self, String> {
        match String::read(value)?.as_str() {
            "rabbitmq" => Ok(Self::RabbitMq),
            "activemq" => Ok(Self::ActiveMq),
            other => Err(format!("must be \"rabbitmq\" or \"activemq\", not `{other}`")),
        }
    }
}

impl Listeners {
    /// Adds the settings of the listener called `name` to its clients.
    pub(crate) fn admission(
        &self,
        name: &str,
    ) -> impl Fn(Peer) -> Peer + Clone + Send + Sync + use<> {
        let user = self.anonymous_users.get(name).cloned();
        let stomp_dialect = self.stomp_dialect.get(name).copied().unwrap_or_default();
        move |peer| Peer { anonymous_user: user.clone(), stomp_dialect, ..peer }
    }
}

fn per_tls_listener<T: Setting>(
    config: &mut Config,
    value: &Value,
) -> Result<PerListener<T>, String> {
    PerListener::read(value, &config.listeners, |name| config.listeners.is_tls(name))
}

/// The listeners of `protocols`, and `any`, `http`, `aws` and `prometheus`.
fn pairs(protocols: Protocols) -> impl Iterator<Item = ListenerPair> {
    protocols.listeners().into_iter().chain([ANY, HTTP, AWS, PROMETHEUS])
}

fn default_addrs(listener: Listener) -> ListenAddrs {
    match PROMETHEUS.has(listener.name) {
        true => ListenAddrs::default(),
        false => ListenAddrs::loopback(listener.default_port),
    }
}

fn at_default_ports(protocols: Protocols) -> Vec<Configured> {
    let all = pairs(protocols).flat_map(|pair| [(pair.plain, false), (pair.tls, true)]);
    let configured = |(listener, is_tls): (Listener, bool)| Configured {
        listener,
        is_tls,
        addrs: default_addrs(listener),
        is_explicit: false,
    };
    all.map(configured).collect()
}

/// A key for the addresses of each listener.
pub(super) fn address_keys(protocols: Protocols) -> Vec<Key> {
    let key = |listener: Listener, description| Key {
        path: format!("{}.{}", Listeners::NAME, listener.name),
        default: match default_addrs(listener).0.first() {
            Some(addr) => format!("\"{addr}\""),
            None => "\"off\"".to_owned(),
        },
        range: String::new(),
        description,
        section_description: doc_text(Listeners::DESCRIPTION),
        apply: Box::new(move |config, value| {
            config.listeners.set(listener.name, &ListenAddrs::read(value)?);
            Ok(())
        }),
    };
    let both = |pair: ListenerPair| {
        [
            key(pair.plain, format!("{}.", pair.description)),
            key(pair.tls, "The same over TLS.".to_owned()),
        ]
    };
    pairs(protocols).flat_map(both).collect()
}

impl Listeners {
    /// The defaults of a server that speaks `protocols`.
    pub(crate) fn new(protocols: Protocols) -> Self {
        Self { all: at_default_ports(protocols), ..Self::default() }
    }

    /// Every listener.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Configured> {
        self.all.iter()
    }

    /// The addresses of the listener called `name`.
    pub(crate) fn addrs(&self, name: &str) -> Option<&ListenAddrs> {
        self.iter().find(|each| each.listener.name == name).map(|each| &each.addrs)
    }

    /// Whether the listener called `name` speaks TLS.
    pub(crate) fn is_tls(&self, name: &str) -> bool {
        self.iter().any(|each| each.listener.name == name && each.is_tls)
    }

    pub(super) fn use_free_ports(&mut self) {
        for each in self.all.iter_mut().filter(|each| !each.addrs.0.is_empty()) {
            each.addrs = ListenAddrs::loopback(0);
        }
    }

    /// Has the listener called `name` listen at `addrs`.
    pub(crate) fn set(&mut self, name: &str, addrs: &ListenAddrs) {
        for each in self.all.iter_mut().filter(|each| each.listener.name == name) {
            each.addrs = addrs.clone();
            each.is_explicit = true;
        }
    }
}

/// One address to listen on: a host name or IP address, and a port (0: the system picks one).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListenAddr {
    /// Host name or address, without the brackets of IPv6.
    pub(crate) host: String,
    /// TCP port; 0 lets the system pick.
    pub(crate) port: u16,
}

impl ListenAddr {
    /// Whether only this machine can reach it.
    pub(crate) fn is_loopback(&self) -> bool {
        let ip = self.host.parse::<IpAddr>();
        ip.map_or(self.host == "localhost", |ip| ip.to_canonical().is_loopback())
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if let Ok(port) = text.parse::<u16>() {
            return Err(only_a_port(port));
        }
        let malformed = || format!("`{text}` is not an address; write \"host:port\" or \"off\"");
        let (host, port) = text.rsplit_once(':').ok_or_else(malformed)?;
        let host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(bracketed) => bracketed,
            None if host.contains(':') => {
                return Err(format!("`{text}`: write an IPv6 address in brackets, \"[::1]:5672\""));
            }
            // All addresses, as many programs write it.
            None if host == "*" => "0.0.0.0",
            None => host,
        };
        if host.is_empty() || host.chars().any(char::is_whitespace) {
            return Err(malformed());
        }
        let port = port
            .parse()
            .map_err(|_| format!("`{text}`: the port must be a number from 0 to 65535"))?;
        Ok(Self { host: host.to_owned(), port })
    }
}

/// What to write instead of a port alone: who may connect is not to be guessed.
fn only_a_port(port: impl fmt::Display) -> String {
    format!(
        "{port} is only a port; write \"host:port\": \"127.0.0.1:{port}\" for clients on this \
         machine, \"0.0.0.0:{port}\" for all"
    )
}

impl fmt::Display for ListenAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The addresses of one listener; none means it is off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ListenAddrs(pub(crate) Vec<ListenAddr>);

impl ListenAddrs {
    /// One address on 127.0.0.1.
    pub(crate) fn loopback(port: u16) -> Self {
        Self(vec![ListenAddr { host: "127.0.0.1".to_owned(), port }])
    }

    fn parse(text: &str) -> Result<Self, String> {
        if text == "off" {
            return Ok(Self(Vec::new()));
        }
        ListenAddr::parse(text).map(|addr| Self(vec![addr]))
    }
}

impl Setting for ListenAddrs {
    fn read(value: &Value) -> Result<Self, String> {
        match value {
            Value::Text(text) => Self::parse(text),
            Value::Given(text) => {
                text.split(',').map(|part| Self::parse(part.trim())).collect::<Result<Vec<_>, _>>()
            }
            .and_then(Self::join),
            Value::List(items) => items
                .iter()
                .map(|item| match item {
                    Value::Text(text) => Self::parse(text),
                    other => Err(format!("an address is a string, not {}", other.kind())),
                })
                .collect::<Result<Vec<_>, _>>()
                .and_then(Self::join),
            Value::Integer(port) => Err(only_a_port(port)),
            Value::Boolean(false) => Ok(Self(Vec::new())),
            other => Err(format!(
                "must be \"host:port\", a list of them or \"off\", not {}",
                other.kind()
            )),
        }
    }
}

impl ListenAddrs {
    /// Joins the members of a list, in which `"off"` makes no sense beside an address.
    fn join(parts: Vec<Self>) -> Result<Self, String> {
        if parts.len() > 1 && parts.iter().any(|part| part.0.is_empty()) {
            return Err("\"off\" cannot be part of a list of addresses".to_owned());
        }
        Ok(Self(parts.into_iter().flat_map(|part| part.0).collect()))
    }
}

/// The addresses that share a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Network {
    address: IpAddr,
    bits: u8,
}

impl Network {
    /// The first `bits` of `address`.
    fn masked(address: IpAddr, bits: u8) -> u128 {
        let (value, width) = match address {
            IpAddr::V4(address) => (u128::from(address.to_bits()), 32),
            IpAddr::V6(address) => (address.to_bits(), 128),
        };
        // For no bits the shift is by the whole width, which `>>` does not take.
        value.checked_shr(width - u32::from(bits)).unwrap_or(0)
    }

    fn contains(self, address: IpAddr) -> bool {
        self.address.is_ipv4() == address.is_ipv4()
            && Self::masked(address, self.bits) == Self::masked(self.address, self.bits)
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || {
            format!(
                "`{text}` is not a network; write \"10.0.0.0/8\", \"2001:db8::/32\" or an address"
            )
        };
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| malformed())?;
        let width = if address.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Ok(width), str::parse::<u8>).map_err(|_| malformed())?;
        if bits > width {
            return Err(format!("`{text}`: this address family has {width} bits"));
        }
        if bits == 0 {
            return Err(format!(
                "`{text}` matches every address: list the addresses of the proxies"
            ));
        }
        Ok(Self { address, bits })
    }
}

/// Networks, none or more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Networks(Vec<Network>);

impl Networks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `address` is in one of them. An IPv4-mapped IPv6 address counts as the IPv4 address.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|network| network.contains(address))
    }
}

#[cfg(test)]
impl Networks {
    /// The network that `text` names.
    pub(crate) fn of(text: &str) -> Self {
        Self(vec![text.parse().expect("a network")])
    }
}

impl Setting for Networks {
    fn read(value: &Value) -> Result<Self, String> {
        let networks = Vec::<String>::read(value)?;
        networks.iter().map(|text| text.parse()).collect::<Result<_, _>>().map(Self)
    }
}

/// Protocols by host names. Cloning costs a reference count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerNames(Arc<[(String, &'static str)]>);

impl ServerNames {
    /// The name of the protocol for clients that ask for `host`, or [`WEBSOCKET`].
    pub(crate) fn protocol_of(&self, host: &str) -> Option<&'static str> {
        // RFC 6066, section 3: it has no dot at its end, and no case.
        let named = self.0.iter().find(|(name, _)| name.eq_ignore_ascii_case(host));
        named.map(|(_, protocol)| *protocol)
    }

    /// Reads a list of `HOST=PROTOCOL`.
    ///
    /// # Errors
    ///
    /// What is wrong with it, without the key.
    pub(crate) fn read(value: &Value, protocols: Protocols) -> Result<Self, String> {
        let known: Vec<&str> = protocols.iter().map(|row| row.name).collect();
        let mut names: Vec<(String, &'static str)> = Vec::new();
        for text in Vec::<String>::read(value)? {
            let (host, protocol) = text
                .split_once('=')
                .filter(|(host, _)| !host.is_empty())
                .ok_or_else(|| format!("`{text}` names no protocol; write \"host=mqtt\""))?;
            let mut all = known.iter().copied().chain([WEBSOCKET]);
            let protocol = all.find(|name| *name == protocol).ok_or_else(|| {
                format!("`{text}`: `{protocol}` is not {} or {WEBSOCKET}", known.join(", "))
            })?;
            if names.iter().any(|(name, _)| name.eq_ignore_ascii_case(host)) {
                return Err(format!("has {host} twice"));
            }
            names.push((host.to_owned(), protocol));
        }
        Ok(Self(names.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_names_select_protocols() {
        let read =
            |text: &str| ServerNames::read(&Value::Given(text.to_owned()), Protocols::default());
        let names = read("mqtt.example.com=mqtt,web.example.com=websocket").expect("read");
        assert_eq!(names.protocol_of("MQTT.example.com"), Some("mqtt"));
        assert_eq!(names.protocol_of("web.example.com"), Some("websocket"));
        assert_eq!(names.protocol_of("example.com"), None);
        assert!(read("mqtt.example.com").expect_err("refused").contains("host=mqtt"));
        assert!(read("=mqtt").expect_err("refused").contains("host=mqtt"));
        assert!(
            read("a=sqs")
                .expect_err("refused")
                .contains("`sqs` is not amqp, amqp10, mqtt, stomp, openwire, stream or websocket")
        );
        assert!(read("a=mqtt,A=amqp").expect_err("refused").contains("A twice"));
    }

    fn read(text: &str) -> Result<Vec<String>, String> {
        ListenAddrs::read(&Value::Given(text.to_owned()))
            .map(|addrs| addrs.0.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn addresses_are_read() {
        assert_eq!(read("127.0.0.1:0"), Ok(vec!["127.0.0.1:0".to_owned()]));
        assert_eq!(read("localhost:5672,[::1]:5672").map(|addrs| addrs.len()), Ok(2));
        assert_eq!(read("[::1]:5672"), Ok(vec!["[::1]:5672".to_owned()]));
        assert_eq!(read("off"), Ok(Vec::new()));
        assert_eq!(read("*:5672"), Ok(vec!["0.0.0.0:5672".to_owned()]));
    }

    #[test]
    fn bad_addresses_say_what_is_wrong() {
        assert!(read("5672").expect_err("refused").contains("host:port"));
        assert!(read(":5672").expect_err("refused").contains("host:port"));
        assert!(read("::1:5672").expect_err("refused").contains("brackets"));
        assert!(read("127.0.0.1:65536").expect_err("refused").contains("0 to 65535"));
        assert!(read("off,127.0.0.1:1").expect_err("refused").contains("part of a list"));
    }

    #[test]
    fn a_list_holds_only_strings() {
        let list = Value::List(vec![Value::Text("127.0.0.1:1".to_owned()), Value::Integer(2)]);
        assert!(ListenAddrs::read(&list).expect_err("refused").contains("an address is a string"));
    }

    #[test]
    fn networks_contain_their_addresses() {
        let read = |text: &str| Networks::read(&Value::Given(text.to_owned()));
        let networks = read("10.0.0.0/8, 192.0.2.7,2001:db8::/33").expect("networks");
        for (address, is_within) in [
            ("10.255.0.1", true),
            ("::ffff:10.1.2.3", true),
            ("11.0.0.1", false),
            ("192.0.2.7", true),
            ("192.0.2.6", false),
            ("2001:db8:7fff::1", true),
            ("2001:db8:8000::1", false),
            ("::a00:1", false),
        ] {
            assert_eq!(networks.contains(address.parse().expect("one")), is_within, "{address}");
        }
        assert!(!read("").expect("none").contains(IpAddr::from([127, 0, 0, 1])));
        for (text, why) in [
            ("10.0.0.0/33", "32 bits"),
            ("10.0.0/8", "is not a network"),
            ("10.0.0.0/x", "is not a network"),
            ("proxy.example", "is not a network"),
            ("0.0.0.0/0", "every address"),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.contains(why), "{error}");
        }
    }
}
