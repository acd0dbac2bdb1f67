//! Starting the broker: its options, and what may go wrong.

use std::io;
use std::sync::Arc;

use isthmus_broker::cluster::SingleOptions;
use isthmus_broker::storage::fs::{PooledStorage, ReserveOptions, ReservedStorage};
use isthmus_broker::storage::{self, LogOptions, RealStorage, SharedStorage, Threads};
use isthmus_broker::{
    BrokerOptions, Combining, CopyFlag, HandoverOptions, PagingOptions, RecoveryError, ScrubOptions,
};
use isthmus_contract::model::{BindingFilters, Encodings, binding};

use crate::alarms::disk_free_bytes;
use crate::cluster::Peers;
use crate::config::{Config, VolumeSizes};
use crate::default_user::CreateError;
use crate::protocols::SYSTEM_EXCHANGE;
use crate::users::Users;

/// The size of the bodies in a page, about: a page is read as a whole, and a consumer that takes
/// one message of it keeps all of it in memory.
const PAGE_BYTES: u64 = 256 << 10;

/// The size of a page file, about. With it grows what a round of paging out holds in memory until
/// the file is durable, and what is moved when most messages of a file are gone.
const PAGE_FILE_BYTES: u64 = 32 << 20;

/// Messages of durable queues may take this part of the memory limit: a fourth.
const CACHE_OF_MEMORY: u64 = 4;

/// The share of the memory limit for transactions. A commit briefly needs as much again.
const TRANSACTION_MEMORY_PERCENT: u64 = 40;

/// The languages of filters on bindings.
const FILTERS: BindingFilters = BindingFilters(&[
    (binding::SELECTOR, isthmus_selector::binding_filter),
    (binding::COMPILED_SELECTOR, isthmus_selector::CompiledSelector::binding_filter),
    (binding::FILTER_POLICY, isthmus_aws::compile_filter_policy),
]);

/// Why the broker cannot start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BrokerError {
    /// The data directory cannot be read.
    #[error("data directory {path}: {source}")]
    Directory {
        /// Where it is.
        path: String,
        /// What the system says.
        source: io::Error,
    },
    /// The data is damaged, or the log cannot go on.
    #[error("data directory {path}: {source}")]
    Recovery {
        /// Where it is.
        path: String,
        /// What is wrong.
        source: RecoveryError,
    },
    /// The data of a single broker is damaged.
    #[error(
        "data directory {path}: {source}. To keep what is still readable, run `isthmus storage \
         salvage {path} NEW_DIR`"
    )]
    Salvageable {
        /// Where it is.
        path: String,
        /// What is wrong.
        source: RecoveryError,
    },
    /// The system gives no random numbers.
    #[error("cannot get random numbers from the system: {0}")]
    Random(#[from] getrandom::Error),
    /// A setting of outgoing connections cannot be used.
    #[error(transparent)]
    Outgoing(#[from] crate::config::OutgoingError),
    /// A setting of SNS cannot be used.
    #[error(transparent)]
    Sns(#[from] crate::sns::SnsError),
    /// A setting of Firehose cannot be used.
    #[error(transparent)]
    Firehose(#[from] crate::firehose::FirehoseError),
    /// The default user cannot be created.
    #[error(transparent)]
    DefaultUser(#[from] CreateError),
    /// The thread that recovers the data failed.
    #[error("recovering the data failed: {0}")]
    Failed(#[from] tokio::task::JoinError),
}

/// Opens the data directory.
///
/// # Errors
///
/// If it cannot be opened.
pub(crate) fn open_storage(config: &Config) -> Result<SharedStorage, BrokerError> {
    let reserved = RealStorage::open(config.data_dir()).and_then(|storage| {
        let (sizes, path) = (VolumeSizes::of(config), config.data_dir().to_owned());
        let options = ReserveOptions { bytes: sizes.reserve.0, headroom_bytes: sizes.headroom.0 };
        ReservedStorage::new(Arc::new(storage), options, move || disk_free_bytes(&path))
    });
    match reserved {
        Ok(storage) => {
            Ok(Arc::new(PooledStorage::new(Arc::new(storage), crate::descriptors::for_storage())))
        }
        Err(source) => {
            let path = config.data_dir().display().to_string();
            Err(BrokerError::Directory { path, source })
        }
    }
}

/// Recovers the data and starts the broker. Blocks; within the runtime, because the broker spawns
/// tasks.
///
/// # Errors
///
/// If the data is damaged or cannot be read.
pub(super) fn start(
    config: &Config,
    storage: &SharedStorage,
    users: &Users,
    peers: Option<&Peers>,
    encodings: Encodings,
    copy_flag: CopyFlag,
) -> Result<isthmus_broker::Broker, BrokerError> {
    let sizes = VolumeSizes::of(config);
    let log = log_options(sizes);
    let memory_limit = crate::alarms::memory_limit(&config.alarms).unwrap_or(u64::MAX);
    let cache_bytes = config.storage.body_cache_bytes.0.min(memory_limit / CACHE_OF_MEMORY);
    let mut name_seed = [0; 32];
    getrandom::fill(&mut name_seed)?;
    let options = BrokerOptions {
        storage: Arc::clone(storage),
        node: SingleOptions { log: log.clone(), writer: crate::workers::writer_options() },
        encodings,
        filters: FILTERS,
        authenticate: users.logins.clone(),
        delivery_checks: crate::protocols::delivery_checks(config),
        on_settings: users.follow(),
        vhosts: vec![config.amqp.default_vhost.clone()],
        copy_flag,
        outbox_bytes_max: config.limits.outbox_bytes_max.0,
        publish_bytes_max: config.limits.connection_publish_bytes_max.0,
        paging: PagingOptions {
            checkpoint_after_bytes: sizes.checkpoint_after.0,
            // Publishers that build backlogs are held at twice this size, and all at four times.
            // The log and the sockets hold about as much again.
            unpaged_bytes_max: cache_bytes / 10,
            page_bytes: PAGE_BYTES,
            file_bytes: PAGE_FILE_BYTES,
            log_kept_bytes: sizes.log_kept.0,
        },
        scrub: ScrubOptions {
            bytes_per_second: config.storage.scrub_bytes_per_second.0,
            interval: config.storage.scrub_interval.0,
            ..ScrubOptions::default()
        },
        // Pages that are being read, and messages on their way to clients, come on top of this.
        page_bytes_max: cache_bytes / 4,
        relaxes_redeclaration: config.amqp.relaxed_quorum_redeclaration,
        deduplicates_while_queued: config.amqp.deduplicate_while_queued,
        rabbitmq: isthmus_model::RabbitMqRules {
            consumer_timeout_ms: Some(config.amqp.consumer_timeout.0.as_millis() as u64)
                .filter(|ms| *ms > 0),
            ..Default::default()
        },
        checks_subscriptions: config.auth.subscription_permissions,
        retained_bytes_max: config.limits.retained_bytes.0,
        transaction_bytes_max: memory_limit / 100 * TRANSACTION_MEMORY_PERCENT,
        cron_zone: config.openwire.cron_time_zone,
        name_seed,
        own_exchange: Some(SYSTEM_EXCHANGE),
        event_vhost: Some(&*config.amqp.event_exchange_vhost.clone().leak())
            .filter(|name| !name.is_empty()),
        fan_out_slice: isthmus_broker::FAN_OUT_SLICE,
        commit_interval: config.storage.commit_interval.0,
        queues_offline_qos0: config.mqtt.queue_qos0_messages,
        handover: HandoverOptions {
            reconnect_grace: config.mqtt.reconnect_grace.0,
            ..HandoverOptions::for_memory(memory_limit)
        },
        shares: isthmus_broker::ShareOptions {
            memory_bytes: memory_limit,
            ..config.mqtt.share_options()
        },
        mqtt_drops_newest: config.mqtt.queue_overflow.drops_newest(),
        on_log_failure: Box::new(|error| end_process(&error)),
        threads: Threads::real(),
    };
    let started = match peers {
        Some(peers) => peers.start_broker(options, log),
        None => isthmus_broker::Broker::start(options, Combining::start),
    };
    if let Ok(broker) = &started {
        users.follow_exchanges(config, broker);
    }
    let started = started.and_then(|broker| {
        crate::empty_dir::remove_marker(&**storage)?;
        Ok(broker)
    });
    started.map_err(|source| {
        let path = config.data_dir().display().to_string();
        if peers.is_none() && isthmus_broker::salvage::helps_with(&source) {
            return BrokerError::Salvageable { path, source };
        }
        BrokerError::Recovery { path, source }
    })
}

pub(crate) fn log_options(sizes: VolumeSizes) -> LogOptions {
    let (segment, checkpoint) = (sizes.segment.0, sizes.checkpoint_after.0);
    LogOptions {
        segment_bytes: segment,
        // Above the largest message by what a transaction may add to it.
        entry_bytes_max: storage::ENTRY_BYTES_MAX,
        // All segments that a checkpoint frees are kept for those until the next: a new segment
        // has slower syncs, or costs twice the writes if it is filled with zeros first.
        spares_max: usize::try_from(checkpoint / segment).unwrap_or(usize::MAX).saturating_add(4),
        ..LogOptions::default()
    }
}

/// Ends the process at once. A failed write or sync of the log is never retried: the system may
/// have dropped the data, and nothing may be confirmed after it. Messages in a damaged page can
/// neither be delivered nor skipped.
fn end_process(error: &storage::Error) {
    tracing::error!(%error, "the log or a page file failed; stopping immediately without confirming further messages");
    std::process::abort();
}
