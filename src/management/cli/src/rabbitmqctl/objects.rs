//! Commands that act on queues, connections and shovels.

use clap::Subcommand;
use serde_json::Value;

use super::failure::{Code, Failure, found, no_vhost};
use super::{Context, non_empty, path};
use crate::complain;

#[derive(Subcommand)]
#[command(rename_all = "snake_case")]
pub(super) enum Command {
    /// Delete a queue
    DeleteQueue {
        #[arg(value_parser = non_empty)]
        queue: String,
        /// Only if it has no messages
        #[arg(short = 'e', long = "if-empty")]
        if_empty: bool,
        /// Only if it has no consumers
        #[arg(short = 'u', long = "if-unused")]
        if_unused: bool,
    },
    /// Close the connection that `list_connections pid` names
    CloseConnection {
        #[arg(value_parser = non_empty)]
        pid: String,
        explanation: String,
    },
    /// Close the connections to a virtual host
    CloseAllConnections {
        explanation: String,
        /// Those to all virtual hosts
        #[arg(long)]
        global: bool,
        /// At most this many; 0 for all
        #[arg(long, default_value_t = 0)]
        limit: usize,
    },
    /// Close the connections of a user
    CloseAllUserConnections {
        #[arg(value_parser = non_empty)]
        user: String,
        explanation: String,
    },
    /// Restart a shovel
    RestartShovel {
        #[arg(value_parser = non_empty)]
        name: String,
    },
    /// Delete a shovel
    DeleteShovel {
        #[arg(value_parser = non_empty)]
        name: String,
    },
}

pub(super) fn run(cx: &Context, command: Command) -> Result<(), Failure> {
    let Context { broker, output, vhost, node, .. } = cx;
    match command {
        Command::DeleteQueue { queue, if_empty, if_unused } => {
            let condition = match (if_empty, if_unused) {
                (true, true) => " if queue is empty and if queue is unused",
                (true, false) => " if queue is empty",
                (false, true) => " if queue is unused",
                (false, false) => "",
            };
            output.banner(&format!("Deleting queue '{queue}' on vhost '{vhost}'{condition}"));
            let path = path("queues", &[vhost, &queue]);
            let missing = || Code::Usage.with("No such queue was found");
            let before = found(broker.get::<Value>(&path))?.ok_or_else(missing)?.body;
            found(broker.delete(&format!("{path}?if-empty={if_empty}&if-unused={if_unused}")))?
                .ok_or_else(missing)?;
            let ready = before["messages_ready"].as_u64().unwrap_or_default();
            output.passed(&format!("Queue was successfully deleted with {ready} ready messages"));
            return Ok(());
        }
        Command::CloseConnection { pid, explanation } => {
            output.info(&format!("Closing connection {pid}, reason: {explanation}..."));
            // As in RabbitMQ, a connection that has ended is not an error.
            if found(broker.delete(&path("connections", &[&pid])))?.is_none() {
                complain(&"warning: there is no such connection; see `list_connections pid`");
            }
        }
        Command::CloseAllConnections { explanation, global, limit } => {
            let (scope, list) = match global {
                true => (format!("to node {node} (across all vhosts)"), path("connections", &[])),
                false => (format!("in vhost {vhost}"), path("vhosts", &[vhost, "connections"])),
            };
            let count = if limit == 0 { "all".to_owned() } else { limit.to_string() };
            output.info(&format!("Closing {count} connections {scope}, reason: {explanation}..."));
            let all = found(broker.get::<Vec<Value>>(&format!("{list}?columns=name")))?;
            let all = all.ok_or_else(|| no_vhost(vhost))?.body;
            let names = all.iter().filter_map(|connection| connection["name"].as_str());
            let mut closed = 0;
            for name in names.take(if limit == 0 { usize::MAX } else { limit }) {
                closed +=
                    usize::from(found(broker.delete(&path("connections", &[name])))?.is_some());
            }
            output.passed(&format!("Closed {closed} connections"));
            return Ok(());
        }
        Command::CloseAllUserConnections { user, explanation } => {
            output.info(&format!("Closing connections of user {user}, reason: {explanation}..."));
            broker.delete(&path("connections/username", &[&user]))?;
        }
        Command::RestartShovel { name } => {
            output.info(&format!(
                "Restarting dynamic Shovel {name} in virtual host {vhost} on node {node}"
            ));
            broker.delete(&path("shovels/vhost", &[vhost, &name, "restart"]))?;
        }
        Command::DeleteShovel { name } => {
            output.info(&format!("Deleting shovel {name} in vhost {vhost}"));
            broker.delete(&path("shovels/vhost", &[vhost, &name]))?;
        }
    }
    output.changed(node);
    Ok(())
}
