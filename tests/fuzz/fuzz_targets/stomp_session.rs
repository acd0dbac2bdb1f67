//! STOMP sessions: no sequence of frames and broker events causes a panic, and nothing follows the
//! end of the session.

#![no_main]

#[expect(dead_code, reason = "shared with the crate's tests")]
#[path = "../../../protocols/stomp/tests/common/mod.rs"]
mod common;

use std::time::Duration;

use common::{NOW, Rig, delivery, stomp_batch};
use isthmus_contract::jms::Prefixes;
use isthmus_contract::{CloseReason, CommandError, DetachReason, Event, Session, Shortage};
use isthmus_model::{ConsumerId, PublishRefusal};
use libfuzzer_sys::fuzz_target;

const COMMANDS: &str = "SEND SUBSCRIBE UNSUBSCRIBE ACK NACK BEGIN COMMIT ABORT DISCONNECT CONNECT";

const HEADERS: &str = "destination:/queue/q destination:/topic/a.b destination:/topic/a.> \
    destination:/exchange/x/k destination:/amq/queue/q destination:/temp-queue/t \
    destination:/queue/a,/topic/b destination:/queue/Consumer.A.VirtualTopic.T id:s id:t id:7-1-1 \
    id:7-1-2 message-id:7-1-1 ack:client ack:client-individual transaction:t transaction:u \
    receipt:r persistent:true priority:4 expires:1 expiration:5 reply-to:/temp-queue/t \
    selector:a=1 browser:true durable:true auto-delete:false activemq.subscriptionName:n \
    prefetch-count:1 requeue:false content-length:2 AMQ_SCHEDULED_DELAY:5 JMSXGroupID:g \
    accept-version:1.2 login:u passcode:p client-id:c heart-beat:1,1 destination:/queue/q.* \
    destination:/queue/q.*,b destination:q.a,t.b";

fn pick(words: &str, choice: u8) -> &[u8] {
    words.split_whitespace().cycle().nth(choice.into()).unwrap_or_default().as_bytes()
}

/// A mostly valid frame: a high byte selects a header, and a low one is appended to the current line.
fn frame(command: u8, choices: &[u8]) -> Vec<u8> {
    let mut frame = pick(COMMANDS, command).to_vec();
    for &choice in choices {
        match choice.checked_sub(0x80) {
            Some(header) => frame.extend([b"\n", pick(HEADERS, header)].concat()),
            None => frame.push(choice),
        }
    }
    [&frame[..], b"\n\nab\0"].concat()
}

fn event(choice: u8) -> Event {
    let consumer = ConsumerId(u64::from(choice >> 6));
    match choice % 4 {
        0 => Event::Closed(CloseReason::Shutdown),
        1 => Event::Detached { consumer, reason: DetachReason::QueueDeleted },
        2 => Event::Pressure(Shortage { memory: true, ..Shortage::NONE }),
        _ => Event::Pressure(Shortage::NONE),
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((&version, steps)) = data.split_first() else { return };
    let mut rig = Rig::with(|config| {
        config.dialect.splits_at_commas = version & 4 != 0;
        config.dialect.prefixes = Prefixes::new(&["q.".to_owned()], &["t.".to_owned()]);
    });
    if let Some(version) = ["1.0", "1.1", "1.2"].get(usize::from(version % 4)) {
        rig.connect(version);
    }
    let mut batch = stomp_batch("1.2", "", "q", "", "m");
    for (step, sequence) in steps.split(|byte| *byte == 0xff).zip(1..) {
        let &[kind, choice, ref rest @ ..] = step else { continue };
        let was_closed = rig.session.is_closed();
        let mut written = String::new();
        match kind % 12 {
            0 => rig.input.extend(rest),
            1 | 2 if !rig.published.is_empty() => {
                batch = rig.published[0].1.clone();
                let refusals = [(0, PublishRefusal::Full)];
                written = rig.confirm(&refusals[..usize::from(choice & 1)]);
            }
            3 => written = rig.event(delivery((choice % 4).into(), &batch, sequence, choice > 127)),
            4 => written = rig.event(event(choice)),
            5 => rig.refuse = Some(CommandError::Refused("no".to_owned())),
            6 => rig.session.handle_eof(NOW),
            7 => rig.session.handle_timeout(NOW + Duration::from_secs(sequence)),
            _ => rig.input.extend(&frame(choice, rest)),
        }
        // Sometimes several frames arrive in one read.
        if kind < 0xc0 || rig.session.is_closed() {
            written += &rig.pump();
        }
        assert!(
            written.bytes().all(|byte| byte == b'\n')
                || written.trim_end_matches('\n').ends_with('\0'),
            "{written:?}"
        );
        assert!(!was_closed || written.is_empty(), "written after the end: {written:?}");
    }
});
