//! An AMQP 0-9-1 client with one channel.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use isthmus_amqp091::codec::fields::Fields;
use isthmus_amqp091::codec::{Reader, frame, method, table};
use isthmus_model::{Table, Value};

use super::wire::{FRAME_BYTES_MAX, Wire};
use super::{App, CONTENT_TYPE, Client, Message, Outcome, PREFETCH, PRODUCT, Site};
use crate::demo::company::VHOST;

/// Class and method.
type MethodId = (u16, u16);

const START_OK: MethodId = (10, 11);
const TUNE: MethodId = (10, 30);
const TUNE_OK: MethodId = (10, 31);
const OPEN: MethodId = (10, 40);
const CLOSE: MethodId = (10, 50);
const CHANNEL_OPEN: MethodId = (20, 10);
const CHANNEL_CLOSE: MethodId = (20, 40);
const QOS: MethodId = (60, 10);
const CONSUME: MethodId = (60, 20);
const CANCEL: MethodId = (60, 30);
const PUBLISH: MethodId = (60, 40);
const DELIVER: MethodId = (60, 60);
const ACK: MethodId = (60, 80);
const NACK: MethodId = (60, 120);
const CONFIRM_SELECT: MethodId = (85, 10);

const CHANNEL: u16 = 1;
const HEARTBEAT_S: u16 = 60;

/// The reserved first argument of many methods.
const TICKET: &[u8] = &[0, 0];
/// No flags, or an empty short string.
const NONE: &[u8] = &[0];

pub(crate) struct Amqp091 {
    wire: Wire,
    name: String,
    delivery_tag: u64,
}

fn short(text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    table::write_short_string(&mut out, text.as_bytes());
    out
}

fn long(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// The entries of a table, without their length.
fn entries(fields: &[(&str, Value)]) -> Vec<u8> {
    let mut out = Vec::new();
    fields.iter().for_each(|(name, value)| table::write_entry(&mut out, name, value));
    out
}

impl Amqp091 {
    fn send(&mut self, (class, id): MethodId, arguments: &[&[u8]]) {
        let channel = if class == OPEN.0 { 0 } else { CHANNEL };
        frame::write(&mut self.wire.output, frame::METHOD, channel, |out| {
            out.extend([class.to_be_bytes(), id.to_be_bytes()].concat());
            out.extend(arguments.concat());
        });
    }

    /// Sends a method and waits for its reply.
    async fn call(&mut self, method: MethodId, arguments: &[&[u8]]) -> Outcome {
        self.send(method, arguments);
        self.expect((method.0, method.1 + 1)).await.map(drop)
    }

    /// The payload of the next frame of this type.
    async fn next(&mut self, kind: u8) -> Outcome<Bytes> {
        loop {
            let length = |input: &[u8]| -> Outcome<Option<usize>> {
                Ok(frame::next(input, FRAME_BYTES_MAX)?.map(|frame| frame.wire_len()))
            };
            let bytes = self.wire.read(length).await?;
            if bytes[0] == kind {
                return Ok(bytes.slice(frame::PREFIX_BYTES..bytes.len() - 1));
            }
        }
    }

    /// The arguments of the next method `wanted`.
    async fn expect(&mut self, wanted: MethodId) -> Outcome<Bytes> {
        loop {
            let payload = self.next(frame::METHOD).await?;
            let (id, arguments) = (method::ids(&payload)?, payload.slice(4..));
            match id {
                CLOSE | CHANNEL_CLOSE => {
                    let mut reader = Reader::new(&arguments);
                    reader.u16()?;
                    return Err(String::from_utf8_lossy(reader.short_string()?)
                        .into_owned()
                        .into());
                }
                CANCEL => return Err("the broker cancelled the consumer".into()),
                NACK => return Err("the broker refused a message".into()),
                _ if id == wanted => return Ok(arguments),
                _ => {}
            }
        }
    }
}

impl Client for Amqp091 {
    async fn connect(site: &Site, app: &App) -> Outcome<Self> {
        let wire = Wire::connect(site, app).await?;
        let mut this = Amqp091 { wire, name: app.name.clone(), delivery_tag: 0 };
        this.wire.output.extend(frame::PROTOCOL_HEADER);
        let capabilities = ["authentication_failure_close", "consumer_cancel_notify"]
            .map(|name| (name.to_owned(), Value::Bool(true)));
        let properties = entries(&[
            ("product", Value::String(PRODUCT.to_owned())),
            ("connection_name", Value::String(app.name.clone())),
            ("capabilities", Value::Map(Table(capabilities.into()))),
        ]);
        let login = long(format!("\0{}\0{}", app.protocol.user(), site.password).as_bytes());
        this.send(START_OK, &[&long(&properties), &short("PLAIN"), &login, &short("en_US")]);
        let offer = this.expect(TUNE).await?;
        let channel_and_frame_max = Reader::new(&offer).take(6)?;
        this.send(TUNE_OK, &[channel_and_frame_max, &HEARTBEAT_S.to_be_bytes()]);
        this.wire.heartbeat = &[frame::HEARTBEAT, 0, 0, 0, 0, 0, 0, frame::END];
        this.call(OPEN, &[&short(VHOST), NONE, NONE]).await?;
        this.call(CHANNEL_OPEN, &[NONE]).await?;
        if app.is_consumer() {
            this.call(QOS, &[&0_u32.to_be_bytes(), &PREFETCH.to_be_bytes(), NONE]).await?;
            let (queue, tag) = (short(&app.address), short(&app.name));
            this.call(CONSUME, &[TICKET, &queue, &tag, NONE, &long(&[])]).await?;
        } else {
            this.call(CONFIRM_SELECT, &[NONE]).await?;
        }
        Ok(this)
    }

    async fn publish(&mut self, exchange: &str, message: &Message) -> Outcome {
        let (body, (name, value)) = (message.body.to_string(), &message.header);
        let headers = entries(&[(name, Value::String(value.clone()))]);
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
        self.send(PUBLISH, &[TICKET, &short(exchange), &short(message.kind), NONE]);
        frame::write(&mut self.wire.output, frame::HEADER, CHANNEL, |out| {
            out.extend([PUBLISH.0.to_be_bytes(), [0, 0]].concat());
            out.extend((body.len() as u64).to_be_bytes());
            out.extend(properties);
        });
        frame::write(&mut self.wire.output, frame::BODY, CHANNEL, |out| out.extend(body.bytes()));
        self.expect(ACK).await.map(drop)
    }

    async fn receive(&mut self) -> Outcome<Vec<u8>> {
        let deliver = self.expect(DELIVER).await?;
        let mut reader = Reader::new(&deliver);
        reader.short_string()?;
        self.delivery_tag = reader.u64()?;
        let header = self.next(frame::HEADER).await?;
        let mut reader = Reader::new(&header);
        reader.u32()?;
        let (size, mut body) = (reader.u64()?, Vec::new());
        while (body.len() as u64) < size {
            body.extend_from_slice(&self.next(frame::BODY).await?);
        }
        Ok(body)
    }

    async fn settle(&mut self, is_accepted: bool) -> Outcome {
        self.send(if is_accepted { ACK } else { NACK }, &[&self.delivery_tag.to_be_bytes(), NONE]);
        Ok(())
    }

    async fn close(mut self) {
        self.send(CLOSE, &[&200_u16.to_be_bytes(), &short("demo stopped"), &[0; 4]]);
        self.wire.close().await;
    }
}
