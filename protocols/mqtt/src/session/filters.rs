//! The subscriptions that are not shared, and which of them a message is for.
//!
//! For most messages no filter has to be found: if all filters of a lane were granted the same, it
//! does not matter for which of them a message has come. Otherwise the matching filters are found
//! by walking the ordered filters level by level, which takes a few look-ups a level however many
//! filters there are. The result is cached for the next message of the topic.

use std::collections::HashMap;
use std::sync::Arc;

use super::by_filter::ByFilter;
use super::lanes::Lane;
use super::notes::Options;
use crate::codec::Qos;
use crate::codec::topic::Filter;
use crate::convert::topic::swapped_text;

/// Topics in the cache. When it is full it is emptied, which costs a walk for each topic.
const CACHED_MAX: usize = 1024;

/// Longer topics are not cached: they are rare, and could be used to fill the memory.
const CACHED_BYTES_MAX: usize = 256;

/// Up to this many filters, comparing each one is faster than the walk.
const COMPARED_MAX: u32 = 8;

/// A filter's state.
#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    /// What the client has asked for last; nothing if it has unsubscribed.
    asked: Option<Options>,
    /// What the broker has done.
    active: Option<Options>,
}

/// What one copy of a message is for: a subscription with an identifier, or all those without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Granted {
    /// The highest QoS.
    pub(super) qos: Qos,
    pub(super) retain_as_published: bool,
    /// The Subscription Identifier [MQTT-3.3.4-5].
    pub(super) id: Option<u32>,
}

impl Granted {
    fn new(qos: Qos, retain_as_published: bool) -> Granted {
        Granted { qos, retain_as_published, id: None }
    }
}

/// The copies of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Grants {
    One(Granted),
    /// In the order of their identifiers.
    Several(Vec<Granted>),
}

impl Grants {
    fn of(all: &[Granted]) -> Option<Grants> {
        match all {
            [] => None,
            [one] => Some(Grants::One(*one)),
            several => Some(Grants::Several(several.to_vec())),
        }
    }

    pub(super) fn as_slice(&self) -> &[Granted] {
        match self {
            Grants::One(one) => std::slice::from_ref(one),
            Grants::Several(several) => several,
        }
    }
}

/// Why a message is in its lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// It was published.
    Routed,
    /// It was retained, and is for one new subscription, with this identifier.
    Recalled(Option<u32>),
}

/// The copies that each lane has of a topic, in the order of their identifiers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Matched([Box<[Granted]>; 4]);

impl Matched {
    fn of(&self, lane: Lane) -> &[Granted] {
        &self.0[lane as usize]
    }
}

/// What messages are for, by routing key.
type Cache = HashMap<Box<str>, Arc<Matched>>;

/// The subscriptions of a session.
#[derive(Debug, Default)]
pub(super) struct Filters {
    all: ByFilter<Entry>,
    /// Filters that are asked for.
    asked: u32,
    /// Their bytes.
    asked_bytes: u32,
    /// Active ones with a Subscription Identifier.
    with_id: u32,
    /// A bit for each lane that may hold messages of a subscription that has ended.
    lanes_with_leftovers: u8,
    /// How many are active of each class, in the order of the classes; none that has none.
    classes: Box<[(Class, u32)]>,
    /// `None` until something is looked for.
    cache: Option<Box<Cache>>,
}

/// Active filters that come by the same lane and were granted the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    /// Its number.
    lane: u8,
    /// Its bits.
    qos: u8,
    retain_as_published: bool,
}

impl Class {
    fn of(options: &Options) -> Class {
        Class {
            lane: options.lane() as u8,
            qos: options.qos.bits(),
            retain_as_published: options.retain_as_published,
        }
    }
}

impl Filters {
    /// How many the client has.
    pub(super) fn len(&self) -> usize {
        self.asked as usize
    }

    /// Bytes of the filters that the client has.
    pub(super) fn bytes(&self) -> usize {
        self.asked_bytes as usize
    }

    /// The filters that the client has, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, Options)> {
        self.all.from("").filter_map(|(filter, entry)| Some((filter, entry.asked?)))
    }

    /// What `filter` is wanted with.
    pub(super) fn asked(&self, filter: &str) -> Option<Options> {
        self.all.get(filter).and_then(|entry| entry.asked)
    }

    /// Notes that the client wants `filter` with `options`, or no more; returns what it wanted.
    pub(super) fn ask(&mut self, filter: &str, options: Option<Options>) -> Option<Options> {
        if options.is_none() && !self.all.contains(filter) {
            return None;
        }
        let entry = self.all.get_or_default(filter);
        let before = std::mem::replace(&mut entry.asked, options);
        self.asked = self.asked + u32::from(options.is_some()) - u32::from(before.is_some());
        let bytes = |options: Option<Options>| options.map_or(0, |_| filter.len() as u32);
        self.asked_bytes = self.asked_bytes + bytes(options) - bytes(before);
        before
    }

    /// Notes that the broker has made `filter` what `options` say, or undone it.
    pub(super) fn activate(&mut self, filter: &str, options: Option<Options>) {
        let Some(entry) = self.all.get_mut(filter) else { return };
        let before = std::mem::replace(&mut entry.active, options);
        if entry.asked.is_none() && options.is_none() {
            self.all.remove(filter);
        }
        if let Some(before) = before {
            if options.is_none_or(|options| options.lane() != before.lane()) {
                self.expect_leftovers(before.lane());
            }
            self.count(Class::of(&before), -1);
            self.with_id -= u32::from(before.id.is_some());
        }
        if let Some(options) = options {
            self.count(Class::of(&options), 1);
            self.with_id += u32::from(options.id.is_some());
        }
        self.cache = None;
    }

    pub(super) fn expect_leftovers(&mut self, lane: Lane) {
        self.lanes_with_leftovers |= 1 << lane.number();
    }

    /// Whether `lane` would deliver messages that no subscription's permission check covers.
    pub(super) fn may_deliver_leftovers(&self, lane: Lane) -> bool {
        self.lanes_with_leftovers & 1 << lane.number() != 0
    }

    /// Whether an active filter matches `routing_key`.
    pub(super) fn matches(&self, routing_key: &str) -> bool {
        let topic = swapped_text(routing_key);
        if self.asked <= COMPARED_MAX {
            let mut active = self.all.from("").filter(|(_, entry)| entry.active.is_some());
            return active.any(|(filter, _)| Filter { group: None, filter }.matches(&topic));
        }
        let mut is_found = false;
        self.for_each_match(&topic, |_| is_found = true);
        is_found
    }

    /// Whether an active filter of `lane` matches `routing_key`.
    pub(super) fn matches_in(&mut self, lane: Lane, routing_key: &str) -> bool {
        !self.matched(routing_key).of(lane).is_empty()
    }

    /// One of `class` more, or less.
    fn count(&mut self, class: Class, change: i32) {
        let mut classes = std::mem::take(&mut self.classes).into_vec();
        match classes.binary_search_by_key(&class, |(each, _)| *each) {
            Ok(at) => {
                let count = &mut classes[at].1;
                *count = count.saturating_add_signed(change);
                if *count == 0 {
                    classes.remove(at);
                }
            }
            Err(at) => {
                debug_assert!(change > 0, "one less of none");
                classes.reserve_exact(1);
                classes.insert(at, (class, 1));
            }
        }
        self.classes = classes.into();
    }

    /// The classes of a lane.
    fn classes_of(&self, lane: Lane) -> impl DoubleEndedIterator<Item = Class> {
        let classes = self.classes.iter().map(|(class, _)| *class);
        classes.filter(move |class| class.lane == lane as u8)
    }

    /// Notes that the broker has refused what was asked for last; returns what is there still.
    pub(super) fn refuse(&mut self, filter: &str, options: Options) -> Option<Options> {
        let active = self.active(filter);
        if self.asked(filter) == Some(options) {
            self.ask(filter, active);
        }
        if active.is_none() && self.asked(filter).is_none() {
            self.all.remove(filter);
        }
        active
    }

    /// What the broker has made of `filter`.
    pub(super) fn active(&self, filter: &str) -> Option<Options> {
        self.all.get(filter).and_then(|entry| entry.active)
    }

    /// The QoS that all messages of a lane are granted, if they tell nothing of the filters that
    /// they are for: neither Subscription Identifiers nor whether they were published as retained.
    pub(super) fn tell_only(&self, lane: Lane) -> Option<Qos> {
        let granted = self.same_for_all(lane)?;
        (!granted.retain_as_published).then_some(granted.qos)
    }

    /// What every message of `lane` is for, if that is the same for all of them.
    fn same_for_all(&self, lane: Lane) -> Option<Granted> {
        if self.with_id > 0 || lane == Lane::Qos0 && self.has_any(Lane::Qos1) {
            return None;
        }
        let mut classes = self.classes_of(lane);
        let class = classes.next()?;
        if classes.next().is_some() {
            return None;
        }
        Some(Granted::new(Qos::from_bits(class.qos)?, class.retain_as_published))
    }

    fn has_any(&self, lane: Lane) -> bool {
        self.classes_of(lane).next().is_some()
    }

    /// What a message of `lane` that no filter matches is for: it was bound for by somebody else,
    /// or comes after its subscription has ended. The highest QoS that the lane's filters have.
    fn unmatched(&self, lane: Lane) -> Granted {
        let highest = self.classes_of(lane).next_back().and_then(|class| Qos::from_bits(class.qos));
        let least = if lane.is_acknowledged() { Qos::AtLeastOnce } else { Qos::AtMostOnce };
        Granted::new(highest.unwrap_or(least), false)
    }

    /// What the message with `routing_key` that came by `lane` is for; `None` if it is not to be
    /// delivered: its topic begins with `$` and the filters that it came for with a wildcard
    /// [MQTT-4.7.2-1], or its only copy comes with a higher QoS by another lane.
    pub(super) fn granted(
        &mut self,
        lane: Lane,
        routing_key: &str,
        arrival: Arrival,
    ) -> Option<Grants> {
        let is_system = routing_key.starts_with('$');
        if !is_system && let Some(granted) = self.same_for_all(lane) {
            return Some(Grants::One(granted));
        }
        let matched = self.matched(routing_key);
        let (own, higher) = (matched.of(lane), matched.of(Lane::Qos1));
        let unmatched =
            |id| (!is_system).then(|| Grants::One(Granted { id, ..self.unmatched(lane) }));
        match arrival {
            Arrival::Recalled(id) => match own.iter().find(|granted| granted.id == id) {
                Some(granted) => Some(Grants::One(*granted)),
                // An import, or an earlier release, has not said which subscription it is for.
                None if id.is_none() && !is_system => Grants::of(own).or_else(|| unmatched(None)),
                None => unmatched(id),
            },
            Arrival::Routed if lane == Lane::Qos0 && !higher.is_empty() => {
                let has_merged = |all: &[Granted]| all.first().is_some_and(|it| it.id.is_none());
                Grants::of(&own[usize::from(has_merged(own) && has_merged(higher))..])
            }
            Arrival::Routed => Grants::of(own).or_else(|| unmatched(None)),
        }
    }

    fn matched(&mut self, routing_key: &str) -> Arc<Matched> {
        if let Some(matched) = self.cache.as_ref().and_then(|cache| cache.get(routing_key)) {
            return Arc::clone(matched);
        }
        let mut lanes: [Vec<Granted>; 4] = Default::default();
        self.for_each_match(&swapped_text(routing_key), |options| {
            let Options { qos, retain_as_published, id, .. } = *options;
            lanes[options.lane() as usize].push(Granted { qos, retain_as_published, id });
        });
        let matched = Arc::new(Matched(lanes.map(merged)));
        if routing_key.len() <= CACHED_BYTES_MAX {
            let cache = self.cache.get_or_insert_default();
            if cache.len() >= CACHED_MAX {
                cache.clear();
            }
            cache.insert(routing_key.into(), Arc::clone(&matched));
        }
        matched
    }

    /// Calls `found` with every active filter that matches the topic name `topic`.
    fn for_each_match(&self, topic: &str, mut found: impl FnMut(&Options)) {
        let mut look = |filter: &str| {
            if let Some(options) = self.all.get(filter).and_then(|entry| entry.active.as_ref()) {
                found(options);
            }
        };
        // Beginnings of filters that match as many levels, with the rest of the topic.
        let mut beginnings = vec![(String::new(), topic)];
        while let Some((beginning, rest)) = beginnings.pop() {
            let takes_wildcards = !beginning.is_empty() || !topic.starts_with('$');
            if takes_wildcards {
                look(&format!("{beginning}#"));
            }
            let (level, behind) = match rest.split_once('/') {
                Some((level, behind)) => (level, Some(behind)),
                None => (rest, None),
            };
            for level in [level, "+"].into_iter().take(1 + usize::from(takes_wildcards)) {
                let mut longer = format!("{beginning}{level}");
                if behind.is_none() {
                    look(&longer);
                }
                longer.push('/');
                match behind {
                    Some(behind) if self.has_beginning(&longer) => {
                        beginnings.push((longer, behind));
                    }
                    Some(_) => {}
                    // The level before `/#` matches as well.
                    None => {
                        longer.push('#');
                        look(&longer);
                    }
                }
            }
        }
    }

    /// Whether a filter begins so.
    fn has_beginning(&self, beginning: &str) -> bool {
        let first = self.all.from(beginning).next();
        first.is_some_and(|(filter, _)| filter.starts_with(beginning))
    }
}

/// Sorts the grants of matching filters, and merges those without an identifier [MQTT-3.3.4-2].
fn merged(mut all: Vec<Granted>) -> Box<[Granted]> {
    all.sort_by_key(|granted| granted.id);
    all.dedup_by(|next, kept| {
        if next.id.is_none() {
            kept.qos = kept.qos.max(next.qos);
            kept.retain_as_published |= next.retain_as_published;
        }
        next.id.is_none()
    });
    all.into()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::codec::RetainHandling;

    fn options(qos: Qos, id: Option<u32>) -> Options {
        Options {
            is_queued: false,
            qos,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Send,
            id,
        }
    }

    fn with(filters: &[(&str, Options)]) -> Filters {
        let mut all = Filters::default();
        for (filter, options) in filters {
            all.ask(filter, Some(*options));
            all.activate(filter, Some(*options));
        }
        all
    }

    proptest! {
        /// The walk finds what a look at each filter finds.
        #[test]
        fn every_matching_filter_is_found(
            filters in vec("(\\$|a|b||\\+)(/(a|b||\\+)){0,4}(/#)?|#", 0..20),
            topic in "(\\$|a|b|)(/(a|b|)){0,4}",
        ) {
            let filters: std::collections::BTreeSet<String> =
                filters.into_iter().filter(|filter| !filter.is_empty()).collect();
            let mut all = Filters::default();
            for (id, filter) in filters.iter().enumerate() {
                let options = Some(options(Qos::AtLeastOnce, Some(id as u32 + 1)));
                all.ask(filter, options);
                all.activate(filter, options);
            }
            let mut found = Vec::new();
            all.for_each_match(&topic, |options| found.extend(options.id));
            found.sort_unstable();
            let expected: Vec<u32> = filters
                .iter()
                .enumerate()
                .filter(|(_, filter)| Filter { group: None, filter }.matches(&topic))
                .map(|(id, _)| id as u32 + 1)
                .collect();
            prop_assert_eq!(all.matches(&swapped_text(&topic)), !expected.is_empty());
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn only_filters_without_an_identifier_are_merged() {
        use Arrival::{Recalled, Routed};
        use Qos::{AtLeastOnce, AtMostOnce, ExactlyOnce};
        let mut all = with(&[
            ("a/#", options(AtLeastOnce, Some(2))),
            ("a/+", options(ExactlyOnce, None)),
            ("a/b", options(AtLeastOnce, None)),
            ("+/b", options(AtMostOnce, Some(1))),
            ("#", options(AtMostOnce, None)),
        ]);
        let mut copies = |lane, key, arrival| {
            let grants = all.granted(lane, key, arrival);
            Vec::from_iter(grants.iter().flat_map(Grants::as_slice).map(|it| (it.id, it.qos)))
        };
        let both = [(None, ExactlyOnce), (Some(2), AtLeastOnce)];
        assert_eq!(copies(Lane::Qos1, "a.b", Routed), both);
        assert_eq!(copies(Lane::Qos0, "a.b", Routed), [(Some(1), AtMostOnce)]);
        assert_eq!(copies(Lane::Qos0, "a.c", Routed), [], "it comes by the other lane");
        assert_eq!(copies(Lane::Qos0, "a", Routed), [(None, AtMostOnce)]);
        assert_eq!(copies(Lane::Qos0, "a.b", Recalled(None)), [(None, AtMostOnce)]);
        assert_eq!(copies(Lane::Qos1, "a.b", Recalled(Some(2))), [(Some(2), AtLeastOnce)]);
        assert_eq!(copies(Lane::Qos0, "$SYS.b", Routed), []);
        assert_eq!(copies(Lane::Qos0, "$SYS.b", Recalled(Some(1))), []);
    }

    #[test]
    fn equal_grants_need_no_lookup() {
        let mut all =
            with(&[("a", options(Qos::ExactlyOnce, None)), ("b", options(Qos::ExactlyOnce, None))]);
        let one = |qos| Some(Grants::One(Granted::new(qos, false)));
        assert_eq!(all.granted(Lane::Qos1, "a", Arrival::Routed), one(Qos::ExactlyOnce));
        assert!(all.cache.is_none());
        let other = options(Qos::AtLeastOnce, None);
        all.ask("b", Some(other));
        all.activate("b", Some(other));
        assert_eq!(all.granted(Lane::Qos1, "a", Arrival::Routed), one(Qos::ExactlyOnce));
        assert_eq!(all.granted(Lane::Qos1, "b", Arrival::Routed), one(other.qos));
        assert_eq!(all.granted(Lane::Qos1, "unmatched", Arrival::Routed), one(Qos::ExactlyOnce));
        assert_eq!(all.cache.map(|cache| cache.len()), Some(3));
    }

    #[test]
    fn a_refused_change_restores_the_subscription() {
        let (before, after) = (options(Qos::AtLeastOnce, None), options(Qos::ExactlyOnce, None));
        let mut all = with(&[("a", before)]);
        all.ask("a", Some(after));
        assert_eq!(all.refuse("a", after), Some(before));
        assert_eq!((all.asked("a"), all.len()), (Some(before), 1));
        all.ask("b", Some(after));
        assert_eq!(all.refuse("b", after), None);
        assert_eq!((all.asked("b"), all.len()), (None, 1));
        all.ask("a", None);
        all.activate("a", None);
        assert!(all.len() == 0 && all.all.is_empty());
    }
}
