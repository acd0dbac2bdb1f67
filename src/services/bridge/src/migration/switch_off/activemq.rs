//! What is left at ActiveMQ.

use super::{Check, Moves, Report, counted};
use crate::context::Context;
use crate::definition::{Input, Uri};
use crate::migration::names;
use crate::migration::survey::{self, Product};
use crate::openwire::control::Control;

pub(super) async fn check(
    cx: &Context,
    uri: &Uri,
    moves: &Moves,
    report: &mut Report,
) -> Result<(), String> {
    let Input::OpenWire(uris, _) = &cx.definition.input else { return Ok(()) };
    // Jolokia must list a connection from here, also if no move is running.
    let mut control = Control::open(cx, uris).await;
    // A transaction that commits after this adds its messages to the survey.
    let prepared = match &mut control {
        Ok(control) => control.prepared_transactions().await,
        Err(failure) => Err(failure.clone()),
    };
    let surveyed = survey::fresh(&cx.shared, &cx.vhost, uri, Product::ActiveMq).await;
    if let Ok(control) = control {
        control.close().await.ok();
    }
    let survey = surveyed.as_ref().as_ref().map_err(String::clone)?;
    let has_move = |name: &str| moves.current.iter().any(|each| each.name == name);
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
        let of_client = format!("{}{}", names::CLIENT, each.client_id);
        // It stays at ActiveMQ after its move has finished.
        if moves.all().any(|it| it.name == of_client) {
            report.backlog(&name, each.messages, has_move(&of_client));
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
    match prepared {
        Ok(0) => {}
        Ok(count) => {
            let count = counted(count as u64, "prepared XA transaction");
            report.block(Check::Backlogs, format!("it has {count}; commit or roll back each"));
        }
        Err(failure) => report.unknown(Check::Backlogs, &*failure.at("XA transactions").text),
    }
    report.unreported(Check::Retained, "ActiveMQ does not report them");
    Ok(())
}
