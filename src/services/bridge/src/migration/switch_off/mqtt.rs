//! What is left at Mosquitto.

use isthmus_contract::jms;
use isthmus_model::BRIDGE_CLIENT_PREFIX;

use super::{Check, Report, counted};
use crate::definition::Input;
use crate::end::Failure;
use crate::migration::{Leg, Move};
use crate::mqtt::statistics::{self, Clients};
use crate::supervisor::Bridges;

impl Bridges {
    pub(super) async fn check_mqtt(
        &self,
        moves: &[Move],
        report: &mut Report,
    ) -> Result<(), String> {
        let clients = self.old_clients(&moves[0].forward).await;
        for each in moves.iter().filter(|each| each.forward.is_running()) {
            self.check_retained(each, report).await;
        }
        if !moves.iter().any(|each| each.name == "#") {
            report.unknown(Check::Retained, "topics outside the filters of the moves");
        }
        let Clients { connected, offline } = clients.map_err(|failure| failure.text.to_string())?;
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
                format!("it has {sessions}, and this broker has {here}; import them"),
            );
        } else if offline > 0 {
            let text = format!(
                "the client ids and queued messages of its {sessions}; this broker has at least as many sessions"
            );
            report.unreported(Check::Subscriptions, text);
        }
        Ok(())
    }

    async fn old_clients(&self, leg: &Leg) -> Result<Clients, Failure> {
        let mut cx = self.context_of(leg).await?;
        cx.is_test = true;
        match &cx.definition.input {
            Input::Mqtt(server, _) => statistics::clients(&cx, server).await,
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

    async fn check_retained(&self, each: &Move, report: &mut Report) {
        report.unreported(Check::Retained, format!("those of '{}' are not compared", each.name));
    }
}
