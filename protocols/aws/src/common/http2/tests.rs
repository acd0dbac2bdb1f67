use h2::client::{ResponseFuture, SendRequest};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;
use crate::fuzzing::Echo;

struct Rig {
    client: SendRequest<Bytes>,
    closing: Closing,
    server: JoinHandle<()>,
}

impl Rig {
    async fn new(first_streams: usize) -> Rig {
        let ((near, far), closing) = (tokio::io::duplex(1 << 10), Closing::default());
        let first_streams = Arc::new(Semaphore::new(first_streams));
        let serving = serve(Stream::new(far), Echo::default(), first_streams, closing.clone());
        let server = tokio::spawn(serving);
        let (client, connection) = h2::client::handshake(near).await.expect("handshake");
        tokio::spawn(connection);
        Rig { client, closing, server }
    }

    async fn begin(&mut self, path: &str) -> (ResponseFuture, h2::SendStream<Bytes>) {
        let request = hyper::Request::post(format!("http://localhost{path}")).body(());
        std::future::poll_fn(|cx| self.client.poll_ready(cx)).await.expect("ready");
        self.client.send_request(request.expect("valid"), false).expect("sent")
    }

    async fn post(&mut self, path: &str, body: &[u8]) -> ResponseFuture {
        let (response, mut out) = self.begin(path).await;
        out.send_data(Bytes::copy_from_slice(body), true).expect("sent");
        response
    }
}

async fn read(response: ResponseFuture) -> Result<(u16, Vec<u8>), Option<Reason>> {
    let (head, mut body) = response.await.map_err(|error| error.reason())?.into_parts();
    let mut all = Vec::new();
    while let Some(piece) = body.data().await.transpose().map_err(|error| error.reason())? {
        body.flow_control().release_capacity(piece.len()).expect("received");
        all.extend_from_slice(&piece);
    }
    Ok((head.status.as_u16(), all))
}

#[tokio::test(start_paused = true)]
async fn bodies_may_be_larger_than_the_windows_but_not_than_the_limit() {
    let (mut rig, body) = (Rig::new(0).await, vec![7; Echo::BODY_BYTES_MAX + 1]);
    assert_eq!(read(rig.post("/", &body).await).await, Ok((413, Vec::new())));
    sleep(LINGER).await;
    for path in ["/", "/stream"] {
        assert!(read(rig.post(path, &body[1..]).await).await == Ok((200, body[1..].to_vec())));
    }
}

#[tokio::test(start_paused = true)]
async fn only_known_clients_may_be_idle() {
    for (path, idle_max) in [("/", HEAD_TIMEOUT), ("/signed", IDLE_MAX)] {
        let mut rig = Rig::new(0).await;
        read(rig.post(path, b"").await).await.expect("answered");
        let began = Instant::now();
        rig.server.await.expect("no panic");
        assert!((idle_max..=idle_max + LINGER).contains(&began.elapsed()), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_clients_share_a_limit_on_concurrent_bodies() {
    let mut rig = Rig::new(1).await;
    let _unfinished = [rig.begin("/").await, rig.begin("/").await];
    assert_eq!(read(rig.post("/", b"").await).await, Err(Some(Reason::REFUSED_STREAM)));

    let mut rig = Rig::new(0).await;
    read(rig.post("/signed", b"").await).await.expect("answered");
    sleep(LINGER).await;
    let _unfinished = [rig.begin("/").await, rig.begin("/").await];
    assert_eq!(read(rig.post("/", b"a").await).await, Ok((200, b"a".to_vec())));
}

#[tokio::test(start_paused = true)]
async fn resets_do_not_lift_the_limit_on_running_operations() {
    let mut rig = Rig::new(1_000).await;
    for _ in 0..2 * STREAMS_MAX {
        let (_response, mut out) = rig.begin("/slow").await;
        sleep(Duration::from_millis(1)).await;
        out.send_reset(Reason::CANCEL);
    }
    sleep(Duration::from_millis(1)).await;
    assert_eq!(read(rig.post("/", b"").await).await, Err(Some(Reason::REFUSED_STREAM)));
}

#[tokio::test(start_paused = true)]
async fn a_closing_server_answers_the_requests_in_progress() {
    let mut rig = Rig::new(0).await;
    let response = rig.post("/slow", b"a").await;
    sleep(Duration::from_millis(1)).await;
    rig.closing.request();
    assert_eq!(read(response).await, Ok((200, b"a".to_vec())));
    let began = Instant::now();
    rig.server.await.expect("no panic");
    assert!(began.elapsed() <= LINGER);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_loses_its_stream() {
    let mut rig = Rig::new(0).await;
    let response = rig.post("/signed", &vec![7; Echo::BODY_BYTES_MAX]).await;
    sleep(crate::common::transport::RESPONSE_TIMEOUT + LINGER).await;
    assert_eq!(read(response).await, Err(Some(Reason::CANCEL)));
}
