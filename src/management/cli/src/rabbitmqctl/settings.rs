//! Commands that change virtual hosts, policies, parameters, limits, definitions and queues.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use isthmus_api::policies::{PutPolicy, SetParameter};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::failure::{Code, Failure, found, no_vhost};
use super::{Context, non_empty, path};
use crate::definitions;

const VHOST_LIMITS: [&str; 2] = ["max-connections", "max-queues"];
const USER_LIMITS: [&str; 2] = ["max-connections", "max-channels"];

#[derive(Subcommand)]
#[command(rename_all = "snake_case")]
pub(super) enum Command {
    /// Create a virtual host
    AddVhost(VhostArgs),
    /// Change a virtual host
    UpdateVhostMetadata(VhostArgs),
    /// Delete a virtual host with all its queues
    DeleteVhost { name: String },
    /// Create or replace a policy
    SetPolicy(PolicyArgs),
    /// Delete a policy
    ClearPolicy { name: String },
    /// Create or replace an operator policy
    SetOperatorPolicy(PolicyArgs),
    /// Delete an operator policy
    ClearOperatorPolicy { name: String },
    /// Set a parameter, such as a shovel or a federation upstream
    SetParameter { component: String, name: String, value: String },
    /// Delete a parameter
    ClearParameter { component: String, name: String },
    /// Set a global parameter
    SetGlobalParameter { name: String, value: String },
    /// Delete a global parameter
    ClearGlobalParameter { name: String },
    /// Rename the cluster
    SetClusterName { name: String },
    /// Replace the limits of a virtual host
    SetVhostLimits { limits: String },
    /// Remove the limits of a virtual host
    ClearVhostLimits,
    /// Set limits of a user
    SetUserLimits { user: String, limits: String },
    /// Remove limits of a user
    ClearUserLimits {
        user: String,
        #[arg(value_parser = ["max-connections", "max-channels", "all"])]
        limit: String,
    },
    /// Check that a feature flag exists; all are always enabled
    EnableFeatureFlag { name: String },
    /// Delete the ready messages of a queue
    PurgeQueue { queue: String },
    /// Write all definitions to a file, or with "-" to standard output
    ExportDefinitions { file: PathBuf },
    /// Import definitions from a file or standard input
    ImportDefinitions { file: Option<PathBuf> },
}

#[derive(Args)]
pub(super) struct VhostArgs {
    #[arg(value_parser = non_empty)]
    name: String,
    #[arg(long)]
    description: Option<String>,
    #[arg(long)]
    tags: Option<String>,
    #[arg(long)]
    default_queue_type: Option<String>,
}

#[derive(Args)]
pub(super) struct PolicyArgs {
    name: String,
    pattern: String,
    definition: String,
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    priority: i64,
    #[arg(long)]
    apply_to: Option<String>,
}

pub(super) fn run(cx: &Context, command: Command) -> Result<(), Failure> {
    let Context { broker, output, vhost, .. } = cx;
    match command {
        Command::AddVhost(args) => {
            output.banner(&format!("Adding vhost \"{}\"", args.name));
            if found(broker.get::<Value>(&path("vhosts", &[&args.name])))?.is_none() {
                put_vhost(cx, &args)?;
            }
        }
        Command::UpdateVhostMetadata(args) => {
            output.banner(&format!("Updating metadata of vhost \"{}\"", args.name));
            found(broker.get::<Value>(&path("vhosts", &[&args.name])))?
                .ok_or_else(|| no_vhost(&args.name))?;
            put_vhost(cx, &args)?;
        }
        Command::DeleteVhost { name } => {
            output.banner(&format!("Deleting vhost \"{name}\""));
            found(broker.delete(&path("vhosts", &[&name])))?.ok_or_else(|| no_vhost(&name))?;
        }
        Command::SetPolicy(args) => set_policy(cx, "policies", "policy", args)?,
        Command::SetOperatorPolicy(args) => {
            set_policy(cx, "operator-policies", "operator policy override", args)?
        }
        Command::ClearPolicy { name } => {
            output.banner(&format!("Clearing policy \"{name}\" on vhost \"{vhost}\""));
            broker.delete(&path("policies", &[vhost, &name]))?;
        }
        Command::ClearOperatorPolicy { name } => {
            output.banner(&format!("Clearing operator policy \"{name}\" on vhost \"{vhost}\""));
            broker.delete(&path("operator-policies", &[vhost, &name]))?;
        }
        Command::SetParameter { component, name, value } => {
            let what = format!("runtime parameter \"{name}\" for component \"{component}\"");
            output.banner(&format!("Setting {what} to \"{value}\" in vhost \"{vhost}\""));
            let body = SetParameter { value: parse(&value)? };
            broker.put(&path("parameters", &[&component, vhost, &name]), &body)?;
        }
        Command::ClearParameter { component, name } => {
            let what = format!("runtime parameter \"{name}\" for component \"{component}\"");
            output.banner(&format!("Clearing {what} on vhost \"{vhost}\""));
            broker.delete(&path("parameters", &[&component, vhost, &name]))?;
        }
        Command::SetGlobalParameter { name, value } => {
            output.banner(&format!("Setting global runtime parameter \"{name}\" to \"{value}\""));
            let body = SetParameter { value: parse(&value)? };
            broker.put(&path("global-parameters", &[&name]), &body)?;
        }
        Command::ClearGlobalParameter { name } => {
            output.banner(&format!("Clearing global runtime parameter \"{name}\""));
            broker.delete(&path("global-parameters", &[&name]))?;
        }
        Command::SetClusterName { name } => {
            output.banner(&format!("Setting cluster name to {name}"));
            broker.put("/api/cluster-name", &json!({ "name": name }))?;
        }
        Command::SetVhostLimits { limits } => {
            output.banner(&format!("Setting vhost limits to \"{limits}\" for vhost \"{vhost}\""));
            set_limits(cx, "vhost-limits", vhost, &limits, &VHOST_LIMITS)?;
        }
        Command::ClearVhostLimits => {
            output.banner(&format!("Clearing vhost \"{vhost}\" limits"));
            set_limits(cx, "vhost-limits", vhost, "{}", &VHOST_LIMITS)?;
        }
        Command::SetUserLimits { user, limits } => {
            output.banner(&format!("Setting user limits to \"{limits}\" for user \"{user}\""));
            set_limits(cx, "user-limits", &user, &limits, &[])?;
        }
        Command::ClearUserLimits { user, limit } if limit == "all" => {
            output.banner(&format!("Clearing all limits for user \"{user}\""));
            set_limits(cx, "user-limits", &user, "{}", &USER_LIMITS)?;
        }
        Command::ClearUserLimits { user, limit } => {
            output.banner(&format!("Clearing \"{limit}\" limit for user \"{user}\""));
            set_limits(cx, "user-limits", &user, "{}", &[&limit])?;
        }
        Command::EnableFeatureFlag { name } if name == "all" => {
            output.banner("Enabling all feature flags");
            broker.get::<Value>("/api/feature-flags")?;
        }
        Command::EnableFeatureFlag { name } => {
            output.banner(&format!("Enabling feature flag \"{name}\""));
            broker.put(&path("feature-flags", &[&name, "enable"]), &json!({}))?;
        }
        Command::PurgeQueue { queue } => {
            output.banner(&format!("Purging queue '{queue}' in vhost '{vhost}'"));
            found(broker.delete(&path("queues", &[vhost, &queue, "contents"])))?
                .ok_or_else(|| Code::Data.with(format!("Queue '{queue}' was not found")))?;
        }
        Command::ExportDefinitions { file } if file.as_os_str() == "-" => {
            return Ok(definitions::export(broker, None, None, &Default::default())?);
        }
        Command::ExportDefinitions { file } => {
            let name = file.display();
            output.banner(&format!("Exporting definitions in JSON to a file at \"{name}\""));
            definitions::export(broker, None, Some(&file), &Default::default())?;
        }
        Command::ImportDefinitions { file } => {
            import(cx, file.as_deref().unwrap_or(Path::new("-")))?
        }
    }
    output.changed(&cx.node);
    Ok(())
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Failure> {
    serde_json::from_str(text)
        .map_err(|error| Code::Unavailable.with(format!("Could not parse JSON document: {error}")))
}

fn put_vhost(cx: &Context, args: &VhostArgs) -> Result<(), Failure> {
    let VhostArgs { name, description, tags, default_queue_type: kind } = args;
    let body = json!({ "description": description, "tags": tags, "default_queue_type": kind });
    Ok(cx.broker.put(&path("vhosts", &[name]), &body)?)
}

fn set_policy(cx: &Context, collection: &str, noun: &str, args: PolicyArgs) -> Result<(), Failure> {
    let PolicyArgs { name, pattern, definition, priority, apply_to } = args;
    cx.output.banner(&format!(
        "Setting {noun} \"{name}\" for pattern \"{pattern}\" to \"{definition}\" with priority \
         \"{priority}\" for vhost \"{}\"",
        cx.vhost
    ));
    let body = PutPolicy { pattern, definition: parse(&definition)?, apply_to, priority };
    Ok(cx.broker.put(&path(collection, &[&cx.vhost, &name]), &body)?)
}

/// Sets the limits in `json`, and removes the other ones of `replaced`.
fn set_limits(
    cx: &Context,
    collection: &str,
    owner: &str,
    json: &str,
    replaced: &[&str],
) -> Result<(), Failure> {
    let limits: BTreeMap<String, i64> = parse(json)?;
    for (name, value) in &limits {
        cx.broker.put(&path(collection, &[owner, name]), &json!({ "value": value }))?;
    }
    for name in replaced.iter().filter(|name| !limits.contains_key(**name)) {
        found(cx.broker.delete(&path(collection, &[owner, name])))?;
    }
    Ok(())
}

/// Fails if anything is left out, because scripts check only the exit code.
fn import(cx: &Context, file: &Path) -> Result<(), Failure> {
    let name = file.display();
    let content =
        definitions::read(file).map_err(|error| Code::Data.with(format!("{name}: {error}")))?;
    cx.output.banner(&format!("Importing definitions in JSON from a file at \"{name}\""));
    definitions::report_conversions(&cx.broker, &content);
    match definitions::import(&cx.broker, None, content)? {
        0 => Ok(()),
        count => {
            Err(Code::Data.with(format!("definitions left out: {count}; the rest is imported")))
        }
    }
}
