//! Decodes what an upstream sends.

use std::collections::BTreeMap;

use bytes::BytesMut;
use isthmus_amqp091::client::{ChannelDecoder, Incoming, OUT_OF_ORDER};
use isthmus_amqp091::codec::{Reader, frame};
use isthmus_bridge::Failure;

/// Above the negotiated frame size: a head cannot be split, so servers send a long one whole.
const PAYLOAD_BYTES_MAX: u32 = 17 << 20;

pub(crate) struct Decoder {
    body_bytes_max: u64,
    /// The channels with an incomplete message.
    partial: BTreeMap<u16, ChannelDecoder>,
}

impl Decoder {
    pub(crate) fn new(body_bytes_max: u64) -> Decoder {
        Decoder { body_bytes_max, partial: BTreeMap::new() }
    }

    /// Takes the complete frames out of `input`, and passes on each method or message, with its channel.
    pub(crate) fn decode(
        &mut self,
        input: &mut BytesMut,
        mut receive: impl FnMut(u16, Incoming),
    ) -> Result<(), Failure> {
        let mut len = 0;
        while let Some(frame) = frame::next(&input[len..], PAYLOAD_BYTES_MAX)? {
            len += frame.wire_len();
        }
        // Messages refer to this buffer until they are stored.
        let (chunk, mut at) = (input.split_to(len).freeze(), 0);
        while let Some(frame) = frame::next(&chunk[at..], PAYLOAD_BYTES_MAX)? {
            at += frame.wire_len();
            let new = || ChannelDecoder::new(self.body_bytes_max);
            let channel = self.partial.entry(frame.channel).or_insert_with(new);
            match channel.decode(&frame, |part| chunk.slice_ref(part))? {
                None => {}
                // Links publish nothing.
                Some(Incoming::Delivery(delivery)) if delivery.is_returned => {
                    return Err(OUT_OF_ORDER.into());
                }
                Some(incoming) => {
                    self.partial.remove(&frame.channel);
                    receive(frame.channel, incoming);
                }
            }
        }
        Ok(())
    }
}

/// The reply code and the failure in the arguments of `connection.close` or `channel.close`.
pub(crate) fn closed(arguments: &[u8]) -> (u16, Failure) {
    let mut r = Reader::new(arguments);
    let code = r.u16().unwrap_or_default();
    let text = format!("{code} {}", String::from_utf8_lossy(r.short_string().unwrap_or_default()));
    let is_refusal = matches!(code, 402 | 403 | 405 | 406 | 503 | 530 | 540);
    (code, if is_refusal { Failure::refused(text) } else { Failure::temporary(text) })
}
