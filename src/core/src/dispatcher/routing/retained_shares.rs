//! How much of a virtual host's retained store each client and user has (ADR 54).

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_model::publisher::PublishedBy;

use crate::dispatcher::ClientName;
use crate::dispatcher::turn::{Holder, Turn};
use crate::retained::{RetainedMessage, Size};

/// The memory of a retained message beyond what the store's limit counts.
pub(crate) const UNCOUNTED_BYTES: u64 = 384;

/// How full a retained store is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedUsage {
    /// Its virtual host.
    pub vhost: Arc<str>,
    /// Its size.
    pub bytes: u64,
    /// Its limit.
    pub bytes_max: u64,
    /// The client with the most bytes, and those.
    pub largest: Option<(ClientName, u64)>,
}

/// The shares of one virtual host.
#[derive(Debug, Default)]
pub(super) struct Shares {
    users: HashMap<Arc<str>, Size>,
    /// By the mark of each publisher.
    clients: HashMap<Arc<str>, Size>,
    /// If that client deletes messages, this is out of date until a larger one publishes.
    largest: Option<Arc<str>>,
}

fn size_of(sizes: &HashMap<Arc<str>, Size>, name: &str) -> Size {
    sizes.get(name).copied().unwrap_or_default()
}

impl Shares {
    pub(super) fn add(&mut self, key: &str, message: &RetainedMessage) {
        let Some((mark, by)) = message.publisher.as_ref().zip(message.published_by()) else {
            return;
        };
        let bytes = message.bytes_under(key);
        match self.users.get_mut(by.user) {
            Some(size) => size.add(bytes),
            None => self.users.entry(by.user.into()).or_default().add(bytes),
        }
        let size = self.clients.entry(Arc::clone(mark)).or_default();
        size.add(bytes);
        let own = size.bytes;
        if self.largest.as_ref().is_none_or(|it| size_of(&self.clients, it).bytes < own) {
            self.largest = Some(Arc::clone(mark));
        }
    }

    pub(super) fn remove(&mut self, key: &str, message: &RetainedMessage) {
        let Some((mark, by)) = message.publisher.as_ref().zip(message.published_by()) else {
            return;
        };
        for (sizes, name) in [(&mut self.users, by.user), (&mut self.clients, &**mark)] {
            if let Some(size) = sizes.get_mut(name) {
                size.sub(Size { messages: 1, bytes: message.bytes_under(key) });
                if size.messages == 0 {
                    sizes.remove(name);
                }
            }
        }
    }

    /// Whether a publisher may add `bytes` to a store that has `total`.
    pub(super) fn allow(&self, turn: &Turn, mark: &str, total: u64, bytes: u64) -> bool {
        let Some(by) = PublishedBy::of_mark(mark) else { return true };
        let fits = |holder, own: Size, tenths: u64| {
            let left = turn.options.retained_bytes_max.saturating_sub(total - own.bytes);
            let memory = own.bytes + bytes + own.messages * UNCOUNTED_BYTES;
            own.bytes + bytes <= left / 10 * tenths && memory <= turn.memory_share(holder)
        };
        fits(Holder::Client, size_of(&self.clients, mark), 8)
            && fits(Holder::User, size_of(&self.users, by.user), 9)
    }

    pub(super) fn largest(&self, vhost: &Arc<str>) -> Option<(ClientName, u64)> {
        let (mark, size) = self.clients.get_key_value(self.largest.as_ref()?)?;
        Some((ClientName::of(vhost, PublishedBy::of_mark(mark)?), size.bytes))
    }
}

impl ClientName {
    pub(crate) fn of(vhost: &Arc<str>, by: PublishedBy<'_>) -> ClientName {
        ClientName { vhost: Arc::clone(vhost), user: by.user.into(), client: by.client_id.into() }
    }
}
