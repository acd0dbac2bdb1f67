//! The service during one term of leadership.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use isthmus_broker::{Client, RestorePause, Settings, Topology, Unrestricted};
use isthmus_model::CommandError;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use crate::board::{Board, Outcome};
use crate::query::Query;
use crate::routes::QueueIndex;
use crate::stored::{Hidden, Key, Stored};
use crate::{Error, Shared, buffers};

/// How often timeouts and retries are checked while there are queries or workers.
const TICK: Duration = Duration::from_millis(250);

/// The state that lasts while this node is the leader.
pub(crate) struct Term {
    pub(crate) shared: Arc<Shared>,
    pub(crate) began: Instant,
    pub(crate) board: Mutex<Board>,
    pub(crate) queue_index: QueueIndex,
    /// Wakes polls when jobs were assigned or ended.
    pub(crate) assignments: watch::Sender<()>,
    /// Wakes the loop that keeps the time.
    wake: Notify,
    is_over: AtomicBool,
    /// A log time in milliseconds, and when it had been reached.
    log_clock: Mutex<(u64, Instant)>,
}

impl Term {
    pub(crate) async fn lead(shared: Arc<Shared>) {
        let mut settings = shared.broker.settings();
        let look = shared.broker.inspect(|leader| {
            (leader.ledger().time().as_millis(), leader.dispatcher().topology().clone())
        });
        let Some((log_ms, topology)) = look.await else { return };
        let term = Arc::new(Term {
            shared,
            began: Instant::now(),
            board: Mutex::default(),
            queue_index: Mutex::default(),
            assignments: watch::Sender::default(),
            wake: Notify::new(),
            is_over: AtomicBool::new(false),
            log_clock: Mutex::new((log_ms, Instant::now())),
        });
        term.follow_settings();
        term.shared.term.send_replace(Some(Arc::clone(&term)));
        isthmus_tasks::reported(
            "query-cleanup",
            Arc::clone(&term).delete_preview_buffers(topology),
        )
        .spawn();
        loop {
            term.schedule();
            let is_idle = term.board.lock().is_empty();
            tokio::select! {
                biased;
                changed = settings.changed() => match changed {
                    Ok(()) => term.follow_settings(),
                    Err(_) => return,
                },
                () = term.wake.notified() => {}
                () = sleep(TICK), if !is_idle => {}
            }
        }
    }

    /// Voids all jobs, and waits for changes in flight, which must not reach into the next term.
    pub(crate) async fn end(&self) {
        self.is_over.store(true, Ordering::SeqCst);
        let queries = self.board.lock().clear();
        self.assignments.send_replace(());
        self.shared.needs_local_worker.send_replace(false);
        for query in queries {
            drop(query.store.lock().await);
        }
    }

    pub(crate) fn check_leads(&self) -> Result<(), Error> {
        match self.is_over.load(Ordering::SeqCst) {
            true => Err(CommandError::NotLeader.into()),
            false => Ok(()),
        }
    }

    /// Has jobs assigned soon.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    pub(crate) fn settings(&self) -> Settings {
        self.shared.broker.settings().borrow().clone()
    }

    pub(crate) async fn topology(&self) -> Result<Topology, CommandError> {
        let topology = self.shared.broker.inspect(|leader| leader.dispatcher().topology().clone());
        topology.await.ok_or(CommandError::NotLeader)
    }

    /// A session with all permissions. Whoever uses it for an owner checks those first.
    pub(crate) async fn client(&self, vhost: &Arc<str>) -> Result<Client, Error> {
        Ok(self.shared.broker.client(Arc::clone(vhost), Box::new(Unrestricted)).await?)
    }

    /// The current log time or a little less, given that it has reached `seen_ms`. Records are stamped
    /// with log time, which differs from the wall clock for hours after that was set.
    pub(crate) fn log_time_ms(&self, seen_ms: u64) -> u64 {
        let mut clock = self.log_clock.lock();
        let passed_ms = clock.1.elapsed().as_millis() as u64;
        // Log time may run slower by a 2,000th.
        let estimate_ms = clock.0 + passed_ms - passed_ms.div_ceil(2_000);
        if seen_ms > estimate_ms {
            *clock = (seen_ms, Instant::now());
        }
        estimate_ms.max(seen_ms)
    }

    /// The entry of a query, which need not exist.
    pub(crate) fn query(&self, key: &Key) -> Arc<Query> {
        let query = Arc::clone(self.board.lock().entry(key));
        self.wake();
        query
    }

    /// Adopts the current definitions, and ends the jobs of those that have changed.
    pub(crate) fn follow_settings(self: &Arc<Self>) {
        let mut board = self.board.lock();
        // Read under the lock, so that nobody replaces a definition with an older one.
        let settings = self.settings();
        let restore = RestorePause::of(&settings);
        for key in Key::all(&settings) {
            board.entry(&key);
        }
        let mut outdated = Vec::new();
        for (key, query) in &board.queries {
            let (table, mut live) = (settings.get(&key.parameter()), query.live.lock());
            if table.map(Arc::as_ptr) == live.table.as_ref().map(Arc::as_ptr)
                && restore == live.restore
            {
                continue;
            }
            let stored = Stored::of(&settings, key).map(Arc::new);
            let run_as = |stored: &Option<Arc<Stored>>, restore| {
                stored
                    .as_ref()
                    .map(|it| (it.definition.clone(), it.is_paused(restore), it.review.is_some()))
            };
            if run_as(&stored, restore) != run_as(&live.stored, live.restore) {
                outdated.extend(live.job.clone());
                live.forget_failures();
                live.is_settled = false;
            }
            (live.table, live.stored, live.restore) = (table.cloned(), stored, restore);
        }
        for token in outdated {
            self.end_job_on(&mut board, &token, Outcome::Stopped);
        }
        self.follow_shards(&mut board, &settings);
        self.wake();
    }

    /// Previews end with their term.
    async fn delete_preview_buffers(self: Arc<Self>, topology: Topology) {
        for vhost in topology.vhosts() {
            let queues = topology.unsorted_queues(vhost).into_iter().flatten();
            let names = queues.map(|queue| Arc::clone(&queue.def.name));
            let names: Vec<_> =
                names.filter(|name| Hidden::Preview.parse(name).is_some()).collect();
            if !names.is_empty() {
                self.delete_streams(vhost, names).await;
            }
        }
    }

    /// Deletes a preview's buffers. If that fails, the next term does it.
    pub(crate) async fn delete_streams(&self, vhost: &Arc<str>, names: Vec<Arc<str>>) {
        if let Ok(client) = self.client(vhost).await {
            buffers::delete(&client, names).await.ok();
        }
    }

    /// The hidden streams of a query.
    pub(crate) async fn streams_of(&self, key: &Key) -> Result<Vec<Arc<str>>, Error> {
        let topology = self.topology().await?;
        let is_own = |stream: &&Arc<str>| {
            let parsed = Hidden::State.parse(stream).or_else(|| Hidden::Input.parse(stream));
            parsed.is_some_and(|(_, query)| *query == *key.name)
        };
        let queues = topology.unsorted_queues(&key.vhost).into_iter().flatten();
        Ok(queues.map(|queue| &queue.def.name).filter(is_own).cloned().collect())
    }
}
