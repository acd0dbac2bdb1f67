//! STOMP's ActiveMQ dialect: any frames and map bodies translate to valid OpenWire, and all output
//! is whole frames.

#![no_main]

#[expect(dead_code, reason = "shared with OpenWire's tests")]
#[path = "../../../protocols/openwire/tests/rig.rs"]
mod rig;

use isthmus_contract::Session;
use isthmus_model::Time;
use isthmus_stomp::codec::{Decoder, Limits, Version, frame};
use isthmus_stomp::{ActiveMqSession, SessionConfig};
use libfuzzer_sys::fuzz_target;

/// A high byte selects one of these.
const PIECES: &str = "SEND\ndestination:/queue/q|SUBSCRIBE\nid:s\ndestination:/queue/q|SEND|SUBSCRIBE|\
    UNSUBSCRIBE\nid:s|ACK|NACK|BEGIN|COMMIT|ABORT|DISCONNECT|\n\n\0|\n\n|\nid:s|\nid:1-2|\nid:1-3|\
    \nmessage-id:ID:isthmus-1-1:1:1:1:1|\ndestination:/topic/a.>|\ndestination:/temp-queue/t|,/topic/b|\
    \nreply-to:/temp-topic/t|\nreply-to:/remote-temp-queue/|\nack:client|\nack:client-individual|\
    \ntransaction:t|\nreceipt:r|\npersistent:true|\npriority:|\nexpires:|\ntimestamp:|\nselector:a=1|\
    \nbrowser:true|\nactivemq.subscriptionName:n|\nactivemq.prefetchSize:|\ncontent-length:2|\
    \nAMQ_SCHEDULED_DELAY:5|\nJMSXGroupID:g|\nJMSReplyTo:|\namq-msg-type:text|\ntype:Advisory|\
    \ntransformation:jms-json|\ntransformation:jms-xml|9223372036854775807|\u{1f600}|\
    \ntransformation:jms-map-xml\n\n<map><entry><string>k</string>|</entry></map>\0|<int>1</int>|\
    <string>&#x0;</string>|<double>1e9</double>|<char>x</char>|<null/>|\
    \ntransformation:jms-map-json\n\n{\"map\":{\"entry\":[{\"string\":|}]}}\0|[1,\"b\"]|1,\"float\":1.5";

fuzz_target!(|data: &[u8]| {
    let Some((&choice, reads)) = data.split_first() else { return };
    let (version, pieces) =
        (Version::ALL[usize::from(choice % 3)], Vec::from_iter(PIECES.split('|')));
    let mut rig =
        rig::Rig::around(|jms| ActiveMqSession::new(SessionConfig::new(jms.id), jms, Time(0)));
    rig.converts = choice >= 0x80;
    let connect = format!("CONNECT\naccept-version:{version}\nlogin:u\npasscode:p\n\n\0");
    assert!(rig.feed(connect.as_bytes()).starts_with(b"CONNECTED"));
    let limits = Limits {
        line_bytes_max: 1 << 20,
        head_bytes_max: 1 << 20,
        headers_max: 2000,
        ..Limits::default()
    };
    for read in reads.split(|byte| *byte == 0xff) {
        let mut bytes = Vec::new();
        for byte in read {
            match byte.checked_sub(0x80) {
                Some(n) => bytes.extend(pieces[usize::from(n) % pieces.len()].as_bytes()),
                None => bytes.push(*byte),
            }
        }
        let written = rig.feed(&bytes);
        let mut rest = &written[..];
        while !rest.is_empty() {
            let next = Decoder::default().next(rest, Some(version), &limits);
            rest = &rest[next.expect("valid").expect("whole").wire_len..];
            rest = &rest[frame::line_ends(rest)..];
        }
        let reason = rig.session.close_reason().unwrap_or_default();
        assert!(
            !reason.starts_with("malformed OpenWire") && !reason.starts_with("Internal"),
            "{reason}"
        );
    }
});
