//! Connections between nodes: which ones are refused and why, control requests, and forwarded
//! client connections.

use std::{io, sync::Arc, time::Duration};

use crate::common::peers::{CLUSTER, TestHandler, identity, listener, local, serve};
use bytes::Bytes;
use isthmus_cluster::peer::{
    BoxedStream, ClientHeader, ClusterId, Dial, Dialer, Identity, Local, MemberId, PeerServer,
    PeerTls, Security, TcpDial, Token, Versions,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinHandle,
};

/// The node that accepts connections: member 1.
struct Node {
    address: String,
    local: Local,
    handler: Arc<TestHandler>,
    _server: PeerServer,
    task: JoinHandle<()>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Node {
    async fn start(security: Security) -> Self {
        Self::of(local(identity(MemberId(1)), &security)).await
    }

    async fn of(local: Local) -> Self {
        let (listener, address) = listener().await;
        let handler = Arc::new(TestHandler::default());
        let (server, task) = serve(listener, local.clone(), Arc::clone(&handler));
        Self { address: address.to_string(), local, handler, _server: server, task }
    }

    /// Sends a control request from the node `own`.
    async fn ask(&self, own: Local) -> io::Result<Bytes> {
        let dialer = Dialer::new(own, TcpDial::default());
        let asked = dialer.control(&self.address, Bytes::from_static(b"status")).await;
        asked.map(|(_, answer)| answer)
    }

    /// Connects from the node `own` on behalf of a client, which only members may do.
    async fn client(&self, own: Local, member: MemberId) -> io::Result<()> {
        let header = ClientHeader::default();
        Dialer::new(own, TcpDial::default()).client(&self.address, member, &header).await.map(drop)
    }

    /// Checks that a request failed, and that both nodes report `reason`.
    async fn refuses(&self, error: io::Result<impl Sized>, reason: &str) {
        let error = error.map(drop).expect_err("refused").to_string();
        assert!(error.contains(reason), "the caller reports {error:?}");
        assert!(error.contains(&self.address), "{error:?} lacks the address");
        for _ in 0..4000 {
            let heard = self.handler.failures.lock().pop();
            match heard {
                Some(heard) => {
                    assert!(heard.contains(reason), "the node reports {heard:?}");
                    return;
                }
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
        panic!("the node reports nothing");
    }
}

fn joiner(security: &Security) -> Local {
    local(Identity { node: 2, ..Identity::default() }, security)
}

fn member(id: u64) -> Local {
    local(identity(MemberId(id)), &Security::default())
}

fn token(text: &'static [u8]) -> Security {
    Security { token: Some(Token(Bytes::from_static(text))), ..Security::default() }
}

fn authority() -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("signed")
}

/// The settings of a node that trusts the authority `trusted`, with a certificate for `host` from
/// `authority`.
fn tls(
    authority: &CertifiedIssuer<'static, KeyPair>,
    trusted: &CertifiedIssuer<'static, KeyPair>,
    host: &str,
) -> PeerTls {
    let params = CertificateParams::new(vec![host.to_owned()]).expect("a name");
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, authority).expect("signed");
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    PeerTls::from_certificates(&[trusted.der().clone()], vec![certificate.der().clone()], key)
        .expect("usable")
}

fn with(tls: &PeerTls) -> Security {
    Security { tls: Some(tls.clone()), ..Security::default() }
}

#[tokio::test]
async fn non_member_may_send_control_requests() {
    let node = Node::start(token(b"a secret")).await;
    let answer = node.ask(joiner(&token(b"a secret"))).await.expect("answered");
    assert_eq!(answer.as_ref(), b"node 2: status");
    let dialer = Dialer::new(joiner(&token(b"a secret")), TcpDial::default());
    let (peer, _) = dialer.control(&node.address, Bytes::new()).await.expect("answered");
    assert_eq!(peer, identity(MemberId(1)));
    let large = Bytes::from(vec![0; (1 << 20) + 1]);
    let error = dialer.control(&node.address, large).await.expect_err("too large");
    assert!(error.to_string().contains("1048577 bytes"), "{error}");
    // The request is within the limit, but the answer, which repeats it, is not.
    let large = Bytes::from(vec![0; 1 << 20]);
    let error = dialer.control(&node.address, large).await.expect_err("too large");
    assert!(error.to_string().contains("1048584 bytes"), "{error}");
}

#[tokio::test]
async fn rejects_another_cluster() {
    let node = Node::start(Security::default()).await;
    let mut own = identity(MemberId(2));
    own.cluster = ClusterId([8; 16]);
    let stranger = || local(own, &Security::default());
    // The caller notices it first and closes the connection without a message.
    let error = node.ask(stranger()).await.expect_err("refused").to_string();
    assert!(error.contains("belongs to cluster 07070707"), "{error}");
    assert!(error.contains("cluster 08080808"), "{error}");
}

#[tokio::test]
async fn rejects_replaced_members() {
    let node = Node::start(Security::default()).await;
    let newer = MemberId::new(2, 1).expect("a valid incarnation");
    node.local.directory.learn(newer);
    let refused = node.ask(member(2)).await;
    node.refuses(refused, "member 2 has been replaced by member 65538").await;
    node.client(member(newer.0), MemberId(1)).await.expect("accepted");
    // The caller refuses too, if the node that answers has been replaced.
    let own = member(2);
    own.directory.learn(MemberId::new(1, 1).expect("a valid incarnation"));
    let error = node.ask(own).await.expect_err("refused").to_string();
    assert!(error.contains("member 1 has been replaced"), "{error}");
}

#[tokio::test]
async fn rejects_the_wrong_member() {
    let node = Node::start(Security::default()).await;
    let error = node.client(member(2), MemberId(3)).await.expect_err("refused").to_string();
    assert!(error.contains("member 1 answered at the address of member 3"), "{error}");
    let stranger = joiner(&Security::default());
    let error = node.client(stranger, MemberId(1)).await.expect_err("refused").to_string();
    assert!(error.contains("node 2, is not a member of a cluster yet"), "{error}");
}

#[tokio::test]
async fn rejects_missing_and_wrong_tokens() {
    let node = Node::start(token(b"a secret")).await;
    let refused = node.ask(joiner(&Security::default())).await;
    node.refuses(refused, "the caller has no join token, but this node has one").await;
    let refused = node.ask(joiner(&token(b"a guess"))).await;
    node.refuses(refused, "the caller has a different join token").await;
    let open = Node::start(Security::default()).await;
    let error = open.ask(joiner(&token(b"a secret"))).await.expect_err("refused").to_string();
    assert!(error.contains("the peer has no join token"), "{error}");
    node.ask(joiner(&token(b"a secret"))).await.expect("accepted");
}

#[tokio::test]
async fn rejects_unknown_versions() {
    let node = Node::start(Security::default()).await;
    let with = |protocol, log_format| {
        let mut own = joiner(&Security::default());
        own.options.versions = Versions { protocol, log_format };
        own
    };
    let log = Versions::default().log_format;
    let refused = node.ask(with(4..=5, log.clone())).await;
    node.refuses(refused, "this node supports 3 to 3, the caller 4 to 5").await;
    // Release 0.4.
    let refused = node.ask(with(1..=2, 1..=5)).await;
    node.refuses(refused, "upgraded to 0.5 first").await;
    let refused = node.ask(with(3..=3, 100..=101)).await;
    node.refuses(refused, "no common log format").await;
    // A later release that still supports these versions.
    node.ask(with(1..=4, 1..=101)).await.expect("the highest common one");
}

#[tokio::test]
async fn rejects_foreign_certificates() {
    let (ours, theirs) = (authority(), authority());
    let good = tls(&ours, &ours, "127.0.0.1");
    let node = Node::start(with(&good)).await;
    node.ask(joiner(&with(&tls(&ours, &ours, "another.test")))).await.expect("accepted");

    // The caller's certificate is from another authority.
    let refused = node.ask(joiner(&with(&tls(&theirs, &ours, "127.0.0.1")))).await;
    assert!(refused.is_err());
    // The caller does not trust the node's authority.
    let refused = node.ask(joiner(&with(&tls(&ours, &theirs, "127.0.0.1")))).await;
    let error = refused.expect_err("refused").to_string();
    assert!(error.contains("TLS: invalid peer certificate"), "{error}");
    // Only one of the two nodes uses TLS.
    let refused = node.ask(joiner(&Security::default())).await;
    let error = refused.expect_err("refused").to_string();
    assert!(error.contains("it may use TLS although this node does not"), "{error}");
    let plain = Node::start(Security::default()).await;
    let refused = plain.ask(joiner(&with(&good))).await;
    assert!(refused.is_err());
    let heard = plain.handler.failures.lock().join("\n");
    assert!(heard.contains("the caller uses TLS, but this node does not"), "{heard}");

    // The node's certificate is for another host than the one the caller connected to.
    let elsewhere = Node::start(with(&tls(&ours, &ours, "another.test"))).await;
    let error = elsewhere.ask(joiner(&with(&good))).await.expect_err("refused").to_string();
    assert!(error.contains("certificate not valid for name"), "{error}");
    let heard = node.handler.failures.lock().join("\n");
    assert!(
        heard.contains("TLS: invalid peer certificate")
            && heard.contains("the caller does not use TLS"),
        "{heard}"
    );

    // New connections use the new certificates.
    let own = joiner(&with(&tls(&theirs, &theirs, "127.0.0.1")));
    assert!(node.ask(own.clone()).await.is_err());
    good.replace(&tls(&theirs, &theirs, "127.0.0.1"));
    node.ask(own).await.expect("after the change");
}

#[tokio::test]
async fn survives_garbage_and_silent_connections() {
    let node = Node::start(Security::default()).await;
    for garbage in [&b"AMQP\0\0\x09\x01AMQP"[..], b"GET / HTTP/1.1\r\n\r\n", &[0xff; 5000]] {
        let mut stream = TcpStream::connect(&node.address).await.expect("listens");
        stream.write_all(garbage).await.expect("open");
        let mut answer = Vec::new();
        // The node may close with a reset if it has not read everything.
        drop(stream.read_to_end(&mut answer).await);
        assert!(answer.is_empty() || answer.starts_with(b"ISTHPEER\x05"), "{answer:?}");
        node.ask(joiner(&Security::default())).await.expect("goes on");
    }
    // A silent connection is closed after the handshake timeout, 2 s here.
    let mut silent = TcpStream::connect(&node.address).await.expect("listens");
    let begun = tokio::time::Instant::now();
    let mut answer = Vec::new();
    silent.read_to_end(&mut answer).await.expect("closed in order");
    assert!(answer.is_empty() && begun.elapsed() >= Duration::from_millis(1900));
    let heard = node.handler.failures.lock().join("\n");
    assert!(heard.contains("the handshake timed out"), "{heard}");
}

#[tokio::test]
async fn silent_connections_do_not_block_others() {
    let mut own = local(identity(MemberId(1)), &Security::default());
    own.options.handshakes_max = 2;
    own.options.handshake = Duration::from_secs(60);
    let node = Node::of(own).await;
    let mut silent = Vec::new();
    for _ in 0..3 {
        silent.push(TcpStream::connect(&node.address).await.expect("listens"));
        node.ask(joiner(&Security::default())).await.expect("accepted");
    }
    // The oldest one was closed to make room, long before its timeout. The newest one is still
    // open.
    let mut answer = Vec::new();
    let closed = silent[0].read_to_end(&mut answer);
    tokio::time::timeout(Duration::from_secs(10), closed).await.expect("soon").expect("in order");
    let heard = node.handler.failures.lock().join("\n");
    assert!(heard.contains("too many connections"), "{heard}");
    let waits = tokio::time::timeout(Duration::from_millis(50), silent[2].read_u8()).await;
    assert!(waits.is_err(), "{waits:?}");
}

#[tokio::test]
async fn forwards_client_connections() {
    let ours = authority();
    for security in [Security::default(), with(&tls(&ours, &ours, "127.0.0.1"))] {
        let node = Node::start(security.clone()).await;
        let dialer = Dialer::new(local(identity(MemberId(2)), &security), TcpDial::default());
        let header = ClientHeader {
            listener: "amqp".to_owned(),
            client: "192.0.2.7:5000".to_owned(),
            ..ClientHeader::default()
        };
        let mut stream =
            dialer.client(&node.address, MemberId(1), &header).await.expect("accepted").io;
        // Sends more than the buffers on the way can hold, then closes this direction.
        let said = vec![7; 300_000];
        stream.write_all(&said).await.expect("open");
        stream.shutdown().await.expect("open");
        let mut heard = Vec::new();
        stream.read_to_end(&mut heard).await.expect("to the end");
        let (greeting, echo) = heard.split_at(header.client.len());
        assert_eq!(greeting, header.client.as_bytes());
        assert!(echo == said, "{} bytes came back", echo.len());

        let closed = ClientHeader { listener: "closed".to_owned(), ..header };
        let refused = dialer.client(&node.address, MemberId(1), &closed).await;
        let error = refused.map(drop).expect_err("refused").to_string();
        assert!(error.contains("this node does not lead"), "{error}");
    }
}

/// A network in memory.
struct Memory(tokio::sync::mpsc::UnboundedSender<BoxedStream>);

impl Dial for Memory {
    fn dial<'a>(
        &'a self,
        _address: &'a str,
    ) -> futures_util::future::BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move {
            let (near, far) = tokio::io::duplex(64);
            self.0
                .send(Box::new(far))
                .map_err(|_| io::Error::from(io::ErrorKind::ConnectionRefused))?;
            Ok(Box::new(near) as BoxedStream)
        })
    }
}

/// A simulation has no sockets and no real clock.
#[tokio::test(start_paused = true)]
async fn works_over_memory_streams_in_virtual_time() {
    let server = PeerServer::new(
        local(identity(MemberId(1)), &token(b"a secret")),
        Arc::new(TestHandler::default()),
    );
    let (sender, mut accepted) = tokio::sync::mpsc::unbounded_channel();
    let serving = tokio::spawn(async move {
        while let Some(stream) = accepted.recv().await {
            server.serve(stream, "memory").await;
        }
    });
    let dialer = Dialer::new(joiner(&token(b"a secret")), Memory(sender));
    let (peer, answer) =
        dialer.control("anywhere:1", Bytes::from_static(b"?")).await.expect("served");
    assert_eq!((peer.cluster, answer.as_ref()), (CLUSTER, b"node 2: ?".as_slice()));
    serving.abort();
}
