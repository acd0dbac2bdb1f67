//! The `list_*` commands.

use clap::{Args, Subcommand};
use serde_json::Value;

use super::failure::{Code, Failure, found, no_vhost};
use super::output::Output;
use super::{Context, path};
use crate::say;

#[derive(Subcommand)]
pub(super) enum Command {
    /// List users
    #[command(name = "list_users")]
    Users,
    /// List virtual hosts
    #[command(name = "list_vhosts")]
    Vhosts(Chosen),
    /// List the permissions in a virtual host
    #[command(name = "list_permissions")]
    Permissions,
    /// List the topic permissions in a virtual host
    #[command(name = "list_topic_permissions")]
    TopicPermissions,
    /// List a user's permissions
    #[command(name = "list_user_permissions")]
    UserPermissions { user: String },
    /// List a user's topic permissions
    #[command(name = "list_user_topic_permissions")]
    UserTopicPermissions { user: String },
    /// List policies
    #[command(name = "list_policies")]
    Policies,
    /// List operator policies
    #[command(name = "list_operator_policies")]
    OperatorPolicies,
    /// List parameters
    #[command(name = "list_parameters")]
    Parameters,
    /// List global parameters
    #[command(name = "list_global_parameters")]
    GlobalParameters,
    /// List the limits of one or all virtual hosts
    #[command(name = "list_vhost_limits")]
    VhostLimits {
        #[arg(long)]
        global: bool,
    },
    /// List the limits of one or all users
    #[command(name = "list_user_limits")]
    UserLimits {
        #[arg(long)]
        global: bool,
        #[arg(long, default_value = "guest")]
        user: String,
    },
    /// List queues
    #[command(name = "list_queues")]
    Queues {
        #[command(flatten)]
        chosen: Chosen,
        /// Available queues: all, while the broker has a leader
        #[arg(long)]
        online: bool,
        /// Unavailable queues: none, while the broker has a leader
        #[arg(long)]
        offline: bool,
        /// The queues on this node, which has all of them
        #[arg(long)]
        local: bool,
    },
    /// List exchanges
    #[command(name = "list_exchanges")]
    Exchanges(Chosen),
    /// List bindings
    #[command(name = "list_bindings")]
    Bindings(Chosen),
    /// List connections
    #[command(name = "list_connections")]
    Connections(Chosen),
    /// List channels
    #[command(name = "list_channels")]
    Channels(Chosen),
    /// List consumers
    #[command(name = "list_consumers")]
    Consumers(Chosen),
    /// List feature flags
    #[command(name = "list_feature_flags")]
    FeatureFlags(Chosen),
    /// List the shovels of all virtual hosts
    #[command(name = "shovel_status")]
    Shovels,
}

#[derive(Default, Args)]
pub(super) struct Chosen {
    #[arg(value_delimiter = ',')]
    columns: Vec<String>,
}

/// The default columns of a list and its optional ones, separated by spaces.
#[derive(Clone, Copy)]
struct Columns(&'static str, &'static str);

const VHOSTS: Columns = Columns("name", "tracing description tags default_queue_type");
const POLICIES: Columns = Columns("vhost name pattern apply-to definition priority", "");
const QUEUES: Columns = Columns(
    "name messages",
    "durable auto_delete exclusive arguments type state policy operator_policy consumers \
     effective_policy_definition messages_ready messages_unacknowledged message_bytes_ready \
     message_bytes message_bytes_unacknowledged messages_persistent messages_ram \
     head_message_timestamp leader members online",
);
const EXCHANGES: Columns = Columns("name type", "durable auto_delete internal arguments policy");
const BINDINGS: Columns =
    Columns("source_name source_kind destination_name destination_kind routing_key arguments", "");
const CONNECTIONS: Columns = Columns(
    "user peer_host peer_port state",
    "pid name host port vhost protocol channels auth_mechanism ssl ssl_protocol ssl_cipher timeout \
     peer_cert_subject frame_max channel_max client_properties recv_oct send_oct connected_at",
);
const CHANNELS: Columns = Columns(
    "pid user consumer_count messages_unacknowledged",
    "connection name number vhost state transactional confirm messages_unconfirmed prefetch_count",
);
const CONSUMERS: Columns = Columns(
    "queue_name channel_pid consumer_tag ack_required prefetch_count active arguments",
    "activity_status",
);
const FEATURE_FLAGS: Columns = Columns("name state", "stability provided_by desc doc_url");
const SHOVELS: Columns = Columns(
    "name pending type state source destination vhost last_changed termination_reason \
     destination_protocol source_protocol source_queue destination_queue remaining \
     remaining_unacked forwarded",
    "",
);

/// A shovel of the API, with the names of its columns.
fn shovel(mut shovel: Value) -> Value {
    for (column, field) in [
        ("source", "src_uri"),
        ("source_protocol", "src_protocol"),
        ("source_queue", "src_queue"),
        ("destination", "dest_uri"),
        ("destination_protocol", "dest_protocol"),
        ("destination_queue", "dest_queue"),
        ("last_changed", "timestamp"),
        ("termination_reason", "reason"),
    ] {
        shovel[column] = shovel[field].clone();
    }
    shovel
}

/// The value of a column in an object of the API. Names replace Erlang's process IDs.
fn cell(object: &Value, column: &str) -> Value {
    match column {
        "definition" | "value" => object[column].to_string().into(),
        "limits" => object["value"].to_string().into(),
        "user" if object.get("tags").is_some() => object["name"].clone(),
        "pid" => object["name"].clone(),
        "connection" => object["connection_details"]["name"].clone(),
        "channel_pid" => object["channel_details"]["name"].clone(),
        "queue_name" => object["queue"]["name"].clone(),
        "source_name" => object["source"].clone(),
        "source_kind" => "exchange".into(),
        "destination_name" => object["destination"].clone(),
        "destination_kind" => object["destination_type"].clone(),
        _ => object[column].clone(),
    }
}

/// Prints `banner`, and the objects that `fetch` returns.
fn list(
    output: Output,
    banner: &str,
    Columns(default, optional): Columns,
    chosen: &Chosen,
    fetch: impl FnOnce() -> Result<Vec<Value>, Failure>,
) -> Result<(), Failure> {
    let mut columns =
        Vec::from_iter(chosen.columns.iter().flat_map(|each| each.split_whitespace()));
    let known = Vec::from_iter(default.split(' ').chain(optional.split_whitespace()));
    if let Some(column) = columns.iter().find(|column| !known.contains(column)) {
        let known = known.join(", ");
        return Err(Code::Usage.with(format!("Info key {column} is not supported: use {known}")));
    }
    if columns.is_empty() {
        columns.extend(default.split(' '));
    }
    output.info(banner);
    let row = |object: &Value| Vec::from_iter(columns.iter().map(|column| cell(object, column)));
    output.table(&columns, &Vec::from_iter(fetch()?.iter().map(row)));
    Ok(())
}

pub(super) fn run(cx: &Context, command: Command) -> Result<(), Failure> {
    let (output, vhost, all) = (cx.output, cx.vhost.as_str(), &Chosen::default());
    let get = |path: &str| Ok::<_, Failure>(cx.broker.get::<Vec<Value>>(path)?.body);
    let in_vhost = |path: &str| {
        let objects = found(cx.broker.get::<Vec<Value>>(path))?;
        objects.map(|reply| reply.body).ok_or_else(|| no_vhost(vhost))
    };
    let of_user = |user: &str, collection: &str| -> Result<Vec<Value>, Failure> {
        cx.broker.get::<Value>(&path("users", &[user]))?;
        get(&path("users", &[user, collection]))
    };
    let global = |noun: &str, collection: &str, columns: Columns, chosen: &Chosen| {
        list(output, &format!("Listing {noun} ..."), columns, chosen, || {
            get(&path(collection, &[]))
        })
    };
    let settings = |noun: &str, path: &str, columns: Columns| {
        let banner = format!("Listing {noun} for vhost \"{vhost}\" ...");
        list(output, &banner, columns, all, || in_vhost(path))
    };
    let objects = |banner: &str, collection: &str, columns: Columns, chosen: &Chosen| {
        // As in RabbitMQ, a missing virtual host is empty.
        list(output, banner, columns, chosen, || {
            let objects = found(cx.broker.get::<Vec<Value>>(&path(collection, &[vhost])))?;
            Ok(objects.map(|reply| reply.body).unwrap_or_default())
        })
    };
    match command {
        Command::Users => global("users", "users", Columns("user tags", ""), all),
        Command::Vhosts(chosen) => global("vhosts", "vhosts", VHOSTS, &chosen),
        Command::Connections(chosen) => global("connections", "connections", CONNECTIONS, &chosen),
        Command::Channels(chosen) => global("channels", "channels", CHANNELS, &chosen),
        Command::FeatureFlags(chosen) => {
            global("feature flags", "feature-flags", FEATURE_FLAGS, &chosen)
        }
        Command::Shovels => {
            let fetch = || Ok(get("/api/shovels")?.into_iter().map(shovel).collect());
            list(output, &format!("Shovel status on node {}", cx.node), SHOVELS, all, fetch)
        }
        Command::GlobalParameters => {
            global("global runtime parameters", "global-parameters", Columns("name value", ""), all)
        }
        Command::Permissions => {
            let columns = Columns("user configure write read", "");
            settings("permissions", &path("vhosts", &[vhost, "permissions"]), columns)
        }
        Command::TopicPermissions => {
            let columns = Columns("user exchange write read", "");
            settings("topic permissions", &path("vhosts", &[vhost, "topic-permissions"]), columns)
        }
        Command::UserPermissions { user } => {
            let banner = format!("Listing permissions for user \"{user}\" ...");
            let fetch = || of_user(&user, "permissions");
            list(output, &banner, Columns("vhost configure write read", ""), all, fetch)
        }
        Command::UserTopicPermissions { user } => {
            let banner = format!("Listing topic permissions for user \"{user}\" ...");
            let fetch = || of_user(&user, "topic-permissions");
            let columns = Columns("vhost exchange write read", "");
            list(output.without_headers(), &banner, columns, all, fetch)
        }
        Command::Policies => settings("policies", &path("policies", &[vhost]), POLICIES),
        Command::OperatorPolicies => {
            settings("operator policy overrides", &path("operator-policies", &[vhost]), POLICIES)
        }
        Command::Parameters => {
            let banner = format!("Listing runtime parameters for vhost \"{vhost}\" ...");
            list(output, &banner, Columns("component name value", ""), all, || {
                // Fails if the virtual host does not exist.
                in_vhost(&path("policies", &[vhost]))?;
                Ok(get("/api/parameters")?.into_iter().filter(|it| it["vhost"] == vhost).collect())
            })
        }
        Command::VhostLimits { global: true } => {
            global("limits for all vhosts", "vhost-limits", Columns("vhost limits", ""), all)
        }
        Command::UserLimits { global: true, .. } => {
            global("limits for all users", "user-limits", Columns("user limits", ""), all)
        }
        Command::VhostLimits { .. } => {
            output.banner(&format!("Listing limits for vhost \"{vhost}\""));
            let none = if output.is_json() { "{}" } else { "" };
            in_vhost(&path("vhost-limits", &[vhost])).map(|limits| show_limits(&limits, none))
        }
        Command::UserLimits { user, .. } => {
            output.banner(&format!("Listing limits for user \"{user}\""));
            get(&path("user-limits", &[&user])).map(|limits| show_limits(&limits, "{}"))
        }
        Command::Queues { chosen, online, offline, local } => {
            let timeout = format!("Timeout: {}.0 seconds ...", cx.timeout_s);
            let banner = format!("{timeout}\nListing queues for vhost {vhost} ...");
            if offline && !online && !local {
                // The request fails without a leader.
                let none = || in_vhost(&path("queues", &[vhost])).map(|_| Vec::new());
                return list(output, &banner, QUEUES, &chosen, none);
            }
            objects(&banner, "queues", QUEUES, &chosen)
        }
        Command::Exchanges(chosen) => {
            let banner = format!("Listing exchanges for vhost {vhost} ...");
            objects(&banner, "exchanges", EXCHANGES, &chosen)
        }
        Command::Bindings(chosen) => {
            let banner = format!("Listing bindings for vhost {vhost}...");
            objects(&banner, "bindings", BINDINGS, &chosen)
        }
        Command::Consumers(chosen) => {
            let banner = format!("Listing consumers in vhost {vhost} ...");
            objects(&banner, "consumers", CONSUMERS, &chosen)
        }
    }
}

fn show_limits(limits: &[Value], none: &str) {
    say(&limits.first().map_or_else(|| none.to_owned(), |limits| limits["value"].to_string()));
}
