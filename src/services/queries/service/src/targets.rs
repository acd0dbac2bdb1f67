//! The outputs of a query: the permissions that they need, and the messages that results become.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::FIREHOSE_OFFSET_PREFIX;
use isthmus_broker::{Access, Client, Denied, decide};
use isthmus_model::internal::firehose_buffer;
use isthmus_model::mqtt::Reserved;
use isthmus_model::shards::{ShardRoutes, hash_key};
use isthmus_model::stream::StreamOp;
use isthmus_model::{
    Action, BatchBuilder, CommandError, EncodingId, Properties, RecordAddress, RecordFlags, Reply,
    Resource, TopologyChange,
};
use isthmus_query_protocol::frame::Record;
use isthmus_query_protocol::rejected::{self, Reason};
use isthmus_query_protocol::{Endpoint, Format, Output};

use crate::results::{Numbered, Tail, Unwritable, Written};
use crate::sources::{check_name, find_delivery_stream, find_exchange, find_streams};
use crate::store::addressed_to;
use crate::stored::Key;
use crate::term::Term;
use crate::{Error, buffers};

const KEY_BYTES_MAX: usize = u16::MAX as usize;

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

impl Target {
    /// The key of a result of `query` whose own key is `own`.
    fn key<'a>(&'a self, own: &'a str, query: &'a str) -> &'a str {
        match self {
            _ if !own.is_empty() => own,
            Target::Stream(name) => name,
            Target::Exchange { key, .. } => key,
            Target::SuperStream(..) => query,
            Target::Queue(name) if name.ends_with(".fifo") => query,
            Target::Queue(_) | Target::Firehose(_) => "",
        }
    }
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
        let target = Target::Exchange { name, key: key.clone(), is_topic };
        if output.has_key == Some(false) {
            self.permit_key(&target, &key).await?;
        }
        Ok(target)
    }

    async fn find_stream(&mut self, name: Arc<str>) -> Result<Target, Error> {
        check_name(&name)?;
        let (_, shards) = find_streams(self.term, self.client, &self.key.vhost, &name).await?;
        if let Some(shards) = shards {
            self.permit(|access| access.check(Action::Write, Resource::Exchange(&name))).await?;
            return Ok(Target::SuperStream(name, shards));
        }
        self.permit_queue(Action::Write, &name).await?;
        Ok(Target::Stream(name))
    }

    async fn find_delivery_stream(&mut self, name: &str) -> Result<Target, Error> {
        self.permit_queue(Action::Write, name).await?;
        find_delivery_stream(self.term, self.client, &self.key.vhost, name).await?;
        Ok(Target::Firehose(firehose_buffer(name)))
    }

    /// Why `tail` must wait, if it has results for a delivery stream whose backlog is full.
    pub(crate) async fn full_backlog(
        &mut self,
        outputs: &[Output],
        tail: &Tail<'_>,
    ) -> Option<String> {
        let bytes_max = self.term.shared.config.firehose_backlog_bytes;
        for index in tail.results.keys() {
            let target = index.and_then(|index| outputs.get(index)?.target.as_ref());
            if let Some(Endpoint::Firehose { name }) = target
                // Errors are reported when the results are written.
                && is_backlog_full(self.client, name, bytes_max).await.unwrap_or(false)
            {
                return Some(format!(
                    "the backlog of delivery stream '{name}' is full; the query waits until it has room"
                ));
            }
        }
        None
    }

    async fn permit_key(&mut self, target: &Target, key: &str) -> Result<(), Error> {
        let Target::Exchange { name, is_topic, .. } = target else { return Ok(()) };
        let swapped = is_topic.then(|| (self.term.shared.config.swap_topic)(key));
        let key = swapped.as_deref().unwrap_or(key);
        self.permit(|access| access.check_topic(Action::Write, name, key)).await
    }

    /// Why a result with this key cannot be written. A forbidden fixed key fails the query instead,
    /// as any other missing permission does.
    async fn check_key(
        &mut self,
        output: &Output,
        target: &Target,
        own: &str,
    ) -> Result<Option<String>, Error> {
        let key = target.key(own, &self.key.name);
        if key.len() > KEY_BYTES_MAX {
            return Ok(Some(format!("the result's key exceeds {KEY_BYTES_MAX} bytes")));
        }
        if matches!(target, Target::Exchange { is_topic: true, .. }) && !is_topic_name(key) {
            return Ok(Some(format!("the result's key '{key}' is not a valid MQTT topic")));
        }
        let is_computed = output.has_key.unwrap_or(!own.is_empty());
        match self.permit_key(target, key).await {
            Err(Error::Broker(CommandError::Refused(why))) if is_computed => Ok(Some(why)),
            other => other.map(|()| None),
        }
    }

    /// The batches of a commit. It adds to the `unwritable` results, which become rejected records.
    pub(crate) async fn batches(
        &mut self,
        outputs: &[Output],
        tail: &Tail<'_>,
        unwritable: &mut Unwritable,
    ) -> Result<Vec<Written>, Error> {
        let (mut batches, mut own) = (Vec::new(), Vec::new());
        for (index, records) in &tail.results {
            let Some(output) = index.and_then(|index| outputs.get(index)) else { continue };
            let written = async {
                let target = self.find(output).await?;
                let (mut valid, mut checked) = (Vec::with_capacity(records.len()), None);
                for &(number, record) in records {
                    if checked != Some(record.key) {
                        match self.check_key(output, &target, record.key).await? {
                            Some(why) => drop(unwritable.insert(number, why)),
                            None => checked = Some(record.key),
                        }
                    }
                    match unwritable.get(&number) {
                        Some(why) => {
                            let objects = rejected::objects(Reason::Failed, why, None, record.body);
                            own.extend(objects.into_iter().map(|object| (number, object)));
                        }
                        None => valid.push((number, record)),
                    }
                }
                self.write(&target, output.format, &valid)
            };
            batches.extend(written.await.map_err(|error| error.of_table(&output.table))?);
        }
        let mut rejected = tail.results.get(&None).cloned().unwrap_or_default();
        for (number, text) in &own {
            rejected.push((*number, Record { time_ms: 0, key: "", body: text.as_bytes() }));
        }
        if !rejected.is_empty() {
            let target = self.find_stream(self.key.rejected_stream()).await.map_err(of_rejected)?;
            batches.extend(self.write(&target, Format::Json, &rejected)?);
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

    fn write(
        &self,
        target: &Target,
        format: Format,
        records: &[Numbered<'_>],
    ) -> Result<Vec<Written>, Error> {
        let (head, durable) = (self.head(format, None), RecordFlags::DURABLE);
        let encoding = match target {
            Target::Firehose(_) => EncodingId::KINESIS,
            _ => EncodingId::AMQP_0_9_1,
        };
        // By the stream that they are for; `None` has those that are routed.
        let mut batches = BTreeMap::<Option<&Arc<str>>, (BatchBuilder, Vec<usize>)>::new();
        let mut last = None;
        for (number, record) in records {
            let key = target.key(record.key, &self.key.name);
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
            let (batch, numbers) =
                batches.entry(stream).or_insert_with(|| (BatchBuilder::new(encoding), Vec::new()));
            numbers.push(*number);
            let address = match (last, target) {
                (Some((same, address)), _) if same == key => address,
                (_, Target::Firehose(_)) => RecordAddress::default(),
                (_, Target::Stream(_)) => batch.address("", key),
                (_, Target::SuperStream(name, _)) => batch.address(name, key),
                (_, Target::Queue(name)) => batch.address("", name),
                (_, Target::Exchange { name, is_topic, .. }) => {
                    let swapped = is_topic.then(|| (self.term.shared.config.swap_topic)(key));
                    batch.address(name, swapped.as_deref().unwrap_or(key))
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
        let finish =
            |(stream, (mut batch, numbers)): (Option<&Arc<str>>, (BatchBuilder, _))| match stream {
                Some(stream) => (addressed_to(stream, batch.take()), numbers),
                None => (Arc::new(batch.take()), numbers),
            };
        Ok(batches.into_iter().map(finish).collect())
    }
}

/// It assumes records of equal size. That becomes exact, because a full buffer drops delivered records.
async fn is_backlog_full(client: &Client, name: &str, bytes_max: u64) -> Result<bool, Error> {
    let buffer = firehose_buffer(name);
    let held = client.describe_stream(&buffer).await?;
    if held.bytes < bytes_max {
        return Ok(false);
    }
    let offset = StreamOp::QueryOffset(format!("{FIREHOSE_OFFSET_PREFIX}{name}").into());
    let position = match client.ask_stream(&buffer, offset).await? {
        Reply::Number(Some(last)) => (last + 1).clamp(held.first, held.next),
        _ => held.first,
    };
    let (lag, count) = (u128::from(held.next - position), u128::from(held.next - held.first));
    Ok(u128::from(held.bytes) * lag >= u128::from(bytes_max) * count)
}

fn of_rejected(error: Error) -> Error {
    match error {
        Error::Broker(CommandError::Refused(why)) => {
            CommandError::Refused(format!("the stream of rejected records: {why}")).into()
        }
        other => other,
    }
}
