//! The outputs of a query: the permissions that they need, and the messages that results become.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_broker::{Access, Client, Denied, decide};
use isthmus_model::internal::firehose_buffer;
use isthmus_model::mqtt::Reserved;
use isthmus_model::shards::{ShardRoutes, hash_key};
use isthmus_model::{
    Action, Batch, BatchBuilder, CommandError, EncodingId, Properties, PublishException,
    PublishRefusal, RecordAddress, RecordFlags, Resource, SettingKey, SettingKind, TopologyChange,
};
use isthmus_query_protocol::frame::{self, Record};
use isthmus_query_protocol::{
    Commit, Counts, Endpoint, Format, Output, PART_BYTES_MAX, RECORD_BYTES_MAX, RESULTS_MAX,
};
use serde_json::json;

use crate::sources::{check_name, find_exchange, find_streams};
use crate::store::addressed_to;
use crate::stored::Key;
use crate::term::Term;
use crate::{Error, buffers};

const KEY_BYTES_MAX: usize = u16::MAX as usize;

/// The tail of a commit.
pub(crate) struct Tail<'a> {
    /// The records of each output; `None` has the rejected ones.
    pub(crate) results: BTreeMap<Option<usize>, Vec<Record<'a>>>,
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
                results.entry(section.output).or_default().push(record);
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
        let records = results.values().flatten().map(|it| 16 + it.key.len() + it.body.len());
        assert_eq!(records.sum::<usize>() + part.len(), tail.len());
    }
}

/// An output, as it is now.
enum Target {
    Stream(Arc<str>),
    SuperStream(Arc<str>, Arc<ShardRoutes>),
    /// Results without a key get `key`. Those of a topic have topic names as keys.
    Exchange {
        name: Arc<str>,
        key: String,
        is_topic: bool,
    },
    Queue(Arc<str>),
    /// The stream that buffers a delivery stream's direct puts.
    Firehose(Arc<str>),
}

/// Finds the targets of a query and writes to them, with the permissions of its owner.
pub(crate) struct Writer<'a> {
    pub(crate) term: &'a Term,
    pub(crate) client: &'a Client,
    pub(crate) key: &'a Key,
    pub(crate) access: &'a mut dyn Access,
}

fn is_topic_name(topic: &str) -> bool {
    !topic.is_empty() && Reserved::of_topic(topic).is_none() && !topic.contains(['+', '#', '\0'])
}

impl Writer<'_> {
    async fn permit(
        &mut self,
        check: impl Fn(&mut dyn Access) -> Result<(), Denied>,
    ) -> Result<(), Error> {
        Ok(decide(self.access, check).await?)
    }

    async fn permit_queue(&mut self, action: Action, name: &str) -> Result<(), Error> {
        check_name(name)?;
        self.permit(|access| access.check(action, Resource::Queue(name))).await
    }

    /// Checks that all targets exist and may be written to, and that the stream of rejected records
    /// may be created if it is missing.
    pub(crate) async fn check(&mut self, outputs: &[Output]) -> Result<(), Error> {
        if outputs.iter().any(|output| output.target.is_none()) {
            return Err(Error::invalid("a query must use INSERT INTO; only previews can SELECT"));
        }
        self.check_targets(outputs.iter().collect()).await?;
        let rejected = self.key.rejected_stream();
        let mut permitted = self.permit_queue(Action::Write, &rejected).await;
        if permitted.is_ok() && self.client.describe_stream(&rejected).await.is_err() {
            permitted = self.permit_queue(Action::Configure, &rejected).await;
        }
        permitted.map_err(of_rejected)
    }

    /// Checks that these targets exist and may be written to.
    pub(crate) async fn check_targets(&mut self, outputs: Vec<&Output>) -> Result<(), Error> {
        for output in outputs {
            self.find(output).await.map_err(|error| error.of_table(&output.table))?;
        }
        Ok(())
    }

    async fn find(&mut self, output: &Output) -> Result<Target, Error> {
        let endpoint = output.target.as_ref().ok_or_else(|| Error::invalid("it has no target"))?;
        let (name, key, is_topic) = match endpoint {
            Endpoint::Stream { name } => return self.find_stream(name.as_str().into()).await,
            Endpoint::Firehose { name } => return self.find_delivery_stream(name).await,
            Endpoint::Queue { name } => {
                self.permit_queue(Action::Write, name).await?;
                self.permit(|access| access.check_direct_send(name)).await?;
                let name: Arc<str> = name.as_str().into();
                let look_up = TopologyChange::LookUpQueue { name: Arc::clone(&name) };
                return buffers::change(self.client, look_up).await.map(|()| Target::Queue(name));
            }
            Endpoint::Topic { name } if !name.is_empty() && !is_topic_name(name) => {
                return Err(Error::invalid(format!(
                    "'{name}' must be an MQTT topic without wildcards or a reserved prefix such as $SYS"
                )));
            }
            Endpoint::Topic { name } => {
                (Arc::clone(&self.term.shared.config.topic_exchange), name.clone(), true)
            }
            Endpoint::Exchange { name, routing_key } => {
                (name.as_str().into(), routing_key.clone(), false)
            }
        };
        self.permit(|access| access.check(Action::Write, Resource::Exchange(&name))).await?;
        find_exchange(self.client, &name).await?;
        Ok(Target::Exchange { name, key, is_topic })
    }

    async fn find_stream(&mut self, name: Arc<str>) -> Result<Target, Error> {
        check_name(&name)?;
        let (streams, shards) =
            find_streams(self.term, self.client, &self.key.vhost, &name).await?;
        if let Some(shards) = shards {
            self.permit(|access| access.check(Action::Write, Resource::Exchange(&name))).await?;
            return Ok(Target::SuperStream(name, shards));
        }
        self.permit_queue(Action::Write, &name).await?;
        if streams.iter().any(|stream| stream.held.end.is_some()) {
            return Err(Error::invalid(format!(
                "'{name}' is a closed shard; use its super stream"
            )));
        }
        Ok(Target::Stream(name))
    }

    async fn find_delivery_stream(&mut self, name: &str) -> Result<Target, Error> {
        self.permit_queue(Action::Write, name).await?;
        let vhost = &self.key.vhost;
        let setting = SettingKey::of_vhost(SettingKind::DeliveryStream, vhost, name);
        if self.term.settings().get(&setting).is_none() {
            return Err(Error::invalid(format!(
                "there is no delivery stream '{name}' in vhost '{vhost}'; create it first"
            )));
        }
        let stream = firehose_buffer(name);
        match find_streams(self.term, self.client, vhost, &stream).await {
            Err(Error::Broker(CommandError::NotFound(_))) => Err(Error::invalid(format!(
                "delivery stream '{name}' takes no direct puts; write to its source stream"
            ))),
            found => found.map(|_| Target::Firehose(stream)),
        }
    }

    /// The batches of a commit. Results with an invalid key are rejected, and counted so.
    pub(crate) async fn batches(
        &mut self,
        outputs: &[Output],
        tail: &Tail<'_>,
        counts: &mut Counts,
    ) -> Result<Vec<Arc<Batch>>, Error> {
        let (mut batches, mut invalid) = (Vec::new(), Vec::new());
        for (index, records) in &tail.results {
            let Some(output) = index.and_then(|index| outputs.get(index)) else { continue };
            let written = async {
                let target = self.find(output).await?;
                self.write(&target, output.format, records, &mut invalid).await
            };
            batches.extend(written.await.map_err(|error| error.of_table(&output.table))?);
        }
        counts.written = counts.written.saturating_sub(invalid.len() as u64);
        counts.failed = counts.failed.saturating_add(invalid.len() as u64);
        let own = invalid.iter().map(|it| Record { time_ms: 0, key: "", body: it.as_bytes() });
        let rejected = tail.results.get(&None).into_iter().flatten().copied();
        let rejected: Vec<_> = rejected.chain(own).collect();
        if !rejected.is_empty() {
            let target = self.find_stream(self.key.rejected_stream()).await.map_err(of_rejected)?;
            batches.extend(self.write(&target, Format::Json, &rejected, &mut Vec::new()).await?);
        }
        Ok(batches)
    }

    fn head(&self, format: Format, group: Option<&str>) -> Vec<u8> {
        let content_type = match format {
            Format::Json => "application/json",
            Format::Csv => "text/csv",
            Format::Raw => "application/octet-stream",
        };
        let properties = Properties {
            durable: true,
            content_type: Some(content_type.to_owned()),
            group_id: group.map(str::to_owned),
            ..Properties::default()
        };
        let encoding = self.term.shared.broker.encodings().get(EncodingId::AMQP_0_9_1);
        encoding.and_then(|encoding| encoding.head_of(&properties)).unwrap_or_default()
    }

    async fn write(
        &mut self,
        target: &Target,
        format: Format,
        records: &[Record<'_>],
        invalid: &mut Vec<String>,
    ) -> Result<Vec<Arc<Batch>>, Error> {
        let (head, durable) = (self.head(format, None), RecordFlags::DURABLE);
        let encoding = match target {
            Target::Firehose(_) => EncodingId::KINESIS,
            _ => EncodingId::AMQP_0_9_1,
        };
        // By the stream that they are for; `None` has those that are routed.
        let mut batches = BTreeMap::<Option<&Arc<str>>, BatchBuilder>::new();
        let (query, mut last) = (&*self.key.name, None);
        for record in records {
            let default = match target {
                Target::Stream(name) => name,
                Target::Exchange { key, .. } => key.as_str(),
                Target::SuperStream(..) => query,
                Target::Queue(name) if name.ends_with(".fifo") => query,
                Target::Queue(_) | Target::Firehose(_) => "",
            };
            let key = if record.key.is_empty() { default } else { record.key };
            let is_topic = matches!(target, Target::Exchange { is_topic: true, .. });
            if key.len() > KEY_BYTES_MAX || (is_topic && !is_topic_name(key)) {
                invalid.push(rejection(key, record.body));
                continue;
            }
            let stream = match target {
                Target::Stream(stream) | Target::Firehose(stream) => Some(stream),
                // The exchange routes by hash keys only once its shards are stored.
                Target::SuperStream(name, shards) if shards.map.version == 0 => {
                    let owner = shards.owner(hash_key(key)).map(|shard| &shard.stream);
                    let empty =
                        || Error::invalid(format!("super stream '{name}' has no partitions"));
                    Some(owner.ok_or_else(empty)?)
                }
                _ => None,
            };
            let batch = batches.entry(stream).or_insert_with(|| BatchBuilder::new(encoding));
            let address = match (last, target) {
                (Some((same, address)), _) if same == key => address,
                (_, Target::Firehose(_)) => RecordAddress::default(),
                (_, Target::Stream(_)) => batch.address("", key),
                (_, Target::SuperStream(name, _)) => batch.address(name, key),
                (_, Target::Queue(name)) => batch.address("", name),
                (_, Target::Exchange { name, .. }) => {
                    let swapped = is_topic.then(|| (self.term.shared.config.swap_topic)(key));
                    let key = swapped.as_deref().unwrap_or(key);
                    self.permit(|access| access.check_topic(Action::Write, name, key)).await?;
                    batch.address(name, key)
                }
            };
            last = Some((key, address));
            let (head, flags): (&[u8], _) = match target {
                Target::Firehose(_) => (&[], durable),
                Target::Queue(_) if key.is_empty() => (&head, durable.with(RecordFlags::MANDATORY)),
                Target::Queue(_) => {
                    (&self.head(format, Some(key)), durable.with(RecordFlags::MANDATORY))
                }
                _ => (&head, durable),
            };
            batch.add(address, head, record.body, flags.into());
        }
        let finish = |(stream, mut batch): (Option<&Arc<str>>, BatchBuilder)| match stream {
            Some(stream) => addressed_to(stream, batch.take()),
            None => Arc::new(batch.take()),
        };
        Ok(batches.into_iter().map(finish).collect())
    }
}

fn of_rejected(error: Error) -> Error {
    match error {
        Error::Broker(CommandError::Refused(why)) => {
            CommandError::Refused(format!("the stream of rejected records: {why}")).into()
        }
        other => other,
    }
}

/// The rejected record for a result whose key cannot be used.
fn rejection(key: &str, body: &[u8]) -> String {
    let error = match key.len() > KEY_BYTES_MAX {
        true => format!("the result's key exceeds {KEY_BYTES_MAX} bytes"),
        false => format!("the result's key '{key}' is not a valid MQTT topic"),
    };
    let (field, body) = match str::from_utf8(body) {
        Ok(text) => ("body", text.to_owned()),
        Err(_) => ("body_base64", STANDARD.encode(body)),
    };
    json!({ "reason": "failed", "error": error, field: body }).to_string()
}

/// Why the broker has refused a result. A full queue only holds the query back.
pub(crate) fn explain(refused: &PublishException, is_undone: bool) -> Error {
    let (batch, record) = (&refused.batch, &refused.batch.records[refused.record as usize]);
    let (exchange, key) = (batch.exchange(record), batch.routing_key(record));
    let target = match exchange {
        "" => format!("queue '{key}'"),
        _ => format!("a queue that exchange '{exchange}' routes '{key}' to"),
    };
    Error::invalid(match refused.refusal {
        PublishRefusal::Full if is_undone => {
            return Error::Busy(format!("{target} is full; the query waits until it has room"));
        }
        PublishRefusal::Full | PublishRefusal::Unroutable => {
            "a target was deleted during a commit".to_owned()
        }
        PublishRefusal::TooLarge => format!("a result exceeds the MaximumMessageSize of {target}"),
        PublishRefusal::NoExchange => format!("there is no exchange '{exchange}'"),
        PublishRefusal::InternalExchange | PublishRefusal::Forbidden => {
            format!("exchange '{exchange}' is internal and takes no results")
        }
    })
}
