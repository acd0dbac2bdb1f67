//! A kind of end that uses only the crate's public API: named lists of messages in memory.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::sync::Arc;

use isthmus_bridge::{
    Cause, Destination, DestinationFactory, EndContext, EndKind, Failure, Keys, Message, Receipt,
    Received, Source, SourceFactory, Verdict, Work,
};
use parking_lot::Mutex;

/// The body that destinations reject, unless the message has the header `rescued`.
pub(crate) const POISON: &str = "poison";

#[derive(Clone, Default)]
pub(crate) struct Memory(Arc<Mutex<Store>>);

#[derive(Default)]
struct Store {
    /// The bodies in each list, by their positions.
    lists: BTreeMap<String, BTreeMap<u64, String>>,
    failing_sends: u32,
}

impl Memory {
    pub(crate) fn with(list: &str, bodies: &[impl ToString]) -> Memory {
        let bodies = (0..).zip(bodies.iter().map(ToString::to_string)).collect();
        let lists = BTreeMap::from([(list.to_owned(), bodies)]);
        Memory(Arc::new(Mutex::new(Store { lists, failing_sends: 0 })))
    }

    pub(crate) fn bodies(&self, list: &str) -> Vec<String> {
        self.0.lock().lists.get(list).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    pub(crate) fn fail_next_sends(&self, count: u32) {
        self.0.lock().failing_sends = count;
    }

    fn list(&self, keys: &Keys<'_>, key: &str) -> Result<Box<List>, String> {
        let name = keys.text(key)?.ok_or_else(|| keys.error(key, "is required"))?;
        Ok(Box::new(List { memory: self.clone(), name: name.to_owned(), position: 0 }))
    }
}

impl EndKind for Memory {
    fn source(&self, keys: &Keys<'_>) -> Result<Box<dyn SourceFactory>, String> {
        Ok(self.list(keys, "src-list")?)
    }

    fn destination(&self, keys: &Keys<'_>) -> Result<Box<dyn DestinationFactory>, String> {
        Ok(self.list(keys, "dest-list")?)
    }
}

#[derive(Clone)]
struct List {
    memory: Memory,
    name: String,
    /// Of a source: the first message that it has not delivered since it was opened.
    position: u64,
}

impl List {
    fn edit<T>(&self, edit: impl FnOnce(&mut BTreeMap<u64, String>) -> T) -> T {
        edit(self.memory.0.lock().lists.entry(self.name.clone()).or_default())
    }
}

fn done<'a, T: Send + 'a>(value: T) -> Work<'a, T> {
    Box::pin(ready(Ok(value)))
}

impl SourceFactory for List {
    fn open<'a>(&'a self, _: EndContext<'a>) -> Work<'a, Box<dyn Source>> {
        done(Box::new(self.clone()))
    }
}

impl DestinationFactory for List {
    fn open<'a>(&'a self, _: EndContext<'a>) -> Work<'a, Box<dyn Destination>> {
        done(Box::new(self.clone()))
    }
}

impl Source for List {
    fn start(&mut self) -> Work<'_> {
        done(())
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        // The position moves only in the poll that returns the messages: that is cancel safe.
        Box::pin(async move {
            let message = |(tag, body): (&u64, &String)| {
                Message::new(Receipt { tag: *tag, id: None }, body.clone().into())
            };
            let messages: Vec<Message> =
                self.edit(|list| list.range(self.position..).take(room).map(message).collect());
            let Some(last) = messages.last() else { return pending().await };
            self.position = last.receipt.tag + 1;
            Ok(Received::Messages(messages))
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        self.edit(|list| list.retain(|tag, _| receipts.iter().all(|receipt| receipt.tag != *tag)));
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        done(Some(self.edit(|list| list.range(self.position..).count() as u64)))
    }

    fn close(self: Box<Self>) -> Work<'static> {
        done(())
    }
}

impl Destination for List {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        if let failing @ 1.. = &mut self.memory.0.lock().failing_sends {
            *failing -= 1;
            let failure = Failure::temporary("the list is offline").caused_by(Cause::Outage);
            return Box::pin(ready(Err(failure)));
        }
        for (message, verdict) in batch.iter().zip(verdicts) {
            let body = String::from_utf8_lossy(&message.body).into_owned();
            if body == POISON && message.properties.headers.get("rescued").is_none() {
                *verdict = Verdict::Rejected("it is poison".to_owned());
            } else {
                self.edit(|list| list.insert(list.len() as u64, body));
                *verdict = Verdict::Accepted;
            }
        }
        done(())
    }
}
