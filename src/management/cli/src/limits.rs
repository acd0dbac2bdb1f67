//! `isthmus limits`

use clap::{Args, Subcommand};
use isthmus_api::field;
use isthmus_api::units::ByteSize;
use isthmus_api::users::{SetLimit, UserLimits};
use isthmus_api::vhosts::{VhostLimits, VhostUsage};
use serde_json::{Value, json};

use crate::api_client::{Reply, segment};
use crate::table::{printable, table};
use crate::{Broker, ManageError, Target, complain, say};

#[derive(Debug, Args)]
pub struct LimitsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<LimitsCommand>,
}

#[derive(Debug, Subcommand)]
enum LimitsCommand {
    /// List the limits of virtual hosts and users, with their usage; this is the default
    List,
    /// Set or replace a limit
    Create {
        #[command(flatten)]
        limit: Limit,
        /// The maximum; a number of bytes can have a unit, as in 10GiB
        value: String,
    },
    /// Remove a limit
    Delete(Limit),
}

#[derive(Debug, Args)]
struct Limit {
    /// The limit: max-connections, max-publishes-per-second or max-publish-bytes-per-second; for
    /// a virtual host also max-queues or max-bytes, and for a user max-channels
    name: String,
    /// The virtual host that it limits
    #[arg(long, value_name = "NAME", default_value = "/")]
    vhost: String,
    /// The user that it limits, instead of a virtual host
    #[arg(long, value_name = "NAME", conflicts_with = "vhost")]
    for_user: Option<String>,
}

impl Limit {
    fn owner(&self) -> (&str, &str) {
        self.for_user.as_deref().map_or(("vhost", &self.vhost), |user| ("user", user))
    }

    fn path(&self) -> String {
        let (kind, owner) = self.owner();
        format!("/api/{kind}-limits/{}/{}", segment(owner), segment(&self.name))
    }

    fn parse(&self, text: &str) -> Result<i64, ManageError> {
        let value = match is_size(&self.name) {
            true => text.parse().map(|ByteSize(bytes)| bytes),
            false => text.parse().map_err(|_| format!("`{text}` is not a whole number")),
        };
        let value =
            value.and_then(|it| it.try_into().map_err(|_| format!("`{text}` is too large")));
        value.map_err(|why| ManageError::Usage(format!("{}: {why}", self.name)))
    }

    fn report(&self, done: &str) {
        let (kind, owner) = self.owner();
        say(&format!("limit {} of {kind} {owner} {done}", self.name));
    }
}

fn is_size(limit: &str) -> bool {
    limit.contains("bytes")
}

/// A line of the list.
struct Row<'a> {
    kind: &'static str,
    owner: &'a str,
    limit: &'a str,
    value: &'a Value,
    usage: Option<&'a VhostUsage>,
}

impl Row<'_> {
    fn value(&self) -> String {
        let size = self.value.as_u64().filter(|_| is_size(self.limit));
        size.map_or_else(|| self.value.to_string(), |bytes| ByteSize(bytes).to_string())
    }

    fn used(&self) -> Option<String> {
        let usage = self.usage?;
        match self.limit {
            "max-connections" => Some(usage.connections.to_string()),
            "max-queues" => Some(usage.queues.to_string()),
            "max-bytes" => Some(ByteSize::rounded(usage.bytes)),
            _ => None,
        }
    }
}

fn list(broker: &Broker) -> Result<(), ManageError> {
    let mut vhosts = broker.get::<Vec<VhostLimits>>("/api/vhost-limits?with_usage=true")?;
    let users = broker.get::<Vec<UserLimits>>("/api/user-limits")?;
    // Only the virtual hosts that have limits are listed.
    if let Some(all) = vhosts.json.as_array_mut() {
        all.retain(|vhost| vhost[field!(VhostLimits, value)] != json!({}));
    }
    let all = vhosts.iter().map(|it| ("vhost", &it.vhost, &it.value, it.usage.as_ref()));
    let all = all.chain(users.iter().map(|it| ("user", &it.user, &it.value, None)));
    let rows = Vec::from_iter(all.flat_map(|(kind, owner, limits, usage)| {
        limits.iter().map(move |(limit, value)| Row { kind, owner, limit, value, usage })
    }));
    let text = table!(rows, |row| {
        "kind" => row.kind,
        "name" => row.owner,
        "limit" => row.limit,
        "value" => row.value(),
        "used" => row.used(),
    });
    let json = json!({ "vhosts": vhosts.json, "users": users.json });
    broker.show(&Reply { body: (), json }, &text);
    for VhostLimits { vhost, usage, .. } in vhosts.iter() {
        if let Some(usage) = usage.as_ref().filter(|usage| usage.publishers_refused) {
            complain(&printable(&format!(
                "warning: vhost '{vhost}' has reached max-bytes, so its publishers are refused; {} \
                 of it are in the trash",
                ByteSize::rounded(usage.trash_bytes)
            )));
        }
    }
    Ok(())
}

pub(super) fn run(broker: &Broker, args: &LimitsArgs) -> Result<(), ManageError> {
    match &args.command {
        None | Some(LimitsCommand::List) => list(broker)?,
        Some(LimitsCommand::Create { limit, value }) => {
            broker.put(&limit.path(), &SetLimit { value: limit.parse(value)? })?;
            limit.report("set");
        }
        Some(LimitsCommand::Delete(limit)) => {
            broker.delete(&limit.path())?;
            limit.report("removed");
        }
    }
    Ok(())
}
