//! What marked messages carry beside their [mark](crate::binding::MARK).

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::federation::{Diverted, Relay};
use crate::{Annotations, IdSalt, Time};

/// Identifies one publish in all its marked copies, where the publisher's protocol assigns no id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The salt of the term in which it was routed.
    pub salt: IdSalt,
    /// When it was routed, in Unix time. Unique among the stamps with this salt.
    pub at: Time,
}

/// Carries marked annotations with a batch to the dispatcher, when a client within the process
/// forwards marked messages. The mark of a binding overrides them.
#[derive(Clone, Debug, Default)]
pub struct BatchAnnotations(Option<Arc<Carried>>);

#[derive(Clone, Debug, Default)]
struct Carried {
    /// One item for each record; empty if none is marked.
    marked: Vec<Option<Arc<Annotations>>>,
    relay: Option<Relay>,
    halt: Option<Halt>,
    /// See [`BatchAnnotations::times_ms`].
    times_ms: Vec<u64>,
    /// See [`BatchAnnotations::is_parked_if_full`].
    is_parked_if_full: bool,
}

/// Shared by batches that must stay in order: once one of their messages is refused, all later ones are.
/// It also tells their link which copies were diverted instead.
#[derive(Clone, Debug, Default)]
pub struct Halt(Arc<HaltState>);

#[derive(Debug, Default)]
struct HaltState {
    is_set: AtomicBool,
    diverted: Mutex<Diverted>,
}

impl Halt {
    /// A message was refused.
    pub fn set(&self) {
        self.0.is_set.store(true, Ordering::Relaxed);
    }

    /// Whether one was.
    pub fn is_set(&self) -> bool {
        self.0.is_set.load(Ordering::Relaxed)
    }

    /// A copy for the full queue `queue` was dead-lettered or discarded.
    pub fn count_diverted(&self, queue: Arc<str>, is_discarded: bool) {
        let mut diverted = self.0.diverted.lock().unwrap_or_else(PoisonError::into_inner);
        diverted.copies += 1;
        diverted.discarded += u64::from(is_discarded);
        diverted.queue = Some(queue);
    }

    /// All such copies.
    pub fn diverted(&self) -> Diverted {
        self.0.diverted.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl BatchAnnotations {
    /// Takes one item for each record.
    pub fn new<'a>(
        each: impl Iterator<Item = Option<&'a Arc<Annotations>>> + Clone,
    ) -> BatchAnnotations {
        let has_any = each.clone().any(|marked| marked.is_some());
        let marked = || each.map(Option::<&_>::cloned).collect();
        BatchAnnotations(
            has_any.then(|| Arc::new(Carried { marked: marked(), ..Carried::default() })),
        )
    }

    /// For a batch that has crossed a federation link. `marked` has one item for each record.
    pub fn relayed(
        relay: Relay,
        halt: Option<Halt>,
        mut marked: Vec<Option<Arc<Annotations>>>,
    ) -> BatchAnnotations {
        if marked.iter().all(Option::is_none) {
            marked = Vec::new();
        }
        BatchAnnotations(Some(Arc::new(Carried {
            marked,
            relay: Some(relay),
            halt,
            ..Carried::default()
        })))
    }

    /// For a batch without marks whose publisher was confirmed earlier, and cannot be refused.
    pub fn parked_if_full() -> BatchAnnotations {
        BatchAnnotations(Some(Arc::new(Carried { is_parked_if_full: true, ..Carried::default() })))
    }

    /// Whether a full queue dead-letters or parks its copy, instead of refusing the message.
    #[inline]
    pub fn is_parked_if_full(&self) -> bool {
        self.0.as_ref().is_some_and(|carried| carried.is_parked_if_full)
    }

    /// Sets [`BatchAnnotations::times_ms`] of a relayed batch.
    #[must_use]
    pub fn with_times(mut self, times_ms: Vec<u64>) -> BatchAnnotations {
        if let Some(carried) = &mut self.0 {
            Arc::make_mut(carried).times_ms = times_ms;
        }
        self
    }

    /// The Unix time at which each of these records was appended to the stream that it is moved from.
    #[inline]
    pub fn times_ms(&self, records: Range<u32>) -> Option<&[u64]> {
        self.0.as_ref()?.times_ms.get(records.start as usize..records.end as usize)
    }

    /// The federation link that the batch has crossed, if any.
    #[inline]
    pub fn relay(&self) -> Option<&Relay> {
        self.0.as_ref()?.relay.as_ref()
    }

    /// What keeps a link's batches in order, if they must be.
    #[inline]
    pub fn halt(&self) -> Option<&Halt> {
        self.0.as_ref()?.halt.as_ref()
    }

    /// Whether no record is marked.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|carried| carried.marked.is_empty())
    }

    /// The annotations of a record, if it is marked.
    #[inline]
    pub fn of(&self, record: u32) -> Option<&Arc<Annotations>> {
        self.0.as_ref()?.marked.get(record as usize)?.as_ref()
    }

    /// The marks for a batch of these records alone.
    #[must_use]
    pub fn part(&self, records: Range<u32>) -> BatchAnnotations {
        match self.relay() {
            Some(relay) => BatchAnnotations::relayed(
                relay.clone(),
                self.halt().cloned(),
                records.clone().map(|at| self.of(at).cloned()).collect(),
            )
            .with_times(self.times_ms(records).unwrap_or_default().to_vec()),
            None if self.is_parked_if_full() => self.clone(),
            None => BatchAnnotations::new(records.map(|record| self.of(record))),
        }
    }
}

/// They are not part of the stored batch.
impl PartialEq for BatchAnnotations {
    fn eq(&self, _: &BatchAnnotations) -> bool {
        true
    }
}
