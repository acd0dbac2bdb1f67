//! Single active consumers: a subscription follows its role in its group, and tells its client with
//! ConsumerUpdate.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::stream::Start;
use isthmus_model::{QueueId, Time};

use super::{Phase, StreamSession};
use crate::codec::{Fault, Writer, key};
use crate::groups::{Membership, Role};

/// A client that does not respond to ConsumerUpdate within this time is disconnected, as in RabbitMQ.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(60);

/// What a subscription has as a member of a group.
pub(super) struct SingleActive {
    membership: Membership,
    state: State,
    /// The ConsumerUpdate that the client has to respond to: its correlation id, and the deadline.
    update: Option<(u32, Time)>,
}

/// What the client was told last.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Nothing, or its role has passed to another member since.
    Waiting,
    Activated,
    Deactivated,
}

impl SingleActive {
    pub(super) fn is_active(&self) -> bool {
        self.state == State::Activated && self.update.is_none()
    }

    /// Follows its role. Returns whether the client is to be told that it is active, or not active.
    fn follow_role(&mut self) -> Option<bool> {
        if self.state == State::Deactivated && self.update.is_none() {
            self.state = State::Waiting;
            self.membership.release();
        }
        self.state = match (self.state, self.membership.role()) {
            (State::Waiting, Role::Consume) => State::Activated,
            (State::Activated, Role::StepDown) => State::Deactivated,
            (State::Waiting, Role::StepDown) => {
                self.membership.release();
                return None;
            }
            _ => return None,
        };
        Some(self.state == State::Activated)
    }
}

impl StreamSession {
    pub(super) fn join_group(
        &mut self,
        group: (QueueId, Arc<str>),
        partition: usize,
    ) -> Result<SingleActive, Fault> {
        let signal = self.signal.get_or_insert_default();
        let membership = self.config.groups.join(group, partition, signal).ok_or_else(|| {
            Fault::precondition("the consumers of a group must name the same super stream")
        })?;
        Ok(SingleActive { membership, state: State::Waiting, update: None })
    }

    /// Sends ConsumerUpdate for each subscription whose role has changed.
    pub(super) fn follow_groups(&mut self) {
        if self.phase != Phase::Running {
            return;
        }
        for subscription in self.subscriptions.values_mut() {
            let Some(member) = &mut subscription.single_active else { continue };
            let Some(is_active) = member.follow_role() else { continue };
            self.last_correlation = self.last_correlation.wrapping_add(1);
            member.update = Some((self.last_correlation, self.now + UPDATE_TIMEOUT));
            let mut frame = Writer::new(self.outbox.buf(), key::CONSUMER_UPDATE);
            frame.u32(self.last_correlation).u8(subscription.id).u8(is_active.into());
            if !is_active {
                self.commands.detach_silently(subscription.consumer);
                subscription.attach(&mut self.commands, None);
            }
        }
    }

    /// Takes the response to a ConsumerUpdate. One that was superseded is ignored.
    pub(super) fn consumer_updated(&mut self, correlation: u32, start: Option<Start>) {
        for subscription in self.subscriptions.values_mut() {
            let Some(member) = &mut subscription.single_active else { continue };
            if member.update.take_if(|(id, _)| *id == correlation).is_none() {
                continue;
            }
            if member.state == State::Activated {
                self.commands.detach_silently(subscription.consumer);
                subscription.attach(&mut self.commands, start.or(Some(subscription.start)));
                subscription.describe_stream(&mut self.commands, self.now);
            } else if let Some(signal) = &self.signal {
                // It steps down in the next round, after its last stored offset was submitted.
                signal.raise();
            }
        }
    }

    /// When the oldest ConsumerUpdate without a response times out.
    pub(super) fn update_deadline(&self) -> Time {
        if self.signal.is_none() {
            return Time::NEVER;
        }
        let members = self.subscriptions.values().filter_map(|s| s.single_active.as_ref());
        members.filter_map(|member| Some(member.update?.1)).min().unwrap_or(Time::NEVER)
    }
}
