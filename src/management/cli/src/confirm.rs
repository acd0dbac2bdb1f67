//! Asking before messages are deleted.

use std::io::{self, IsTerminal, Write};

use clap::Args;
use isthmus_api::previews::LossLimits;

use crate::api_client::ApiError;
use crate::conditions::with_query;
use crate::previews::Summary;
use crate::table::printable;
use crate::{Broker, ManageError, complain};

#[derive(Debug, Args)]
pub struct Confirm {
    /// Confirm the change without a question
    #[arg(short, long)]
    yes: bool,
}

impl Confirm {
    /// Scripts are never asked, including those that inherit a terminal but capture the output.
    pub(crate) fn ask(&self, broker: &Broker, action: &str) -> Result<(), ManageError> {
        if self.yes || !is_interactive() || agrees(&format!("{action} at {}?", broker.api.url("")))
        {
            return Ok(());
        }
        Err(ManageError::Usage("cancelled; nothing was deleted".to_owned()))
    }

    /// Whether the user has agreed to a question that was asked, or to any.
    pub(crate) fn is_given(&self) -> bool {
        self.yes || is_interactive()
    }

    /// Sends a change to `path`, and asks again whenever it would lose more than the user has `seen`.
    /// `fixed` is a limit on the messages that no answer raises. A script has seen nothing, so it
    /// needs `--yes` to take a dead-letter target away: no trash can undo that.
    pub(crate) fn send<T>(
        &self,
        broker: &Broker,
        path: &str,
        (seen, fixed): (LossLimits, Option<u64>),
        send: impl Fn(&str) -> Result<T, ManageError>,
    ) -> Result<T, ManageError> {
        let is_asked = !self.yes && is_interactive();
        let unseen = LossLimits { messages: None, targets: (!self.yes).then_some(0) };
        let mut limits = if is_asked { seen } else { unseen };
        loop {
            limits.messages = fixed.or(limits.messages);
            let loss = match send(&with_query(path, limits.parameters())) {
                Err(ManageError::Api(ApiError::UnconfirmedLoss(loss))) => loss,
                done => return done,
            };
            let reason = printable(&loss.body.reason);
            if !(LossLimits { messages: fixed, targets: None }).allow(&loss.effects) {
                return Err(ManageError::Usage(format!("{reason} with --max-lost-messages")));
            }
            if !is_asked {
                return Err(ManageError::Usage(format!("{reason}; add --yes to confirm it")));
            }
            complain(&format!("{reason}. With --yes, any loss is accepted."));
            Summary::of(&loss.effects).lines.iter().for_each(|line| complain(&printable(line)));
            self.ask(broker, &format!("Continue and {}", loss.effects.harms().join(" and ")))?;
            limits = loss.effects.limits();
        }
    }

    /// Deletes an object. `messages` is the number that the question has named.
    pub(crate) fn delete(
        &self,
        broker: &Broker,
        path: &str,
        messages: Option<u64>,
    ) -> Result<(), ManageError> {
        let seen = LossLimits { messages, targets: Some(0) };
        self.send(broker, path, (seen, None), |path| broker.delete(path))
    }
}

fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

pub(crate) fn agrees(question: &str) -> bool {
    write!(io::stderr(), "{} [y/N] ", printable(question)).ok();
    let answer = io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
    matches!(&*answer.trim().to_lowercase(), "y" | "yes")
}

/// "1 message", "2 messages".
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
