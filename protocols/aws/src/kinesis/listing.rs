//! ListStreams and DescribeLimits. Both show only streams that the user has a permission for.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::{Access, Topology};
use isthmus_model::stream::PARTITION_ORDER;
use isthmus_model::{BindingDef, CommandError, Destination, ExchangeDef, ExchangeKind};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::arn::{is_name, stream_arn};
use super::attributes::Attributes;
use super::lifecycle::write_summary;
use super::permissions::Need;
use super::{account, paging, validate};
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::Error;
use crate::common::protocol::Names;
use crate::common::shared::Shared;
use crate::common::value::Fields;

const PAGE: usize = 100;

/// How long later pages use what the first page has collected.
const REUSED_FOR: Duration = Duration::from_secs(10);

/// What DescribeLimits reports where the broker has no limit: the most that the model allows.
const UNLIMITED: usize = 1_000_000;

/// A super stream that Kinesis can name.
struct Listed {
    name: Arc<str>,
    partitions: Vec<Arc<str>>,
    open_shards: usize,
}

impl Listed {
    fn of(topology: &Topology, vhost: &str, exchange: &ExchangeDef) -> Option<Listed> {
        let name = &exchange.name;
        if exchange.kind != ExchangeKind::Direct || !exchange.durable || !is_name(name) {
            return None;
        }
        if let Some(routes) = topology.shard_routes(vhost, name) {
            let partitions = routes.map.shards.iter().map(|one| Arc::clone(&one.stream)).collect();
            let open_shards = routes.map.open().len();
            return Some(Listed { name: Arc::clone(name), partitions, open_shards });
        }
        let partition = |binding: &BindingDef| {
            let Destination::Queue(queue) = &binding.destination else { return None };
            binding.arguments.get(PARTITION_ORDER)?.as_i64()?;
            topology.queue(vhost, queue).ok()?.def.is_stream().then(|| Arc::clone(queue))
        };
        let bound: BTreeSet<_> =
            topology.bindings_from(vhost, name).ok()?.filter_map(partition).collect();
        (exchange.is_super_stream() || !bound.is_empty()).then(|| Listed {
            name: Arc::clone(name),
            open_shards: bound.len(),
            partitions: Vec::from_iter(bound),
        })
    }

    async fn is_visible(&self, access: &mut dyn Access) -> bool {
        tokio::task::coop::consume_budget().await;
        let partitions: Vec<&str> = self.partitions.iter().map(|name| &**name).collect();
        Need::Any.check(access, &self.name, &partitions).await.is_ok()
    }
}

/// The streams of a virtual host, in order.
struct Listing {
    streams: Vec<Listed>,
    /// That of the topology that they were collected from.
    revision: u64,
    since: Instant,
}

/// The listings of the virtual hosts in which a client is paging, so that all pages together cost
/// about one pass.
#[derive(Default)]
pub(super) struct Listings(Mutex<HashMap<Arc<str>, Arc<Listing>>>);

/// The streams as they are now. A request with a token may get them as an earlier page did.
async fn listing(
    shared: &Shared,
    vhost: &Arc<str>,
    has_token: bool,
) -> Result<Arc<Listing>, CommandError> {
    let topology = shared.broker.inspect(|leader| leader.dispatcher().topology().clone()).await;
    let (topology, vhost) = (topology.ok_or(CommandError::NotLeader)?, Arc::clone(vhost));
    let (revision, known) =
        (topology.revision(), shared.kinesis().listings.0.lock().get(&vhost).cloned());
    if let Some(known) = known
        && known.since.elapsed() < REUSED_FOR
        && (has_token || known.revision == revision)
    {
        return Ok(known);
    }
    let collecting = shared.broker.blocking("kinesis", move || {
        let exchanges = topology.exchanges(&vhost).unwrap_or_default().into_iter();
        exchanges.filter_map(|one| Listed::of(&topology, &vhost, one)).collect()
    });
    let streams = collecting.await.ok_or(CommandError::NotLeader)?;
    Ok(Arc::new(Listing { streams, revision, since: Instant::now() }))
}

/// ListStreams
pub(super) async fn list(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let limit = validate::page_size(fields, "Limit", PAGE)?;
    let start = validate::name(fields, "ExclusiveStartStreamName")?;
    let next: Option<String> = paging::read(call, fields, &[])?;
    let after = next.as_deref().or(start);
    let (shared, account) = (&call.connection.shared, account::own(call).await?);
    let listing = listing(shared, &account.vhost, next.is_some()).await?;
    let (all, listings) = (&listing.streams, &shared.kinesis().listings.0);
    let (mut access, mut names) = (call.access(&account.vhost).await?, Vec::new());
    for one in &all[all.partition_point(|one| Some(&*one.name) <= after)..] {
        if one.is_visible(&mut *access).await {
            names.push(&*one.name);
        }
        if names.len() > limit {
            break;
        }
    }
    let (has_more, mut out) = (names.len() > limit, call.answer(256 * names.len()));
    names.truncate(limit);
    if has_more {
        listings.lock().insert(Arc::clone(&account.vhost), Arc::clone(&listing));
        paging::write(&mut out, call, &names[limit - 1])?;
    } else {
        listings.lock().remove(&account.vhost);
    }
    out.flag("HasMoreStreams", has_more);
    out.texts(Names::of("StreamNames"), &names);
    let settings = shared.broker.settings().borrow().clone();
    out.objects(Names::of("StreamSummaries"), names, |out, name| {
        let attributes = Attributes::of(&settings, &account.vhost, name);
        let arn = stream_arn(call.region, &account.id, name);
        write_summary(out, name, &arn, attributes.mode(), attributes.created_ms);
    });
    Ok(out)
}

/// DescribeLimits
pub(super) async fn describe_limits(call: &Call<'_>) -> Result<Answer, Error> {
    let (shared, account) = (&call.connection.shared, account::own(call).await?);
    let settings = shared.broker.settings().borrow().clone();
    let mut access = call.access(&account.vhost).await?;
    let (mut open_shards, mut on_demand) = (0, 0);
    for one in &listing(shared, &account.vhost, false).await?.streams {
        if !one.is_visible(&mut *access).await {
            continue;
        }
        // As at AWS, only provisioned streams count towards the limit of shards.
        match Attributes::of(&settings, &account.vhost, &one.name).on_demand {
            true => on_demand += 1,
            false => open_shards += one.open_shards,
        }
    }
    let mut out = call.answer(128);
    for (name, count) in [
        ("ShardLimit", UNLIMITED),
        ("OpenShardCount", open_shards),
        ("OnDemandStreamCount", on_demand),
        ("OnDemandStreamCountLimit", UNLIMITED),
    ] {
        out.number(name, count.min(UNLIMITED) as i64);
    }
    Ok(out)
}
