//! What is left at ActiveMQ.

use super::{Check, Report, counted};
use crate::definition::Uri;
use crate::migration::survey::{self, Product};
use crate::migration::{Move, names};
use crate::supervisor::Shared;

pub(super) async fn check(
    shared: &Shared,
    vhost: &str,
    uri: &Uri,
    moves: &[Move],
    report: &mut Report,
) -> Result<(), String> {
    let surveyed = survey::fresh(shared, vhost, uri, Product::ActiveMq).await;
    let survey = surveyed.as_ref().as_ref().map_err(String::clone)?;
    let has_move = |name: &str| moves.iter().any(|each| each.name == name);
    report.expect_moves(survey.has_bridge);
    for client in survey.connections.values() {
        report.connected(client);
    }
    for (name, queue) in &survey.queues {
        match queue.messages {
            Some(messages) => report.backlog(&format!("queue '{name}'"), messages, has_move(name)),
            None => report.unknown(Check::Backlogs, format!("queue '{name}' reports no QueueSize")),
        }
    }
    for each in &survey.subscriptions {
        let name = format!("durable subscription '{}' of '{}'", each.name, each.client_id);
        if has_move(&format!("{}{}", names::CLIENT, each.client_id)) {
            report.backlog(&name, each.messages, true);
        } else {
            let count = counted(each.messages, "message");
            report.block(Check::Subscriptions, format!("{name} has {count}; move or delete it"));
        }
    }
    for (client_id, messages) in &survey.left_by_moves {
        let count = counted(*messages, "message");
        let text = format!(
            "the durable subscription of '{client_id}' has {count}; move its topic again, or delete it"
        );
        report.block(Check::Subscriptions, text);
    }
    match survey.scheduled {
        Some(0) => {}
        Some(jobs) => {
            report.block(Check::Scheduled, format!("the scheduler has {}", counted(jobs, "job")))
        }
        None => report.unknown(Check::Scheduled, "this release of ActiveMQ does not count them"),
    }
    report.unreported(Check::Backlogs, "messages in prepared XA transactions");
    report.unreported(Check::Retained, "ActiveMQ does not report them");
    Ok(())
}
