//! `definitions.file` is imported once, and does not undo later changes of operators.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::program::{GUEST, Program, isthmus};
use rustix::process::Signal;

fn users(names: &[&str]) -> String {
    let user = |name| format!(r#"{{"name": "{name}", "password": "secret", "tags": ""}}"#);
    let users: Vec<String> = names.iter().map(user).collect();
    format!(r#"{{"users": [{}]}}"#, users.join(", "))
}

fn knows(program: &Program, user: &str) -> bool {
    program.get_with(&format!("/api/users/{user}"), GUEST).starts_with("HTTP/1.1 200")
}

fn delete(program: &Program, path: &str) {
    let mut stream = TcpStream::connect(("127.0.0.1", program.port("http"))).expect("connected");
    write!(stream, "DELETE {path} HTTP/1.1\r\nhost: localhost\r\n{GUEST}connection: close\r\n\r\n")
        .expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("answered");
    assert!(answer.starts_with("HTTP/1.1 204"), "{answer}");
}

#[test]
fn definitions_are_imported_again_after_a_change() {
    let dir = tempfile::tempdir().expect("directory");
    let file = dir.path().join("definitions.json");
    let setting = format!("definitions.file={}", file.display());
    std::fs::write(&file, users(&["ann", "bob"])).expect("written");
    let mut program = Program::start(&["--set", &setting], &[]);
    assert!(knows(&program, "ann") && knows(&program, "bob"));
    delete(&program, "/api/users/ann");
    assert_eq!(program.stop(Signal::TERM), Some(0));

    let mut program = program.start_again(&["--set", &setting]);
    assert!(!knows(&program, "ann"), "a deleted user is not created again");
    assert!(knows(&program, "bob"));
    assert_eq!(program.stop(Signal::TERM), Some(0));

    std::fs::write(&file, users(&["ann", "cleo"])).expect("written");
    let program = program.start_again(&["--set", &setting]);
    assert!(knows(&program, "ann") && knows(&program, "bob") && knows(&program, "cleo"));
}

#[test]
fn deleted_guest_is_not_created_again() {
    let mut program = Program::start(&[], &[]);
    assert!(knows(&program, "guest"));
    delete(&program, "/api/users/guest");
    assert_eq!(program.stop(Signal::TERM), Some(0));

    let mut program = program.start_again(&[]);
    let answer = program.get_with("/api/users", GUEST);
    assert!(answer.starts_with("HTTP/1.1 401"), "{answer}");
    assert_eq!(program.stop(Signal::TERM), Some(0));

    // Definitions bring other users.
    let file = tempfile::NamedTempFile::new().expect("file");
    std::fs::write(file.path(), users(&["ann"])).expect("written");
    let setting = format!("definitions.file={}", file.path().display());
    let program = program.start_again(&["--set", &setting]);
    assert!(!knows(&program, "guest"));
}

#[test]
fn new_leader_serves_clients_without_refused_definitions() {
    let file = tempfile::NamedTempFile::new().expect("file");
    let queue = r#"{"name": "log", "vhost": "/", "arguments": {"x-queue-type": "journal"}}"#;
    let parameter = r#"{"name": "contact", "value": "ops"}"#;
    let document = format!(r#"{{"queues": [{queue}], "global_parameters": [{parameter}]}}"#);
    std::fs::write(file.path(), document).expect("written");
    let free = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
    let peers = free.local_addr().expect("address");
    drop(free);
    let definitions = format!("definitions.file={}", file.path().display());
    let nodes = format!("cluster.nodes=[\"1@{peers}\"]");
    let program = Program::start(
        &[
            ["--set", "cluster.node=1"],
            ["--set", &nodes],
            ["--set", "cluster.tls=off"],
            ["--set", &definitions],
        ]
        .concat(),
        &[],
    );
    let line = program.wait_for_line("not all definitions were imported");
    assert!(line.contains("name 'log'"), "{line}");
    let line = program.wait_for_line("definition skipped");
    assert!(line.contains("journal") && line.contains("action="), "{line}");
    let deadline = Instant::now() + Duration::from_secs(20);
    while !program.get("/health/ready").starts_with("HTTP/1.1 200") {
        assert!(Instant::now() < deadline, "the node does not become ready");
        std::thread::sleep(Duration::from_millis(20));
    }
    // A new cluster can store it only after a moment.
    let answer = program.get_with("/api/global-parameters/contact", GUEST);
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

#[test]
fn a_broken_file_stops_only_the_first_start() {
    let dir = tempfile::tempdir().expect("directory");
    let file = dir.path().join("definitions.json");
    let setting = format!("definitions.file={}", file.display());
    std::fs::write(&file, "{\"users\": [").expect("written");
    let first = isthmus()
        .args(["serve", "--set", &setting, "--data-dir"])
        .arg(dir.path().join("data"))
        .output()
        .expect("the program runs");
    let log = String::from_utf8_lossy(&first.stderr);
    assert!(!first.status.success() && log.contains("not valid JSON"), "{log}");

    std::fs::write(&file, users(&["ann"])).expect("written");
    let mut program = Program::start(&["--set", &setting], &[]);
    assert_eq!(program.stop(Signal::TERM), Some(0));
    std::fs::write(&file, "{\"users\": [").expect("written");
    let program = program.start_again(&["--set", &setting]);
    program.wait_for_line("definitions not imported");
    assert!(knows(&program, "ann"));

    let mut program = program;
    assert_eq!(program.stop(Signal::TERM), Some(0));
    std::fs::remove_file(&file).expect("removed");
    let program = program.start_again(&["--set", &setting]);
    program.wait_for_line("definitions not imported");
    assert!(knows(&program, "ann"));
}

#[test]
fn guest_is_not_created_beside_an_imported_administrator() {
    let file = tempfile::NamedTempFile::new().expect("file");
    let setting = format!("definitions.file={}", file.path().display());
    let boss = r#"{"name": "boss", "password": "guest", "tags": "administrator"}"#;
    std::fs::write(file.path(), format!(r#"{{"users": [{boss}]}}"#)).expect("written");
    let program = Program::start(&["--set", &setting], &[]);
    let answer = program.get_with("/api/whoami", GUEST);
    assert!(answer.starts_with("HTTP/1.1 401"), "{answer}");
    let boss = "authorization: Basic Ym9zczpndWVzdA==\r\n";
    let answer = program.get_with("/api/users", boss);
    assert!(answer.starts_with("HTTP/1.1 200") && !answer.contains("\"guest\""), "{answer}");
}

#[test]
fn the_check_of_a_configuration_names_what_would_be_left_out() {
    let dir = tempfile::tempdir().expect("directory");
    let (file, definitions) = (dir.path().join("isthmus.toml"), dir.path().join("rabbit.json"));
    let queue = r#"{"name": "log", "vhost": "/", "arguments": {"x-queue-type": "journal"}}"#;
    std::fs::write(&definitions, format!(r#"{{"queues": [{queue}]}}"#)).expect("written");
    let text = format!("[definitions]\nfile = \"{}\"\n", definitions.display());
    std::fs::write(&file, text).expect("written");
    let checked = isthmus().arg("check").arg(&file).output().expect("the program runs");
    let said = String::from_utf8_lossy(&checked.stderr).into_owned();
    assert!(said.contains("would be skipped") && said.contains("name 'log'"), "{said}");
}
