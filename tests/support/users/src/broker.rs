//! The options of a small broker for tests.

use std::sync::Arc;

use isthmus_broker::cluster::SingleOptions;
use isthmus_broker::storage::{LogOptions, SimStorage, Threads, WriterOptions};
use isthmus_broker::{BrokerOptions, PagingOptions, ScrubOptions};
use isthmus_model::{BindingFilters, Encodings};

use crate::AcceptAll;

/// A single node on `storage`, with the virtual host `/`. It accepts every login and knows no
/// encodings.
pub fn broker_options(storage: SimStorage) -> BrokerOptions {
    BrokerOptions {
        storage: Arc::new(storage),
        node: SingleOptions {
            log: LogOptions {
                segment_bytes: 1 << 20,
                entry_bytes_max: 1 << 20,
                spares: 1,
                spares_max: 3,
            },
            writer: WriterOptions::default(),
        },
        encodings: Encodings(&[]),
        authenticate: Arc::new(AcceptAll::default()),
        filters: BindingFilters::default(),
        delivery_checks: None,
        on_settings: Box::new(|_| {}),
        vhosts: vec!["/".to_owned()],
        outbox_bytes_max: 64 << 10,
        publish_bytes_max: 1 << 20,
        paging: PagingOptions {
            checkpoint_after_bytes: u64::MAX,
            unpaged_bytes_max: u64::MAX,
            page_bytes: 64 << 10,
            file_bytes: 1 << 20,
            log_kept_bytes: 0,
        },
        scrub: ScrubOptions::default(),
        page_bytes_max: 1 << 20,
        relaxes_redeclaration: false,
        deduplicates_while_queued: false,
        rabbitmq: isthmus_model::RabbitMqRules::default(),
        checks_subscriptions: false,
        retained_bytes_max: 1 << 20,
        transaction_bytes_max: u64::MAX,
        cron_zone: Default::default(),
        own_exchange: None,
        copy_flag: isthmus_broker::CopyFlag::default(),
        event_vhost: None,
        fan_out_slice: isthmus_broker::FAN_OUT_SLICE,
        commit_interval: std::time::Duration::ZERO,
        queues_offline_qos0: false,
        mqtt_drops_newest: false,
        shares: isthmus_broker::ShareOptions::default(),
        handover: isthmus_broker::HandoverOptions::default(),
        name_seed: [1; 32],
        on_log_failure: Box::new(|error| panic!("{error}")),
        threads: Threads::real(),
    }
}
