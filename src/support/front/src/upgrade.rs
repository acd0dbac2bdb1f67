//! The handshake of WebSockets (RFC 6455, section 4), which selects the protocol.

use std::future::{poll_fn, ready};
use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use bytes::BytesMut;
use hyper::header::{
    ALLOW, CONNECTION, CONTENT_TYPE, HOST, HeaderName, HeaderValue, ORIGIN, SEC_WEBSOCKET_ACCEPT,
    SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::accept_key::derive_accept_key;
use crate::frames::{Frames, Payload};
use crate::origin;

/// The largest header of a request, in bytes; hyper's minimum is 8 KiB.
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// A protocol that clients may ask for in a WebSocket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subprotocol {
    /// Its name, as clients offer it.
    pub name: &'static str,
    /// The payload of its messages.
    pub payload: Payload,
}

/// What is known of the protocol in a WebSocket that was accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agreed {
    /// A subprotocol that the client has offered.
    On(Subprotocol),
    /// The client has offered none, as some libraries outside of browsers do: its first bytes tell
    /// the protocol.
    OnNone,
}

impl Agreed {
    /// The payload of messages. Where it is not known yet, every kind is read.
    pub fn payload(self) -> Payload {
        match self {
            Agreed::On(subprotocol) => subprotocol.payload,
            Agreed::OnNone => Payload::Stomp,
        }
    }
}

/// Which WebSockets are accepted.
#[derive(Clone, Debug, Default)]
pub struct Accepted {
    /// The subprotocols, in the order of the list in refusals.
    pub subprotocols: Vec<Subprotocol>,
    /// The origins that scripts in browsers may come from; `*` for any.
    pub origins: Vec<String>,
}

impl Accepted {
    /// The names of the subprotocols, as a list in a header.
    fn names(&self) -> String {
        let names: Vec<_> = self.subprotocols.iter().map(|subprotocol| subprotocol.name).collect();
        names.join(", ")
    }

    /// The message for a client that offers none of them.
    fn offer(&self) -> String {
        format!("offer one of the WebSocket subprotocols {}\n", self.names())
    }
}

/// A refusal: the status and a line of text.
type Refusal = (StatusCode, String);

/// Answers any `request`. Returns the answer, and what was agreed on unless the request is refused.
/// `server_name` is the host name that the server has proved with its TLS certificate.
pub fn answer<B>(
    request: &Request<B>,
    accepted: &Accepted,
    server_name: Option<&str>,
) -> (Response<String>, Option<Agreed>) {
    let (agreed, key) = match check(request, accepted, server_name) {
        Ok(found) => found,
        Err(refusal) => return (refuse(refusal, accepted), None),
    };
    let mut response = Response::new(String::new());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    if let Ok(accept) = HeaderValue::from_str(&derive_accept_key(key)) {
        headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    }
    if let Agreed::On(subprotocol) = agreed {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(subprotocol.name));
    }
    (response, Some(agreed))
}

fn refuse((status, why): Refusal, accepted: &Accepted) -> Response<String> {
    let mut response = Response::new(why);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    let said: &[(HeaderName, &'static str)] = match status {
        StatusCode::UPGRADE_REQUIRED => {
            &[(UPGRADE, "websocket"), (CONNECTION, "Upgrade"), (SEC_WEBSOCKET_VERSION, "13")]
        }
        StatusCode::METHOD_NOT_ALLOWED => &[(ALLOW, "GET")],
        _ => &[],
    };
    for (name, value) in said {
        headers.insert(name, HeaderValue::from_static(value));
    }
    if status == StatusCode::UPGRADE_REQUIRED
        && let Ok(names) = HeaderValue::try_from(accepted.names())
    {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, names);
    }
    response
}

/// A WebSocket after its handshake.
pub struct Upgraded<S> {
    /// The connection.
    pub frames: Frames<S>,
    /// The negotiated subprotocol.
    pub agreed: Agreed,
    /// [`origin::is_local`] for the handshake request.
    pub is_local: bool,
}

/// Does the handshake of a WebSocket on `stream`.
///
/// # Errors
/// If it is refused, with [`io::ErrorKind::InvalidData`]: the client has been told why.
pub async fn accept<S>(
    stream: S,
    accepted: &Accepted,
    server_name: Option<&str>,
) -> io::Result<Upgraded<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let outcome = Mutex::new(None);
    let service = service_fn(|request| {
        let (response, agreed) = answer(&request, accepted, server_name);
        let why = || format!("{} {}", response.status(), response.body().trim_end());
        let told = agreed.map(|agreed| (agreed, origin::is_local(&request))).ok_or_else(why);
        *outcome.lock().unwrap_or_else(PoisonError::into_inner) = Some(told);
        ready(Ok::<_, !>(response))
    });
    // The caller limits the time.
    let mut connection = http1::Builder::new()
        .header_read_timeout(None)
        .keep_alive(false)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    poll_fn(|cx| connection.poll_without_shutdown(cx)).await.map_err(io::Error::other)?;
    let parts = connection.into_parts();
    let told = outcome.lock().unwrap_or_else(PoisonError::into_inner).take();
    match told {
        Some(Ok((agreed, is_local))) => {
            let input = BytesMut::from(parts.read_buf);
            let frames = Frames::new(parts.io.into_inner(), input, agreed.payload());
            Ok(Upgraded { frames, agreed, is_local })
        }
        Some(Err(why)) => {
            let mut stream = parts.io.into_inner();
            poll_fn(|cx| std::pin::Pin::new(&mut stream).poll_shutdown(cx)).await?;
            Err(io::Error::new(io::ErrorKind::InvalidData, why))
        }
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// What is agreed on with the client that sent `request`, and the key that it sent.
fn check<'a, B>(
    request: &'a Request<B>,
    accepted: &Accepted,
    server_name: Option<&str>,
) -> Result<(Agreed, &'a [u8]), Refusal> {
    let headers = request.headers();
    if request.method() != Method::GET {
        return Err((StatusCode::METHOD_NOT_ALLOWED, "a WebSocket begins with GET\n".to_owned()));
    }
    if !names(headers, UPGRADE, "websocket") || !names(headers, CONNECTION, "upgrade") {
        return Err((StatusCode::UPGRADE_REQUIRED, accepted.offer()));
    }
    if headers.get(SEC_WEBSOCKET_VERSION).is_none_or(|version| version != "13") {
        let why = "only version 13 of the WebSocket protocol is supported\n";
        return Err((StatusCode::UPGRADE_REQUIRED, why.to_owned()));
    }
    let key = headers.get(SEC_WEBSOCKET_KEY).map(HeaderValue::as_bytes).unwrap_or_default();
    // 16 bytes in base64.
    if key.len() != 24 || !key.ends_with(b"==") {
        let why = "Sec-WebSocket-Key is missing or malformed\n";
        return Err((StatusCode::BAD_REQUEST, why.to_owned()));
    }
    // Browsers always send the origin of a script; other clients need not.
    let host = headers.get(HOST);
    let is_allowed = |origin: &HeaderValue| {
        accepted.origins.iter().any(|known| known == "*" || known.as_bytes() == origin.as_bytes())
            || host.is_some_and(|host| is_own_address(origin, host, server_name))
    };
    if let Some(origin) = headers.get_all(ORIGIN).iter().find(|origin| !is_allowed(origin)) {
        let origin = origin.to_str().unwrap_or("(not text)");
        let why = format!("the origin {origin} is not allowed: see websocket.origins\n");
        return Err((StatusCode::FORBIDDEN, why));
    }
    let offered = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    let offered = offered.filter_map(|value| value.to_str().ok()).flat_map(|v| v.split(','));
    let offered: Vec<&str> = offered.map(str::trim).filter(|word| !word.is_empty()).collect();
    if offered.is_empty() {
        return Ok((Agreed::OnNone, key));
    }
    let subprotocol = select(&offered, &accepted.subprotocols);
    let subprotocol = subprotocol.ok_or_else(|| (StatusCode::BAD_REQUEST, accepted.offer()))?;
    Ok((Agreed::On(subprotocol), key))
}

/// The first offered subprotocol that is known. STOMP has one for each version, of which the latest
/// is selected, as by RabbitMQ: stompjs offers the earliest first, and sends no heart-beats in it.
fn select(offered: &[&str], known: &[Subprotocol]) -> Option<Subprotocol> {
    let find = |word: &&str| known.iter().find(|subprotocol| subprotocol.name == *word);
    let first = offered.iter().find_map(find)?;
    let mut latest_first = known.iter().filter(|subprotocol| {
        subprotocol.payload == Payload::Stomp && offered.contains(&subprotocol.name)
    });
    let latest = latest_first.next().filter(|_| first.payload == Payload::Stomp);
    Some(*latest.unwrap_or(first))
}

/// Whether a header is a list that contains `word`, in any case.
fn names(headers: &HeaderMap, header: HeaderName, word: &str) -> bool {
    let values = headers.get_all(header).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|each| each.trim().eq_ignore_ascii_case(word))
}

/// Whether `origin` is the address that the client has connected to, which clients outside of
/// browsers send. A host name counts only if the server's certificate has it: the owner of any other
/// name can point it at this node after a browser has loaded a page from it (DNS rebinding).
fn is_own_address(origin: &HeaderValue, host: &HeaderValue, server_name: Option<&str>) -> bool {
    let (Ok(origin), Ok(host)) = (origin.to_str(), host.to_str()) else { return false };
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    if server_name.is_some_and(|proved| proved.eq_ignore_ascii_case(name))
        && let Some(("https" | "wss", authority)) = origin.split_once("://")
    {
        return authority
            .trim_end_matches(":443")
            .eq_ignore_ascii_case(host.trim_end_matches(":443"));
    }
    let address = name.trim_start_matches('[').trim_end_matches(']');
    let is_address = name == "localhost" || address.parse::<IpAddr>().is_ok();
    is_address && origin.split_once("://").is_some_and(|(_, authority)| authority == host)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const KEY: (&str, &str) = ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
    const ASKED: [(&str, &str); 4] = [
        ("connection", "keep-alive, Upgrade"),
        ("upgrade", "WebSocket"),
        ("sec-websocket-version", "13"),
        KEY,
    ];

    fn accepted(origins: &[&str]) -> Accepted {
        let subprotocol = |name, payload| Subprotocol { name, payload };
        let subprotocols = vec![
            subprotocol("v12.stomp", Payload::Stomp),
            subprotocol("v11.stomp", Payload::Stomp),
            subprotocol("v10.stomp", Payload::Stomp),
            subprotocol("mqtt", Payload::Bytes),
            subprotocol("mqttv3.1", Payload::Bytes),
            subprotocol("amqp", Payload::Bytes),
        ];
        let origins = origins.iter().map(|origin| (*origin).to_owned()).collect();
        Accepted { subprotocols, origins }
    }

    fn request(method: &str, headers: &[(&str, &str)]) -> Request<()> {
        let mut request = Request::builder().method(method).uri("/ws");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).expect("a request")
    }

    fn asked(headers: &[(&str, &str)], origins: &[&str]) -> Result<&'static str, u16> {
        let request = request("GET", &[&ASKED[..], headers].concat());
        let (answer, agreed) = answer(&request, &accepted(origins), None);
        assert_eq!(agreed.is_some(), answer.status() == 101);
        let told = answer.headers().get("sec-websocket-protocol");
        match agreed {
            Some(Agreed::On(subprotocol)) => {
                assert_eq!(told.expect("a header"), subprotocol.name);
                Ok(subprotocol.name)
            }
            Some(Agreed::OnNone) => {
                assert_eq!(told, None);
                Ok("")
            }
            None => Err(answer.status().as_u16()),
        }
    }

    #[test]
    fn first_known_subprotocol_is_selected() {
        let spoken = |offered| asked(&[("sec-websocket-protocol", offered)], &[]);
        assert_eq!(spoken("mqtt"), Ok("mqtt"));
        assert_eq!(spoken("v13.stomp, v11.stomp,mqtt"), Ok("v11.stomp"));
        assert_eq!(spoken("amqp"), Ok("amqp"));
        assert_eq!(spoken("soap"), Err(400));
        assert_eq!(spoken("v10.stomp, v11.stomp"), Ok("v11.stomp"), "the latest");
        assert_eq!(spoken("mqtt, v11.stomp"), Ok("mqtt"));
        assert_eq!(asked(&[], &[]), Ok(""), "the first bytes will tell");
        assert_eq!(spoken(" "), Ok(""));
        let twice = [("sec-websocket-protocol", "other"), ("sec-websocket-protocol", "mqttv3.1")];
        assert_eq!(asked(&twice, &[]), Ok("mqttv3.1"));
    }

    #[test]
    fn incomplete_requests_are_refused_with_the_reason() {
        let status = |method, headers: &[(&str, &str)]| {
            answer(&request(method, headers), &accepted(&[]), None).0.status().as_u16()
        };
        assert_eq!(status("GET", &[]), 426);
        assert_eq!(status("POST", &ASKED), 405);
        for (missing, header) in ASKED.iter().enumerate() {
            let mut headers = ASKED.to_vec();
            headers.remove(missing);
            let expected = if missing == 3 { 400 } else { 426 };
            assert_eq!(status("GET", &headers), expected, "without {header:?}");
        }
        const MQTT: (&str, &str) = ("sec-websocket-protocol", "mqtt");
        assert_eq!(status("GET", &[&ASKED[..], &[MQTT]].concat()), 101);
        let short = [&ASKED[..3], &[("sec-websocket-key", "dGhlIHNhbXBsZQ=="), MQTT]].concat();
        assert_eq!(status("GET", &short), 400);
        let (refused, _) = answer(&request("GET", &[]), &accepted(&[]), None);
        let names = "v12.stomp, v11.stomp, v10.stomp, mqtt, mqttv3.1, amqp";
        assert!(refused.body().contains(names));
        assert_eq!(refused.headers()["sec-websocket-protocol"], names);
    }

    #[test]
    fn only_allowed_origins_are_accepted() {
        let from = |origin, host, origins: &[&str]| {
            let headers = [("sec-websocket-protocol", "mqtt"), ("origin", origin), ("host", host)];
            asked(&headers, origins).is_ok()
        };
        let own = &["https://app.example"];
        assert!(from("https://app.example", "broker.example:61616", own));
        assert!(!from("https://app.example.evil", "broker.example:61616", own));
        assert!(!from("http://app.example", "broker.example:61616", own));
        assert!(!from("https://app.example", "broker.example:61616", &[]));
        assert!(from("https://any.example", "broker.example:61616", &["*"]));
        assert!(from("https://127.0.0.1:61616", "127.0.0.1:61616", &[]));
        assert!(from("http://localhost:61616", "localhost:61616", &[]));
        assert!(from("https://[::1]:61617", "[::1]:61617", &[]));
        assert!(!from("http://127.0.0.1:8000", "127.0.0.1:61616", &[]), "another server's page");
        assert!(!from("http://evil.example:61616", "evil.example:61616", &[]), "a name");
        assert!(!from("null", "127.0.0.1:61616", &[]));
    }

    #[tokio::test]
    async fn frames_may_follow_the_request_at_once() {
        let (mut client, server) = duplex(1024);
        let request = format!(
            "GET / HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n{}: {}\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: amqp\r\n\r\n",
            KEY.0, KEY.1
        );
        let frame = b"\x82\x84\0\0\0\0AMQP";
        client.write_all(&[request.as_bytes(), frame].concat()).await.expect("room");
        let Upgraded { mut frames, agreed, .. } =
            accept(server, &accepted(&[]), None).await.expect("let in");
        assert!(matches!(agreed, Agreed::On(Subprotocol { name: "amqp", .. })), "{agreed:?}");
        let mut read = [0; 4];
        frames.read_exact(&mut read).await.expect("read");
        assert_eq!(&read, b"AMQP");
        let mut answer = vec![0; 500];
        let len = client.read(&mut answer).await.expect("answered");
        let answer = String::from_utf8_lossy(&answer[..len]).to_lowercase();
        assert!(answer.starts_with("http/1.1 101"), "{answer}");
        assert!(
            answer.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n"),
            "{answer}"
        );
    }

    #[tokio::test]
    async fn refused_client_gets_an_answer() {
        let (mut client, server) = duplex(1024);
        client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.expect("room");
        let refused = accept(server, &accepted(&[]), None).await.map(|_| ()).expect_err("refused");
        assert!(refused.to_string().starts_with("426"), "{refused}");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("answered");
        assert!(
            answer.starts_with("HTTP/1.1 426") && answer.ends_with("mqttv3.1, amqp\n"),
            "{answer}"
        );
    }
}
