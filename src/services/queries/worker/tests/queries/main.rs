//! Queries against a broker in memory. `tests/python/queries` compares results with DuckDB and Flink.

mod broker;
mod conversions;
mod exactness;
mod flink;
mod legacy_state;
mod over;
mod pipelines;
mod recovery;
mod refusals;
mod results;
mod syntax;
mod time;

use isthmus_query_protocol::JobKind;
use isthmus_sql::job::execute;

use self::broker::Broker;

/// The tables `a` and `b` on line 1 and 2, and `o` on line 3, which takes one text.
const TABLES: &str = "\
CREATE TABLE a (k INT, v BIGINT, s STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND) \
  WITH ('connector' = 'stream', 'stream' = 'a', 'scan.bounded.mode' = 'latest-offset');
CREATE TABLE b (k INT, v BIGINT, s STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND) \
  WITH ('connector' = 'stream', 'stream' = 'b', 'scan.bounded.mode' = 'latest-offset');
CREATE TABLE o (line STRING) WITH ('connector' = 'queue', 'queue' = 'o', 'format' = 'raw');
";

/// Runs a query to its end, again after each kill. Returns its results and rejected records, sorted.
fn finish(sql: &str, broker: &mut Broker) -> Vec<(Option<usize>, String)> {
    while !broker.is_finished {
        assert!(broker.jobs < 100, "the query makes no progress");
        if let Err(problem) = execute(sql, JobKind::Query, broker) {
            assert_eq!(problem.message, "killed");
        }
    }
    let mut results = broker.results.clone();
    results.sort();
    results
}
