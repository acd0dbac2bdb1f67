//! Resumes sessions whose client has come back (section 4.1, 4.4).
//!
//! The broker has kept durable queues and bindings, and the notes tell what the client has
//! subscribed to. Unacknowledged deliveries come again by themselves, since they are back in their
//! lane. PUBRELs that were not answered are sent again from here.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_contract::{Attach, Command, CommandError, Reply, Token, TopologyChange};
use isthmus_model::stream::StreamCommand;
use isthmus_model::{ConsumerId, Note};

use super::MqttSession;
use super::connect::Phase;
use super::lanes::Lane;
use super::notes::{self, Options, StoredNote};
use super::refused::Refused;
use super::replays::is_replay;
use super::subscribe::is_without_system;
use super::suspended::Suspended;
use crate::ReasonCode;
use crate::codec::Qos;
use crate::codec::topic::Filter;

/// What a command is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Resuming {
    /// A lane.
    Lane,
    /// A filter.
    Filter(Box<str>, Options),
    /// A shared subscription: its filter, share name included.
    Group(Box<str>),
    /// A replay: the check of its stream, then its consumer.
    Replay(ConsumerId),
    /// The binding of a suspended subscription.
    Retry(Box<str>),
    /// The same, asked for before the latest change of permissions.
    Outdated,
    /// The detaching of a lane that is to get its declined messages again.
    Restart(Lane),
    /// The permission for a refused subscription.
    Check(Box<str>),
}

/// The parts of a session that are not restored yet.
#[derive(Debug, Default)]
pub(super) struct Unrestored {
    /// What was asked for, by the tokens of the commands.
    pub(super) asked: BTreeMap<Token, Resuming>,
    pub(super) suspended: Suspended,
    pub(super) refused: Refused,
}

impl MqttSession {
    /// The session is open: the client is told, and what was noted in it holds again.
    pub(super) fn opened(&mut self, present: bool, notes: &[Note]) {
        self.client.lasts |= present;
        self.accept(present);
        if !matches!(self.phase, Phase::Running) {
            return;
        }
        let mut subscriptions = Vec::new();
        let (mut lanes, mut had_queued_qos0) = (Vec::new(), false);
        for note in notes {
            match notes::read(note) {
                Some(StoredNote::Lane(lane)) => lanes.push(lane),
                Some(StoredNote::Subscription(filter, options)) if is_replay(filter) => {
                    self.resume_replay(filter, options);
                }
                Some(StoredNote::Subscription(filter, options)) => {
                    self.subscriptions.notice_characters(filter);
                    subscriptions.push((filter, options));
                }
                Some(StoredNote::Received(id, digest)) => self.incoming.received_before(id, digest),
                Some(StoredNote::Recorded(id)) => self.release_again(id),
                Some(StoredNote::Claimed(id, message)) => self.claimed_before(id, message),
                Some(StoredNote::CopyTaken(copy)) => self.copy_taken_before(copy),
                Some(StoredNote::Unused) => {
                    self.gathered.get_or_insert_default().notes.push(notes::unused(false));
                }
                Some(StoredNote::QueuedQos0) => had_queued_qos0 = true,
                Some(StoredNote::Suspended(filter)) => {
                    self.resuming.get_or_insert_default().suspended.noted.insert(filter.into());
                }
                None => {}
            }
        }
        self.send_claimed_again();
        let is_shared = |filter: &str| Filter::parse(filter).is_ok_and(|f| f.group.is_some());
        let (shared, mut own): (Vec<_>, Vec<_>) =
            subscriptions.into_iter().partition(|(filter, _)| is_shared(filter));
        own.iter_mut().for_each(|(_, options)| *options = self.with_lane(*options));
        if had_queued_qos0 != self.config.queues_qos0_subscriptions {
            self.move_qos0_subscriptions(&own, had_queued_qos0);
        }
        self.resume(lanes, own, shared);
    }

    /// Follows a change of [`super::SessionConfig::queues_qos0_subscriptions`].
    fn move_qos0_subscriptions(&mut self, own: &[(&str, Options)], were_queued: bool) {
        let mut noted = Vec::new();
        for (filter, options) in own.iter().filter(|(_, it)| it.qos == Qos::AtMostOnce) {
            let lane = Options { is_queued: true, ..*options }.lane();
            if were_queued {
                let change = TopologyChange::Unbind(self.binding(filter, self.lane_queue(lane)));
                self.commands.push_back(Command::Topology { token: Token::SILENT, change });
            } else if !noted.contains(&notes::lane(lane)) {
                noted.push(notes::lane(lane));
            }
        }
        if were_queued || !noted.is_empty() {
            noted.push(notes::queued_qos0(!were_queued));
            self.gathered.get_or_insert_default().notes.extend(noted);
        }
    }

    fn resume(
        &mut self,
        mut lanes: Vec<Lane>,
        own: Vec<(&str, Options)>,
        shared: Vec<(&str, Options)>,
    ) {
        // Before the first delivery comes.
        for (filter, options) in &own {
            self.subscriptions.filters.ask(filter, Some(*options));
            self.subscriptions.filters.activate(filter, Some(*options));
            lanes.push(options.lane());
        }
        lanes
            .retain(|lane| !std::mem::replace(&mut self.subscriptions.lanes[*lane as usize], true));
        for lane in &lanes {
            if lane.is_acknowledged() {
                self.open_window();
                self.subscriptions.filters.expect_leftovers(*lane);
            }
            let change = TopologyChange::DeclareOwnQueue(self.lane_def(*lane));
            self.ask_again(Resuming::Lane, |token| Command::Topology { token, change });
        }
        // Durable bindings too: that checks their permissions before anything is delivered.
        for (filter, options) in own {
            self.bind_again(filter, options);
        }
        for lane in lanes {
            self.attach_lane(lane);
        }
        for (text, options) in shared {
            self.resume_group(text, options);
        }
    }

    /// Binds a filter that the session has already. If that is refused, the filter is suspended.
    pub(super) fn bind_again(&mut self, filter: &str, options: Options) {
        let change = TopologyChange::Bind(self.binding(filter, self.lane_queue(options.lane())));
        let what = Resuming::Filter(filter.into(), options);
        self.ask_again(what, |token| Command::Topology { token, change });
    }

    pub(super) fn attach_lane(&mut self, lane: Lane) {
        let attach = self.lane_attach(lane, Token::SILENT);
        self.ask_again(Resuming::Lane, |token| Command::Attach(Attach { token, ..attach }));
    }

    pub(super) fn resume_group(&mut self, text: &str, options: Options) {
        let Ok(filter) = Filter::parse(text) else { return };
        self.join(text, &filter, options, |session, command| {
            session.ask_again(Resuming::Group(text.into()), command);
        });
    }

    fn resume_replay(&mut self, filter: &str, options: Options) {
        if let Some(consumer) = self.subscriptions.replays.add(filter, options, true) {
            self.restart_replay(consumer);
        }
    }

    pub(super) fn restart_replay(&mut self, consumer: ConsumerId) {
        if let Some(check) = self.check_replay(consumer) {
            let check = |token| Command::Stream(StreamCommand { token, ..check });
            self.ask_again(Resuming::Replay(consumer), check);
        }
    }

    /// Queues a command that the session needs to be restored.
    pub(super) fn ask_again(&mut self, what: Resuming, command: impl FnOnce(Token) -> Command) {
        let token = self.tokens.make();
        self.resuming.get_or_insert_default().asked.insert(token, what);
        self.commands.push_back(command(token));
    }

    /// Takes in what came of a command; returns whether it was one of these.
    pub(super) fn resume_done(
        &mut self,
        token: Token,
        result: &Result<Reply, CommandError>,
    ) -> bool {
        let what = self.resuming.as_mut().and_then(|resuming| resuming.asked.remove(&token));
        let Some(what) = what else { return false };
        if let Resuming::Retry(filter) = &what {
            self.retry_done(filter, result);
            return true;
        }
        if let Resuming::Check(filter) = &what {
            self.check_done(filter, result);
            return true;
        }
        if let Resuming::Restart(lane) = what {
            self.lane_detached(lane);
            return true;
        }
        if what == Resuming::Outdated {
            return true;
        }
        if let (Resuming::Replay(consumer), Ok(Reply::Number(_))) = (&what, result)
            && let Some(attach) = self.attach_replay(*consumer)
        {
            self.ask_again(what.clone(), |token| Command::Attach(Attach { token, ..attach }));
        }
        if let (Resuming::Filter(filter, _), Ok(_)) = (&what, result) {
            self.take_suspended(filter);
        }
        let Err(error) = result else { return true };
        let is_system = match &what {
            Resuming::Filter(filter, _) => is_without_system(filter, error),
            Resuming::Group(text) => {
                Filter::parse(text).is_ok_and(|f| is_without_system(f.filter, error))
            }
            _ => false,
        };
        match (&what, error) {
            _ if is_system => {}
            // Its user may not receive this any more. The rest of the session is worth having.
            (Resuming::Filter(filter, options), CommandError::Refused(_)) => {
                self.suspend_filter(filter, *options);
            }
            (Resuming::Group(text), CommandError::Refused(_)) => {
                if let Some(options) = self.subscriptions.shared.get(text).map(|it| it.options) {
                    self.suspend_group(text, options);
                }
            }
            (Resuming::Replay(consumer), CommandError::Refused(_) | CommandError::NotFound(_)) => {
                self.subscriptions.replays.suspend(*consumer);
                if let CommandError::Refused(_) = error
                    && let Some(replay) = self.subscriptions.replays.get(*consumer)
                {
                    let (filter, options) = (Arc::clone(&replay.filter), replay.options);
                    self.suspend(&filter, options);
                }
            }
            // The client believes that it is subscribed; the next connection tries again.
            _ => {
                let reason = match error {
                    CommandError::NotLeader => ReasonCode::USE_ANOTHER_SERVER,
                    CommandError::Limit(_) => ReasonCode::QUOTA_EXCEEDED,
                    _ => ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR,
                };
                self.disconnect(reason, Some(&error.to_string()));
            }
        }
        true
    }
}
