//! `isthmus status`, `queues`, `publish` and the other commands that operate a running broker over
//! its management API.

mod access;
mod address;
mod alerts;
pub mod api_client;
mod audit_log;
mod backup;
mod backup_schedule;
mod bridges;
mod clock;
pub mod cluster;
mod conditions;
mod confirm;
mod contexts;
mod data_streams;
mod definition_files;
mod definitions;
mod delivery_streams;
mod demo;
mod devices;
mod encryption;
mod federation;
mod find;
mod findings;
mod iam;
mod json_file;
mod keys;
mod limits;
mod local_credential;
mod log_level;
mod losses;
mod messages;
mod migrate;
mod mobile;
mod objects;
mod policies;
mod previews;
mod queries;
mod queues;
pub mod rabbitmqctl;
mod retained;
mod routing;
mod scheduled;
mod search;
mod status;
mod streams;
mod subject;
mod support_bundle;
mod table;
mod topic_permissions;
mod topics;
mod trace;
mod transactions;
mod trash;
pub mod units;
mod user_import;
mod users;
mod vhosts;

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use isthmus_api::field;
use isthmus_api::overview::Overview;
use isthmus_migrate::Plan;
use isthmus_outbound::Network;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

pub use self::address::Address;
pub use self::contexts::{Context, Contexts};
pub use self::local_credential::LocalCredential;
pub use self::migrate::{plan_report, setting_keys};
use crate::api_client::{
    ApiClient, ApiError, PASSWORD_VARIABLE, Reply, password_from_file, password_from_terminal,
};

/// The user and password of a broker that is new. The broker accepts them from its own machine only.
pub const GUEST: &str = "guest";

/// The broker to connect to, and the credentials.
#[derive(Debug, Args)]
pub struct Target {
    #[command(flatten)]
    address: Address,
    /// The user, by default the node's local credential, or else guest; the password is read from
    /// ISTHMUS_PASSWORD or --password-file, or prompted for
    // Not `user`: that is the argument of some commands.
    #[arg(id = "as", long = "user", value_name = "NAME", env = "ISTHMUS_USER", global = true)]
    user: Option<String>,
    /// A file containing the password; must not be world-readable
    #[arg(long, value_name = "FILE", global = true)]
    password_file: Option<PathBuf>,
    /// Print the broker's response as JSON
    #[arg(long, global = true)]
    json: bool,
}

impl Target {
    fn user(&self) -> &str {
        let in_url = self.address.url.as_ref().and_then(|url| url.user.as_deref());
        self.user.as_deref().or(in_url).unwrap_or(GUEST)
    }

    fn has_login(&self) -> bool {
        self.user.is_some()
            || self.password_file.is_some()
            || self.address.url.as_ref().is_some_and(|url| url.user.is_some())
            || std::env::var_os(PASSWORD_VARIABLE).is_some()
    }

    /// The password in the URL, unless it belongs to another user than `--user`.
    fn password_in_url(&self) -> Option<&str> {
        let url =
            self.address.url.as_ref().filter(|url| url.user.as_deref() == Some(self.user()))?;
        url.password.as_ref().map(|password| &*password.0)
    }
}

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would print it as the description of the program")]
pub enum ManageCommand {
    /// Show a running broker's health; exits with 1 if it is not ready or has an alarm
    Status(status::StatusArgs),
    /// Manage queues, and publish and receive as an SQS client
    Queues(queues::QueuesArgs),
    /// List and acknowledge the messages that were lost although nobody asked for that
    Losses(losses::LossesArgs),
    /// Restore purged and deleted queues with their messages
    Trash(trash::TrashArgs),
    /// Manage and browse streams and their stored offsets
    Streams(streams::StreamsArgs),
    /// Manage Kinesis data streams and their shards
    DataStreams(data_streams::DataStreamsArgs),
    /// Manage Firehose delivery streams and their error queues
    DeliveryStreams(delivery_streams::FirehoseArgs<delivery_streams::StreamsCommand>),
    /// Manage the table schemas of Firehose's Parquet files
    TableSchemas(delivery_streams::FirehoseArgs<delivery_streams::SchemasCommand>),
    /// Manage, check and preview continuous SQL queries
    Queries(queries::QueriesArgs),
    /// Manage exchanges
    Exchanges(routing::ExchangesArgs),
    /// Manage bindings
    Bindings(routing::BindingsArgs),
    /// Manage virtual hosts
    Vhosts(vhosts::VhostsArgs),
    /// Show or update the cluster name
    ClusterName(vhosts::ClusterNameArgs),
    /// Manage SNS topics and subscriptions, and test their filters
    Topics(topics::TopicsArgs),
    /// Manage platform applications and endpoints for mobile push
    Push(mobile::MobileArgs<mobile::PushCommand>),
    /// Manage SMS attributes and opt-outs
    Sms(mobile::MobileArgs<mobile::SmsCommand>),
    /// Show the SMS messages, push notifications and emails captured by aws.sns.capture
    Captured(mobile::MobileArgs<mobile::CapturedCommand>),
    /// Find queues, clients, topics, users and more by name
    Search(search::SearchArgs),
    /// List and close connections
    Connections(objects::ConnectionsArgs),
    /// List consumers
    Consumers(objects::ConsumersArgs),
    /// List and delete retained MQTT messages
    Retained(retained::RetainedArgs),
    /// List and delete scheduled messages
    Scheduled(scheduled::ScheduledArgs),
    /// List prepared XA transactions, and commit or roll back abandoned ones
    Transactions(transactions::TransactionsArgs),
    /// Manage and import users
    Users(users::UsersArgs),
    /// Block and unblock devices that have client certificates
    Devices(devices::DevicesArgs),
    /// Manage the access keys that AWS SDKs sign requests with
    AccessKeys(keys::AccessKeysArgs),
    /// Manage IAM roles and the policies of users
    Iam(iam::IamArgs),
    /// Manage permissions
    Permissions(access::PermissionsArgs),
    /// Manage the routing keys that users may use at topic exchanges
    TopicPermissions(topic_permissions::TopicPermissionsArgs),
    /// Manage the limits of virtual hosts and users
    Limits(limits::LimitsArgs),
    /// Manage policies
    Policies(policies::PoliciesArgs),
    /// Manage bridges to other brokers and AWS
    Bridges(bridges::BridgesArgs),
    /// Manage federation upstreams and links
    Federation(federation::FederationArgs),
    /// Show the members of the mesh and their links
    Mesh(federation::MeshArgs),
    /// Export, compare and import definitions
    Definitions(definitions::DefinitionsArgs),
    /// Plan and carry out a migration from ActiveMQ, Artemis, RabbitMQ, Mosquitto, ElasticMQ or AWS
    Migrate(migrate::MigrateArgs),
    /// Show or rotate the key ring that encrypts console sessions and access keys
    Keys(keys::KeysArgs),
    /// Show the state of encryption at rest, rotate its keys, and generate a master key
    Encryption(encryption::EncryptionArgs),
    /// Back up the data of a running broker
    Backup(backup::BackupArgs),
    /// Schedule verified backups to a directory or S3
    BackupSchedule(backup_schedule::BackupScheduleArgs),
    /// List health findings, and mute them for some time
    Findings(findings::FindingsArgs),
    /// Publish health findings to an SNS topic, for email and webhook alerts
    AlertTopic(alerts::AlertTopicArgs),
    /// Resume the bridges, queries and outgoing deliveries that a restore has paused
    ResumeOutgoing(Target),
    /// Compare the nodes' clocks and log time, or correct log time
    Clock(clock::ClockArgs),
    /// Save the URLs and connection options of brokers
    Contexts(contexts::ContextsArgs),
    /// List who changed definitions and deleted messages
    AuditLog(audit_log::AuditLogArgs),
    /// Show or change the log level of running nodes
    LogLevel(log_level::LogLevelArgs),
    /// Save configuration, health and metrics to a file, without secrets or messages
    SupportBundle(support_bundle::SupportBundleArgs),
    /// Publish a message
    Publish(messages::PublishArgs),
    /// Show messages of a queue; they stay in it unless --take is given
    Get(messages::GetArgs),
    /// Search all queues for a message, whether it is ready, delayed or unacknowledged
    Find(find::FindArgs),
    /// Trace messages live: publishing, routing, delivery and acknowledgement
    Trace(trace::TraceArgs),
    /// Fill a local broker with live sample traffic, to explore the console
    Demo(demo::DemoArgs),
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum ManageError {
    /// The broker's address is not known.
    #[error("listeners.http is off: give the URL of the management API with --url")]
    NoUrl,
    /// There is no password.
    #[error(
        "no password for {user}: set {PASSWORD_VARIABLE} or --password-file, or use a terminal"
    )]
    Password {
        /// Whose.
        user: String,
        /// Why it cannot be asked for.
        source: io::Error,
    },
    /// The broker does not do it.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// A file cannot be read or written.
    #[error("{path}: {what}")]
    File {
        /// Which.
        path: String,
        /// Why.
        what: String,
    },
    /// An argument does not make sense.
    #[error("{0}")]
    Usage(String),
    /// An `update` of this noun has no options.
    #[error("nothing to change; `isthmus {0} update --help` lists the options")]
    NoChange(&'static str),
    /// A key was not rotated on some or all nodes.
    #[error("the rotation failed: {0}")]
    Rotation(String),
    /// A redrive, a move or a restore has left something undone.
    #[error("the {0} is incomplete: {1}")]
    Incomplete(&'static str, String),
    /// The output lists the differences from this file.
    #[error(
        "the broker differs from {0}; `isthmus definitions import --dry-run` shows what importing it would do"
    )]
    Drift(String),
    /// The output says why.
    #[error("the last backup has failed")]
    BackupFailed,
    /// These nodes have unencrypted data.
    #[error("not all data is encrypted on {0}")]
    NotEncrypted(String),
    /// The broker is not well; the output says why.
    #[error("the broker needs attention")]
    Unwell,
    /// The source of a migration cannot be read.
    #[error("{}", table::printable(&.0.to_string()))]
    Source(#[from] isthmus_migrate::Error),
    /// The output lists what is left to the operator. The exit status is 2.
    #[error("some items need manual work")]
    Manual,
}

/// Runs the command.
///
/// # Errors
/// [`ManageError`]
pub fn run(command: &ManageCommand, host: &dyn Host) -> Result<(), ManageError> {
    let to = |target| Broker::new(target, host);
    match command {
        ManageCommand::Status(args) => status::status(&to(&args.target)?, args),
        ManageCommand::Queues(args) => queues::run(&to(&args.target)?, args),
        ManageCommand::Streams(args) => streams::run(&to(&args.target)?, args),
        ManageCommand::DataStreams(args) => data_streams::run(&to(&args.target)?, args),
        ManageCommand::DeliveryStreams(args) => delivery_streams::streams(&to(&args.target)?, args),
        ManageCommand::TableSchemas(args) => delivery_streams::schemas(&to(&args.target)?, args),
        ManageCommand::Queries(args) => queries::run(&to(&args.target)?, args),
        ManageCommand::Exchanges(args) => routing::exchanges(&to(&args.target)?, args),
        ManageCommand::Bindings(args) => routing::bindings(&to(&args.target)?, args),
        ManageCommand::Vhosts(args) => vhosts::run(&to(&args.target)?, args),
        ManageCommand::ClusterName(args) => vhosts::cluster_name(&to(&args.target)?, args),
        ManageCommand::Topics(args) => topics::topics(&to(&args.target)?, args),
        ManageCommand::Push(args) => mobile::push(&to(&args.target)?, args),
        ManageCommand::Sms(args) => mobile::sms(&to(&args.target)?, args),
        ManageCommand::Captured(args) => mobile::captured(&to(&args.target)?, args),
        ManageCommand::Search(args) => search::run(&to(&args.target)?, args),
        ManageCommand::Connections(args) => objects::connections(&to(&args.target)?, args),
        ManageCommand::Consumers(args) => objects::consumers(&to(&args.target)?, args),
        ManageCommand::Retained(args) => retained::run(&to(&args.target)?, args),
        ManageCommand::Scheduled(args) => scheduled::run(&to(&args.target)?, args),
        ManageCommand::Transactions(args) => transactions::run(&to(&args.target)?, args),
        ManageCommand::Users(args) => users::run(&to(&args.target)?, args),
        ManageCommand::Devices(args) => devices::run(&to(&args.target)?, args),
        ManageCommand::AccessKeys(args) => keys::access_keys(&to(&args.target)?, args),
        ManageCommand::Iam(args) => iam::run(&to(&args.target)?, args),
        ManageCommand::Keys(args) => keys::keys(&to(&args.target)?, args),
        ManageCommand::Permissions(args) => access::permissions(&to(&args.target)?, args),
        ManageCommand::TopicPermissions(args) => topic_permissions::run(&to(&args.target)?, args),
        ManageCommand::Limits(args) => limits::run(&to(&args.target)?, args),
        ManageCommand::Policies(args) => policies::run(&to(&args.target)?, args),
        ManageCommand::Bridges(args) => bridges::bridges(&to(&args.target)?, args),
        ManageCommand::Federation(args) => federation::federation(&to(&args.target)?, args),
        ManageCommand::Mesh(args) => federation::mesh(&to(&args.target)?, args),
        ManageCommand::Definitions(args) => definitions::run(&to(&args.target)?, args),
        ManageCommand::Migrate(args) => migrate::run(args, host),
        ManageCommand::Encryption(args) => encryption::run(args, host),
        ManageCommand::Backup(args) => backup::back_up(args, host),
        ManageCommand::BackupSchedule(args) => backup_schedule::run(&to(&args.target)?, args),
        ManageCommand::Findings(args) => findings::run(&to(&args.target)?, args),
        ManageCommand::AlertTopic(args) => alerts::run(&to(&args.target)?, args),
        ManageCommand::Losses(args) => losses::run(&to(&args.target)?, args),
        ManageCommand::Trash(args) => trash::run(&to(&args.target)?, args),
        ManageCommand::ResumeOutgoing(target) => backup::resume(&to(target)?),
        ManageCommand::Clock(args) => clock::run(&to(&args.target)?, args),
        ManageCommand::Contexts(args) => contexts::run(args),
        ManageCommand::AuditLog(args) => audit_log::run(&to(&args.target)?, args),
        ManageCommand::LogLevel(args) => log_level::run(&to(&args.target)?, args),
        ManageCommand::SupportBundle(args) => support_bundle::run(&to(&args.target)?, args, host),
        ManageCommand::Publish(args) => messages::publish(&to(&args.target)?, args),
        ManageCommand::Get(args) => messages::get(&to(&args.target)?, args),
        ManageCommand::Find(args) => find::run(&to(&args.target)?, args),
        ManageCommand::Demo(args) => demo::run(args, host),
        ManageCommand::Trace(args) => trace::follow(&to(&args.target)?, args),
    }
}

/// The broker that is asked.
struct Broker {
    api: ApiClient,
    /// As given or configured. Requests with the local credential go to another port.
    url: String,
    /// Whether answers are printed as they are.
    json: bool,
}

impl Broker {
    fn new(target: &Target, host: &dyn Host) -> Result<Broker, ManageError> {
        Broker::with_password(target, host, &password(target)?)
    }

    fn with_password(
        target: &Target,
        host: &dyn Host,
        password: &str,
    ) -> Result<Broker, ManageError> {
        Broker::with_login(target, host, target.user(), password)
    }

    /// Unless `target` has a login, the local credential takes precedence over this one.
    fn with_login(
        target: &Target,
        host: &dyn Host,
        user: &str,
        password: &str,
    ) -> Result<Broker, ManageError> {
        let url = target.address.url(host);
        let local = host.local_credential(url.as_deref()).filter(|_| !target.has_login());
        let shown =
            url.clone().or_else(|| local.as_ref().map(LocalCredential::base)).unwrap_or_default();
        let api = match (local, url) {
            (Some(local), _) => ApiClient::local(local)?,
            (None, Some(url)) => ApiClient::new(&url, target.address.tls_files(), user, password)?,
            (None, None) => return Err(ManageError::NoUrl),
        };
        Ok(Broker { api, url: shown, json: target.json })
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Reply<T>, ManageError> {
        Ok(Reply::decode(path, self.api.ask("request", "GET", path, None)?)?)
    }

    /// RabbitMQ has the same port, default user and import.
    fn require_isthmus(&self) -> Result<(), ManageError> {
        let problem = match self.get::<IgnoredAny>("/api/overview") {
            Ok(reply) if reply.json[field!(Overview, product_name)] == "Isthmus" => return Ok(()),
            Ok(_) => "is not Isthmus".to_owned(),
            // RabbitMQ 4 responds like this for a few seconds after its start.
            Err(ManageError::Api(ApiError::Refused { status: 500, reason, .. })) => {
                format!("is not Isthmus, or has failed (500 for /api/overview: {reason})")
            }
            Err(error) => return Err(error),
        };
        let text =
            format!("the broker at this address {problem}; give Isthmus's address with --url");
        Err(ManageError::Usage(text))
    }

    fn get_rows<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<Reply<T>>, ManageError> {
        let list = self.get(path)?;
        Ok(Reply::rows(list.body, &list.json))
    }

    /// Ignores the body of the response.
    fn put(&self, path: &str, body: &impl Serialize) -> Result<(), ManageError> {
        self.put_for::<IgnoredAny>(path, body).map(drop)
    }

    fn put_for<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Reply<T>, ManageError> {
        Ok(Reply::decode(path, self.api.ask("change", "PUT", path, Some(&json!(body)))?)?)
    }

    /// Ignores the body of the response.
    fn post(&self, path: &str, body: &impl Serialize) -> Result<(), ManageError> {
        self.post_for::<IgnoredAny>(path, body).map(drop)
    }

    fn post_for<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Reply<T>, ManageError> {
        Ok(Reply::decode(path, self.api.ask("request", "POST", path, Some(&json!(body)))?)?)
    }

    /// Prints `text`, or with `--json` the response.
    fn show<T>(&self, reply: &Reply<T>, text: &str) {
        if self.json { say(&format!("{:#}", reply.json)) } else { say(text.trim_end()) }
    }

    /// Prints the properties of one object.
    fn describe(&self, path: &str) -> Result<(), ManageError> {
        let object = self.get::<IgnoredAny>(path)?;
        self.show(&object, &table::properties(&object.json));
        Ok(())
    }

    /// Fails unless the object exists, because PUT would create it.
    fn require(&self, path: &str) -> Result<(), ManageError> {
        self.get::<IgnoredAny>(path).map(drop)
    }

    fn delete(&self, path: &str) -> Result<(), ManageError> {
        self.api.ask("change", "DELETE", path, None)?;
        Ok(())
    }
}

/// What commands need from the broker's configuration and code, which the server provides.
pub trait Host {
    /// The URL of the management API on this machine; `None` if its listener is off.
    fn local_url(&self) -> Option<String>;

    /// The credential of the node on this machine, if it [is for](LocalCredential::is_for) `url`.
    fn local_credential(&self, url: Option<&str>) -> Option<LocalCredential>;

    /// The token that the members of the cluster share.
    fn cluster_token(&self) -> &str;

    /// The settings that the local configuration changes, without secrets.
    fn redacted_settings(&self) -> serde_json::Value;

    /// The proxy and CAs for connections to AWS.
    ///
    /// # Errors
    /// If the CA file cannot be used.
    fn network(&self) -> Result<Network, isthmus_outbound::Error>;

    /// Adds a manual item for everything in `plan` that a broker would refuse.
    ///
    /// # Errors
    /// If the check itself fails.
    fn check_plan(&self, plan: &mut Plan, source: &str) -> Result<(), ManageError>;
}

fn password(target: &Target) -> Result<String, ManageError> {
    if let Some(file) = &target.password_file {
        return Ok(password_from_file(file)?);
    }
    if let Some(password) = target.password_in_url() {
        return Ok(password.to_owned());
    }
    if let Ok(password) = std::env::var(PASSWORD_VARIABLE) {
        return Ok(password);
    }
    if target.user() == GUEST {
        return Ok(GUEST.to_owned());
    }
    let prompt = format!("Password for {}", target.user());
    password_from_terminal(&prompt)
        .map_err(|source| ManageError::Password { user: target.user().to_owned(), source })
}

fn say(text: &str) {
    // An error means that the reader has closed the pipe.
    writeln!(io::stdout(), "{text}").ok();
}

/// Writes a line to standard error. Unlike `eprintln!` it does not panic if that is closed.
pub fn complain(line: &dyn std::fmt::Display) {
    writeln!(io::stderr(), "{line}").ok();
}
