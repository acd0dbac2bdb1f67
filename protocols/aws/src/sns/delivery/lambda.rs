//! Invokes a subscribed function, and stores whether its endpoint sends AWS's headers.

use isthmus_model::{SettingKey, SettingKind, Table};
use isthmus_notify::outbound::aws::FunctionArn;
use isthmus_notify::{Envelope, Failure, Lambda};

use super::Courier;

impl Courier {
    pub(super) async fn invoke(
        &self,
        lambda: &Lambda,
        function: FunctionArn<'_>,
        envelope: &Envelope<'_>,
    ) -> Result<(), Failure> {
        let (broker, subscription) = (&self.shared.broker, &self.subscription);
        let invocation = lambda.invoke(function, &subscription.arn, envelope);
        let Some(endpoint) = lambda.endpoint(function) else { return invocation.await };
        let vhost = &subscription.key.vhost;
        let key = SettingKey::of_vhost(SettingKind::Progress, vhost, endpoint.record_name());
        let is_stored = broker.settings().borrow().get(&key).is_some();
        if is_stored {
            endpoint.expect_marked_results();
        }
        invocation.await?;
        if !is_stored
            && endpoint.marks_results()
            && let Ok(operator) = broker.operator().await
        {
            // If this fails, the next invocation stores it.
            operator.set(key, Some(Table::default())).await.ok();
        }
        Ok(())
    }
}
