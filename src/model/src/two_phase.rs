//! Two-phase transactions, as X/Open XA defines them.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::TransactionId;

/// Names a branch: this broker's part of a global transaction. As text it is `FORMAT:GLOBAL:BRANCH`,
/// with both ids in hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Xid {
    /// The coordinator's format id.
    pub format: i32,
    /// The id of the global transaction.
    pub global: Arc<[u8]>,
    /// The branch qualifier.
    pub branch: Arc<[u8]>,
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.format)?;
        for id in [&self.global, &self.branch] {
            f.write_str(":")?;
            id.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        }
        Ok(())
    }
}

impl FromStr for Xid {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Xid, Self::Err> {
        let digit = |byte: &u8| char::from(*byte).to_digit(16);
        let byte = |pair: &[u8]| Some((digit(pair.first()?)? * 16 + digit(pair.get(1)?)?) as u8);
        let bytes = |hex: &str| hex.as_bytes().chunks(2).map(byte).collect::<Option<Arc<[u8]>>>();
        let parse = || {
            let (format, ids) = text.split_once(':')?;
            let (global, branch) = ids.split_once(':')?;
            Some(Xid {
                format: format.parse().ok()?,
                global: bytes(global)?,
                branch: bytes(branch)?,
            })
        };
        parse().ok_or("an xid is FORMAT:GLOBAL:BRANCH: a number, then two ids in hexadecimal")
    }
}

/// A step of a two-phase transaction. A branch belongs to one user in one virtual host, and any of
/// that user's connections may complete it.
///
/// An unknown xid is refused with [`NotFound`](crate::CommandError::NotFound), a step out of order
/// with [`Invalid`](crate::CommandError::Invalid). After any other refusal of a prepare or a one-phase
/// commit, the branch is rolled back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TwoPhaseOp {
    /// Move the work of a transaction into a branch, and free the transaction's id. Several
    /// connections may add to one branch; if one of them closes before the prepare, the branch fails.
    End {
        /// The session's transaction.
        transaction: TransactionId,
        /// The branch.
        xid: Xid,
    },
    /// Store the branch, so that it can be committed after any restart. Nobody gets the messages that
    /// it consumed or published meanwhile. Answer: [`Reply::Branch`](crate::Reply::Branch).
    Prepare(Xid),
    /// Let the branch take effect. Answer: [`Reply::Branch`](crate::Reply::Branch).
    Commit {
        /// The branch.
        xid: Xid,
        /// Whether the coordinator leaves out the prepare.
        one_phase: bool,
    },
    /// Undo the branch. What it consumed is unsettled again. After a prepare, that holds only for the
    /// attached consumers of the session that asks; other messages are requeued as failed deliveries.
    /// Answer: [`Reply::Branch`](crate::Reply::Branch).
    Rollback(Xid),
    /// Forget a branch that an operator has completed.
    Forget(Xid),
    /// List the branches that are prepared, or completed by an operator. Answer:
    /// [`Reply::Xids`](crate::Reply::Xids).
    Recover,
}

/// The state of a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BranchState {
    /// It waits for commit or rollback.
    Prepared,
    /// It did nothing, and needs no second phase.
    ReadOnly,
    /// Its coordinator has committed it.
    Committed,
    /// Its coordinator has rolled it back.
    RolledBack,
    /// An operator has committed it (a heuristic commit). It is kept until it is forgotten.
    CommittedByOperator,
    /// An operator has rolled it back (a heuristic rollback). It is kept until it is forgotten.
    RolledBackByOperator,
}

/// Names a branch in the whole broker. Each user has xids of their own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BranchKey {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The user.
    pub user: Arc<str>,
    /// The coordinator's name for it.
    pub xid: Xid,
}

/// What an operator does with a branch that its coordinator has abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// Commit a prepared branch.
    Commit,
    /// Roll a prepared branch back.
    Rollback,
    /// Forget a branch that an operator has completed.
    Forget,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_xid_is_read_back_from_its_text() {
        let xid = Xid { format: -1, global: [0, 0xab].into(), branch: [].into() };
        assert_eq!(xid.to_string(), "-1:00ab:");
        assert_eq!("-1:00aB:".parse(), Ok(xid));
        for bad in ["", "1:00", "x:00:00", "1:0:00", "1:+1:00", "1:é:00", "1:00:00:00"] {
            assert!(bad.parse::<Xid>().is_err(), "{bad}");
        }
    }
}
