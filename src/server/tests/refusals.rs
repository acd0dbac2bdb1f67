//! Clients that are refused before a session serves them leave a line in the log, with the reason.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::program::Program;
use crate::program::amqp::Client;

/// Connects, sends `bytes` and waits until the server has closed.
fn refused(program: &Program, bytes: &[u8]) {
    let mut stream = TcpStream::connect(("127.0.0.1", program.port("amqp"))).expect("connected");
    // Both fail if the server has closed already.
    stream.write_all(bytes).ok();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).ok();
    assert_eq!(answer, b"", "it is closed without an answer");
}

#[test]
fn tls_at_a_plain_text_listener_is_logged() {
    let program = Program::start(&[], &[]);
    refused(&program, b"\x16\x03\x01\x02\0\x01");
    let line = program.wait_for_line("unrecognised protocol");
    assert!(line.contains("TLS at a plain-text listener") && line.contains("127.0.0.1:"), "{line}");
}

#[test]
fn connections_beyond_the_limit_are_logged() {
    let program = Program::start(&["--set", "limits.connections_max=1"], &[]);
    let _client = Client::connect(program.port("amqp")).expect("the first one");
    refused(&program, b"AMQP\0\0\x09\x01");
    let line = program.wait_for_line("limit reached");
    assert!(line.contains("raise limits.connections_max"), "{line}");
}

#[test]
fn refused_websocket_origins_are_logged() {
    refuses_other_origin(&Program::start(&[], &[]));
}

#[test]
fn allowed_origins_can_exclude_the_http_listener() {
    let set = ["--set", r#"websocket.origins=["*"]"#, "--set", "websocket.origins_at_http=false"];
    refuses_other_origin(&Program::start(&set, &[]));
}

fn refuses_other_origin(program: &Program) {
    let answer = program.get_with(
        "/ws",
        "upgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-version: 13\r\n\
         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-protocol: mqtt\r\n\
         origin: https://other.example\r\n",
    );
    assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");
    let line = program.wait_for_line("connection refused");
    assert!(line.contains("https://other.example is not allowed"), "{line}");
}
