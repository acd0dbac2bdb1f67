//! ActiveMQ's advisory messages and statistics (ADR 21).

mod advisory;
mod destinations;
mod statistics;
mod subscriptions;

use isthmus_model::shape::{self, SHAPE};
use isthmus_model::{BatchBuilder, EncodingId, Encodings, Properties, RecordOptions, Typed, Value};

pub(crate) use self::advisory::encode_advisory;
pub use self::destinations::{DestinationStatistics, Destinations};
pub(crate) use self::statistics::serve_statistics;
pub use self::subscriptions::DurableSubscription;

/// The name and the id of the broker in messages.
const BROKER_NAME: &str = "isthmus";

/// The encoding of the broker's own messages. Every protocol converts it.
const ENCODING: EncodingId = EncodingId::AMQP_0_9_1;

/// The entries of a map message.
type Entries = Vec<(String, Typed)>;

fn entries<const N: usize>(entries: [(&str, Typed); N]) -> Entries {
    entries.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn text(text: &str) -> Typed {
    Typed::String(text.to_owned())
}

fn text_or_null(text: Option<&str>) -> Typed {
    text.map_or(Typed::Null, self::text)
}

/// A batch of transient map messages of the type `Advisory`.
pub(crate) struct MapMessages {
    batch: BatchBuilder,
    encodings: Encodings,
}

impl MapMessages {
    pub(crate) fn new(encodings: Encodings) -> MapMessages {
        MapMessages { batch: BatchBuilder::new(ENCODING), encodings }
    }

    fn add(&mut self, (exchange, key): (&str, &str), mut properties: Properties, body: Entries) {
        let body = Typed::Map(body);
        properties.headers.0.push((SHAPE.to_owned(), Value::String(shape::of(&body))));
        properties.subject = Some("Advisory".to_owned());
        properties.content_type = Some("application/json".to_owned());
        let head = self.encodings.get(ENCODING).and_then(|encoding| encoding.head_of(&properties));
        let address = self.batch.address(exchange, key);
        let (head, options) = (head.unwrap_or_default(), RecordOptions::default());
        self.batch.add(address, &head, &body.to_json(), options);
    }

    pub(crate) fn finish(self) -> isthmus_model::Batch {
        self.batch.finish()
    }
}
