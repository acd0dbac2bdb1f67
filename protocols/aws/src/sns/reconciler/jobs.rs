//! What is left to reconcile. Jobs advance side by side, so a small change does not wait for a large one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use isthmus_model::SettingKey;

use super::Changed;
use crate::sns::catalog::{Catalog, Scan, Selection};

/// Subscriptions that are wired at a time, so that they share the log's syncs.
pub(super) const ROUND: usize = 256;

/// Why a job exists.
#[derive(Debug, PartialEq)]
pub(super) enum Cause {
    /// The term has begun.
    Start,
    /// The settings of the topics and subscriptions themselves have changed.
    Objects,
    /// This topic has changed in a way that concerns its subscriptions.
    Topic(SettingKey),
    /// Users, roles, permissions or policies have changed.
    Rights,
    /// Queues were created, changed or deleted.
    Queues,
    /// Something has failed, or an outbox is being drained.
    Retry,
}

impl Cause {
    /// Whether a request must wait for a job with this cause.
    fn delays(&self, changed: &Changed) -> bool {
        match (changed, self) {
            (Changed::Setting(key), Cause::Topic(topic)) => key == topic,
            (Changed::Setting(_), cause) => *cause == Cause::Objects,
            // The change may be from before the term's first look at queues and settings.
            (Changed::Queues, cause) => matches!(cause, Cause::Start | Cause::Queues),
            (Changed::Settings, cause) => *cause != Cause::Retry,
        }
    }

    /// Whether bindings and outboxes may have been deleted by others.
    fn doubts_wiring(&self) -> bool {
        matches!(self, Cause::Objects | Cause::Queues)
    }
}

/// A part of a job.
#[derive(Debug)]
pub(super) enum Work {
    /// A topic or a subscription, which need not exist.
    Key(SettingKey),
    Scan(Scan),
}

impl From<Selection> for Work {
    fn from(selection: Selection) -> Work {
        Work::Scan(Scan::new(selection))
    }
}

struct Job<R> {
    cause: Cause,
    work: VecDeque<Work>,
    /// A request is answered when the last of its jobs lets go of it.
    waiting: Vec<Arc<R>>,
}

/// Jobs, and the requests `R` that wait for them.
pub(super) struct Jobs<R>(Vec<Job<R>>);

impl<R> Jobs<R> {
    pub(super) fn new() -> Jobs<R> {
        Jobs(Vec::new())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, cause: &Cause) -> bool {
        self.0.iter().any(|job| job.cause == *cause)
    }

    pub(super) fn add(&mut self, cause: Cause, work: impl IntoIterator<Item = Work>) {
        let work = VecDeque::from_iter(work);
        if !work.is_empty() {
            self.0.push(Job { cause, work, waiting: Vec::new() });
        }
    }

    /// Lets a request wait for the present jobs that `changed` may have caused. Returns it if there
    /// are none.
    pub(super) fn wait(&mut self, changed: &Changed, request: R) -> Option<R> {
        let request = Arc::new(request);
        for job in self.0.iter_mut().filter(|job| job.cause.delays(changed)) {
            job.waiting.push(Arc::clone(&request));
        }
        Arc::into_inner(request)
    }

    /// Takes a share of each job: what to wire, and whether its wiring is in doubt.
    pub(super) fn next_round(&mut self, catalog: &Catalog) -> BTreeMap<SettingKey, bool> {
        let (mut round, share) = (BTreeMap::new(), ROUND.div_ceil(self.0.len().max(1)));
        for Job { cause, work, .. } in &mut self.0 {
            let mut add = |key| *round.entry(key).or_default() |= cause.doubts_wiring();
            let mut left = share;
            while left > 0
                && let Some(next) = work.pop_front()
            {
                match next {
                    Work::Key(key) => {
                        add(key);
                        left -= 1;
                    }
                    Work::Scan(mut scan) => {
                        let slice = scan.next(catalog, left);
                        slice.iter().for_each(|one| add(one.key.clone()));
                        left -= slice.len().max(1);
                        if !scan.is_done() {
                            work.push_front(Work::Scan(scan));
                        }
                    }
                }
            }
        }
        round
    }

    /// The round is wired. Returns the requests that have nothing left to wait for.
    pub(super) fn end_round(&mut self) -> Vec<R> {
        let finished = self.0.extract_if(.., |job| job.work.is_empty());
        finished.flat_map(|job| job.waiting).filter_map(Arc::into_inner).collect()
    }
}
