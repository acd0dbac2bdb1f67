//! What is left at Mosquitto.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_contract::jms;
use isthmus_model::BRIDGE_CLIENT_PREFIX;

use super::{Check, Report, counted};
use crate::definition::Input;
use crate::end::Failure;
use crate::migration::{Leg, Move};
use crate::mqtt::statistics::{self, Statistics};
use crate::supervisor::Bridges;

impl Bridges {
    pub(super) async fn check_mqtt(
        &self,
        moves: &[Move],
        report: &mut Report,
    ) -> Result<(), String> {
        report.unreported(Check::Retained, "their topics and payloads are not compared");
        let statistics = self.old_statistics(&moves[0].forward).await;
        let Statistics { connected, offline, retained } =
            statistics.map_err(|failure| failure.text.to_string())?;
        self.check_retained(moves, retained, report).await;
        let legs = moves.iter().flat_map(|each| each.back.iter().chain([&each.forward]));
        let own = legs.filter(|leg| leg.is_running()).count() as u64;
        if connected > own {
            report.block(
                Check::Clients,
                format!("it has {}", counted(connected - own, "connected client")),
            );
        }
        // A device leaves its session behind when it moves, and Mosquitto only counts sessions.
        let (sessions, here) =
            (counted(offline, "offline session"), self.mqtt_sessions(moves).await);
        if offline > here {
            let here = counted(here, "persistent session");
            report.block(
                Check::Subscriptions,
                format!("it has {sessions}, and this broker has {here}"),
            );
        } else if offline > 0 {
            let text = format!(
                "the client ids and queued messages of its {sessions}; this broker has at least as many sessions"
            );
            report.unreported(Check::Subscriptions, text);
        }
        Ok(())
    }

    async fn old_statistics(&self, leg: &Leg) -> Result<Statistics, Failure> {
        let mut cx = self.context_of(leg).await?;
        cx.is_test = true;
        match &cx.definition.input {
            Input::Mqtt(server, _) => statistics::current(&cx, server).await,
            _ => Err(Failure::refused("it is not an MQTT broker")),
        }
    }

    /// The persistent MQTT sessions in the virtual hosts of `moves`.
    async fn mqtt_sessions(&self, moves: &[Move]) -> u64 {
        let all = self.shared.broker.inspect(|leader| leader.dispatcher().clients().clone());
        let all = all.await.unwrap_or_default();
        let jms_prefix = jms::session_name("");
        let sessions = all.iter().filter(|(key, _)| {
            !key.client.starts_with(&*jms_prefix)
                && !key.client.starts_with(BRIDGE_CLIENT_PREFIX)
                && moves.iter().any(|each| each.forward.key.vhost == key.vhost)
        });
        sessions.count() as u64
    }

    async fn check_retained(&self, moves: &[Move], there: Option<u64>, report: &mut Report) {
        let vhosts: BTreeSet<_> =
            moves.iter().map(|each| Arc::clone(&each.forward.key.vhost)).collect();
        let here = self.shared.broker.inspect(move |leader| {
            let count = |vhost: &str| {
                leader.dispatcher().retained().size_of_exchange(vhost, jms::TOPIC_EXCHANGE).messages
            };
            vhosts.iter().map(|vhost| count(vhost)).sum::<u64>()
        });
        match there.zip(here.await) {
            Some((there, here)) if there > here => {
                report
                    .block(Check::Retained, format!("it has {there}, and this broker has {here}"));
            }
            Some(_) => {}
            None => report.unknown(Check::Retained, "their number is not available"),
        }
    }
}
