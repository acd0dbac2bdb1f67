//! `isthmus losses`

use clap::{Args, Subcommand};
use isthmus_api::losses::{AcknowledgeLosses, AcknowledgedLosses, RecordedLoss};
use isthmus_model::loss::LossId;
use serde_json::json;

use crate::api_client::{Reply, segment};
use crate::confirm::{Confirm, counted};
use crate::streams::time_text;
use crate::table::table;
use crate::{Broker, ManageError, Target, complain};

const PATH: &str = "/api/losses";

#[derive(Debug, Args)]
pub struct LossesArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<LossesCommand>,
}

#[derive(Debug, Subcommand)]
enum LossesCommand {
    /// List the unacknowledged losses, newest first; this is the default
    List {
        /// List the recent discards that users asked for instead
        #[arg(long)]
        requested: bool,
    },
    /// Acknowledge losses, which ends their findings; it restores nothing
    Acknowledge {
        /// IDs from the list; what was lost after they were listed stays unacknowledged
        #[arg(value_name = "ID", required_unless_present = "all", conflicts_with = "all")]
        ids: Vec<LossId>,
        /// List all losses, and acknowledge those
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
}

fn text(losses: &[Reply<RecordedLoss>]) -> String {
    table!(losses, |loss| {
        "id" => loss.id,
        "vhost" => loss.vhost,
        "kind" => loss.kind,
        "name" => loss.name,
        "reason" => loss.reason,
        "messages" => loss.messages.map_or_else(|| "unknown".to_owned(), |it| it.to_string()),
        "last" => time_text(loss.last_at),
    })
}

fn described(count: usize) -> String {
    if count == 1 { "1 loss".to_owned() } else { format!("{count} losses") }
}

pub(super) fn run(broker: &Broker, args: &LossesArgs) -> Result<(), ManageError> {
    let list = |requested: bool| {
        let vhost = args.vhost.as_deref().map(|it| format!("/{}", segment(it))).unwrap_or_default();
        broker.get_rows::<RecordedLoss>(&format!("{PATH}{vhost}?requested={requested}"))
    };
    match args.command.as_ref().unwrap_or(&LossesCommand::List { requested: false }) {
        LossesCommand::List { requested } => {
            let losses = list(*requested)?;
            broker.show(&Reply { body: (), json: json!(losses) }, &text(&losses));
            Ok(())
        }
        LossesCommand::Acknowledge { all: true, confirm, .. } => {
            let losses = list(false)?;
            if !losses.is_empty() {
                complain(&text(&losses));
                let messages = counted(losses.iter().filter_map(|it| it.messages).sum(), "message");
                confirm.ask(
                    broker,
                    &format!("Acknowledge {} of {messages}", described(losses.len())),
                )?;
            }
            acknowledge(broker, losses.iter().map(|loss| loss.id.clone()).collect())
        }
        LossesCommand::Acknowledge { ids, .. } => {
            let listed = list(false)?;
            let rows = Vec::from_iter(listed.iter().filter_map(|it| it.id.parse::<LossId>().ok()));
            if let Some(id) = ids.iter().find(|id| rows.iter().all(|row| row.row != id.row)) {
                return Err(ManageError::Usage(format!(
                    "there is no unacknowledged loss {id}; see `isthmus losses list`"
                )));
            }
            acknowledge(broker, ids.iter().map(LossId::to_string).collect())
        }
    }
}

fn acknowledge(broker: &Broker, ids: Vec<String>) -> Result<(), ManageError> {
    let reply = broker.post_for::<AcknowledgedLosses>(PATH, &AcknowledgeLosses { ids })?;
    broker.show(&reply, &format!("acknowledged {}", described(reply.acknowledged.len())));
    if !reply.remaining.is_empty() {
        complain(&"note: more was lost since the list; see `isthmus losses list`");
    }
    Ok(())
}
