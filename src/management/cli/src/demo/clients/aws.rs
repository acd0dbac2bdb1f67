//! A client of the broker's own AWS endpoint.

use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::header::{CONTENT_TYPE, USER_AGENT};
use hyper::http::request::Builder;
use isthmus_contract::url_encoded;
use isthmus_outbound::aws::{CredentialSource, Signer};
use isthmus_outbound::{HttpClient, Network};
use serde_json::{Value, json};

use super::{App, Client, Message, Outcome, Site};
use crate::demo::company::Protocol;

const LONG_POLL_S: u64 = 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// Signed requests. They use neither a proxy nor the machine's AWS configuration.
pub(crate) struct Aws {
    url: String,
    user_agent: String,
    http: HttpClient,
    signer: Signer,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

impl Aws {
    pub(crate) const REGION: &str = "us-east-1";

    pub(crate) fn new(site: &Site, name: &str) -> Outcome<Aws> {
        let endpoint = site.listeners.address(Protocol::Sqs).zip(site.access_key.as_ref());
        let (address, key) = endpoint.ok_or("its listener is off")?;
        let (key_id, secret, network) = (key.id.clone(), key.secret.clone(), Network::default());
        let credentials = CredentialSource::Static { key_id, secret, token: None };
        Ok(Aws {
            url: format!("http://{address}/"),
            user_agent: format!("{name} (isthmus demo)"),
            http: HttpClient::new(network.configured_connector(), RESPONSE_BYTES_MAX),
            signer: Signer::new(&network, credentials, Aws::REGION),
        })
    }

    async fn call(&self, service: &str, head: Builder, body: String) -> Outcome<String> {
        let request = head.header(USER_AGENT, &self.user_agent).body(Bytes::from(body))?;
        let signed = self.signer.sign(service, request).await?;
        let response = self.http.send(signed, REQUEST_TIMEOUT).await?;
        let body = String::from_utf8_lossy(response.body()).into_owned();
        if response.status().is_success() { Ok(body) } else { Err(body.into()) }
    }

    async fn sqs(&self, action: &str, request: Value) -> Outcome<Value> {
        let head = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/x-amz-json-1.0")
            .header("x-amz-target", format!("AmazonSQS.{action}"));
        let response = self.call("sqs", head, request.to_string()).await?;
        // Some actions have an empty response.
        Ok(serde_json::from_str(&response).unwrap_or_default())
    }

    pub(super) async fn kinesis(&self, action: &str, request: Value) -> Outcome<Value> {
        let head = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/x-amz-json-1.1")
            .header("x-amz-target", format!("Kinesis_20131202.{action}"));
        let response = self.call("kinesis", head, request.to_string()).await?;
        Ok(serde_json::from_str(&response).unwrap_or_default())
    }

    /// Returns the response, which is XML.
    async fn sns(&self, action: &str, parameters: &[(&str, &str)]) -> Outcome<String> {
        let head =
            Request::post(&self.url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let pairs =
            parameters.iter().map(|(name, value)| format!("&{name}={}", url_encoded(value)));
        let form = format!("Action={action}&Version=2010-03-31{}", pairs.collect::<String>());
        self.call("sns", head, form).await
    }

    /// Returns the queue's URL and ARN.
    pub(crate) async fn create_queue(
        &self,
        name: &str,
        attributes: Value,
    ) -> Outcome<(String, String)> {
        let request = json!({ "QueueName": name, "Attributes": attributes });
        let url = text(&self.sqs("CreateQueue", request).await?["QueueUrl"]);
        let request = json!({ "QueueUrl": url, "AttributeNames": ["QueueArn"] });
        let arn = text(&self.sqs("GetQueueAttributes", request).await?["Attributes"]["QueueArn"]);
        Ok((url, arn))
    }

    /// Creates a Kinesis stream, unless it exists.
    pub(crate) async fn create_stream(&self, name: &str, shards: u32) -> Outcome {
        let request = json!({ "StreamName": name, "ShardCount": shards });
        match self.kinesis("CreateStream", request).await {
            Err(error) if !error.to_string().contains("ResourceInUseException") => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the topic's ARN, also if it exists.
    pub(crate) async fn create_topic(&self, name: &str) -> Outcome<String> {
        let response = self.sns("CreateTopic", &[("Name", name)]).await?;
        let arn = response.split_once("<TopicArn>").and_then(|(_, rest)| rest.split_once('<'));
        Ok(arn.ok_or("CreateTopic returned no ARN")?.0.to_owned())
    }

    pub(crate) async fn subscribe(
        &self,
        topic_arn: &str,
        queue_arn: &str,
        (attribute, value): (&str, &str),
    ) -> Outcome {
        let parameters = [
            ("TopicArn", topic_arn),
            ("Protocol", "sqs"),
            ("Endpoint", queue_arn),
            ("Attributes.entry.1.key", attribute),
            ("Attributes.entry.1.value", value),
        ];
        self.sns("Subscribe", &parameters).await.map(drop)
    }
}

/// An application with one SQS queue or SNS topic.
pub(crate) struct AwsClient {
    aws: Aws,
    is_topic: bool,
    /// The queue's URL or the topic's ARN.
    resource: String,
    /// Of the message that was received last.
    receipt_handle: String,
}

impl Client for AwsClient {
    async fn connect(site: &Site, app: &App) -> Outcome<Self> {
        let (aws, is_topic) = (Aws::new(site, &app.name)?, app.protocol == Protocol::Sns);
        let resource = if is_topic {
            aws.create_topic(&app.address).await?
        } else {
            text(&aws.sqs("GetQueueUrl", json!({ "QueueName": app.address })).await?["QueueUrl"])
        };
        Ok(AwsClient { aws, is_topic, resource, receipt_handle: String::new() })
    }

    async fn publish(&mut self, _: &str, message: &Message) -> Outcome {
        let (body, (name, value)) = (message.body.to_string(), &message.header);
        if self.is_topic {
            let parameters = [
                ("TopicArn", &*self.resource),
                ("Subject", message.kind),
                ("Message", &body),
                ("MessageAttributes.entry.1.Name", name),
                ("MessageAttributes.entry.1.Value.DataType", "String"),
                ("MessageAttributes.entry.1.Value.StringValue", value),
            ];
            return self.aws.sns("Publish", &parameters).await.map(drop);
        }
        let request =
            json!({ "QueueUrl": self.resource, "MessageBody": body, "MessageGroupId": value });
        self.aws.sqs("SendMessage", request).await.map(drop)
    }

    async fn receive(&mut self) -> Outcome<Vec<u8>> {
        loop {
            let request = json!({ "QueueUrl": self.resource, "WaitTimeSeconds": LONG_POLL_S });
            let response = self.aws.sqs("ReceiveMessage", request).await?;
            if let Some(message) = response["Messages"].get(0) {
                self.receipt_handle = text(&message["ReceiptHandle"]);
                return Ok(text(&message["Body"]).into_bytes());
            }
        }
    }

    /// A rejected message is retried at once, until the queue's redrive policy moves it.
    async fn settle(&mut self, is_accepted: bool) -> Outcome {
        let mut request =
            json!({ "QueueUrl": self.resource, "ReceiptHandle": self.receipt_handle });
        if is_accepted {
            return self.aws.sqs("DeleteMessage", request).await.map(drop);
        }
        request["VisibilityTimeout"] = 0.into();
        self.aws.sqs("ChangeMessageVisibility", request).await.map(drop)
    }

    async fn close(self) {}
}
