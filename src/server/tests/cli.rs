//! The command line, the log, signals and exit codes.

use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use crate::program::amqp::Client;
use crate::program::{GUEST, Program, isthmus};
use rustix::process::Signal;

#[test]
fn ready_line_has_the_ports() {
    let program = Program::start(&[], &[]);
    assert_ne!(program.port("amqp"), 0);
    let answer = program.get("/health/ready");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert!(answer.contains(r#""status":"ready","role":"single""#), "{answer}");
    assert!(program.get("/metrics").contains("\nisthmus_ready 1\n"));
    TcpStream::connect(("127.0.0.1", program.port("amqp"))).expect("accepts");
}

#[test]
fn signals_stop_the_server_cleanly() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut program = Program::start(&[], &[]);
        let http = program.port("http");
        assert_eq!(program.stop(signal), Some(0));
        assert!(program.rest_of_log().contains("stopped"));
        TcpStream::connect(("127.0.0.1", http)).expect_err("closed");
    }
}

#[test]
fn sessions_are_listed_for_operators() {
    let program = Program::start(&[], &[]);
    for path in ["/api/sessions", "/api/sessions/%2F"] {
        let answer = program.get_with(path, GUEST);
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("[]"), "{path}: {answer}");
        let stranger = program.get(path);
        assert!(stranger.starts_with("HTTP/1.1 401"), "{path}: {stranger}");
    }
    for path in ["/api/sessions/nowhere", "/api/sessions/%2F/nobody"] {
        let answer = program.get_with(path, GUEST);
        assert!(answer.starts_with("HTTP/1.1 404"), "{path}: {answer}");
    }
}

#[test]
fn idle_http_connections_do_not_delay_a_stop() {
    let mut program = Program::start(&[], &[]);
    let _idle = TcpStream::connect(("127.0.0.1", program.port("http"))).expect("connected");
    program.get("/health/live");
    let started = Instant::now();
    assert_eq!(program.stop(Signal::TERM), Some(0));
    assert!(started.elapsed() < Duration::from_secs(5));
}

#[test]
fn address_in_use_is_named_in_one_line() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("bound");
    let address = taken.local_addr().expect("address").to_string();
    let dir = tempfile::tempdir().expect("directory");
    let output = isthmus()
        .args(["--data-dir".as_ref(), dir.path().as_os_str()])
        .args(["--set", &format!("listeners.amqp={address}"), "--set", "listeners.http=off"])
        .args(["--set", "log.level=error"])
        .output()
        .expect("runs");
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).expect("UTF-8");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    let expected = format!("isthmus: listeners.amqp: cannot listen on {address}: ");
    assert!(stderr.starts_with(&expected), "{stderr}");
}

#[test]
fn data_directory_is_locked_by_one_process() {
    let program = Program::start(&[], &[]);
    let output = isthmus()
        .args(["--data-dir".as_ref(), program.data_dir().as_os_str()])
        .args(["--set", "listeners.amqp=127.0.0.1:0", "--set", "listeners.http=off"])
        .output()
        .expect("runs");
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).expect("UTF-8");
    let holder = format!("in use by another isthmus (process {})", program.id());
    assert!(stderr.contains(&holder), "{stderr}");
}

#[test]
fn options_override_the_environment_which_overrides_the_file() {
    let dir = tempfile::tempdir().expect("directory");
    let file = dir.path().join("isthmus.toml");
    std::fs::write(&file, "[listeners]\namqp = \"off\"\n[log]\nformat = \"json\"\n")
        .expect("written");
    let file = file.to_str().expect("UTF-8");
    let program = Program::start(
        &["serve", "--config", file],
        &[
            ("ISTHMUS__LISTENERS__AMQP", "127.0.0.1:0,127.0.0.1:0"),
            ("ISTHMUS__LOG__FORMAT", "text"),
        ],
    );
    // Two addresses, from the environment; the helper sets listeners.http by an option.
    let line = program.ready_line();
    let amqp = line.split_once("amqp=").expect("served").1.split(' ').next().expect("value");
    assert_eq!(amqp.split(',').count(), 2, "{line}");
}

#[test]
fn logs_can_be_json() {
    let program = Program::start(&["--set", "log.format=json"], &[]);
    let event: serde_json::Value = serde_json::from_str(program.ready_line()).expect("JSON");
    assert_eq!(event["message"], "ready");
    assert!(event["amqp"].as_str().is_some_and(|addr| addr.starts_with("127.0.0.1:")));
}

#[test]
fn check_prints_ok_or_every_problem() {
    let dir = tempfile::tempdir().expect("directory");
    let file = dir.path().join("isthmus.toml");
    let name = file.display();
    let check = |text: &str| {
        std::fs::write(&file, text).expect("written");
        isthmus().arg("check").arg(&file).output().expect("runs")
    };
    let good = check("[limits]\nchannels_max = 8\n");
    assert_eq!(good.status.code(), Some(0));
    assert_eq!(String::from_utf8_lossy(&good.stdout), format!("{name}: ok\n"));

    let bad = check("[limits]\nchanels_max = 8\n[listeners]\naws = 9324\n");
    assert_eq!(bad.status.code(), Some(1));
    assert_eq!(
        String::from_utf8_lossy(&bad.stderr),
        format!(
            "{name}:2: limits.chanels_max: unknown key; did you mean `limits.channels_max`?\n\
             {name}:4: listeners.aws: 9324 is only a port; write \"host:port\": \
             \"127.0.0.1:9324\" for clients on this machine, \"0.0.0.0:9324\" for all\n"
        )
    );
}

#[test]
fn check_reads_what_the_configuration_names() {
    let dir = tempfile::tempdir().expect("directory");
    let file = dir.path().join("isthmus.toml");
    let definitions = dir.path().join("definitions.json");
    std::fs::write(&definitions, "{ nonsense").expect("written");
    let text = format!(
        "data_dir = {:?}\n[listeners]\namqp = \"192.0.2.1:5672\"\n\
         [tls]\ncertificate = \"/nowhere/server.pem\"\nkey = \"/nowhere/server.key\"\n\
         [definitions]\nfile = {definitions:?}\n",
        dir.path().join("data")
    );
    std::fs::write(&file, text).expect("written");
    let check = |more: &[&str]| {
        let mut command = isthmus();
        command.arg("check").arg(&file).args(more).env("ISTHMUS_LOG_LEVEL", "debug");
        command.output().expect("runs")
    };
    let checked = check(&[]);
    let said = String::from_utf8_lossy(&checked.stderr).into_owned();
    for expected in [
        "tls.certificate: /nowhere/server.pem: No such file",
        "listeners.amqp: cannot listen on 192.0.2.1:5672",
        "definitions.json",
        "ISTHMUS_LOG_LEVEL: has no effect; write ISTHMUS__LOG__LEVEL",
    ] {
        assert!(said.contains(expected), "{expected}: {said}");
    }
    assert_eq!(checked.status.code(), Some(0));
    let outcome = String::from_utf8_lossy(&checked.stdout).into_owned();
    assert!(outcome.contains("valid, with 4 warnings"), "{outcome}{said}");
    assert_eq!(check(&["--strict"]).status.code(), Some(1));
    assert!(!dir.path().join("data").exists(), "nothing is created");
}

#[test]
fn check_names_definitions_that_would_be_left_out() {
    let dir = tempfile::tempdir().expect("directory");
    let (file, definitions) =
        (dir.path().join("isthmus.toml"), dir.path().join("definitions.json"));
    let queue = r#"{"name": "events", "vhost": "/", "durable": true, "auto_delete": false,
                    "arguments": {"x-queue-type": "journal"}}"#;
    std::fs::write(&definitions, format!("{{\"queues\": [{queue}]}}")).expect("written");
    std::fs::write(&file, format!("[definitions]\nfile = {definitions:?}\n")).expect("written");
    let checked = isthmus().arg("check").arg(&file).output().expect("runs");
    let said = String::from_utf8_lossy(&checked.stderr).into_owned();
    assert!(said.contains("events") && said.contains("would be skipped"), "{said}");
}

#[test]
fn configuration_error_is_one_line() {
    let output = isthmus().args(["--set", "a=1", "--set", "b=2"]).output().expect("runs");
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(stderr.starts_with("isthmus: --set: a: unknown key"), "{stderr}");
    assert!(stderr.contains("and 1 more"), "{stderr}");
}

#[test]
fn version_and_unknown_options() {
    let output = isthmus().arg("--version").output().expect("runs");
    let version = format!(
        "isthmus {} (commit {}, data format 7)\n",
        env!("CARGO_PKG_VERSION"),
        env!("ISTHMUS_BUILD_COMMIT")
    );
    assert_eq!(String::from_utf8_lossy(&output.stdout), version);
    let output = isthmus().arg("serv").output().expect("runs");
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn running_out_of_descriptors_pauses_accepting() {
    // Filling large spare segments would count as CPU time, too.
    let program = Program::start(&["--set", "storage.segment_bytes=1 MiB"], &[]);
    // Clients alone cannot use up the reserve.
    program.limit_descriptors(3);
    let http = ("127.0.0.1", program.port("http"));
    let clients: Vec<_> = (0..48).map(|_| TcpStream::connect(http).expect("queued")).collect();
    program.wait_for_line("cannot accept connections");
    let before = program.processor_ticks();
    std::thread::sleep(Duration::from_millis(600));
    let used = program.processor_ticks() - before;
    // A busy loop would use 60 ticks.
    assert!(used < 20, "{used} ticks of processor time while short of descriptors");
    drop(clients);
    program.limit_descriptors(1024);
    program.wait_for_line("accepting connections again");
    assert!(program.get("/health/live").starts_with("HTTP/1.1 200"));
}

#[test]
fn second_signal_exits_at_once() {
    let mut program = Program::start(&[], &[]);
    // The client does not answer connection.close, so the server waits ten seconds for it.
    let _silent = Client::connect(program.port("amqp")).expect("connected");
    program.signal(Signal::TERM);
    program.wait_for_line("closing connections");
    assert_eq!(program.stop(Signal::TERM), Some(143));
    assert!(program.rest_of_log().contains("exiting immediately"));
}
