//! `isthmus devices`

use clap::{Args, Subcommand};
use isthmus_api::overview::Overview;
use isthmus_api::policies::{GlobalParameter, SetParameter};
use isthmus_model::{SettingKey, SettingKind};

use super::{Broker, ManageError, Target, say};
use crate::api_client::{ApiError, segment};

#[derive(Debug, Args)]
pub struct DevicesArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<DevicesCommand>,
}

#[derive(Debug, Subcommand)]
enum DevicesCommand {
    /// List the blocked devices; this is the default
    #[command(alias = "blocked")]
    List,
    /// Close a device's connections and deny its logins
    Block {
        /// The name in its certificate, or TEMPLATE/NAME for that of one template only
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
    },
    /// Let a blocked device log in again
    Unblock {
        /// The name that was blocked
        name: String,
    },
}

const PARAMETERS: &str = "/api/global-parameters";

/// The version that all releases before 0.4.0 report. They store a block, but ignore it.
const VERSION_WITHOUT_BLOCKS: &str = "0.1.0";

fn path(device: &str) -> String {
    format!("{PARAMETERS}/{}", segment(&SettingKey::device_block(device).name))
}

pub(super) fn run(broker: &Broker, args: &DevicesArgs) -> Result<(), ManageError> {
    let command = args.command.as_ref().unwrap_or(&DevicesCommand::List);
    if !matches!(command, DevicesCommand::Unblock { .. })
        && broker.get::<Overview>("/api/overview")?.product_version == VERSION_WITHOUT_BLOCKS
    {
        return Err(ManageError::EarlierRelease("block devices"));
    }
    match command {
        DevicesCommand::Block { name } => {
            broker.put(&path(name), &SetParameter { value: true.into() })?;
            say(&format!("device {name} blocked"));
        }
        DevicesCommand::Unblock { name } => {
            broker.delete(&path(name)).map_err(|error| match error {
                ManageError::Api(ApiError::Refused { status: 404, .. }) => ManageError::Usage(
                    format!("device '{name}' is not blocked; see `isthmus devices list`"),
                ),
                other => other,
            })?;
            say(&format!("device {name} unblocked"));
        }
        DevicesCommand::List => {
            let all = broker.get::<Vec<GlobalParameter>>(PARAMETERS)?;
            let keys =
                all.iter().map(|it| SettingKey::global(SettingKind::GlobalParameter, &it.name));
            let names: Vec<_> =
                keys.filter_map(|key| key.blocked_device().map(str::to_owned)).collect();
            if args.target.json {
                say(&serde_json::Value::from(names).to_string());
            } else {
                for name in &names {
                    say(name);
                }
            }
        }
    }
    Ok(())
}
