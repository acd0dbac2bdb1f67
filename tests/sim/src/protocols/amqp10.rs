//! A minimal AMQP 1.0 client. It settles second, so the broker confirms its settlements.

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_amqp10::codec::frame::{self, AMQP_HEADER, Frame, Performative, SASL_HEADER};
use isthmus_amqp10::codec::{
    ACCEPTED, Attach, Begin, Binary, Described, Disposition, Encode, Encoded, Flow, Header,
    Modified, Open, RECEIVER, SENDER, SaslInit, Sections, Source, Symbol, Target, Transfer,
    descriptor,
};

use super::{ClientEvent, Line};
use crate::client::{Disconnected, TIMEOUT, body, id_of};
use crate::workload::QUEUES;

const WINDOW: u32 = 1 << 30;

/// A connection with one link for each queue; the handle is the queue's index.
pub(crate) struct Amqp10 {
    line: Line,
    is_open: bool,
    /// Links that the broker has attached.
    attached: usize,
    next_id: u32,
    /// The numbers of published or accepted messages that the broker has yet to settle.
    unsettled: BTreeMap<u32, u64>,
    /// For each queue, how many deliveries were allowed in all.
    allowed: [u32; QUEUES.len()],
}

impl Amqp10 {
    pub(super) async fn connect(line: Line) -> Result<Amqp10, Disconnected> {
        let (unsettled, allowed) = (BTreeMap::new(), [0; QUEUES.len()]);
        let mut this = Amqp10 { line, is_open: false, attached: 0, next_id: 0, unsettled, allowed };
        let mut login = SASL_HEADER.to_vec();
        let (mechanism, initial_response) = (Symbol("PLAIN"), Some(Binary(b"\0client\0secret")));
        frame::write_sasl(&mut login, &SaslInit { mechanism, initial_response, hostname: None });
        login.extend_from_slice(AMQP_HEADER);
        frame::write(&mut login, 0, &Open::default(), &[]);
        frame::write(&mut login, 0, &Begin { incoming_window: WINDOW, ..Begin::default() }, &[]);
        this.line.send(&login).await?;
        this.wait_until(|this| this.is_open).await?;
        Ok(this)
    }

    async fn wait_until(&mut self, is_done: fn(&Amqp10) -> bool) -> Result<(), Disconnected> {
        while !is_done(self) {
            if !self.line.more(TIMEOUT).await? {
                return Err(Disconnected);
            }
            self.event()?;
        }
        Ok(())
    }

    pub(super) async fn attach(&mut self, role: bool) -> Result<(), Disconnected> {
        for (handle, name) in (0..).zip(QUEUES) {
            let source = Encoded::of(&Source { address: Some(name), ..Source::default() });
            let target = Encoded::of(&Target { address: Some(name), ..Target::default() });
            let (source, target, rcv_settle_mode) = (source.item(), target.item(), Some(1));
            let attach =
                Attach { name, handle, role, source, target, rcv_settle_mode, ..Attach::default() };
            self.say(&attach, &[]).await?;
        }
        self.wait_until(|this| this.attached == QUEUES.len()).await
    }

    pub(super) async fn publish(&mut self, queue: usize, id: u64) -> Result<(), Disconnected> {
        let mut message = Encoded::of(&Header { durable: true, ..Header::default() }).0;
        Described(descriptor::DATA, Binary(&body(id))).encode(&mut message);
        let (handle, delivery_id) = (queue as u32, Some(self.next_id));
        self.unsettled.insert(self.next_id, id);
        self.next_id += 1;
        self.say(&Transfer { handle, delivery_id, ..Transfer::default() }, &message).await
    }

    pub(super) async fn consume(&mut self, limit: u16) -> Result<(), Disconnected> {
        self.attach(RECEIVER).await?;
        for queue in 0..QUEUES.len() {
            self.allow(queue, limit.into()).await?;
        }
        Ok(())
    }

    async fn allow(&mut self, queue: usize, more: u32) -> Result<(), Disconnected> {
        self.allowed[queue] += more;
        let (handle, link_credit) = (Some(queue as u32), Some(self.allowed[queue]));
        self.say(&Flow { incoming_window: WINDOW, handle, link_credit, ..Flow::default() }, &[])
            .await
    }

    /// `handle` has the queue in its upper half and the delivery id in its lower.
    pub(super) async fn settle(
        &mut self,
        handle: u64,
        id: u64,
        gives_back: bool,
    ) -> Result<(), Disconnected> {
        // `released` would say that the message was not seen, and JMS consumers would get it as new.
        let failed = Encoded::of(&Modified { delivery_failed: true, ..Modified::default() });
        let (first, state) = (handle as u32, if gives_back { failed.item() } else { ACCEPTED });
        if !gives_back {
            self.unsettled.insert(first, id);
        }
        self.say(
            &Disposition { role: RECEIVER, first, last: None, settled: gives_back, state },
            &[],
        )
        .await?;
        self.allow((handle >> 32) as usize, 1).await
    }

    pub(super) async fn hear(
        &mut self,
        time: Duration,
    ) -> Result<Option<ClientEvent>, Disconnected> {
        loop {
            let event = self.event()?;
            if event.is_some() || !self.line.more(time).await? {
                return Ok(event);
            }
        }
    }

    /// Takes complete frames up to the first that is an event.
    fn event(&mut self) -> Result<Option<ClientEvent>, Disconnected> {
        loop {
            let got = &mut self.line.got;
            if got.starts_with(SASL_HEADER) || got.starts_with(AMQP_HEADER) {
                got.drain(..AMQP_HEADER.len());
            }
            let Some(frame) = Frame::read(got, u32::MAX).expect("a valid frame") else {
                return Ok(None);
            };
            let Performative { descriptor, fields, payload } =
                frame.performative().expect("a body");
            let mut event = None;
            match descriptor {
                descriptor::DETACH..=descriptor::CLOSE => return Err(Disconnected),
                descriptor::BEGIN => self.is_open = true,
                descriptor::ATTACH => self.attached += 1,
                descriptor::TRANSFER => {
                    event =
                        Some(delivery(&Transfer::from_list(fields).expect("a transfer"), payload));
                }
                descriptor::DISPOSITION => {
                    let told = Disposition::from_list(fields).expect("a disposition");
                    let range = told.first..=told.last.unwrap_or(told.first);
                    let ids = range.filter_map(|id| self.unsettled.remove(&id)).collect();
                    event = Some(match told.role {
                        SENDER => ClientEvent::Settled(ids),
                        RECEIVER if told.state == ACCEPTED => ClientEvent::Stored(ids),
                        RECEIVER => ClientEvent::Refused(ids),
                    });
                }
                _ => {}
            }
            let len = frame.len;
            got.drain(..len);
            if event.is_some() {
                return Ok(event);
            }
        }
    }

    async fn say(
        &mut self,
        performative: &(impl Encode + Sync),
        payload: &[u8],
    ) -> Result<(), Disconnected> {
        let mut bytes = Vec::new();
        frame::write(&mut bytes, 0, performative, payload);
        self.line.send(&bytes).await
    }
}

fn delivery(transfer: &Transfer<'_>, payload: &[u8]) -> ClientEvent {
    let message = Sections::read(payload).expect("a message");
    ClientEvent::Got {
        queue: transfer.handle as usize,
        id: id_of(message.body.plain().expect("bytes or text")),
        redelivered: !message.header.first_acquirer,
        handle: u64::from(transfer.handle) << 32 | u64::from(transfer.delivery_id.expect("an id")),
    }
}
