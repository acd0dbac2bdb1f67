//! An AMQP 1.0 client with one session and one link.

use bytes::Bytes;
use isthmus_amqp10::codec::frame::{self, Frame, Performative, TransferHead};
use isthmus_amqp10::codec::{
    ACCEPTED, Attach, Begin, Binary, Close, Described, Detach, Disposition, Encode, Encoded, End,
    Flow, Header, MODE_UNSETTLED, Map, Open, Properties, RECEIVER, Rejected, SENDER, SaslInit,
    SaslOutcome, Source, Symbol, Target, Transfer, descriptor,
};

use super::wire::{FRAME_BYTES_MAX, Wire};
use super::{App, CONTENT_TYPE, Client, Message, Outcome, PREFETCH, PRODUCT, Site};
use crate::demo::company::VHOST;

const WINDOW: u32 = i32::MAX as u32;

pub(crate) struct Amqp10 {
    wire: Wire,
    /// Messages that were sent or received on the link.
    delivery_count: u32,
    /// Messages that may still be sent.
    credit: u32,
    next_incoming_id: u32,
    /// Of the message that was received last.
    delivery_id: u32,
}

impl Amqp10 {
    fn send(&mut self, performative: &dyn Encode) {
        frame::write(&mut self.wire.output, 0, performative, &[]);
    }

    async fn exchange_headers(&mut self, header: &[u8; 8]) -> Outcome {
        self.wire.output.extend(header);
        self.wire.read(|input| Ok((input.len() >= 8).then_some(8))).await.map(drop)
    }

    /// The body of the next frame with the performative `wanted`.
    async fn expect(&mut self, wanted: u64) -> Outcome<Bytes> {
        loop {
            let length = |input: &[u8]| -> Outcome<Option<usize>> {
                Ok(Frame::read(input, FRAME_BYTES_MAX)?.map(|frame| frame.len))
            };
            let bytes = self.wire.read(length).await?;
            let frame = Frame::read(&bytes, FRAME_BYTES_MAX)?;
            let Some(frame) = frame.filter(|frame| !frame.body.is_empty()) else { continue };
            let Performative { descriptor: found, fields, .. } = frame.performative()?;
            let error = match found {
                descriptor::CLOSE => Close::from_list(fields)?.error,
                descriptor::END => End::from_list(fields)?.error,
                descriptor::DETACH => Detach::from_list(fields)?.error,
                _ => {
                    if found == descriptor::FLOW {
                        let credit = Flow::from_list(fields)?.credit_left(self.delivery_count);
                        self.credit = credit.unwrap_or(self.credit);
                    }
                    if found == wanted {
                        return Ok(bytes.slice_ref(frame.body));
                    }
                    continue;
                }
            };
            return Err(error.map_or("the broker closed the link".into(), |e| e.to_string().into()));
        }
    }

    async fn log_in(&mut self, site: &Site, app: &App) -> Outcome {
        self.exchange_headers(frame::SASL_HEADER).await?;
        let login = format!("\0{}\0{}", app.protocol.user(), site.password);
        let init = SaslInit {
            mechanism: Symbol("PLAIN"),
            initial_response: Some(Binary(login.as_bytes())),
            hostname: None,
        };
        frame::write_sasl(&mut self.wire.output, &init);
        let outcome = self.expect(descriptor::SASL_OUTCOME).await?;
        if SaslOutcome::from_list(Performative::read(&outcome)?.fields)?.code != 0 {
            return Err("the broker refused the login".into());
        }
        self.exchange_headers(frame::AMQP_HEADER).await
    }

    fn grant_credit(&mut self) {
        self.send(&Flow {
            next_incoming_id: Some(self.next_incoming_id),
            incoming_window: WINDOW,
            outgoing_window: WINDOW,
            handle: Some(0),
            delivery_count: Some(self.delivery_count),
            link_credit: Some(PREFETCH.into()),
            ..Flow::default()
        });
    }
}

impl Client for Amqp10 {
    async fn connect(site: &Site, app: &App) -> Outcome<Self> {
        let wire = Wire::connect(site, app).await?;
        let mut this =
            Amqp10 { wire, delivery_count: 0, credit: 0, next_incoming_id: 0, delivery_id: 0 };
        this.log_in(site, app).await?;
        this.send(&Open {
            container_id: Some(&app.name),
            hostname: Some(&format!("vhost:{VHOST}")),
            max_frame_size: Some(FRAME_BYTES_MAX),
            properties: Encoded::of(&Map(&[(Symbol("product"), &PRODUCT)])).item(),
            ..Open::default()
        });
        this.wire.heartbeat = frame::HEARTBEAT;
        this.send(&Begin { incoming_window: WINDOW, outgoing_window: WINDOW, ..Begin::default() });
        let begin = this.expect(descriptor::BEGIN).await?;
        this.next_incoming_id =
            Begin::from_list(Performative::read(&begin)?.fields)?.next_outgoing_id;
        let (is_receiver, address) = (app.is_consumer(), Some(&*app.address));
        let source = Source { address: address.filter(|_| is_receiver), ..Source::default() };
        let target = Target { address: address.filter(|_| !is_receiver), ..Target::default() };
        this.send(&Attach {
            name: &app.name,
            role: if is_receiver { RECEIVER } else { SENDER },
            snd_settle_mode: Some(MODE_UNSETTLED),
            source: Encoded::of(&source).item(),
            target: Encoded::of(&target).item(),
            initial_delivery_count: (!is_receiver).then_some(0),
            ..Attach::default()
        });
        let attach = this.expect(descriptor::ATTACH).await?;
        let attach = Attach::from_list(Performative::read(&attach)?.fields)?;
        if (if is_receiver { attach.source } else { attach.target }).is_null() {
            // The reason follows in a detach.
            this.expect(descriptor::DETACH).await?;
        }
        if is_receiver {
            this.delivery_count = attach.initial_delivery_count.unwrap_or(0);
            this.grant_credit();
        }
        Ok(this)
    }

    async fn publish(&mut self, _: &str, message: &Message) -> Outcome {
        while self.credit == 0 {
            self.expect(descriptor::FLOW).await?;
        }
        let (mut bytes, (name, value)) = (Vec::new(), &message.header);
        Header { durable: true, ..Header::default() }.encode(&mut bytes);
        let (subject, content_type) = (Some(message.kind), Some(Symbol(CONTENT_TYPE)));
        Properties { subject, content_type, ..Properties::default() }.encode(&mut bytes);
        Described(descriptor::APPLICATION_PROPERTIES, Map(&[(*name, &value.as_str())]))
            .encode(&mut bytes);
        Described(descriptor::DATA, Binary(message.body.to_string().as_bytes())).encode(&mut bytes);
        let head = TransferHead {
            channel: 0,
            handle: 0,
            delivery_id: self.delivery_count,
            settled: false,
        };
        head.write(&mut self.wire.output, bytes.len(), false);
        self.wire.output.extend(bytes);
        self.delivery_count = self.delivery_count.wrapping_add(1);
        self.credit -= 1;
        self.expect(descriptor::DISPOSITION).await.map(drop)
    }

    /// Returns all sections of the message, not only the body.
    async fn receive(&mut self) -> Outcome<Vec<u8>> {
        let mut message = Vec::new();
        loop {
            let body = self.expect(descriptor::TRANSFER).await?;
            let Performative { fields, payload, .. } = Performative::read(&body)?;
            let transfer = Transfer::from_list(fields)?;
            self.next_incoming_id = self.next_incoming_id.wrapping_add(1);
            self.delivery_id = transfer.delivery_id.unwrap_or(self.delivery_id);
            message.extend_from_slice(payload);
            if !transfer.more {
                self.delivery_count = self.delivery_count.wrapping_add(1);
                return Ok(message);
            }
        }
    }

    async fn settle(&mut self, is_accepted: bool) -> Outcome {
        let rejected = Encoded::of(&Rejected::default());
        let state = if is_accepted { ACCEPTED } else { rejected.item() };
        let first = self.delivery_id;
        self.send(&Disposition { role: RECEIVER, first, last: None, settled: true, state });
        self.grant_credit();
        Ok(())
    }

    async fn close(mut self) {
        self.send(&Close::default());
        self.wire.close().await;
    }
}
