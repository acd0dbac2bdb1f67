//! Asking before messages are deleted.

use std::io::{self, IsTerminal, Write};

use clap::Args;

use crate::table::printable;
use crate::{Broker, ManageError};

#[derive(Debug, Args)]
pub struct Confirm {
    /// Do not ask for confirmation on a terminal
    #[arg(short, long)]
    yes: bool,
}

impl Confirm {
    /// Scripts are never asked, including those that inherit a terminal but capture the output.
    pub(crate) fn ask(&self, broker: &Broker, action: &str) -> Result<(), ManageError> {
        let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
        if self.yes || !is_interactive || agrees(&format!("{action} at {}?", broker.api.url(""))) {
            return Ok(());
        }
        Err(ManageError::Usage("cancelled; nothing was deleted".to_owned()))
    }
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
