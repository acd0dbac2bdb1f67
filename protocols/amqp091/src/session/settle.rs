//! Acknowledgements: ack, nack, reject, recover (specification section 1.8.3.13 and on,
//! RabbitMQ's `basic.nack`).

use amq_protocol::protocol::{AMQPClass, basic};
use isthmus_contract::{Command, UnackedTag};
use isthmus_model::{Outcome, Token};

use crate::fault::{Fault, ReplyCode};

use super::channel::Mode;
use super::transaction::Ack;
use super::{Amqp091Session, Handled};

fn unknown(UnackedTag(tag): UnackedTag) -> Fault {
    Fault::new(ReplyCode::PreconditionFailed, format!("unknown delivery tag {tag}"))
}

impl Amqp091Session {
    pub(super) fn ack(&mut self, number: u16, ack: &basic::Ack) -> Handled {
        let (tag, multiple) = (ack.delivery_tag, ack.multiple);
        self.settle(number, Ack { tag, multiple, outcome: Outcome::Accept })
    }

    pub(super) fn nack(&mut self, number: u16, nack: &basic::Nack) -> Handled {
        let (tag, multiple) = (nack.delivery_tag, nack.multiple);
        let outcome = if nack.requeue { Outcome::Nack } else { Outcome::Reject };
        self.settle(number, Ack { tag, multiple, outcome })
    }

    pub(super) fn reject(&mut self, number: u16, reject: &basic::Reject) -> Handled {
        let outcome = if reject.requeue { Outcome::Fail } else { Outcome::Reject };
        self.settle(number, Ack { tag: reject.delivery_tag, multiple: false, outcome })
    }

    /// Settles at once, or with the transaction.
    fn settle(&mut self, number: u16, ack: Ack) -> Handled {
        self.close_batch();
        let Some(channel) = self.open_channel(number) else { return Ok(()) };
        if let Mode::Transaction(transaction) = &mut channel.mode {
            return transaction.ack(&channel.unacked, ack).map_err(unknown);
        }
        if ack.multiple {
            let settlements =
                channel.unacked.settle_up_to(ack.tag, ack.outcome).map_err(unknown)?;
            for settlement in settlements {
                self.out.stage_settlement(settlement);
            }
        } else {
            let settlement = channel.unacked.settle_one(ack.tag, ack.outcome).map_err(unknown)?;
            self.out.stage_settlement(settlement);
        }
        Ok(())
    }

    /// basic.recover and basic.recover-async: requeues every delivery that is not settled, nor
    /// acknowledged in the open transaction.
    pub(super) fn recover(&mut self, number: u16, requeue: bool, answered: bool) -> Handled {
        if !requeue {
            return Err(Fault::new(ReplyCode::NotImplemented, "requeue=false"));
        }
        self.close_batch();
        if let Some(channel) = self.open_channel(number) {
            let is_kept =
                |tag| matches!(&channel.mode, Mode::Transaction(open) if open.covers(tag));
            let settlements = channel.unacked.settle_except(is_kept, Outcome::Nack);
            if !settlements.is_empty() {
                self.command(Command::Settle {
                    token: Token::SILENT,
                    settlements,
                    transaction: None,
                });
            }
        }
        if answered {
            let ok = basic::AMQPMethod::RecoverOk(basic::RecoverOk {});
            self.reply(number, AMQPClass::Basic(ok));
        }
        Ok(())
    }
}
