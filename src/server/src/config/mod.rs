//! The configuration: its sections and defaults, and loading it from all its sources.
//! Each setting is declared once, with [`settings!`].
//!
//! Sources overlay each other key by key: the defaults here, an image's, a plan, the file, the
//! environment (`ISTHMUS__LISTENERS__AMQP`), then the command line (`--set`, `--data-dir`). Loading is in
//! three steps: [`sources`] turns each source into key paths with their values and origins,
//! [`keys`] reads each value into its field and checks its range, and [`Config::check`] checks what
//! concerns several keys. Every step reports all the problems it finds.

pub(crate) mod agreement;
mod alarms;
mod auth_http;
mod aws;
mod backends;
pub(crate) mod backup;
mod bridges;
mod checks;
mod cluster;
mod declare;
pub(crate) mod documents;
mod elsewhere;
pub(crate) mod encryption;
mod ephemeral;
pub(crate) mod image;
mod keys;
mod listen;
mod mesh;
mod mqtt;
mod oidc;
mod openwire;
mod outgoing;
mod per_listener;
mod prometheus;
mod proxies;
mod redacted;
pub(crate) mod secret_file;
mod source;
mod sources;
mod sql;
mod stream;
mod structured;
mod templates;
mod test_mode;
mod tls;
mod traces;
mod value;
mod volume;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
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
use checks::{empty_or, not_empty, scrub_rate, vhost_name};
pub(crate) use cluster::{Cluster, NodeRole, Nodes, PeerTls, StandbyClients};
use declare::settings;
pub(crate) use isthmus_api::units::{ByteSize, TimeSpan};
use keys::Keys;
#[cfg(test)]
pub(crate) use listen::Networks;
pub(crate) use listen::{
    ANY, Configured, HTTP, ListenAddr, ListenAddrs, Listeners, PROMETHEUS, ServerNames,
};
pub(crate) use mqtt::Mqtt;
pub(crate) use outgoing::OutgoingError;
pub(crate) use sources::{Origin, Problem, Sources};
pub(crate) use sql::Sql;
pub(crate) use stream::StreamProtocol;
pub(crate) use templates::CertificateTemplates;
pub(crate) use tls::{ClientAuth, ExpiredCrls, Paths, Tls, TlsVersion};
pub(crate) use traces::Traces;
use value::{Setting, Value, read_word};
use volume::AutoSize;
pub(crate) use volume::VolumeSizes;

use crate::default_user::DefaultUser;
use crate::protocols::Protocols;

settings! {
    /// The whole configuration.
    struct Config in "" {
        /// The directory for all data; created with mode 0700. A relative path is resolved against
        /// the working directory.
        data_dir: PathBuf = "data", check(|path| not_empty(path));
        bridges: isthmus_bridge::Config = section;
        listeners: Listeners = section;
        tls: Tls = section;
        log: Log = section;
        audit_log: AuditLog = section;
        trash: backup::Trash = section;
        backup: backup::Backup = section;
        auth: Auth = section;
        definitions: Definitions = section;
        source: source::Source = section;
        limits: Limits = section;
        alarms: Alarms = section;
        amqp: Amqp = section;
        mqtt: Mqtt = section;
        aws: Aws = section;
        mesh: mesh::Mesh = section;
        outgoing: outgoing::Outgoing = section;
        websocket: WebSocket = section;
        stomp: Stomp = section;
        stream: StreamProtocol = section;
        sql: Sql = section;
        openwire: openwire::OpenWire = section;
        storage: Storage = section;
        encryption: encryption::Encryption = section;
        prometheus: prometheus::Prometheus = section;
        traces: Traces = section;
        shutdown: Shutdown = section;
        cluster: Cluster = section;
        /// The protocols that the server speaks. No setting changes them: the listeners follow from
        /// them.
        protocols: Protocols;
        /// `--resume-outgoing`. It has no key, because a restore drill copies the configuration
        /// file.
        resume_outgoing: bool;
        /// `--force-standalone`. It has no key, because it is meant for one start.
        force_standalone: bool;
        /// `--ephemeral`. It has no key, because it changes the defaults of other keys.
        is_ephemeral: bool;
        /// From the environment. It has no keys, because only the first start uses it.
        default_user: DefaultUser;
        /// What is planned from `source.path`, beside the settings.
        start: Option<crate::source::Start>;
        /// See [`image`].
        unused_volume: Option<PathBuf>;
        /// The changed settings without secrets, for support bundles.
        redacted: serde_json::Map<String, serde_json::Value>;
    }
}

settings! {
    struct Log in "log" {
        /// off, error, warn, info, debug or trace, optionally with levels for individual modules:
        /// "info,isthmus_storage=debug". `isthmus log-level` changes it at run time.
        level: LogLevel = "info";
        /// "text" or "json" (one object per line), on standard error.
        format: LogFormat = "text";
    }
}

settings! {
    struct AuditLog in "audit_log" {
        /// How long entries are kept. The leader's limits apply, so use the same on every node.
        retention: TimeSpan = "90d", range("1s"..="3650d");
        /// The maximum size; an entry with one change counts about 1,000 bytes. Every node keeps the
        /// entries in memory. See docs/guides/audit-log.md.
        bytes_max: ByteSize = "16 MiB", range("64 KiB"..="64 MiB");
    }
}

/// A level (`info`), optionally followed by levels of single modules
/// (`info,isthmus_storage=debug`).
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LogLevel {
    pub(crate) targets: Targets,
    pub(crate) text: String,
}

impl LogLevel {
    pub(crate) const SYNTAX: &str = "off, error, warn, info, debug or trace, \
        alone or with levels of modules like \"info,isthmus_storage=debug\"";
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
        let targets = if is_named { targets } else { quiet_raft(targets) };
        Ok(Self { targets, text: text.clone() })
    }
}

impl Setting for LogLevel {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, Self::SYNTAX)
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogFormat {
    /// For people: time, level, message, `key=value` fields.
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

impl Setting for LogFormat {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"text\" or \"json\"")
    }
}

settings! {
    struct Auth in "auth" {
        /// Users are stored with the broker's data, and edited with `isthmus users`, the web
        /// console or the management API. If there are none at the first start, create the
        /// administrator guest with the password guest, for local logins only. ISTHMUS_DEFAULT_USER
        /// and ISTHMUS_DEFAULT_PASS in the environment create another user instead: see
        /// docs/guides/containers.md.
        guest: bool = true;
        /// Lets guest log in from other machines, as in RabbitMQ's container image. Its default
        /// password is public, so use this only in a trusted network.
        remote_guest: bool = false;
        /// Accepts any credentials at the listeners in listeners.anonymous_users: a client with an
        /// unknown user or a wrong password becomes the anonymous user. Never for the management API.
        anonymous_fallback: bool = false;
        /// Whether a topic subscriber also needs configure, write and read permission on the queue
        /// of its subscription, such as mqtt-subscription-…, as in RabbitMQ.
        subscription_permissions: bool = false;
        /// The part of a client's certificate that is the user name in certificate logins (SASL
        /// EXTERNAL): "common_name", "distinguished_name" (in RFC 4514 format), "dns_name", "email"
        /// or "uri" (the first of the certificate's alternative names).
        certificate_user: CertificateUser = "common_name";
        /// Permission templates for devices, as { USER = "ca.pem" } (one path or a list): every
        /// certificate of those CAs gets the permissions and limits of USER, with its own name as
        /// {username}. The word "proxy" stands for listeners.proxy_certificates. With
        /// { USER = { ca = "ca.pem", vhost = "NAME" } }, clients that name no virtual host get that
        /// one. See docs/guides/devices.md.
        certificate_templates: CertificateTemplates = {};
        /// Whether such a device may use a client ID other than its name. It can then lock out a
        /// device that has no session, by taking its ID.
        any_device_client_id: bool = false;
        /// Intermediate CAs whose certificates log in as users (one path or a list). With templates,
        /// a CA that tls.client_ca has without its issuer must be listed here or in a template.
        cas_without_template: Paths = "";
        /// The authentication backends. A login tries them in this order until one accepts it; that
        /// one also decides what the user may do: "internal" (its own users), "oauth2"
        /// ([auth.oauth2]), "ldap" ([auth.ldap]), "http" ([auth.http]).
        backends: Backends = ["internal"];
        /// A file with the secret that encrypts access keys and console sessions; it must be the
        /// same on every node. Further lines are previous secrets, which still decrypt. By default
        /// the secret is cluster.token or, without one, keys.secret in the data directory. See
        /// docs/guides/keys.md.
        secret_file: PathBuf = "";
        /// The memory cost of a new password hash (argon2id). Each hashing thread takes this
        /// much. There is one thread fewer than CPUs, within an eighth of the memory limit.
        // The defaults are OWASP's recommendation, about 20 ms on a server core.
        argon2_memory_bytes: ByteSize = "19 MiB", range("8 MiB"..="256 MiB");
        /// The number of passes over that memory.
        argon2_iterations: u32 = 2, range(1..=16);
        /// The number of lanes.
        argon2_parallelism: u32 = 1, range(1..=16);
        /// Whether password hashes of Mosquitto and Artemis are kept, instead of being replaced with
        /// argon2id at the first login. Logins are then about 100 times cheaper, but so is guessing
        /// a weak password.
        keep_imported_hashes: bool = false;
        /// Longer passwords are rejected without hashing them.
        password_bytes_max: u32 = 256, range(8..=1024);
        oauth2: OAuth2 = section;
        oidc: oidc::Oidc = section;
        ldap: Ldap = section;
        http: auth_http::AuthHttp = section;
    }
}

/// The part of a client's certificate that is its user name.
#[derive(Clone, Copy, Debug, PartialEq)]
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

settings! {
    struct Definitions in "definitions" {
        /// A file of definitions in JSON, as RabbitMQ and the management API (/api/definitions)
        /// export them: virtual hosts, users, permissions, policies, exchanges, queues, bindings,
        /// SNS topics and subscriptions. It is imported at the first start, and at the next start
        /// after it has changed. Changes made through the API in between are kept. Empty for none.
        file: PathBuf = "";
        /// Whether the shovels and federation upstreams of that file, or of source.path, run. Otherwise
        /// they are imported paused, because the old broker may still run them. Changing this imports
        /// the definitions again.
        start_bridges: bool = false;
    }
}

settings! {
    struct Limits in "limits" {
        /// The maximum number of client connections; further ones are closed at once.
        connections_max: u32 = 100000, range(1..=1_000_000);
        /// Channels per connection.
        channels_max: u32 = 2047, range(1..=65_535);
        /// The largest frame.
        frame_bytes_max: ByteSize = "128 KiB", range("4 KiB"..="16 MiB");
        /// The largest message body.
        message_bytes_max: ByteSize = "128 MiB", range("1 KiB"..="512 MiB");
        /// Time from accepting a connection to the end of its authentication.
        handshake_timeout: TimeSpan = "10s", range("100ms"..="5m");
        /// Published bytes per connection that are not committed yet. Beyond this limit, the broker
        /// stops reading the connection.
        connection_publish_bytes_max: ByteSize = "4 MiB", range("64 KiB"..="1 GiB");
        /// The write buffer of a connection; when it is full, deliveries pause. Bodies above 4 KiB,
        /// which are not copied, count as a quarter of their size. For clients that read less than
        /// 16 MB per second, counted in the same way, the limit is at most 96 KiB. Above 700 KiB, a
        /// client's acknowledgements may be delayed until it has read its pending deliveries.
        outbox_bytes_max: ByteSize = "512 KiB", range("16 KiB"..="64 MiB");
        /// Memory for the retained messages of a virtual host; beyond it further ones are rejected.
        /// One client gets only a share of it; see docs/guides/limits.md.
        retained_bytes: ByteSize = "256 MiB", range("0"..="64 GiB");
    }
}

settings! {
    struct Amqp in "amqp" {
        /// The heartbeat interval proposed to clients; "0s" proposes none.
        heartbeat: TimeSpan = "60s", range("0s"..="65535s");
        /// The virtual host of clients that name none. It is created if there is no other.
        default_vhost: String = "/", check(|name| vhost_name(name));
        /// The default queue type that a new virtual host gets unless it names one: "classic", "quorum"
        /// or "stream". Existing virtual hosts keep theirs.
        default_queue_type: String = "classic", check(|kind| checks::queue_type(kind));
        /// Enables the exchange amq.rabbitmq.event in this virtual host. Users who may read it see
        /// the connections, consumers, queues and users of all virtual hosts.
        event_exchange_vhost: String = "", check(|name| checks::empty_or(name, vhost_name));
        /// The consumer timeout where no argument or policy sets one, like RabbitMQ's consumer_timeout;
        /// "0s" for none. It applies to AMQP 0-9-1 and STOMP, and to AMQP 1.0 in queues that follow 4.3.
        consumer_timeout: TimeSpan = "0s", range("0s"..="3650d");
        /// Whether clients may redeclare an existing quorum queue as a classic queue, as with
        /// RabbitMQ's relaxed_checks_on_redeclaration.
        relaxed_quorum_redeclaration: bool = false;
        /// Whether queues with x-cache-size or x-cache-ttl ignore them, as with RabbitMQ's plugin. Like
        /// other queues with x-message-deduplication, they then hold a key only while it is queued.
        deduplicate_while_queued: bool = false;
        /// The largest frame before login. It must hold the password, which may be an access token.
        initial_frame_bytes_max: ByteSize = "8 KiB", range("4 KiB"..="128 KiB");
        /// At listeners that are not in listeners.anonymous_users, AMQP 1.0 clients without
        /// credentials are logged in as this user. They are rejected while it is empty.
        anonymous_user: String = "";
        /// That user's password.
        anonymous_password: backends::Password = "";
        /// Whether AMQP 1.0 clients may send a user-id that is not their login, as in ActiveMQ.
        /// Receivers get that name in the unverified property isthmus-user-id instead.
        accept_unverified_user_id: bool = false;
        /// Whether the AMQP 1.0 address A::Q is the queue Q, as in Artemis. Otherwise "::" is part
        /// of the name, as in ActiveMQ.
        split_at_double_colon: bool = true;
        /// Prefixes that mark an AMQP 1.0 address as a queue and are not part of its name, like
        /// Artemis's anycastPrefix: ["jms.queue."].
        anycast_prefixes: Vec<String> = [];
        /// Prefixes that mark it as a topic, like Artemis's multicastPrefix: ["jms.topic."].
        multicast_prefixes: Vec<String> = [];
    }
}

settings! {
    struct WebSocket in "websocket" {
        /// The allowed origins of scripts in browsers: a list like ["https://app.example.com"], or
        /// "*" for any. Clients outside of browsers are accepted if they send no origin, or the IP
        /// address (or localhost) that they have connected to.
        origins: Vec<String> = [];
        /// Whether those origins are also allowed at the listeners http and https.
        origins_at_http: bool = true;
        /// Ports of the listeners any and anys at which every origin is allowed, like [61614].
        any_origin_ports: Vec<u16> = [];
    }
}

settings! {
    /// Listeners with the "activemq" dialect use only vhost and the limits.
    struct Stomp in "stomp" {
        /// The virtual host of clients that name none; amqp.default_vhost if empty.
        vhost: String = "", check(|name| empty_or(name, vhost_name));
        /// Whether the header "host" of CONNECT selects the virtual host, if there is one of that
        /// name. With false all clients use the one above.
        host_is_vhost: bool = true;
        /// Whether every comma separates destinations, as in ActiveMQ: /queue/a,b is then two queues.
        /// Otherwise only a comma before a slash does.
        split_at_commas: bool = false;
        /// Prefixes that mark a destination as a queue and are not part of its name, like
        /// Artemis's anycastPrefix: ["jms.queue."].
        anycast_prefixes: Vec<String> = [];
        /// Prefixes that mark it as a topic, like Artemis's multicastPrefix: ["jms.topic."].
        multicast_prefixes: Vec<String> = [];
        /// The largest body of a message.
        body_bytes_max: ByteSize = "16 MiB", range("1 KiB"..="16 MiB");
        /// Subscriptions per client.
        subscriptions_max: u32 = 10000, range(1..=1_000_000);
    }
}

settings! {
    struct Storage in "storage" {
        /// The size of a log segment. "auto" is 64 MiB, or 1/64 of a volume below 4 GiB.
        segment_bytes: AutoSize = "auto", auto_or("1 MiB"..="1 GiB");
        /// A checkpoint is written when the log has grown by this much; at least one segment.
        /// "auto" is 512 MiB, or 1/8 of a volume below 4 GiB.
        checkpoint_after_bytes: AutoSize = "auto", auto_or("1 MiB"..="64 GiB");
        /// Disk space that is set aside, so that the node can start, deliver and purge on a full
        /// disk; 0 for none. "auto" is four segments and at least 16 MiB, but at most 256 MiB and
        /// 1/16 of the volume. See docs/guides/alarms.md.
        reserve_bytes: AutoSize = "auto", auto_or("0"..="64 GiB");
        /// Refuses to start with a missing or empty data directory, as after a failed mount. Run
        /// `isthmus storage init` before the first start, and after replacing a disk.
        require_data: bool = false;
        /// Memory for messages of durable queues. Recent messages are only in the log: when they
        /// use a tenth of it, they are paged to disk. At a fifth, publishers that build backlogs
        /// wait for that, and at two fifths all do. A quarter caches pages that were read. The
        /// rest is for messages in flight. It is never more than a quarter of alarms.memory, so
        /// that messages go to disk before that alarm is set.
        body_cache_bytes: ByteSize = "128 MiB", range("8 MiB"..="64 GiB");
        /// The least time between two commits. "2ms" saves CPU and IOPS at thousands of messages/s,
        /// but slows a client that waits for each confirm. See docs/guides/sizing.md.
        commit_interval: TimeSpan = "0s", range("0s"..="10ms");
        /// The maximum rate at which page files are verified in the background; 0 turns it off. See
        /// docs/reference/storage.md.
        scrub_bytes_per_second: ByteSize = "32 MiB",
            check(|rate| scrub_rate(*rate)), described("0, or 1 MiB to 64 GiB");
        /// The interval at which each page file is verified.
        scrub_interval: TimeSpan = "7d", range("1m"..="365d");
    }
}

settings! {
    struct Shutdown in "shutdown" {
        /// How many seconds connections may take to close after SIGTERM or SIGINT. A second signal
        /// exits at once.
        drain_s: u32 = 10, range(0..=3600);
    }
}

impl Auth {
    pub(crate) fn has_single_sign_on(&self) -> bool {
        !self.oidc.issuer.is_empty()
    }
}

impl Config {
    /// Whether `outgoing.proxy` is set, which overrides the proxy variables.
    pub(crate) fn has_proxy(&self) -> bool {
        self.outgoing.settings.proxy.is_some()
    }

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
        // Commands do not plan the source, whose settings the others may depend on.
        let has_source = |config: &Config| {
            crate::source::is_named(config) || crate::source::is_remembered(config.data_dir())
        };
        Self::load_if(sources, protocols, &|config| !has_source(config))
    }

    /// As [`Config::load`], but each key is checked only by itself.
    pub(crate) fn load_partial(sources: &Sources) -> Result<Self, Vec<Problem>> {
        Self::load_if(sources, Protocols::default(), &|_| false)
    }

    /// As [`Config::load`], for a start.
    pub(crate) fn load_whole(sources: &Sources) -> Result<Self, Vec<Problem>> {
        Self::load_if(sources, Protocols::default(), &|_| true)
    }

    fn load_if(
        sources: &Sources,
        protocols: Protocols,
        is_whole: &dyn Fn(&Config) -> bool,
    ) -> Result<Self, Vec<Problem>> {
        let keys = Keys::new(protocols);
        let (entries, mut problems) = sources.read(&keys);
        let mut config =
            Self { protocols, listeners: Listeners::new(protocols), ..Self::default() };
        if sources.ephemeral_dir.is_some() {
            config.set_ephemeral_defaults();
        }
        for entry in &entries {
            if let Err(message) = keys.apply(&mut config, &entry.key, &entry.value) {
                problems.push(entry.problem(message));
            }
        }
        if config.aws.test_mode {
            config.set_test_mode_defaults(sources, &entries);
        }
        config.redacted = redacted::settings(&keys, &entries);
        config.choose_image_data_dir(sources, &entries);
        config.tls.find_mounted();
        if config.cluster.is_node_by_host_name
            && let Some(entry) = entries.iter().rfind(|entry| entry.key == "cluster.node")
            && let Err(message) =
                config.cluster.find_node(&rustix::system::uname().nodename().to_string_lossy())
        {
            problems.push(entry.problem(message));
        }
        if let Some(directory) = &sources.ephemeral_dir {
            problems.extend(config.use_temporary_data(directory, sources, &entries));
        }
        if problems.is_empty() && is_whole(&config) {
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
        if self.auth.anonymous_fallback && !has_anonymous_users {
            report("auth.anonymous_fallback", "needs listeners.anonymous_users".to_owned());
        }
        if self.aws.sqs_accepts_any_key && self.aws.anonymous_user.is_empty() {
            report("aws.sqs_accepts_any_key", "needs aws.anonymous_user".to_owned());
        }
        let Self { amqp, stomp, .. } = self;
        for (key, prefixes, others) in [
            ("amqp.anycast_prefixes", &amqp.anycast_prefixes, &[][..]),
            ("amqp.multicast_prefixes", &amqp.multicast_prefixes, &amqp.anycast_prefixes[..]),
            ("stomp.anycast_prefixes", &stomp.anycast_prefixes, &[][..]),
            ("stomp.multicast_prefixes", &stomp.multicast_prefixes, &stomp.anycast_prefixes[..]),
        ] {
            if prefixes.iter().any(|prefix| prefix.is_empty() || others.contains(prefix)) {
                report(key, "a prefix must not be empty, or both anycast and multicast".to_owned());
            }
        }
        if has_anonymous_users && !self.auth.backends.0.contains(&Backend::Internal) {
            report("listeners.anonymous_users", "needs \"internal\" in auth.backends".to_owned());
        }
        for (key, message) in self
            .tls
            .check(&self.listeners)
            .into_iter()
            .chain(proxies::check(self))
            .chain(self.cluster.check())
            .chain(self.bridges.check())
            .chain(self.mesh.check(&self.bridges))
            .chain(self.auth.certificate_templates.check(self))
            .chain(self.encryption.check())
            .chain(test_mode::check(self))
        {
            report(key, message);
        }
        if !self.tls.is_on() && !self.tls.is_optional() {
            let defaults = Listeners::new(self.protocols);
            let pairs = self.listeners.iter().zip(defaults.iter()).filter(|(each, _)| each.is_tls);
            for (each, default) in pairs {
                if each.is_explicit && !each.addrs.0.is_empty() && each.addrs != default.addrs {
                    let message = "needs tls.certificate and tls.key, or \"off\"".to_owned();
                    report(&format!("listeners.{}", each.listener.name), message);
                }
            }
        }
        let mut taken: Vec<(&str, &ListenAddr)> = Vec::new();
        // An optional listener at its default address gives way to a configured one.
        let gives_way = |name| {
            self.listeners.iter().any(|each| each.listener.name == name && each.may_be_skipped())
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

    /// The keys of the settings that are on, of those that take the place of RabbitMQ's plugins.
    pub(crate) fn plugin_settings(&self) -> BTreeSet<String> {
        let open = self.open_listeners().filter(|(_, addrs)| !addrs.0.is_empty());
        let has_events = !self.amqp.event_exchange_vhost.is_empty();
        let events = has_events.then(|| "amqp.event_exchange_vhost".to_owned());
        open.map(|(name, _)| format!("listeners.{name}")).chain(events).collect()
    }

    /// `vhost`, or the virtual host of AMQP clients that name none if it is empty.
    pub(crate) fn vhost_or_default<'a>(&'a self, vhost: &'a str) -> &'a str {
        if vhost.is_empty() { &self.amqp.default_vhost } else { vhost }
    }

    /// The data directory.
    pub(crate) fn data_dir(&self) -> &Path {
        &self.data_dir
    }
}
