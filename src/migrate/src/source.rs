//! Detects the kind of a file or folder.

use std::path::Path;

use crate::{Error, Files, Origin, Plan, SourceFile};
use crate::{activemq, artemis, elasticmq, mosquitto, rabbitmq};

/// A broker whose files can be planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// ActiveMQ Classic, also on Amazon MQ.
    ActiveMq,
    /// ActiveMQ Artemis.
    Artemis,
    /// RabbitMQ.
    RabbitMq,
    /// ElasticMQ.
    ElasticMq,
    /// Mosquitto.
    Mosquitto,
}

impl Kind {
    /// In the order of detection.
    pub const ALL: [Kind; 5] =
        [Kind::Artemis, Kind::ActiveMq, Kind::RabbitMq, Kind::ElasticMq, Kind::Mosquitto];

    fn detects(self, file: &SourceFile) -> bool {
        match self {
            Kind::ActiveMq => activemq::detects(file),
            Kind::Artemis => artemis::detects(file),
            Kind::RabbitMq => rabbitmq::detects(file),
            Kind::ElasticMq => elasticmq::detects(file),
            Kind::Mosquitto => mosquitto::detects(file),
        }
    }

    /// `found` has the given file, or those of the given folder that this kind detects.
    fn plan(self, found: &[SourceFile], files: &Files<'_>) -> Result<Plan, Error> {
        match self {
            Kind::ActiveMq => activemq::plan(found, files),
            Kind::Artemis => artemis::plan(found, files),
            Kind::RabbitMq => rabbitmq::plan(found, files),
            Kind::ElasticMq => elasticmq::plan(found, files),
            Kind::Mosquitto => mosquitto::plan(found, files),
        }
    }
}

/// Plans a file or a folder. Without `kind` it is detected.
pub fn plan_path(path: &Path, kind: Option<Kind>, files: &Files<'_>) -> Result<Plan, Error> {
    let all = match files.disk.list(path) {
        Ok(paths) => paths.iter().filter_map(|path| files.read(path).ok()).collect(),
        Err(_) => vec![files.read(path)?],
    };
    let detected = || Kind::ALL.into_iter().find(|kind| all.iter().any(|file| kind.detects(file)));
    let kind = kind.or_else(detected).ok_or_else(|| {
        Error::new(Origin::whole(path.display()), "not the configuration of a known broker")
    })?;
    let is_single = all.len() == 1;
    let found: Vec<_> = all.into_iter().filter(|file| is_single || kind.detects(file)).collect();
    kind.plan(&found, files)
}
