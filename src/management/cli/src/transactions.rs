//! Prepared two-phase (XA) transactions.

use clap::{Args, Subcommand};
use isthmus_api::common::Object;
use isthmus_api::messages::XaTransaction;
use serde_json::json;

use super::keys::time_ago;
use super::{Broker, ManageError, Target, say};
use crate::api_client::{Reply, segment};
use crate::table::table;

#[derive(Debug, Args)]
pub struct TransactionsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// Only those of this virtual host
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    /// Only those of this user
    #[arg(long, value_name = "NAME", global = true)]
    owner: Option<String>,
    #[command(subcommand)]
    command: Option<TransactionsCommand>,
}

#[derive(Debug, Subcommand)]
enum TransactionsCommand {
    /// List prepared transactions; this is the default
    List,
    /// Commit a transaction whose coordinator will not return
    Commit(Which),
    /// Roll back a transaction whose coordinator will not return
    Rollback(Which),
    /// Remove the record of a transaction that an operator has committed or rolled back
    Forget(Which),
}

#[derive(Debug, Args)]
struct Which {
    /// The xid, as shown in the list
    #[arg(allow_hyphen_values = true)]
    xid: String,
}

pub(super) fn run(broker: &Broker, args: &TransactionsArgs) -> Result<(), ManageError> {
    let mut rows = broker.get_rows::<XaTransaction>("/api/transactions")?;
    rows.retain(|row| args.vhost.as_ref().is_none_or(|vhost| row.vhost == *vhost));
    rows.retain(|row| args.owner.as_ref().is_none_or(|user| row.user == *user));
    match &args.command {
        None | Some(TransactionsCommand::List) => {
            let text = table!(rows, |row| {
                "vhost" => row.vhost,
                "user" => row.user,
                "state" => row.state,
                "prepared" => time_ago(row.prepared_at),
                "consumed" => row.messages_consumed,
                "published" => row.messages_published,
                "xid" => row.xid,
            });
            broker.show(&Reply { json: json!(rows), body: rows }, &text);
        }
        Some(TransactionsCommand::Commit(Which { xid })) => {
            broker.post(&format!("{}/commit", path(&rows, xid)?), &Object::new())?;
            say(&format!("transaction {xid} committed"));
        }
        Some(TransactionsCommand::Rollback(Which { xid })) => {
            broker.post(&format!("{}/rollback", path(&rows, xid)?), &Object::new())?;
            say(&format!("transaction {xid} rolled back"));
        }
        Some(TransactionsCommand::Forget(Which { xid })) => {
            broker.delete(&path(&rows, xid)?)?;
            say(&format!("transaction {xid} forgotten"));
        }
    }
    Ok(())
}

/// The path of the one transaction among `rows` that has this xid.
fn path(rows: &[Reply<XaTransaction>], xid: &str) -> Result<String, ManageError> {
    let found: Vec<_> = rows.iter().filter(|row| row.xid == xid).collect();
    let problem = match found[..] {
        [row] => {
            let parts = [&*row.vhost, &row.user, xid].map(segment);
            return Ok(format!("/api/transactions/{}", parts.join("/")));
        }
        [] => format!("no transaction {xid}; see `isthmus transactions list`"),
        _ => format!("several transactions have the xid {xid}; choose with --vhost and --owner"),
    };
    Err(ManageError::Usage(problem))
}
