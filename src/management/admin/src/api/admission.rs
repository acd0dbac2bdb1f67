//! Applies to a request that publishes what holds back the publishers of other protocols.

use super::caller::Caller;
use super::{Api, ApiError};
use crate::resources::messages::publish::must_have_room;

impl Caller {
    /// Counts a message with a body of `bytes` against the rate limits. Refuses it during an alarm, at
    /// the storage quota and beyond a rate, because a request cannot wait as a connection does.
    pub(crate) async fn admit_publish(
        &self,
        api: &Api,
        vhost: &str,
        bytes: usize,
    ) -> Result<(), ApiError> {
        must_have_room(api)?;
        let vhost = vhost.into();
        // A user who only monitors the virtual host must not use up its rate.
        self.user.enter(&vhost).await?;
        if api.directory.load().vhost_limits(&vhost).bytes_max.is_some() {
            let vhost = vhost.clone();
            if api.inspect(move |leader| leader.dispatcher().is_at_quota(&vhost)).await? {
                return Err(ApiError::QuotaReached);
            }
        }
        let admitted = api.broker()?.admit_request(&*self.user, &vhost, bytes as u64);
        admitted.map_err(|wait| ApiError::RateLimited {
            user: self.user.name().to_string(),
            vhost: vhost.to_string(),
            wait,
        })
    }
}
