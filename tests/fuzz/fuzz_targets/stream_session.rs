//! RabbitMQ's stream protocol: no bytes break a session, before or after its login, and what it
//! stores can be read and delivered.

#![no_main]

#[path = "../../../protocols/stream/tests/rig.rs"]
mod rig;

use isthmus_stream::SessionConfig;
use libfuzzer_sys::fuzz_target;

use rig::{Rig, frame, opening, sized};

fuzz_target!(|data: &[u8]| {
    let Some((&choice, mut rest)) = data.split_first() else { return };
    let mut rig = Rig::new(SessionConfig::default());
    if choice % 8 > 0 {
        rig.feed(&opening());
    }
    // Publisher 0, one entry, and its id.
    let publish = |entry: &[u8]| frame(2, &[&[0, 0, 0, 0, 1], &[0; 8], entry]);
    match choice % 8 {
        0 | 1 => drop(rig.feed(rest)),
        2 => {
            let frames = rig.feed(&publish(&sized(rest)));
            assert!(frames.iter().any(|(key, fields)| *key == 8 && fields[49..] == sized(rest)));
        }
        // A sub-entry batch of one message and up to 1 MiB, with each compression.
        3 => {
            let head = vec![0x80 | (choice & 0x70), 0, 1, 0, 0x10, 0, 0];
            rig.feed(&publish(&[head, sized(rest)].concat()));
        }
        // One byte each for length and key, so that most mutations reach the commands.
        _ => {
            while let Some((&[len, key], after)) = rest.split_first_chunk()
                && let Some((fields, after)) = after.split_at_checked(len.into())
            {
                rig.feed(&frame(u16::from_be_bytes([key & 0x80, key & 0x1f]), &[fields]));
                rest = after;
            }
        }
    }
});
