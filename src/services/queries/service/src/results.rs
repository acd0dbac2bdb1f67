//! The results of a commit, and what becomes of those that a target refuses.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::{Batch, Destination, Overflow, PublishException, PublishRefusal, Table};
use isthmus_query_protocol::frame::{self, Record};
use isthmus_query_protocol::{Commit, PART_BYTES_MAX, RECORD_BYTES_MAX, RESULTS_MAX};

use crate::Error;
use crate::targets::Writer;

/// A result with its number in the commit.
pub(crate) type Numbered<'a> = (usize, Record<'a>);

/// Why results can never be written, by their numbers.
pub(crate) type Unwritable = BTreeMap<usize, String>;

/// A batch, and the numbers of its results.
pub(crate) type Written = (Arc<Batch>, Vec<usize>);

/// The tail of a commit.
pub(crate) struct Tail<'a> {
    /// The records of each output; `None` has the rejected ones.
    pub(crate) results: BTreeMap<Option<usize>, Vec<Numbered<'a>>>,
    /// The last part of the state.
    pub(crate) part: &'a [u8],
}

impl<'a> Tail<'a> {
    /// Takes it apart, for a plan with so many `outputs`.
    pub(crate) fn read(commit: &Commit, mut tail: &'a [u8], outputs: usize) -> Result<Self, Error> {
        let (mut results, mut count) = (BTreeMap::<_, Vec<_>>::new(), 0);
        for section in &commit.sections {
            let split = tail.split_at_checked(section.bytes);
            let split = split.filter(|_| section.output.is_none_or(|output| output < outputs));
            let Some((mut records, rest)) = split else {
                return Err(Error::invalid("a section is beyond the tail, or has no output"));
            };
            while !records.is_empty() {
                let record = Record::read(&mut records)?;
                count += 1;
                // A rejected record wraps a body of that size in JSON.
                let is_too_large = section.output.is_some() && record.body.len() > RECORD_BYTES_MAX;
                if count > RESULTS_MAX || is_too_large {
                    return Err(Error::invalid("a commit has too many results, or one too large"));
                }
                results.entry(section.output).or_default().push((count - 1, record));
            }
            tail = rest;
        }
        check_part(tail)?;
        Ok(Tail { results, part: tail })
    }
}

pub(crate) fn check_part(part: &[u8]) -> Result<(), Error> {
    match part.len() > PART_BYTES_MAX {
        true => Err(Error::invalid("a part of the state is too large")),
        false => Ok(()),
    }
}

/// Parses the frame of a commit, for the fuzzer.
#[doc(hidden)]
pub fn fuzz_commit(bytes: &[u8]) {
    if let Ok((commit, tail)) = frame::decode::<Commit>(bytes)
        && let Ok(Tail { results, part }) = Tail::read(&commit, tail, 2)
    {
        let records = results.values().flatten().map(|(_, it)| 16 + it.key.len() + it.body.len());
        assert_eq!(records.sum::<usize>() + part.len(), tail.len());
    }
}

/// The number of a refused result.
pub(crate) fn number_of(refused: &PublishException, written: &[Written]) -> Option<usize> {
    let (_, numbers) = written.iter().find(|(batch, _)| Arc::ptr_eq(batch, &refused.batch))?;
    numbers.get(refused.record as usize).copied()
}

fn address(refused: &PublishException) -> (&str, &str) {
    let record = &refused.batch.records[refused.record as usize];
    (refused.batch.exchange(record), refused.batch.routing_key(record))
}

impl Writer<'_> {
    /// Those of the refused results that no waiting would help.
    pub(crate) async fn unwritable(
        &mut self,
        refused: &[PublishException],
        written: &[Written],
    ) -> Result<Unwritable, Error> {
        // Results for other addresses are looked at when they come first.
        let full = refused.iter().find(|it| it.refusal == PublishRefusal::Full).map(address);
        let smallest = match full {
            Some(address) => self.smallest_queue(address).await?,
            None => None,
        };
        let why = |one: &PublishException| match (one.refusal, &smallest) {
            (PublishRefusal::TooLarge, _) => Some(explain(one, true).to_string()),
            (PublishRefusal::Full, Some((bytes, queue)))
                if full == Some(address(one)) && one.batch.body_bytes(one.record, 1) > *bytes =>
            {
                Some(format!("the result exceeds the max-length-bytes of queue '{queue}'"))
            }
            _ => None,
        };
        Ok(refused.iter().filter_map(|one| number_of(one, written).zip(why(one))).collect())
    }

    /// The lowest size limit among the queues at an address that refuse messages, and its queue.
    async fn smallest_queue(
        &mut self,
        (exchange, key): (&str, &str),
    ) -> Result<Option<(u64, Arc<str>)>, Error> {
        let topology = self.term.topology().await?;
        let steps = topology.explain(&self.key.vhost, exchange, key, &mut Table::default);
        let mut limits = Vec::new();
        for step in steps.unwrap_or_default() {
            for binding in step.bindings {
                if let Destination::Queue(name) = binding.destination
                    && let Ok(queue) = self.client.describe_queue(&name).await
                    && queue.options.overflow != Overflow::DropHead
                    // Operators block a queue for a while with a limit of 0.
                    && let Some(bytes @ 1..) = queue.options.bytes_max
                {
                    limits.push((bytes, name));
                }
            }
        }
        Ok(limits.into_iter().min())
    }
}

/// Why the broker has refused a result. A full queue only holds the query back.
pub(crate) fn explain(refused: &PublishException, is_undone: bool) -> Error {
    let (exchange, key) = address(refused);
    let target = match exchange {
        "" => format!("queue '{key}'"),
        _ => format!("a queue that exchange '{exchange}' routes '{key}' to"),
    };
    Error::invalid(match refused.refusal {
        PublishRefusal::Full if is_undone => {
            return Error::Busy(format!("{target} is full; the query waits until it has room"));
        }
        PublishRefusal::Full | PublishRefusal::Duplicate | PublishRefusal::Unroutable => {
            "a target was deleted during a commit".to_owned()
        }
        PublishRefusal::TooLarge => {
            format!("the result exceeds the MaximumMessageSize of {target}")
        }
        PublishRefusal::NoExchange => format!("there is no exchange '{exchange}'"),
        PublishRefusal::InternalExchange | PublishRefusal::Forbidden => {
            format!("exchange '{exchange}' is internal and takes no results")
        }
    })
}
