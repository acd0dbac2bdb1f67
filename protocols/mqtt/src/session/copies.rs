//! Messages that several subscriptions get a copy of [MQTT-3.3.4-5].
//!
//! Clients choose a handler by the Subscription Identifier, and some read only one. The message is
//! in its lane once, and stays there until the client has taken every copy. A session that lasts
//! notes each QoS 2 copy that was taken before then, so that a redelivery omits it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use isthmus_contract::Delivery;
use isthmus_model::{LeaseEpoch, Outcome, QueueId, Sequence};

use super::MqttSession;
use super::filters::Granted;
use super::lanes::Lane;
use super::notes;
use super::outgoing::{Leaving, add};
use super::packet_ids::{ById, Held};

/// Names a copy across connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CopyId {
    /// The number of its lane.
    pub(super) lane: u8,
    pub(super) queue: QueueId,
    pub(super) sequence: Sequence,
    /// The Subscription Identifier, or 0.
    pub(super) subscription: u32,
    /// How many earlier copies have the same identifier.
    pub(super) repetition: u32,
}

/// The messages whose copies are not all taken.
#[derive(Debug, Default)]
pub(super) struct Copies {
    messages: BTreeMap<(QueueId, Sequence), Unfinished>,
    /// Noted copies of messages that have not been delivered again yet.
    taken: BTreeSet<CopyId>,
}

#[derive(Debug)]
struct Unfinished {
    epoch: LeaseEpoch,
    /// With their positions among all copies, which select their packet identifiers.
    unsent: VecDeque<(usize, CopyId, Granted)>,
    /// By packet identifier.
    sent: ById<CopyId>,
    /// How many are not taken, including the unsent ones.
    left: usize,
    noted: Vec<CopyId>,
    /// A rejection of any copy rejects the message.
    outcome: Outcome,
}

impl Copies {
    fn get_mut(&mut self, held: Held) -> Option<&mut Unfinished> {
        let message = self.messages.get_mut(&(held.queue, held.sequence));
        message.filter(|message| message.epoch == held.epoch)
    }
}

impl MqttSession {
    fn unfinished(&mut self, held: Held) -> Option<&mut Unfinished> {
        self.copies.as_mut()?.get_mut(held)
    }

    /// Whether some copies of a message wait for the window.
    #[inline]
    pub(super) fn has_unsent_copies(&mut self, held: Held) -> bool {
        self.unfinished(held).is_some_and(|message| !message.unsent.is_empty())
    }

    /// An earlier connection has noted that the client has this copy.
    pub(super) fn copy_taken_before(&mut self, copy: CopyId) {
        self.copies.get_or_insert_default().taken.insert(copy);
    }

    /// Delivers a message of `lane` once for each of `grants`; false if some copies must wait.
    pub(super) fn deliver_copies(
        &mut self,
        lane: Lane,
        message: &Leaving<'_>,
        grants: &[Granted],
    ) -> bool {
        if !lane.is_acknowledged() {
            return grants.iter().all(|granted| self.send(message, *granted, 0));
        }
        let Held { queue, sequence, epoch } = message.held;
        let copies = self.copies.get_or_insert_default();
        // A lane that is attached again also delivers what is in flight.
        let earlier = copies.messages.remove(&(queue, sequence));
        copies.taken.extend(earlier.into_iter().flat_map(|earlier| earlier.noted));
        let first = CopyId { lane: lane as u8, queue, sequence, subscription: 0, repetition: 0 };
        let all = first..=CopyId { subscription: u32::MAX, repetition: u32::MAX, ..first };
        let noted = Vec::from_iter(copies.taken.extract_if(all, |_| true));
        let (mut unsent, mut previous) = (VecDeque::new(), None::<CopyId>);
        for (position, granted) in grants.iter().enumerate() {
            let subscription = granted.id.unwrap_or(0);
            let same = previous.filter(|previous| previous.subscription == subscription);
            let repetition = same.map_or(0, |same| same.repetition + 1);
            let copy = CopyId { subscription, repetition, ..first };
            previous = Some(copy);
            if noted.binary_search(&copy).is_err() {
                unsent.push_back((position, copy, *granted));
            }
        }
        // If the client has all that it still subscribes to, only the message is left to finish.
        let (is_done, left) = (unsent.is_empty(), unsent.len().max(1));
        let (sent, outcome) = (ById::default(), Outcome::Accept);
        let unfinished = Unfinished { epoch, unsent, sent, left, noted, outcome };
        copies.messages.insert((queue, sequence), unfinished);
        if is_done {
            self.finish(message.held, Outcome::Accept);
        }
        self.send_copies(message)
    }

    /// Sends the unsent copies of a message; false if some must wait.
    pub(super) fn send_copies(&mut self, message: &Leaving<'_>) -> bool {
        let held = message.held;
        while let Some(&(position, _, granted)) =
            self.unfinished(held).and_then(|unfinished| unfinished.unsent.front())
        {
            if !self.send(message, granted, position) {
                return false;
            }
            if let Some(unfinished) = self.unfinished(held) {
                unfinished.unsent.pop_front();
            }
        }
        true
    }

    /// The next copy of a message, if it has several, gets this packet identifier.
    pub(super) fn assign_to_copy(&mut self, held: Held, packet_id: u16) {
        if let Some(unfinished) = self.unfinished(held)
            && let Some(&(_, copy, _)) = unfinished.unsent.front()
        {
            unfinished.sent.insert(packet_id, copy);
        }
    }

    /// One PUBLISH needs no more acknowledgement. The last one settles its message.
    #[inline]
    pub(super) fn finish(&mut self, held: Held, outcome: Outcome) {
        match self.count_copy(held, outcome) {
            None => {}
            Some((outcome, false)) => self.settle(held, 1, outcome),
            Some((outcome, true)) => {
                add(&mut self.gathered.get_or_insert_default().settlements, held, 1, outcome);
            }
        }
    }

    /// The QoS 2 PUBLISH `packet_id` must never be delivered again. That is stored in one transaction
    /// with whatever else is gathered.
    pub(super) fn finish_exactly_once(&mut self, held: Held, packet_id: u16) {
        if let Some((outcome, _)) = self.count_copy(held, Outcome::Accept) {
            add(&mut self.gathered.get_or_insert_default().settlements, held, 1, outcome);
        } else if self.client.lasts
            && let Some(unfinished) = self.unfinished(held)
            && let Some(copy) = unfinished.sent.remove(&packet_id)
        {
            unfinished.noted.push(copy);
            self.gathered.get_or_insert_default().notes.push(notes::copy_taken(copy, true));
        }
    }

    /// Counts a finished copy. After the last or only one, returns the outcome of the message, and
    /// whether its settlement must be stored together with the removal of notes.
    #[inline]
    fn count_copy(&mut self, held: Held, outcome: Outcome) -> Option<(Outcome, bool)> {
        let Some(unfinished) = self.unfinished(held) else { return Some((outcome, false)) };
        if outcome != Outcome::Accept {
            unfinished.outcome = outcome;
        }
        unfinished.left -= 1;
        if unfinished.left > 0 {
            return None;
        }
        let finished = self.copies.as_mut()?.messages.remove(&(held.queue, held.sequence))?;
        self.forget_copies(&finished.noted);
        Some((finished.outcome, !finished.noted.is_empty()))
    }

    /// Removes the notes about messages that have left the lane of `delivery` in another way, such as
    /// a purge. Redeliveries come first, so a new message shows that none is left.
    pub(super) fn forget_vanished_copies(&mut self, delivery: &Delivery) {
        if delivery.redelivered || !self.waiting.is_empty() || self.has_suspended() {
            return;
        }
        let Some(copies) = &mut self.copies else { return };
        let is_of_lane = |copy: &CopyId| u64::from(copy.lane) == delivery.consumer.0;
        let vanished = Vec::from_iter(copies.taken.extract_if(.., is_of_lane));
        self.forget_copies(&vanished);
    }

    fn forget_copies(&mut self, noted: &[CopyId]) {
        for copy in noted {
            self.gathered.get_or_insert_default().notes.push(notes::copy_taken(*copy, false));
        }
        self.copies.take_if(|copies| copies.messages.is_empty() && copies.taken.is_empty());
    }
}
