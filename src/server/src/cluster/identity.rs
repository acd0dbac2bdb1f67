//! The node's identity in its data directory.
//!
//! ```text
//! MEMBER       u8 kind, see Kind; 16 cluster id; u64 member id
//! PREDECESSOR  16 cluster id; 16 id of the cluster that it has replaced, and fences
//! ```

use isthmus_broker::cluster::peer::{ClusterId, Identity, MemberId};
use isthmus_broker::storage::{Error, Storage, small};

/// The file's name.
const NAME: &str = "MEMBER";

const PREDECESSOR: &str = "PREDECESSOR";

/// How a node belongs to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A voter that formed the cluster with others, or joined it.
    OneOfSeveral = 1,
    /// It forms its cluster alone, also if `cluster.nodes` names others.
    Alone = 2,
    /// A disaster-recovery replica.
    Replica = 3,
    /// A promoted replica, or a detached voter, whose data is still that of the old cluster.
    Promoting = 4,
    /// A voter that began its cluster by a promotion.
    Promoted = 5,
    /// As `Promoting`, for a surviving voter, which keeps all entries of its log.
    Recovering = 6,
}

const KINDS: [Kind; 6] = [
    Kind::OneOfSeveral,
    Kind::Alone,
    Kind::Replica,
    Kind::Promoting,
    Kind::Promoted,
    Kind::Recovering,
];

/// A node's identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Known {
    /// The part that peers know.
    pub(super) identity: Identity,
    pub(super) kind: Kind,
}

/// Reads the identity; `None` if the node never was a member of a cluster.
///
/// # Errors
/// If the file is damaged or of a later version, or cannot be read.
pub(super) fn load(storage: &dyn Storage) -> Result<Option<Known>, Error> {
    let Some(content) = small::read(storage, NAME)? else { return Ok(None) };
    let invalid = |reason: &str| Error::Corrupt {
        file: NAME.to_owned(),
        offset: 0,
        reason: reason.to_owned(),
    };
    let (kind, rest) = content.split_first().ok_or_else(|| invalid("it is empty"))?;
    let kind = KINDS.into_iter().find(|known| *known as u8 == *kind);
    let kind = kind.ok_or_else(|| invalid("it was written by a newer version of Isthmus"))?;
    let (cluster, rest) =
        rest.split_first_chunk::<16>().ok_or_else(|| invalid("it is too short"))?;
    let (member, rest) = rest.split_first_chunk::<8>().ok_or_else(|| invalid("it is too short"))?;
    if !rest.is_empty() {
        return Err(invalid("it is too long"));
    }
    let member = MemberId(u64::from_le_bytes(*member));
    let identity = Identity { cluster: ClusterId(*cluster), member, node: member.node() };
    Ok(Some(Known { identity, kind }))
}

/// Writes the identity. It is durable when this returns.
///
/// # Errors
/// If the file cannot be written.
pub(super) fn save(storage: &dyn Storage, known: &Known) -> Result<(), Error> {
    let mut content = vec![known.kind as u8];
    content.extend(known.identity.cluster.0);
    content.extend(known.identity.member.0.to_le_bytes());
    small::write(storage, NAME, &content)
}

/// Records that `new` replaces `old`. It has no effect until the identity names `new`.
pub(super) fn save_predecessor(
    storage: &dyn Storage,
    new: ClusterId,
    old: ClusterId,
) -> Result<(), Error> {
    small::write(storage, PREDECESSOR, &[new.0, old.0].concat())
}

/// The cluster that `own` has replaced, if it is to be fenced.
pub(super) fn load_predecessor(
    storage: &dyn Storage,
    own: ClusterId,
) -> Result<Option<ClusterId>, Error> {
    let content = small::read(storage, PREDECESSOR)?.unwrap_or_default();
    Ok(content.strip_prefix(&own.0[..]).and_then(|old| old.try_into().ok()).map(ClusterId))
}

/// Removes the identity, durably.
///
/// # Errors
/// If the file cannot be removed.
pub(super) fn remove(storage: &dyn Storage) -> Result<(), Error> {
    small::remove(storage, NAME)
}

#[cfg(test)]
mod tests {
    use isthmus_broker::storage::SimStorage;

    use super::*;

    #[test]
    fn identity_round_trips() {
        let storage = SimStorage::new(1);
        assert_eq!(load(&storage).expect("read"), None);
        let member = MemberId::new(3, 7).expect("a valid incarnation");
        let identity = Identity { cluster: ClusterId([9; 16]), member, node: 3 };
        for kind in KINDS {
            let known = Known { identity, kind };
            save(&storage, &known).expect("written");
            assert_eq!(load(&storage).expect("read"), Some(known));
        }
        small::write(&storage, NAME, &[9; 25]).expect("written");
        assert!(load(&storage).expect_err("refused").to_string().contains("newer"));
    }
}
