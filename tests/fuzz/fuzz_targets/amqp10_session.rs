//! AMQP 1.0: no input makes a session panic or write a malformed frame, before or after the login.

#![no_main]

#[path = "../../../protocols/amqp10/tests/echo.rs"]
mod echo;

use isthmus_amqp10::codec::{Transfer, frame};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let [mode, piece, data @ ..] = data else { return };
    let mut bytes = echo::opening();
    match mode % 7 {
        // A message, on each kind of link.
        handle @ 0..4 => {
            let (handle, delivery_id) = (handle.into(), Some(0));
            frame::write(
                &mut bytes,
                0,
                &Transfer { handle, delivery_id, ..Transfer::default() },
                data,
            );
        }
        // Bodies of frames, which spares the fuzzer their headers.
        4 => {
            data.split(|byte| *byte == 0xfe).for_each(|body| frame::write(&mut bytes, 0, &(), body))
        }
        5 => bytes.extend_from_slice(data),
        _ => bytes = [frame::SASL_HEADER, data].concat(),
    }
    let mut echo = echo::Echo::new();
    for piece in bytes.chunks(1 + 4 * usize::from(*piece)) {
        echo.feed(piece);
    }
});
