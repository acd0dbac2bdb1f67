//! Imports one session. Its progress is a note, stored in the same log entry as its messages.

mod bridge;

use std::sync::Arc;

use isthmus_api::mqtt_import::{ImportedMessage, ImportedSession, MqttImportResult};
use isthmus_broker::clients::ClientKey;
use isthmus_broker::{Access, Client, ClientStatus, Peer, decide};
use isthmus_contract::{Command, ManageOp, SubscriptionDescription, jms};
use isthmus_model::{
    Action, BRIDGE_CLIENT_PREFIX, CommandError, IfOpen, NEVER_EXPIRES, Note, OpenSession, Resource,
    Time, TopologyChange,
};
use isthmus_mqtt::SessionImport;
use isthmus_mqtt::convert::topic::swapped_text;

use super::messages::{self, Decoded};
use super::{Importer, Status};
use crate::local::change;
use crate::migration::fingerprints::Fingerprints;
use crate::remote::Itself;

/// MQTT sessions ignore this note.
const PROGRESS: &[u8] = b"import";

/// The omissions that are explained for each session.
const EXPLAINED_MAX: usize = 5;

#[derive(Clone, Copy, Default)]
struct Progress {
    checksum: u32,
    /// The position of the next message.
    next: u32,
    /// The messages and subscriptions that were refused.
    omitted: u32,
}

impl Progress {
    fn read(notes: &[Note]) -> Option<Progress> {
        let value = notes.iter().find(|note| *note.key == *PROGRESS)?.value.as_deref()?;
        let [checksum, next, omitted] = value.as_chunks().0.first_chunk()?.map(u32::from_be_bytes);
        Some(Progress { checksum, next, omitted })
    }

    fn note(self) -> Note {
        let value = [self.checksum, self.next, self.omitted].map(u32::to_be_bytes).concat();
        Note { key: PROGRESS.into(), value: Some(value.into()) }
    }
}

fn refusal(text: impl Into<String>) -> CommandError {
    CommandError::Precondition(text.into())
}

/// One part of one session.
pub(super) struct Job<'a> {
    importer: &'a Importer<'a>,
    wanted: &'a ImportedSession,
    form: SessionImport<'a>,
    status: Option<Status>,
    progress: Progress,
    pub(super) result: MqttImportResult,
}

impl<'a> Job<'a> {
    pub(super) fn new(
        importer: &'a Importer<'a>,
        wanted: &'a ImportedSession,
        statuses: &Fingerprints,
    ) -> Job<'a> {
        let form = SessionImport::new(&importer.rules.sessions, &wanted.client_id);
        let status = statuses.get(&form.client).and_then(Status::of);
        let progress = Progress { checksum: wanted.checksum, ..Progress::default() };
        Job { importer, wanted, form, status, progress, result: MqttImportResult::default() }
    }

    pub(super) fn record(&self, statuses: &mut Fingerprints) {
        statuses.set(&self.form.client, self.status.map(|status| status as u64));
    }

    /// The session here, with its notes.
    async fn find(&self) -> Result<(Option<ClientStatus>, Vec<Note>), CommandError> {
        let (vhost, client) = (Arc::clone(&self.importer.vhost), Arc::clone(&self.form.client));
        let found = self.importer.shared.broker.inspect(move |leader| {
            let (key, dispatcher) = (ClientKey { vhost, client }, leader.dispatcher());
            (dispatcher.client_status(&key), dispatcher.clients().get(&key).cloned())
        });
        let (status, stored) = found.await.ok_or(CommandError::NotLeader)?;
        Ok((status, stored.iter().flat_map(|it| it.notes.iter()).collect()))
    }

    /// Decides whether the session is to be created.
    pub(super) async fn begin(&mut self) -> Result<(), CommandError> {
        let (here, notes) = self.find().await?;
        let is_new = here.is_none() && matches!(self.status, None | Some(Status::Skipped));
        if is_new || self.wanted.replace && notes.iter().any(SessionImport::is_unused) {
            self.status = Some(Status::Pending);
        }
        Ok(())
    }

    pub(super) async fn run(&mut self) {
        if let Err(error) = self.import().await {
            self.report(&error.to_string());
        }
    }

    fn report(&mut self, problem: &str) {
        self.result.problems.push(format!("session '{}': {problem}", self.form.client));
    }

    fn omit(&mut self, what: &str, topic: &str, why: &str) {
        self.progress.omitted += 1;
        if self.result.problems.len() < EXPLAINED_MAX {
            self.report(&format!("{what} '{topic}': {why}"));
        }
    }

    fn total(&self) -> u32 {
        self.wanted.queued.saturating_add(self.wanted.received.len() as u32)
    }

    /// 1 for the session's first part, so that it is counted once.
    fn once(&self) -> u64 {
        let ImportedSession { offset, queued, messages, .. } = self.wanted;
        u64::from(*offset == 0 && (*queued > 0 || messages.is_empty()))
    }

    async fn import(&mut self) -> Result<(), CommandError> {
        let (wanted, id) = (self.wanted, &self.wanted.client_id);
        let reserved = [BRIDGE_CLIENT_PREFIX, &*jms::session_name("")].map(|it| id.starts_with(it));
        if id.is_empty() || reserved.contains(&true) {
            return Err(refusal("its client ID is reserved"));
        }
        if let Some(outbound) = self.outbound_bridges()? {
            return self.fill_bridges(&outbound).await;
        }
        let (here, notes) = self.find().await?;
        let is_unused = notes.iter().any(SessionImport::is_unused);
        let is_vacant = notes.is_empty() && here.as_ref().is_none_or(is_idle);
        match (here, Progress::read(&notes), self.status) {
            (Some(here), ..) if wanted.replace && is_unused => self.create(Some(&here)).await,
            (_, None, Some(Status::Pending)) if is_vacant => self.create(None).await,
            (_, Some(progress), _) if progress.checksum != wanted.checksum && is_unused => {
                self.status = Some(Status::Partial);
                Err(refusal("it has changed since it was imported; --replace imports it again"))
            }
            (_, Some(progress), _) if progress.checksum != wanted.checksum => Err(refusal(
                "it has changed since it was imported, and its client has connected here",
            )),
            (.., Some(Status::Complete)) => {
                self.result.unchanged += self.once();
                Ok(())
            }
            (Some(here), Some(progress), _) => {
                self.progress = progress;
                self.resume(&here, is_unused).await
            }
            (.., status) => {
                // Its client has ended an imported session, or has its own.
                let was_created = status == Some(Status::Partial);
                self.status = Some(if was_created { Status::Complete } else { Status::Skipped });
                self.result.unchanged += self.once();
                match self.total() as usize + wanted.sent.len() {
                    0 => Ok(()),
                    count => Err(refusal(format!(
                        "its client has already connected here; its {count} messages stay in the file"
                    ))),
                }
            }
        }
    }

    /// Its owner's name and permissions.
    async fn owner(&self) -> Result<(Arc<str>, Box<dyn Access>), CommandError> {
        let unknown =
            || refusal("the file does not record its user; use --default-owner or --owner");
        let name = self.wanted.user.as_ref().ok_or_else(unknown)?;
        let user = (self.importer.rules.owners)(name).map_err(refusal)?;
        let mut access = user.enter(&self.importer.vhost).await?;
        decide(&mut *access, |access| access.check_client_id(&self.form.client)).await?;
        access.identify(&self.form.client);
        Ok((Arc::clone(user.name()), access))
    }

    /// Opens the session in its owner's name, unless its notes are no longer the `expected` ones.
    async fn open(
        &self,
        owner: Arc<str>,
        ends_at: Time,
        expected: fn(&[Note]) -> bool,
    ) -> Result<Client, CommandError> {
        let Importer { shared, rules, vhost } = self.importer;
        let peer = Peer::plain(([127, 0, 0, 1], 0).into());
        let client = shared.broker.connect(Arc::new(Itself(owner)), vhost, peer, "bridge").await?;
        let left_ms = match ends_at {
            Time::NEVER => NEVER_EXPIRES,
            at => at.as_millis().saturating_sub(shared.env.now_ms()).max(1),
        };
        let open = |token| OpenSession {
            token,
            client: Arc::clone(&self.form.client),
            clean: false,
            expiry_ms: left_ms.min(rules.sessions.session_expiry_ms_max),
            will: None,
            if_open: IfOpen::Refuse,
        };
        match expected(&client.open_session(open).await?) {
            true => Ok(client),
            false => Err(refusal("its client has connected meanwhile; repeat the import")),
        }
    }

    async fn create(&mut self, replaced: Option<&ClientStatus>) -> Result<(), CommandError> {
        let (wanted, shared) = (self.wanted, self.importer.shared);
        let ends_at_ms = wanted.expires_at.map(|s| s.saturating_mul(1000));
        if ends_at_ms.is_some_and(|ms| ms <= shared.env.now_ms()) {
            self.status = Some(Status::Skipped);
            self.result.expired += self.once();
            if let count @ 1.. = self.total() as usize + wanted.sent.len() {
                let id = &wanted.client_id;
                self.result
                    .skipped
                    .push(format!("session '{id}' with {count} messages: it has expired"));
            }
            return Ok(());
        }
        let (owner, mut access) = self.owner().await?;
        if let Some(ClientKey { vhost, client }) = replaced.map(|it| it.key.clone()) {
            let op = ManageOp::EndSession { vhost, client };
            shared.broker.operator().await?.ask(|token| Command::Manage { token, op }).await?;
        }
        for (filter, why) in self.subscribe(&mut *access).await {
            self.omit("subscription", filter, &why);
        }
        let subscriptions = wanted.subscriptions.len() as u64 - u64::from(self.progress.omitted);
        let in_flight = self.add_in_flight(&mut *access).await;
        let ends_at = ends_at_ms.map_or(Time::NEVER, Time::from_millis);
        let client = self.open(owner, ends_at, <[Note]>::is_empty).await?;
        let mut notes = self.form.notes(wanted.queued > 0);
        notes.push(self.progress.note());
        client.note(notes).await?;
        self.status = Some(Status::Partial);
        self.result.sessions += 1;
        self.result.subscriptions += subscriptions;
        self.result.messages += in_flight;
        self.fill(&client, &mut *access, true).await
    }

    async fn resume(&mut self, here: &ClientStatus, is_unused: bool) -> Result<(), CommandError> {
        self.status = Some(Status::Partial);
        if !is_unused && self.progress.next >= self.total() {
            return self.conclude();
        }
        if !is_idle(here) {
            return Err(refusal("its import is incomplete; repeat it when the client is offline"));
        }
        let (owner, mut access) = self.owner().await?;
        self.subscribe(&mut *access).await;
        let client = self.open(owner, here.ends_at, |it| Progress::read(it).is_some()).await?;
        self.fill(&client, &mut *access, is_unused).await
    }

    /// Adds the subscriptions, and returns those that are refused.
    async fn subscribe(&mut self, access: &mut dyn Access) -> Vec<(&'a str, String)> {
        let (mut refused, is_deferred) = (Vec::new(), self.importer.rules.authorizes_deliveries);
        for each in &self.wanted.subscriptions {
            let (exchange, key) = (self.form.exchange_of(&each.filter), swapped_text(&each.filter));
            let is_deferred = is_deferred && exchange != isthmus_model::presence::EXCHANGE;
            let allowed = decide(access, |access| {
                access.check(Action::Read, Resource::Exchange(exchange))?;
                if is_deferred { Ok(()) } else { access.check_topic(Action::Read, exchange, &key) }
            });
            let subscription = SubscriptionDescription {
                filter: each.filter.as_str().into(),
                qos: each.qos,
                no_local: each.no_local,
                retain_as_published: each.retain_as_published,
                retain_handling: 0,
                id: each.id,
            };
            let added = match allowed.await {
                Ok(()) => self.form.subscribe(subscription).map_err(str::to_owned),
                Err(error) => Err(error.to_string()),
            };
            refused.extend(added.err().map(|why| (each.filter.as_str(), why)));
        }
        refused
    }

    /// Decodes a message, if the owner may do `action` with it.
    async fn admit(
        &self,
        access: &mut dyn Access,
        action: Action,
        message: &'a ImportedMessage,
    ) -> Result<Decoded<'a>, String> {
        let Importer { shared, rules, .. } = self.importer;
        let (exchange, key) = (&*rules.sessions.exchange, swapped_text(&message.topic));
        let allowed = decide(access, |access| {
            access.check(action, Resource::Exchange(exchange))?;
            match action {
                Action::Read if rules.authorizes_deliveries => {
                    access.check_delivery(exchange, &key)
                }
                Action::Read if self.form.is_subscribed(&message.topic) => Ok(()),
                _ => access.check_topic(action, exchange, &key),
            }
        });
        allowed.await.map_err(|error| error.to_string())?;
        Decoded::new(message, shared)
    }

    /// Adds the state of QoS 2, and returns the number of its messages.
    async fn add_in_flight(&mut self, access: &mut dyn Access) -> u64 {
        let (wanted, mut count) = (self.wanted, 0);
        wanted.received.iter().for_each(|id| self.form.add_received(id.get()));
        wanted.released.iter().for_each(|id| self.form.add_released(id.get()));
        for sent in &wanted.sent {
            let id = sent.packet_id.get();
            let added = match self.admit(access, Action::Read, &sent.message).await {
                _ if wanted.released.contains(&sent.packet_id) => Err("duplicate packet ID".into()),
                Ok(message) => self.form.add_sent(id, &message.view()).map_err(str::to_owned),
                Err(why) => Err(why),
            };
            count += u64::from(added.is_ok());
            if let Err(why) = added {
                self.omit("message", &sent.message.topic, &why);
                self.form.add_released(id);
            }
        }
        count
    }

    /// Stores the part's messages in the open session, and closes it.
    async fn fill(
        &mut self,
        client: &Client,
        access: &mut dyn Access,
        is_unused: bool,
    ) -> Result<(), CommandError> {
        let ImportedSession { queued, queued_bytes, .. } = *self.wanted;
        for def in self.form.queues(queued > 0) {
            let name = Arc::clone(&def.name);
            change(client, TopologyChange::DeclareOwnQueue(def)).await?;
            // A full queue would drop messages without refusing them.
            let limits = client.describe_queue(&name).await?.options;
            if limits.length_max.is_some_and(|max| u64::from(queued) > max)
                || limits.bytes_max.is_some_and(|max| queued_bytes > max)
            {
                return Err(refusal(format!(
                    "its {queued} messages ({queued_bytes} bytes) exceed mqtt.queue_messages_max, \
                     mqtt.queue_bytes_max or a policy; raise the limit, and use --replace"
                )));
            }
        }
        self.store_messages(client, access).await?;
        // Last, so that new messages follow the old ones. A client that has connected has its own.
        if is_unused && self.progress.next >= queued {
            let (_, notes) = self.find().await?;
            self.form.keep_stored(&notes);
            for binding in self.form.bindings() {
                change(client, binding).await?;
            }
        }
        client.note(vec![self.progress.note()]).await?;
        let (expiry_ms, publish_will, is_last) = (None, false, false);
        client
            .ask(|token| Command::CloseSession { token, expiry_ms, publish_will, is_last })
            .await?;
        self.conclude()
    }

    fn conclude(&mut self) -> Result<(), CommandError> {
        match self.progress.omitted {
            _ if self.progress.next < self.total() => {}
            0 => self.status = Some(Status::Complete),
            count => {
                return Err(refusal(format!(
                    "{count} of its subscriptions and messages were refused; fix the cause, and use --replace"
                )));
            }
        }
        Ok(())
    }

    async fn store_messages(
        &mut self,
        client: &Client,
        access: &mut dyn Access,
    ) -> Result<(), CommandError> {
        let wanted = self.wanted;
        let done = self.progress.next.checked_sub(wanted.offset);
        let done = done.ok_or_else(|| refusal("an earlier part is missing; repeat the import"))?;
        let (mut run, mut target) = (Vec::new(), None);
        for message in wanted.messages.iter().skip(done as usize) {
            let is_queued = self.progress.next < wanted.queued;
            let queue = is_queued.then(|| self.form.queue_of(&message.topic));
            if queue != target {
                self.publish(client, std::mem::replace(&mut target, queue), &run).await?;
                run.clear();
            }
            let action = if is_queued { Action::Read } else { Action::Write };
            match self.admit(access, action, message).await {
                Ok(message) if message.has_expired => self.result.expired += 1,
                Ok(message) => run.push(message),
                Err(why) => self.omit("message", &message.topic, &why),
            }
            self.progress.next += 1;
        }
        self.publish(client, target, &run).await
    }

    async fn publish(
        &mut self,
        client: &Client,
        queue: Option<Arc<str>>,
        run: &[Decoded<'_>],
    ) -> Result<(), CommandError> {
        if run.is_empty() {
            return Ok(());
        }
        let batch = messages::batch(&self.importer.rules.sessions.exchange, queue, run);
        // The note of a refused message is not stored, so each has one.
        let notes = (0..run.len() as u32).zip(std::iter::repeat(self.progress.note())).collect();
        let refused = client.publish_noted(batch, notes).await?;
        self.result.messages += (run.len() - refused.len()) as u64;
        for exception in refused {
            let topic = run[exception.record as usize].topic;
            self.omit("message", topic, messages::explain(exception.refusal));
        }
        Ok(())
    }
}

/// Opening a session would cancel its delayed will.
fn is_idle(session: &ClientStatus) -> bool {
    session.connection.is_none() && !session.has_will
}
