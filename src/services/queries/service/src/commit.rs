//! The requests of a job that store something.
//!
//! A commit holds its query's lock from the check of the token until it is answered, in a task of its
//! own. The successor's `open` takes the same lock, so it sees the outcome.

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_broker::Client;
use isthmus_model::stream::Offset;
use isthmus_query_protocol::{Commit, Position};

use crate::Error;
use crate::job::{Job, Run};
use crate::query::Query;
use crate::store::Checkpoint;
use crate::targets::{Tail, Writer, check_part};
use crate::term::Term;

/// The stored state may be this many times the memory limit: it has a full copy and changes.
const STATE_PER_MEMORY: u64 = 4;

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
    ) -> Result<(), Error> {
        wait_for_room(&run.client).await?;
        let mut locked = self.lock(term, query).await?;
        let store = locked.store()?;
        let old = store.checkpoint.clone().unwrap_or_default();
        let kept_bytes = if commit.replaces_state { 0 } else { old.state_bytes };
        self.check_state(store.staged_bytes() + tail.part.len() as u64, kept_bytes)?;
        let (mut access, mut counts) = (self.owner.access(term, &self.vhost).await?, commit.counts);
        let mut writer =
            Writer { term, client: &run.client, key: &query.key, access: &mut *access };
        let results = writer.batches(&run.plan.outputs, tail, &mut counts).await?;
        let mut totals = old.counts;
        totals.add(&counts);
        let checkpoint = Checkpoint {
            sql: old.sql.clone(),
            positions: run.positions(&commit.positions)?,
            counts: totals,
            watermark_ms: commit.watermark_ms,
            memory_bytes: commit.memory_bytes,
            committed_ms: Some(term.shared.env.now_ms()),
            is_finished: commit.is_finished,
            ..Checkpoint::default()
        };
        let committed = store.commit(checkpoint, results, tail.part, commit.replaces_state).await;
        {
            let mut live = query.live.lock();
            live.checkpoint = store.checkpoint.clone();
            if committed.is_ok() {
                live.counts.add(&counts);
            }
            match &committed {
                _ if live.job.as_ref() != Some(&self.token) => {}
                Ok(()) => live.forget_failures(),
                Err(error) => live.error = matches!(error, Error::Busy(_)).then(|| error.problem()),
            }
        }
        committed
    }
}

impl Run {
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

/// Holds a job back while publishers are.
async fn wait_for_room(client: &Client) -> Result<(), Error> {
    for _ in 0..50 {
        if !client.shortage().is_any() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Err(Error::Busy("publishers are blocked because the broker is low on memory or disk".into()))
}
