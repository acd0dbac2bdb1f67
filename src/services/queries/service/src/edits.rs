//! What a change of a query's SQL or semantics keeps, and what it may discard only if confirmed.

use isthmus_api::queries::QueryLosses;
use isthmus_definitions::objects::query::Query as Definition;
use isthmus_query_protocol::{Endpoint, Input, Plan, Start};

use crate::query::Locked;
use crate::sources::{Source, new_id, origin};
use crate::store::Checkpoint;
use crate::stored::{Key, Progress, digest};
use crate::term::Term;
use crate::{Error, buffers};

/// What the user allows a change to discard.
#[derive(Clone, Copy, Default)]
pub(crate) struct Allowed {
    pub(crate) state: bool,
    pub(crate) backlog: bool,
}

/// Whether the MQTT filter `wide` matches every topic that `narrow` does.
fn covers(wide: &str, narrow: &str) -> bool {
    let mut narrow = narrow.split('/');
    for level in wide.split('/') {
        match (level, narrow.next()) {
            ("#", _) => return true,
            ("+", Some(other)) if other != "#" => {}
            (_, other) if other == Some(level) => {}
            _ => return false,
        }
    }
    narrow.next().is_none()
}

fn widens(new: &Input, old: &Input) -> bool {
    matches!((&new.source, &old.source),
        (Endpoint::Topic { name: new }, Endpoint::Topic { name: old }) if covers(new, old))
}

impl Source {
    /// Such a source starts without a watermark, or its old records would all be late.
    fn reads_history(&self) -> bool {
        self.binding.is_none() && self.input.start != Start::Latest
    }
}

impl Progress {
    /// The progress after a change. A source that is unchanged or widened keeps its id, and with that
    /// its buffer, position and watermark.
    pub(crate) fn changed(&self, term: &Term, key: &Key, sql: &str, plan: &Plan) -> Progress {
        let mut old = self.sources(&term.shared.config, key).unwrap_or_default();
        let mut taken: Vec<String> = old.iter().map(|source| source.id.clone()).collect();
        let mut kept: Vec<Option<String>> = vec![None; plan.inputs.len()];
        let mut inherit = |fits: &dyn Fn(&Input, &Input) -> bool| {
            for (new, id) in plan.inputs.iter().zip(&mut kept).filter(|(_, id)| id.is_none()) {
                *id = old.iter().position(|it| fits(new, &it.input)).map(|at| old.remove(at).id);
            }
        };
        // An older leader derives the ids from the sources and their order.
        let stores_ids = term.has_format_5();
        let is_same = |new: &Input, old: &Input| origin(new) == origin(old);
        // Two tables on one source can have different positions and watermarks.
        inherit(&|new, old| {
            stores_ids && new.table == old.table && (is_same(new, old) || widens(new, old))
        });
        inherit(&is_same);
        inherit(&|new, old| stores_ids && widens(new, old));
        let mut ids = Vec::new();
        for (new, kept) in plan.inputs.iter().zip(kept) {
            let id = kept.unwrap_or_else(|| new_id(new, &taken));
            taken.push(id.clone());
            ids.push(id);
        }
        Progress { sql: digest(sql), plan: plan.clone(), ids }
    }
}

impl Checkpoint {
    pub(crate) fn is_of(&self, query: &Definition) -> bool {
        self.semantics == query.semantics && self.sql == digest(&query.sql)
    }

    /// Whether its state is valid for `query`, whose plan is `plan`.
    pub(crate) fn suits(&self, query: &Definition, plan: &Plan) -> bool {
        let is_equivalent = self.fingerprint.is_some() && self.fingerprint == plan.fingerprint;
        self.is_of(query) || (is_equivalent && self.semantics == query.semantics)
    }

    /// The watermark with which one of the new `sources` continues, so that closed windows stay closed.
    pub(crate) fn watermark_for(&self, source: &Source, sources: &[Source]) -> Option<i64> {
        // Older releases store only the lowest.
        let lowest = self.watermark_ms.filter(|_| self.watermarks.is_empty());
        let of = |id: &String| self.watermarks.get(id).copied().or(lowest);
        if self.positions.contains_key(&source.id) {
            return of(&source.id);
        }
        let replaced = self.positions.keys().filter(|id| sources.iter().all(|it| it.id != **id));
        replaced.filter_map(of).min().filter(|_| !source.reads_history())
    }
}

impl Locked<'_> {
    /// Fails if preparing `query` would discard more than is allowed. A running job is not disturbed.
    pub(crate) async fn check_losses(
        &mut self,
        query: &Definition,
        plan: &Plan,
        allowed: Allowed,
    ) -> Result<(), Error> {
        let (term, key) = (self.term, &self.query.key);
        let checkpoint = self.checkpoint().await?;
        // If the two differ, a change was allowed and then interrupted.
        let old = Progress::of(&term.settings(), key).filter(|old| old.sql == checkpoint.sql);
        let Some(old) = old.filter(|_| !checkpoint.suits(query, plan)) else { return Ok(()) };
        let mut added =
            old.changed(term, key, &query.sql, plan).sources(&term.shared.config, key)?;
        let mut removed = old.sources(&term.shared.config, key).unwrap_or_default();
        removed.retain(|source| added.iter().all(|it| it.id != source.id));
        added.retain(|source| !checkpoint.positions.contains_key(&source.id));
        // The new buffers take what arrives after the old ones were counted.
        let client = term.client(&key.vhost).await?;
        for source in &added {
            source.provide(&client).await?;
        }

        let (mut state, mut backlog) = (Vec::new(), Vec::new());
        if old.plan.is_stateful {
            state.push("its open windows and joins".to_owned());
            if checkpoint.is_finished || added.iter().any(Source::reads_history) {
                state.push("its watermark, so closed windows can be written again".to_owned());
            }
        }
        if checkpoint.unsent > 0 {
            backlog.push(format!("results that are not written yet ({})", checkpoint.unsent));
        }
        for source in &removed {
            let table = &source.input.table;
            if source.binding.is_some() {
                let unread = term.lag(key, source, &checkpoint).await.filter(|count| *count > 0);
                backlog.extend(unread.map(|n| format!("unread messages of table `{table}` ({n})")));
            } else if added.iter().any(|new| new.stream == source.stream) {
                state.push(format!(
                    "the position of table `{table}`, so records are skipped or read again"
                ));
            }
        }
        state.retain(|_| !allowed.state);
        backlog.retain(|_| !allowed.backlog);
        if state.is_empty() && backlog.is_empty() {
            return Ok(());
        }
        added.retain(|source| source.binding.is_some());
        buffers::delete(&client, added.into_iter().map(|source| source.stream).collect()).await?;
        Err(Error::Conflict(QueryLosses { discard_state: state, discard_backlog: backlog }))
    }
}

#[cfg(test)]
mod tests {
    use super::covers;

    #[test]
    fn a_filter_covers_only_narrower_ones() {
        for (wide, narrow) in [("a/#", "a/+/t"), ("a/#", "a"), ("+/b", "a/b"), ("#", "+")] {
            assert!(covers(wide, narrow) && !covers(narrow, wide), "{wide} {narrow}");
        }
        assert!(!covers("a/+", "a/b/c") && !covers("a/+", "a") && !covers("a/#", "b/c"));
    }
}
