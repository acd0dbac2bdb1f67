//! Dispositions of the client (2.6.12, 3.4).

use isthmus_contract::jms::Failure;
use isthmus_contract::{Command, Delivery, Token};
use isthmus_model::{Outcome, Settlement, Table, TransactionId};

use super::Amqp10Session;
use super::confirm::Pending;
use super::transaction::{TxnId, transaction_of};
use super::unsettled::Run;
use crate::codec::{
    Decode, Disposition, Encoded, Item, Malformed, Modified, SENDER, TransactionalState, descriptor,
};
use crate::convert::value::to_table;
use crate::fault::Fault;

/// Gives a message back without counting a failed delivery.
pub(super) const RELEASE: Outcome =
    Outcome::Modify { delivery_failed: false, undeliverable_here: false };

/// The outcome that a delivery state stands for; `None` if the state is not terminal.
#[inline]
pub(super) fn outcome_of(state: Item<'_>) -> Result<Option<Outcome>, Malformed> {
    Ok(Some(match state.described() {
        Some((descriptor::ACCEPTED, _)) => Outcome::Accept,
        Some((descriptor::REJECTED, _)) => Outcome::Reject,
        Some((descriptor::RELEASED, _)) => RELEASE,
        Some((descriptor::MODIFIED, fields)) => {
            fields.check()?;
            let Modified { delivery_failed, undeliverable_here, .. } = Modified::from_list(fields)?;
            Outcome::Modify { delivery_failed, undeliverable_here }
        }
        Some((descriptor::RECEIVED, _)) => return Ok(None),
        _ if state.is_null() => return Ok(None),
        _ => return Err(Malformed::new("unknown delivery state").at("state")),
    }))
}

/// The annotations that a `modified` outcome adds. Other keys than `x-…` are reserved (3.2.10).
fn added_annotations(state: Item<'_>) -> Table {
    let mut added = to_table(Modified::decode(state).unwrap_or_default().message_annotations);
    added.0.retain(|(name, _)| name.starts_with("x-") && name.is_ascii());
    added
}

impl Amqp10Session {
    pub(super) fn disposition(
        &mut self,
        number: u16,
        frame: &Disposition<'_>,
    ) -> Result<(), Fault> {
        // The broker settles what it receives itself, so a sender has nothing to add.
        if frame.role == SENDER {
            return Ok(());
        }
        let txn = transaction_of(frame.state)?;
        let state = match txn {
            Some(_) => TransactionalState::decode(frame.state)?.outcome,
            None => frame.state,
        };
        let outcome = outcome_of(state)?;
        if outcome.is_none() && !frame.settled {
            return Ok(());
        }
        let headers = match outcome {
            Some(Outcome::Modify { .. }) if txn.is_none() => added_annotations(state),
            _ => Table::default(),
        };
        let (first, last) = (frame.first, frame.last.unwrap_or(frame.first));
        let mut range = self.channel(number)?.unsettled.range(first, last);
        let mut annotated = Vec::new();
        let mut missing = range.end.saturating_sub(range.start);
        while !range.is_empty()
            && let Some(run) = self.channel(number)?.unsettled.take_next(&mut range)
        {
            let settlement = run.settlement(self.effective_outcome(&run, outcome));
            missing -= u64::from(settlement.len);
            match run.transaction.or(txn) {
                Some(txn) => self.retire(number, run, settlement, txn, frame.settled)?,
                None if headers.is_empty() => self.settle(settlement, None),
                None => annotated.push(settlement),
            }
        }
        // The broker has requeued the deliveries of links that it closed, so no commit can settle them.
        if txn.is_some()
            && missing > 0
            && self.channel(number)?.handles.values().any(Option::is_none)
        {
            self.transactions.spoil(txn, "a message was settled on a link that had been closed");
        }
        if !annotated.is_empty() {
            self.commands.push_back(Command::Annotate { deliveries: annotated.clone(), headers });
            annotated.into_iter().for_each(|settlement| self.settle(settlement, None));
        }
        if !frame.settled && txn.is_none() {
            // The receiver settles second: it is answered once the outcome is stored.
            let settlements = self.open_settlements(None).map(std::mem::take).unwrap_or_default();
            let pending =
                Pending::Settle { channel: number, first, last, outcome: Encoded::of(&state) };
            self.ask(pending, |token| Command::Settle { token, settlements, transaction: None });
        }
        Ok(())
    }

    #[inline]
    fn effective_outcome(&self, run: &Run, given: Option<Outcome>) -> Outcome {
        let consumer = || self.consumers.get(&run.link);
        let is_jms = || consumer().is_some_and(|link| link.has_jms_dead_letters);
        match given.or_else(|| consumer().map(|link| link.default_outcome)).unwrap_or(RELEASE) {
            Outcome::Reject if is_jms() => Outcome::DeadLetter(Failure::Poison),
            Outcome::Modify { delivery_failed, undeliverable_here: true } if is_jms() => {
                Outcome::DeadLetter(Failure::Undeliverable { delivery_failed })
            }
            Outcome::Modify { delivery_failed, undeliverable_here: true }
                if consumer()
                    .is_some_and(|link| link.audience.is_rabbitmq && !link.audience.is_jms) =>
            {
                Outcome::DeadLetter(Failure::Declined { delivery_failed })
            }
            outcome => outcome,
        }
    }

    /// Gives deliveries an outcome that takes effect with a transaction (4.4.2).
    fn retire(
        &mut self,
        channel: u16,
        mut run: Run,
        settlement: Settlement,
        txn: TxnId,
        is_settled: bool,
    ) -> Result<(), Fault> {
        if run.transaction.is_none() {
            match self.transactions.id_of(txn) {
                Ok(transaction) => self.settle(settlement, Some(transaction)),
                Err(fault) => {
                    self.channel(channel)?.unsettled.insert(run);
                    if let Some(consumer) = self.consumers.get(&run.link) {
                        self.fail_link(consumer.place, &fault);
                    }
                    return Ok(());
                }
            }
        }
        if is_settled {
            self.transactions.hold(txn, &run);
        } else {
            run.transaction = Some(txn);
            self.transactions.note_unsettled(txn, channel);
            self.channel(channel)?.unsettled.insert(run);
        }
        Ok(())
    }

    /// The settlements of the last command, if more can join them.
    #[inline]
    fn open_settlements(&mut self, of: Option<TransactionId>) -> Option<&mut Vec<Settlement>> {
        match self.commands.back_mut()? {
            Command::Settle { token: Token::SILENT, settlements, transaction } => {
                (*transaction == of).then_some(settlements)
            }
            _ => None,
        }
    }

    /// Settles at the broker. Clients that settle one by one still cause one command for each read.
    #[inline]
    pub(super) fn settle(&mut self, next: Settlement, transaction: Option<TransactionId>) {
        if let Some(settlements) = self.open_settlements(transaction) {
            return push_joined(settlements, next);
        }
        let (token, settlements) = (Token::SILENT, vec![next]);
        self.commands.push_back(Command::Settle { token, settlements, transaction });
    }

    /// Gives back messages that the client was never sent.
    pub(super) fn release(&mut self, delivery: &Delivery) {
        let Delivery { queue, first, len, epoch, .. } = *delivery;
        self.settle(Settlement { queue, first, len, epoch, outcome: RELEASE }, None);
    }

    /// Tells the client that the broker has settled deliveries which it sent.
    pub(super) fn send_settled(&mut self, channel: u16, first: u32, last: u32, state: Item<'_>) {
        if self.channels.get(&channel).is_some_and(|channel| !channel.is_ending) {
            let last = Some(last);
            self.send(channel, &Disposition { role: SENDER, first, last, settled: true, state });
        }
    }
}

/// Appends `next`, as part of the last settlement if it continues that.
#[inline]
pub(super) fn push_joined(settlements: &mut Vec<Settlement>, next: Settlement) {
    match settlements.last_mut() {
        Some(last)
            if next
                == Settlement {
                    first: last.first + u64::from(last.len),
                    len: next.len,
                    ..*last
                } =>
        {
            last.len += next.len;
        }
        _ => settlements.push(next),
    }
}
