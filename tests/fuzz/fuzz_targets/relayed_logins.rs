//! The handshakes that a migration's relay observes: no bytes of a client or of the old broker break
//! it, however they are split.

#![no_main]

use isthmus_api::migrations::cutover::RelayProtocol::{
    Amqp10, Amqp091, Mqtt, OpenWire, Stomp, Stream,
};
use isthmus_openwire::client::WireFormat;
use isthmus_openwire::codec::MAGIC;
use isthmus_relay::Handshake;
use libfuzzer_sys::fuzz_target;

/// A `WireFormatInfo` without its length.
fn offer(is_tight: bool, has_cache: bool) -> Vec<u8> {
    let options = [
        &b"\0\0\0\x02\0\x14TightEncodingEnabled\x01"[..],
        &[is_tight.into()],
        b"\0\x0cCacheEnabled\x01",
        &[has_cache.into()],
    ]
    .concat();
    [&[1][..], MAGIC, &[0, 0, 0, 12, 1, 0, 0, 0, options.len() as u8], &options].concat()
}

fuzz_target!(|data: &[u8]| {
    let [choice, split, piece, rest @ ..] = data else { return };
    let format = WireFormat::offered(&offer(choice & 8 > 0, choice & 16 > 0)).expect("valid");
    format.rewrite_login(rest).ok();

    let protocol = [Amqp091, Amqp10, Mqtt, Stomp, OpenWire, Stream][usize::from(choice % 6)];
    let (client, broker) = rest.split_at(rest.len() * usize::from(*split) / 255);
    let mut handshake = Handshake::new(protocol);
    handshake.client_sent(client);
    broker.chunks(usize::from(*piece) + 1).find_map(|bytes| handshake.broker_sent(bytes));
});
