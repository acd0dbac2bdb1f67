//! An AMQP 0-9-1 client with one channel.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::{Bytes, BytesMut};
use isthmus_amqp091::client::method::Argument::{self, Bits, Long, LongLong, Name, Short};
use isthmus_amqp091::client::method::{self, CHANNEL, MethodId, TICKET};
use isthmus_amqp091::client::{self, Decoder, Incoming, Limits, Login};
use isthmus_amqp091::codec::fields::Fields;
use isthmus_amqp091::codec::{frame, table};
use isthmus_model::{Table, Value};

use super::wire::{FRAME_BYTES_MAX, Wire};
use super::{App, CONTENT_TYPE, Client, Message, Outcome, PREFETCH, PRODUCT, Site};
use crate::demo::company::VHOST;

const HEARTBEAT_S: u16 = 60;

pub(crate) struct Amqp091 {
    wire: Wire,
    decoder: Decoder,
    name: String,
    delivery_tag: u64,
}

impl Amqp091 {
    fn send(&mut self, method: MethodId, arguments: &[Argument<'_>]) {
        method::write(&mut self.wire.output, method, arguments);
    }

    /// Sends a method and waits for its reply.
    async fn call(&mut self, method: MethodId, arguments: &[Argument<'_>]) -> Outcome {
        self.send(method, arguments);
        self.expect(method::reply_to(method)).await.map(drop)
    }

    /// Reads a frame, and returns the method or message that it completes.
    async fn read(&mut self) -> Outcome<Option<Incoming>> {
        let length = |input: &[u8]| -> Outcome<Option<usize>> {
            Ok(frame::next(input, FRAME_BYTES_MAX)?.map(|frame| frame.wire_len()))
        };
        let bytes = self.wire.read(length).await?;
        let decoded: Outcome<_> = self.decoder.next(&mut BytesMut::from(&bytes[..]));
        match decoded?.map(|(_, incoming)| incoming) {
            Some(Incoming::Closed(_, _, text)) => Err(text.into()),
            Some(Incoming::Method(method::CANCEL, _)) => {
                Err("the broker cancelled the consumer".into())
            }
            Some(Incoming::Confirm { is_ack: false, .. }) => {
                Err("the broker refused a message".into())
            }
            other => Ok(other),
        }
    }

    /// The arguments of the next method `wanted`.
    async fn expect(&mut self, wanted: MethodId) -> Outcome<Bytes> {
        loop {
            if let Some(Incoming::Method(method, arguments)) = self.read().await?
                && method == wanted
            {
                return Ok(arguments);
            }
        }
    }
}

impl Client for Amqp091 {
    async fn connect(site: &Site, app: &App) -> Outcome<Self> {
        let (wire, decoder) = (Wire::connect(site, app).await?, Decoder::new(CHANNEL, u64::MAX));
        let mut this = Amqp091 { wire, decoder, name: app.name.clone(), delivery_tag: 0 };
        this.wire.output.extend(frame::PROTOCOL_HEADER);
        let login = Login {
            product: PRODUCT,
            connection_name: &app.name,
            capabilities: &["authentication_failure_close", "consumer_cancel_notify"],
            mechanism: "PLAIN",
            response: &format!("\0{}\0{}", app.protocol.user(), site.password),
        };
        login.write(&mut this.wire.output);
        let limits = Limits::read(&this.expect(method::TUNE).await?)?.negotiate(CHANNEL);
        client::write_open(&mut this.wire.output, limits, HEARTBEAT_S, VHOST);
        this.wire.heartbeat = &client::HEARTBEAT;
        this.expect(method::OPEN_OK).await?;
        this.call(method::CHANNEL_OPEN, &[Name("")]).await?;
        if app.is_consumer() {
            this.call(method::QOS, &[Long(0), Short(PREFETCH), Bits(0)]).await?;
            let (queue, tag, none) = (Name(&app.address), Name(&app.name), Table::default());
            this.call(method::CONSUME, &[TICKET, queue, tag, Bits(0), Argument::Fields(&none)])
                .await?;
        } else {
            this.call(method::CONFIRM_SELECT, &[Bits(0)]).await?;
        }
        Ok(this)
    }

    async fn publish(&mut self, exchange: &str, message: &Message) -> Outcome {
        let (body, (name, value)) = (message.body.to_string(), &message.header);
        let mut headers = Vec::new();
        table::write_entry(&mut headers, name, &Value::String(value.clone()));
        let id = format!("{:016x}", rand::random::<u64>());
        let properties = Fields {
            content_type: Some(CONTENT_TYPE.as_bytes()),
            headers: Some(&headers),
            delivery_mode: Some(2),
            message_id: Some(id.as_bytes()),
            timestamp_s: Some(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs()),
            kind: Some(message.kind.as_bytes()),
            app_id: Some(self.name.as_bytes()),
            ..Fields::default()
        }
        .write();
        self.send(method::PUBLISH, &[TICKET, Name(exchange), Name(message.kind), Bits(0)]);
        let payload_max = frame::MIN_MAX_BYTES as usize - frame::OVERHEAD_BYTES;
        client::write_content(
            &mut self.wire.output,
            CHANNEL,
            &properties,
            body.as_bytes(),
            payload_max,
        );
        while !matches!(self.read().await?, Some(Incoming::Confirm { .. })) {}
        Ok(())
    }

    async fn receive(&mut self) -> Outcome<Vec<u8>> {
        loop {
            if let Some(Incoming::Delivery(delivery)) = self.read().await? {
                self.delivery_tag = delivery.tag;
                return Ok(delivery.body.into());
            }
        }
    }

    async fn settle(&mut self, is_accepted: bool) -> Outcome {
        let method = if is_accepted { method::ACK } else { method::NACK };
        self.send(method, &[LongLong(self.delivery_tag), Bits(0)]);
        Ok(())
    }

    async fn close(mut self) {
        client::write_close(&mut self.wire.output, 0, "demo stopped");
        self.wire.close().await;
    }
}
