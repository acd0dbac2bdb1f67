//! Imports the persistent sessions and retained messages of another MQTT broker.
//!
//! Each virtual host records what was imported, so that a repeated import does not bring back what
//! clients have consumed or deleted since.

mod messages;
mod session;

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use isthmus_api::mqtt_import::{ImportedMessage, ImportedSession, MqttImport, MqttImportResult};
use isthmus_broker::User;
use isthmus_broker::clients::Clients;
use isthmus_model::{Action, CommandError, Resource};
use isthmus_mqtt::SessionConfig;
use isthmus_mqtt::convert::topic::swapped_text;

use self::messages::Decoded;
use self::session::Job;
use super::Move;
use super::fingerprints::Fingerprints;
use crate::context::check_access;
use crate::definition::Input;
use crate::mqtt::retained::{baseline_session, payload, value_of};
use crate::supervisor::{Bridges, Shared};

/// The session with the fingerprints of the imported retained messages.
pub(crate) const RETAINED_SESSION: &str = "mqtt-import/topics";

/// The session with the [`Status`] of each client ID.
pub(super) const STATUS_SESSION: &str = "mqtt-import/sessions";

/// The sessions that are imported concurrently, and share syncs of the log.
const CONCURRENCY: usize = 64;

/// How far the import of a session is. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    /// It may not exist yet.
    Pending = 1,
    /// It was created, and lacks messages or subscriptions.
    Partial = 2,
    Complete = 3,
    /// It has expired, or its client has a session of its own here.
    Skipped = 4,
}

impl Status {
    pub(super) fn of(number: u64) -> Option<Status> {
        let all = [Status::Pending, Status::Partial, Status::Complete, Status::Skipped];
        all.into_iter().find(|status| *status as u64 == number)
    }
}

/// Finds the user that a client with this user name will be here. An anonymous one has an empty name.
pub type FindOwner = Box<dyn Fn(&str) -> Result<Arc<dyn User>, String> + Send + Sync>;

/// How this broker treats MQTT clients.
pub struct MqttRules {
    /// The settings of their sessions.
    pub sessions: SessionConfig,
    /// Whether topic permissions apply to deliveries instead of subscriptions.
    pub authorizes_deliveries: bool,
    /// Their users.
    pub owners: FindOwner,
}

struct Importer<'a> {
    shared: &'a Shared,
    rules: &'a MqttRules,
    vhost: Arc<str>,
}

impl Bridges {
    pub(super) async fn persistent_sessions(&self) -> Result<Clients, CommandError> {
        let all = self.shared.broker.inspect(|leader| leader.dispatcher().clients().clone());
        all.await.ok_or(CommandError::NotLeader)
    }

    /// Imports one part for `user`, who must be an administrator.
    ///
    /// # Errors
    /// If nothing can be imported now. The result lists the problems with single items.
    #[inline(never)]
    pub fn import_mqtt<'a>(
        &'a self,
        rules: &'a MqttRules,
        user: &'a dyn User,
        vhost: &'a str,
        request: MqttImport,
    ) -> BoxFuture<'a, Result<MqttImportResult, CommandError>> {
        Box::pin(async move {
            let exchange = Resource::Exchange(&rules.sessions.exchange);
            check_access(user, vhost, &[(Action::Write, exchange)]).await?;
            let mut moves = self.moves(Some(vhost), None);
            moves.retain(|each| matches!(each.forward.definition.input, Input::Mqtt(..)));
            if let Some(running) = moves.iter().find(|each| each.forward.is_running()) {
                return Err(CommandError::Precondition(format!(
                    "imported sessions would miss what was forwarded since the file was saved: \
                     pause bridge '{}', let Mosquitto save the file again, import it, and resume \
                     the bridge",
                    running.forward.key.name
                )));
            }
            let _importing = self.shared.importing.lock().await;
            let importer = Importer { shared: &self.shared, rules, vhost: vhost.into() };
            let mut result = MqttImportResult::default();
            if !request.retained.is_empty() {
                importer.retained(&request.retained, &moves, &mut result).await?;
            }
            if !request.sessions.is_empty() {
                importer.sessions(&request.sessions, &mut result).await?;
            }
            Ok(result)
        })
    }
}

impl Importer<'_> {
    async fn retained(
        &self,
        messages: &[ImportedMessage],
        moves: &[Move],
        result: &mut MqttImportResult,
    ) -> Result<(), CommandError> {
        let (broker, vhost) = (&self.shared.broker, &self.vhost);
        let (mut imported, client) = Fingerprints::open(broker, vhost, RETAINED_SESSION).await?;
        let state = broker.inspect(|leader| {
            (leader.dispatcher().retained().clone(), leader.dispatcher().clients().clone())
        });
        let (retained, clients) = state.await.ok_or(CommandError::NotLeader)?;
        let sessions = moves.iter().map(|each| baseline_session(&each.forward.key.name));
        let moved: Vec<_> = sessions.map(|it| Fingerprints::read(&clients, vhost, &it)).collect();
        let (exchange, mut new) = (&self.rules.sessions.exchange, Vec::new());
        let problem = |topic: &str, why: &str| format!("retained message '{topic}': {why}");
        for message in messages {
            match Decoded::new(message, self.shared) {
                Err(why) => result.problems.push(problem(&message.topic, &why)),
                Ok(message) if message.has_expired => result.expired += 1,
                Ok(message) => {
                    let (key, value) = (swapped_text(message.topic), value_of(&message.payload));
                    let here = retained.get(vhost, exchange, &key);
                    let here = here.and_then(|it| value_of(payload(&it.batch)));
                    // A move knows a value that is at least as recent as the file's.
                    let is_moved = moved.iter().any(|baseline| baseline.get(&key).is_some());
                    if here != value && here == imported.get(&key) && !is_moved {
                        new.push(Decoded { retain: true, ..message });
                        continue;
                    }
                    result.unchanged += 1;
                    if !is_moved {
                        imported.set(&key, value);
                    }
                }
            }
        }
        let refused = match new.is_empty() {
            true => Vec::new(),
            false => client.publish(messages::batch(exchange, None, &new)).await?,
        };
        for (at, message) in new.iter().enumerate() {
            if let Some(exception) = refused.iter().find(|it| it.record as usize == at) {
                result.problems.push(problem(message.topic, messages::explain(exception.refusal)));
            } else {
                result.retained += 1;
                imported.set(&swapped_text(message.topic), value_of(&message.payload));
            }
        }
        client.note(imported.take_changes()).await.map(drop)
    }

    async fn sessions(
        &self,
        sessions: &[ImportedSession],
        result: &mut MqttImportResult,
    ) -> Result<(), CommandError> {
        let mut ids = HashSet::new();
        if let Some(twice) = sessions.iter().find(|it| !ids.insert(&it.client_id)) {
            return Err(CommandError::Invalid(format!("duplicate session '{}'", twice.client_id)));
        }
        let (mut statuses, client) =
            Fingerprints::open(&self.shared.broker, &self.vhost, STATUS_SESSION).await?;
        for sessions in sessions.chunks(CONCURRENCY) {
            let mut jobs: Vec<_> =
                sessions.iter().map(|it| Job::new(self, it, &statuses)).collect();
            // After a crash, this distinguishes a half-created session from a client's own.
            for job in &mut jobs {
                job.begin().await?;
                job.record(&mut statuses);
            }
            client.note(statuses.take_changes()).await?;
            let running: Vec<_> = jobs.iter_mut().map(Job::run).collect();
            join_all(running).await;
            for job in jobs {
                job.record(&mut statuses);
                result.merge(job.result);
            }
            client.note(statuses.take_changes()).await?;
        }
        Ok(())
    }
}
