//! Acknowledgements (1.2, "ACK", "NACK").
//!
//! The id of a message consists of a prefix, the consumer and a number. Acknowledgements of 1.0
//! and 1.1 call it `message-id`, those of 1.2 `id`. It is unique in the connection, so the header
//! `subscription`, which 1.1 has beside it, is not looked at: some clients send none, or another.

use isthmus_contract::{Command as BrokerCommand, push_merged};
use isthmus_model::{ConsumerId, Outcome, Settlement, Token};

use super::StompSession;
use super::queues::switch;
use super::subscribe::AckMode;
use super::transaction::Ack;
use crate::codec::{Command, Frame, Version};
use crate::fault::Fault;

/// Appends what the ids of all messages of `consumer` begin with. Behind it stands the number.
pub(super) fn write_id_of(out: &mut Vec<u8>, prefix: u64, consumer: ConsumerId) {
    for number in [prefix, consumer.0] {
        write_number(out, number);
        out.push(b'-');
    }
}

/// Appends a number.
pub(super) fn write_number(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// The consumer and number of a message whose id begins with `prefix`.
fn read_id(text: &str, prefix: u64) -> Option<(ConsumerId, u64)> {
    let mut numbers = text.split('-').map(|number| number.parse::<u64>().ok());
    let (own, consumer, tag) = (numbers.next()??, numbers.next()??, numbers.next()??);
    (own == prefix && numbers.next().is_none()).then_some((ConsumerId(consumer), tag))
}

impl StompSession {
    /// Takes an ACK or NACK.
    pub(super) fn settle(&mut self, frame: &Frame<'_>) -> Result<(), Fault> {
        let (headers, command) = (frame.headers, frame.command);
        let name = if self.peer.version == Version::V1_2 { "id" } else { "message-id" };
        let id = headers.get(name).ok_or_else(|| {
            let from = if name == "id" { "ack" } else { name };
            let detail = format!("it is missing: it is the header '{from}' of the MESSAGE");
            Fault::header(name, detail)
        })?;
        let unknown = || {
            let detail = format!(
                "header '{name}': no message '{id}' of this connection waits for an \
                 acknowledgement: it never was there, or has been acknowledged"
            );
            Fault::new("Unknown message", detail)
        };
        let (consumer, tag) = read_id(&id, self.config.id_prefix).ok_or_else(unknown)?;
        let known = self.subscriptions.get(consumer).ok_or_else(unknown)?;
        if known.browses.is_some() {
            // Browsing takes no messages, so there is nothing to settle. ActiveMQ's clients
            // acknowledge them all the same.
            self.begin(frame);
            return Ok(());
        }
        let cumulative = match known.mode {
            AckMode::Auto => {
                let detail = format!(
                    "subscription '{}' has the ack mode 'auto', in which messages are done with \
                     when they are sent: SUBSCRIBE with 'ack:client' or 'ack:client-individual'",
                    known.id
                );
                return Err(Fault::new("Nothing to acknowledge", detail));
            }
            AckMode::Client => true,
            AckMode::Individual => false,
        };
        let outcome = match command {
            Command::Ack => Outcome::Accept,
            _ if switch(headers, "requeue", true)? => Outcome::Nack,
            _ => Outcome::Reject,
        };
        if !known.unacked.contains(tag) {
            return Err(unknown());
        }
        let ack = Ack { consumer, tag, cumulative, outcome };
        if let Some(transaction) = headers.get("transaction") {
            self.transactions.ack(&transaction, ack)?;
            self.begin(frame);
            return Ok(());
        }
        let settlements = self.subscriptions.settle(ack).ok_or_else(unknown)?;
        if headers.get("receipt").is_some() {
            let number = self.begin(frame);
            self.ask(number, |token| BrokerCommand::Settle {
                token,
                settlements,
                transaction: None,
            });
        } else {
            settlements.into_iter().for_each(|settlement| self.settle_quietly(settlement));
        }
        Ok(())
    }

    /// Settles deliveries. They are added to the previous command if that settles as well, and to
    /// its last run if they are adjacent.
    pub(super) fn settle_quietly(&mut self, settlement: Settlement) {
        let Some(BrokerCommand::Settle { token: Token::SILENT, settlements, transaction: None }) =
            self.commands.back_mut()
        else {
            self.commands.push_back(BrokerCommand::Settle {
                token: Token::SILENT,
                settlements: vec![settlement],
                transaction: None,
            });
            return;
        };
        push_merged(settlements, settlement);
    }
}
