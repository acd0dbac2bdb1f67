//! What a query reads and writes. The broker knows nothing else of its SQL.

use serde::{Deserialize, Serialize};

/// The tables that a query uses. The broker checks each against the owner's permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Plan {
    /// The tables that it reads.
    pub inputs: Vec<Input>,
    /// One for each `INSERT INTO` or `SELECT`.
    pub outputs: Vec<Output>,
    /// Whether it has windows or joins, whose contents a change of the SQL discards.
    pub is_stateful: bool,
    /// The same for SQL that differs only in comments and layout.
    pub fingerprint: Option<String>,
    /// The same also for other rows in `VALUES`, if the state has the same types, and for
    /// another `'over.state-ttl'`.
    pub state_fingerprint: Option<String>,
}

/// A table that is read.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Input {
    /// Its name, unique among the inputs.
    pub table: String,
    /// Anything but a queue.
    pub source: Endpoint,
    /// Where a query without a committed position starts. Topics and exchanges have no history.
    pub start: Start,
}

/// Where results go.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Output {
    /// The table's name; empty for a `SELECT`.
    pub table: String,
    /// `None` for a `SELECT`, which only checks and previews may have.
    pub target: Option<Endpoint>,
    /// Decides the messages' content type.
    pub format: Format,
    /// The columns of a result's body.
    pub columns: Vec<Column>,
    /// Whether a column sets the keys of its results; `None` in a plan that an earlier release stored.
    pub has_key: Option<bool>,
    /// The unbounded inputs that its statement reads; `None` stands for all inputs.
    pub inputs: Option<Vec<usize>>,
}

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Its SQL type.
    #[serde(rename = "type")]
    pub kind: String,
}

/// An object in the query's virtual host.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(tag = "connector", rename_all = "snake_case")]
pub enum Endpoint {
    /// A stream, or a super stream or Kinesis data stream. Keys are routing or partition keys.
    Stream {
        /// Its name.
        name: String,
    },
    /// An MQTT topic. Keys are topic names; a result's key replaces `name`.
    Topic {
        /// A topic name, or for reading a filter.
        name: String,
    },
    /// An exchange. Keys are routing keys; a result's key replaces `routing_key`.
    Exchange {
        /// Its name.
        name: String,
        /// For reading, the binding key.
        routing_key: String,
    },
    /// A queue, only for writing. A result's key is its message group.
    Queue {
        /// Its name.
        name: String,
    },
    /// A Firehose delivery stream that takes direct puts. Its records have no keys.
    Firehose {
        /// Its name.
        name: String,
    },
}

/// How rows are encoded: one in each message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// A JSON object.
    Json,
    /// A line of CSV.
    Csv,
    /// The body is the only column.
    Raw,
}

/// Where the reading of a stream starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Start {
    /// At the oldest record.
    Earliest,
    /// After the records that it had when the query was first opened.
    Latest,
    /// At the first record that arrived at or after this Unix time in milliseconds.
    Timestamp(u64),
}
