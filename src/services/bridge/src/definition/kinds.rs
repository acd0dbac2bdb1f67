//! The table of the kinds of ends.

use std::fmt;
use std::sync::Arc;

use super::read::Reader;
use super::{Changes, Input, Output};
use crate::extension::EndKind;

const SNS_AS_SOURCE: &str =
    "SNS cannot be a source; subscribe an SQS queue to the topic and read that";

type ReadSource = dyn Fn(&mut Reader<'_>) -> Result<Input, String> + Send + Sync;
type ReadDestination =
    dyn Fn(&mut Reader<'_>, &Input, &mut Changes) -> Result<Output, String> + Send + Sync;

/// A row of the table: how the keys of each end are read.
#[derive(Clone)]
pub(super) struct Kind {
    name: &'static str,
    pub(super) source: Arc<ReadSource>,
    pub(super) destination: Arc<ReadDestination>,
}

impl Kind {
    fn new(
        name: &'static str,
        source: impl Fn(&mut Reader<'_>) -> Result<Input, String> + Send + Sync + 'static,
        destination: impl Fn(&mut Reader<'_>, &Input, &mut Changes) -> Result<Output, String>
        + Send
        + Sync
        + 'static,
    ) -> Kind {
        Kind { name, source: Arc::new(source), destination: Arc::new(destination) }
    }
}

/// The kinds of ends that `src-protocol` and `dest-protocol` can name. The default has the built-in
/// ones. Tables are equal if they have the same names.
#[derive(Clone)]
pub struct EndKinds(Vec<Kind>);

impl Default for EndKinds {
    fn default() -> EndKinds {
        EndKinds(vec![
            Kind::new(
                "amqp091",
                |reader| reader.amqp091_source(false),
                |reader, input, changes| reader.amqp091_destination(false, input, changes),
            ),
            Kind::new(
                "amqp10",
                |reader| reader.amqp10("src", Input::Amqp10),
                |reader, _, _| reader.amqp10("dest", Output::Amqp10),
            ),
            Kind::new(
                "local",
                |reader| reader.amqp091_source(true),
                |reader, input, changes| reader.amqp091_destination(true, input, changes),
            ),
            Kind::new(
                "mqtt",
                |reader| reader.mqtt_source(),
                |reader, _, changes| reader.mqtt_destination(changes),
            ),
            Kind::new(
                "openwire",
                |reader| reader.openwire_source(),
                |reader, _, changes| reader.openwire_destination(changes),
            ),
            Kind::new(
                "sqs",
                |reader| reader.sqs_source(),
                |reader, _, _| reader.aws_destination(false),
            ),
            Kind::new(
                "sns",
                |reader| Err(reader.keys.error("src-protocol", SNS_AS_SOURCE)),
                |reader, _, _| reader.aws_destination(true),
            ),
            Kind::new(
                "kinesis",
                |reader| reader.kinesis_source(),
                |reader, input, changes| reader.kinesis_destination(input, changes),
            ),
            Kind::new(
                "lambda",
                |reader| Err(reader.keys.error("src-protocol", "Lambda cannot be a source")),
                |reader, input, _| reader.lambda_destination(input),
            ),
            Kind::new(
                "http",
                |reader| Err(reader.keys.error("src-protocol", "HTTP cannot be a source")),
                |reader, input, changes| reader.http_destination(input, changes),
            ),
        ])
    }
}

impl EndKinds {
    /// Adds a kind. All nodes of a cluster need the same kinds.
    ///
    /// # Panics
    /// If `name` is taken.
    pub fn register(&mut self, name: &'static str, kind: impl EndKind + 'static) {
        assert!(self.names().all(|taken| taken != name), "'{name}' is registered twice");
        let source = Arc::new(kind);
        let destination = Arc::clone(&source);
        self.0.push(Kind::new(
            name,
            move |reader| source.source(&reader.keys).map(Input::Registered),
            move |reader, _, _| destination.destination(&reader.keys).map(Output::Registered),
        ));
    }

    pub(super) fn find(&self, name: &str) -> Result<&Kind, String> {
        let found = self.0.iter().find(|kind| kind.name == name);
        found.ok_or_else(|| format!("must be one of {}", Vec::from_iter(self.names()).join(", ")))
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|kind| kind.name)
    }
}

impl PartialEq for EndKinds {
    fn eq(&self, other: &EndKinds) -> bool {
        self.names().eq(other.names())
    }
}

impl fmt::Debug for EndKinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}
