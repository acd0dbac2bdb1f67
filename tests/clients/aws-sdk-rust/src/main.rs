//! Uses a FIFO queue with AWS's SDK for Rust. Arguments: the endpoint and the queue's name.

use std::error::Error;

use aws_sdk_sqs::config::{BehaviorVersion, Credentials, Region};
use aws_sdk_sqs::primitives::Blob;
use aws_sdk_sqs::types::{MessageAttributeValue, QueueAttributeName, SendMessageBatchRequestEntry};
use aws_sdk_sqs::{Client, Config};

const BODY: &str = "größer \"<&>\"\r\n";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let argument = |at| std::env::args().nth(at).ok_or("give the endpoint and a queue's name");
    let config = Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .http_client(aws_smithy_http_client::Builder::new().build_http())
        .endpoint_url(argument(1)?)
        .region(Region::new("eu-west-1"))
        .credentials_provider(Credentials::new("test", "test", None, None, "static"));
    let (sqs, name) = (Client::from_conf(config.build()), argument(2)? + ".fifo");
    let create = sqs.create_queue().attributes(QueueAttributeName::FifoQueue, "true");
    let queue = create.queue_name(&name).send().await?.queue_url.ok_or("no URL")?;

    let bytes = MessageAttributeValue::builder().data_type("Binary");
    let bytes = bytes.binary_value(Blob::new([0, 255])).build()?;
    let entry = SendMessageBatchRequestEntry::builder()
        .message_body(BODY)
        .message_attributes("bytes", bytes.clone())
        .message_group_id("group")
        .message_deduplication_id("once");
    let entries = vec![entry.clone().id("a").build()?, entry.id("b").build()?];
    let sent = sqs.send_message_batch().queue_url(&queue).set_entries(Some(entries)).send().await?;
    assert_eq!((sent.successful.len(), sent.failed.len()), (2, 0));

    let receive = sqs.receive_message().queue_url(&queue).max_number_of_messages(10);
    let received = receive.clone().message_attribute_names("All").send().await?;
    let [message] = received.messages() else { panic!("not one message: {received:?}") };
    assert_eq!(message.body(), Some(BODY));
    assert_eq!(message.message_attributes().map(|all| &all["bytes"]), Some(&bytes));
    let handle = message.receipt_handle().ok_or("no handle")?;
    sqs.delete_message().queue_url(&queue).receipt_handle(handle).send().await?;
    assert_eq!(receive.send().await?.messages, None);

    sqs.delete_queue().queue_url(&queue).send().await?;
    let error = sqs.get_queue_url().queue_name(name).send().await.expect_err("it is deleted");
    assert!(error.into_service_error().is_queue_does_not_exist());
    Ok(())
}
