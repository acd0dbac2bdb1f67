//! Invokes a Lambda function with batches of messages, as an event source mapping does.

pub(crate) mod event;
pub(crate) mod response;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use isthmus_model::{SettingKey, SettingKind, Table};
use isthmus_outbound::aws::{
    FunctionArn, Invocation, InvocationType, LambdaEndpoint, Outcome, Serves,
};

use self::event::Origin;
use super::client::Client;
use super::errors::{Api, Error};
use crate::context::Context;
use crate::definition::{EventFormat, Invoking, Service};
use crate::end::{Destination, Failure, Verdict, Work};
use crate::message::Message;

/// Lambda's limit for the request of a synchronous invocation.
const EVENT_BYTES_MAX: usize = 6 << 20;

const EVENT_START: &[u8] = br#"{"Records":["#;
const EVENT_END: &[u8] = b"]}";

#[derive(Clone)]
struct LambdaDestination {
    client: Arc<Client>,
    endpoint: Arc<LambdaEndpoint>,
    how: Arc<Invoking>,
    origin: Arc<Origin>,
}

/// A message in an event.
struct Invoked {
    /// Its place in the batch.
    at: usize,
    id: String,
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    service: &Service,
    how: &Invoking,
) -> Result<Box<dyn Destination>, Failure> {
    let url = format!("{}/{}", service.endpoint.origin(), service.endpoint.path);
    let destination = LambdaDestination {
        client: Client::new(cx, service)?,
        endpoint: Arc::new(LambdaEndpoint::new(&url, Serves::OneFunction)),
        how: Arc::new(how.clone()),
        origin: Arc::new(Origin::of(cx, service)),
    };
    // Only for a test: emulators run the function even so.
    if cx.is_test {
        let tried = destination.call(InvocationType::DryRun, Bytes::new(), Duration::ZERO).await;
        if let Outcome::Failed(error) = tried.map_err(|error| error.failure)? {
            return Err(Failure::refused(format!("the function cannot start: {error}")));
        }
    }
    Ok(Box::new(destination))
}

impl LambdaDestination {
    /// Invokes the function, which may run for `timeout`. A refusal is an error.
    async fn call(
        &self,
        kind: InvocationType,
        event: Bytes,
        timeout: Duration,
    ) -> Result<Outcome, Error> {
        let function =
            FunctionArn::parse(&self.client.service.resource).expect("the definition is checked");
        let client = Arc::clone(&self.client);
        let send = move |head, body, wait| Arc::clone(&client).lambda(head, body, wait);
        let (cx, endpoint) = (&self.client.cx, &self.endpoint);
        let key = SettingKey::of_vhost(SettingKind::Progress, &cx.vhost, endpoint.record_name());
        let is_stored = cx.shared.setting(&key).is_some();
        if is_stored {
            endpoint.expect_marked_results();
        }
        let outcome = endpoint.invoke(&Invocation { function, kind, event, timeout }, send).await?;
        if !is_stored
            && !cx.is_test
            && endpoint.marks_results()
            && let Ok(operator) = cx.shared.broker.operator().await
        {
            // If this fails, the next invocation stores it.
            operator.set(key, Some(Table::default())).await.ok();
        }
        match outcome {
            Outcome::Refused(response) => Err(Error::of_response(Api::Lambda, &response)),
            outcome => Ok(outcome),
        }
    }

    /// The event with as much of `batch` as fits.
    fn event(&self, batch: &[Message], verdicts: &mut [Verdict]) -> (Bytes, Vec<Invoked>) {
        let (mut event, mut invoked) = (EVENT_START.to_vec(), Vec::new());
        let Client { cx, service, .. } = &*self.client;
        for (at, message) in batch.iter().enumerate() {
            let record = match event::record(cx, service, &self.how, &self.origin, message) {
                Ok(record) => record,
                Err(reason) => {
                    verdicts[at] = Verdict::Rejected(reason);
                    continue;
                }
            };
            let json = record.to_string();
            let bytes = EVENT_START.len() + json.len() + EVENT_END.len();
            if bytes > EVENT_BYTES_MAX {
                verdicts[at] = Verdict::Rejected(format!(
                    "its event has {bytes} bytes, and Lambda's limit is {EVENT_BYTES_MAX}"
                ));
                continue;
            }
            if !invoked.is_empty() {
                if event.len() + 1 + json.len() + EVENT_END.len() > EVENT_BYTES_MAX {
                    break;
                }
                event.push(b',');
            }
            event.extend_from_slice(json.as_bytes());
            let id = match self.how.format {
                EventFormat::Sqs => &record["messageId"],
                EventFormat::Kinesis => &record["kinesis"]["sequenceNumber"],
            };
            let id = id.as_str().unwrap_or_default().to_owned();
            invoked.push(Invoked { at, id });
        }
        event.extend_from_slice(EVENT_END);
        (event.into(), invoked)
    }

    async fn invoke(&self, batch: &[Message], verdicts: &mut [Verdict]) -> Result<(), Failure> {
        let (event, invoked) = self.event(batch, verdicts);
        if invoked.is_empty() {
            return Ok(());
        }
        let kind = InvocationType::RequestResponse;
        let outcome = match self.call(kind, event, self.how.function_timeout).await {
            Ok(outcome) => outcome,
            Err(error) => return error.apply(invoked.iter().map(|each| each.at), verdicts),
        };
        let ids: HashSet<&str> = invoked.iter().map(|each| each.id.as_str()).collect();
        let failures = match outcome {
            Outcome::Returned(result) if response::is_report(&result, self.how.reports) => {
                response::failed_items(&result, &ids)
            }
            Outcome::Returned(_) => Ok(HashSet::new()),
            Outcome::Failed(error) => Err(error.to_string()),
            Outcome::Accepted | Outcome::Refused(_) => {
                return Err(Failure::refused(
                    "the response is not one of Lambda: it has no result",
                ));
            }
        };
        for Invoked { at, id } in &invoked {
            verdicts[*at] = match &failures {
                Ok(failed) if !failed.contains(id) => Verdict::Accepted,
                Ok(_) => Verdict::Failed("reported in batchItemFailures".to_owned()),
                Err(reason) => Verdict::Failed(reason.clone()),
            };
        }
        Ok(())
    }
}

impl Destination for LambdaDestination {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        Box::pin(self.invoke(batch, verdicts))
    }

    fn batch_bytes_max(&self) -> usize {
        EVENT_BYTES_MAX
    }

    fn share(&self) -> Option<Box<dyn Destination>> {
        Some(Box::new(self.clone()))
    }
}
