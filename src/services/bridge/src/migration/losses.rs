//! What an old MQTT broker has lost since a move began. The bridge's counts cannot show it, because
//! those messages never arrive.

use std::time::Duration;

use isthmus_broker::clients::Clients;
use isthmus_model::CommandError;

use super::fingerprints::Fingerprints;
use super::{Leg, Move};
use crate::context::Context;
use crate::definition::{Input, MqttServer};
use crate::local::end_session;
use crate::mqtt::statistics::{self, Freshness, Statistics};
use crate::supervisor::Bridges;

/// The stored numbers: the time of the last look, Mosquitto's counter then, and the totals.
const SEEN_AT_S: &str = "seen-at";
const COUNTER: &str = "counter";
const DROPPED: &str = "dropped";
const SESSIONS: &str = "sessions";

/// The server that the move had a session at.
const SERVER: &str = "server";

const STATISTICS_TIMEOUT: Duration = Duration::from_secs(3);

/// A status looks at the statistics again after this many seconds.
const FRESH_FOR_S: u64 = 2;

const ATTEMPTS: usize = 5;

fn session(bridge: &str) -> String {
    format!("{bridge}/losses")
}

fn add(record: &mut Fingerprints, name: &str, more: u64) {
    record.set(name, Some(record.get(name).unwrap_or(0).saturating_add(more)));
}

/// Adds the drops since the last look, and returns them. A restart resets Mosquitto's counter.
fn count(record: &mut Fingerprints, statistics: &Statistics, now_s: u64) -> u64 {
    let Some(counter) = statistics.dropped else { return 0 };
    let started_s = statistics.uptime_s.map(|uptime| now_s.saturating_sub(uptime));
    let has_restarted = started_s > record.get(SEEN_AT_S);
    let before = record.get(COUNTER).filter(|_| !has_restarted).unwrap_or(0);
    let new = counter.saturating_sub(before);
    add(record, DROPPED, new);
    record.set(COUNTER, Some(counter.max(before)));
    record.set(SEEN_AT_S, Some(now_s));
    new
}

/// The statistics, unless a second connection could end the move's session.
async fn statistics_of(cx: &Context, server: &MqttServer) -> Option<Statistics> {
    cx.definition.migration.as_ref().filter(|it| it.reconciles_retained)?;
    let statistics = statistics::get(cx, server, Freshness::Last);
    tokio::time::timeout(STATISTICS_TIMEOUT, statistics).await.ok()?.ok()
}

async fn update(
    cx: &Context,
    change: impl FnOnce(&mut Fingerprints, u64) -> u64,
) -> Result<(), CommandError> {
    let (mut record, client) =
        Fingerprints::open(&cx.shared.broker, &cx.vhost, &session(&cx.name)).await?;
    let dropped = change(&mut record, cx.env().now_ms() / 1000);
    client.note(record.take_changes()).await?;
    if dropped > 0 {
        tracing::warn!(
            bridge = &*cx.name,
            dropped,
            "the old MQTT broker has dropped messages, possibly the move's; set max_queued_messages 0 there"
        );
    }
    Ok(())
}

/// Repeats an update while a concurrent status takes the session over.
async fn update_firmly(
    cx: &Context,
    change: impl Fn(&mut Fingerprints, u64) -> u64,
) -> Result<(), CommandError> {
    for _ in 1..ATTEMPTS {
        if update(cx, &change).await.is_ok() {
            return Ok(());
        }
    }
    update(cx, &change).await
}

/// Called when a move has connected. Drops before its first session are not counted.
pub(crate) async fn note_connection(
    cx: &Context,
    server: &MqttServer,
    has_session: bool,
) -> Result<(), CommandError> {
    let origins: String = server.uris.iter().map(|uri| uri.origin()).collect();
    let id = super::fingerprints::fingerprint(origins.as_bytes());
    // At once, because the next connection will find a session and cannot tell.
    let note_loss = |record: &mut Fingerprints, _| {
        add(record, SESSIONS, u64::from(record.get(SERVER) == Some(id)));
        0
    };
    if !has_session && let Err(error) = update_firmly(cx, note_loss).await {
        tracing::error!(
            %error,
            "the old MQTT broker has no session for the move, and the status will not show it; \
             unless the move is new, messages were lost"
        );
    }
    let statistics = statistics_of(cx, server).await;
    let note_drops = |record: &mut Fingerprints, now_s| {
        let is_known = record.get(SERVER) == Some(id);
        record.set(SERVER, Some(id));
        let new = statistics.map_or(0, |statistics| count(record, &statistics, now_s));
        if is_known || has_session {
            return new;
        }
        record.set(DROPPED, None);
        0
    };
    update_firmly(cx, note_drops).await
}

pub(crate) async fn delete(cx: &Context) -> Result<(), CommandError> {
    match cx.definition.input {
        Input::Mqtt(..) => end_session(cx, &cx.vhost, &session(&cx.name)).await,
        _ => Ok(()),
    }
}

impl Leg {
    fn record(&self, clients: &Clients) -> Fingerprints {
        Fingerprints::read(clients, &self.key.vhost, &session(&self.key.name))
    }
}

impl Bridges {
    /// What the old broker has lost for `each`, in words. Without `known` statistics, it asks for them.
    pub(super) async fn losses(
        &self,
        each: &Move,
        known: Option<&Statistics>,
    ) -> Result<Vec<String>, CommandError> {
        let leg = &each.forward;
        let Input::Mqtt(server, _) = &leg.definition.input else { return Ok(Vec::new()) };
        let record = leg.record(&self.persistent_sessions().await?);
        let cx = self.context_of(leg).await?;
        let is_due = record.get(SEEN_AT_S).unwrap_or(0) + FRESH_FOR_S <= cx.env().now_ms() / 1000;
        // Before its first session, there is nothing to compare the counter with.
        let has_begun = record.get(SERVER).is_some();
        let is_reachable = leg.meter.lock().failures.iter().all(Option::is_none);
        let mut statistics = known.copied();
        if known.is_none() && has_begun && is_due && is_reachable {
            // A switch-off check would count this connection as a client.
            if let Ok(_checking) = self.shared.surveys.checking.try_lock() {
                statistics = statistics_of(&cx, server).await;
            }
        }
        if let Some(statistics) = statistics.filter(|_| has_begun) {
            update(&cx, |record, now_s| count(record, &statistics, now_s)).await?;
        }
        let record = leg.record(&self.persistent_sessions().await?);
        let dropped = record.get(DROPPED).filter(|count| *count > 0).map(|count| {
            format!(
                "the old broker has dropped {count} messages since the move began, for the move or \
                 for other subscribers; set max_queued_messages 0 there"
            )
        });
        let sessions = (record.get(SESSIONS) > Some(0)).then(|| {
            "the old broker has lost the move's session, and with it the messages that waited or \
             were published meanwhile; enable persistence there"
                .to_owned()
        });
        Ok(dropped.into_iter().chain(sessions).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_add_up_across_a_restart() {
        let mut record = Fingerprints::default();
        let mut look = |now_s, uptime_s, dropped| {
            let (uptime_s, dropped) = (Some(uptime_s), Some(dropped));
            count(&mut record, &Statistics { uptime_s, dropped, ..Statistics::default() }, now_s)
        };
        assert_eq!([look(1000, 500, 7), look(1010, 510, 9), look(1011, 505, 7)], [7, 2, 0]);
        assert_eq!(look(1100, 20, 30), 30);
    }
}
