//! Destinations by their STOMP names. Names are not percent-encoded.

use std::collections::HashMap;

use isthmus_contract::jms::Kind;
use isthmus_openwire::client::Address;

use super::ActiveMqSession;
use super::receipts::Outcome;
use crate::fault::Fault;

/// In the order of [`Kind::ALL`].
const PREFIXES: [&str; 4] = ["/queue/", "/topic/", "/remote-temp-queue/", "/remote-temp-topic/"];
const SCHEMES: [&str; 4] = ["queue://", "topic://", "temp-queue://", "temp-topic://"];

const TEMPORARY: [(Kind, &str); 2] =
    [(Kind::TemporaryQueue, "/temp-queue/"), (Kind::TemporaryTopic, "/temp-topic/")];

const TEMPORARY_NAME_BYTES_MAX: usize = 1024;

/// A connection's temporary destinations, which others know by a generated name.
#[derive(Default)]
pub(super) struct Temporaries {
    generated: HashMap<String, String>,
    chosen: HashMap<String, String>,
}

impl Temporaries {
    /// A destination's name for this client.
    pub(super) fn name(&self, (kind, name): &Address<'_>) -> String {
        let own = self.chosen.get(&**name).filter(|_| kind.is_temporary());
        own.cloned().unwrap_or_else(|| [PREFIXES[*kind as usize], name].concat())
    }
}

fn split<'a>(text: &'a str, prefixes: [&str; 4]) -> (Kind, &'a str) {
    let mut all = Kind::ALL.into_iter().zip(prefixes);
    all.find_map(|(kind, prefix)| Some((kind, text.strip_prefix(prefix)?)))
        .unwrap_or((Kind::Queue, text))
}

/// Reads a name as JMS prints it.
pub(super) fn from_uri(text: &str) -> Address<'static> {
    let (kind, name) = split(text, SCHEMES);
    (kind, name.to_owned().into())
}

pub(super) fn has_prefix(text: &str) -> bool {
    let mut all = PREFIXES.into_iter().chain(TEMPORARY.map(|(_, prefix)| prefix));
    all.any(|prefix| text.trim_start().starts_with(prefix))
}

impl ActiveMqSession {
    /// Reads a destination, and creates it if it is a new temporary one.
    pub(super) fn destination(&mut self, text: &str) -> Result<Address<'static>, Fault> {
        // Options are for the JMS client. ActiveMQ's STOMP connector ignores them too.
        let text = text.split('?').next().unwrap_or_default().trim().trim_end_matches(',');
        if !text.contains(',') {
            return self.part(text);
        }
        let (mut first, mut names) = (None, Vec::new());
        for part in text.split(',') {
            let (kind, name) = self.part(part.trim())?;
            if kind.is_temporary() {
                let detail = format!("'{part}' is temporary, and cannot be part of a list");
                return Err(Fault::new("Invalid destination", detail));
            }
            first.get_or_insert(kind);
            names.push([SCHEMES[kind as usize], &name].concat());
        }
        Ok((first.unwrap_or(Kind::Queue), names.join(",").into()))
    }

    fn part(&mut self, text: &str) -> Result<Address<'static>, Fault> {
        let Some((kind, _)) = TEMPORARY.into_iter().find(|(_, prefix)| text.starts_with(prefix))
        else {
            let (kind, name) = split(text, PREFIXES);
            return Ok((kind, name.trim().to_owned().into()));
        };
        if let Some(name) = self.temporaries.generated.get(text) {
            return Ok((kind, name.clone().into()));
        }
        let max = self.config.subscriptions_max;
        if self.temporaries.chosen.len() >= max || text.len() > TEMPORARY_NAME_BYTES_MAX {
            let detail = format!(
                "a connection can have {max} temporary destinations, with names of \
                 {TEMPORARY_NAME_BYTES_MAX} bytes"
            );
            return Err(Fault::new("Limit reached", detail));
        }
        let number = self.next_number();
        let name = format!("{}:{number}", self.connection_id);
        self.temporaries.generated.insert(text.to_owned(), name.clone());
        self.temporaries.chosen.insert(name.clone(), text.to_owned());
        let command = self.commands.create_destination(&mut self.translated, kind, &name);
        self.expect(None, Outcome::of(command, true));
        Ok((kind, name.into()))
    }
}
