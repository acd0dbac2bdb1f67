//! Plans of configurations in memory.

mod access;
mod activemq;
mod artemis;
mod aws;
mod elasticmq;
mod files;
mod inspect;
mod jms;
mod mosquitto;
mod rabbitmq;

use std::path::Path;

use isthmus_migrate::{Error, Files, MemoryDisk, Plan, plan_path};

/// Plans the folder `conf`, which has these files.
fn plan(contents: &[(&str, &str)]) -> Result<Plan, Error> {
    let folder = Path::new("conf");
    let contents =
        contents.iter().map(|(name, text)| (folder.join(name), text.as_bytes().to_vec()));
    let disk = MemoryDisk(contents.collect());
    plan_path(folder, None, &Files { disk: &disk, variables: Default::default() })
}
