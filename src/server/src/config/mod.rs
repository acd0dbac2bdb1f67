//! The configuration: its sections and defaults, and loading it from all its sources.
//!
//! Sources overlay each other key by key: the defaults here, an image's, the file, the environment
//! (`ISTHMUS__LISTENERS__AMQP`), then the command line (`--set`, `--data-dir`). Loading is in
//! three steps: [`sources`] turns each source into key paths with their values and origins,
//! [`keys`] reads each value into its field and checks its range, and [`Config::check`] checks what
//! concerns several keys. Every step reports all the problems it finds.

mod alarms;
mod auth_http;
mod aws;
mod backends;
mod bridges;
mod cluster;
mod elsewhere;
pub(crate) mod encryption;
mod image;
mod keys;
mod listen;
mod mesh;
mod mqtt;
mod oidc;
mod openwire;
mod outgoing;
mod per_listener;
pub(crate) mod secret_file;
mod sources;
mod sql;
mod stream;
mod structured;
mod tls;
mod traces;
mod value;
mod volume;

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::str::FromStr;

use isthmus_auth::CertificateName;
use tracing_subscriber::filter::{LevelFilter, Targets};

pub(crate) use alarms::{Alarms, MemoryLimit};
pub(crate) use aws::Aws;
pub(crate) use aws::cloudwatch::{self, CloudWatch};
pub(crate) use aws::firehose;
pub(crate) use aws::mobile::{BodyFormat, Mobile};
pub(crate) use backends::{Backend, Backends, Ldap, OAuth2};
pub(crate) use cluster::{Cluster, NodeRole, Nodes, PeerTls, StandbyClients};
pub(crate) use isthmus_api::units::{ByteSize, TimeSpan};
use keys::Keys;
pub(crate) use listen::{
    ANY, Configured, HTTP, ListenAddr, ListenAddrs, Listeners, Networks, ServerNames,
};
pub(crate) use mqtt::Mqtt;
pub(crate) use outgoing::OutgoingError;
pub(crate) use sources::{Origin, Problem, Sources};
pub(crate) use sql::Sql;
pub(crate) use stream::StreamProtocol;
pub(crate) use tls::{ClientAuth, ExpiredCrls, Tls, TlsVersion};
pub(crate) use traces::Traces;
use value::{Setting, Value, read_word};
use volume::AutoSize;
pub(crate) use volume::VolumeSizes;

use crate::default_user::DefaultUser;
use crate::protocols::Protocols;

/// The whole configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Config {
    /// The protocols that the server speaks. No setting changes them: the listeners follow from
    /// them.
    pub(crate) protocols: Protocols,
    /// `--resume-outgoing`. It has no key, because a restore drill copies the configuration file.
    pub(crate) resume_outgoing: bool,
    /// `--force-standalone`. It has no key, because it is meant for one start.
    pub(crate) force_standalone: bool,
    /// From the environment. It has no keys, because only the first start uses it.
    pub(crate) default_user: DefaultUser,
    /// Where the broker keeps everything it stores.
    pub(crate) data_dir: DataDirPath,
    /// `[listeners]`
    pub(crate) listeners: Listeners,
    /// `[tls]`
    pub(crate) tls: Tls,
    /// `[log]`
    pub(crate) log: Log,
    /// `[auth]`
    pub(crate) auth: Auth,
    /// `[definitions]`
    pub(crate) definitions: Definitions,
    /// `[limits]`
    pub(crate) limits: Limits,
    /// `[alarms]`
    pub(crate) alarms: Alarms,
    /// `[amqp]`
    pub(crate) amqp: Amqp,
    /// `[mqtt]`
    pub(crate) mqtt: Mqtt,
    /// `[stomp]`
    pub(crate) stomp: Stomp,
    /// `[openwire]`
    pub(crate) openwire: openwire::OpenWire,
    /// `[stream]`
    pub(crate) stream: StreamProtocol,
    /// `[sql]`
    pub(crate) sql: Sql,
    /// `[aws]`
    pub(crate) aws: Aws,
    /// `[[bridges]]`, `[[bridge_grants]]` and `[secrets]`
    pub(crate) bridges: isthmus_bridge::Config,
    /// `[mesh]`
    pub(crate) mesh: mesh::Mesh,
    /// `[outgoing]`
    pub(crate) outgoing: outgoing::Outgoing,
    /// `[websocket]`
    pub(crate) websocket: WebSocket,
    /// `[storage]`
    pub(crate) storage: Storage,
    /// `[encryption]`
    pub(crate) encryption: encryption::Encryption,
    /// `[traces]`
    pub(crate) traces: Traces,
    /// `[shutdown]`
    pub(crate) shutdown: Shutdown,
    /// `[cluster]`
    pub(crate) cluster: Cluster,
}

/// The data directory. A relative path starts at the working directory.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DataDirPath(pub(crate) PathBuf);

impl Default for DataDirPath {
    fn default() -> Self {
        Self(PathBuf::from("data"))
    }
}

/// `[log]`
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Log {
    /// Which events are logged.
    pub(crate) level: LogLevel,
    /// The form of a log line.
    pub(crate) format: LogFormat,
}

/// A level (`info`), optionally followed by levels of single modules
/// (`info,isthmus_storage=debug`).
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LogLevel(pub(crate) Targets);

impl Default for LogLevel {
    fn default() -> Self {
        Self(quiet_raft(Targets::new().with_default(LevelFilter::INFO)))
    }
}

impl FromStr for LogLevel {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let text = &text.to_ascii_lowercase().replace("warning", "warn").replace(' ', "");
        // `Targets` would read a misspelt level as the name of a module.
        let level = |word: &str| LEVELS.contains(&word);
        let well_formed = text.split(',').all(|part| match part.split_once('=') {
            Some((module, word)) => !module.is_empty() && level(word),
            None => level(part),
        });
        if !well_formed {
            return Err(());
        }
        let targets: Targets = text.parse().map_err(drop)?;
        let is_named = text.split(',').any(|part| part.starts_with(RAFT));
        Ok(Self(if is_named { targets } else { quiet_raft(targets) }))
    }
}

/// The prefix of openraft's modules.
const RAFT: &str = "openraft";

/// Those that only pass requests on. Their errors say that consensus has ended, as it does at every
/// planned stop; if it ends by itself, the broker says so.
const RAFT_REQUESTS: &str = "openraft::raft::";

/// Logs only errors of openraft, unless it is named. It logs its internal state many times a second
/// while there is no majority, and a warning whenever a peer does not answer. The modules around it
/// log what matters to operators.
fn quiet_raft(targets: Targets) -> Targets {
    let most = targets.default_level().unwrap_or(LevelFilter::OFF);
    let targets = targets.with_target(RAFT, most.min(LevelFilter::ERROR));
    targets.with_target(RAFT_REQUESTS, LevelFilter::OFF)
}

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// The form of a log line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LogFormat {
    /// For people: time, level, message, `key=value` fields.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

impl FromStr for LogFormat {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(()),
        }
    }
}

/// `[auth]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Auth {
    /// Whether the user guest is created if there never were users.
    pub(crate) guest: bool,
    /// The part of a client's certificate that is its user name.
    pub(crate) certificate_user: CertificateUser,
    /// The authentication backends, in the order in which a login tries them.
    pub(crate) backends: Backends,
    /// A file with the secret that encrypts the key ring; empty for the usual one.
    pub(crate) secret_file: PathBuf,
    /// `[auth.oauth2]`
    pub(crate) oauth2: OAuth2,
    /// `[auth.oidc]`
    pub(crate) oidc: oidc::Oidc,
    /// `[auth.ldap]`
    pub(crate) ldap: Ldap,
    /// `[auth.http]`
    pub(crate) http: auth_http::AuthHttp,
    /// Memory argon2id uses for a new password hash.
    pub(crate) argon2_memory_bytes: ByteSize,
    /// Passes argon2id makes over that memory.
    pub(crate) argon2_iterations: u32,
    /// Lanes argon2id divides that memory into.
    pub(crate) argon2_parallelism: u32,
    /// The longest password, in bytes; a longer one is refused before it is hashed.
    pub(crate) password_bytes_max: u32,
}

/// The part of a client's certificate that is its user name.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct CertificateUser(pub(crate) CertificateName);

impl FromStr for CertificateUser {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Ok(Self(match text {
            "common_name" => CertificateName::CommonName,
            "distinguished_name" => CertificateName::DistinguishedName,
            "dns_name" => CertificateName::DnsName,
            "email" => CertificateName::Email,
            "uri" => CertificateName::Uri,
            _ => return Err(()),
        }))
    }
}

impl Setting for CertificateUser {
    fn read(value: &Value) -> Result<Self, String> {
        let words = "\"common_name\", \"distinguished_name\", \"dns_name\", \"email\" or \"uri\"";
        read_word(value, words)
    }
}

/// `[definitions]`
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Definitions {
    /// A file of definitions, as RabbitMQ exports them; empty for none.
    pub(crate) file: PathBuf,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            guest: true,
            certificate_user: CertificateUser::default(),
            backends: Backends::default(),
            secret_file: PathBuf::new(),
            oauth2: OAuth2::default(),
            oidc: oidc::Oidc::default(),
            ldap: Ldap::default(),
            http: auth_http::AuthHttp::default(),
            // OWASP's recommendation for argon2id, about 20 ms on a server core.
            argon2_memory_bytes: ByteSize::mib(19),
            argon2_iterations: 2,
            argon2_parallelism: 1,
            password_bytes_max: 256,
        }
    }
}

/// `[limits]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Limits {
    /// Client connections open at once, all listeners together.
    pub(crate) connections_max: u32,
    /// Channels per connection.
    pub(crate) channels_max: u32,
    /// The largest frame.
    pub(crate) frame_bytes_max: ByteSize,
    /// The largest message body.
    pub(crate) message_bytes_max: ByteSize,
    /// Time from accepting a connection to the end of its authentication.
    pub(crate) handshake_timeout: TimeSpan,
    /// Published bytes of one connection that are read and not yet committed; beyond it the
    /// broker stops reading from the connection.
    pub(crate) connection_publish_bytes_max: ByteSize,
    /// Bytes waiting to be written to one connection; beyond it deliveries to it pause.
    pub(crate) outbox_bytes_max: ByteSize,
    /// Bytes of retained messages of one virtual host, about; beyond it a message that asks to be
    /// retained is refused.
    pub(crate) retained_bytes: ByteSize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 100_000,
            channels_max: 2047,
            frame_bytes_max: ByteSize::kib(128),
            message_bytes_max: ByteSize::mib(128),
            handshake_timeout: TimeSpan::secs(10),
            connection_publish_bytes_max: ByteSize::mib(4),
            outbox_bytes_max: ByteSize::kib(512),
            retained_bytes: ByteSize::mib(256),
        }
    }
}

/// `[amqp]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Amqp {
    /// The heartbeat interval proposed to clients; 0s proposes none.
    pub(crate) heartbeat: TimeSpan,
    /// The virtual host that always exists.
    pub(crate) default_vhost: String,
    /// The largest frame of a client that logs in.
    pub(crate) initial_frame_bytes_max: ByteSize,
    /// The user of AMQP 1.0 clients that do not log in; empty to refuse them.
    pub(crate) anonymous_user: String,
    /// That user's password.
    pub(crate) anonymous_password: backends::Password,
}

impl Default for Amqp {
    fn default() -> Self {
        Self {
            heartbeat: TimeSpan::secs(60),
            default_vhost: "/".to_owned(),
            initial_frame_bytes_max: ByteSize::kib(8),
            anonymous_user: String::new(),
            anonymous_password: backends::Password(isthmus_ldap::Secret::new("")),
        }
    }
}

/// `[websocket]`
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct WebSocket {
    /// The allowed origins of scripts in browsers; `*` for any.
    pub(crate) origins: Vec<String>,
}

/// `[stomp]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Stomp {
    /// The virtual host of clients that name none; empty for `amqp.default_vhost`.
    pub(crate) vhost: String,
    /// Whether the header `host` of a CONNECT names the virtual host.
    pub(crate) host_is_vhost: bool,
    /// The largest body of a message.
    pub(crate) body_bytes_max: ByteSize,
    /// Subscriptions per client.
    pub(crate) subscriptions_max: u32,
}

impl Default for Stomp {
    fn default() -> Self {
        Self {
            vhost: String::new(),
            host_is_vhost: true,
            body_bytes_max: ByteSize::mib(16),
            subscriptions_max: 10_000,
        }
    }
}

/// `[storage]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Storage {
    /// The size of a log segment.
    pub(crate) segment_bytes: AutoSize,
    /// A checkpoint is written when the log has grown by this much.
    pub(crate) checkpoint_after_bytes: AutoSize,
    /// The memory for messages of durable queues.
    pub(crate) body_cache_bytes: ByteSize,
    /// The rate at which page files are verified in the background; 0 turns it off.
    pub(crate) scrub_bytes_per_second: ByteSize,
    /// The interval at which a page file is verified.
    pub(crate) scrub_interval: TimeSpan,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            segment_bytes: AutoSize(None),
            checkpoint_after_bytes: AutoSize(None),
            body_cache_bytes: ByteSize::mib(128),
            scrub_bytes_per_second: ByteSize::mib(32),
            scrub_interval: TimeSpan::secs(7 * 86_400),
        }
    }
}

/// `[shutdown]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Shutdown {
    /// How many seconds connections may take to close after a signal to stop.
    pub(crate) drain_s: u32,
}

impl Default for Shutdown {
    fn default() -> Self {
        Self { drain_s: 10 }
    }
}

impl Config {
    /// What in the environment looks like a setting and is none.
    fn ignored(sources: &Sources, protocols: Protocols) -> Vec<Problem> {
        sources.ignored(&Keys::new(protocols))
    }

    /// What is valid, but probably a mistake.
    pub(crate) fn warnings(&self, sources: &Sources) -> Vec<Problem> {
        let mut warnings = Self::ignored(sources, self.protocols);
        warnings.extend(self.data_dir_warning(sources));
        warnings
    }

    /// Loads the configuration of a server that speaks `protocols` from its sources.
    ///
    /// # Errors
    ///
    /// Every problem found, in the order of the sources.
    pub(crate) fn load(sources: &Sources, protocols: Protocols) -> Result<Self, Vec<Problem>> {
        let keys = Keys::new(protocols);
        let (entries, mut problems) = sources.read(&keys);
        let mut config =
            Self { protocols, listeners: Listeners::new(protocols), ..Self::default() };
        for entry in &entries {
            if let Err(message) = keys.apply(&mut config, &entry.key, &entry.value) {
                problems.push(entry.problem(message));
            }
        }
        config.keep_earlier_data_dir(sources, &entries);
        config.tls.find_mounted();
        if config.cluster.is_node_by_host_name
            && let Some(entry) = entries.iter().rfind(|entry| entry.key == "cluster.node")
            && let Err(message) =
                config.cluster.find_node(&rustix::system::uname().nodename().to_string_lossy())
        {
            problems.push(entry.problem(message));
        }
        if problems.is_empty() {
            config.check(&entries, &mut problems);
        }
        if problems.is_empty() { Ok(config) } else { Err(problems) }
    }

    /// Checks what concerns more than one key.
    fn check(&self, entries: &[sources::Entry], problems: &mut Vec<Problem>) {
        let origin = |key: &str| {
            let entry = entries.iter().rfind(|entry| entry.key == key);
            entry.map_or(Origin::Default, |entry| entry.origin.clone())
        };
        let mut report = |key: &str, message: String| {
            problems.push(Problem { origin: origin(key), key: key.to_owned(), message });
        };
        let segment = self.storage.segment_bytes.0.unwrap_or(volume::SEGMENT);
        let checkpoint = self.storage.checkpoint_after_bytes.0.unwrap_or(volume::CHECKPOINT_AFTER);
        if checkpoint < segment {
            // Reported for the key that was set.
            let (key, message) = match origin("storage.checkpoint_after_bytes") {
                Origin::Default => (
                    "storage.segment_bytes",
                    format!("must be at most storage.checkpoint_after_bytes ({checkpoint})"),
                ),
                _ => (
                    "storage.checkpoint_after_bytes",
                    format!("must be at least storage.segment_bytes ({segment})"),
                ),
            };
            report(key, message);
        }
        let Sql { memory_limit, max_memory_limit, .. } = self.sql;
        if memory_limit > max_memory_limit {
            let message = format!("must be at most sql.max_memory_limit ({max_memory_limit})");
            report("sql.memory_limit", message);
        }
        for backend in &self.auth.backends.0 {
            let problem = match backend {
                Backend::Internal => None,
                Backend::OAuth2 => self.auth.oauth2.check(),
                Backend::Ldap => self.auth.ldap.check(),
                Backend::Http => self.auth.http.check(),
            };
            if let Some((key, message)) = problem {
                report(key, message);
            }
        }
        if let Some((key, message)) = self.auth.oidc.check(&self.auth.oauth2) {
            report(&key, message);
        }
        let has_anonymous_users = self.listeners.anonymous_users.values().next().is_some();
        if has_anonymous_users && !self.auth.backends.0.contains(&Backend::Internal) {
            report("listeners.anonymous_users", "needs \"internal\" in auth.backends".to_owned());
        }
        for (key, message) in self
            .tls
            .check(&self.listeners)
            .into_iter()
            .chain(self.cluster.check())
            .chain(self.bridges.check())
            .chain(self.mesh.check(&self.bridges))
            .chain(self.encryption.check())
        {
            report(key, message);
        }
        if !self.tls.is_on() && !self.tls.is_optional() {
            let defaults = Listeners::new(self.protocols);
            let pairs = self.listeners.iter().zip(defaults.iter()).filter(|(each, _)| each.is_tls);
            for (each, default) in pairs {
                if !each.addrs.0.is_empty() && each.addrs != default.addrs {
                    let message = "needs tls.certificate and tls.key, or \"off\"".to_owned();
                    report(&format!("listeners.{}", each.listener.name), message);
                }
            }
        }
        let mut taken: Vec<(&str, &ListenAddr)> = Vec::new();
        // An optional listener at its default address gives way to a configured one.
        let gives_way = |name| {
            self.listeners
                .iter()
                .any(|each| each.listener.name == name && each.may_be_skipped(true))
        };
        for (name, addrs) in self.open_listeners().filter(|(name, _)| !gives_way(*name)) {
            for addr in addrs.0.iter().filter(|addr| addr.port != 0) {
                match taken.iter().find(|(_, other)| *other == addr) {
                    Some((other, _)) => report(
                        &format!("listeners.{name}"),
                        format!("{addr} is already used by listeners.{other}"),
                    ),
                    None => taken.push((name, addr)),
                }
            }
        }
        if self.open_listeners().all(|(_, addrs)| addrs.0.is_empty()) {
            report("listeners.amqp", "every listener is off; set at least one address".to_owned());
        }
    }

    /// The listeners that are opened, by name; those that are off have no address.
    pub(crate) fn open_listeners(&self) -> impl Iterator<Item = (&'static str, &ListenAddrs)> {
        let open = self.listeners.iter().filter(|each| self.tls.is_on() || !each.is_tls);
        open.map(|each| (each.listener.name, &each.addrs))
    }

    /// `vhost`, or the virtual host of AMQP clients that name none if it is empty.
    pub(crate) fn vhost_or_default<'a>(&'a self, vhost: &'a str) -> &'a str {
        if vhost.is_empty() { &self.amqp.default_vhost } else { vhost }
    }

    /// The data directory.
    pub(crate) fn data_dir(&self) -> &Path {
        &self.data_dir.0
    }
}
