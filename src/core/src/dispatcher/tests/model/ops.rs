//! What the sessions of the model do, and how often.

use isthmus_model::{Credit, Outcome, Time, WindowId};
use proptest::collection::vec;
use proptest::prelude::*;

use super::{CLASSES, QUEUES, SESSIONS, WINDOW};

#[derive(Clone, Debug)]
pub(super) enum Op {
    /// Messages to "a", "b", "v", or to "a" and "v" together; each durable or not.
    Publish {
        session: usize,
        tx: bool,
        messages: Vec<(usize, bool)>,
    },
    Attach {
        session: usize,
        consumer: u64,
        queue: usize,
        credit: Kind,
        /// Wants only messages of this class.
        class: Option<u64>,
    },
    /// A look at what is ready, which takes nothing.
    Browse {
        session: usize,
        consumer: u64,
        queue: usize,
        class: Option<u64>,
        credit: u32,
    },
    Detach {
        session: usize,
        consumer: u64,
    },
    Credit {
        session: usize,
        consumer: u64,
        credit: Kind,
    },
    Window {
        session: usize,
        limit: Option<u32>,
    },
    /// `len` deliveries from the one `back` places before the latest, of whichever session;
    /// settled before or not.
    Settle {
        session: usize,
        tx: bool,
        back: usize,
        len: usize,
        outcome: Outcome,
    },
    CommitTx {
        session: usize,
    },
    Rollback {
        session: usize,
    },
    Purge {
        session: usize,
        queue: usize,
    },
    Close {
        session: usize,
    },
    /// How many deliveries of a message of "a" may fail.
    Limit {
        session: usize,
        limit: Option<u32>,
    },
    Propose,
    Commit,
    Dispatch,
    /// What is in memory is written to pages and forgotten, but for what the last `young` entries
    /// brought.
    PageOut {
        page_bytes: u64,
        young: usize,
    },
    /// What is in pages is written to new ones.
    Compact {
        page_bytes: u64,
    },
    Crash,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    /// At most so many unsettled.
    Limit(u32),
    /// As many as the session's window allows.
    Shared,
    /// So many and no more.
    Explicit(u32),
    /// As settled, without limit.
    Settled,
    /// Shown so many, and the end of it.
    Shown(u32),
}

impl Kind {
    pub(super) fn credit(self) -> Credit {
        match self {
            Kind::Limit(n) => Credit::Window { limit: Some(n), shared: None },
            Kind::Shared => Credit::Window { limit: None, shared: Some(WindowId(WINDOW)) },
            Kind::Explicit(credit) => {
                Credit::Explicit { credit, drain: false, deadline: Time::NEVER }
            }
            Kind::Settled => Credit::Unlimited,
            Kind::Shown(credit) => Credit::Explicit { credit, drain: true, deadline: Time(0) },
        }
    }
}

pub(super) fn op() -> impl Strategy<Value = Op> {
    let session = || 0..SESSIONS.len();
    let queue = || 0..QUEUES.len();
    let kind = || {
        prop_oneof![
            (0u32..4).prop_map(Kind::Limit),
            Just(Kind::Shared),
            (1u32..4).prop_map(Kind::Explicit),
            Just(Kind::Settled)
        ]
    };
    let outcome = prop_oneof![
        4 => Just(Outcome::Accept),
        2 => Just(Outcome::Requeue),
        2 => Just(Outcome::Reject),
        1 => any::<bool>().prop_map(|delivery_failed| Outcome::Modify {
            delivery_failed,
            undeliverable_here: false
        }),
    ];
    let tx = || prop::bool::weighted(0.2);
    let class = || prop::option::of(0..CLASSES);
    prop_oneof![
        6 => (session(), tx(), vec((0usize..4, any::<bool>()), 1..5))
            .prop_map(|(session, tx, messages)| Op::Publish { session, tx, messages }),
        3 => (session(), 0u64..3, queue(), kind(), class()).prop_map(
            |(session, consumer, queue, credit, class)| {
                Op::Attach { session, consumer, queue, credit, class }
            }
        ),
        1 => (session(), 0u64..3, queue(), class(), 1u32..9).prop_map(
            |(session, consumer, queue, class, credit)| {
                Op::Browse { session, consumer, queue, class, credit }
            }
        ),
        1 => (session(), 0u64..3).prop_map(|(session, consumer)| Op::Detach { session, consumer }),
        1 => (session(), 0u64..3, kind())
            .prop_map(|(session, consumer, credit)| Op::Credit { session, consumer, credit }),
        1 => (session(), prop::option::of(0u32..4))
            .prop_map(|(session, limit)| Op::Window { session, limit }),
        6 => (session(), tx(), 0usize..12, 1usize..6, outcome)
            .prop_map(|(session, tx, back, len, outcome)| Op::Settle { session, tx, back, len, outcome }),
        1 => session().prop_map(|session| Op::CommitTx { session }),
        1 => session().prop_map(|session| Op::Rollback { session }),
        1 => (session(), queue()).prop_map(|(session, queue)| Op::Purge { session, queue }),
        1 => session().prop_map(|session| Op::Close { session }),
        1 => (session(), prop::option::of(0u32..3))
            .prop_map(|(session, limit)| Op::Limit { session, limit }),
        3 => Just(Op::Propose),
        4 => Just(Op::Commit),
        8 => Just(Op::Dispatch),
        2 => (0u64..6, 0usize..4)
            .prop_map(|(page_bytes, young)| Op::PageOut { page_bytes, young }),
        1 => (0u64..6).prop_map(|page_bytes| Op::Compact { page_bytes }),
        1 => Just(Op::Crash),
    ]
}
