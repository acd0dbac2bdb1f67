//! What the tests of the whole broker share: a broker on a simulated disk, and clients that speak in
//! commands.
#![allow(dead_code, clippy::unwrap_used)]

pub(crate) mod client;
pub(crate) mod disk;
pub(crate) mod failpoints;
mod flood;
pub(crate) mod keys;
pub(crate) mod log;
pub(crate) mod simulation;
pub(crate) mod world;

use std::future::Future;
use std::sync::{Arc, Weak};
use std::time::Duration;

use isthmus_broker::cluster::SingleOptions;
use isthmus_broker::storage::{
    Error as StorageError, LogOptions, SharedStorage, SimStorage, Submitters, WriterOptions,
};
use isthmus_broker::{
    Access, Authenticate, Broker, BrokerOptions, Combining, Driver, Engine, Input, PagingOptions,
    RecoveryError, ScrubOptions, blocking,
};
use isthmus_model::Encodings;
use isthmus_test_users::AcceptAll;
use parking_lot::Mutex;

pub(crate) use isthmus_test_simulation::{threads, virtual_time};

pub(crate) use self::simulation::{Stopwatch, simulated};

/// The virtual host of every test.
pub(crate) const VHOST: &str = "/";

/// How long anything may take before a test gives it up.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// What the failure of a log was reported with.
pub(crate) type Failures = Arc<Mutex<Vec<StorageError>>>;

/// A broker, and what its log's failure was reported with.
pub(crate) struct Node {
    pub(crate) broker: Broker,
    pub(crate) failures: Failures,
    driver: Weak<Combining>,
}

/// What tests vary.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) log: LogOptions,
    pub(crate) outbox_bytes_max: u64,
    pub(crate) publish_bytes_max: u64,
    pub(crate) checkpoint_after_bytes: u64,
    pub(crate) unpaged_bytes_max: u64,
    pub(crate) encodings: Encodings,
    pub(crate) scrub: ScrubOptions,
    pub(crate) authenticate: Arc<dyn Authenticate>,
}

impl Default for Setup {
    /// Segments and checkpoints so small that a short run goes through many of them.
    fn default() -> Setup {
        Setup {
            log: LogOptions {
                segment_bytes: 8 << 10,
                entry_bytes_max: 1 << 20,
                spares: 1,
                spares_max: 3,
            },
            outbox_bytes_max: 64 << 10,
            publish_bytes_max: 1 << 20,
            checkpoint_after_bytes: 4 << 10,
            unpaged_bytes_max: 8 << 10,
            encodings: Encodings(&[]),
            // What is read behind the start would be in the way of a test that counts.
            scrub: ScrubOptions { bytes_per_second: 0, ..ScrubOptions::default() },
            authenticate: Arc::new(AcceptAll::default()),
        }
    }
}

impl Setup {
    /// A broker whose users may all do what `access` says.
    pub(crate) fn granting(access: fn() -> Box<dyn Access>) -> Setup {
        let authenticate = Arc::new(AcceptAll { access, ..AcceptAll::default() });
        Setup { authenticate, ..Setup::default() }
    }

    /// Starts a broker; within a runtime.
    pub(crate) fn start(&self, storage: SharedStorage) -> Result<Node, RecoveryError> {
        let mut driver = Weak::new();
        let (broker, failures) = self.start_with(storage, |engine| {
            let combining = Combining::start(engine);
            driver = Arc::downgrade(&combining);
            combining
        })?;
        Ok(Node { broker, failures, driver })
    }

    /// Starts a broker with a driver of the test's own; its log's failures go into the list.
    pub(crate) fn start_with<D: Driver>(
        &self,
        storage: SharedStorage,
        drive: impl FnOnce(Engine) -> Arc<D>,
    ) -> Result<(Broker, Failures), RecoveryError> {
        let (options, failures) = self.options(storage);
        Ok((Broker::start(options, drive)?, failures))
    }

    /// What a broker is started with, and where its log's failures go.
    pub(crate) fn options(&self, storage: SharedStorage) -> (BrokerOptions, Failures) {
        let failures = Failures::default();
        let heard = Arc::clone(&failures);
        let options = BrokerOptions {
            storage,
            node: SingleOptions {
                log: self.log.clone(),
                writer: WriterOptions {
                    idle_before_seal: Duration::from_millis(1),
                    // Nobody reports being idle, so the log waits for larger groups wherever it may.
                    submitters: Some(Submitters::default()),
                    ..WriterOptions::default()
                },
            },
            encodings: self.encodings,
            authenticate: Arc::clone(&self.authenticate),
            filters: isthmus_model::BindingFilters::default(),
            delivery_checks: None,
            on_settings: Box::new(|_| {}),
            vhosts: vec![VHOST.to_owned()],
            outbox_bytes_max: self.outbox_bytes_max,
            publish_bytes_max: self.publish_bytes_max,
            paging: PagingOptions {
                checkpoint_after_bytes: self.checkpoint_after_bytes,
                unpaged_bytes_max: self.unpaged_bytes_max,
                page_bytes: 512,
                file_bytes: 4 << 10,
                log_kept_bytes: 0,
            },
            scrub: self.scrub,
            page_bytes_max: 4 << 10,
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
            commit_interval: Duration::ZERO,
            queues_offline_qos0: false,
            mqtt_drops_newest: false,
            shares: isthmus_broker::ShareOptions::default(),
            handover: isthmus_broker::HandoverOptions::default(),
            name_seed: [1; 32],
            on_log_failure: Box::new(move |error| heard.lock().push(error)),
            threads: threads(),
        };
        (options, failures)
    }
}

impl Node {
    /// A broker with the usual setup.
    pub(crate) fn start(sim: &SimStorage) -> Result<Node, RecoveryError> {
        Setup::default().start(Arc::new(sim.clone()))
    }

    /// The driver, as long as the broker is there.
    pub(crate) fn driver(&self) -> Arc<Combining> {
        self.driver.upgrade().unwrap()
    }

    /// What `look` sees in the engine.
    pub(crate) async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut Engine) -> T + Send + 'static,
    ) -> T {
        let (tell, told) = tokio::sync::oneshot::channel();
        self.driver().submit(Input::Inspect(Box::new(move |engine| drop(tell.send(look(engine))))));
        told.await.unwrap()
    }

    /// Stops cleanly.
    pub(crate) async fn stop(self) -> Result<(), StorageError> {
        blocking(&threads(), "stop", move || self.broker.stop()).await.unwrap()
    }

    /// Whether the log's failure was reported.
    pub(crate) fn has_failed(&self) -> bool {
        !self.failures.lock().is_empty()
    }
}

/// Waits until `what` says that it is so.
pub(crate) async fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let timeout = Stopwatch::begin();
    while !is_so() {
        assert!(!timeout.is_over(), "in vain: {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Waits for `what`, not for ever.
pub(crate) async fn with_timeout<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, what).await.expect("it does not come")
}

/// Runs a test as [`simulated`] does, for tests to which one order is as good as another.
pub(crate) fn in_jumping_time<T>(test: impl Future<Output = T>) -> T {
    simulated(0, test).0
}
