//! RECEIPT and ERROR frames, in the order of the frames that they answer.

use std::borrow::Cow;
use std::time::Duration;

use isthmus_openwire::client::Refusal;

use super::ActiveMqSession;
use super::settle::Delivered;
use crate::codec::{Command, write_frame};
use crate::fault::Fault;

/// The state of a frame.
pub(super) enum Outcome {
    Done,
    Failed(Fault),
    /// It depends on the response to the command with this ID.
    Awaited(i32, Then),
}

/// What else depends on a response.
pub(super) enum Then {
    Nothing,
    /// A login is answered with this frame, and starts heart-beats.
    Accept(Vec<u8>, Duration),
    /// The consumer is forgotten if it was refused.
    Subscribe(i64),
    /// These can be acknowledged again if the commit fails.
    Commit(Vec<Delivered>),
}

impl Outcome {
    /// That of a command which gets a response only if it `waits`.
    pub(super) fn of(command: i32, waits: bool) -> Outcome {
        if waits { Outcome::Awaited(command, Then::Nothing) } else { Outcome::Done }
    }
}

pub(super) struct Pending {
    receipt: Option<String>,
    outcome: Outcome,
}

impl From<Refusal> for Fault {
    fn from(Refusal { class, text }: Refusal) -> Fault {
        let detail = format!("{class}: {text}");
        Fault::new(text, detail)
    }
}

impl ActiveMqSession {
    pub(super) fn expect(&mut self, receipt: Option<Cow<'_, str>>, outcome: Outcome) {
        if receipt.is_some() || !matches!(outcome, Outcome::Done) {
            self.pending.push_back(Pending { receipt: receipt.map(Cow::into_owned), outcome });
        }
    }

    pub(super) fn answered(&mut self, command: i32, result: Result<(), Refusal>) {
        let awaits =
            |it: &&mut Pending| matches!(it.outcome, Outcome::Awaited(id, _) if id == command);
        let Some(pending) = self.pending.iter_mut().find(awaits) else { return };
        let is_ok = result.is_ok();
        let outcome = result.map_or_else(|why| Outcome::Failed(why.into()), |()| Outcome::Done);
        let Outcome::Awaited(_, then) = std::mem::replace(&mut pending.outcome, outcome) else {
            return;
        };
        match (then, is_ok) {
            (Then::Accept(connected, heartbeat), true) => {
                pending.receipt = None;
                self.accept(&connected, heartbeat);
            }
            (Then::Subscribe(consumer), false) => drop(self.forget_subscription(consumer)),
            (Then::Commit(acknowledged), false) => self.restore(acknowledged),
            _ => {}
        }
        self.write_responses();
    }

    pub(super) fn write_responses(&mut self) {
        let rules = self.rules();
        while self.pending.front().is_some_and(|it| !matches!(it.outcome, Outcome::Awaited(..)))
            && let Some(Pending { receipt, outcome }) = self.pending.pop_front()
        {
            let out = self.outbox.buf();
            match (outcome, receipt.as_deref()) {
                (Outcome::Failed(fault), receipt) => fault.with_receipt(receipt).write(out, rules),
                (_, Some(id)) => {
                    write_frame(out, Command::Receipt, rules, &[("receipt-id", id)], b"")
                }
                (_, None) => {}
            }
        }
    }
}
