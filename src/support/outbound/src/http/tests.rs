use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::{Network, NetworkSettings, Tls};

/// Answers with each request's host and target. Returns its address and counts connections.
async fn echo_server() -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let connections = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            count.fetch_add(1, Ordering::SeqCst);
            let echo = hyper::service::service_fn(|request: Request<Incoming>| async move {
                let text = format!("{} {:?}", request.uri(), request.headers()[HOST]);
                Ok::<_, !>(Response::new(text))
            });
            let server = hyper::server::conn::http1::Builder::new();
            tokio::spawn(server.serve_connection(TokioIo::new(socket), echo));
        }
    });
    (address, connections)
}

async fn get(client: &HttpClient, url: String) -> Result<Bytes, Error> {
    let request = Request::get(url).body(Bytes::new()).expect("a valid request");
    client.send(request, Duration::from_secs(30)).await.map(Response::into_body)
}

#[tokio::test]
async fn reuses_a_connection_and_leaves_the_password_out() {
    let (address, connections) = echo_server().await;
    let client = HttpClient::new(Connector::new(Tls::system()), 100);
    for _ in 0..3 {
        let body = get(&client, format!("http://user:password@{address}?a=1")).await;
        assert_eq!(body.expect("a response"), format!("/?a=1 \"{address}\""));
    }
    assert_eq!(connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn cuts_long_responses() {
    let (address, _) = echo_server().await;
    let client = HttpClient::new(Connector::new(Tls::system()), 3);
    let body = get(&client, format!("http://{address}/long")).await;
    assert_eq!(body.expect("a response"), "/lo");
}

#[tokio::test]
async fn does_not_dial_a_refused_address() {
    let (address, connections) = echo_server().await;
    let connector = Connector::new(Tls::system()).with_check(|_, to| Err(to.to_string()));
    let refused = get(&HttpClient::new(connector, 100), format!("http://{address}/")).await;
    assert!(matches!(refused, Err(Error::Forbidden(checked)) if checked == address));
    assert_eq!(connections.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn sends_the_path_unchanged() {
    let (address, _) = echo_server().await;
    let client = HttpClient::new(Connector::new(Tls::system()), 100);
    let target = "/a/../%2e%2E//b%2F?c='d'";
    let body = get(&client, format!("http://{address}{target}")).await;
    assert_eq!(body.expect("a response"), format!("{target} \"{address}\""));
}

#[tokio::test]
async fn tells_invalid_urls_from_failed_connections() {
    let client = HttpClient::new(Connector::new(Tls::system()), 100);
    for url in ["/path", "ftp://127.0.0.1/", "http://127.0.0.1:99999/"] {
        assert!(matches!(get(&client, url.to_owned()).await, Err(Error::Invalid(_))), "{url}");
    }
    let not_listening = tokio::net::TcpSocket::new_v4().expect("a socket");
    not_listening.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let address = not_listening.local_addr().expect("it is bound");
    let refused = get(&client, format!("http://{address}/")).await;
    assert!(matches!(refused, Err(Error::Connect(_))), "{refused:?}");
}

#[tokio::test]
async fn does_not_resend_a_request_that_may_have_arrived() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
    // Each connection answers one request and breaks on the second, so a retry would succeed.
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut request = [0; 1024];
            assert_ne!(socket.read(&mut request).await.expect("read"), 0);
            socket.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.expect("written");
            assert_ne!(socket.read(&mut request).await.expect("read"), 0);
        }
    });
    let client = HttpClient::new(Connector::new(Tls::system()), 100);
    get(&client, url.clone()).await.expect("a response");
    let broken = get(&client, url).await;
    assert!(matches!(broken, Err(Error::Broken(_))), "{broken:?}");
}

#[tokio::test]
async fn closes_the_connection_after_a_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
    let client = HttpClient::new(Connector::new(Tls::system()), 100);
    let request = Request::get(url).body(Bytes::new()).expect("a valid request");
    let (sent, accepted) =
        tokio::join!(client.send(request, Duration::from_millis(500)), listener.accept());
    assert!(matches!(sent, Err(Error::TimedOut(_))), "{sent:?}");
    let (mut socket, mut received) = (accepted.expect("a connection").0, Vec::new());
    let closed = tokio::time::timeout(Duration::from_secs(30), socket.read_to_end(&mut received));
    closed.await.expect("closed in time").expect("read");
}

#[tokio::test]
async fn limits_idle_connections_across_hosts() {
    let (address, connections) = echo_server().await;
    let client = HttpClient::new(Connector::new(Tls::system()), 100);
    // The pool takes each user name for another host.
    for user in 0..transport::IDLE_MAX {
        get(&client, format!("http://{user}@{address}/")).await.expect("a response");
    }
    for _ in 0..3 {
        get(&client, format!("http://{address}/")).await.expect("a response");
    }
    assert_eq!(connections.load(Ordering::SeqCst), transport::IDLE_MAX + 3);
}

#[test]
fn blocking_client_streams_and_limits_responses() {
    let server = tokio::runtime::Runtime::new().expect("a runtime");
    let (address, _) = server.block_on(echo_server());
    let request = || Request::get(format!("http://{address}/path")).body(Bytes::new());
    let request = || request().expect("a valid request");
    let client = BlockingClient::new(Connector::new(Tls::system()), 3).expect("a client");
    let mut text = String::new();
    let mut body = client.open(request()).expect("a response").into_body();
    body.read_to_string(&mut text).expect("read");
    assert_eq!(text, format!("/path \"{address}\""));
    let error = client.send(request(), None).expect_err("too long");
    assert_eq!(error.to_string(), "the response is longer than 3 bytes");
}

#[tokio::test]
async fn speaks_http2_with_prior_knowledge_through_a_tunnel() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    // It is the proxy and then the server, so the URL below has its address too.
    tokio::spawn(async move {
        let (mut socket, mut head) = (listener.accept().await.expect("a client").0, Vec::new());
        while !head.ends_with(b"\r\n\r\n") {
            head.push(socket.read_u8().await.expect("read"));
        }
        assert!(head.starts_with(format!("CONNECT {address} ").as_bytes()));
        socket.write_all(b"HTTP/1.0 200 Connection established\r\n\r\n").await.expect("written");
        let version = hyper::service::service_fn(|request: Request<Incoming>| async move {
            Ok::<_, !>(Response::new(format!("{:?}", request.version())))
        });
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        server.serve_connection(TokioIo::new(socket), version).await
    });
    let proxy = Some(address.to_string().parse().expect("a proxy"));
    let network = Network::new(&NetworkSettings { proxy, ..NetworkSettings::default() });
    let client = HttpClient::http2(network.expect("no file is read").connector(), 100);
    for _ in 0..2 {
        assert_eq!(
            get(&client, format!("http://{address}/")).await.expect("a response"),
            "HTTP/2.0"
        );
    }
}
