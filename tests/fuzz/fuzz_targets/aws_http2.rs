//! HTTP/2 connections to the AWS endpoint: no frames cause a panic, or keep a silent client
//! connected.
#![no_main]

use std::time::Duration;

use isthmus_aws::fuzzing::serve_http2;
use libfuzzer_sys::fuzz_target;
use tokio::io::{AsyncWriteExt, copy, duplex, sink, split};
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;

/// Valid pseudo-header fields in HPACK: a POST to `/`, `/slow` or `/stream`.
const REQUESTS: [&[u8]; 3] =
    [b"\x83\x86\x84\x01\x01a", b"\x83\x86\x04\x05/slow", b"\x83\x86\x04\x07/stream"];

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let len = (payload.len() as u32).to_be_bytes();
    [&len[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

/// One byte each for length, type, flags and stream, so that most mutations are whole frames.
fn frames(mut rest: &[u8]) -> Vec<Vec<u8>> {
    let mut frames = vec![[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat()];
    while let Some((&[len, kind, flags, stream], after)) = rest.split_first_chunk()
        && let Some((payload, after)) = after.split_at_checked(len.into())
    {
        let request = REQUESTS.get(usize::from(kind >> 4)).filter(|_| kind & 15 == HEADERS);
        let payload = [request.copied().unwrap_or_default(), payload].concat();
        frames.push(frame(kind & 15, flags, stream, &payload));
        rest = after;
    }
    frames.push(rest.to_vec());
    frames
}

fuzz_target!(|data: &[u8]| {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        let (near, far) = duplex(1 << 10);
        let (mut from_server, mut to_server) = split(near);
        tokio::spawn(async move { copy(&mut from_server, &mut sink()).await });
        let sending = async {
            for frame in frames(data) {
                let _ = to_server.write_all(&frame).await;
                sleep(Duration::from_millis(1)).await;
            }
        };
        let both = async { tokio::join!(serve_http2(far), sending) };
        timeout(Duration::from_secs(3_600), both).await.expect("the server closes");
    });
});
