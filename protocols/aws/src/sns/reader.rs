//! Reads the notifications in a queue by their marks, for ReceiveMessage and for bridges.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_aws_mapping::forward::{Body, Forwarder};
use isthmus_model::{Annotations, Delivery};
use isthmus_notify::{Failure, SignatureVersion, Signer};

use super::mark::{Mark, mix, without_attributes};
use super::notification::{Addressing, Notification};
use super::subscription::Protocol;
use crate::common::error::Error;
use crate::common::head::uuid;
use crate::common::message::{Message, message_id};
use crate::common::queue::settings::is_fifo;
use crate::common::shared::Shared;

/// The signer for the envelopes among `runs`, which has signed them already.
pub(crate) async fn signer_for(
    shared: &Shared,
    vhost: &str,
    queue: &str,
    runs: &[Delivery],
) -> Result<Option<Arc<Signer>>, Error> {
    let reader = Reader { shared, vhost, queue, signer: None };
    let wrapped = runs.iter().filter_map(|run| {
        let annotations = run.annotations.as_deref()?;
        Some((run, reader.addressing(Mark::of(annotations)?, reader.marked_for(annotations))?))
    });
    let wrapped: Vec<_> = wrapped.filter(|(_, to)| !is_fifo(to.topic_arn)).collect();
    if wrapped.is_empty() {
        return Ok(None);
    }
    let Some(signer) = shared.sns().signing.for_queues(shared).await? else { return Ok(None) };
    let mut digests = Vec::new();
    for (run, to) in &wrapped {
        digests.extend(
            (0..run.len).filter_map(|at| Notification::of(run, at, shared).unsigned_digest(to)),
        );
    }
    signer.sign_ahead(digests).await;
    Ok(Some(signer))
}

/// Turns the marked messages of one queue into what their subscriptions asked for.
pub(crate) struct Reader<'r> {
    pub(crate) shared: &'r Shared,
    pub(crate) vhost: &'r str,
    pub(crate) queue: &'r str,
    pub(crate) signer: Option<&'r Signer>,
}

impl Reader<'_> {
    /// The SQS message with its id. Each copy has another id, because copies can meet in a dead-letter
    /// queue.
    pub(crate) fn read<'n>(
        &self,
        notification: &'n Notification<'_>,
        annotations: &'n Annotations,
    ) -> Result<([u8; 16], Message<'n>), Failure> {
        let queue = self.marked_for(annotations);
        match Mark::of(annotations).unwrap_or(Mark::Raw) {
            Mark::Forwarded { id, body } => Ok((mix(id, queue), notification.forwarded(body))),
            mark => {
                let to = self.addressing(mark, queue);
                Ok((
                    mix(notification.id, queue),
                    notification.for_queue(Protocol::Sqs, to.as_ref())?,
                ))
            }
        }
    }

    fn marked_for<'a>(&'a self, annotations: &'a Annotations) -> &'a str {
        let died_in = || annotations.first_death().map_or(self.queue, |death| &death.queue);
        annotations.marked_for.as_deref().unwrap_or_else(died_in)
    }

    /// `None` unless a binding to `queue` asks for an envelope by `mark`.
    fn addressing<'a>(&'a self, mark: Mark<'a>, queue: &str) -> Option<Addressing<'a>> {
        let (topic_arn, (subscription_id, version)) = match mark {
            Mark::Raw | Mark::Forwarded { .. } => return None,
            Mark::Subscription { topic_arn, seed, version } => {
                (topic_arn, (uuid(&mix(seed, queue)), version))
            }
            Mark::Topic(arn) => {
                // Consumers expect the link, even if the subscription is gone.
                let unknown = || (uuid(&[0; 16]), SignatureVersion::default());
                (arn, self.look_up(arn, queue).unwrap_or_else(unknown))
            }
        };
        let (sns, signer) = (self.shared.sns(), self.signer);
        Some(Addressing {
            sns,
            topic_arn,
            subscription_id,
            signer,
            version,
            token: None,
            is_replay: false,
        })
    }

    fn look_up(&self, topic_arn: &str, queue: &str) -> Option<(String, SignatureVersion)> {
        let endpoint = crate::common::address::arn("", &self.shared.accounts.of(self.vhost), queue);
        let catalog = self.shared.sns().catalog();
        let topic = catalog.topic(self.vhost, topic_arn.rsplit(':').next()?).ok()?;
        let subscription = catalog.of_endpoint(&topic, Protocol::Sqs, &endpoint)?;
        Some((subscription.id().to_owned(), topic.signature_version()))
    }
}

/// Lets a bridge forward notifications so that SQS receivers behind it get the same envelope.
pub(crate) struct EnvelopeForwarder {
    shared: Arc<Shared>,
    signer: Option<Arc<Signer>>,
}

impl Forwarder for EnvelopeForwarder {
    fn refresh(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            let signer = self.shared.sns().signing.for_queues(&self.shared).await;
            self.signer = signer.map_err(|error| error.message.into_owned())?;
            Ok(())
        })
    }

    fn annotations(
        &self,
        vhost: &str,
        queue: &str,
        run: &Delivery,
        removes: &dyn Fn(&str) -> bool,
    ) -> Result<Option<Arc<Annotations>>, String> {
        self.mark_copy(vhost, queue, run, removes).map_err(|failure| failure.to_string())
    }
}

impl EnvelopeForwarder {
    pub(crate) async fn new(shared: Arc<Shared>) -> Result<EnvelopeForwarder, Error> {
        shared.wait_until_serving().await;
        let signer = shared.sns().signing.for_queues(&shared).await?;
        Ok(EnvelopeForwarder { shared, signer })
    }

    fn mark_copy(
        &self,
        vhost: &str,
        queue: &str,
        run: &Delivery,
        removes: impl Fn(&str) -> bool,
    ) -> Result<Option<Arc<Annotations>>, Failure> {
        let Some(annotations) = run.annotations.as_deref() else { return Ok(None) };
        let mark = match Mark::of(annotations) {
            None | Some(Mark::Forwarded { body: Body::Raw, .. }) => return Ok(None),
            Some(Mark::Forwarded { body, .. }) => {
                Mark::Forwarded { id: message_id(&self.shared.env), body }.to_string().into()
            }
            Some(mark) => {
                let reader =
                    Reader { shared: &self.shared, vhost, queue, signer: self.signer.as_deref() };
                let notification = Notification::of(run, 0, &self.shared);
                let to = reader.addressing(mark, reader.marked_for(annotations));
                if to.is_none() && !notification.has_variants() {
                    return Ok(None);
                }
                notification.forwarding_mark(&self.shared.env, Protocol::Sqs, to.as_ref())?
            }
        };
        let mut copy = Annotations { mark: Some(mark), ..Annotations::default() };
        if let Some(Mark::Forwarded { id, body: Body::Envelope(template) }) = Mark::of(&copy)
            && let Some(template) = without_attributes(template, removes)
        {
            copy.mark =
                Some(Mark::Forwarded { id, body: Body::Envelope(&template) }.to_string().into());
        }
        Ok(Some(Arc::new(copy)))
    }
}
