//! `isthmus limits`

use clap::{Args, Subcommand};
use isthmus_api::users::{SetLimit, UserLimits};
use isthmus_api::vhosts::VhostLimits;
use serde_json::json;

use crate::api_client::{Reply, segment};
use crate::table::table;
use crate::{Broker, ManageError, Target, say};

#[derive(Debug, Args)]
pub struct LimitsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<LimitsCommand>,
}

#[derive(Debug, Subcommand)]
enum LimitsCommand {
    /// List the limits of all virtual hosts and users; this is the default
    List,
    /// Set or replace a limit
    Create {
        #[command(flatten)]
        limit: Limit,
        /// The maximum
        value: u64,
    },
    /// Remove a limit
    Delete(Limit),
}

#[derive(Debug, Args)]
struct Limit {
    /// The limit, such as max-connections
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

    fn report(&self, done: &str) {
        let (kind, owner) = self.owner();
        say(&format!("limit {} of {kind} {owner} {done}", self.name));
    }
}

pub(super) fn run(broker: &Broker, args: &LimitsArgs) -> Result<(), ManageError> {
    match &args.command {
        None | Some(LimitsCommand::List) => {
            let vhosts = broker.get::<Vec<VhostLimits>>("/api/vhost-limits")?;
            let users = broker.get::<Vec<UserLimits>>("/api/user-limits")?;
            let all = vhosts.iter().map(|it| ("vhost", &it.vhost, &it.value));
            let all = all.chain(users.iter().map(|it| ("user", &it.user, &it.value)));
            let rows = Vec::from_iter(all.flat_map(|(kind, owner, limits)| {
                limits.iter().map(move |(name, value)| (kind, owner, name, value))
            }));
            let text = table!(rows, |row| {
                "kind" => row.0,
                "name" => row.1,
                "limit" => row.2,
                "value" => row.3,
            });
            let json = json!({ "vhosts": vhosts.json, "users": users.json });
            broker.show(&Reply { body: (), json }, &text);
        }
        Some(LimitsCommand::Create { limit, value }) => {
            broker.put(&limit.path(), &SetLimit { value: i64::try_from(*value).unwrap_or(-1) })?;
            limit.report("set");
        }
        Some(LimitsCommand::Delete(limit)) => {
            broker.delete(&limit.path())?;
            limit.report("removed");
        }
    }
    Ok(())
}
