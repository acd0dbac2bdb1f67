//! The types of exchanges, for permissions that apply only to topic exchanges.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use isthmus_broker::ExchangeKinds;
use isthmus_model::ExchangeKind;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const POLLS_MAX: usize = 100;

/// The exchanges of the running broker.
#[derive(Clone, Default)]
pub(crate) struct Exchanges(Arc<ArcSwapOption<ExchangeKinds>>);

impl Exchanges {
    pub(crate) fn set(&self, kinds: ExchangeKinds) {
        self.0.store(Some(Arc::new(kinds)));
    }

    /// `None` if it does not exist. Without the virtual host's topology, every exchange counts as one.
    pub(crate) fn is_topic(&self, vhost: &str, exchange: &str) -> Option<bool> {
        let kinds = self.0.load();
        let Some(kinds) = &*kinds else { return Some(true) };
        match kinds.of(vhost, exchange) {
            Some(kind) => Some(kind == ExchangeKind::Topic),
            None => kinds.of(vhost, "amq.topic").is_none().then_some(true),
        }
    }

    /// Waits briefly for an exchange, since a client may bind before its declaration is processed.
    pub(crate) async fn wait_for(self, vhost: Arc<str>, exchange: String) {
        for _ in 0..POLLS_MAX {
            if self.is_topic(&vhost, &exchange).is_some() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl fmt::Debug for Exchanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Exchanges")
    }
}
