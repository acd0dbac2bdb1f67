//! What a change of a query's SQL keeps, and what it may discard only if confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_api::queries::QueryLosses;
use isthmus_definitions::objects::query::Query as Definition;
use isthmus_model::stream::Offset;
use isthmus_query_protocol::{Endpoint, Input, Output, Plan, Start};

use crate::query::Locked;
use crate::sources::{Source, TABLES_MAX, new_id, origin};
use crate::store::{Checkpoint, Former};
use crate::stored::{Key, Progress, digest};
use crate::term::Term;
use crate::{Error, buffers};

/// The next offset of each partition.
type Positions = BTreeMap<String, Offset>;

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
        let is_same = |new: &Input, old: &Input| origin(new) == origin(old);
        // Two tables on one source can have different positions and watermarks.
        inherit(&|new, old| new.table == old.table && (is_same(new, old) || widens(new, old)));
        inherit(&is_same);
        inherit(&widens);
        let mut ids = Vec::new();
        for (new, kept) in plan.inputs.iter().zip(kept) {
            let id = kept.unwrap_or_else(|| new_id(new, &taken));
            taken.push(id.clone());
            ids.push(id);
        }
        Progress { sql: digest(sql), plan: plan.clone(), ids, kept: self.kept.clone() }
    }
}

impl Checkpoint {
    pub(crate) fn is_of(&self, query: &Definition) -> bool {
        self.sql == digest(&query.sql)
    }

    /// Whether its state is valid for `query`, whose plan is `plan`.
    pub(crate) fn suits(&self, query: &Definition, plan: &Plan, allowed: Allowed) -> bool {
        // The way out if the state cannot be converted.
        if allowed.state && self.has_legacy_state(plan) {
            return false;
        }
        let is_same = |own: &Option<String>, other: &Option<String>| own.is_some() && own == other;
        let is_equivalent = is_same(&self.fingerprint, &plan.fingerprint)
            || (!self.is_finished && is_same(&self.state_fingerprint, &plan.state_fingerprint));
        self.is_of(query) || is_equivalent
    }

    fn former_of(&self, source: &Source) -> Option<&Former> {
        self.former.iter().find(|former| former.id == source.id && source.binding.is_none())
    }

    /// Where a source continues, also if it was removed and is restored.
    pub(crate) fn positions_of(&self, source: &Source) -> Option<&Positions> {
        self.positions.get(&source.id).or_else(|| Some(&self.former_of(source)?.positions))
    }

    /// The sources to remember once the query has these `positions`: those whose stream it no longer reads.
    pub(crate) fn former_beside(&self, positions: &BTreeMap<String, Positions>) -> Vec<Former> {
        let removed = self.positions.iter().filter(|(id, _)| !positions.contains_key(*id));
        let removed = removed.map(|(id, own)| {
            let watermark_ms = self.watermarks.get(id).copied();
            Former { id: id.clone(), positions: own.clone(), watermark_ms }
        });
        let is_read = |partition: &String| positions.values().any(|it| it.contains_key(partition));
        let mut all = Vec::from_iter(self.former.iter().cloned().chain(removed));
        all.retain(|it| !positions.contains_key(&it.id) && !it.positions.keys().any(is_read));
        all.split_off(all.len().saturating_sub(TABLES_MAX))
    }

    /// The watermark with which one of the new `sources` continues, so that closed windows stay closed.
    pub(crate) fn watermark_for(&self, source: &Source, sources: &[Source]) -> Option<i64> {
        // Older releases store only the lowest.
        let lowest = self.watermark_ms.filter(|_| self.watermarks.is_empty());
        let of = |id: &String| self.watermarks.get(id).copied().or(lowest);
        if self.positions.contains_key(&source.id) {
            return of(&source.id);
        }
        if let Some(former) = self.former_of(source) {
            return former.watermark_ms;
        }
        let replaced = self.positions.keys().filter(|id| sources.iter().all(|it| it.id != **id));
        replaced.filter_map(of).min().filter(|_| !source.reads_history())
    }
}

/// A statement's target, with each source that it reads.
type Flow<'a> = (&'a Output, &'a Source);

fn flows<'a>(plan: &'a Plan, sources: &'a [Source]) -> Vec<Flow<'a>> {
    let of_output = |output: &'a Output| {
        let reads = |at: &usize| output.inputs.as_ref().is_none_or(|inputs| inputs.contains(at));
        (0..sources.len()).filter(reads).map(move |at| (output, &sources[at]))
    };
    plan.outputs.iter().flat_map(of_output).collect()
}

/// The tables whose rows a target also gets, or gets instead, through another table with its own position.
fn moved<'a>(old: &[Flow<'a>], new: &[Flow<'_>]) -> Vec<&'a Source> {
    let is_old = |(output, source): &Flow<'_>| {
        old.iter().any(|it| it.0.target == output.target && it.1.id == source.id)
    };
    let is_moved = |(output, source): &&Flow<'a>| {
        let mut added = new.iter().filter(|it| !is_old(it));
        added.any(|it| it.0.target == output.target && overlap(it.1, source))
    };
    old.iter().filter(is_moved).map(|(_, source)| *source).collect()
}

/// Whether one of two sources gets all the messages of the other.
fn overlap(a: &Source, b: &Source) -> bool {
    a.input.source == b.input.source || widens(&a.input, &b.input) || widens(&b.input, &a.input)
}

/// The removed statements that could not continue if they were restored: their topic is no longer
/// buffered, or another statement moves their stream's position.
fn dropped<'a>(old: &[Flow<'a>], new: &[Flow<'_>]) -> Vec<Flow<'a>> {
    let count = |flows: &[Flow<'_>], source: &Source| {
        flows.iter().filter(|it| it.1.stream == source.stream).count()
    };
    let is_dropped = |(output, source): &&Flow<'a>| {
        let writes = |flows: &[Flow<'_>]| {
            let same = flows.iter().filter(|it| it.0.target == output.target);
            same.filter(|it| it.1.stream == source.stream).count()
        };
        let left = count(new, source);
        writes(new) < writes(old)
            && left < count(old, source)
            && (left > 0 || source.binding.is_some())
    };
    old.iter().filter(is_dropped).copied().collect()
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
        let Some(old) = old.filter(|_| !checkpoint.suits(query, plan, allowed)) else {
            return Ok(());
        };
        let sources = old.changed(term, key, &query.sql, plan).sources(&term.shared.config, key)?;
        let old_sources = old.sources(&term.shared.config, key).unwrap_or_default();
        let removed = old_sources.iter().filter(|old| sources.iter().all(|it| it.id != old.id));
        let added =
            Vec::from_iter(sources.iter().filter(|it| checkpoint.positions_of(it).is_none()));
        // The new buffers take what arrives after the old ones were counted.
        let client = term.client(&key.vhost).await?;
        for source in &added {
            source.provide(&client).await?;
        }

        let (mut state, mut backlog) = (Vec::new(), Vec::new());
        if old.plan.is_stateful {
            state.push("its open windows and joins".to_owned());
            if checkpoint.is_finished || added.iter().any(|source| source.reads_history()) {
                state.push("its watermark, so closed windows can be written again".to_owned());
            }
        }
        if checkpoint.unsent > 0 {
            backlog.push(format!("results that are not written yet ({})", checkpoint.unsent));
        }
        let (old_flows, new_flows) = (flows(&old.plan, &old_sources), flows(plan, &sources));
        let (mut unread, mut restarted): (Vec<_>, Vec<_>) =
            moved(&old_flows, &new_flows).into_iter().partition(|it| it.binding.is_some());
        for source in removed {
            if source.binding.is_some() {
                unread.push(source);
            } else if added.iter().any(|new| new.stream == source.stream) {
                restarted.push(source);
            }
        }
        // Another table has its own buffer, which starts empty.
        for (table, source) in BTreeMap::from_iter(unread.iter().map(|it| (&it.input.table, it))) {
            let count = term.unread(key, source, &checkpoint).await;
            let count = count.map(|(lag, _)| lag).filter(|count| *count > 0);
            backlog.extend(count.map(|n| format!("unread messages of table `{table}` ({n})")));
        }
        for source in &added {
            let partitions = source.partitions(term, &client, &key.vhost).await?;
            let shares = |read: &Positions| partitions.iter().any(|it| read.contains_key(&it.id()));
            if checkpoint.former.iter().any(|former| shares(&former.positions)) {
                restarted.push(source);
            }
            // Whatever its target is, the query has already written results for these records.
            let is_read = |old: &&Source| checkpoint.positions.get(&old.id).is_some_and(shares);
            if let Some(old) = old_sources.iter().find(is_read).filter(|_| source.reads_history()) {
                restarted.retain(|it| it.id != old.id);
                state.push(format!(
                    "the position of table `{}` for table `{}`, so records are read again and \
                     their results are repeated",
                    old.input.table, source.input.table
                ));
            }
        }
        for table in BTreeSet::from_iter(restarted.iter().map(|source| &source.input.table)) {
            state.push(format!(
                "the position of table `{table}`, so records are skipped or read again"
            ));
        }
        if plan.outputs.len() < old.plan.outputs.len() {
            state.extend(dropped(&old_flows, &new_flows).into_iter().map(|(output, source)| {
                format!(
                    "the position of the removed INSERT INTO `{}` in table `{}`, so it skips \
                     records if you restore it",
                    output.table, source.input.table
                )
            }));
        }
        state.retain(|_| !allowed.state);
        backlog.retain(|_| !allowed.backlog);
        if state.is_empty() && backlog.is_empty() {
            return Ok(());
        }
        let unused = added.iter().filter(|source| source.binding.is_some());
        buffers::delete(&client, unused.map(|source| Arc::clone(&source.stream)).collect()).await?;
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
