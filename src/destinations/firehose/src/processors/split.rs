//! The processors that unpack records. They work on demand, because a small record can unpack into
//! a thousand times its size.

use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use isthmus_outbound::aws::kpl;
use serde::Deserialize;

use super::{Batch, Item, Processors, Stage, SubRecords};
use crate::error_records::{ErrorRecord, PROCESSING_FAILED, Reason};
use crate::plan::Origin;
use crate::{Plan, json};

/// The most that a function could be given.
const DECOMPRESSED_BYTES_MAX: usize = 6 << 20;

/// AWS's limit.
const SUB_RECORDS_MAX: usize = 500;

/// Unpacks the records of a plan, in their order.
pub(crate) struct Splitter {
    plan: Arc<Plan>,
    processors: Arc<Processors>,
    /// The index of the plan's next record.
    next: usize,
    /// The partition keys and the data that remain of the current record.
    pending: std::vec::IntoIter<(Bytes, Bytes)>,
    /// The origin of the next item.
    origin: Origin,
    /// How many more records have come out than have gone in.
    pub(crate) added: u64,
}

impl Splitter {
    pub(crate) fn new(plan: &Arc<Plan>, processors: &Arc<Processors>) -> Splitter {
        let (plan, processors) = (Arc::clone(plan), Arc::clone(processors));
        Splitter {
            plan,
            processors,
            next: 0,
            pending: Vec::new().into_iter(),
            origin: Origin::default(),
            added: 0,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.pending.len() == 0 && self.next == self.plan.records.len()
    }

    /// Unpacks records until the result has at least `weight`.
    pub(crate) fn take(&mut self, weight: usize) -> Batch {
        let mut batch = Batch::default();
        while batch.weight < weight
            && let Some((partition_key, data)) = self.next_user_record()
        {
            let keys = self.plan.queued_at(self.origin).map(|queued| queued.keys.clone());
            let keys = keys.unwrap_or_default();
            match self.processors.unpack(&data, self.plan.stage_at(self.origin)) {
                Ok(parts) if parts.is_empty() => batch.dropped += 1,
                Ok(parts) => {
                    self.added += parts.len() as u64 - 1;
                    for data in parts {
                        let (origin, partition_key) = (self.next_origin(), partition_key.clone());
                        batch.push(Item { origin, partition_key, data, keys: keys.clone() });
                    }
                }
                Err(reason) => {
                    let item = Item { origin: self.next_origin(), partition_key, data, keys };
                    batch.push_error(ErrorRecord::of(&item, reason));
                }
            }
        }
        batch
    }

    fn next_origin(&mut self) -> Origin {
        let next = Origin { subsequence: self.origin.subsequence + 1, ..self.origin };
        std::mem::replace(&mut self.origin, next)
    }

    /// As at AWS, only records from a Kinesis stream can be aggregates of the KPL.
    fn next_user_record(&mut self) -> Option<(Bytes, Bytes)> {
        if let Some(pending) = self.pending.next() {
            return Some(pending);
        }
        let record = self.plan.records.get(self.next)?;
        self.next += 1;
        let (shard, offset, arrived_ms) = (record.shard, record.offset, record.arrived_ms);
        self.origin = Origin { shard, offset, subsequence: 0, arrived_ms };
        let source = self.plan.source.as_ref().filter(|_| self.plan.queued.is_empty());
        if let Some(all) = source.and_then(|_| kpl::deaggregate(&record.data)) {
            self.added += all.len() as u64 - 1;
            let all = all.into_iter().map(|record| (record.partition_key, record.data));
            self.pending = Vec::from_iter(all).into_iter();
            return self.pending.next();
        }
        Some((record.partition_key.clone().into(), record.data.clone()))
    }
}

impl Processors {
    /// The records within `data`; none if it is dropped.
    fn unpack(&self, data: &Bytes, done: Stage) -> Result<Vec<Bytes>, Arc<Reason>> {
        let mut data = data.clone();
        let failed = |why| Reason::of_record("decompression-failed", "Decompression.Failed", why);
        if self.decompresses && done < Stage::Decompressed {
            data = decompress(&data).map_err(failed)?;
        }
        if self.extracts_log_messages && done < Stage::Extracted {
            data = log_messages(&data).map_err(failed)?;
            if data.is_empty() {
                return Ok(Vec::new());
            }
        }
        let sub_records = self.sub_records.as_ref().filter(|_| done < Stage::Deaggregated);
        let Some(sub_records) = sub_records else { return Ok(vec![data]) };
        sub_records
            .split(&data)
            .map_err(|why| Reason::of_record(PROCESSING_FAILED, "RecordDeAggregation.Failed", why))
    }
}

fn decompress(data: &[u8]) -> Result<Bytes, String> {
    let mut plain = Vec::new();
    let read =
        MultiGzDecoder::new(data).take(DECOMPRESSED_BYTES_MAX as u64 + 1).read_to_end(&mut plain);
    match read {
        Ok(..=DECOMPRESSED_BYTES_MAX) => Ok(plain.into_boxed_slice().into()),
        Ok(_) => Err(format!("the decompressed record exceeds {DECOMPRESSED_BYTES_MAX} bytes")),
        Err(error) => Err(format!("the record is not valid GZIP: {error}")),
    }
}

/// The messages in a record of a CloudWatch Logs subscription, one in each line.
fn log_messages(data: &[u8]) -> Result<Bytes, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Logs {
        message_type: String,
        log_events: Vec<Event>,
    }
    #[derive(Deserialize)]
    struct Event {
        message: String,
    }
    let logs: Logs = serde_json::from_slice(data)
        .map_err(|_| "the record is not from a CloudWatch Logs subscription")?;
    let mut lines = String::new();
    for Event { message } in logs.log_events.iter().filter(|_| logs.message_type == "DATA_MESSAGE")
    {
        lines.push_str(message);
        if !message.ends_with('\n') {
            lines.push('\n');
        }
    }
    Ok(lines.into_bytes().into_boxed_slice().into())
}

impl SubRecords {
    /// The parts are copied: a slice would keep all of `data` in memory, but count as less.
    fn split(&self, data: &[u8]) -> Result<Vec<Bytes>, String> {
        let parts: Vec<&[u8]> = match self {
            SubRecords::Json => {
                let objects = json::objects(data).take(SUB_RECORDS_MAX + 1);
                objects.map(|object| Ok(object?.get().as_bytes())).collect::<Result<_, String>>()?
            }
            SubRecords::Delimited(delimiter) => {
                let mut rest = Some(data);
                let parts = std::iter::from_fn(|| {
                    let data = rest.take()?;
                    let end = data.windows(delimiter.len()).position(|it| it == delimiter);
                    rest = end.map(|end| &data[end + delimiter.len()..]);
                    Some(&data[..end.unwrap_or(data.len())])
                });
                parts.filter(|part| !part.is_empty()).take(SUB_RECORDS_MAX + 1).collect()
            }
        };
        if parts.len() > SUB_RECORDS_MAX {
            return Err(format!("the record has more than {SUB_RECORDS_MAX} sub-records"));
        }
        Ok(parts.into_iter().map(Bytes::copy_from_slice).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Record;
    use crate::compression::Compression;

    fn gzip(data: &[u8]) -> Vec<u8> {
        Compression::Gzip.compress("", [data].into_iter())
    }

    fn splitter(processors: Processors, records: Vec<Vec<u8>>) -> Splitter {
        let record = |(data, offset): (Vec<u8>, u64)| Record {
            offset,
            data: data.into(),
            ..Record::default()
        };
        let plan =
            Plan { records: records.into_iter().zip(0..).map(record).collect(), ..Plan::default() };
        Splitter::new(&Arc::new(plan), &Arc::new(processors))
    }

    fn texts(batch: &Batch) -> Vec<String> {
        let text = |Item { origin, data, .. }: &Item| {
            format!("{}.{} {}", origin.offset, origin.subsequence, String::from_utf8_lossy(data))
        };
        batch.items.iter().map(text).collect()
    }

    #[test]
    fn sub_records_are_numbered_within_their_record() {
        let json = Processors { sub_records: Some(SubRecords::Json), ..Processors::default() };
        let records = [r#"{"a":"}"}{"b":2}"#, "[1]", &"{}".repeat(501), " {}\n"];
        let batch = splitter(json, records.map(Vec::from).into()).take(usize::MAX);
        assert_eq!(texts(&batch), [r#"0.0 {"a":"}"}"#, r#"0.1 {"b":2}"#, "3.0 {}"]);
        assert_eq!(Vec::from_iter(batch.errors.iter().map(|error| error.origin.offset)), [1, 2]);

        let sub_records = Some(SubRecords::Delimited(b"##".into()));
        let mut delimited =
            splitter(Processors { sub_records, ..Processors::default() }, vec![b"a####b#".into()]);
        assert_eq!(texts(&delimited.take(usize::MAX)), ["0.0 a", "0.1 b#"]);
    }

    #[test]
    fn log_messages_become_lines_and_control_messages_are_dropped() {
        let logs = |kind: &str| {
            let events = r#"[{"id":"1","message":"a"},{"message":"b\n"}]"#;
            gzip(format!(r#"{{"messageType":"{kind}","logEvents":{events}}}"#).as_bytes())
        };
        let processors =
            Processors { decompresses: true, extracts_log_messages: true, ..Processors::default() };
        let records = vec![logs("CONTROL_MESSAGE"), logs("DATA_MESSAGE"), b"plain".into()];
        let batch = splitter(processors, records).take(usize::MAX);
        assert_eq!(
            (texts(&batch), batch.dropped, batch.errors.len()),
            (vec!["1.0 a\nb\n".into()], 1, 1)
        );
    }

    #[test]
    fn decompression_is_bounded() {
        let mebibyte = gzip(&vec![0; 1 << 20]);
        let records = vec![mebibyte.repeat(7), mebibyte.clone(), mebibyte];
        let mut splitter =
            splitter(Processors { decompresses: true, ..Processors::default() }, records);
        let batch = splitter.take(1 << 20);
        assert!(batch.errors[0].reason.message.contains("exceeds"));
        assert!(batch.items.len() == 1 && !splitter.is_done());
    }
}
