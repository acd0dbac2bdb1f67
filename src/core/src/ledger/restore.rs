//! Restoring a ledger from a checkpoint.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use isthmus_model::{Annotations, QueueId, Sequence, Time};

use super::Ledger;
use super::memory::Sharing;
use crate::paging::{Page, PageKey, PagedRun};
use crate::runs::is_sparse;
use crate::{Fact, LogEntry, MessageRun, Part};

/// State of a checkpoint that is being read.
#[derive(Clone, Debug, Default)]
pub(super) struct Restoring {
    pages: HashMap<PageKey, Arc<Page>>,
    /// Messages whose bodies are still to be read from the log, by their first sequence.
    logged: HashMap<QueueId, BTreeMap<Sequence, Logged>>,
    /// The first thing that could not be true.
    contradiction: Option<String>,
}

#[derive(Clone, Debug)]
struct Logged {
    len: u32,
    enqueued_at: Time,
    delivery_count: u32,
    annotations: Option<Arc<Annotations>>,
    logged_at: u64,
}

impl Ledger {
    pub(super) fn restore(&mut self, fact: &Fact) {
        match fact {
            Fact::Logged {
                queue,
                first,
                len,
                enqueued_at,
                delivery_count,
                annotations,
                logged_at,
            } => {
                let logged = Logged {
                    len: *len,
                    enqueued_at: *enqueued_at,
                    delivery_count: *delivery_count,
                    annotations: annotations.clone(),
                    logged_at: *logged_at,
                };
                self.restoring.logged.entry(*queue).or_default().insert(*first, logged);
            }
            Fact::Copy(copy) => {
                let source = self.queue(copy.source.queue);
                let Some(runs) = copy.resolve(|first, len| source?.runs.slice(first, len.into()))
                else {
                    let (queue, first) = (copy.queue, copy.first);
                    let what = format!("queue {queue}, message {first}: its original is missing");
                    self.restoring.contradiction.get_or_insert(what);
                    return;
                };
                self.change_shared(copy.source.queue, Some(0), |_| {});
                runs.into_iter().for_each(|run| self.insert_run(copy.queue, run, Sharing::Later));
            }
            Fact::Page(page) => {
                self.restoring.pages.insert(page.key, Arc::clone(page));
            }
            Fact::PageIndex(index) => {
                let what = format!("the index of page file {} was not read", index.key.file);
                self.restoring.contradiction.get_or_insert(what);
            }
            Fact::Paged { queue, first, len, page, position, over, gone } => {
                let run = self.restoring.pages.get(page).and_then(|page| {
                    let (page, over, gone) = (Arc::clone(page), over.clone(), gone.clone());
                    PagedRun::restored(*first, *len, page, *position, over, gone)
                });
                match run {
                    Some(run) => self.change(*queue, |queue| {
                        // Earlier releases could write a run that lies in a gap of the one before.
                        queue.runs.split_at(run.first);
                        queue.insert(Part::Paged(run));
                    }),
                    None => {
                        let what = format!(
                            "queue {queue}, message {first}: page {} at {} does not hold it",
                            page.file, page.offset
                        );
                        self.restoring.contradiction.get_or_insert(what);
                    }
                }
            }
            _ => unreachable!("not a fact of messages in a checkpoint: {fact:?}"),
        }
    }

    /// The first log entry that the checkpoint refers to for bodies; `None` if it refers to none.
    pub fn awaited_from(&self) -> Option<u64> {
        let logged = self.restoring.logged.values().flat_map(BTreeMap::values);
        logged.map(|run| run.logged_at).min()
    }

    /// Takes the bodies that the checkpoint refers to from a log entry. To be called for each entry
    /// from [`Ledger::awaited_from`] to the checkpoint's index.
    pub fn recall(&mut self, index: u64, entry: &LogEntry) {
        for fact in &entry.facts {
            let Fact::Enqueue { batch, placements, .. } = fact else { continue };
            // The latest run's records, queue and bodies, which copies of it share.
            let mut last: Option<((u32, u32), QueueId, MessageRun)> = None;
            for placement in placements {
                let Some(awaited) = self.restoring.logged.get_mut(&placement.queue) else {
                    continue;
                };
                let (first, end) = (placement.first, placement.first + u64::from(placement.len));
                let here: Vec<Sequence> = awaited
                    .range(first..end)
                    .filter(|(_, run)| run.logged_at == index)
                    .map(|(first, _)| *first)
                    .collect();
                let found: Vec<MessageRun> = here
                    .into_iter()
                    .filter_map(|at| {
                        let logged = awaited.remove(&at)?;
                        let len = u64::from(logged.len).min(end - at) as u32;
                        if len < logged.len {
                            // Messages that have failed may be one run, though they were placed
                            // apart: the rest is in a later placement.
                            let rest = Logged { len: logged.len - len, ..logged.clone() };
                            awaited.insert(end, rest);
                        }
                        Some(MessageRun {
                            first: at,
                            len,
                            batch: Arc::clone(batch),
                            record: placement.record + (at - first) as u32,
                            enqueued_at: logged.enqueued_at,
                            delivery_count: logged.delivery_count,
                            annotations: logged.annotations,
                            logged_at: index,
                        })
                    })
                    .collect();
                for mut run in found {
                    let records = (run.record, run.len);
                    if let Some((_, queue, first)) = last.as_ref().filter(|last| last.0 == records)
                    {
                        (run.batch, run.record) = (Arc::clone(&first.batch), first.record);
                        self.change_shared(*queue, Some(0), |_| {});
                        self.insert_run(placement.queue, run, Sharing::Later);
                        continue;
                    }
                    if is_sparse(&run) {
                        run.batch = Arc::new(run.batch.compacted(run.record, run.len));
                        run.record = 0;
                    }
                    last = Some((records, placement.queue, run.clone()));
                    self.insert_run(placement.queue, run, Sharing::None);
                }
            }
        }
    }

    pub(super) fn has_restored_page(&self, key: PageKey) -> bool {
        self.restoring.pages.contains_key(&key)
    }

    /// Ends the restoring of damaged data; returns the runs whose bodies the log did not have.
    pub(super) fn abandon_restore(&mut self) -> Vec<(QueueId, Sequence, u32)> {
        let logged = std::mem::take(&mut self.restoring).logged.into_iter();
        logged
            .flat_map(|(id, runs)| runs.into_iter().map(move |(first, run)| (id, first, run.len)))
            .collect()
    }

    /// Ends the restoring: everything that the checkpoint refers to has been read.
    ///
    /// # Errors
    /// What is missing or contradictory: the checkpoint and the log do not belong together.
    pub fn restored(&mut self) -> Result<(), String> {
        let Restoring { logged, contradiction, .. } = std::mem::take(&mut self.restoring);
        if let Some(contradiction) = contradiction {
            return Err(contradiction);
        }
        let missing = logged.iter().filter_map(|(queue, runs)| {
            runs.first_key_value().map(|(first, run)| (run.logged_at, *queue, *first))
        });
        match missing.min() {
            None => Ok(()),
            Some((index, queue, first)) => {
                Err(format!("queue {queue}, message {first}: log entry {index} does not hold it"))
            }
        }
    }
}
