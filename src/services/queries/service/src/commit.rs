//! The requests of a job that store something.
//!
//! A commit holds its query's lock from the check of the token until it is answered, in a task of its
//! own. The successor's `open` takes the same lock, so it sees the outcome.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::Client;
use isthmus_model::loss::{Loss, LossReason, Subject, SubjectKind};
use isthmus_model::stream::{Offset, StreamOp};
use isthmus_query_protocol::{Commit, Counts, Position, Semantics, Shrink, Stall};

use crate::Error;
use crate::job::{Job, Run};
use crate::query::Query;
use crate::results::{Tail, Unwritable, check_part, explain, number_of};
use crate::store::{Checkpoint, Store};
use crate::targets::Writer;
use crate::term::Term;

/// The stored state may be this many times the memory limit: it has a full copy and changes.
const STATE_PER_MEMORY: u64 = 4;

const NAME_BYTES_MAX: usize = 255;

impl Job {
    fn check_state(&self, new_bytes: u64, kept_bytes: u64) -> Result<(), Error> {
        let limit = self.memory_limit_bytes;
        if new_bytes > limit || kept_bytes + new_bytes > limit * STATE_PER_MEMORY {
            return Err(Error::invalid(format!(
                "the state exceeds the memory limit of {} MiB; raise the limit, or shorten the windows",
                limit >> 20
            )));
        }
        Ok(())
    }

    pub(crate) async fn stage(
        &self,
        term: &Term,
        query: &Query,
        run: &Run,
        part: &[u8],
    ) -> Result<(), Error> {
        check_part(part)?;
        wait_for_room(&run.client).await?;
        let mut locked = self.lock(term, query).await?;
        let store = locked.store()?;
        self.check_state(store.staged_bytes() + part.len() as u64, 0)?;
        store.stage(part).await
    }

    pub(crate) async fn commit(
        &self,
        term: &Term,
        query: &Query,
        run: &Run,
        commit: &Commit,
        tail: &Tail<'_>,
    ) -> Result<Option<Shrink>, Error> {
        wait_for_room(&run.client).await?;
        let mut locked = self.lock(term, query).await?;
        let store = locked.store()?;
        let old = store.checkpoint.clone().unwrap_or_default();
        let kept_bytes = if commit.replaces_state { 0 } else { old.state_bytes };
        self.check_state(store.staged_bytes() + tail.part.len() as u64, kept_bytes)?;
        let mut access = self.owner.access(term, &self.vhost).await?;
        let writer = Writer { term, client: &run.client, key: &query.key, access: &mut *access };
        let looping = term.looping_results(query, tail).await?;
        record_missed(term, query, commit.counts.missed);
        let attempt = run.attempt(store, writer, (commit, tail), looping).await;
        {
            let mut live = query.live.lock();
            live.checkpoint = store.checkpoint.clone();
            let is_current = live.job.as_ref() == Some(&self.token);
            match attempt? {
                Attempt::Stored(counts) => {
                    live.counts.add(&counts);
                    live.missed_ahead = live.missed_ahead.saturating_sub(counts.missed);
                }
                Attempt::NoRoom { results: results @ 1.., .. } if commit.can_shrink => {
                    return Ok(Some(Shrink { results }));
                }
                Attempt::NoRoom { why, .. } => {
                    let error = Error::Busy(why);
                    if is_current {
                        live.error = Some(error.problem());
                    }
                    return Err(error);
                }
            }
            if is_current {
                live.forget_failures();
            }
        }
        if run.has_caught_up(commit) || run.keeps_input_needlessly(term, query).await {
            locked.release_input().await?;
        }
        run.trim_buffers(&commit.positions).await;
        // The next commit repeats it.
        locked.advance_holds(&run.client, &run.sources).await.ok();
        Ok(None)
    }
}

/// Before the commit, whose positions leave no trace of them. A repeated commit has them again.
fn record_missed(term: &Term, query: &Query, missed: u64) {
    let mut live = query.live.lock();
    if let new @ 1.. = missed.saturating_sub(live.missed_ahead) {
        live.missed_ahead = missed;
        drop(live);
        let subject = Subject::new(SubjectKind::Query, &query.key.vhost, &query.key.name);
        term.shared.broker.record_loss(Loss::new(subject, LossReason::Overtaken, new));
    }
}

enum Attempt {
    Stored(Counts),
    /// Nothing was stored. So many `results` might fit.
    NoRoom {
        why: String,
        results: usize,
    },
}

impl Run {
    /// Stores a commit, with rejected records in place of the results that can never be written.
    async fn attempt(
        &self,
        store: &mut Store,
        mut writer: Writer<'_>,
        (commit, tail): (&Commit, &Tail<'_>),
        mut unwritable: Unwritable,
    ) -> Result<Attempt, Error> {
        if let Some(why) = writer.full_backlog(&self.plan.outputs, tail).await {
            return Ok(Attempt::NoRoom { why, results: 0 });
        }
        let old = store.checkpoint.clone().unwrap_or_default();
        loop {
            let written = writer.batches(&self.plan.outputs, tail, &mut unwritable).await?;
            let (mut counts, rejected) = (commit.counts, unwritable.len());
            counts.written = counts.written.saturating_sub(rejected as u64);
            counts.failed = counts.failed.saturating_add(rejected as u64);
            let mut checkpoint = self.checkpoint(writer.term, &old, commit)?;
            checkpoint.counts.add(&counts);
            let batches = written.iter().map(|(batch, _)| Arc::clone(batch)).collect();
            let refused =
                match store.commit(checkpoint, batches, tail.part, commit.replaces_state).await {
                    Err(Error::Busy(why)) => {
                        let results = tail.results.values().map(Vec::len).sum::<usize>() / 2;
                        return Ok(Attempt::NoRoom { why, results });
                    }
                    other => other?,
                };
            let Some(first) = refused.first() else { return Ok(Attempt::Stored(counts)) };
            unwritable.extend(writer.unwritable(&refused, &written).await?);
            if unwritable.len() > rejected {
                continue;
            }
            let fitting =
                refused.iter().filter_map(|it| number_of(it, &written)).min().unwrap_or(0);
            // Later results of another output may have taken the room of the first.
            let results = fitting.max(usize::from(tail.results.len() > 1));
            return match explain(first, true) {
                Error::Busy(why) => Ok(Attempt::NoRoom { why, results }),
                error => Err(error),
            };
        }
    }

    fn checkpoint(
        &self,
        term: &Term,
        old: &Checkpoint,
        commit: &Commit,
    ) -> Result<Checkpoint, Error> {
        let reported = |at: usize| commit.watermarks.get(at).copied().flatten();
        let watermarks = self.sources.iter().enumerate().filter_map(|(at, source)| {
            Some((source.id.clone(), reported(at).max(old.watermarks.get(&source.id).copied())?))
        });
        let now_ms = term.shared.env.now_ms();
        Ok(Checkpoint {
            sql: old.sql.clone(),
            fingerprint: old.fingerprint.clone(),
            state_fingerprint: old.state_fingerprint.clone(),
            semantics: if commit.replaces_state { Semantics::Flink } else { old.semantics },
            former: old.former.clone(),
            complete_ms: commit.complete_ms.unwrap_or(0).max(old.complete_ms),
            delays: old.delays_after(commit, now_ms),
            stall: commit.stall.clone().map(shortened),
            positions: self.positions(&commit.positions)?,
            counts: old.counts,
            watermark_ms: commit.watermark_ms,
            watermarks: watermarks.collect(),
            unsent: commit.unsent,
            memory_bytes: commit.memory_bytes,
            committed_ms: Some(now_ms),
            is_finished: commit.is_finished,
            ..Checkpoint::default()
        })
    }

    /// Releases the messages before these committed positions. The next commit repeats it.
    async fn trim_buffers(&self, positions: &[Position]) {
        for (input, source) in self.sources.iter().enumerate() {
            let offset = positions.iter().filter(|it| it.input == input).map(|it| it.offset).min();
            if let Some(offset) = offset.filter(|_| source.binding.is_some()) {
                self.client.ask_stream(&source.stream, StreamOp::Release(offset)).await.ok();
            }
        }
    }

    /// Positions as a checkpoint has them.
    fn positions(
        &self,
        positions: &[Position],
    ) -> Result<BTreeMap<String, BTreeMap<String, Offset>>, Error> {
        let mut by_input = vec![BTreeMap::new(); self.sources.len()];
        for Position { input, partition, offset } in positions {
            let known = by_input.get_mut(*input).filter(|_| partition.parse::<u64>().is_ok());
            let unknown = || Error::invalid("a position names an unknown input or partition");
            known.ok_or_else(unknown)?.insert(partition.clone(), *offset);
        }
        Ok(self.sources.iter().map(|source| source.id.clone()).zip(by_input).collect())
    }
}

/// Every commit stores these names, and a worker chooses them.
fn shortened(mut stall: Stall) -> Stall {
    for name in
        [&mut stall.table, &mut stall.partition].into_iter().chain(&mut stall.upstream_query)
    {
        name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
    }
    stall
}

/// Holds a job back while publishers are.
async fn wait_for_room(client: &Client) -> Result<(), Error> {
    for _ in 0..50 {
        if !client.shortage().is_any() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let reason = match client.shortage() {
        shortage if shortage.is_persistent() => shortage.reason(),
        _ => "low on memory or disk",
    };
    Err(Error::Busy(format!("publishers are blocked because the broker is {reason}")))
}
