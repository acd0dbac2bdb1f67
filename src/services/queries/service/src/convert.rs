//! Converts the workers' types to those of the management API.
//!
//! They are separate because plans and counts are stored, and an API change must not alter that.

use isthmus_api::queries::{
    QueryColumn, QueryConnector, QueryCounts, QueryEndpoint, QueryInput, QueryOutput, QueryProblem,
    QueryStall, QueryStart,
};
use isthmus_query_protocol::{
    Column, Counts, Endpoint, Format, Input, Output, Problem, Stall, Start,
};

pub(crate) fn counts(counts: Counts) -> QueryCounts {
    let Counts { read, written, late, unreadable, failed, missed } = counts;
    QueryCounts { read, written, late, unreadable, failed, missed }
}

pub(crate) fn problem(Problem { message, line, column }: Problem) -> QueryProblem {
    QueryProblem { message, line, column }
}

pub(crate) fn stall(Stall { table, partition, behind_ms, upstream_query }: Stall) -> QueryStall {
    QueryStall { table, partition, behind_ms, upstream_query }
}

pub(crate) fn input(Input { table, source, start }: Input) -> QueryInput {
    let start = match start {
        Start::Earliest => QueryStart::Earliest,
        Start::Latest => QueryStart::Latest,
        Start::Timestamp(ms) => QueryStart::Timestamp(ms),
    };
    QueryInput { table, source: endpoint(source), start }
}

pub(crate) fn output(Output { table, target, format, columns, .. }: Output) -> QueryOutput {
    let format = match format {
        Format::Json => "json",
        Format::Csv => "csv",
        Format::Raw => "raw",
    };
    let column = |Column { name, kind }| QueryColumn { name, kind };
    let columns = columns.into_iter().map(column).collect();
    QueryOutput { table, target: target.map(endpoint), format: format.to_owned(), columns }
}

fn endpoint(endpoint: Endpoint) -> QueryEndpoint {
    let (connector, name, routing_key) = match endpoint {
        Endpoint::Stream { name } => (QueryConnector::Stream, name, None),
        Endpoint::Topic { name } => (QueryConnector::Topic, name, None),
        Endpoint::Queue { name } => (QueryConnector::Queue, name, None),
        Endpoint::Firehose { name } => (QueryConnector::Firehose, name, None),
        Endpoint::Exchange { name, routing_key } => {
            (QueryConnector::Exchange, name, Some(routing_key))
        }
    };
    QueryEndpoint { connector, name, routing_key }
}
