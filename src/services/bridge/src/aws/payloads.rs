//! Reads message bodies from S3. An object that fails delays only its own message and its group.

use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use isthmus_outbound::aws::s3;

use super::client::Client;
use super::errors::Error;
use super::inbound::Inbound;
use crate::backoff::Backoff;
use crate::meter::Part;

/// A message is dead-lettered once its object has failed this often, the last time right after S3
/// served another one.
const FAILURES_MAX: u32 = 8;

/// Tries each object once, and marks the messages whose objects failed.
pub(super) async fn fetch_all(client: &Client, all: &mut [Inbound]) {
    let fetches = all.iter_mut().map(|inbound| async move {
        inbound.lacks_payload = fetch(client, inbound).await.is_err();
    });
    join_all(fetches.collect::<Vec<_>>()).await;
}

/// Retries until the message has its body or is to be dead-lettered.
pub(super) async fn retry(client: &Client, inbound: &mut Inbound) {
    let objects_read = || client.objects_read.load(Ordering::Relaxed);
    let (mut backoff, mut read_before) = (Backoff::default(), objects_read());
    while let Err(error) = fetch(client, inbound).await {
        let failure = error.failure.at("S3");
        let is_healthy = std::mem::replace(&mut read_before, objects_read()) < read_before;
        if is_healthy && backoff.failures >= FAILURES_MAX && !failure.is_outage() {
            inbound.message.rejection = Some(format!("it failed repeatedly: {}", failure.text));
            return;
        }
        let pause = backoff.pause(client.cx.env(), &failure, Some(crate::backoff::FIRST));
        client.cx.meter.fail(Part::Source, &failure, pause);
        tokio::time::sleep(pause).await;
    }
}

/// Follows a pointer into the bridge's own bucket. Other pointers stay as they are: a sender must not
/// be able to read whatever the bridge's credentials can.
async fn fetch(client: &Client, inbound: &mut Inbound) -> Result<(), Error> {
    let (Some(bucket), Some(pointer)) = (&client.service.bucket, inbound.pointer()) else {
        return Ok(());
    };
    let key = pointer.s3_key;
    if pointer.s3_bucket_name != bucket.name
        || key.len() > 1024
        || key.split('/').any(|part| matches!(part, "" | "." | ".."))
    {
        return Ok(());
    }
    let problem = match client.s3(bucket, s3::Request::get_object(&key)).await {
        Ok(payload) if payload.len() as u64 <= client.cx.shared.message_bytes_max => {
            inbound.set_payload(payload);
            client.objects_read.fetch_add(1, Ordering::Relaxed);
            return Ok(());
        }
        Ok(_) => "is larger than limits.message_bytes_max",
        Err(error) if error.code == "NoSuchKey" => "does not exist",
        Err(error) if error.code == "InvalidObjectState" => "is archived (InvalidObjectState)",
        // Without s3:ListBucket, this is also the answer for a missing object.
        Err(error) if error.is_denial() => "does not exist or may not be read",
        Err(error) => return Err(error),
    };
    inbound.message.rejection = Some(format!("its body in S3 {problem}"));
    Ok(())
}
