//! One query on the leader: its live status, and creating and removing what it needs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_backoff::backoff;
use isthmus_broker::{Client, RestorePause};
use isthmus_definitions::objects::query::Query as Definition;
use isthmus_model::{CommandError, Table};
use isthmus_query_protocol::{Counts, Plan, Problem, Semantics};
use parking_lot::Mutex;
use tokio::sync::MutexGuard;
use tokio::time::Instant;

use crate::edits::Allowed;
use crate::results::explain;
use crate::sources::Source;
use crate::store::{Checkpoint, Store};
use crate::stored::{Hidden, Key, Progress, Stored};
use crate::term::Term;
use crate::wiring::{Samples, Wiring};
use crate::{Error, buffers};

const RETRY_AFTER: Duration = Duration::from_secs(1);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// A query, or a name under which one is being created or cleaned up.
pub(crate) struct Query {
    pub(crate) key: Key,
    /// Held for every commit and every change. `None` if it must be read from the streams.
    pub(crate) store: tokio::sync::Mutex<Option<Store>>,
    /// Locked after the board.
    pub(crate) live: Mutex<Live>,
}

/// What the scheduler and operators see of a query.
#[derive(Default)]
pub(crate) struct Live {
    /// The parameter, and what was parsed from it.
    pub(crate) table: Option<Arc<Table>>,
    pub(crate) stored: Option<Arc<Stored>>,
    pub(crate) restore: Option<RestorePause>,
    /// Whether [`Query::settle`] has succeeded for this definition, and whether it is running.
    pub(crate) is_settled: bool,
    pub(crate) is_settling: bool,
    pub(crate) checkpoint: Option<Arc<Checkpoint>>,
    /// Its stored progress, and what was parsed from it.
    pub(crate) wiring: Option<(Arc<Table>, Arc<Wiring>)>,
    pub(crate) samples: Arc<Samples>,
    /// The token of its job.
    pub(crate) job: Option<String>,
    pub(crate) is_open: bool,
    /// The last failure, until the query makes progress.
    pub(crate) error: Option<Problem>,
    /// These count from the beginning of the term.
    pub(crate) restarts: u64,
    pub(crate) counts: Counts,
    /// Missed records that are in the record of losses, and whose commit has yet to succeed.
    pub(crate) missed_ahead: u64,
    failures: u32,
    pub(crate) retry_at: Option<Instant>,
}

impl Live {
    /// Delays the next attempt, exponentially.
    pub(crate) fn back_off(&mut self) {
        let pause = backoff(RETRY_AFTER, self.failures, RETRY_AFTER_MAX);
        (self.failures, self.retry_at) = (self.failures + 1, Some(Instant::now() + pause));
    }

    pub(crate) fn forget_failures(&mut self) {
        (self.error, self.failures, self.retry_at) = (None, 0, None);
    }

    pub(crate) fn is_finished(&self) -> bool {
        let both = self.checkpoint.as_ref().zip(self.stored.as_ref());
        both.is_some_and(|(at, stored)| at.is_finished && at.is_of(&stored.definition))
    }

    /// Whether it should have a worker.
    pub(crate) fn is_wanted(&self) -> bool {
        let runs = self.stored.as_ref().is_some_and(|it| !it.is_paused(self.restore));
        (runs && !self.is_finished()) || self.needs_sources()
    }

    /// The order in which queries get a worker: those that have run, then the oldest.
    pub(crate) fn rank(&self) -> (bool, u64) {
        let has_run =
            self.checkpoint.as_ref().map_or(!self.is_settled, |it| it.committed_ms.is_some());
        (!has_run, self.stored.as_ref().map_or(0, |stored| stored.started_ms))
    }
}

/// The exclusive right to change a query and its streams.
pub(crate) struct Locked<'a> {
    pub(crate) term: &'a Term,
    pub(crate) query: &'a Query,
    pub(crate) store: MutexGuard<'a, Option<Store>>,
}

impl Query {
    pub(crate) fn new(key: Key) -> Query {
        Query { key, store: tokio::sync::Mutex::default(), live: Mutex::default() }
    }

    /// Waits for the commit or change that is in flight.
    pub(crate) async fn lock<'a>(&'a self, term: &'a Term) -> Result<Locked<'a>, Error> {
        let store = self.store.lock().await;
        term.check_leads()?;
        Ok(Locked { term, query: self, store })
    }

    /// Reads its checkpoint if it is defined, and otherwise removes what is left of it.
    pub(crate) async fn settle(&self, term: &Term) -> Result<(), Error> {
        let mut locked = self.lock(term).await?;
        let table = {
            let live = self.live.lock();
            if live.is_settled {
                return Ok(());
            }
            live.table.clone()
        };
        match Stored::of(&term.settings(), &self.key) {
            // A job that is open has staged parts, which loading would delete.
            Some(_) if self.live.lock().is_open => {}
            Some(_) => {
                locked.load().await?;
                locked.keep_input().await?;
                locked.review_holds().await?;
            }
            None => locked.clean_up().await?,
        }
        let mut live = self.live.lock();
        live.is_settled = live.table.as_ref().map(Arc::as_ptr) == table.as_ref().map(Arc::as_ptr);
        term.wake();
        Ok(())
    }
}

impl Locked<'_> {
    /// The store of a job that is open.
    pub(crate) fn store(&mut self) -> Result<&mut Store, Error> {
        self.store.as_mut().ok_or(Error::Void)
    }

    /// Reads the store from its streams, and returns the names of the query's buffers.
    async fn load(&mut self) -> Result<(&mut Store, Vec<Arc<str>>), Error> {
        *self.store = None;
        let key = &self.query.key;
        let mut streams = self.term.streams_of(key).await?;
        let store = Store::load(self.term.client(&key.vhost).await?, key, &streams).await?;
        streams.retain(|stream| Hidden::Input.parse(stream).is_some());
        self.query.live.lock().checkpoint = store.checkpoint.clone();
        Ok((self.store.insert(store), streams))
    }

    /// The last checkpoint, or an empty one.
    pub(crate) async fn checkpoint(&mut self) -> Result<Arc<Checkpoint>, Error> {
        // A job that is open has staged parts, which loading would delete.
        if !self.query.live.lock().is_open {
            self.load().await?;
        }
        Ok(self.store()?.checkpoint.clone().unwrap_or_default())
    }

    /// Creates what `definition` needs, fixes the start positions of its new sources, and returns all
    /// sources. If its meaning has changed, it discards the state and the old sources. The query must
    /// have no other open job.
    pub(crate) async fn prepare(
        &mut self,
        definition: &Definition,
        plan: &Plan,
        allowed: Allowed,
    ) -> Result<Vec<Source>, Error> {
        let Locked { term, query, .. } = *self;
        let (key, shared) = (&query.key, &term.shared);
        let before = Progress::of(&term.settings(), key).unwrap_or_default();
        let progress = before.changed(term, key, &definition.sql, plan);
        if progress != before {
            shared.broker.operator().await?.set(key.progress(), Some(progress.table())).await?;
        }
        let (store, mut unused) = self.load().await?;
        let client = store.client.clone();
        ensure_rejected_stream(&client, key).await?;
        let (old, sources) =
            (store.checkpoint.clone().unwrap_or_default(), progress.sources(&shared.config, key)?);
        let (mut positions, mut watermarks) = (BTreeMap::new(), BTreeMap::new());
        for source in &sources {
            source.provide(&client).await?;
            source.unbind_others(term, &client, &key.vhost).await?;
            unused.retain(|buffer| *buffer != source.stream);
            let own = match old.positions_of(source) {
                Some(own) => own.clone(),
                None => source.start(term, &client, &key.vhost).await?,
            };
            positions.insert(source.id.clone(), own);
            watermarks
                .extend(old.watermark_for(source, &sources).map(|ms| (source.id.clone(), ms)));
        }
        let is_changed = !old.suits(definition, plan, allowed);
        let mut new = Checkpoint::clone(&old);
        if is_changed {
            let Checkpoint { counts, committed_ms, complete_ms, delays, .. } = new;
            new = Checkpoint {
                counts,
                committed_ms,
                complete_ms,
                delays,
                watermarks,
                ..Checkpoint::default()
            };
        }
        new.former = old.former_beside(&positions);
        (new.sql, new.positions) = (progress.sql, positions);
        if !new.has_legacy_state(plan) {
            new.semantics = Semantics::Flink;
        }
        new.fingerprint = plan.fingerprint.clone().or(new.fingerprint);
        new.state_fingerprint = plan.state_fingerprint.clone().or(new.state_fingerprint);
        if *old != new {
            if let Some(refused) = store.commit(new, Vec::new(), &[], is_changed).await?.first() {
                return Err(explain(refused, false));
            }
            query.live.lock().checkpoint = store.checkpoint.clone();
        }
        self.keep_input().await?;
        self.review_holds().await?;
        buffers::delete(&client, unused).await.map(|()| sources)
    }

    /// Removes what is left of a query that is not defined. Rejected records stay, if there are any.
    pub(crate) async fn clean_up(&mut self) -> Result<(), Error> {
        let (term, key) = (self.term, &self.query.key);
        *self.store = None;
        {
            let mut live = self.query.live.lock();
            (live.checkpoint, live.restarts, live.counts) = (None, 0, Counts::default());
        }
        if term.settings().get(&key.progress()).is_none() {
            return Ok(());
        }
        let (client, mut streams) = (term.client(&key.vhost).await?, term.streams_of(key).await?);
        let rejected = key.rejected_stream();
        if client.describe_stream(&rejected).await.is_ok_and(|stream| stream.next == 0)
            && buffers::is_ours(&client, &rejected).await
        {
            streams.push(rejected);
        }
        buffers::delete(&client, streams).await?;
        self.release_holds(&client, &[]).await?;
        Ok(term.shared.broker.operator().await?.set(key.progress(), None).await?)
    }
}

/// A stream that exists is used as it is, so that operators can choose its retention.
async fn ensure_rejected_stream(client: &Client, key: &Key) -> Result<(), Error> {
    let name = key.rejected_stream();
    match client.describe_stream(&name).await {
        Err(CommandError::NotFound(_)) if client.describe_queue(&name).await.is_ok() => {
            Err(Error::invalid(format!(
                "'{name}' is for rejected records and must be a stream; delete that queue, or \
                 rename the query"
            )))
        }
        Err(CommandError::NotFound(_)) => buffers::declare_rejected(client, name).await,
        found => Ok(found.map(drop)?),
    }
}
