//! `isthmus status`, `queues` and the other commands for a running broker.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use rustix::process::Signal;

use crate::program::{Program, isthmus};

fn command(program: &Program, words: &[&str]) -> Command {
    let mut command = isthmus();
    command.args(words);
    command.env("ISTHMUS_URL", format!("http://127.0.0.1:{}", program.port("http")));
    command.env_remove("ISTHMUS_USER").env_remove("ISTHMUS_PASSWORD");
    command
}

fn ok(output: &Output) -> String {
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    said
}

fn run(program: &Program, words: &[&str]) -> String {
    ok(&command(program, words).output().expect("it runs"))
}

#[test]
fn queues_users_and_policies_are_managed() {
    let program = Program::start(&[], &[]);
    let status = run(&program, &["status"]);
    assert!(status.contains("serving clients (single)"), "{status}");

    run(&program, &["queues", "create", "jobs/a", "--argument", "x-max-length=10"]);
    let queues = run(&program, &["queues", "--vhost", "/"]);
    assert!(
        queues.lines().any(|line| line.contains("jobs/a") && line.contains("classic")),
        "{queues}"
    );
    let json: serde_json::Value =
        serde_json::from_str(&run(&program, &["queues", "--json"])).expect("JSON");
    assert_eq!(json[0]["arguments"]["x-max-length"], 10);

    run(&program, &["policies", "create", "short", "^jobs", "max-length=5", "--priority", "-1"]);
    let policies = run(&program, &["policies"]);
    assert!(policies.contains("short") && policies.contains("{\"max-length\":5}"), "{policies}");

    let added = command(&program, &["users", "create", "anna", "--tags", "administrator"])
        .env("ISTHMUS_NEW_PASSWORD", "a good one")
        .output()
        .expect("it runs");
    ok(&added);
    run(&program, &["permissions", "create", "anna", "--read", "^jobs", "--configure", "^jobs"]);
    let as_anna = |words: &[&str]| {
        let mut command = command(&program, words);
        command.args(["--user", "anna"]).env("ISTHMUS_PASSWORD", "a good one");
        command.output().expect("it runs")
    };
    let permissions = ok(&as_anna(&["permissions"]));
    assert!(
        permissions.lines().any(|l| l.starts_with("anna") && l.contains("^jobs")),
        "{permissions}"
    );
    ok(&as_anna(&["users", "delete", "guest"]));
    let refused = command(&program, &["queues"]).output().expect("it runs");
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && said.contains("Login failed; check the password"),
        "{said}"
    );
    ok(&as_anna(&["queues", "delete", "jobs/a", "--if-empty"]));
}

#[test]
fn access_keys_are_made_and_outlive_a_restart() {
    let mut program = Program::start(&[], &[]);
    let made = run(&program, &["access-keys", "create"]);
    let words: Vec<&str> = made.lines().filter_map(|line| line.split('=').nth(1)).collect();
    let [id, secret] = words[..] else { panic!("{made}") };
    assert!(id.starts_with("ISTH") && secret.len() == 40, "{made}");
    let dir = tempfile::tempdir().expect("directory");
    let file = dir.path().join("secret").display().to_string();
    std::fs::write(&file, "mine\n").expect("written");
    std::fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("private");
    run(&program, &["access-keys", "create", "guest", "--id", "AKIAMINE", "--secret-file", &file]);
    run(&program, &["access-keys", "disable", "AKIAMINE"]);
    run(&program, &["keys", "rotate"]);
    let ring = run(&program, &["keys"]);
    assert!(ring.starts_with("the key ring is open") && ring.lines().count() == 4, "{ring}");

    assert_eq!(program.stop(Signal::TERM), Some(0));
    let program = program.start_again(&[]);
    let list = run(&program, &["access-keys"]);
    let has = |words: &[&str]| {
        let fits =
            |line: &str| words.iter().all(|word| line.split_whitespace().any(|w| w == *word));
        list.lines().any(fits)
    };
    assert!(!list.contains(secret) && !list.contains("mine"), "{list}");
    assert!(has(&["guest", id, "true"]) && has(&["AKIAMINE", "false"]) && has(&["test"]), "{list}");
    for id in [id, "test"] {
        run(&program, &["access-keys", "delete", id]);
    }
    let list = run(&program, &["access-keys", "--json"]);
    let list: serde_json::Value = serde_json::from_str(&list).expect("JSON");
    assert_eq!((&list[0]["id"], list.as_array().map(Vec::len)), (&"AKIAMINE".into(), Some(1)));
}

#[test]
fn messages_are_published_looked_at_and_taken() {
    let program = Program::start(&[], &[]);
    run(&program, &["queues", "create", "jobs"]);
    for body in ["first", "second"] {
        run(&program, &["publish", "jobs", body, "--property", "message_id=7", "--header", "n=1"]);
    }
    for _ in 0..2 {
        let looked = run(&program, &["get", "jobs", "--count", "5"]);
        assert!(looked.contains("first") && looked.contains("second"), "{looked}");
        assert!(looked.contains("message_id: 7") && !looked.contains("before"), "{looked}");
    }
    let taken = run(&program, &["get", "jobs", "--take"]);
    assert!(taken.contains("first") && !taken.contains("second"), "{taken}");
    let left = run(&program, &["get", "jobs", "--json"]);
    let left: serde_json::Value = serde_json::from_str(&left).expect("JSON");
    assert_eq!(
        (left[0]["payload"].as_str(), left.as_array().map(Vec::len)),
        (Some("second"), Some(1))
    );
    let lost = command(&program, &["publish", "nowhere", "x"]).output().expect("it runs");
    assert!(!lost.status.success() && String::from_utf8_lossy(&lost.stderr).contains("is lost"));
    assert!(run(&program, &["consumers"]).starts_with("vhost"));
}

#[test]
fn definitions_go_out_and_come_in() {
    let program = Program::start(&[], &[]);
    run(&program, &["queues", "create", "jobs"]);
    let dir = tempfile::tempdir().expect("directory");
    let file = dir.path().join("definitions.json").display().to_string();
    run(&program, &["definitions", "export", &file]);
    run(&program, &["queues", "delete", "jobs"]);
    let said = run(&program, &["definitions", "import", &file]);
    assert!(said.contains("all definitions are imported"), "{said}");
    assert!(run(&program, &["queues"]).contains("jobs"));
}

#[test]
fn shells_can_complete_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = ok(&isthmus().args(["completions", shell]).output().expect("it runs"));
        assert!(script.contains("policies") && script.contains("--password-file"), "{shell}");
    }
}

/// What a command that fails has written to standard error.
fn fails(program: &Program, words: &[&str]) -> String {
    let output = command(program, words).output().expect("it runs");
    assert_eq!(output.status.code(), Some(1), "{words:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn virtual_hosts_exchanges_and_bindings_are_managed() {
    let program = Program::start(&[], &[]);
    let words = |line: &'static str| line.split(' ').collect::<Vec<_>>();
    let run = |line| run(&program, &words(line));
    let fails = |line| fails(&program, &words(line));
    run("vhosts create a/b --description Shop");
    run("vhosts protect a/b");
    assert!(fails("vhosts delete a/b").contains("protected"));
    assert!(run("vhosts").lines().any(|line| line.starts_with("a/b") && line.ends_with("Shop")));

    run("exchanges create events --type topic --vhost a/b");
    assert!(run("exchanges --vhost a/b").contains("events"));
    run("queues create jobs --vhost a/b");
    run("bindings create events jobs order/#.* --vhost a/b");
    run("bindings create events jobs order/#.* --argument n=1 --vhost a/b");
    run("bindings create events amq.fanout --to-exchange --vhost a/b");
    assert!(fails("exchanges delete events --if-unused --vhost a/b").contains("in use"));
    assert!(fails("bindings delete events jobs other --vhost a/b").contains("is 'order/#.*'"));
    run("bindings delete events jobs order/#.* --vhost a/b");
    run("bindings delete events amq.fanout --to-exchange --vhost a/b");
    let left = run("bindings --vhost a/b");
    let left: Vec<&str> = left.lines().filter(|line| line.contains("events")).collect();
    assert!(matches!(left[..], [one] if one.ends_with("{\"n\":1}")), "{left:?}");

    run("exchanges delete events --vhost a/b");
    run("vhosts unprotect a/b");
    run("vhosts delete a/b");
    assert!(!run("vhosts").contains("a/b"));
}

#[test]
fn an_incomplete_import_fails_only_with_strict() {
    let program = Program::start(&[], &[]);
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("UTF-8");
    let policy = r#"{"vhost": "/", "name": "", "pattern": "", "definition": {"max-length": 1}}"#;
    std::fs::write(path, format!(r#"{{"policies": [{policy}]}}"#)).expect("written");
    assert!(run(&program, &["definitions", "import", path]).contains("its name is empty"));
    assert!(fails(&program, &["definitions", "import", "--strict", path]).contains("--strict"));
    std::fs::write(path, r#"{"queues": [{"vhost": "/", "name": "q"}]}"#).expect("written");
    run(&program, &["definitions", "import", "--strict", path]);
    let value = r#"{"src-queue": "q", "dest-queue": "r"}"#;
    let shovel =
        format!(r#"{{"component": "shovel", "vhost": "/", "name": "b", "value": {value}}}"#);
    std::fs::write(path, format!(r#"{{"parameters": [{shovel}]}}"#)).expect("written");
    let said = run(&program, &["definitions", "import", "--strict", path]);
    assert!(said.contains("is imported and paused") && !said.contains("left out"), "{said}");
}
