//! Pages are written while the ledger goes on changing: it must find every message all the same.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use isthmus_model::{Encodings, Lifetime, QueueDef, QueueId, Sequence, SharedOptions, Table, Time};
use proptest::collection::vec;
use proptest::prelude::*;

use super::{Page, PageContent, PageKey, WrittenRun, read};
use crate::testing::{batch, cases};
use crate::{Fact, Ledger, LogEntry, PagingScope, Part, Placement, codec};

const QUEUE: QueueId = QueueId(1);

/// A ledger with one queue, its pages, and what it should hold.
struct Paging {
    ledger: Ledger,
    pages: HashMap<PageKey, PageContent>,
    /// Pages that are written, and that the ledger does not refer to yet.
    written: Vec<(Arc<Page>, Vec<WrittenRun>)>,
    /// Each message's byte, of which its body consists, and its failed deliveries.
    expected: BTreeMap<Sequence, (u8, u32)>,
    next: Sequence,
}

impl Paging {
    fn new() -> Paging {
        let def = QueueDef {
            name: "q".into(),
            lifetime: Lifetime::Durable,
            auto_delete: false,
            options: SharedOptions::default(),
            arguments: Table(Vec::new()),
        };
        let mut paging = Paging {
            ledger: Ledger::new(),
            pages: HashMap::new(),
            written: Vec::new(),
            expected: BTreeMap::new(),
            next: 1,
        };
        paging.apply(Fact::DeclareVhost("/".into()));
        paging.apply(Fact::DeclareQueue { vhost: "/".into(), id: QUEUE, def: def.into() });
        paging
    }

    fn apply(&mut self, fact: Fact) {
        self.ledger.apply(&LogEntry { time: Time(0), facts: vec![fact] });
    }

    fn enqueue(&mut self, len: u8) {
        let first = self.next;
        let placements = vec![Placement { queue: QUEUE, first, record: 0, len: len.into() }];
        self.apply(Fact::Enqueue { batch: batch(len.into(), 8), placements, annotations: None });
        self.expected.extend((0..len).map(|at| (first + u64::from(at), (at, 0))));
        self.next += u64::from(len);
    }

    fn settle(&mut self, first: Sequence, len: u64) {
        self.apply(Fact::Settle { queue: QUEUE, first, len });
        self.expected.retain(|at, _| !(first..first + len).contains(at));
    }

    fn fail(&mut self, first: Sequence, len: u64) {
        self.apply(Fact::Count { queue: QUEUE, first, len });
        self.expected.range_mut(first..first + len).for_each(|(_, (_, count))| *count += 1);
    }

    /// Those fail that have failed least often, as when a consumer refuses one after the other.
    fn fail_the_rest(&mut self) {
        let least = self.expected.values().map(|(_, count)| *count).min();
        for (at, (_, count)) in self.expected.clone() {
            if Some(count) == least {
                self.fail(at, 1);
            }
        }
    }

    /// Writes pages of what is in none, or has changed since; of everything if it `compacts`.
    fn write(&mut self, page_bytes: u64, compacts: bool) {
        self.refer();
        let files = self.pages.keys().map(|key| key.file).filter(|_| compacts).collect();
        let wanted = PagingScope { logged_upto: 0, files, page_bytes };
        let mut from = 0;
        while let Some((gathered, next)) = self.ledger.gather(QUEUE, from, &wanted) {
            from = next;
            let page = gathered.write(Encodings(&[]), |key| self.pages.get(&key));
            let page = page.expect("its sources are there").expect("it has messages");
            let key = PageKey { file: self.pages.len() as u64 + 1, offset: 0, len: 1 };
            let content = read(&page.content.clone().into()).expect("what was written");
            self.pages.insert(key, content);
            self.written.push(page.stored_at(key));
        }
    }

    /// The pages that were written are durable.
    fn refer(&mut self) {
        for (page, written) in std::mem::take(&mut self.written) {
            self.ledger.page_out(&page, &written);
        }
    }

    /// Starts again from a checkpoint with these entries.
    fn restart_from(&mut self, entries: &[LogEntry]) {
        self.written.clear();
        self.ledger = Ledger::new();
        for entry in entries {
            let mut payload = Vec::new();
            codec::encode(entry, &mut payload);
            self.ledger.apply(&codec::decode(&payload.into()).expect("what was encoded"));
        }
        self.ledger.restored().expect("it refers to nothing outside");
    }

    fn checkpoint(&self) -> Vec<LogEntry> {
        self.ledger.entries_without_log(1 << 20).collect()
    }

    /// Looks up every sequence, as a delivery does.
    fn check(&self) {
        let runs = &self.ledger.queue(QUEUE).expect("it was declared").runs;
        let look_up = |at| {
            let run = match runs.find(at, 1)? {
                Part::Here(run) => run,
                Part::Paged(run) => run.read(&self.pages[&run.page.key]).expect("its own page"),
            };
            let body = run.batch.body(&run.batch.records[run.record as usize]);
            Some((at, (body[0], run.delivery_count)))
        };
        assert_eq!((0..=self.next).filter_map(look_up).collect::<BTreeMap<_, _>>(), self.expected);
        assert_eq!(runs.len(), self.expected.len() as u64);
    }
}

/// Five messages in a page. The third has failed and is being written again when the others fail
/// too, which makes all five one run.
fn neighbours_fail_during_a_write() -> Paging {
    let mut paging = Paging::new();
    paging.enqueue(5);
    paging.write(1000, false);
    paging.refer();
    paging.fail(3, 1);
    paging.write(1000, false);
    paging.fail(1, 2);
    paging.fail(4, 2);
    assert_eq!(paging.ledger.queue(QUEUE).map(|queue| queue.runs.count()), Some(1));
    paging
}

#[test]
fn page_takes_over_the_middle_of_a_run() {
    let mut paging = neighbours_fail_during_a_write();
    paging.refer();
    paging.check();
    paging.settle(4, 1);
    paging.check();
}

#[test]
fn checkpoint_with_a_run_inside_another_is_read() {
    let mut paging = neighbours_fail_during_a_write();
    let (page, _) = paging.written.pop().expect("the third message was written");
    paging.apply(Fact::Settle { queue: QUEUE, first: 3, len: 1 });
    let mut entries = paging.checkpoint();
    let inner = Fact::Paged {
        queue: QUEUE,
        first: 3,
        len: 1,
        page: page.key,
        position: 0,
        over: None,
        gone: None,
    };
    entries.push(LogEntry { time: Time(0), facts: vec![Fact::Page(page), inner] });
    paging.restart_from(&entries);
    paging.check();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(512)))]

    #[test]
    fn messages_are_found_whatever_changes_during_a_write(
        steps in vec((0u8..20, any::<prop::sample::Index>(), 1u8..7), 1..60),
    ) {
        let mut paging = Paging::new();
        paging.enqueue(6);
        for (what, at, len) in steps {
            let first = 1 + at.index(paging.next as usize - 1) as u64;
            match what {
                0 => paging.enqueue(len),
                1 => paging.settle(first, len.min(2).into()),
                2..8 => paging.fail(first, len.min(3).into()),
                8..12 => paging.fail_the_rest(),
                12..16 => paging.write(u64::from(len) * 24, what == 15),
                16..19 => paging.refer(),
                _ => paging.restart_from(&paging.checkpoint()),
            }
            paging.check();
        }
    }
}
