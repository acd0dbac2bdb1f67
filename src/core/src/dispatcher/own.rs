//! Announcements: what the broker publishes about itself.
//!
//! Each virtual host has a topic exchange for them. Neither the exchange nor its messages are in the
//! log. The latest announcement of each key is retained once for all virtual hosts, so that whoever
//! subscribes later gets it at once.

use std::sync::Arc;

use isthmus_model::Batch;

use super::Dispatcher;
use super::publish::RoutedBatch;
use crate::Ledger;
use crate::retained::{Retained, RetainedMessage};

/// Announcements are retained under no virtual host and no exchange.
const NOWHERE: &str = "";

impl Dispatcher {
    /// Declares the broker's exchange in a virtual host.
    pub(super) fn declare_own_exchange(&mut self, vhost: &str) {
        if let Some(name) = self.options.own_exchange {
            // It fails only if the virtual host is gone, and then nobody needs it.
            self.topology.declare_own_exchange(vhost, name).ok();
        }
    }

    /// Publishes announcements in every virtual host, and retains them. Those that equal the last one
    /// of their key are left out. The messages must be transient: none of this is in the log. Their
    /// time to live applies to what is published; retained announcements do not expire.
    pub fn announce(&mut self, ledger: &Ledger, batch: &Batch) {
        let Some(exchange) = self.options.own_exchange else { return };
        let nowhere: Arc<str> = NOWHERE.into();
        let before = |key: &str| self.announced.get(NOWHERE, NOWHERE, key);
        let is_news = |record: &&isthmus_model::Record| {
            before(batch.routing_key(record))
                .is_none_or(|m| m.batch.body(&m.batch.records[0]) != batch.body(record))
        };
        let records: Vec<_> = batch.records.iter().filter(is_news).copied().collect();
        if records.is_empty() {
            return;
        }
        let news = Batch { records, ..batch.clone() };
        let news = Arc::new(news.compacted(0, news.records.len() as u32));
        for (at, record) in news.records.iter().enumerate() {
            let key = news.routing_key(record);
            let lasting = Arc::new(without_ttl(&news, at as u32));
            let message = RetainedMessage::new(&lasting, 0, self.clock.log, None);
            self.announced.insert(&nowhere, &nowhere, key, message);
        }
        let vhosts: Vec<Arc<str>> = self.topology.vhosts().into_iter().cloned().collect();
        for vhost in vhosts {
            if self.topology.binding_count(&vhost, exchange) > 0 {
                self.announce_in(ledger, &vhost, exchange, &news);
            }
        }
    }

    fn announce_in(&mut self, ledger: &Ledger, vhost: &str, exchange: &str, news: &Arc<Batch>) {
        let mut routed = RoutedBatch::repeated(None);
        for (at, record) in news.records.iter().enumerate() {
            let mut routes = std::mem::take(&mut self.routes);
            routes.clear();
            let mut head = self.routed(news, at as u32);
            let key = news.routing_key(record);
            if self.topology.route_own(vhost, exchange, key, &mut head, &mut routes).is_ok() {
                for queue in &routes {
                    self.enqueue(*queue, news, at as u32, 1, &mut routed);
                }
            }
            self.routes = routes;
        }
        for effect in routed.into_transient() {
            self.take_effect(ledger, effect);
        }
    }

    /// Where the retained messages of an exchange are.
    pub(super) fn retained_of<'d>(
        &'d self,
        vhost: &'d str,
        exchange: &'d str,
    ) -> (&'d Retained, (&'d str, &'d str)) {
        if self.options.own_exchange == Some(exchange) {
            (&self.announced, (NOWHERE, NOWHERE))
        } else {
            (self.retained(), (vhost, exchange))
        }
    }
}

/// A copy of one message that does not expire.
fn without_ttl(batch: &Batch, record: u32) -> Batch {
    let mut alone = batch.compacted(record, 1);
    for record in &mut alone.records {
        record.ttl_ms = isthmus_model::NO_TTL;
    }
    alone
}
