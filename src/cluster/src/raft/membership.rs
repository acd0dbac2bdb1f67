//! The encoding of the membership in the log.
//!
//! ```text
//! u8   version: 2 if there is a replica, otherwise 1
//! u32  voter sets: one, or two while the membership changes
//!        u32  voters, then u64 node id of each
//! u32  nodes, voters and learners
//!        u64 node id, u32 length of the address, the address in UTF-8
//!        in version 2, u8 role: 0 not a replica; a replica, with a drain that is
//!        1 off, 2 requested, 3 complete, 4 fenced
//! ```
//!
//! All numbers are little-endian. This version refuses other versions: a partly understood
//! membership could lead to elections with the wrong quorum.

use std::collections::{BTreeMap, BTreeSet};

use super::{Drain, MemberNode, Membership};

/// The version that all releases read.
const VERSION: u8 = 1;
const VERSION_WITH_REPLICAS: u8 = 2;

/// Why a membership cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("truncated membership")]
    Short,
    #[error("{0} trailing bytes")]
    Long(usize),
    #[error("version {0}, but this build knows only versions up to {VERSION_WITH_REPLICAS}")]
    Version(u8),
    #[error("an address is not UTF-8")]
    Address,
    #[error("unknown role {0}")]
    Role(u8),
    #[error("duplicate node")]
    Twice,
    #[error("no voters")]
    NoVoters,
    #[error("{0}")]
    Invalid(String),
}

/// Encodes a membership.
pub(crate) fn encode(membership: &Membership) -> Vec<u8> {
    let has_replicas = membership.nodes().any(|(_, node)| node.is_replica());
    let mut out = vec![if has_replicas { VERSION_WITH_REPLICAS } else { VERSION }];
    let sets = membership.get_joint_config();
    put_len(&mut out, sets.len());
    for voters in sets {
        put_len(&mut out, voters.len());
        for node in voters {
            out.extend_from_slice(&node.to_le_bytes());
        }
    }
    let nodes: Vec<_> = membership.nodes().collect();
    put_len(&mut out, nodes.len());
    for (id, node) in nodes {
        out.extend_from_slice(&id.to_le_bytes());
        put_len(&mut out, node.addr.len());
        out.extend_from_slice(node.addr.as_bytes());
        if has_replicas {
            out.push(match node.replica {
                None => 0,
                Some(Drain::Off) => 1,
                Some(Drain::Requested) => 2,
                Some(Drain::Complete) => 3,
                Some(Drain::Fenced) => 4,
            });
        }
    }
    out
}

/// Decodes a membership. Accepts any bytes and uses memory in proportion to them.
pub(crate) fn decode(mut bytes: &[u8]) -> Result<Membership, DecodeError> {
    let [version] = take(&mut bytes)?;
    if ![VERSION, VERSION_WITH_REPLICAS].contains(&version) {
        return Err(DecodeError::Version(version));
    }
    let mut sets = Vec::new();
    for _ in 0..take_u32(&mut bytes)? {
        let mut voters = BTreeSet::new();
        for _ in 0..take_u32(&mut bytes)? {
            if !voters.insert(u64::from_le_bytes(take(&mut bytes)?)) {
                return Err(DecodeError::Twice);
            }
        }
        if voters.is_empty() {
            return Err(DecodeError::NoVoters);
        }
        sets.push(voters);
    }
    if sets.is_empty() {
        return Err(DecodeError::NoVoters);
    }
    let mut nodes = BTreeMap::new();
    for _ in 0..take_u32(&mut bytes)? {
        let id = u64::from_le_bytes(take(&mut bytes)?);
        let len = usize::try_from(take_u32(&mut bytes)?).map_err(|_| DecodeError::Short)?;
        let (address, rest) = bytes.split_at_checked(len).ok_or(DecodeError::Short)?;
        bytes = rest;
        let address = std::str::from_utf8(address).map_err(|_| DecodeError::Address)?;
        let replica = if version == VERSION { None } else { take_role(&mut bytes)? };
        if nodes.insert(id, MemberNode { addr: address.to_owned(), replica }).is_some() {
            return Err(DecodeError::Twice);
        }
    }
    if !bytes.is_empty() {
        return Err(DecodeError::Long(bytes.len()));
    }
    if version != VERSION && !nodes.values().any(MemberNode::is_replica) {
        return Err(DecodeError::Invalid(format!("version {version} without a replica")));
    }
    Membership::new(sets, nodes).map_err(|e| DecodeError::Invalid(e.to_string()))
}

fn take_role(bytes: &mut &[u8]) -> Result<Option<Drain>, DecodeError> {
    match take(bytes)? {
        [0] => Ok(None),
        [1] => Ok(Some(Drain::Off)),
        [2] => Ok(Some(Drain::Requested)),
        [3] => Ok(Some(Drain::Complete)),
        [4] => Ok(Some(Drain::Fenced)),
        [role] => Err(DecodeError::Role(role)),
    }
}

fn put_len(out: &mut Vec<u8>, len: usize) {
    let len = u32::try_from(len).expect("a membership has fewer than 2^32 parts");
    out.extend_from_slice(&len.to_le_bytes());
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], DecodeError> {
    let (head, rest) = bytes.split_first_chunk().ok_or(DecodeError::Short)?;
    *bytes = rest;
    Ok(*head)
}

fn take_u32(bytes: &mut &[u8]) -> Result<u32, DecodeError> {
    Ok(u32::from_le_bytes(take(bytes)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joint() -> Membership {
        let nodes = [(1, "a:1"), (2, "b:2"), (u64::MAX, ""), (9, "learner")];
        let nodes: BTreeMap<_, _> =
            nodes.into_iter().map(|(id, addr)| (id, MemberNode::new(addr))).collect();
        Membership::new(vec![[1, 2].into(), [2, u64::MAX].into()], nodes).expect("valid")
    }

    #[test]
    fn round_trip() {
        assert_eq!(decode(&encode(&joint())), Ok(joint()));
    }

    #[test]
    fn replicas_round_trip() {
        for drain in [Drain::Off, Drain::Requested, Drain::Complete, Drain::Fenced] {
            let replica = MemberNode { replica: Some(drain), ..MemberNode::new("far:1") };
            let nodes = BTreeMap::from([(1, MemberNode::new("a:1")), (2, replica)]);
            let members = Membership::new(vec![[1].into()], nodes).expect("valid");
            let mut bytes = encode(&members);
            assert_eq!((bytes[0], decode(&bytes)), (VERSION_WITH_REPLICAS, Ok(members)));
            *bytes.last_mut().expect("the role") = 5;
            assert_eq!(decode(&bytes), Err(DecodeError::Role(5)));
        }
    }

    #[test]
    fn encoding_is_stable() {
        let nodes = BTreeMap::from([(7, MemberNode::new("h"))]);
        let one = Membership::new(vec![[7].into()], nodes).expect("valid");
        let expected = b"\x01\
            \x01\0\0\0\x01\0\0\0\x07\0\0\0\0\0\0\0\
            \x01\0\0\0\x07\0\0\0\0\0\0\0\x01\0\0\0h";
        assert_eq!(encode(&one), expected);
    }

    #[test]
    fn rejects_truncated_and_trailing_bytes() {
        let whole = encode(&joint());
        for end in 0..whole.len() {
            assert_eq!(decode(&whole[..end]), Err(DecodeError::Short), "cut at {end}");
        }
        let longer = [whole.as_slice(), b"x"].concat();
        assert_eq!(decode(&longer), Err(DecodeError::Long(1)));
    }

    #[test]
    fn rejects_memberships_without_a_quorum() {
        assert_eq!(decode(&[3]), Err(DecodeError::Version(3)));
        // A voter that is not in the list of nodes.
        let mut bytes = vec![VERSION];
        bytes.extend_from_slice(b"\x01\0\0\0\x01\0\0\0\x07\0\0\0\0\0\0\0\0\0\0\0");
        assert!(matches!(decode(&bytes), Err(DecodeError::Invalid(_))));
        // No voters, and a count that is larger than the data.
        assert_eq!(decode(b"\x01\0\0\0\0\0\0\0\0"), Err(DecodeError::NoVoters));
        assert_eq!(decode(b"\x01\x01\0\0\0\0\0\0\0"), Err(DecodeError::NoVoters));
        assert_eq!(decode(b"\x01\xff\xff\xff\xff"), Err(DecodeError::Short));
    }
}
