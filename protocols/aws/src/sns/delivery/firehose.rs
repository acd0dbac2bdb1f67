//! Deliveries to a delivery stream of Firehose.

use isthmus_notify::Failure;

use super::Courier;
use crate::firehose;
use crate::sns::actor::stored_subscriber;
use crate::sns::notification::Notification;
use crate::sns::subscription::Protocol;

impl Courier {
    /// Puts one record: the raw message, or as at AWS a line with the unsigned envelope.
    pub(super) async fn put_record(&self, notification: &Notification<'_>) -> Result<(), Failure> {
        let subscription = &*self.subscription;
        let line;
        let record = if subscription.is_raw() {
            notification.bytes(Protocol::Firehose)
        } else {
            let content = notification.content(Protocol::Firehose);
            line = notification.envelope(&content, &self.addressing(None, false))?.to_line();
            line.as_bytes()
        };
        let subscriber = stored_subscriber(&subscription.subscriber)?;
        let (from, arn) = (&subscription.key.vhost, &subscription.endpoint);
        Ok(firehose::put_as(&self.shared, &subscriber, from, arn, &[record]).await?)
    }
}
