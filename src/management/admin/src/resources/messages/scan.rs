//! Looking through the messages of a queue or stream: which are wanted, and how far that got.
//!
//! The broker asks about the messages in its turns and goes on with others in between. What a search
//! may look at is bounded, and a place tells where the next one goes on.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use isthmus_broker::{Consumer, ConsumerEnd, Message};
use isthmus_model::{Candidate, Encodings, Filter, FilterContext, Sequence};
use isthmus_selector::{Selected, Selector};
use regex::bytes::{Regex, RegexBuilder};

use super::decoded;
use crate::api::ApiError;
use crate::decoding::user_records;

/// How long one request may look.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(2);

/// After so many messages a search is asked again whether it goes on.
const STRETCH: u64 = 1000;

/// A paced search pauses after this many looks. Otherwise it would occupy the engine and two cores.
const STEP_LOOKS: u64 = 400;
const STEP_PAUSE: Duration = Duration::from_millis(1);

/// Bytes of a body that are searched for text in about the time of one look.
const SEARCHED_BYTES: u64 = 1024;

/// The beginning of a body that is searched for text: a millisecond or two. One message is looked at
/// within one turn of the broker, and bodies can have 128 MiB.
const SEARCHED_BYTES_MAX: usize = 1 << 20;

/// The longest text that is searched for.
const TEXT_BYTES_MAX: usize = 1000;

/// Nothing more.
const END: Range<Sequence> = Sequence::MAX..Sequence::MAX;

/// What is looked for.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    selected: Option<Selected>,
    text: Option<Regex>,
    /// The text's bytes if it is a UUID. SQS, SNS and AMQP 1.0 store message IDs in that form.
    uuid: Option<[u8; 16]>,
    /// Whether the text may also be in the properties, the headers or the routing key.
    pub(super) is_text_anywhere: bool,
}

impl Conditions {
    /// # Errors
    /// If the selector makes no sense, or the text is too long.
    pub(crate) fn new(
        selector: Option<&str>,
        text: Option<&str>,
        encodings: Encodings,
    ) -> Result<Conditions, ApiError> {
        let (selector, text) = (selector.unwrap_or_default(), text.unwrap_or_default());
        let selected = match selector.trim() {
            "" => None,
            selector => {
                let selector = Selector::parse(selector)
                    .map_err(|error| ApiError::Invalid(format!("selector: {error}")))?;
                Some(Selected { selector, encodings })
            }
        };
        if text.len() > TEXT_BYTES_MAX {
            let why = format!("text: it has more than {TEXT_BYTES_MAX} bytes");
            return Err(ApiError::Invalid(why));
        }
        let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        let uuid = u128::from_str_radix(&text.replace('-', ""), 16).ok().filter(|_| is_uuid);
        let uuid = uuid.map(u128::to_be_bytes);
        let text = if text.is_empty() {
            None
        } else {
            let mut pattern = RegexBuilder::new(&regex::escape(text));
            let pattern = pattern.case_insensitive(true).build();
            Some(pattern.map_err(|error| ApiError::Invalid(format!("text: {error}")))?)
        };
        Ok(Conditions { selected, text, uuid, is_text_anywhere: false })
    }

    /// Whether every message will do.
    pub(crate) fn are_none(&self) -> bool {
        self.selected.is_none() && self.text.is_none()
    }

    /// Whether a message that was read from a stream matches. This runs outside the core, so it can
    /// afford to search the decoded body too. May block.
    pub(crate) fn matches(&self, message: &Message, encodings: Encodings) -> bool {
        let ((batch, record), delivery) = (message.record(), message.delivery());
        let arrived_at = delivery.appended_at.unwrap_or_default();
        let candidate = Candidate {
            batch,
            record,
            redelivered: false,
            delivery_count: 0,
            annotations: delivery.annotations.as_deref(),
            context: FilterContext { arrived_at },
        };
        let has_text = |text: &Regex| {
            text.is_match(searched(message.body()))
                || decoded::decode(message, encodings).is_some_and(|it| text.is_match(&it.body))
        };
        self.selected.as_ref().is_none_or(|selected| selected.wants(&candidate))
            && self.text.as_ref().is_none_or(has_text)
    }

    fn hold_for(&self, candidate: &Candidate<'_>) -> bool {
        let Candidate { batch, record, .. } = *candidate;
        let has_id =
            |id: [u8; 16]| memchr::memmem::find(searched(batch.head(record)), &id).is_some();
        let has_text = |text: &Regex| {
            text.is_match(searched(batch.body(record)))
                || self.is_text_anywhere
                    && (text.is_match(searched(batch.head(record)))
                        || self.uuid.is_some_and(has_id)
                        || text.is_match(batch.routing_key(record).as_bytes()))
        };
        self.selected.as_ref().is_none_or(|selected| selected.wants(candidate))
            && self.text.as_ref().is_none_or(has_text)
    }
}

/// Whether `key` is the routing key, or the partition key of a record in a KPL aggregate. May block.
pub(crate) fn has_key(message: &Message, key: &str) -> bool {
    let moved = message.delivery().annotations.as_ref().and_then(|it| it.routing_key.as_deref());
    moved.unwrap_or(message.routing_key()) == key
        || user_records(&decoded::body(message))
            .is_some_and(|records| records.iter().any(|record| record.partition_key == key))
}

/// The part of a body that is searched for text.
fn searched(body: &[u8]) -> &[u8] {
    &body[..body.len().min(SEARCHED_BYTES_MAX)]
}

/// Where a look at a queue goes on: behind a message. The queue is in the order of priorities and,
/// within each, of sequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    after: Sequence,
    /// `None` where the queue has no priorities.
    priority: Option<u8>,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.priority {
            None => write!(f, "{}", self.after),
            Some(priority) => write!(f, "{}.{priority}", self.after),
        }
    }
}

impl FromStr for Place {
    type Err = ApiError;

    fn from_str(text: &str) -> Result<Place, ApiError> {
        let (after, priority) = match text.split_once('.') {
            None => (text, None),
            Some((after, priority)) => (after, Some(priority)),
        };
        let place = || {
            let priority = priority.map(str::parse).transpose().ok()?;
            Some(Place { after: after.parse().ok()?, priority })
        };
        place().ok_or_else(|| {
            let why = format!("after: {text:?} is neither a sequence nor a value of `next`");
            ApiError::Invalid(why)
        })
    }
}

/// A look through a queue, from one place on.
#[derive(Debug)]
pub(super) struct Search {
    conditions: Arc<Conditions>,
    from: Option<Place>,
    /// Which sequences may be wanted, in order.
    within: Vec<Range<Sequence>>,
    until: Instant,
    looked_at: AtomicU64,
    /// The priority that it is at.
    priority: AtomicU8,
    has_priorities: AtomicBool,
    stopped: OnceLock<Place>,
    /// The looks since the last pause, if it is paced.
    step_looks: Option<AtomicU64>,
    /// Whether the last message was wanted only to end a step.
    is_step_over: AtomicBool,
}

impl Search {
    /// Looks from `from` on for what has one of the sequences `within` and meets the conditions.
    pub(super) fn new(
        conditions: Arc<Conditions>,
        from: Option<Place>,
        within: Vec<Range<Sequence>>,
    ) -> Search {
        let has_priorities = from.is_some_and(|place| place.priority.is_some());
        Search {
            conditions,
            from,
            within,
            until: Instant::now() + TIME_MAX,
            looked_at: AtomicU64::new(0),
            priority: AtomicU8::new(0),
            has_priorities: has_priorities.into(),
            stopped: OnceLock::new(),
            step_looks: None,
            is_step_over: AtomicBool::new(false),
        }
    }

    /// Makes it pause between steps. Its matches must be read with [`Search::next_match`].
    pub(super) fn paced(self) -> Search {
        Search { step_looks: Some(AtomicU64::new(0)), ..self }
    }

    pub(super) async fn next_match(
        &self,
        consumer: &mut Consumer,
    ) -> Result<Option<Message>, ConsumerEnd> {
        while let Some(message) = consumer.search_next().await? {
            if !self.is_step_over.swap(false, Ordering::Relaxed) {
                return Ok(Some(message));
            }
            tokio::time::sleep(STEP_PAUSE).await;
        }
        Ok(None)
    }

    /// Counts a message that does not match. Taking it uses up the credit, which stops the scan.
    fn ends_step(&self, candidate: &Candidate<'_>) -> bool {
        let Some(looks) = &self.step_looks else { return false };
        let is_over = looks.fetch_add(self.looks(candidate), Ordering::Relaxed) >= STEP_LOOKS;
        if is_over {
            looks.store(0, Ordering::Relaxed);
            self.is_step_over.store(true, Ordering::Relaxed);
        }
        is_over
    }

    /// How many messages it has looked at.
    pub(super) fn looked_at(&self) -> u64 {
        self.looked_at.load(Ordering::Relaxed)
    }

    /// Where it gave up, if its time was over before the queue was.
    pub(super) fn stopped(&self) -> Option<Place> {
        self.stopped.get().copied()
    }

    /// The place behind the message `sequence`, the last that it was allowed to find.
    pub(super) fn behind(&self, sequence: Sequence) -> Place {
        let has_priorities = self.has_priorities.load(Ordering::Relaxed);
        let priority = has_priorities.then(|| self.priority.load(Ordering::Relaxed));
        Place { after: sequence, priority }
    }

    /// Where it begins among messages of this priority; `None` if it has seen all of them.
    fn start(&self, priority: u8, first: Sequence) -> Option<Sequence> {
        let Some(from) = self.from else { return Some(first) };
        match from.priority {
            Some(seen) if priority > seen => None,
            Some(seen) if priority < seen => Some(first),
            _ => Some(first.max(from.after.saturating_add(1))),
        }
    }
}

impl Filter for Search {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        self.looked_at.fetch_add(1, Ordering::Relaxed);
        self.conditions.hold_for(candidate) || self.ends_step(candidate)
    }

    fn looks(&self, candidate: &Candidate<'_>) -> u64 {
        let Conditions { selected, text, is_text_anywhere, .. } = &*self.conditions;
        let head_bytes = if *is_text_anywhere { u64::from(candidate.record.head.len) } else { 0 };
        let body_bytes = u64::from(candidate.record.body.len).min(SEARCHED_BYTES_MAX as u64);
        let searched = if text.is_some() { (head_bytes + body_bytes) / SEARCHED_BYTES } else { 0 };
        selected.as_ref().map_or(1, |selected| selected.looks(candidate)) + searched
    }

    fn next(&self, priority: u8, first: Sequence) -> Range<Sequence> {
        self.priority.store(priority, Ordering::Relaxed);
        if priority > 0 {
            self.has_priorities.store(true, Ordering::Relaxed);
        }
        let Some(start) = self.start(priority, first) else { return END };
        if Instant::now() >= self.until {
            // The same place is named again by the next search, whatever has come before it since.
            self.stopped.get_or_init(|| self.behind(start.saturating_sub(1)));
            return END;
        }
        let at = self.within.partition_point(|range| range.end <= start);
        let Some(range) = self.within.get(at) else { return END };
        let start = start.max(range.start);
        start..range.end.min(start.saturating_add(STRETCH))
    }
}

/// Sequences as ranges, in order.
pub(super) fn ranges(mut sequences: Vec<Sequence>) -> Vec<Range<Sequence>> {
    sequences.sort_unstable();
    let mut ranges: Vec<Range<Sequence>> = Vec::new();
    for sequence in sequences {
        match ranges.last_mut() {
            Some(last) if sequence < last.end => {}
            Some(last) if sequence == last.end => last.end = sequence.saturating_add(1),
            _ => ranges.push(sequence..sequence.saturating_add(1)),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Vec<Range<Sequence>> {
        std::iter::once(0..5000).collect()
    }

    fn search(from: &str, within: Vec<Range<Sequence>>) -> Search {
        let from = (!from.is_empty()).then(|| from.parse().expect("a place"));
        Search::new(Arc::default(), from, within)
    }

    #[test]
    fn search_goes_on_behind_its_place() {
        assert_eq!(search("", all()).next(0, 7), 7..1007);
        assert_eq!(search("9", all()).next(0, 7), 10..1010);
        assert_eq!(search("9", all()).next(3, 7), 10..1010);
        let with_priority = search("9.3", all());
        assert_eq!(with_priority.next(4, 1), END);
        assert_eq!(with_priority.next(3, 1), 10..1010);
        assert_eq!(with_priority.next(2, 1), 1..1001);
        assert_eq!(with_priority.behind(20).to_string(), "20.2");
        assert_eq!(search("9", all()).behind(20).to_string(), "20");
        assert_eq!(search("", all()).next(0, 5000), END);
        assert_eq!(search(&Sequence::MAX.to_string(), all()).next(0, 7), END);
        for wrong in ["x", "1.x", "-1", "1.256", ""] {
            assert!(wrong.parse::<Place>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_the_beginning_of_a_long_body_is_searched() {
        let mut body = vec![b'.'; SEARCHED_BYTES_MAX + 1];
        body[SEARCHED_BYTES_MAX - 1..].copy_from_slice(b"ab");
        let finds = |text: &str| {
            let conditions = Conditions::new(None, Some(text), Encodings(&[])).expect("a text");
            conditions.text.expect("it is looked for").is_match(searched(&body))
        };
        assert!(finds("A"));
        assert!(!finds("b"));
        assert_eq!(searched(b"short"), b"short");
    }

    #[test]
    fn search_passes_over_what_was_not_chosen() {
        let chosen = search("", ranges(vec![900, 5, 6, 7, 6, 901]));
        assert_eq!(chosen.next(0, 1), 5..8);
        assert_eq!(chosen.next(0, 6), 6..8);
        assert_eq!(chosen.next(0, 8), 900..902);
        assert_eq!(chosen.next(0, 902), END);
        let last = ranges(vec![Sequence::MAX - 1, Sequence::MAX]);
        assert_eq!(search("", last).next(0, 7).end, Sequence::MAX);
    }

    #[test]
    fn search_whose_time_is_over_says_where_it_was() {
        let search = Search { until: Instant::now(), ..search("", all()) };
        assert_eq!(search.next(0, 41), END);
        assert_eq!(search.next(0, 700), END);
        assert_eq!(search.stopped().map(|place| place.to_string()), Some("40".to_owned()));
    }
}
