//! A minimal OpenWire client: publishes, consumes and acknowledges, each with a response.

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_contract::jms::Kind;
use isthmus_openwire::codec::{
    EndpointId, MAGIC, Malformed, Message, MessageId, Put, Reader, Text, VERSION_MAX,
    WireDestination, types,
};
use isthmus_storage::fs::Rng;

use super::{ClientEvent, Line};
use crate::client::{Disconnected, TIMEOUT, body, id_of};
use crate::workload::QUEUES;

const INDIVIDUAL_ACK: u8 = 4;

/// A connection.
pub(crate) struct OpenWire {
    line: Line,
    version: u8,
    /// What the response to each command means.
    awaited: BTreeMap<i32, ClientEvent>,
    last_command: i32,
    /// The fields of the acknowledgement of each unsettled message, by its tag.
    acks: BTreeMap<u64, Vec<u8>>,
}

/// The producer or consumer of a queue.
fn endpoint(queue: usize) -> EndpointId<'static> {
    EndpointId { connection: Text(b"ID:sim"), session: 0, value: queue as i64 }
}

fn destination(queue: usize) -> Option<WireDestination<'static>> {
    Some(WireDestination { kind: Kind::Queue, name: Text(QUEUES[queue].as_bytes()) })
}

impl OpenWire {
    pub(super) async fn connect(mut line: Line, rng: &mut Rng) -> Result<OpenWire, Disconnected> {
        let (version, mut hello) = (1 + rng.below(VERSION_MAX.into()) as u8, Vec::new());
        hello.put_frame(types::WIRE_FORMAT_INFO, |out| {
            out.extend_from_slice(MAGIC);
            out.put_i32(version.into());
            out.put_bytes(None);
        });
        hello.put_command(types::CONNECTION_INFO, |out| {
            out.put_object(types::CONNECTION_ID);
            let client_id = rng.next_u64().to_string();
            ["ID:sim", &client_id, "secret", "client"].iter().for_each(|text| out.put_str(text));
            // The messages of a fault-tolerant client are stored together with notes.
            out.extend([0, 0, 0, 0, rng.chance(50).into(), 0, 0]);
        });
        line.send(&hello).await?;
        let (awaited, acks) = Default::default();
        let mut this = OpenWire { line, version, awaited, last_command: 0, acks };
        let mut session = Vec::new();
        session.put_object(types::SESSION_ID);
        session.put_str("ID:sim");
        session.put_i64(0);
        this.request(types::SESSION_INFO, &session, Some(ClientEvent::Stored(Vec::new()))).await?;
        this.hear(TIMEOUT).await?.ok_or(Disconnected)?;
        Ok(this)
    }

    pub(super) async fn publish(&mut self, queue: usize, id: u64) -> Result<(), Disconnected> {
        let (body, mut fields) = (body(id), Vec::new());
        let mut message = Message::default();
        message.id =
            MessageId { text: None, producer: endpoint(queue), sequence: id as i64, tag: 0 };
        (message.destination, message.content) = (destination(queue), Some(&body[..]));
        message.fields.persistent = true;
        message.write(&mut fields, self.version);
        self.request(types::BYTES_MESSAGE, &fields, Some(ClientEvent::Stored(vec![id]))).await
    }

    pub(super) async fn consume(&mut self, prefetch: u16) -> Result<(), Disconnected> {
        for queue in 0..QUEUES.len() {
            let mut fields = Vec::new();
            endpoint(queue).write(&mut fields, types::CONSUMER_ID);
            fields.push(0);
            WireDestination::write(destination(queue), &mut fields);
            fields.put_i32(prefetch.into());
            fields.put_unset(18);
            self.request(types::CONSUMER_INFO, &fields, None).await?;
        }
        Ok(())
    }

    /// OpenWire cannot return one message: it goes back when the connection ends.
    pub(super) async fn settle(
        &mut self,
        handle: u64,
        id: u64,
        gives_back: bool,
    ) -> Result<(), Disconnected> {
        let Some(ack) = self.acks.remove(&handle).filter(|_| !gives_back) else { return Ok(()) };
        self.request(types::MESSAGE_ACK, &ack, Some(ClientEvent::Settled(vec![id]))).await
    }

    pub(super) async fn hear(
        &mut self,
        time: Duration,
    ) -> Result<Option<ClientEvent>, Disconnected> {
        loop {
            while let Ok(frame) = Reader(&self.line.got).sized().map(<[u8]>::to_vec) {
                self.line.got.drain(..4 + frame.len());
                if matches!(frame[0], types::EXCEPTION_RESPONSE | types::CONNECTION_ERROR) {
                    return Err(Disconnected);
                }
                if let Some(event) =
                    self.event(&frame).expect("the broker's frames are well-formed")
                {
                    return Ok(Some(event));
                }
            }
            if !self.line.more(time).await? {
                return Ok(None);
            }
        }
    }

    fn event(&mut self, frame: &[u8]) -> Result<Option<ClientEvent>, Malformed> {
        let r = &mut Reader(frame);
        match r.take(6)?[0] {
            types::RESPONSE => return Ok(self.awaited.remove(&r.i32()?)),
            types::MESSAGE_DISPATCH => {}
            _ => return Ok(None),
        }
        let consumer = EndpointId::read(r, types::CONSUMER_ID)?.ok_or(Malformed::Null)?;
        WireDestination::read(r)?;
        r.take(7)?;
        let message = Message::read(r, self.version)?;
        let mut ack = vec![0, 0];
        consumer.write(&mut ack, types::CONSUMER_ID);
        ack.extend([INDIVIDUAL_ACK, 0]);
        message.id.write(&mut ack, self.version);
        ack.extend([0, 0, 0, 1, 0]);
        let (handle, id) = (message.id.tag as u64, id_of(message.content.unwrap_or_default()));
        self.acks.insert(handle, ack);
        let (queue, redelivered) = (consumer.value as usize, message.redeliveries > 0);
        Ok(Some(ClientEvent::Got { queue, id, redelivered, handle }))
    }

    async fn request(
        &mut self,
        kind: u8,
        fields: &[u8],
        means: Option<ClientEvent>,
    ) -> Result<(), Disconnected> {
        self.last_command += 1;
        self.awaited.extend(means.map(|event| (self.last_command, event)));
        let mut bytes = Vec::new();
        bytes.put_frame(kind, |out| {
            out.put_i32(self.last_command);
            out.push(1);
            out.extend_from_slice(fields);
        });
        self.line.send(&bytes).await
    }
}
