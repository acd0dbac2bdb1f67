//! Alarms hold back publishers, and not consumers, until the shortage is over.

use std::io::{ErrorKind, Write};
use std::time::{Duration, Instant};

use crate::program::amqp::{BLOCKED, Client, DELIVER, UNBLOCKED, publish, publish_as};
use crate::program::{GUEST, Program, isthmus};

const TIMEOUT: Duration = Duration::from_secs(20);

/// An idle debug build has up to 150 MiB resident, most of it code.
const MEMORY_LIMIT: u64 = 256 << 20;

/// The body of the last message.
const LAST: &[u8] = b"last";

/// Publishes to `queue` until the broker has read nothing for a second because of the alarm.
/// Without the alarm it was a pause of the machine.
fn publish_until_stopped(program: &Program, client: &mut Client, queue: &str) {
    // Transient messages: persistent ones would be written to pages.
    let message = publish_as(1, queue, &[7; 4096]);
    let messages = message.repeat(16);
    client.stream.set_write_timeout(Some(Duration::from_secs(1))).expect("set");
    let deadline = Instant::now() + TIMEOUT * 3;
    let mut written = 0;
    while Instant::now() < deadline {
        match client.stream.write(&messages[written..]) {
            Ok(len) => written = (written + len) % messages.len(),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                if metric(program, r#"isthmus_alarm{kind="memory"}"#) == "1" {
                    return;
                }
            }
            Err(error) => panic!("{error}"),
        }
    }
    panic!("never stopped");
}

fn resident_bytes(program: &Program) -> u64 {
    let path = format!("/proc/{}/statm", program.id());
    let statm = std::fs::read_to_string(path).expect("running");
    let pages = statm.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok());
    pages.expect("a number") * 4096
}

fn metric(program: &Program, name: &str) -> String {
    let metrics = program.get("/metrics");
    let line = metrics.lines().find_map(|line| line.strip_prefix(name));
    line.unwrap_or_else(|| panic!("no {name} in {metrics}")).trim().to_owned()
}

#[test]
fn memory_alarm_holds_publishers_back_until_consumers_free_memory() {
    let program = Program::start(&["--set", "alarms.memory=256 MiB"], &[]);
    // Without a limit in bytes, the queue's publisher would be blocked before the alarm.
    let url = format!("http://127.0.0.1:{}", program.port("http"));
    let created = isthmus()
        .env("ISTHMUS_URL", url)
        .args(["policies", "create", "in-memory", "^q$"])
        .args(["transient-messages=memory", "max-length-bytes=10000000000"])
        .output();
    assert!(created.expect("it runs").status.success());
    assert_eq!(metric(&program, r#"isthmus_alarm{kind="memory"}"#), "0");
    assert_eq!(metric(&program, "isthmus_memory_limit_bytes "), "268435456.0");
    let mut consumer = Client::connect(program.port("amqp")).expect("connected");
    consumer.declare("q").expect("declared");
    let mut publisher = Client::connect(program.port("amqp")).expect("connected");
    publish_until_stopped(&program, &mut publisher, "q");
    program.wait_for_line("memory alarm set");
    let blocked = publisher.wait_for(BLOCKED).expect("told");
    assert!(blocked.payload.ends_with(b"low on memory"), "{blocked:?}");
    assert_eq!(metric(&program, r#"isthmus_alarm{kind="memory"}"#), "1");
    let health = program.get("/health/ready");
    assert!(health.starts_with("HTTP/1.1 200"), "{health}");
    assert!(health.contains(r#""alarms":["memory"]"#), "{health}");
    let resident = resident_bytes(&program);
    // A busy machine delays the check.
    assert!(resident <= MEMORY_LIMIT + (48 << 20), "{resident} resident");

    // Clients can still connect, and do everything but publish.
    let mut other = Client::connect(program.port("amqp")).expect("connected");
    other.declare("other").expect("declared");
    consumer.consume("q").expect("consuming");
    let drained = std::thread::spawn(move || {
        let mut delivered = 0_u64;
        loop {
            match consumer.read() {
                Ok(frame) if frame.payload == LAST => return consumer,
                Ok(frame) => delivered += u64::from(frame.ids() == Some(DELIVER)),
                Err(error) => panic!("the consumer was cut off after {delivered}: {error}"),
            }
        }
    });
    program.wait_for_line("memory alarm cleared");
    let cleared = Instant::now();
    publisher.wait_for(UNBLOCKED).expect("told");
    assert!(cleared.elapsed() < Duration::from_secs(5), "{:?}", cleared.elapsed());
    // The publisher stopped within a frame, so another connection sends the last message.
    other.send(&publish("q", LAST)).expect("sent");
    drop(drained.join().expect("drained"));
}

#[test]
fn disk_alarm_holds_back_publishers_only() {
    let program = Program::start(&["--set", "alarms.disk_free=1000 TiB"], &[]);
    program.wait_for_line("disk alarm set");
    assert_eq!(metric(&program, r#"isthmus_alarm{kind="disk"}"#), "1");
    let mut publisher = Client::connect(program.port("amqp")).expect("connected");
    publisher.declare("q").expect("declared");
    publisher.send(&publish("q", b"held")).expect("sent");
    let blocked = publisher.wait_for(BLOCKED).expect("told");
    assert!(blocked.payload.ends_with(b"low on disk"), "{blocked:?}");
    for check in ["alarms", "local-alarms"] {
        let answer = program.get_with(&format!("/api/health/checks/{check}"), GUEST);
        assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
        assert!(answer.contains(r#""resource":"disk""#), "{answer}");
        assert!(answer.contains(r#""status":"failed""#), "{answer}");
    }
    let mut other = Client::connect(program.port("amqp")).expect("connected");
    assert_eq!(other.purge("q").expect("purged"), 0);
}

#[test]
fn server_stops_during_an_alarm() {
    let mut program = Program::start(&["--set", "alarms.disk_free=1000 TiB"], &[]);
    program.wait_for_line("disk alarm set");
    let mut publisher = Client::connect(program.port("amqp")).expect("connected");
    publisher.send(&publish("q", b"held")).expect("sent");
    publisher.wait_for(BLOCKED).expect("told");
    let close_ok = std::thread::spawn(move || {
        publisher.wait_for((10, 50)).expect("closed");
        // The socket of a publisher without confirms may be reset already.
        publisher.send(b"\x01\0\0\0\0\0\x04\0\x0a\0\x33\xce").ok();
        publisher
    });
    let started = Instant::now();
    assert_eq!(program.stop(rustix::process::Signal::TERM), Some(0));
    assert!(started.elapsed() < Duration::from_secs(5));
    drop(close_ok.join().expect("closed"));
}
