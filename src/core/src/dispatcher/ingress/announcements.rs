//! Announcements: what the broker publishes about itself.
//!
//! Each virtual host has a topic exchange for them. The exchange and its messages are
//! transient. The latest announcement of each key is retained once for all virtual hosts, so that whoever
//! subscribes later gets it at once.

use std::sync::Arc;

use isthmus_model::{Annotations, Batch, DiscardReason, QueueId, advisory};

use super::Ingress;
use super::publish::RoutedBatch;
use crate::Ledger;

impl Ingress<'_> {
    /// See [`crate::Dispatcher::announce`].
    pub(crate) fn announce(&mut self, ledger: &Ledger, batch: &Batch) {
        let Some(exchange) = self.turn.options.own_exchange else { return };
        let Some(news) = self.routing.retain_announcements(self.turn, batch) else { return };
        let vhosts: Vec<Arc<str>> = self.catalog.topology().vhosts().into_iter().cloned().collect();
        for vhost in vhosts {
            if self.catalog.topology().binding_count(&vhost, exchange) > 0 {
                self.announce_in(ledger, &vhost, exchange, &news);
            }
        }
    }

    /// Puts advisories into a subscription's queue, marked as the broker's own.
    pub(crate) fn enqueue_advisories(
        &mut self,
        ledger: &Ledger,
        queue: QueueId,
        batch: &Arc<Batch>,
    ) {
        let mark = Annotations { mark: Some(advisory::MARK.into()), ..Annotations::default() };
        let mut routed = RoutedBatch::repeated(Some(Arc::new(mark)));
        self.enqueue(queue, batch, 0, batch.records.len() as u32, &mut routed);
        self.apply_own(ledger, batch, routed);
    }

    /// Routes the broker's own messages through one of its exchanges.
    pub(crate) fn announce_in(
        &mut self,
        ledger: &Ledger,
        vhost: &str,
        exchange: &str,
        news: &Arc<Batch>,
    ) {
        let mut routed = RoutedBatch::repeated(None);
        for (at, record) in news.records.iter().enumerate() {
            let mut routes = self.routing.take_buffer();
            let mut head = self.turn.routed(news, at as u32);
            let key = news.routing_key(record);
            if self
                .catalog
                .topology()
                .route_own(vhost, exchange, key, &mut head, &mut routes)
                .is_ok()
            {
                for queue in &routes {
                    self.catalog.ensure_policies(self.turn, self.queues, *queue);
                    self.enqueue(*queue, news, at as u32, 1, &mut routed);
                }
            }
            self.routing.return_buffer(routes);
        }
        self.stats.count_discards(DiscardReason::Refused, routed.exceptions.len() as u64);
        self.apply_own(ledger, news, routed);
    }
}
