//! The broker as a whole.

pub(crate) mod findings;
mod history;
mod restricted;

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use isthmus_api::common::Object;
use isthmus_api::overview::{
    ChurnRates, CurrentUser, Listener, MessageTotals, ObjectTotals, Overview, StoredStreamTotals,
};
use isthmus_api::stats::MessageStats;
use isthmus_broker::RestorePause;

use crate::api::caller::{Caller, Tag};
use crate::api::routes::{Route, table};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, stats};
use crate::mirror::{QUEUE_SERIES, Ranges, TOTAL_SERIES, is_count};
use crate::resources::cluster::nodes::exchange_types;
use crate::resources::compatibility::{ERLANG_VERSION, RABBITMQ_VERSION};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/whoami" management whoami "The authenticated user";
    get    "/api/overview" management overview "Totals of the objects and messages that the user may see";
    get    "/api/history" monitoring history::of_totals "Totals per second for 10 minutes, or per minute for a day";
    get    "/api/traffic" management history::traffic "Connections, messages and rates by protocol; empty unless the user may see all virtual hosts";
    get    "/api/traffic/history" management history::of_traffic "Messages by protocol, per second for 10 minutes or per minute for a day";
};

/// The index of `drop_unroutable` in [`TOTAL_SERIES`]: the last of RabbitMQ's message totals.
const DROP_UNROUTABLE: usize = QUEUE_SERIES.len();

/// The index of `confirm`, which two more message counters and the churn counters follow.
const CONFIRM: usize = 21;

async fn whoami(State(api): ApiState, caller: Caller) -> Json<CurrentUser> {
    Json(CurrentUser {
        name: caller.user.name().to_string(),
        is_internal_user: caller.user.is_internal(),
        teams: crate::resources::users::teams_of(&api, &caller),
        tags: caller.tags,
    })
}

/// The listeners of this node, as RabbitMQ shows them.
fn listeners(api: &Api) -> Vec<Listener> {
    let node = api.node_name();
    let show = |listener: &crate::health::Listener| Listener {
        node: node.clone(),
        protocol: listener.protocol.clone(),
        ip_address: listener.address.ip().to_string(),
        port: listener.address.port(),
        tls: listener.is_tls(),
    };
    api.status.listeners().iter().map(show).collect()
}

async fn overview(
    State(api): ApiState,
    caller: Caller,
    Query(ranges): Query<Ranges>,
) -> Result<Json<Overview>, ApiError> {
    ranges.check().map_err(ApiError::Invalid)?;
    let broker = api.broker()?;
    let (connections, opened) = (broker.connection_count(), broker.connections_opened());
    let (channels, on_channels) = (broker.channel_count(), broker.channel_counts());
    let look = |leader: &isthmus_broker::Leader<'_>| {
        let dispatcher = leader.dispatcher();
        let (counters, queues) = (dispatcher.counters(), dispatcher.queue_totals());
        (counters, queues, dispatcher.consumer_count(), dispatcher.topology().clone())
    };
    let (counters, queues, consumers, topology) = api.inspect(look).await?;
    let exchanges = spawn_blocking(move || {
        let of = |vhost: &Arc<str>| topology.exchanges(vhost).map_or(0, |all| all.len());
        topology.vhosts().into_iter().map(of).sum::<usize>()
    })
    .await?;
    let exact =
        [queues.messages(), queues.ready, queues.unacked, counters.published, counters.delivered];
    let [
        confirm_details,
        return_unroutable_details,
        get_empty_details,
        connection_created_details,
        connection_closed_details,
        channel_created_details,
        channel_closed_details,
        queue_declared_details,
        queue_created_details,
        queue_deleted_details,
    ] = api
        .mirror
        .totals(|track| std::array::from_fn(|at| track.details(CONFIRM + at, true, &ranges)));
    let (queue_totals, message_stats) = api.mirror.totals(|track| {
        let mut values = track.latest().map_or([0; TOTAL_SERIES.len()], |point| point.values);
        values[..exact.len()].copy_from_slice(&exact);
        let details =
            |series: usize| track.details(series, is_count(TOTAL_SERIES[series]), &ranges);
        let sampled = stats::message_stats(&values[..=DROP_UNROUTABLE], details);
        // These counters are exact, while the samples may be a second old.
        let totals = MessageTotals {
            drop_unroutable: counters.unroutable.saturating_sub(counters.returned),
            drop_unroutable_details: sampled.is_some().then(|| details(DROP_UNROUTABLE)),
            return_unroutable: counters.returned,
            confirm: on_channels.confirmed,
            get_empty: on_channels.found_empty,
            confirm_details,
            return_unroutable_details,
            get_empty_details,
            stats: MessageStats {
                redeliver: counters.redelivered,
                ack: counters.acknowledged,
                ..sampled.unwrap_or_default()
            },
        };
        (stats::lengths(&values, details), totals)
    });
    let is_monitoring = caller.is(Tag::Monitoring);
    let mut overview = Overview {
        product_name: "Isthmus".into(),
        product_version: api.status.version().into(),
        rabbitmq_version: RABBITMQ_VERSION.into(),
        management_version: RABBITMQ_VERSION.into(),
        erlang_version: ERLANG_VERSION.into(),
        erlang_full_version: ERLANG_VERSION.into(),
        cluster_tags: api.cluster_tags().unwrap_or_default(),
        node_tags: Object::new(),
        default_queue_type: api.default_queue_type.get().map_or("classic", |kind| kind).into(),
        is_op_policy_updating_enabled: true,
        cluster_name: api.cluster_name(),
        node: api.node_name(),
        paused_after_restore: RestorePause::of(&broker.settings().borrow()).is_some(),
        test_mode: api.test_mode_user.get().is_some(),
        rates_mode: "basic".into(),
        disable_stats: false,
        enable_queue_totals: false,
        statistics_db_event_queue: 0,
        exchange_types: exchange_types(),
        object_totals: ObjectTotals {
            channels,
            connections,
            consumers,
            exchanges,
            queues: queues.queues,
        },
        queue_totals,
        stream_totals: StoredStreamTotals {
            messages: queues.stream_messages,
            bytes: queues.stream_bytes,
        },
        churn_rates: ChurnRates {
            connection_created: opened,
            connection_closed: opened.saturating_sub(connections as u64),
            channel_created: on_channels.opened,
            channel_closed: on_channels.opened.saturating_sub(channels),
            queue_declared: counters.queues_declared,
            queue_created: counters.queues_created,
            queue_deleted: counters.queues_deleted,
            connection_created_details,
            connection_closed_details,
            channel_created_details,
            channel_closed_details,
            queue_declared_details,
            queue_created_details,
            queue_deleted_details,
        },
        message_stats,
        listeners: is_monitoring.then(|| listeners(&api)),
        contexts: is_monitoring.then(Vec::new),
    };
    if !is_monitoring {
        restricted::restrict(&api, &caller, &mut overview).await?;
    }
    Ok(Json(overview))
}
