//! Runs against a map of single messages.

use std::collections::BTreeMap as Model;

use proptest::prelude::*;

use super::*;
use crate::testing::batch;

fn run(first: Sequence, len: u32, batch: &Arc<Batch>, record: u32) -> MessageRun {
    MessageRun {
        first,
        len,
        batch: Arc::clone(batch),
        record,
        enqueued_at: Time(0),
        delivery_count: 0,
        annotations: None,
        logged_at: 0,
    }
}

/// (sequence, body, delivery count) of everything in the map.
fn contents(map: &RunMap) -> Vec<(u64, Vec<u8>, u32)> {
    map.iter()
        .flat_map(|part| {
            let Part::Here(r) = part else { panic!("there are no pages here") };
            (0..r.len).map(move |i| {
                let record = &r.batch.records[(r.record + i) as usize];
                (r.first + u64::from(i), r.batch.body(record).to_vec(), r.delivery_count)
            })
        })
        .collect()
}

proptest! {
    #[test]
    fn matches_a_map_by_sequence(
        sizes in proptest::collection::vec(1u32..20, 1..12),
        ops in proptest::collection::vec((0u8..3, 0u64..160, 1u64..40), 0..60),
    ) {
        let mut map = RunMap::default();
        let mut model: Model<u64, (Vec<u8>, u32)> = Model::new();
        let mut next = 1;
        for len in sizes {
            let batch = batch(len as usize, 700);
            map.insert(run(next, len, &batch, 0));
            for (i, record) in batch.records.iter().enumerate() {
                model.insert(next + i as u64, (batch.body(record).to_vec(), 0));
            }
            next += u64::from(len) + 2; // a gap
        }
        for (op, first, len) in ops {
            match op {
                0 | 1 => {
                    let mut gone = Vec::new();
                    map.remove(first, len, |part| {
                        gone.extend(part.first()..part.end());
                    });
                    let expected: Vec<u64> =
                        model.range(first..first + len).map(|(s, _)| *s).collect();
                    prop_assert_eq!(&gone, &expected);
                    model.retain(|s, _| *s < first || *s >= first + len);
                }
                _ => {
                    map.count_failed(first, len);
                    for (_, v) in model.range_mut(first..first + len) {
                        v.1 += 1;
                    }
                }
            }
            let expected: Vec<_> =
                model.iter().map(|(s, (b, c))| (*s, b.clone(), *c)).collect();
            prop_assert_eq!(contents(&map), expected);
            prop_assert_eq!(map.len(), model.len() as u64);
            let footprint: u64 = map.iter().map(Part::footprint).sum();
            prop_assert_eq!(map.unpaged_bytes(), footprint);
        }
    }
}

#[test]
fn last_message_does_not_pin_its_batch() {
    let mut map = RunMap::default();
    let large: Vec<_> = (0..4).map(|_| batch(100, 700)).collect();
    for (i, batch) in large.iter().enumerate() {
        map.insert(run(1 + 100 * i as u64, 100, batch, 0));
    }
    for sequence in (1..=400).filter(|s| *s != 50) {
        map.remove(sequence, 1, drop);
    }
    assert_eq!(map.len(), 1);
    assert!(map.run(50).unwrap().batch.chunk.len() < 1000);
    assert!(large.iter().all(|b| Arc::strong_count(b) == 1));
}
