//! AMQP sessions (2.5): beginning, ending, and their windows.

use std::collections::{BTreeMap, VecDeque};

use isthmus_contract::ChannelPermit;

use super::deliver::Remainder;
use super::detach::Ending;
use super::operation::{Goal, Task};
use super::unsettled::Unsettled;
use super::{Amqp10Session, LinkId, Place};
use crate::codec::{Begin, End, Flow};
use crate::fault::{FRAMING_ERROR, Fault, ILLEGAL_STATE, LIMIT_EXCEEDED, UNATTACHED_HANDLE};

/// The broker's windows, in frames. Credit and TCP hold publishers back, so these need not.
const WINDOW: u32 = i32::MAX as u32;

/// An AMQP session.
#[derive(Default)]
pub(super) struct Channel {
    /// `None` for a link that the broker has detached and the client has not yet.
    pub(super) handles: BTreeMap<u32, Option<LinkId>>,
    /// The broker has sent `end`, and discards frames until the client's.
    pub(super) is_ending: bool,
    pub(super) next_incoming_id: u32,
    pub(super) next_outgoing_id: u32,
    /// Transfer frames that the client still accepts.
    pub(super) window: u32,
    pub(super) unsettled: Unsettled,
    /// The rest of a message that did not fit into the window.
    pub(super) remainder: Option<Remainder>,
    /// Consumers that wait for the window.
    pub(super) stalled: VecDeque<LinkId>,
    pub(super) permit: Option<ChannelPermit>,
}

impl Channel {
    pub(super) fn links(&self) -> impl Iterator<Item = LinkId> {
        self.handles.values().flatten().copied()
    }

    /// Counts a transfer frame that was sent.
    #[inline]
    pub(super) fn count_frame(&mut self) {
        self.window -= 1;
        self.next_outgoing_id = self.next_outgoing_id.wrapping_add(1);
    }
}

impl Amqp10Session {
    pub(super) fn channel(&mut self, number: u16) -> Result<&mut Channel, Fault> {
        self.channels.get_mut(&number).ok_or_else(|| {
            Fault::new(ILLEGAL_STATE, format!("channel {number} has no session: send begin first"))
        })
    }

    /// The link with this handle, unless the broker has detached it. An unknown handle ends the
    /// channel.
    pub(super) fn link(&mut self, channel: u16, handle: u32) -> Option<Place> {
        let Some(link) = self.channels.get(&channel)?.handles.get(&handle) else {
            let text = format!("no link is attached with handle {handle}");
            self.fail_channel(channel, &Fault::new(UNATTACHED_HANDLE, text));
            return None;
        };
        link.map(|id| Place { id, channel, handle })
    }

    pub(super) fn begin(&mut self, number: u16, begin: &Begin) -> Result<(), Fault> {
        let max = self.config.channel_max;
        if number > max {
            let text = format!("channel {number} exceeds the channel-max of {max}");
            return Err(Fault::new(FRAMING_ERROR, text));
        }
        if begin.remote_channel.is_some() || self.channels.contains_key(&number) {
            let text =
                format!("begin on channel {number} needs a free channel and no remote-channel");
            return Err(Fault::new(ILLEGAL_STATE, text));
        }
        let (next_incoming_id, window) = (begin.next_outgoing_id, begin.incoming_window);
        self.channels.insert(number, Channel { next_incoming_id, window, ..Channel::default() });
        let answer = Begin {
            remote_channel: Some(number),
            next_outgoing_id: 0,
            incoming_window: WINDOW,
            outgoing_window: WINDOW,
            handle_max: begin.handle_max,
        };
        self.send(number, &answer);
        match self.quota.as_ref().map(|quota| quota.acquire()).transpose() {
            Ok(permit) => self.channel(number)?.permit = permit,
            Err(max) => {
                let text =
                    format!("the user has reached the limit of {max} sessions (max-channels)");
                self.fail_channel(number, &Fault::new(LIMIT_EXCEEDED, text));
            }
        }
        Ok(())
    }

    /// The client ends a channel. No answer for it may arrive after its number is free again.
    pub(super) fn end(&mut self, number: u16, ending: Ending) -> Result<(), Fault> {
        self.channel(number)?;
        self.remove_links(number, ending);
        self.start([Task::barrier()], Goal::End(number));
        Ok(())
    }

    pub(super) fn ended(&mut self, number: u16) {
        let Some(channel) = self.channels.remove(&number) else { return };
        self.handles -= channel.handles.len();
        if !channel.is_ending {
            self.send(number, &End::default());
        }
    }

    /// Ends a channel with an error; the connection stays open.
    pub(super) fn fail_channel(&mut self, number: u16, fault: &Fault) {
        let Some(channel) = self.channels.get_mut(&number) else { return };
        channel.is_ending = true;
        self.remove_links(number, Ending::Failed);
        self.send(number, &End { error: Some(fault.error()) });
    }

    pub(super) fn flow(&mut self, number: u16, flow: &Flow) -> Result<(), Fault> {
        let channel = self.channel(number)?;
        channel.window = flow.window_left(channel.next_outgoing_id);
        match flow.handle.map(|handle| self.link(number, handle)) {
            None if flow.echo => self.send_flow(number, Flow::default()),
            Some(Some(link)) if self.consumers.contains_key(&link.id) => {
                self.consumer_flow(link.id, flow);
            }
            Some(Some(link)) => self.publisher_flow(link.id, flow),
            None | Some(None) => {}
        }
        self.resume_stalled(number);
        Ok(())
    }

    /// Sends the link fields of `flow` together with the state of the channel.
    pub(super) fn send_flow(&mut self, number: u16, flow: Flow) {
        let Some(channel) = self.channels.get(&number) else { return };
        let flow = Flow {
            next_incoming_id: Some(channel.next_incoming_id),
            incoming_window: WINDOW,
            next_outgoing_id: channel.next_outgoing_id,
            outgoing_window: WINDOW,
            ..flow
        };
        self.send(number, &flow);
    }
}
