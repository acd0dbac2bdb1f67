//! Continuous SQL queries, their checks and previews, and SQL workers.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::{Value, json};

use crate::common::ErrorResponse;

/// Creates or replaces a query. Omitted settings of an existing query are kept.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({
    "sql": "CREATE TABLE orders (id INT, total DOUBLE) WITH ('connector' = 'stream', 'stream' = 'orders'); \
            CREATE TABLE large (id INT) WITH ('connector' = 'queue', 'queue' = 'large-orders'); \
            INSERT INTO large SELECT id FROM orders WHERE total > 1000"
}))]
pub struct PutQuery {
    /// CREATE TABLE and INSERT INTO statements; at most 64 KiB.
    pub sql: String,
    /// By default `sql.memory_limit`.
    pub memory_limit_bytes: Option<u64>,
    /// Do not run it.
    pub paused: Option<bool>,
    /// Whose permissions it has; only administrators may name another user.
    pub owner: Option<String>,
    /// Can only be `flink`, which is the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub semantics: Option<QuerySemantics>,
    /// Allow the change to discard open windows and joins, or the position in a source.
    #[serde(default)]
    pub discard_state: bool,
    /// Allow the change to discard unread messages and unwritten results.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discard_backlog: bool,
}

/// How SQL is evaluated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum QuerySemantics {
    /// Flink's result, or an error.
    #[default]
    Flink,
}

impl FromStr for QuerySemantics {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        if name == "flink" {
            return Ok(QuerySemantics::Flink);
        }
        Err(format!(
            "the semantics '{name}' are not supported: every query has Flink's semantics, so omit \
             this setting and check the query's results with a preview"
        ))
    }
}

impl<'de> Deserialize<'de> for QuerySemantics {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

/// The query was created, but cannot run yet.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryWarning {
    pub warning: String,
}

/// What a change of a query would discard, by the field that allows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QueryLosses {
    pub discard_state: Vec<String>,
    pub discard_backlog: Vec<String>,
}

/// The response to a change that needs a confirmation.
#[derive(Debug, Serialize)]
pub struct QueryConflictResponse {
    #[serde(flatten)]
    pub body: ErrorResponse,
    pub losses: QueryLosses,
}

impl fmt::Display for QueryLosses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let losses = [&self.discard_state[..], &self.discard_backlog[..]].concat().join(", and ");
        let fields = match (self.discard_state.is_empty(), self.discard_backlog.is_empty()) {
            (_, true) => "discard_state (--discard-state)",
            (true, _) => "discard_backlog (--discard-backlog)",
            _ => "discard_state and discard_backlog (--discard-state --discard-backlog)",
        };
        write!(f, "changing the query discards {losses}; save it with {fields} to allow that")
    }
}

/// SQL to check or preview.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({
    "sql": "CREATE TABLE orders (id INT, total DOUBLE) WITH ('connector' = 'stream', 'stream' = 'orders'); \
            SELECT id FROM orders WHERE total > 1000"
}))]
pub struct QuerySql {
    /// The statements of a query, which may end in a SELECT.
    pub sql: String,
    /// Can only be `flink`, which is the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub semantics: Option<QuerySemantics>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum QueryState {
    /// It has no worker yet, or is starting.
    Waiting,
    /// A worker runs it.
    Running,
    /// It is paused, has no owner, or was restored from a backup.
    Paused,
    /// It has failed and made no progress since. It is being retried.
    Failed,
    /// It has read its bounded inputs.
    Finished,
}

impl QueryState {
    pub fn name(self) -> &'static str {
        match self {
            QueryState::Waiting => "waiting",
            QueryState::Running => "running",
            QueryState::Paused => "paused",
            QueryState::Failed => "failed",
            QueryState::Finished => "finished",
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryStatus {
    pub vhost: String,
    pub name: String,
    pub sql: String,
    // A leader with release 0.5 can still answer `legacy`.
    #[serde(skip_deserializing)]
    pub semantics: QuerySemantics,
    /// Whose permissions it has.
    pub owner: Option<String>,
    /// Whether it is paused, for whatever reason.
    pub paused: bool,
    /// The limit in effect.
    pub memory_limit_bytes: u64,
    pub state: QueryState,
    /// Why it has failed, why there is no worker, or why an upgrade has paused it.
    pub error: Option<QueryProblem>,
    /// The name of its worker.
    pub worker: Option<String>,
    /// Jobs that have failed or lost their worker under this leader.
    pub restarts: u64,
    /// Records of all inputs that are not committed, and results that wait for room in a target.
    pub lag: u64,
    /// While it does not run: unread records that retention has removed, and that become `missed`.
    pub overtaken: u64,
    /// The watermark of the last commit.
    pub watermark_ms: Option<i64>,
    /// Set while one partition holds the watermark far behind the others.
    pub watermark_held_by: Option<QueryStall>,
    pub last_commit_ms: Option<u64>,
    /// The size of the stored state.
    pub state_bytes: u64,
    /// The memory of its process at the last commit.
    pub memory_bytes: u64,
    /// Since it was created.
    pub counts: QueryCounts,
    /// Since this node has led.
    #[serde(skip)]
    pub counts_of_term: QueryCounts,
    /// Empty until an imported query has started.
    pub inputs: Vec<QueryInputStatus>,
    pub outputs: Vec<QueryOutput>,
    /// Where its rejected records go.
    pub rejected_stream: String,
}

/// A partition that holds a watermark back.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryStall {
    pub table: String,
    /// The stream or shard, or the name of another source.
    pub partition: String,
    /// How far its event time is behind the newest one; null if it has had no record.
    pub behind_ms: Option<u64>,
    /// The query whose results it waits for.
    pub upstream_query: Option<String>,
}

impl fmt::Display for QueryStall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of table {}", self.partition, self.table)?;
        match (&self.upstream_query, self.behind_ms) {
            (Some(query), _) => write!(f, ", which waits for query {query}"),
            (None, Some(ms)) => write!(f, ", whose event time is {} s behind", ms / 1_000),
            (None, None) => f.write_str(", which has had no record"),
        }
    }
}

/// Numbers of records.
#[derive(Clone, Debug, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct QueryCounts {
    /// Read from the inputs.
    pub read: u64,
    /// Written to the outputs.
    pub written: u64,
    /// Rejected, because they came after their window had closed.
    pub late: u64,
    /// Rejected, because they do not fit their table.
    pub unreadable: u64,
    /// Rejected, because an expression failed on them or the result cannot be written.
    pub failed: u64,
    /// Removed by retention before they were read.
    pub missed: u64,
}

impl QueryCounts {
    /// Each count with its label.
    pub fn by_result(self) -> [(&'static str, u64); 6] {
        [
            ("read", self.read),
            ("written", self.written),
            ("late", self.late),
            ("unreadable", self.unreadable),
            ("failed", self.failed),
            ("missed", self.missed),
        ]
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QueryProblem {
    pub message: String,
    /// The line in the SQL, from 1.
    pub line: Option<u64>,
    /// The character in that line, from 1.
    pub column: Option<u64>,
}

impl fmt::Display for QueryProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let (Some(line), Some(column)) = (self.line, self.column) {
            write!(f, "line {line}, column {column}: ")?;
        }
        f.write_str(&self.message)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryInput {
    pub table: String,
    pub source: QueryEndpoint,
    pub start: QueryStart,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryInputStatus {
    #[serde(flatten)]
    pub input: QueryInput,
    /// Records that are not committed; null if the source is missing.
    pub lag: Option<u64>,
}

/// Where a query without a committed position starts reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum QueryStart {
    Earliest,
    Latest,
    /// In Unix milliseconds.
    Timestamp(u64),
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryOutput {
    /// Empty for a SELECT.
    pub table: String,
    /// Null for a SELECT.
    pub target: Option<QueryEndpoint>,
    /// `json`, `csv` or `raw`.
    pub format: String,
    pub columns: Vec<QueryColumn>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryColumn {
    pub name: String,
    /// Its SQL type.
    #[serde(rename = "type")]
    pub kind: String,
}

/// An object in the query's virtual host.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryEndpoint {
    pub connector: QueryConnector,
    pub name: String,
    /// Only for an exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing_key: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum QueryConnector {
    Stream,
    Topic,
    Exchange,
    Queue,
    Firehose,
}

/// What valid SQL reads and writes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryCheck {
    pub inputs: Vec<QueryInput>,
    pub outputs: Vec<QueryOutput>,
    /// Whether it has windows or joins.
    pub is_stateful: bool,
    /// Set if a table is missing, the user may not use it, or the SQL reads its own results.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryPreview {
    pub id: String,
    pub outputs: Vec<QueryOutput>,
}

/// The latest rows of a preview.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryPreviewPage<Row = Value> {
    /// `running`, `finished` or `failed`.
    pub state: QueryState,
    pub error: Option<QueryProblem>,
    pub counts: QueryCounts,
    pub rows: Vec<QueryPreviewRow<Row>>,
    /// The value of `after` for the next request.
    pub next: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryPreviewRow<Row = Value> {
    /// The index of its output; null for a rejected record.
    pub output: Option<usize>,
    pub row: Row,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryWorker {
    /// The name that it has chosen.
    pub name: String,
    /// Who it has logged in as; null for the local worker.
    pub user: Option<String>,
    /// Whether the broker has started it.
    pub is_local: bool,
    /// The queries that it has.
    pub queries: usize,
    /// The most that it takes.
    pub queries_max: u32,
    /// When it last polled, as Unix time.
    pub last_seen_ms: u64,
}
