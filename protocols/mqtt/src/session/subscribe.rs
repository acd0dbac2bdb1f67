//! What clients subscribe to (section 3.8 to 3.11).
//!
//! A filter is a binding of one of the session's lanes ([`super::lanes`]), or of a group's queue
//! ([`super::shared`]), or a consumer of a stream ([`super::replays`]). Commands go out at once, in
//! order; the answer waits for all of them.

use std::collections::BTreeMap;

use isthmus_contract::{Attach, Command, CommandError, Recall, Reply, Token, TopologyChange};
use isthmus_model::mqtt::Reserved;
use isthmus_model::stream::StreamCommand;
use isthmus_model::{ClientProblem, ConsumerId, Note};

use super::MqttSession;
use super::connect::Phase;
use super::filters::Filters;
use super::gather::reason_of;
use super::lanes::{Lane, WINDOW};
use super::notes::{self, Options};
use super::replays::{Replays, Source, is_replay};
use super::shared::{Shared, queue_of};
use crate::ReasonCode;
use crate::codec::topic::Filter;
use crate::codec::{
    Kind, Properties, Property, Qos, RetainHandling, SubAck, Subscribe, Subscription, UnsubAck,
    Unsubscribe, Version,
};
use crate::convert::disallowed::is_disallowed;
use crate::convert::topic::swapped_text;
use crate::fault::{Fault, Problem, TooLong};

/// Bytes of all filters that a session may have: well below what it may note, which is told only
/// when bindings are made already.
const FILTER_BYTES_MAX: usize = 16 << 20;

/// The client's subscriptions, and requests that the broker has not answered.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    pub(super) filters: Filters,
    pub(super) shared: Shared,
    pub(super) replays: Replays,
    /// Which lanes were asked for.
    pub(super) lanes: [bool; Lane::ALL.len()],
    /// Whether the window that deliveries share has been given its size.
    has_window: bool,
    /// Whether the client has used a disallowed character in a filter, and so needs no protection.
    pub(super) accepts_any_character: bool,
    /// While there are any.
    requests: Option<Box<Requests>>,
}

/// Requests that are not answered.
#[derive(Debug, Default)]
struct Requests {
    /// By a number of their own.
    answers: BTreeMap<u64, Answered>,
    last: u64,
    waiting: BTreeMap<Token, Waiting>,
}

/// A command that a request waits for.
#[derive(Debug)]
struct Waiting {
    request: u64,
    /// Of the reason code that tells of it.
    index: usize,
    step: Step,
}

/// What the command does.
#[derive(Debug)]
enum Step {
    /// Makes a lane.
    Lane(Lane),
    /// Binds a lane.
    Bind { filter: Box<str>, options: Options },
    /// Unbinds the lane that a filter had before it was given other options.
    Replaced { filter: Box<str>, before: Options },
    /// Unbinds a filter.
    Unbind { filter: Box<str> },
    /// Makes the client a member of a group.
    Join { filter: Box<str> },
    /// Ends its membership.
    Leave,
    /// Checks the stream of a replay, which is to have these options.
    FindStream { consumer: ConsumerId, options: Options },
    /// Attaches the consumer of a replay.
    Replay { consumer: ConsumerId, options: Options },
    /// Notes what was done.
    Note,
}

/// The last commands of a SUBSCRIBE. None of them waits for a commit, so no new message comes between
/// a binding and its retained messages.
#[derive(Default)]
struct Grants {
    /// With the index of their reason code.
    bindings: Vec<(usize, Step, TopologyChange)>,
    notes: Vec<Note>,
    recalls: Vec<Recall>,
}

/// A SUBACK or UNSUBACK in the making.
#[derive(Debug)]
struct Answered {
    is_subscribe: bool,
    packet_id: Option<u16>,
    reasons: Vec<u8>,
    /// Commands that are not done.
    waits_for: usize,
}

impl Answered {
    fn write(&self, version: Version, out: &mut Vec<u8>) -> Result<(), TooLong> {
        let Some(packet_id) = self.packet_id else { return Ok(()) };
        let (properties, reasons) = (Properties::NONE, &self.reasons);
        if self.is_subscribe {
            SubAck { packet_id, properties, reasons }.write(version, out)
        } else {
            UnsubAck { packet_id, properties, reasons }.write(version, out)
        }
    }
}

impl Subscriptions {
    /// Commands that are not answered.
    pub(super) fn outstanding(&self) -> usize {
        self.requests.as_ref().map_or(0, |requests| requests.waiting.len())
    }

    /// Learns from a filter which characters the client accepts.
    pub(super) fn notice_characters(&mut self, filter: &str) {
        self.accepts_any_character |= filter.contains(is_disallowed);
    }

    /// Gives back what requests took that are answered.
    pub(super) fn release_memory(&mut self) {
        self.requests
            .take_if(|requests| requests.answers.is_empty() && requests.waiting.is_empty());
    }

    /// The answer in the making to a request.
    fn answer_of(&mut self, request: u64) -> Option<&mut Answered> {
        self.requests.as_mut()?.answers.get_mut(&request)
    }

    fn len(&self) -> usize {
        self.filters.len() + self.shared.len() + self.replays.len()
    }

    /// Whether a SUBSCRIBE or UNSUBSCRIBE with this packet identifier is not answered.
    pub(super) fn is_asking(&self, packet_id: u16) -> bool {
        let mut answers = self.requests.iter().flat_map(|requests| requests.answers.values());
        answers.any(|answer| answer.packet_id == Some(packet_id))
    }

    fn bytes(&self) -> usize {
        self.filters.bytes() + self.shared.bytes() + self.replays.bytes()
    }

    fn has(&self, filter: &str) -> bool {
        self.filters.asked(filter).is_some()
            || self.shared.get(filter).is_some()
            || self.replays.consumer_of(filter).is_some()
    }
}

impl MqttSession {
    pub(super) fn subscribe(&mut self, packet: &Subscribe<'_>) -> Result<(), Fault> {
        // A packet of a few MiB could ask for millions of bindings.
        let count = packet.subscriptions.iter().take(self.config.subscriptions_max + 1).count();
        if count > self.config.subscriptions_max {
            let max = self.config.subscriptions_max as u64;
            let problem = Problem::TooMany { max };
            let reason = ReasonCode::QUOTA_EXCEEDED;
            return Err(Fault::because(reason, Kind::Subscribe, "payload", problem));
        }
        let id = packet.properties.find(|p| match p {
            Property::SubscriptionIdentifier(id) => Some(id),
            _ => None,
        });
        self.flush();
        if self.is_in_use(packet.packet_id) {
            let count = packet.subscriptions.iter().count();
            self.refuse_request(true, packet.packet_id, count);
            return Ok(());
        }
        self.subscribe_all(Some(packet.packet_id), &mut packet.subscriptions.iter(), id);
        Ok(())
    }

    /// Without a packet identifier, the client gets no SUBACK.
    pub(super) fn subscribe_all(
        &mut self,
        packet_id: Option<u16>,
        subscriptions: &mut dyn Iterator<Item = Subscription<'_>>,
        id: Option<u32>,
    ) {
        let request = self.request(true, packet_id);
        let mut grants = Grants::default();
        for (index, subscription) in subscriptions.enumerate() {
            self.forget_refused(subscription.filter);
            self.subscriptions.notice_characters(subscription.filter);
            let reason = match self.check_subscription(&subscription) {
                Ok(filter) if is_replay(filter.filter) => {
                    // A stored offset cannot say which messages the client has had exactly once.
                    let qos = subscription.qos.min(Qos::AtLeastOnce);
                    let options = Options { qos, ..Options::of(&subscription, id) };
                    self.grant_replay(request, index, filter.filter, options);
                    ReasonCode(qos.bits())
                }
                Ok(filter) => {
                    let mut options = Options::of(&subscription, id);
                    if self.peer.is_bridge {
                        // A group's messages go to any of its members, so it has no such option.
                        options.no_local = filter.group.is_none();
                        options.retain_as_published = true;
                    }
                    self.grant(request, index, subscription.filter, &filter, options, &mut grants);
                    ReasonCode(options.qos.bits())
                }
                Err(reason) => {
                    if reason == ReasonCode::QUOTA_EXCEEDED {
                        self.report(ClientProblem::SubscriptionLimit, subscription.filter);
                    }
                    reason
                }
            };
            self.tell(request, reason);
        }
        for (index, step, change) in grants.bindings {
            self.ask(request, index, step, |token| Command::Topology { token, change });
        }
        self.note(request, grants.notes);
        self.commands.extend(grants.recalls.into_iter().map(Command::Recall));
        self.answer_if_done(request);
    }

    fn check_subscription<'a>(
        &self,
        subscription: &Subscription<'a>,
    ) -> Result<Filter<'a>, ReasonCode> {
        let filter =
            Filter::parse(subscription.filter).map_err(|_| ReasonCode::TOPIC_FILTER_INVALID)?;
        if is_replay(filter.filter) {
            Source::parse(filter.filter).ok_or(ReasonCode::TOPIC_FILTER_INVALID)?;
            if filter.group.is_some() {
                return Err(ReasonCode::SHARED_SUBSCRIPTIONS_NOT_SUPPORTED);
            }
            // A stream does not record who published a message.
            if subscription.no_local {
                return Err(ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR);
            }
        }
        let subscriptions = &self.subscriptions;
        let is_full = subscriptions.len() >= self.config.subscriptions_max
            || subscriptions.bytes() + subscription.filter.len() > FILTER_BYTES_MAX;
        if is_full && !subscriptions.has(subscription.filter) {
            return Err(ReasonCode::QUOTA_EXCEEDED);
        }
        Ok(filter)
    }

    /// Asks the broker for everything that the subscription `text` needs, in the place of an
    /// earlier one with the same filter [MQTT-3.8.4-3].
    fn grant(
        &mut self,
        request: u64,
        index: usize,
        text: &str,
        filter: &Filter<'_>,
        options: Options,
        grants: &mut Grants,
    ) {
        let noted = &mut grants.notes;
        if filter.group.is_some() {
            return self.grant_shared(request, index, text, filter, options, noted);
        }
        let options = self.with_lane(options);
        let lane = options.lane();
        if options.is_queued {
            noted.push(notes::queued_qos0(true));
        }
        if !std::mem::replace(&mut self.subscriptions.lanes[lane as usize], true) {
            self.make_lane(lane, |session, command| {
                session.ask(request, index, Step::Lane(lane), command);
            });
            if lane.is_acknowledged() && self.client.lasts {
                noted.push(notes::lane(lane));
            }
        }
        let before = self.subscriptions.filters.ask(text, Some(options));
        let recalls = match options.retain_handling {
            RetainHandling::Send => true,
            RetainHandling::SendIfNew => before.is_none(),
            RetainHandling::DoNotSend => false,
        };
        if recalls {
            grants.recalls.push(Recall {
                token: Token::SILENT,
                exchange: self.source_of(text).clone(),
                pattern: swapped_text(text).into(),
                queue: self.lane_queue(lane),
                subscription_id: options.id,
            });
        }
        let step = Step::Bind { filter: text.into(), options };
        let change = TopologyChange::Bind(self.binding(text, self.lane_queue(lane)));
        grants.bindings.push((index, step, change));
        // The new binding first: no message falls between the two [MQTT-3.8.4-4].
        // A suspended subscription keeps its binding unless the new one is allowed.
        let is_suspended = self.suspended(text).is_some();
        if let Some(before) = before.filter(|before| before.lane() != lane && !is_suspended) {
            let step = Step::Replaced { filter: text.into(), before };
            let queue = self.lane_queue(before.lane());
            let change = TopologyChange::Unbind(self.binding(text, queue));
            grants.bindings.push((index, step, change));
        }
        if before != Some(options) {
            noted.push(notes::subscription(text, Some(options)));
        }
    }

    /// Decides whether a QoS 0 subscription collects messages while its client is offline.
    pub(super) fn with_lane(&self, options: Options) -> Options {
        let is_queued = self.config.queues_qos0_subscriptions && self.client.lasts;
        Options { is_queued: is_queued && options.qos == Qos::AtMostOnce, ..options }
    }

    fn grant_shared(
        &mut self,
        request: u64,
        index: usize,
        text: &str,
        filter: &Filter<'_>,
        options: Options,
        noted: &mut Vec<Note>,
    ) {
        let before = self.subscriptions.shared.get(text).map(|membership| membership.options);
        if before.is_some() {
            self.rejoin(text, filter, options);
        } else {
            self.join(text, filter, options, |session, command| {
                session.ask(request, index, Step::Join { filter: text.into() }, command);
            });
        }
        if before != Some(options) {
            noted.push(notes::subscription(text, Some(options)));
        }
    }

    /// Starts a replay. One that exists continues, with the new options [MQTT-3.8.4-3].
    fn grant_replay(&mut self, request: u64, index: usize, filter: &str, options: Options) {
        if let Some(consumer) = self.subscriptions.replays.add(filter, options, false)
            && let Some(check) = self.check_replay(consumer)
        {
            let check = |token| Command::Stream(StreamCommand { token, ..check });
            self.ask(request, index, Step::FindStream { consumer, options }, check);
        }
    }

    /// A replay is attached, unless it was ended meanwhile.
    fn establish_replay(&mut self, request: u64, consumer: ConsumerId, options: Options) {
        let Some(replay) = self.subscriptions.replays.get_mut(consumer) else { return };
        let is_changed = !replay.is_established || replay.options != options;
        (replay.is_established, replay.options) = (true, options);
        if is_changed {
            let note = notes::subscription(&replay.filter, Some(options));
            self.note(request, vec![note]);
        }
    }

    /// Calls `ask` with the commands that make `lane` and receive from it.
    pub(super) fn make_lane(
        &mut self,
        lane: Lane,
        mut ask: impl FnMut(&mut MqttSession, &dyn Fn(Token) -> Command),
    ) {
        if lane.is_acknowledged() {
            self.open_window();
        }
        let def = self.lane_def(lane);
        ask(self, &|token| {
            let change = TopologyChange::DeclareOwnQueue(def.clone());
            Command::Topology { token, change }
        });
        let attach = self.lane_attach(lane, Token::SILENT);
        ask(self, &|token| Command::Attach(isthmus_contract::Attach { token, ..attach.clone() }));
    }

    /// Gives the window that deliveries share its initial size, once.
    pub(super) fn open_window(&mut self) {
        if !std::mem::replace(&mut self.subscriptions.has_window, true) {
            let limit = Some(self.window_limit());
            self.commands.push_back(Command::Window { window: WINDOW, limit });
        }
    }

    pub(super) fn unsubscribe(&mut self, packet: &Unsubscribe<'_>) {
        self.flush();
        if self.is_in_use(packet.packet_id) {
            return self.refuse_request(false, packet.packet_id, packet.filters.iter().count());
        }
        let request = self.request(false, Some(packet.packet_id));
        let mut noted = Vec::new();
        for (index, filter) in packet.filters.iter().enumerate() {
            self.forget_refused(filter);
            let was_suspended = self.take_suspended(filter).is_some();
            let left = self.subscriptions.shared.leave(filter);
            let group = Filter::parse(filter).ok().filter(|parsed| parsed.group.is_some());
            let is_known = if let Some(group) = group.filter(|_| was_suspended || left.is_some()) {
                if let Some(consumer) = left.map(|left| left.consumer) {
                    let detach = |token| Command::Detach { token, consumer };
                    self.ask(request, index, Step::Leave, detach);
                }
                if self.client.lasts {
                    let change = TopologyChange::ReleaseQueue { name: queue_of(&group) };
                    let release = |token| Command::Topology { token, change };
                    self.ask(request, index, Step::Leave, release);
                }
                true
            } else if let Some(consumer) = self.subscriptions.replays.consumer_of(filter) {
                self.end_replay(consumer);
                true
            } else if let Some(before) = self.subscriptions.filters.ask(filter, None) {
                let queue = self.lane_queue(before.lane());
                let change = TopologyChange::Unbind(self.binding(filter, queue));
                let step = Step::Unbind { filter: filter.into() };
                self.ask(request, index, step, |token| Command::Topology { token, change });
                true
            } else {
                false
            };
            if is_known {
                noted.push(notes::subscription(filter, None));
            }
            let code = ReasonCode::NO_SUBSCRIPTION_EXISTED;
            self.tell(request, if is_known { ReasonCode::SUCCESS } else { code });
        }
        self.note(request, noted);
        self.answer_if_done(request);
    }

    /// Answers a request for `count` filters whose packet identifier is in use.
    fn refuse_request(&mut self, is_subscribe: bool, packet_id: u16, count: usize) {
        let request = self.request(is_subscribe, Some(packet_id));
        for _ in 0..count {
            self.tell(request, ReasonCode::PACKET_IDENTIFIER_IN_USE);
        }
        self.answer_if_done(request);
    }

    fn request(&mut self, is_subscribe: bool, packet_id: Option<u16>) -> u64 {
        let requests = self.subscriptions.requests.get_or_insert_default();
        requests.last += 1;
        let answered = Answered { is_subscribe, packet_id, reasons: Vec::new(), waits_for: 0 };
        requests.answers.insert(requests.last, answered);
        requests.last
    }

    /// Adds the reason code that holds unless a command fails.
    fn tell(&mut self, request: u64, reason: ReasonCode) {
        if let Some(answered) = self.subscriptions.answer_of(request) {
            answered.reasons.push(reason.0);
        }
    }

    /// Notes what a request has changed, of a session that lasts.
    fn note(&mut self, request: u64, notes: Vec<Note>) {
        if self.client.lasts && !notes.is_empty() {
            let note = |token| Command::Note { token, notes, of: None, transaction: None };
            self.ask(request, 0, Step::Note, note);
        }
    }

    /// Queues a command that `request` waits for.
    fn ask(
        &mut self,
        request: u64,
        index: usize,
        step: Step,
        command: impl FnOnce(Token) -> Command,
    ) {
        let token = self.tokens.make();
        let requests = self.subscriptions.requests.get_or_insert_default();
        requests.waiting.insert(token, Waiting { request, index, step });
        if let Some(answered) = self.subscriptions.answer_of(request) {
            answered.waits_for += 1;
        }
        self.commands.push_back(command(token));
    }

    /// Takes in what came of a command; gives `result` back if no request waits for `token`.
    pub(super) fn subscription_done(
        &mut self,
        token: Token,
        result: Result<Reply, CommandError>,
    ) -> Result<(), Result<Reply, CommandError>> {
        let requests = self.subscriptions.requests.as_mut();
        let waiting = requests.and_then(|requests| requests.waiting.remove(&token));
        let Some(Waiting { request, index, step }) = waiting else { return Err(result) };
        let failed = match result {
            Ok(_) => {
                self.step_done(request, index, step);
                None
            }
            Err(error) => {
                let wanted = self.subscription_of(&step);
                let reason = self.step_failed(step, &error);
                if let Some((filter, options)) = wanted
                    && !self.subscriptions.has(&filter)
                    && self.suspended(&filter).is_none()
                {
                    self.remember_refused(filter, options, &error);
                }
                reason
            }
        };
        if let Some(answered) = self.subscriptions.answer_of(request) {
            if let Some(reason) = failed
                && let Some(told) = answered.reasons.get_mut(index)
                // The first step that fails gives the reason: later steps fail because of it.
                && !ReasonCode(*told).is_error()
            {
                *told = reason.0;
            }
            answered.waits_for -= 1;
        }
        self.answer_if_done(request);
        Ok(())
    }

    /// The filter that a step subscribes to, and its options.
    fn subscription_of(&self, step: &Step) -> Option<(Box<str>, Options)> {
        let Subscriptions { shared, replays, .. } = &self.subscriptions;
        match step {
            Step::Bind { filter, options } => Some((filter.clone(), *options)),
            Step::Join { filter } => Some((filter.clone(), shared.get(filter)?.options)),
            Step::FindStream { consumer, options } | Step::Replay { consumer, options } => {
                Some((Box::from(&*replays.get(*consumer)?.filter), *options))
            }
            _ => None,
        }
    }

    fn step_done(&mut self, request: u64, index: usize, step: Step) {
        match step {
            Step::FindStream { consumer, options } => match self.attach_replay(consumer) {
                Some(attach) => {
                    let replay = self.subscriptions.replays.get(consumer);
                    let note = replay.map(|replay| replay.offset_note(&self.client.id, true));
                    self.note(request, note.into_iter().collect());
                    let attach = |token| Command::Attach(Attach { token, ..attach });
                    self.ask(request, index, Step::Replay { consumer, options }, attach);
                }
                None => self.establish_replay(request, consumer, options),
            },
            Step::Replay { consumer, options } => self.establish_replay(request, consumer, options),
            Step::Bind { filter, options } => self.activate_filter(&filter, options),
            Step::Replaced { filter, before } => {
                // The new binding was refused: now there is none.
                let active = self.subscriptions.filters.active(&filter);
                if active.is_some_and(|active| active.lane() == before.lane()) {
                    self.subscriptions.filters.ask(&filter, None);
                    self.subscriptions.filters.activate(&filter, None);
                    self.note_again(&filter, None);
                }
            }
            Step::Unbind { filter } => self.subscriptions.filters.activate(&filter, None),
            Step::Lane(_) | Step::Join { .. } | Step::Leave | Step::Note => {}
        }
    }

    /// Undoes the notes of a step that has failed; returns its reason code.
    fn step_failed(&mut self, step: Step, error: &CommandError) -> Option<ReasonCode> {
        let reason = Some(reason_of(error));
        match step {
            Step::Lane(lane) => {
                self.subscriptions.lanes[lane as usize] = false;
            }
            // Where there is no exchange of the broker's own topics there are no such topics.
            Step::Bind { filter, options } if is_without_system(&filter, error) => {
                self.subscriptions.filters.activate(&filter, Some(options));
                return None;
            }
            Step::Bind { filter, options } => {
                let active = self.subscriptions.filters.refuse(&filter, options);
                let suspended = self.suspended(&filter);
                if suspended.is_some() && self.subscriptions.filters.asked(&filter).is_none() {
                    self.subscriptions.filters.ask(&filter, suspended);
                }
                self.note_again(&filter, active.or(suspended));
            }
            Step::Replaced { .. } => {}
            Step::Unbind { filter } => self.subscriptions.filters.activate(&filter, None),
            Step::Join { filter } => {
                if Filter::parse(&filter).is_ok_and(|f| is_without_system(f.filter, error)) {
                    return None;
                }
                // Many clients subscribe after each connect. That must not delete the backlog.
                if let Some(options) = self.suspended(&filter) {
                    self.suspend_group(&filter, options);
                    self.note_again(&filter, Some(options));
                } else if self.leave_refused(&filter) {
                    self.note_again(&filter, None);
                }
            }
            Step::Leave => {}
            // One that the session has had stays, and the next connection tries again.
            Step::FindStream { consumer, .. } if self.is_established(consumer) => {}
            Step::Replay { consumer, .. } if self.is_established(consumer) => {
                self.subscriptions.replays.suspend(consumer);
            }
            Step::FindStream { consumer, .. } => drop(self.subscriptions.replays.remove(consumer)),
            Step::Replay { consumer, .. } => self.end_replay(consumer),
            // Without its notes the session could not be resumed correctly.
            Step::Note => self.disconnect(reason_of(error), Some(&error.to_string())),
        }
        reason
    }

    /// Undoes joining a group that the client may not join; returns whether it was a member before.
    fn leave_refused(&mut self, filter: &str) -> bool {
        let Some(left) = self.subscriptions.shared.leave(filter) else { return false };
        let (token, consumer) = (Token::SILENT, left.consumer);
        self.commands.push_back(Command::Detach { token, consumer });
        if self.client.lasts {
            let change = TopologyChange::ReleaseQueue { name: left.queue };
            self.commands.push_back(Command::Topology { token, change });
        }
        true
    }

    /// Notes the options that a filter has after a refused change.
    fn note_again(&mut self, filter: &str, options: Option<Options>) {
        if self.client.lasts {
            self.gathered.get_or_insert_default().notes.push(notes::subscription(filter, options));
        }
    }

    /// Answers a request if all its commands are done.
    fn answer_if_done(&mut self, request: u64) {
        let Some(requests) = &mut self.subscriptions.requests else { return };
        if requests.answers.get(&request).is_some_and(|answered| answered.waits_for == 0)
            && let Some(answered) = requests.answers.remove(&request)
            && let Phase::Running = self.phase
        {
            let mut written = Vec::new();
            let result = answered.write(self.peer.version, &mut written);
            // [MQTT-3.1.2-24].
            if result.is_err() || written.len() > self.peer.packet_max as usize {
                return self.disconnect(ReasonCode::PACKET_TOO_LARGE, None);
            }
            self.outbox.buf().extend_from_slice(&written);
        }
    }
}

/// Whether `filter` cannot be bound because the broker has no `$SYS` topics.
pub(super) fn is_without_system(filter: &str, error: &CommandError) -> bool {
    Reserved::of_topic(filter) == Some(Reserved::System)
        && matches!(error, CommandError::NotFound(_))
}
