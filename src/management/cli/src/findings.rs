//! `isthmus findings`

use clap::{Args, Subcommand};
use isthmus_api::alerts::{FindingMute, MuteFinding};
use isthmus_api::health::{Finding, FindingList};

use crate::api_client::segment;
use crate::objects::relative_time;
use crate::streams::time_text;
use crate::table::{cell, table};
use crate::{Broker, ManageError, Target, complain, say};

const MUTES: &str = "/api/finding-mutes";

#[derive(Debug, Args)]
pub struct FindingsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<FindingsCommand>,
}

#[derive(Debug, Subcommand)]
enum FindingsCommand {
    /// List the current findings; this is the default
    List {
        /// List the mutes instead
        #[arg(long)]
        mutes: bool,
    },
    /// Stop findings from causing alerts and from failing `status --check`
    Mute {
        #[command(flatten)]
        selection: Selection,
        /// For how long, up to 90d
        #[arg(long = "for", value_name = "DURATION", value_parser = crate::units::seconds)]
        seconds: u64,
        /// A note for other operators
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// End a mute early
    Unmute(Selection),
}

#[derive(Debug, Args)]
struct Selection {
    /// The kind of finding, such as no_consumer
    kind: String,
    /// The name of the queue, node or other object; by default all
    name: Option<String>,
    /// The object's virtual host; by default all
    #[arg(long, value_name = "NAME")]
    vhost: Option<String>,
}

impl Selection {
    fn describe(&self) -> String {
        let name = self.name.as_ref().map(|name| format!(" of {name}")).unwrap_or_default();
        let vhost = self.vhost.as_ref().map(|vhost| format!(" in {vhost}")).unwrap_or_default();
        format!("{}{name}{vhost}", self.kind)
    }
}

pub(super) fn run(broker: &Broker, args: &FindingsArgs) -> Result<(), ManageError> {
    match args.command.as_ref().unwrap_or(&FindingsCommand::List { mutes: false }) {
        FindingsCommand::List { mutes: false } => {
            let list = broker.get::<FindingList>("/api/findings")?;
            let mut text = table!(list.findings, |finding| {
                "severity" => finding.severity,
                "kind" => finding.kind,
                "vhost" => finding.about.vhost,
                "name" => finding.about.name,
                "since" => relative_time(finding.since),
                "muted until" => finding.muted_until.map(time_text),
                "title" => finding.title,
            });
            if list.omitted > 0 {
                text = format!("{}\nand {} more of the same kinds", text.trim_end(), list.omitted);
            }
            broker.show(&list, &text);
        }
        FindingsCommand::List { mutes: true } => {
            let mutes = broker.get::<Vec<FindingMute>>(MUTES)?;
            let text = table!(mutes.body, |mute| {
                "kind" => mute.kind,
                "vhost" => mute.vhost,
                "name" => mute.name,
                "ends" => relative_time(mute.until),
                "user" => mute.user,
                "reason" => mute.reason,
            });
            broker.show(&mutes, &text);
        }
        FindingsCommand::Mute { selection, seconds, reason } => {
            let (vhost, name) = (selection.vhost.clone(), selection.name.clone());
            let request =
                MuteFinding { vhost, name, duration_seconds: *seconds, reason: reason.clone() };
            let mute = broker.put_for::<FindingMute>(
                &format!("{MUTES}/{}", segment(&selection.kind)),
                &request,
            )?;
            broker.show(
                &mute,
                &format!("muted {} until {}", cell(&selection.describe()), time_text(mute.until)),
            );
            let FindingList { findings, omitted, .. } = broker.get("/api/findings")?.body;
            let is_muted = |it: &Finding| it.kind == selection.kind && it.muted_until.is_some();
            if omitted == 0 && !findings.iter().any(is_muted) {
                complain(
                    &"warning: no current finding matches; see the names in `isthmus findings list`",
                );
            }
        }
        FindingsCommand::Unmute(selection) => {
            let fields = [("vhost", &selection.vhost), ("name", &selection.name)].into_iter();
            let query = fields
                .filter_map(|(field, value)| Some(format!("{field}={}", segment(value.as_ref()?))));
            broker.delete(&format!(
                "{MUTES}/{}?{}",
                segment(&selection.kind),
                Vec::from_iter(query).join("&")
            ))?;
            say(&format!("unmuted {}", cell(&selection.describe())));
        }
    }
    Ok(())
}
