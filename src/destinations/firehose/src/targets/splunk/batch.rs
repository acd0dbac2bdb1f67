//! Sends a batch around its bad events.
//!
//! Splunk indexes a request up to the first bad event, and gives its number. Depending on the error,
//! that counts from 0 or from 1, so a record is set aside only if it also fails alone.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::{Answer, BadEvent, Splunk, index};
use crate::compression::Compression;
use crate::delivery::Delivery;
use crate::error_records::{ErrorRecord, Reason};
use crate::processors::{Item, delimited};

const ERROR_TYPE: &str = "splunk-failed";

/// Fails when the retries have ended.
type Retried<T> = Result<T, Arc<Reason>>;

pub(super) async fn deliver(
    delivery: &mut Delivery<'_>,
    splunk: &Splunk,
    items: &[Item],
) -> Vec<ErrorRecord> {
    let is_settled = vec![false; items.len()];
    let mut batch = Batch { delivery, splunk, items, is_settled, errors: Vec::new() };
    if let Err(reason) = batch.run().await {
        let left = items.iter().zip(batch.is_settled).filter(|(_, is_settled)| !is_settled);
        batch.errors.extend(ErrorRecord::all(left.map(|(item, _)| item), &reason));
    }
    batch.errors
}

struct Batch<'b, 'd> {
    delivery: &'b mut Delivery<'d>,
    splunk: &'b Splunk,
    items: &'b [Item],
    /// Whether each record is counted as delivered, or is in `errors`.
    is_settled: Vec<bool>,
    errors: Vec<ErrorRecord>,
}

impl Batch<'_, '_> {
    /// The window follows the distance between bad events, so little is sent in vain.
    async fn run(&mut self) -> Retried<()> {
        let (mut start, mut window) = (0, self.items.len());
        while start < self.items.len() {
            let range = start..self.items.len().min(start + window);
            let end = match self.send(range.clone()).await? {
                Answer::TooLarge(_) if range.len() > 1 => {
                    window = range.len() / 2;
                    continue;
                }
                Answer::BadEvent(bad) if range.len() > 1 => self.isolate(range, &bad).await?,
                _ => range.end,
            };
            (start, window) = (end, 2 * (end - start));
        }
        Ok(())
    }

    /// Settles the records of a refused request up to the bad one. Returns where to continue.
    async fn isolate(&mut self, range: Range<usize>, bad: &BadEvent) -> Retried<usize> {
        let [named, previous] = [bad.number, bad.number.and_then(|it| it.checked_sub(1))]
            .map(|number| Some(range.start + record_of(&self.items[range.clone()], number?)?));
        let (mut first_bad, mut counts_from_zero) = (None, false);
        if let Some(at) = named
            && let Answer::BadEvent(alone) = self.send(at..at + 1).await?
        {
            first_bad = Some(at);
            counts_from_zero = alone.code == bad.code && alone.number == Some(0);
        }
        if let Some(at) = previous.filter(|_| previous != named && !counts_from_zero) {
            let is_bad = matches!(self.send(at..at + 1).await?, Answer::BadEvent(_));
            first_bad = (is_bad || first_bad.is_some()).then_some(at);
        }
        if let Some(at) = first_bad {
            self.count(range.start..at);
            return Ok(named.unwrap_or(at) + 1);
        }
        // It is unknown what was indexed. Halving would repeat the same events many times.
        for at in range.clone() {
            if !self.is_settled[at] {
                self.send(at..at + 1).await?;
            }
        }
        Ok(range.end)
    }

    /// Retries until Splunk answers. That settles indexed records, and one that fails alone.
    async fn send(&mut self, range: Range<usize>) -> Retried<Answer> {
        let items = &self.items[range.clone()];
        let delimiter = &self.delivery.settings.processors.delimiter;
        let body = Bytes::from(Compression::None.compress("", delimited(items, delimiter)));
        let answer = loop {
            match index(self.delivery, self.splunk, &body, items.len()).await {
                Ok(answer) => break answer,
                Err(problem) => self.delivery.retries.failed(ERROR_TYPE, problem).await?,
            }
        };
        let attempts = self.delivery.retries.attempts() + 1;
        self.delivery.retries.succeeded();
        match (&answer, items) {
            (Answer::Indexed, _) => self.count(range),
            (Answer::TooLarge(problem) | Answer::BadEvent(BadEvent { problem, .. }), [item]) => {
                let reason = problem.clone().into_reason(ERROR_TYPE, attempts);
                self.errors.push(ErrorRecord::of(item, reason));
                self.is_settled[range.start] = true;
            }
            _ => {}
        }
        Ok(answer)
    }

    fn count(&mut self, range: Range<usize>) {
        if !range.is_empty() {
            self.delivery.count(&self.items[range.clone()]);
            self.is_settled[range].fill(true);
        }
    }
}

/// The record with the event of this `number`, or an earlier one whose events cannot be counted.
fn record_of(items: &[Item], number: usize) -> Option<usize> {
    let mut events = 0;
    items.iter().position(|item| {
        serde_json::Deserializer::from_slice(&item.data).into_iter::<&RawValue>().any(|value| {
            let Ok(value) = value else { return true };
            events += serde_json::from_str(value.get()).map_or(1, |all: Vec<IgnoredAny>| all.len());
            events > number
        })
    })
}
