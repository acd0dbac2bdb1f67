//! Two nodes that apply the same log and write different pages; one falls behind.

use isthmus_core::Part;
use isthmus_model::{Annotations, Sequence};
use isthmus_storage::fs::Rng;

use super::*;

struct Node {
    disk: SimStorage,
    ledger: Ledger,
    applied: u64,
    next_file: u64,
}

impl Node {
    /// A node with an empty queue.
    fn new(member: MemberId) -> Node {
        let ledger = fold(&history(3, u64::MAX, 0), 3);
        let disk = SimStorage::new(member.0);
        Log::open(shared(&disk), log_options()).unwrap().0.close().unwrap();
        Node { disk, ledger, applied: 3, next_file: file_of(member, 1) }
    }

    fn apply(&mut self, fact: &Fact) {
        self.applied += 1;
        self.ledger.apply_at(self.applied, &LogEntry { time: Time(3), facts: vec![fact.clone()] });
    }

    fn publish(&mut self, count: u64) {
        for _ in 0..count {
            self.apply(&message(self.applied, 80 + self.applied as usize % 41));
        }
    }

    fn pager(&self) -> Pager {
        Pager::open(&shared(&self.disk), self.ledger.page_files().into_keys()).unwrap()
    }

    fn page_out(&mut self) {
        let scope =
            PagingScope { logged_upto: u64::MAX, page_bytes: 600, ..PagingScope::default() };
        let mut writer =
            IndexingWriter::create(&shared(&self.disk), self.next_file, Pace::default()).unwrap();
        self.next_file += 1;
        let (pager, mut from) = (self.pager(), 0);
        while let Some((gathered, next)) = self.ledger.gather(QUEUE, from, &scope) {
            from = next;
            let read = |key| (key, pager.read(&mut Default::default(), key).unwrap().unwrap());
            let sources: BTreeMap<_, _> = gathered.sources().map(read).collect();
            let page = gathered.write(Encodings(&[]), |key| sources.get(&key));
            writer.append(page.unwrap().unwrap()).unwrap();
        }
        for (page, written) in writer.finish(self.applied).unwrap().1 {
            self.ledger.page_out(&page, &written);
        }
        assert_eq!(self.ledger.unpaged_bytes(), 0);
    }

    /// Sequence, body, delivery count, and whether it has annotations, for each message.
    fn messages(&self) -> Vec<(Sequence, Vec<u8>, u32, bool)> {
        let (pager, runs) = (self.pager(), &self.ledger.queue(QUEUE).unwrap().runs);
        let read = |part| match part {
            Part::Here(run) => run,
            Part::Paged(run) => run
                .read(&pager.read(&mut Default::default(), run.page.key).unwrap().unwrap())
                .unwrap(),
        };
        let messages = (0..=self.applied).filter_map(|at| runs.find(at, 1)).map(read);
        messages
            .map(|run| {
                let body = run.batch.body(&run.batch.records[run.record as usize]).to_vec();
                (run.first, body, run.delivery_count, run.annotations.is_some())
            })
            .collect()
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot { ledger: self.ledger.clone(), index: self.applied, term: 1 }
    }

    /// Receives at most `limit` bytes of a snapshot, then loses power. Returns the size of the whole.
    fn catch_up(&mut self, leader: &Node, limit: usize) -> usize {
        let target = Target::new(shared(&self.disk), &self.pager(), self.snapshot()).unwrap();
        let files = leader.pager().files(leader.ledger.page_files().into_keys());
        let mut bytes =
            joined(&sent(Source { snapshot: leader.snapshot(), files }, target.inventory()));
        let len = bytes.len();
        bytes.truncate(limit);
        let mut chunks = vec![Chunk::Data(bytes.into())];
        chunks.extend((len <= limit).then_some(Chunk::End));
        let received =
            target.receive(LogId { index: leader.applied, term: 1 }, ChunkReader::of(&chunks));
        if len > limit {
            assert!(received.is_err());
            self.disk.sync_dir().unwrap();
            self.disk = self.disk.crash(1);
            return len;
        }
        (self.ledger, self.applied) = (received.unwrap().install().unwrap().ledger, leader.applied);
        assert_eq!(self.ledger.logged_from(), None, "its log is replaced");
        assert!(self.messages() == leader.messages());
        self.disk = self.disk.crash(1);
        self.ledger = Ledger::new();
        let reader = checkpoint::open_latest(&self.disk).unwrap().unwrap();
        read_checkpoint(&shared(&self.disk), reader, self.applied, &mut self.ledger).unwrap();
        self.ledger.restored().unwrap();
        assert!(self.messages() == leader.messages(), "after a restart");
        len
    }
}

/// A leader with `files` page files of 100 messages each.
fn leader_with(files: u64) -> Node {
    let mut leader = Node::new(SENDER);
    for _ in 0..files {
        leader.publish(100);
        leader.page_out();
    }
    leader
}

#[test]
fn checkpoint_grows_by_files_and_not_by_messages() {
    let bytes = |files| {
        let (mut out, (_stop, stopped)) = (Vec::new(), watch::channel(false));
        write_entries(leader_with(files).ledger.entries(ENTRY_BYTES), &mut out, &stopped).unwrap();
        out.len()
    };
    assert!(bytes(21) - bytes(1) < 20 * 25);
}

#[test]
fn standby_gets_only_what_it_missed() {
    let leader = leader_with(20);
    let all = Node::new(RECEIVER).catch_up(&leader, usize::MAX);
    let mut standby = Node::new(RECEIVER);
    standby.publish(1750);
    standby.page_out();
    standby.publish(150);
    let missed = standby.catch_up(&leader, usize::MAX);
    assert!(missed < all / 15, "{missed} of {all} bytes");
}

#[test]
fn interrupted_transfer_resumes_and_replaces_damaged_files() {
    let (leader, mut standby) = (leader_with(20), Node::new(RECEIVER));
    let all = standby.catch_up(&leader, 0);
    standby.catch_up(&leader, all * 3 / 4);
    assert!(standby.disk.flip_bit(&pages::file_name(file_of(SENDER, 1)), 600, 3));
    let rest = standby.catch_up(&leader, usize::MAX);
    assert!(rest < all * 2 / 5, "{rest} of {all} bytes");
}

#[test]
fn standby_equals_the_leader_after_any_history() {
    for seed in isthmus_test_support::seeds::seeds(60) {
        let _announce = isthmus_test_support::seeds::Announce(seed);
        let mut rng = Rng::new(seed);
        let (mut leader, mut standby) = (Node::new(SENDER), Node::new(RECEIVER));
        for _ in 0..3 {
            let followed = rng.below(80);
            for step in 0..80 {
                let (queue, first, len) = (QUEUE, rng.below(leader.applied), 1 + rng.below(4));
                let annotations = Arc::new(Annotations::default());
                let fact = match rng.below(12) {
                    0 => Fact::Settle { queue, first, len },
                    1 => Fact::Count { queue, first, len },
                    2 => Fact::Annotate {
                        runs: vec![(queue, first, 1)],
                        annotations,
                        enqueued_at: None,
                    },
                    3 => Fact::Move {
                        queue,
                        sequence: first,
                        to: vec![(queue, leader.applied)],
                        annotations,
                    },
                    _ => message(leader.applied, 80 + step as usize),
                };
                leader.apply(&fact);
                if step < followed {
                    standby.apply(&fact);
                }
                for node in [&mut leader, &mut standby] {
                    if rng.chance(6) {
                        node.page_out();
                    }
                }
            }
            standby.catch_up(&leader, rng.below(4000) as usize);
            standby.catch_up(&leader, usize::MAX);
            std::mem::swap(&mut leader, &mut standby);
        }
    }
}
