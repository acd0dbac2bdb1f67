//! XA transactions. The broker keeps their branches; this translates the steps and the errors.

use isthmus_contract::Command as BrokerCommand;
use isthmus_model::{BranchState, CommandError, Reply, TwoPhaseOp, Xid};

use super::OpenWireSession;
use super::answers::{Answer, Wait};
use super::consumer::Entry;
use super::transaction::TRANSACTIONS_MAX;
use crate::codec::{Put, Request, TransactionOp, TransactionRef, types};
use crate::fault::{Exception, Fault};

// The return codes of XA.
const XA_OK: i32 = 0;
const XA_RDONLY: i32 = 3;
const XA_HEURRB: i32 = 6;
const XA_HEURCOM: i32 = 7;
const XA_RBROLLBACK: i32 = 100;
const XAER_NOTA: i32 = -4;
const XAER_PROTO: i32 = -6;
const XAER_RMFAIL: i32 = -7;

/// What this connection has done in a branch that is not completed.
pub(super) struct Branch {
    xid: Xid,
    /// The deliveries that it acknowledges.
    held: Vec<Entry>,
    /// Why the broker does not have its work.
    failure: Option<String>,
    /// Whether a failover client has sent it before.
    is_repeated: bool,
}

/// Clients read the code from the end of the message.
fn xa_fault(code: i32, text: &str) -> Fault {
    Exception::Xa.with(format!("{text}. xaErrorCode:{code}"))
}

impl OpenWireSession {
    pub(super) fn transact_xa(
        &mut self,
        request: Request,
        xid: Xid,
        op: TransactionOp,
    ) -> Result<(), Fault> {
        let step = match op {
            TransactionOp::Begin => return self.start_xa(request, xid),
            TransactionOp::End => {
                self.end_xa(request, &xid);
                return Ok(());
            }
            TransactionOp::Prepare => TwoPhaseOp::Prepare(xid.clone()),
            TransactionOp::CommitOnePhase => {
                TwoPhaseOp::Commit { xid: xid.clone(), one_phase: true }
            }
            TransactionOp::CommitTwoPhase => {
                TwoPhaseOp::Commit { xid: xid.clone(), one_phase: false }
            }
            TransactionOp::Rollback => TwoPhaseOp::Rollback(xid.clone()),
            TransactionOp::Forget => TwoPhaseOp::Forget(xid.clone()),
            TransactionOp::Recover => TwoPhaseOp::Recover,
        };
        // In case the client has not ended it. A failure shows in the answer to this step.
        self.end_xa(Request::default(), &xid);
        self.ask(Wait::Branch(request, xid, op), |token| BrokerCommand::TwoPhase {
            token,
            op: step,
        });
        Ok(())
    }

    fn start_xa(&mut self, request: Request, xid: Xid) -> Result<(), Fault> {
        let is_repeated = self.failover.is_repeated(request, self.now);
        let failure = match is_repeated {
            true => Some("a failover has interrupted it".to_owned()),
            false => {
                self.branch_at(&xid).and_then(|at| self.transactions.branches[at].failure.clone())
            }
        };
        let open = self.begin(TransactionRef::Xa(xid.into()))?;
        open.is_repeated |= is_repeated;
        open.failure = open.failure.take().or(failure);
        open.starts += 1;
        self.respond_to_start(request);
        Ok(())
    }

    fn branch_at(&self, xid: &Xid) -> Option<usize> {
        self.transactions.branches.iter().rposition(|branch| branch.xid == *xid)
    }

    fn take_branch(&mut self, xid: &Xid) -> Option<Branch> {
        self.transactions.branches.remove(self.branch_at(xid)?)
    }

    /// Hands the work of an open transaction to its branch.
    ///
    /// A failure is reported by the prepare or commit. After a failed `end`, the Java client would
    /// miss the rollback, and acknowledge its messages in the next transaction.
    fn end_xa(&mut self, request: Request, xid: &Xid) {
        let name = TransactionRef::Xa(xid.clone().into());
        // Another JMS session of the connection may have joined it, and may still be working.
        let is_shared = self.transactions.open.get_mut(&name).is_some_and(|open| {
            open.starts -= 1;
            open.starts > 0 && request.waits
        });
        let Some(open) = (!is_shared).then(|| self.end_work(&name, true)).flatten() else {
            return self.respond(request);
        };
        let mut held = self.take_branch(xid).map(|branch| branch.held).unwrap_or_default();
        held.extend(open.held);
        let branches = &mut self.transactions.branches;
        if branches.len() >= TRANSACTIONS_MAX {
            // This connection does not hear of branches that another one completes.
            branches.pop_front();
        }
        let is_repeated = open.is_repeated;
        branches.push_back(Branch { xid: xid.clone(), held, failure: None, is_repeated });
        if let Some(why) = open.failure {
            // A repeated branch may be prepared already, and then it must stay so.
            self.fail_branch(xid, why, !is_repeated);
            return self.respond(request);
        }
        let op = TwoPhaseOp::End { transaction: open.id, xid: xid.clone() };
        self.ask(Wait::Branch(request, xid.clone(), TransactionOp::End), |token| {
            BrokerCommand::TwoPhase { token, op }
        });
    }

    /// Earlier parts of a branch must not commit without one that has failed.
    fn fail_branch(&mut self, xid: &Xid, why: String, rolls_back: bool) {
        if let Some(at) = self.branch_at(xid) {
            self.transactions.branches[at].failure = Some(why);
        }
        if rolls_back {
            let op = TwoPhaseOp::Rollback(xid.clone());
            self.ask(Wait::Nothing, |token| BrokerCommand::TwoPhase { token, op });
        }
    }

    pub(super) fn branch_answered(
        &mut self,
        request: Request,
        xid: &Xid,
        op: TransactionOp,
        answer: Answer,
    ) {
        use TransactionOp::{CommitOnePhase, CommitTwoPhase, End, Prepare, Rollback};
        if op == End {
            match answer {
                Ok(_) => {}
                // The coordinator has added work to a prepared branch, or its ID is too long.
                Err(CommandError::Invalid(why)) => self.fail_branch(xid, why, false),
                Err(error) => self.fail_branch(xid, error.to_string(), true),
            }
            return self.respond(request);
        }
        let branch = self.branch_at(xid).map(|at| &self.transactions.branches[at]);
        let failure = branch.and_then(|branch| branch.failure.clone());
        let is_repeated = branch.is_some_and(|branch| branch.is_repeated);
        let may_fail = matches!(op, Prepare | CommitOnePhase);
        let result = match (answer, failure) {
            (Ok(Reply::Branch(BranchState::ReadOnly)), _) => Ok(XA_RDONLY),
            (Ok(Reply::Branch(BranchState::CommittedByOperator)), _) => {
                Err((XA_HEURCOM, "an operator has committed it".to_owned()))
            }
            (Ok(Reply::Branch(BranchState::RolledBackByOperator)), _) => {
                Err((XA_HEURRB, "an operator has rolled it back".to_owned()))
            }
            (Ok(_), _) => Ok(XA_OK),
            (Err(CommandError::NotFound(_)), Some(_)) if op == Rollback => Ok(XA_OK),
            // It was prepared, so the commit before the reconnect has completed it.
            (Err(CommandError::NotFound(_)), _) if op == CommitTwoPhase && is_repeated => Ok(XA_OK),
            (Err(CommandError::NotFound(_)), Some(why)) if may_fail => Err((XA_RBROLLBACK, why)),
            (Err(CommandError::NotFound(text)), _) => Err((XAER_NOTA, text)),
            (Err(CommandError::Invalid(text)), _) => Err((XAER_PROTO, text)),
            (Err(error), _) if may_fail => Err((XA_RBROLLBACK, error.to_string())),
            (Err(error), _) => Err((XAER_RMFAIL, error.to_string())),
        };
        let code = result.as_ref().map_or_else(|(code, _)| *code, |code| *code);
        let goes_on = matches!((op, code), (Prepare, XA_OK) | (_, XAER_PROTO | XAER_RMFAIL));
        if !goes_on
            && let Some(mut branch) = self.take_branch(xid)
            && (code == XA_RBROLLBACK || (op == Rollback && result.is_ok()))
        {
            // A deleted queue may be the cause; the next attempt creates it again.
            self.sending.forget_queues();
            self.give_back(std::mem::take(&mut branch.held));
            if op == Prepare && branch.failure.is_some() {
                // The coordinator's rollback follows, or the rest of a replay.
                self.transactions.branches.push_back(branch);
            }
        }
        match result {
            Ok(code) if op == Prepare => {
                self.respond_with(request, types::INTEGER_RESPONSE, |out| out.put_i32(code));
            }
            Ok(_) => self.respond(request),
            Err((code, text)) => {
                self.refuse(request, &xa_fault(code, &format!("transaction {xid}: {text}")))
            }
        }
    }

    pub(super) fn recover(&mut self, request: Request) {
        self.ask(Wait::Recovered(request), |token| BrokerCommand::TwoPhase {
            token,
            op: TwoPhaseOp::Recover,
        });
    }

    pub(super) fn recovered(&mut self, request: Request, answer: Answer) {
        let Ok(Reply::Xids(mut xids)) = answer else { return self.tell(request, answer) };
        // The count has two bytes. Coordinators ask again when they have completed these.
        xids.truncate(i16::MAX as usize);
        self.respond_with(request, types::DATA_ARRAY_RESPONSE, |out| {
            out.push(1);
            out.extend_from_slice(&(xids.len() as u16).to_be_bytes());
            for xid in &xids {
                out.put_object(types::XA_TRANSACTION_ID);
                out.put_i32(xid.format);
                out.put_bytes(Some(&xid.global));
                out.put_bytes(Some(&xid.branch));
            }
        });
    }
}
