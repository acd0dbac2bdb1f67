//! Access to the messages that are parked from the queues of SNS and of bridges. No permission covers
//! those queues, so the subscription or the bridge decides.

use isthmus_broker::{Client, decide};
use isthmus_model::internal::{BRIDGE_RETRY_PREFIX, SERVICE_QUEUE_PREFIX, parked_from};
use isthmus_model::{Action, Resource};

use super::caller::{Caller, Tag};
use super::{Api, ApiError};

impl Caller {
    /// Lets this user's `client` use `queue` if that holds such messages, or says why not. It does
    /// nothing for other queues.
    pub(crate) async fn admit_to_parked(
        &self,
        api: &Api,
        client: &Client,
        vhost: &str,
        queue: &str,
    ) -> Result<(), ApiError> {
        let Some(source) = parked_from(queue) else { return Ok(()) };
        if source.starts_with(SERVICE_QUEUE_PREFIX) {
            api.sns()?.check_parked(self.for_sns(api, vhost).await?, source.to_owned()).await?;
        } else if let Some(bridge) = source.strip_prefix(BRIDGE_RETRY_PREFIX) {
            self.check_dead_letters(api, vhost, bridge).await?;
        } else {
            return Ok(());
        }
        client.grant_queue(queue);
        Ok(())
    }

    /// A bridge's parked messages are as confidential as its dead letters.
    async fn check_dead_letters(&self, api: &Api, vhost: &str, name: &str) -> Result<(), ApiError> {
        let bridge = api.bridges()?.list(Some(vhost), Some(name)).await.pop();
        let Some(queue) = bridge.and_then(|bridge| bridge.dead_letter_queue) else {
            return self.must_be(Tag::Administrator);
        };
        let mut access = self.user.enter(&vhost.into()).await?;
        Ok(decide(&mut *access, |access| access.check(Action::Read, Resource::Queue(&queue)))
            .await?)
    }
}
