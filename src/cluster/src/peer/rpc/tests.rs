use std::fmt::Debug;
use std::io::IoSlice;

use openraft::{EntryPayload, vote::leader_id_std::CommittedLeaderId};
use proptest::prelude::*;

use super::*;
use crate::{
    peer::{
        SnapshotMeta,
        frame::{Frame, HEADER, Inbox},
        wire::INDEX_MAX,
    },
    raft::{MemberNode, Membership, Proposal, RaftLogId},
};

fn votes() -> impl Strategy<Value = Vote> {
    any::<(u64, u64, bool)>().prop_map(|(term, member, committed)| match committed {
        true => Vote::new_committed(term, member),
        false => Vote::new(term, member),
    })
}

fn position() -> impl Strategy<Value = Option<RaftLogId>> {
    proptest::option::of(id())
}

fn id() -> impl Strategy<Value = RaftLogId> {
    (any::<u64>(), 0..INDEX_MAX)
        .prop_map(|(term, index)| RaftLogId::new(CommittedLeaderId::new(term), index))
}

fn members() -> Membership {
    let nodes = [(1, MemberNode::new("a:1")), (65538, MemberNode::new("b:2"))];
    Membership::new(
        vec![[1].into(), [1, 65538].into()],
        nodes.into_iter().collect::<std::collections::BTreeMap<_, _>>(),
    )
    .expect("valid")
}

fn payload() -> impl Strategy<Value = EntryPayload<Proposal, crate::raft::Membership>> {
    prop_oneof![
        Just(EntryPayload::Blank),
        Just(EntryPayload::Membership(members())),
        proptest::collection::vec(any::<u8>(), 0..40)
            .prop_map(|bytes| EntryPayload::Normal(Proposal(bytes.into()))),
        // A payload that is sent without copying.
        Just(EntryPayload::Normal(Proposal(vec![7; 2100].into()))),
    ]
}

fn appends() -> impl Strategy<Value = Append> {
    let entries = proptest::collection::vec((any::<u64>(), payload()), 0..4);
    (votes(), position(), position(), entries).prop_map(
        |(vote, prev_log_id, leader_commit, entries)| {
            let first = prev_log_id.map_or(0, |id| id.index + 1);
            let entries = entries
                .into_iter()
                .zip(first..)
                .map(|((term, payload), index)| RaftLogEntry {
                    log_id: RaftLogId::new(CommittedLeaderId::new(term), index),
                    payload,
                })
                .collect();
            Append { vote, prev_log_id, entries, leader_commit }
        },
    )
}

fn all(mut out: Outbox) -> Bytes {
    let mut bytes = Vec::new();
    while out.len() > 0 {
        let mut slices = [IoSlice::new(&[]); 8];
        let filled = out.slices(&mut slices);
        let piece = slices[..filled].iter().flat_map(|s| s.to_vec()).collect::<Vec<_>>();
        out.advance(piece.len());
        bytes.extend(piece);
    }
    bytes.into()
}

/// Checks the round trip, and that truncated and extended bytes are rejected.
fn passes<T: PartialEq + Debug>(
    encoded: &Bytes,
    value: &T,
    decode: impl Fn(Bytes) -> Result<T, Malformed>,
) -> Result<(), TestCaseError> {
    let decoded = decode(encoded.clone());
    prop_assert_eq!(decoded.as_ref(), Ok(value));
    for end in 0..encoded.len() {
        let cut = decode(encoded.slice(..end));
        prop_assert_eq!(cut, Err(Malformed::Short), "cut at {}", end);
    }
    let longer = Bytes::from([encoded, b"x".as_slice()].concat());
    prop_assert_eq!(decode(longer), Err(Malformed::Long(1)));
    Ok(())
}

/// Appends cannot be compared themselves.
fn content(append: &Append) -> (Vote, Option<RaftLogId>, Vec<RaftLogEntry>, Option<RaftLogId>) {
    (append.vote, append.prev_log_id, append.entries.clone(), append.leader_commit)
}

proptest! {
    // Each case is cut at every byte.
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn append_round_trip(request in appends(), begins: bool) {
        let mut out = Outbox::default();
        let len = put_append(&mut out, 9, &request, begins).expect("short enough");
        prop_assert_eq!(out.len(), HEADER + len);
        let bytes = all(out);
        let mut inbox = Inbox::default();
        inbox.space().extend_from_slice(&bytes);
        let frame = inbox.next().expect("valid").expect("whole");
        let Frame { kind, request: id, body } = frame;
        prop_assert_eq!((kind, id, body.len()), (Kind::Append, 9, len));
        let decode = |body| append(body).map(|(a, begins)| (content(&a), begins));
        passes(&body, &(content(&request), begins), decode)?;
    }

    #[test]
    fn response_round_trip(vote in votes(), other in votes(), position in position(), id in id(), granted: bool) {
        for value in [
            Ok(position),
            Err(StreamAppendError::Conflict(id)),
            Err(StreamAppendError::HigherVote(vote)),
        ] {
            passes(&put_appended(&value), &value, appended)?;
        }
        let request = VoteRequest::new(vote, position);
        passes(&put_vote_request(&request, granted), &(request, granted), vote_request)?;
        let response = VoteResponse::new(vote, position, granted);
        passes(&put_vote_response(&response), &response, vote_response)?;
        let request = TransferLeaderRequest::new(vote, id.index, position);
        passes(&put_transfer(&request), &request, transfer)?;
        for value in [
            Ok(()),
            Err(TransferLeaderError::VoteChanged { expected: vote, actual: other }),
            Err(TransferLeaderError::LogNotFlushed { expected: position, actual: Some(id) }),
        ] {
            passes(&put_transferred(&value), &value, transferred)?;
        }
        passes(&put_vote(&vote), &vote, super::vote)?;
    }

    #[test]
    fn snapshot_round_trip(vote in votes(), last_log_id in position(), at in position(), first: bool) {
        let members = if first { Membership::default() } else { members() };
        let meta = SnapshotMeta { last_log_id, last_membership: Stored::new(at, members) };
        passes(&put_snapshot(&vote, &meta), &(vote, meta), snapshot)?;
    }
}

#[test]
fn rejects_invalid_messages() {
    let mut out = Outbox::default();
    let entry = |index| RaftLogEntry {
        log_id: RaftLogId::new(CommittedLeaderId::new(1), index),
        payload: EntryPayload::Blank,
    };
    let gap = Append {
        vote: Vote::new_committed(1, 1),
        prev_log_id: None,
        entries: vec![entry(0), entry(2)],
        leader_commit: None,
    };
    put_append(&mut out, 1, &gap, true).expect("short enough");
    let body = all(out).slice(HEADER..);
    assert!(matches!(append(body.clone()), Err(Malformed::Content(_))));
    // A number of entries that no memory could hold.
    let mut many = body.to_vec();
    many[APPEND_HEAD - 4..APPEND_HEAD].copy_from_slice(&u32::MAX.to_le_bytes());
    assert_eq!(append(many.into()).map(|_| ()), Err(Malformed::Short));
    // The beginning of the log cannot conflict.
    assert!(appended(Bytes::from_static(&[1; 1])).is_err());
    assert!(appended(vec![1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0].into()).is_err());
    assert!(matches!(appended(vec![3].into()), Err(Malformed::Unknown { value: 3, .. })));
    assert!(matches!(vote(vec![2; 17].into()), Err(Malformed::Unknown { value: 2, .. })));
}

#[test]
fn rejects_a_position_that_could_overflow() {
    let mut out = Outbox::default();
    let prev_log_id = Some(RaftLogId::new(CommittedLeaderId::new(1), u64::MAX - 1));
    let vote = Vote::new_committed(1, 1);
    let request = Append { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
    put_append(&mut out, 1, &request, true).expect("short enough");
    assert!(matches!(append(all(out).slice(HEADER..)), Err(Malformed::Content(_))));
}

#[test]
fn rejects_an_oversized_append() {
    // All entries share one payload, so the test needs little memory.
    let payload = Bytes::from(vec![0; 16 << 20]);
    let entry = |index| RaftLogEntry {
        log_id: RaftLogId::new(CommittedLeaderId::new(1), index),
        payload: EntryPayload::Normal(Proposal(payload.clone())),
    };
    let large = Append {
        vote: Vote::new_committed(1, 1),
        prev_log_id: None,
        entries: (0..=(Kind::Append.limit() / payload.len()) as u64).map(entry).collect(),
        leader_commit: None,
    };
    let mut out = Outbox::default();
    assert!(put_append(&mut out, 1, &large, true).is_err());
    assert_eq!(out.len(), 0);
}

#[test]
fn encoding_is_stable() {
    let append = Append {
        vote: Vote::new_committed(2, 65537),
        prev_log_id: None,
        entries: vec![RaftLogEntry {
            log_id: RaftLogId::new(CommittedLeaderId::new(1), 0),
            payload: EntryPayload::Normal(Proposal(Bytes::from_static(b"hi"))),
        }],
        leader_commit: Some(RaftLogId::new(CommittedLeaderId::new(1), 0)),
    };
    let mut out = Outbox::default();
    put_append(&mut out, 3, &append, true).expect("short enough");
    let expected = b"\x56\0\0\0\x01\x03\0\0\0\0\0\0\0\
        \x01\x02\0\0\0\0\0\0\0\x01\0\x01\0\0\0\0\0\x01\
        \0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\
        \x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\
        \x01\0\0\0\
        \x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\x02\0\0\0hi";
    assert_eq!(all(out).as_ref(), expected);
}
