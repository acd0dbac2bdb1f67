//! Removes subscriptions that nobody has confirmed in time, and the records of ended ones that are
//! drained or were restored.

use isthmus_model::{SettingKey, Table};

use super::TICK;
use crate::common::shared::Shared;
use crate::sns::catalog::SLICE;
use crate::sns::changes::Change;
use crate::sns::ended;

pub(super) async fn run(shared: &Shared) {
    loop {
        tokio::time::sleep(TICK).await;
        while !due(shared).is_empty() {
            // Looked up again under the lock: a subscription that is being deleted has a record, too.
            let change = Change::begin(shared, None).await;
            if let Err(error) = change.write(due(shared)).await {
                tracing::debug!(reason = %error.message, "removing expired SNS subscriptions failed");
                break;
            }
        }
    }
}

fn due(shared: &Shared) -> Vec<(SettingKey, Option<Table>)> {
    let catalog = shared.sns().catalog();
    let obsolete = catalog.ended.iter().filter(|(key, (_, one))| {
        let is_drained = one.status.lock().lacks_outbox;
        is_drained || catalog.subscriptions.contains_key(key)
    });
    let records = obsolete.map(|(key, _)| ended::record_key(key));
    let keys = catalog.expired(shared.env.now_s()).cloned().chain(records);
    keys.take(SLICE).map(|key| (key, None)).collect()
}
