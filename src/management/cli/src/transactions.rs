//! Prepared two-phase (XA) transactions.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::keys::ago;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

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

const COLUMNS: [(&str, &str); 7] = [
    ("vhost", "vhost"),
    ("user", "user"),
    ("state", "state"),
    ("prepared", "prepared_at"),
    ("consumed", "messages_consumed"),
    ("published", "messages_published"),
    ("xid", "xid"),
];

pub(super) fn run(broker: &Broker, args: &TransactionsArgs) -> Result<(), ManageError> {
    let mut rows = broker.old_get("/api/transactions")?.as_array().cloned().unwrap_or_default();
    for (field, wanted) in [("vhost", &args.vhost), ("user", &args.owner)] {
        rows.retain(|row| wanted.as_ref().is_none_or(|wanted| row[field] == **wanted));
    }
    match &args.command {
        None => {
            for row in rows.iter_mut().filter(|_| !broker.json) {
                row["prepared_at"] = ago(&row["prepared_at"]);
            }
            broker.old_show(&rows.into(), &COLUMNS);
        }
        Some(TransactionsCommand::Commit(Which { xid })) => {
            broker.old_post(&format!("{}/commit", path(&rows, xid)?), &json!({}))?;
            say(&format!("transaction {xid} committed"));
        }
        Some(TransactionsCommand::Rollback(Which { xid })) => {
            broker.old_post(&format!("{}/rollback", path(&rows, xid)?), &json!({}))?;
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
fn path(rows: &[Value], xid: &str) -> Result<String, ManageError> {
    let found: Vec<&Value> = rows.iter().filter(|row| row["xid"] == xid).collect();
    let problem = match found[..] {
        [row] => {
            let parts = ["vhost", "user", "xid"].map(|f| segment(row[f].as_str().unwrap_or("")));
            return Ok(format!("/api/transactions/{}", parts.join("/")));
        }
        [] => format!("no transaction {xid}; `isthmus transactions` lists them"),
        _ => format!("several transactions have the xid {xid}; choose with --vhost and --owner"),
    };
    Err(ManageError::Usage(problem))
}
