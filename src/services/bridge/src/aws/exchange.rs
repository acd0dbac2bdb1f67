//! One request to AWS, with timeouts that follow the [link](crate::link).

use std::time::Duration;

use bytes::Bytes;
use hyper::{Request, Response};
use isthmus_outbound::{Error, HttpClient};
use tokio::time::{Instant, timeout_at};

use crate::context::Context;
use crate::definition::Service;

/// A response may pause for the timeout, and for as long as so many bytes may take.
const PAUSE_BYTES: usize = 32 << 10;

/// Sends `request` to `service`, which may `wait` before it responds.
///
/// An upload's progress is hidden in the buffers of the kernel and of proxies, so its timeout allows
/// for its size. A download times out only when it stops.
pub(super) async fn exchange(
    cx: &Context,
    service: &Service,
    http: &HttpClient,
    request: Request<Bytes>,
    wait: Duration,
) -> Result<Response<Bytes>, Error> {
    let (began, bytes, usual) = (Instant::now(), request.body().len(), service.timeout + wait);
    let mut download = service.is_source.then(|| cx.downlink.start(0, began));
    let (mut response, mut allowance) = (http.open(request), cx.uplink.allowance(bytes));
    let (head, body) = loop {
        if let Ok(response) = timeout_at(began + usual + allowance, &mut response).await {
            break response?.into_parts();
        }
        let Some(longer) = cx.uplink.extend(began, bytes, allowance, Instant::now()) else {
            return Err(Error::TimedOut(Duration::from_secs((usual + allowance).as_secs())));
        };
        allowance = longer;
    };
    if let Some(download) = &mut download {
        download.skip_wait(Instant::now());
    }
    let pause = service.timeout + cx.downlink.allowance(PAUSE_BYTES);
    let body = body.read_unless_stalled(Duration::from_secs(pause.as_secs())).await?;
    if let Some(download) = download {
        download.finish(body.len(), Instant::now());
    }
    Ok(Response::from_parts(head, body))
}
