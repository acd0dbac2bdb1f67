//! Finding, decoding and detecting files.

use std::io;
use std::path::{Path, PathBuf};

use isthmus_migrate::{Disk, Error, Files, Kind, MemoryDisk, Outcome, Plan, SourceFile, plan_path};

use crate::plan;

const QUEUES: &str = "queues { jobs {} }";

/// Lists `locked`, and refuses to read it.
struct Locked(MemoryDisk);

impl Disk for Locked {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let bytes = self.0.read(path)?;
        if bytes == b"locked" { Err(io::ErrorKind::PermissionDenied.into()) } else { Ok(bytes) }
    }

    fn is_file(&self, path: &Path) -> bool {
        self.0.is_file(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.list(directory)
    }
}

fn disk(contents: &[(&str, &str)]) -> Locked {
    Locked(MemoryDisk(contents.iter().map(|(name, text)| (name.into(), (*text).into())).collect()))
}

fn plan_at(path: &str, kind: Option<Kind>, contents: &[(&str, &str)]) -> Result<Plan, Error> {
    plan_path(Path::new(path), kind, &Files { disk: &disk(contents), variables: [].into() })
}

fn file_items(plan: &Plan) -> Vec<(&str, Outcome, bool)> {
    let items = plan.items.iter().filter(|item| item.subject.starts_with("file "));
    items.map(|item| (&*item.subject, item.outcome, item.vendor_default)).collect()
}

fn plan_bytes(contents: &[(&str, &[u8])]) -> Result<Plan, Error> {
    let contents = contents.iter().map(|(name, bytes)| (Path::new("d").join(name), bytes.to_vec()));
    let disk = MemoryDisk(contents.collect());
    plan_path(Path::new("d"), None, &Files { disk: &disk, variables: [].into() })
}

#[test]
fn line_ends_give_the_same_text() {
    for text in ["a\né\n", "a\r\né\r\n", "a\ré\r"] {
        let file = SourceFile::new("x".into(), text);
        assert_eq!(file.text, "a\né\n");
        assert_eq!([0, 1, 2].map(|offset| file.at(offset).line), [Some(1), Some(1), Some(2)]);
    }
}

#[test]
fn xml_and_properties_have_their_own_encodings() {
    let xml = b"<?xml version='1.0' encoding='ISO-8859-1'?><beans>\
        <bean class='org.springframework.beans.factory.config.PropertyPlaceholderConfigurer'>\
        <property name='locations'><value>file:names.properties</value></property></bean>\
        <broker xmlns='http://activemq.apache.org/schema/core'><destinations>\
        <queue physicalName='caf\xe9.${name}'/></destinations></broker></beans>";
    let plan = plan_bytes(&[("activemq.xml", xml), ("names.properties", b"name=th\xe9")]);
    let plan = plan.expect("planned");
    assert_eq!(plan.definitions["queues"][0]["name"], "café.thé");
}

#[test]
fn malformed_text_is_refused_only_in_a_configuration() {
    let plan = plan_bytes(&[("elasticmq.conf", QUEUES.as_bytes()), ("data.db", b"\x80\xff")]);
    assert_eq!(file_items(&plan.expect("planned")), [("file data.db", Outcome::Changed, false)]);
    let error = plan_bytes(&[("elasticmq.conf", b"queues {}\n# caf\xe9")]).expect_err("refused");
    assert!(error.to_string().contains("line 2 contains bytes that are not UTF-8"), "{error}");
}

#[test]
fn a_copy_never_gets_the_files_of_the_planning_machine() {
    let disk = disk(&[("copy/sub/acl", ""), ("/etc/sub/acl", ""), ("/etc/passwords", "")]);
    let files = Files { disk: &disk, variables: [].into() };
    let from = SourceFile::new("copy/main.conf".into(), "");
    assert_eq!(files.find("/etc/sub/acl", &from), Some("copy/sub/acl".into()));
    assert_eq!(files.find(r"C:\broker\sub\acl", &from), Some("copy/sub/acl".into()));
    assert_eq!(files.find("/etc/passwords", &from), None);
    assert_eq!(files.find_directory("/etc", &from), None);
    assert_eq!(files.find("missing", &from), None);
}

#[test]
fn an_installed_configuration_gets_the_files_that_it_names() {
    let disk = disk(&[("/etc/mosquitto/acl", ""), ("/srv/acl", "")]);
    let files = Files { disk: &disk, variables: [].into() };
    let find = |from: &str| files.find("/srv/acl", &SourceFile::new(from.into(), ""));
    assert_eq!(find("/etc/mosquitto/mosquitto.conf"), Some("/srv/acl".into()));
    assert_eq!(find("/etc/mosquitto-copy/mosquitto.conf"), None);
    assert_eq!(find("/etc/mosquitto/../copy/mosquitto.conf"), None);
}

#[test]
fn an_installation_is_searched() {
    for folder in ["conf", "etc"] {
        let path = format!("home/{folder}/custom.conf");
        let plan = plan_at("home", None, &[("home/LICENSE", "text"), (&path, QUEUES)]);
        assert_eq!(plan.expect("a plan").definitions["queues"][0]["name"], "jobs");
    }
}

#[test]
fn files_outside_the_plan_are_items() {
    let contents = [
        ("c/elasticmq.conf", "include \"more\""),
        ("c/etc/broker.xml", ""),
        ("c/log4j2.properties", ""),
        ("c/more", QUEUES),
        ("c/mosquitto.conf", "listener 1883"),
        ("c/notes.txt", ""),
        ("c/secrets", "locked"),
    ];
    let plan = plan_at("c", None, &contents).expect("a plan");
    let expected = [
        ("file log4j2.properties", Outcome::Changed, true),
        ("file mosquitto.conf", Outcome::Manual, false),
        ("file notes.txt", Outcome::Changed, false),
        ("file secrets", Outcome::Manual, false),
        ("file broker.xml", Outcome::Manual, false),
    ];
    assert_eq!(file_items(&plan), expected);
    let plan = plan_at("c", Some(Kind::Mosquitto), &contents).expect("a plan");
    assert!(file_items(&plan).contains(&("file elasticmq.conf", Outcome::Manual, false)));
}

#[test]
fn a_broken_file_of_a_known_name_gets_its_line() {
    for name in ["activemq.xml", "broker.xml", "definitions.json", "advanced.config"] {
        let error = plan(&[(name, "\n\n<<")]).expect_err(name);
        assert_eq!(error.origin.to_string(), format!("conf/{name}:3"), "{error}");
    }
}

#[test]
fn an_empty_file_is_reported() {
    let empty = plan(&[("ElasticMQ.CONF", "\n")]).expect("a plan");
    assert_eq!(file_items(&empty), [("file ElasticMQ.CONF", Outcome::Changed, false)]);
    assert!(plan(&[("definitions.json", "\n")]).is_err());
}

#[test]
fn errors_say_what_is_missing() {
    let error = |path, contents| plan_at(path, None, contents).expect_err(path).to_string();
    assert!(error("c/x", &[("c/x", "hello")]).contains("set --kind"));
    assert!(error("c", &[("c/x", "hello")]).contains("found no configuration"));
    assert!(error("d", &[]).contains("not found"));
    assert_eq!(error("c", &[("c/broker.xml", "locked")]), "c/broker.xml: permission denied");
    assert_eq!(error("c", &[("c/my.xml", "locked")]), "c/my.xml: permission denied");
}
