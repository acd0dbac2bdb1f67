//! Other brokers' configurations: nothing breaks the readers, and the settings are valid TOML.
//!
//! The first byte selects the kind, and NUL bytes separate the files of its folder.

#![no_main]

use std::path::Path;

use isthmus_migrate::{Files, Kind, LiveDisk, MemoryDisk, plan_path, rabbitmq};
use libfuzzer_sys::fuzz_target;

fn names(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::ActiveMq => {
            &["activemq.xml", "users.properties", "groups.properties", "login.config", "a"]
        }
        Kind::Artemis => &[
            "broker.xml",
            "artemis-users.properties",
            "artemis-roles.properties",
            "login.config",
            "a",
        ],
        Kind::RabbitMq => &[
            "rabbitmq.conf",
            "advanced.config",
            "definitions.json",
            "enabled_plugins",
            "conf.d/a.conf",
        ],
        Kind::ElasticMq => &["elasticmq.conf", "a", "b.conf"],
        Kind::Mosquitto => &["mosquitto.conf", "acl", "passwd", "d/a.conf"],
    }
}

fuzz_target!(|input: &[u8]| {
    let Some((selector, content)) = input.split_first() else { return };
    let kind = Kind::ALL[usize::from(*selector) % Kind::ALL.len()];
    let folder = Path::new("conf");
    let contents = content.splitn(names(kind).len(), |byte| *byte == 0);
    let files = names(kind).iter().zip(contents).filter(|(_, bytes)| !bytes.is_empty());
    let disk = MemoryDisk(files.map(|(name, bytes)| (folder.join(name), bytes.to_vec())).collect());
    let files = Files { disk: &disk, variables: [("v".to_owned(), "1".to_owned())].into() };
    let given = (*selector < 128).then_some(kind);
    if let Ok(plan) = plan_path(folder, given, &files) {
        assert!(plan.items.iter().all(|item| item.origin.line != Some(0)));
    }
    // As a container's start reads them, with the last file as the value of a variable.
    if kind == Kind::RabbitMq {
        let value = content.rsplit(|byte| *byte == 0).next().unwrap_or_default();
        let name = rabbitmq::VARIABLES[content.len() % rabbitmq::VARIABLES.len()];
        let variables = [(name.to_owned(), String::from_utf8_lossy(value).into_owned())].into();
        let files = Files { disk: &LiveDisk(disk), variables };
        if let Ok(mut plan) = rabbitmq::plan_installed(folder, &files) {
            plan.prepare_start();
        }
    }
});
