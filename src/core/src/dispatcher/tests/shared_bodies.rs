//! A body that several queues have is counted and stored once.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use isthmus_model::{Encodings, Outcome, Time};
use proptest::collection::vec;
use proptest::prelude::*;

use super::fan_out::{QUEUES, UNSLICED, contents, key, sliced, to};
use super::rig::*;
use crate::ledger::{DamagedPages, Salvage};
use crate::paging::{Originals, PageKey};
use crate::testing::cases;
use crate::{Fact, LogEntry, codec};

const BODY_BYTES: u64 = 20_000;

fn body() -> String {
    "x".repeat(BODY_BYTES as usize)
}

fn published(slice: u32) -> Rig {
    let mut rig = sliced(slice);
    rig.publish("anna", [to("all", &body())]);
    rig.run();
    rig
}

fn counted_bodies(rig: &Rig) -> u64 {
    rig.ledger.unpaged_bytes() / BODY_BYTES
}

fn paged_bodies(rig: &Rig) -> u64 {
    rig.pages.keys().map(|key| u64::from(key.len)).sum::<u64>() / BODY_BYTES
}

#[test]
fn memory_and_checkpoints_have_a_body_once() {
    for slice in [1, UNSLICED] {
        let mut rig = published(slice);
        assert_eq!(counted_bodies(&rig), 1);
        let mut restored = crate::Ledger::new();
        let entries: Vec<_> = rig.ledger.entries_without_log(200).map(|e| encoded(&e)).collect();
        assert_eq!(entries.concat().len() as u64 / BODY_BYTES, 1);
        entries.iter().for_each(|entry| restored.apply(&codec::decode(entry).unwrap()));
        restored.restored().unwrap();
        rig.ledger = restored;
        for name in QUEUES {
            assert_eq!(counted_bodies(&rig), 1, "until the last copy is gone");
            assert_eq!(rig.drain(name), [body()]);
        }
        assert_eq!(rig.ledger.unpaged_bytes(), 0);
    }
}

#[test]
fn body_that_a_restart_reads_from_the_log_is_shared_again() {
    let mut rig = published(UNSLICED);
    rig.page_out(1000, usize::MAX, |_, _| false);
    rig.crash();
    assert_eq!((counted_bodies(&rig), paged_bodies(&rig)), (1, 0));
    rig.page_out(1000, 0, |_, _| false);
    assert_eq!((counted_bodies(&rig), paged_bodies(&rig)), (0, 1));
}

#[test]
fn paged_copies_outlive_their_original() {
    for slice in [1, UNSLICED] {
        let mut rig = published(slice);
        rig.page_out(1000, 0, |_, _| false);
        assert_eq!((rig.ledger.unpaged_bytes(), paged_bodies(&rig)), (0, 1));
        rig.delete("anna", "a");
        rig.run();
        rig.crash();
        for name in &QUEUES[1..] {
            assert!(rig.ledger.page_files()[&1] >= BODY_BYTES, "the file must not look sparse");
            assert_eq!(rig.drain(name), [body()]);
        }
        assert!(rig.ledger.page_files().is_empty());
    }
}

#[test]
fn paging_round_keeps_counting_what_arrives_meanwhile() {
    let mut rig = published(UNSLICED);
    rig.ledger.begin_paging();
    rig.publish("anna", [to("all", &body())]);
    rig.run();
    rig.page_out(1000, 1, |_, _| false);
    rig.ledger.end_paging();
    assert_eq!((counted_bodies(&rig), paged_bodies(&rig)), (1, 1));
}

#[test]
fn originals_keep_no_body_in_memory() {
    let rig = published(1);
    let id = rig.ledger.unpaged_queues()[0];
    let run = rig.ledger.queue(id).unwrap().runs.slice(1, 1).unwrap();
    let (mut originals, before) = (Originals::default(), Arc::strong_count(&run.batch));
    originals.add(PageKey::default(), id, &run);
    assert_eq!(Arc::strong_count(&run.batch), before);
}

/// What is left of page file 1.
struct Intact(HashMap<PageKey, Bytes>);

impl DamagedPages for Intact {
    fn files(&self) -> Vec<u64> {
        vec![1]
    }

    fn read(&mut self, key: PageKey) -> Option<Bytes> {
        self.0.get(&key).cloned()
    }

    fn find(&mut self, _: u64) -> Vec<(u64, PageKey)> {
        let mut keys: Vec<_> = self.0.keys().copied().collect();
        keys.sort_unstable();
        (0..).zip(keys).collect()
    }

    fn find_before(&mut self, _: PageKey, _: u64) -> Vec<PageKey> {
        unreachable!("there is no stream")
    }
}

/// Returns the messages kept, those known to be lost, and the bytes written.
fn rewrite(mut salvage: Salvage, pages: &mut Intact) -> (u64, u64, u64) {
    let (queues, scope) = salvage.queues_to_rewrite(1000);
    let (mut originals, mut offset) = (Originals::default(), 0);
    for id in queues {
        let mut from = 0;
        while let Some(mut page) =
            salvage.next_page((id, &mut from), &scope, Some(&originals), Encodings(&[]), pages)
        {
            let len = page.content.len() as u32;
            if salvage.has_copies() {
                page.share(PageKey { file: 2, offset, len }, &mut originals);
            }
            offset += u64::from(len);
        }
    }
    let report = salvage.report();
    (report.iter().map(|q| q.kept).sum(), report.iter().filter_map(|q| q.lost).sum(), offset)
}

#[test]
fn salvage_keeps_copies_unless_their_original_is_damaged() {
    let mut rig = published(1);
    rig.page_out(1000, 0, |_, _| false);
    for (damaged, expected) in [(0, (0, 6)), (3, (5, 1))] {
        let (mut salvage, mut pages) = (Salvage::default(), Intact(rig.pages.clone()));
        let (_, key) = pages.find(1)[damaged];
        pages.0.remove(&key);
        rig.ledger.entries(200).for_each(|entry| salvage.restore(&entry, &mut pages));
        salvage.end_checkpoint();
        let (kept, lost, _) = rewrite(salvage, &mut pages);
        assert_eq!((kept, lost), expected);
    }
}

#[test]
fn salvage_shares_a_large_backlog_without_its_checkpoint() {
    let mut rig = sliced(1);
    // More than a pager caches.
    rig.publish("anna", vec![to("all", &"x".repeat(1 << 20)); 9]);
    rig.run();
    rig.page_out(1000, 0, |_, _| false);
    let (mut salvage, mut pages) = (Salvage::default(), Intact(rig.pages.clone()));
    salvage.lose_checkpoint(&mut pages);
    let (kept, _, bytes) = rewrite(salvage, &mut pages);
    assert_eq!(kept, 6 * 9);
    assert!(bytes >> 20 <= 2 * 9, "once for the originals, and once for all copies: {bytes}");
}

#[test]
fn salvage_after_a_gap_in_the_log() {
    for (slice, expected) in [(1, (0, 6, 0)), (UNSLICED, (6, 0, 1))] {
        let (mut salvage, mut facts) = (Salvage::default(), published(slice).facts());
        facts.retain(|fact| !matches!(fact, Fact::FanOut(_)));
        let gap = facts.iter().position(|f| matches!(f, Fact::Place { .. } | Fact::Enqueue { .. }));
        let rest = facts.split_off(gap.unwrap());
        salvage.apply(None, &LogEntry { time: Time(1), facts });
        salvage.skip_entries();
        salvage.apply(None, &LogEntry { time: Time(1), facts: rest });
        let (kept, lost, bytes) = rewrite(salvage, &mut Intact(HashMap::new()));
        assert_eq!((kept, lost, bytes / BODY_BYTES), expected);
    }
}

/// Publishes interleaved runs. Then each queue accepts or fails the messages of its two bit masks.
fn partly_consumed(slice: u32, runs: &[(&str, usize)], masks: &[(u32, u32)]) -> Rig {
    let mut rig = sliced(slice);
    let keys = runs.iter().flat_map(|(key, len)| std::iter::repeat_n(key, *len));
    rig.publish("anna", keys.enumerate().map(|(at, key)| to(key, &format!("<{at}>"))));
    rig.run();
    for ((consumer, name), (accepted, failed)) in (1..).zip(QUEUES).zip(masks) {
        rig.attach("ben", consuming(consumer, name));
        rig.run();
        let got = rig.got("ben");
        rig.detach("ben", consumer);
        let fail = Outcome::Modify { delivery_failed: true, undeliverable_here: false };
        for (outcome, mask) in [(Outcome::Accept, *accepted), (fail, failed & !accepted)] {
            rig.settle("ben", outcome, got.iter().filter(|got| mask >> got.sequence & 1 == 1));
        }
        rig.run();
    }
    rig
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(32)))]

    #[test]
    fn interleaved_and_partial_runs_are_stored_once_and_read_back(
        slice in prop::sample::select(vec![2, UNSLICED]),
        runs in vec((key(), 1..6usize), 1..6),
        masks in vec(any::<(u32, u32)>(), 6),
        page_bytes in 1..60u64,
    ) {
        let [mut paged, mut copied, mut plain] = [(); 3].map(|()| partly_consumed(slice, &runs, &masks));
        paged.page_out(page_bytes, 0, |_, _| false);
        prop_assert_eq!(paged.ledger.unpaged_bytes(), 0);
        let checkpoint: Vec<_> = copied.ledger.entries_without_log(200).map(|e| encoded(&e)).collect();
        copied.ledger = crate::Ledger::new();
        checkpoint.iter().for_each(|entry| copied.ledger.apply(&codec::decode(entry).unwrap()));
        // A crash compares every message with a replay of the log.
        [&mut paged, &mut copied, &mut plain].into_iter().for_each(Rig::crash);
        let expected = contents(&mut plain);
        for stored in [checkpoint, paged.pages.values().cloned().collect()] {
            let stored = String::from_utf8_lossy(&stored.concat()).into_owned();
            for body in expected.iter().flat_map(|bodies| bodies.split_whitespace()) {
                prop_assert_eq!(stored.matches(body).count(), 1, "{}", body);
            }
        }
        paged.compact(page_bytes * 2);
        prop_assert_eq!(contents(&mut paged), expected);
    }
}
