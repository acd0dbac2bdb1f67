//! The statistics of Kinesis and Firehose, for metrics, findings and the flow map.

use isthmus_api::aws::ShardUsage;
use isthmus_api::firehose::DeliveryReading;

use super::view::spawn_blocking;
use super::{Api, ApiError};

impl Api {
    /// What Kinesis and Firehose report, optionally of one virtual host.
    pub(crate) async fn stream_usage(&self, vhost: Option<&str>) -> Result<Usage, ApiError> {
        let Ok(source) = self.aws_streams() else { return Ok(Usage::default()) };
        let vhost = vhost.map(str::to_owned);
        spawn_blocking(move || {
            let mut deliveries = source.delivery_streams();
            deliveries.retain(|one| vhost.as_ref().is_none_or(|vhost| one.vhost == *vhost));
            Usage { shards: source.shards(vhost.as_deref(), None), deliveries }
        })
        .await
    }
}

#[derive(Debug, Default)]
pub(crate) struct Usage {
    pub(crate) shards: Vec<ShardUsage>,
    pub(crate) deliveries: Vec<DeliveryReading>,
}
