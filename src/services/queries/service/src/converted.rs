//! A query that an upgrade has converted keeps its state until a worker has converted that too, and
//! its input until it has caught up.

use std::sync::atomic::Ordering;

use isthmus_model::Value;
use isthmus_model::internal::KEPT_STREAMS;
use isthmus_query_protocol::{Commit, PUNCTUAL_MS, Plan, Semantics};

use crate::Error;
use crate::job::Run;
use crate::query::{Live, Locked, Query};
use crate::store::Checkpoint;
use crate::stored::{Key, Progress, Stored};
use crate::term::Term;

impl Checkpoint {
    fn is_legacy(&self) -> bool {
        self.semantics == Semantics::Legacy && self.state_bytes > 0 && !self.is_finished
    }

    /// Whether its state needs a conversion. Without operators, it is the same in both semantics.
    pub(crate) fn has_legacy_state(&self, plan: &Plan) -> bool {
        self.is_legacy() && plan.is_stateful
    }
}

impl Live {
    /// Whether it was imported and awaits a review, and so has no buffers and start positions yet.
    pub(crate) fn needs_sources(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| {
            let is_prepared =
                self.checkpoint.as_ref().is_some_and(|it| it.is_of(&stored.definition));
            stored.review.is_some() && stored.definition.owner.is_some() && !is_prepared
        })
    }
}

impl Run {
    /// Whether `commit` covers the backlog that the job began with, and what has arrived meanwhile.
    pub(crate) fn has_caught_up(&self, commit: &Commit) -> bool {
        let recent_ms = self.now_ms.load(Ordering::Relaxed).saturating_sub(PUNCTUAL_MS);
        commit.is_finished || commit.complete_ms >= Some(recent_ms.max(self.opened_ms))
    }

    /// Whether `query` keeps its input although nothing is left to read, here or upstream. It would
    /// not commit again before the next record.
    pub(crate) async fn keeps_input_needlessly(&self, term: &Term, query: &Query) -> bool {
        let (key, checkpoint) = (&query.key, query.live.lock().checkpoint.clone());
        let Some(checkpoint) = checkpoint.filter(|it| it.unsent == 0 && term.keeps_input(key))
        else {
            return false;
        };
        for source in &self.sources {
            let Ok(partitions) = source.partitions(term, &self.client, &key.vhost).await else {
                return false;
            };
            let streams = Vec::from_iter(partitions.iter().map(|it| it.held.id));
            let upstream = term.upstream(&key.vhost, &streams).await;
            if !upstream.is_ok_and(|all| all.values().all(|it| it.complete_ms.is_none()))
                || term.unread(key, source, &checkpoint).await.is_none_or(|(lag, _)| lag > 0)
            {
                return false;
            }
        }
        true
    }
}

impl Term {
    pub(crate) fn has_legacy_state(&self, key: &Key, live: &Live) -> bool {
        live.checkpoint.as_ref().filter(|it| it.is_legacy()).is_some_and(|checkpoint| {
            Progress::of(&self.settings(), key)
                .is_none_or(|it| checkpoint.has_legacy_state(&it.plan))
        })
    }

    fn keeps_input(&self, key: &Key) -> bool {
        self.settings().get(&key.progress()).is_some_and(|it| it.get(KEPT_STREAMS).is_some())
    }

    /// What an operator must know about a paused query.
    pub(crate) fn why_kept(&self, key: &Key, stored: &Stored) -> Option<String> {
        let unread = "The query has not caught up since the upgrade, so retention removes nothing \
                      from its sources.";
        stored.review.clone().or_else(|| self.keeps_input(key).then(|| unread.to_owned()))
    }
}

impl Locked<'_> {
    /// Suspends the retention of a converted query's sources. One that was not paused can still fail,
    /// for example because of a feedback loop.
    pub(crate) async fn keep_input(&self) -> Result<(), Error> {
        let is_kept = {
            let live = self.query.live.lock();
            let is_legacy = live.checkpoint.as_ref().is_some_and(|it| it.is_legacy());
            let is_converted =
                |it: &Stored| it.review.is_some() || (is_legacy && !it.definition.paused);
            !live.is_finished()
                && (live.stored.as_deref().is_some_and(is_converted)
                    || self.term.keeps_input(&self.query.key))
        };
        if is_kept { self.store_kept(true).await } else { self.release_input().await }
    }

    /// Lets retention apply again.
    pub(crate) async fn release_input(&self) -> Result<(), Error> {
        if self.term.keeps_input(&self.query.key) { self.store_kept(false).await } else { Ok(()) }
    }

    /// The list is stored, because a new leader enforces retention before this service starts.
    async fn store_kept(&self, is_kept: bool) -> Result<(), Error> {
        let (shared, key) = (&self.term.shared, &self.query.key);
        let Some(old) = Progress::of(&self.term.settings(), key) else { return Ok(()) };
        let sources = if is_kept { old.sources(&shared.config, key)? } else { Vec::new() };
        let kept = Vec::from_iter(sources.iter().map(|it| Value::String(it.stream.to_string())));
        if kept != old.kept {
            let new = Progress { kept, ..old };
            shared.broker.operator().await?.set(key.progress(), Some(new.table())).await?;
        }
        Ok(())
    }
}
