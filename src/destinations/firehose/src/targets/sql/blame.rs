//! What an error of PostgreSQL's `COPY` says about its cause.

use tokio_postgres::Error;

use crate::isolation::Blame;

/// SQLSTATEs for connections, transactions, resources, locks, shutdowns, I/O, corruption and an
/// exhausted sequence.
const OF_SERVER: [&str; 11] =
    ["08", "25", "28", "40", "53", "55P03", "57", "58", "XX001", "XX002", "2200H"];

/// Invalid values, violated constraints, exceeded limits, and exceptions that triggers raise.
const OF_DATA: [&str; 5] = ["22", "23", "54", "P0001", "P0004"];

/// Extensions and triggers use any SQLSTATE, so the lists only spare the comparison with other rows.
pub(super) fn of(error: &Error) -> Blame {
    let Some(state) = error.code() else { return Blame::Destination };
    let is_in = |list: &[&str]| list.iter().any(|class| state.code().starts_with(class));
    // A column is named while its type reads the value.
    let names_column = place(error).count() > 2 && state.code() != "42501";
    match () {
        () if is_in(&OF_SERVER) => Blame::Destination,
        () if is_in(&OF_DATA) || names_column => Blame::Records,
        () => Blame::Unknown,
    }
}

/// The line of the input that the error names, from 1.
pub(super) fn line(error: &Error) -> Option<usize> {
    place(error).nth(1)?.split(' ').find_map(|word| word.parse().ok())
}

/// The parts of `COPY orders, line 7, column total`, whose words depend on the server's language.
fn place(error: &Error) -> impl Iterator<Item = &str> {
    let context = error.as_db_error().and_then(|error| error.where_()).unwrap_or_default();
    let line = context.lines().find(|line| line.starts_with("COPY ")).unwrap_or_default();
    line.split(':').next().unwrap_or_default().split(", ")
}
