//! Every fact round-trips, and nothing else is read: not a part of an entry, and
//! not an entry with damage, which is an error or another entry but never a panic or an allocation
//! of a size that the damage made up.

#![allow(clippy::unwrap_used)] // a failed test may panic

mod strategies;

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::{Batch, BindingDef, Destination, Table, Value, Will};
use proptest::collection::vec;
use proptest::prelude::*;

use self::strategies::*;
use super::*;
use crate::Placement;
use crate::clients::ClientChange;
use crate::testing::cases;

fn encoded(entry: &LogEntry) -> Bytes {
    let mut payload = Vec::new();
    encode(entry, &mut payload);
    payload.into()
}

/// All that a message says.
fn message(batch: &Batch, record: u32) -> impl PartialEq + std::fmt::Debug + use<> {
    let r = &batch.records[record as usize];
    let address = (batch.exchange(r).to_owned(), batch.routing_key(r).to_owned());
    let payload = (batch.head(r).to_vec(), batch.body(r).to_vec());
    (batch.encoding, address, payload, r.ttl_ms, r.priority, r.flags)
}

/// The messages that came into queues, as (queue, sequence) sees them, in the order of the
/// placements.
fn placed(
    batch: &Batch,
    placements: &[Placement],
) -> Vec<((QueueId, u64), impl PartialEq + std::fmt::Debug + use<>)> {
    let each = |p: &Placement| {
        let p = *p;
        (0..p.len).map(move |i| ((p.queue, p.first + u64::from(i)), p.record + i))
    };
    let records = placements.iter().flat_map(each);
    records.map(|(position, record)| (position, message(batch, record))).collect()
}

fn same(read: &Fact, written: &Fact) -> Result<(), TestCaseError> {
    match (read, written) {
        (
            Fact::Enqueue { batch: a, placements: p, annotations: x },
            Fact::Enqueue { batch: b, placements: q, annotations: y },
        ) => {
            prop_assert_eq!(placed(a, p), placed(b, q));
            prop_assert_eq!(x, y);
            let kept: std::collections::BTreeSet<u32> =
                q.iter().flat_map(|p| p.record..p.record + p.len).collect();
            prop_assert_eq!(a.records.len(), kept.len(), "what went nowhere is not written");
        }
        (Fact::Restore { batch: a, .. }, Fact::Restore { batch: b, .. }) => {
            let all = |batch: &Batch| -> Vec<_> {
                (0..batch.records.len() as u32).map(|i| message(batch, i)).collect()
            };
            prop_assert_eq!(all(a), all(b));
            let without_batch = |fact: &Fact| match fact.clone() {
                Fact::Restore {
                    queue, first, enqueued_at, delivery_count, annotations, ..
                } => (queue, first, enqueued_at, delivery_count, annotations),
                _ => unreachable!(),
            };
            prop_assert_eq!(without_batch(read), without_batch(written));
        }
        (
            Fact::Client { key: k, change: ClientChange::Opened { user, expiry_ms, will } },
            Fact::Client {
                key: l,
                change: ClientChange::Opened { user: u, expiry_ms: e, will: w },
            },
        ) => {
            prop_assert_eq!((k, user, expiry_ms), (l, u, e));
            let said = |will: &Option<Will>| {
                will.as_ref()
                    .map(|will| (message(&will.batch, 0), will.delay_ms, will.keep_alive_s))
            };
            prop_assert_eq!(said(will), said(w));
        }
        (
            Fact::Retain { batch: a, record: None, .. },
            Fact::Retain {
                vhost,
                exchange,
                key,
                batch: b,
                record: None,
                since,
                annotations,
                publisher,
            },
        ) => {
            prop_assert_eq!(message(a, 0), message(b, 0));
            let written = Fact::Retain {
                vhost: Arc::clone(vhost),
                exchange: Arc::clone(exchange),
                key: Arc::clone(key),
                batch: Arc::clone(a),
                record: None,
                since: *since,
                annotations: annotations.clone(),
                publisher: publisher.clone(),
            };
            prop_assert_eq!(read, &written);
        }
        _ => prop_assert_eq!(read, written),
    }
    Ok(())
}

/// A fact of one record of a batch, that is of the messages that are enqueued if `enqueued` says
/// so.
fn kept_of(batch: &Batch, record: u32, enqueued: bool) -> Fact {
    Fact::Retain {
        vhost: "v".into(),
        exchange: "e".into(),
        key: format!("{record}").into(),
        batch: Arc::new(batch.compacted(record, 1)),
        record: enqueued.then_some(record),
        since: Time(7),
        annotations: None,
        publisher: None,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(96)))]

    #[test]
    fn entry_round_trips(entry in entry()) {
        let payload = encoded(&entry);
        let read = decode(&payload).unwrap();
        prop_assert_eq!(read.time, entry.time);
        prop_assert_eq!(read.facts.len(), entry.facts.len());
        for (read, written) in read.facts.iter().zip(&entry.facts) {
            same(read, written)?;
        }
        // What was read is written the same again: a replica may pass it on.
        prop_assert_eq!(encoded(&read), payload);
    }

    #[test]
    fn retained_message_of_the_same_entry_is_written_once(
        (batch, placements) in batch().prop_flat_map(|batch| {
            let records = batch.records.len() as u32;
            (Just(batch), placements(records))
        }),
    ) {
        let placed = |at: u32| placements.iter().any(|p| (p.record..p.record + p.len).contains(&at));
        let records = 0..batch.records.len() as u32;
        let enqueue = Fact::Enqueue {
            batch: Arc::clone(&batch),
            placements: placements.clone(),
            annotations: None,
        };
        let without = LogEntry { time: Time(7), facts: vec![enqueue.clone()] };
        let kept = records.clone().map(|record| kept_of(&batch, record, true));
        let entry = LogEntry { time: Time(7), facts: [enqueue].into_iter().chain(kept).collect() };
        let payload = encoded(&entry);
        let read = decode(&payload).unwrap();
        for (record, fact) in records.clone().zip(&read.facts[1..]) {
            let Fact::Retain { batch: one, record: number, .. } = fact else { unreachable!() };
            prop_assert_eq!(message(one, 0), message(&batch, record));
            prop_assert_eq!(number.is_some(), placed(record));
        }
        // Beside what is placed, only addresses: 20 bytes and none of a body's.
        let in_full = |record: u32| 60 + u64::from(batch.records[record as usize].body.len);
        let expected: u64 = records.map(|r| if placed(r) { 20 } else { in_full(r) }).sum();
        let more = (payload.len() - encoded(&without).len()) as u64;
        prop_assert!(more <= expected, "{} bytes, not {}", more, expected);
        prop_assert_eq!(encoded(&read), payload);
    }

    #[test]
    fn truncated_entry_is_refused(entry in entry()) {
        let payload = encoded(&entry);
        for len in 0..payload.len() {
            prop_assert!(decode(&payload.slice(..len)).is_err(), "{} of {}", len, payload.len());
        }
    }

    #[test]
    fn log_position_round_trips_and_is_read_alone(
        entry in entry(), term: u64, number: u64, len in 0usize..20,
    ) {
        let position = LogPosition { term, number };
        let mut payload = Vec::new();
        encode_at(position, &entry, &mut payload);
        let payload = Bytes::from(payload);
        prop_assert_eq!(position_of(&payload).unwrap(), Some(position));
        let (read, decoded) = decode_at(&payload).unwrap();
        prop_assert_eq!(read, Some(position));
        prop_assert_eq!(encoded(&decoded), encoded(&entry));
        prop_assert_eq!(position_of(&encoded(&entry)).unwrap(), None);
        let part = payload.slice(..len.min(payload.len()));
        prop_assert_eq!(position_of(&part).is_ok(), part.len() >= 17);
    }

    #[test]
    fn trailing_bytes_are_refused(entry in entry(), byte: u8) {
        let mut payload = encoded(&entry).to_vec();
        payload.push(byte);
        prop_assert!(decode(&payload.into()).is_err());
    }

    #[test]
    fn damaged_entry_never_panics(
        entry in entry(),
        damage in vec((any::<prop::sample::Index>(), any::<u8>(), 0u8..3), 1..6),
    ) {
        let mut payload = encoded(&entry).to_vec();
        for (at, byte, kind) in damage {
            if payload.is_empty() {
                break;
            }
            let at = at.index(payload.len());
            match kind {
                0 => payload[at] = byte,
                1 => payload.insert(at, byte),
                _ => drop(payload.remove(at)),
            }
        }
        read_and_use(&payload.into());
    }

    #[test]
    fn random_bytes_never_panic(noise in vec(any::<u8>(), 0..300)) {
        let mut payload = vec![VERSION];
        payload.extend(noise);
        read_and_use(&payload.into());
    }
}

/// Decodes, and if that gives an entry, looks at all of it.
fn read_and_use(payload: &Bytes) {
    let Ok(entry) = decode(payload) else { return };
    for fact in &entry.facts {
        match fact {
            Fact::Enqueue { batch, placements, .. } | Fact::Promote { batch, placements, .. } => {
                let mut seen = BTreeMap::new();
                for p in placements {
                    for i in 0..p.len {
                        seen.insert(i, message(batch, p.record + i));
                    }
                }
            }
            Fact::Restore { batch, .. } => {
                let last = batch.records.len() as u32;
                (0..last).for_each(|i| drop(message(batch, i)));
            }
            _ => {}
        }
    }
    assert!(format!("{entry:?}").len() > 10);
    encoded(&entry);
}

/// An entry of one fact that says there is more to come than any memory holds.
fn boast(fact: &[u8]) -> Bytes {
    let mut payload = vec![VERSION, 0, 1];
    payload.extend_from_slice(fact);
    payload.into()
}

#[test]
fn announced_sizes_are_checked_before_allocating() {
    const HUGE: [u8; 10] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
    for tag in (2..=14u8).chain(16..=19).chain(retained::RETAIN..=retained::RETAIN_BY) {
        for zeros in 0..12 {
            let mut fact = vec![tag];
            fact.extend(vec![0; zeros]);
            fact.extend(HUGE);
            fact.extend([1; 20]);
            // Some are sequences of such size, which is no reason to refuse: none may allocate.
            let _ = decode(&boast(&fact));
        }
    }
    let vhost = boast(&[&[2][..], &HUGE].concat());
    assert_eq!(decode(&vhost).unwrap_err().what, "a length past the end");
    let moves = boast(&[&[12, 1, 1][..], &HUGE].concat());
    assert_eq!(decode(&moves).unwrap_err().what, "more elements than bytes");
}

#[test]
fn retained_message_must_refer_to_an_enqueued_one() {
    // No address; the first, then the fourth message of what is enqueued.
    let kept = |number: u8| vec![retained::RETAIN, 0, 0, 0, number];
    let nothing = decode(&boast(&kept(1))).unwrap_err();
    assert_eq!(nothing.what, "a message to keep that is not in the entry");
    let batch = crate::testing::batch(3, 1);
    let placement = Placement { queue: QueueId(1), first: 1, record: 0, len: 3 };
    let facts = vec![Fact::Enqueue { batch, placements: vec![placement], annotations: None }];
    let mut payload = encoded(&LogEntry { time: Time(0), facts }).to_vec();
    payload[2] = 2; // facts
    payload.extend([&kept(4)[..], &[0, 0]].concat());
    let fourth = decode(&payload.clone().into()).unwrap_err();
    assert_eq!(fourth.what, "a message to keep that is not in the entry");
    let number = payload.len() - 3;
    payload[number] = 3;
    assert!(decode(&payload.into()).is_ok());
}

#[test]
fn numbers_above_64_bits_are_refused() {
    let term = |digits: &[u8]| decode(&boast(&[&[1], digits].concat()));
    let nines = [0xff; 9];
    assert!(term(&[&nines[..], &[0x01]].concat()).is_ok());
    assert!(term(&[&nines[..], &[0x02]].concat()).is_err());
    assert!(term(&[&nines[..], &[0x81, 0x00]].concat()).is_err());
}

#[test]
fn nesting_depth_is_limited() {
    let nested = |depth: usize| {
        let inner = (0..depth).fold(Value::Null, |v, _| Value::List(vec![v]));
        let def = BindingDef {
            source: "e".into(),
            destination: Destination::Queue("q".into()),
            routing_key: "k".into(),
            arguments: Table(vec![("deep".into(), inner)]),
        };
        LogEntry { time: Time(0), facts: vec![Fact::Bind { vhost: "/".into(), def }] }
    };
    let deep = nested(200);
    assert_eq!(decode(&encoded(&deep)).unwrap(), deep);
    assert!(decode(&encoded(&nested(300))).is_err());
    // What is asked about a table before it is let in is what is found when it is read.
    for depth in [LEVELS_MAX, LEVELS_MAX + 1] {
        let entry = nested(depth);
        let [Fact::Bind { def, .. }] = &entry.facts[..] else { unreachable!() };
        let too_deep = def.arguments.nests_deeper_than(LEVELS_MAX);
        assert_eq!(decode(&encoded(&entry)).is_err(), too_deep, "{depth}");
        assert_eq!(too_deep, depth > LEVELS_MAX);
    }
}

#[test]
fn unknown_version_is_refused() {
    for version in (0..=u8::MAX).filter(|v| ![VERSION, VERSION_PLACED].contains(v)) {
        let mut payload = encoded(&LogEntry::default()).to_vec();
        payload[0] = version;
        assert_eq!(decode(&payload.into()).unwrap_err().offset, 0, "{version}");
    }
}

#[test]
fn older_releases_read_what_may_begin_a_format_and_refuse_what_marks_it() {
    let format = |members_since| {
        let facts = vec![Fact::Format { format: 3, members_since }];
        encoded(&LogEntry { time: Time(0), facts })
    };
    // For them, three messages of a queue that does not exist have failed.
    assert_eq!(format(Some(7)), boast(&[11, 0, 7, 3]));
    assert_eq!(format(None), boast(&[50, 3, 0]));
}

#[test]
fn unknown_fact_is_refused() {
    assert!(decode(&boast(&[0])).is_err());
    assert!(decode(&boast(&[200, 1, 1, 1])).is_err());
}
