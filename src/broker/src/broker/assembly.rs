//! Builds a broker: first the engine's dependencies, then the background services.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use isthmus_core::filtering::Readers;
use isthmus_core::paging::PageKey;
use isthmus_core::{DispatcherOptions, Formats, Settings};
use isthmus_model::Time;
use isthmus_storage::threads::Receiver;
use isthmus_storage::{FORMAT_VERSION, SharedStorage};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc as async_mpsc, watch};
use tokio::time::Instant;

use super::{Broker, BrokerOptions, Inner, OnFailure};
use crate::access::watch_permissions;
use crate::backup::Backups;
use crate::changes::{Auditor, Changes};
use crate::checkpointer::Checkpointer;
use crate::clock::Clocks;
use crate::connection::Common;
use crate::driver::Driver;
use crate::durable::Durable;
use crate::encryption::{Conversion, Encryption};
use crate::engine::{EngineContext, Input, OnSettings, Recovered, keep_time};
use crate::logins::LoginCounts;
use crate::member::{Checkpointed, Membership};
use crate::noted;
use crate::notices::QueueNotices;
use crate::numbers::PageNumbers;
use crate::pager::Pager;
use crate::prefilter::Prefilter;
use crate::pressure::Pressure;
use crate::progress::Monitors;
use crate::read_line::ReadLine;
use crate::recovery::{RecoveredLedger, RecoveryError};
use crate::registry::Registry;
use crate::rounds::{Latest, Rounds};
use crate::scrub::Scrub;
use crate::space::Space;
use crate::stream_reads::{self, StreamReaders};
use crate::trace::Feed;
use crate::watchdog::Watchdog;

/// A broker that is being put together.
pub(crate) struct Assembly {
    options: BrokerOptions,
    start: Instant,
    pub(crate) clocks: Arc<Clocks>,
    pub(crate) on_failure: Arc<OnFailure>,
    pub(crate) log_syncs: Arc<AtomicU64>,
    pub(crate) monitors: Monitors,
    registry: Arc<Registry>,
    changes: Arc<Changes>,
    notices: Arc<QueueNotices>,
    traced: Arc<Feed>,
    pressure: Arc<Pressure>,
    pub(crate) space: Arc<Space>,
    stop: watch::Sender<bool>,
    prefilter: Arc<Prefilter>,
    settings: watch::Sender<Settings>,
    pub(crate) rounds: Rounds,
    pub(crate) checkpoint: Arc<Latest>,
    /// In a cluster: how far the log is durable here.
    pub(crate) durable: Option<Arc<Durable>>,
}

/// What an engine is started with, and the parts of the services beside it.
pub(crate) struct Prepared {
    pub(crate) recovered: Recovered,
    pub(crate) context: EngineContext,
    pub(crate) services: Services,
}

/// What the services beside the engine are started with: pages, checkpoints, timers.
pub(crate) struct Services {
    pub(crate) pager: Arc<Pager>,
    /// Those of its files that were verified.
    verified: BTreeSet<u64>,
    asked: Receiver<PageKey>,
    stream_readers: StreamReaders,
    timer_set: watch::Receiver<Time>,
    pub(crate) leads: watch::Receiver<bool>,
    pub(crate) formats: watch::Receiver<Formats>,
    checkpoint_bytes: u64,
    numbers: PageNumbers,
}

impl Assembly {
    pub(crate) fn new(mut options: BrokerOptions) -> Assembly {
        let monitors = Monitors::new(&options.threads);
        options.storage = monitors.disk.watch(options.storage);
        let on_log_failure = std::mem::replace(&mut options.on_log_failure, Box::new(|_| {}));
        let on_log_failure = noted::noting(Arc::clone(&options.storage), on_log_failure);
        let registry = Arc::<Registry>::default();
        let pressure = Arc::new(Pressure::new(Arc::clone(&registry)));
        let space = Arc::new(Space::new(&*options.storage, Arc::clone(&pressure)));
        let readers = Readers {
            encodings: options.encodings,
            filters: options.filters,
            context: Default::default(),
        };
        Assembly {
            clocks: Arc::new(Clocks::new(options.threads.clone())),
            options,
            prefilter: Arc::new(Prefilter::new(readers)),
            settings: watch::Sender::default(),
            start: Instant::now(),
            on_failure: Arc::new(OnFailure {
                hook: Mutex::new(Some(on_log_failure)),
                damage: OnceLock::new(),
            }),
            log_syncs: Arc::default(),
            pressure,
            space,
            monitors,
            registry,
            changes: Arc::default(),
            notices: Arc::default(),
            traced: Arc::default(),
            stop: watch::channel(false).0,
            rounds: Rounds::default(),
            checkpoint: Arc::default(),
            durable: None,
        }
    }

    /// True once the broker stops.
    pub(crate) fn stopping(&self) -> watch::Receiver<bool> {
        self.stop.subscribe()
    }

    pub(crate) fn watchdog(&self) -> Watchdog {
        Watchdog { on_failure: Arc::downgrade(&self.on_failure), stop: self.stopping() }
    }

    pub(crate) fn options(&self) -> &BrokerOptions {
        &self.options
    }

    pub(crate) fn storage(&self) -> &SharedStorage {
        &self.options.storage
    }

    /// Prepares an engine, and the services beside it.
    pub(crate) fn prepare(
        &mut self,
        recovered: RecoveredLedger,
        checkpoints: Option<async_mpsc::UnboundedSender<Checkpointed>>,
    ) -> Prepared {
        let options = &mut self.options;
        let mut tell = std::mem::replace(&mut options.on_settings, Box::new(|_| {}));
        let settings = self.settings.clone();
        let on_settings: OnSettings = Box::new(move |ledger| {
            tell(ledger);
            settings.send_replace(ledger.settings().clone());
        });
        let (registry, changes) = (Arc::clone(&self.registry), Arc::clone(&self.changes));
        let (timer, timer_set) = watch::channel(Time::NEVER);
        let (leads, led) = watch::channel(false);
        let (formats, formats_told) = watch::channel(Formats::default());
        let (pages, asked) = options.threads.channel();
        let (stream_reads, stream_readers) = stream_reads::channel(&options.threads);
        let RecoveredLedger { ledger, applied, checkpoint, extents, log_bytes, .. } = recovered;
        let services = Services {
            pager: Arc::new(recovered.pager),
            verified: recovered.verified,
            asked,
            stream_readers,
            timer_set,
            leads: led,
            formats: formats_told,
            checkpoint_bytes: checkpoint.map_or(0, |meta| meta.bytes),
            numbers: recovered.numbers,
        };
        let context = EngineContext {
            start: self.start,
            clocks: Arc::clone(&self.clocks),
            dispatcher: DispatcherOptions {
                encodings: options.encodings,
                filters: options.filters,
                outbox_bytes_max: options.outbox_bytes_max,
                slow_outbox_bytes_max: options.slow_outbox_bytes_max(),
                page_bytes_max: options.page_bytes_max,
                relaxes_redeclaration: options.relaxes_redeclaration,
                deduplicates_while_queued: options.deduplicates_while_queued,
                rabbitmq: options.rabbitmq,
                retained_bytes_max: options.retained_bytes_max,
                transaction_bytes_max: options.transaction_bytes_max,
                cron_zone: options.cron_zone,
                name_seed: options.name_seed,
                own_exchange: options.own_exchange,
                event_vhost: options.event_vhost,
                queues_offline_qos0: options.queues_offline_qos0,
                fan_out_slice: options.fan_out_slice,
                mqtt_drops_newest: options.mqtt_drops_newest,
                handover: options.handover,
                shares: options.shares,
            },
            commit_interval: options.commit_interval,
            vhosts: options.vhosts.clone(),
            copy_flag: options.copy_flag.clone(),
            timer,
            pages,
            stream_reads,
            checkpoints,
            leads,
            formats,
            // Twice of what makes a round due: there is as much time to write as to gather.
            unpaged_bytes_max: options.paging.unpaged_bytes_max,
            pressure: Arc::clone(&self.pressure),
            prefilter: Arc::clone(&self.prefilter),
            commits: Arc::clone(&self.monitors.commits),
            on_settings,
            auditor: Auditor { changes, registry },
            notices: Arc::clone(&self.notices),
            traced: Arc::clone(&self.traced),
            threads: options.threads.clone(),
        };
        let (applied, applied_term) = (applied.index, applied.term);
        let recovered = Recovered { ledger, applied, applied_term, extents, log_bytes };
        Prepared { recovered, context, services }
    }

    /// Starts the services beside the engine.
    pub(crate) fn finish(
        self,
        driver: Arc<dyn Driver>,
        services: Services,
        membership: Option<Membership>,
    ) -> Result<Broker, RecoveryError> {
        let watchdog = self.watchdog();
        let Assembly { options, start, on_failure, log_syncs, registry, pressure, stop, .. } = self;
        let Services { pager, verified, asked, timer_set, leads, formats, .. } = services;
        let report_bytes = (options.slow_outbox_bytes_max() / 4).max(1);
        let threads = options.threads;
        pager.serve(&threads, asked, Arc::downgrade(&driver), Arc::clone(&on_failure))?;
        services.stream_readers.start(&threads, &pager, &Arc::downgrade(&driver), &on_failure)?;
        watchdog.critical("timers", tick(Arc::downgrade(&driver), timer_set, start)).spawn();
        watchdog.critical("timekeeping", keep_time(Arc::downgrade(&driver))).spawn();
        let (running, checkpoints_end) = threads.channel();
        let storage = || SharedStorage::clone(&options.storage);
        let encryption = Arc::new(Encryption::new(
            storage(),
            Arc::clone(&pager),
            threads.clone(),
            Arc::downgrade(&driver),
            Arc::clone(&on_failure),
        ));
        if options.storage.keyring().is_some() {
            let conversion = Conversion {
                encryption: Arc::clone(&encryption),
                pressure: Arc::clone(&pressure),
                rounds: self.rounds.clone(),
                stop: stop.subscribe(),
                running: running.clone(),
            };
            isthmus_tasks::critical("encryption-conversion", conversion.run()).spawn();
        }
        let backups =
            Backups::new(storage(), Arc::clone(&pager), stop.subscribe(), threads.clone());
        let scrub = Scrub {
            options: options.scrub,
            driver: Arc::downgrade(&driver),
            pager: Arc::clone(&pager),
            verified,
            stop: stop.subscribe(),
            on_failure: Arc::clone(&on_failure),
        };
        if scrub.options.bytes_per_second > 0 {
            watchdog.critical("scrub", scrub.run()).spawn();
        }
        let member = membership.as_ref().map(|membership| membership.member().clone());
        if let Some(member) = &member {
            member.health().update(|own| own.encrypts = Some(encryption.active().is_some()));
        }
        Arc::clone(&self.space).start(member, Arc::clone(&pager), threads.clone(), &watchdog);
        let checkpointer = Checkpointer {
            space: Arc::clone(&self.space),
            driver: Arc::downgrade(&driver),
            storage: options.storage,
            pager,
            encryption: Arc::clone(&encryption),
            pressure: Arc::clone(&pressure),
            encodings: options.encodings,
            options: options.paging,
            last_bytes: services.checkpoint_bytes,
            // A node that is alone has stated the newest at its start.
            format: membership.as_ref().map_or(FORMAT_VERSION, |_| formats.borrow().in_use()),
            numbers: Arc::new(services.numbers),
            stop: stop.subscribe(),
            on_failure,
            durable: self.durable,
            running,
            rounds: self.rounds,
            checkpoint: self.checkpoint,
            threads: threads.clone(),
        };
        watchdog.critical("checkpointer", checkpointer.run()).spawn();
        watch_permissions(
            &watchdog,
            self.settings.subscribe(),
            Arc::clone(&registry),
            Arc::clone(&options.authenticate),
        );
        let connections = Arc::new(Common {
            driver: Arc::clone(&driver),
            authenticate: options.authenticate,
            checks_subscriptions: options.checks_subscriptions,
            delivery_checks: options.delivery_checks.map(Arc::new),
            registry,
            publish_bytes_max: options.publish_bytes_max,
            report_bytes,
            read_line: Arc::new(ReadLine::new(Handle::current().metrics().num_workers())),
            start,
            threads: threads.clone(),
            pressure: Arc::clone(&pressure),
            encodings: options.encodings,
            prefilter: self.prefilter,
            refusals: Arc::default(),
            changes: self.changes,
            logins: LoginCounts::default(),
            request_id_prefix: std::sync::OnceLock::new(),
            dead_letter_sources: std::sync::OnceLock::new(),
            leads: leads.clone(),
        });
        Ok(Broker(Arc::new(Inner {
            driver,
            connections,
            next_session: AtomicU64::new(1),
            secret_keys: std::sync::OnceLock::new(),
            log_syncs,
            monitors: self.monitors,
            longest_look_ns: Arc::default(),
            pressure,
            space: self.space,
            stop,
            backups,
            encryption,
            checkpoints_end: Mutex::new(checkpoints_end),
            leads,
            formats,
            settings: self.settings.subscribe(),
            notices: self.notices,
            traced: self.traced,
            clocks: self.clocks,
            membership: membership.map(|it| Box::new(it) as _),
            threads,
        })))
    }
}

/// Submits a tick whenever the engine's timer runs out.
async fn tick(driver: Weak<dyn Driver>, mut set: watch::Receiver<Time>, start: Instant) {
    loop {
        let at = *set.borrow_and_update();
        let due = async {
            if at == Time::NEVER {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep_until(start + Duration::from_nanos(at.0)).await;
        };
        tokio::select! {
            // In this order, so that a simulation replays.
            biased;
            () = due => {
                let Some(driver) = driver.upgrade() else { return };
                driver.submit(Input::Tick);
                drop(driver);
                // A timer that stays due (its work waits for a commit) is looked at again soon,
                // not at once.
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            changed = set.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}
