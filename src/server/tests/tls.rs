//! TLS: handshakes, client certificates, reloading, and errors in files.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crate::program::{Program, isthmus};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
};
use rustix::process::Signal;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned};

const TIMEOUT: Duration = Duration::from_secs(20);

/// A certificate authority, with a directory for its files.
struct Authority {
    dir: tempfile::TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Authority {
        let dir = tempfile::tempdir().expect("directory");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        fs::write(dir.path().join("ca.pem"), certificate.pem()).expect("written");
        Authority { dir, issuer: Issuer::new(params, key) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Makes `name`.pem and `name`.key for `hosts`, as certificate `serial`.
    fn issue(&self, name: &str, hosts: &[&str], serial: u64) {
        self.issue_to(name, &[(DnType::CommonName, name)], hosts, serial);
    }

    /// The same for a subject with these attributes.
    fn issue_to(&self, name: &str, subject: &[(DnType, &str)], hosts: &[&str], serial: u64) {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts).expect("names");
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in subject {
            params.distinguished_name.push(kind.clone(), *value);
        }
        params.serial_number = Some(SerialNumber::from(serial));
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        fs::write(self.path(&format!("{name}.key")), key.serialize_pem()).expect("written");
        fs::write(self.path(&format!("{name}.pem")), certificate.pem()).expect("written");
    }

    /// Makes crl.pem, which revokes certificate `serial`.
    fn revoke(&self, serial: u64) {
        let now = SystemTime::now();
        let revoked = RevokedCertParams {
            serial_number: SerialNumber::from(serial),
            revocation_time: now.into(),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: (now - Duration::from_hours(1)).into(),
            next_update: (now + Duration::from_hours(24)).into(),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).expect("a list");
        fs::write(self.path("crl.pem"), list.pem().expect("PEM")).expect("written");
    }

    /// `--set` for the server certificate `name` and further settings.
    fn settings(&self, name: &str, more: &[(&str, String)]) -> Vec<String> {
        let file = |suffix: &str| self.path(&format!("{name}.{suffix}")).display().to_string();
        let mut settings = vec![
            format!("tls.certificate={}", file("pem")),
            format!("tls.key={}", file("key")),
            "listeners.amqps=127.0.0.1:0".to_owned(),
            "listeners.https=127.0.0.1:0".to_owned(),
        ];
        settings.extend(more.iter().map(|(key, value)| format!("{key}={value}")));
        settings.into_iter().flat_map(|setting| ["--set".to_owned(), setting]).collect()
    }

    fn start(&self, name: &str, more: &[(&str, String)]) -> Program {
        let args = self.settings(name, more);
        Program::start(&args.iter().map(String::as_str).collect::<Vec<_>>(), &[])
    }

    fn asks_for_certificates(&self, how: &str) -> [(&'static str, String); 2] {
        [
            ("tls.client_auth", how.to_owned()),
            ("tls.client_ca", self.path("ca.pem").display().to_string()),
        ]
    }

    /// A client that trusts this authority, and shows the certificate `name` of `of`.
    fn client(&self, shown: Option<(&Authority, &str)>) -> Arc<ClientConfig> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(certificate(&self.path("ca.pem"))).expect("an authority");
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots);
        Arc::new(match shown {
            None => builder.with_no_client_auth(),
            Some((of, name)) => {
                let key = PrivateKeyDer::from_pem_file(of.path(&format!("{name}.key")));
                let chain = vec![certificate(&of.path(&format!("{name}.pem")))];
                builder.with_client_auth_cert(chain, key.expect("a key")).expect("a pair")
            }
        })
    }
}

fn certificate(path: &Path) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(path).expect("a certificate")
}

type Stream = StreamOwned<ClientConnection, TcpStream>;

/// Sends the AMQP header.
fn connect(port: u16, config: &Arc<ClientConfig>, name: &str) -> io::Result<Stream> {
    let name = ServerName::try_from(name.to_owned()).expect("a name");
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let session = ClientConnection::new(Arc::clone(config), name).expect("a session");
    let mut stream = StreamOwned::new(session, socket);
    stream.write_all(b"AMQP\0\0\x09\x01")?;
    Ok(stream)
}

/// Does the same and waits for connection.start, which comes only after the handshake.
fn greet(port: u16, config: &Arc<ClientConfig>, name: &str) -> io::Result<Stream> {
    let mut stream = connect(port, config, name)?;
    let mut answer = [0; 11];
    stream.read_exact(&mut answer)?;
    assert_eq!(answer[7..], [0, 10, 0, 10], "connection.start");
    Ok(stream)
}

/// The server's certificate.
fn shown(port: u16, config: &Arc<ClientConfig>, name: &str) -> CertificateDer<'static> {
    let stream = greet(port, config, name).expect("greeted");
    stream.conn.peer_certificates().expect("shown")[0].clone().into_owned()
}

#[test]
fn amqp_and_http_are_served_over_tls() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    let program = authority.start("server", &[]);
    let client = authority.client(None);
    greet(program.port("amqps"), &client, "localhost").expect("greeted");

    let name = ServerName::try_from("localhost").expect("a name");
    let socket = TcpStream::connect(("127.0.0.1", program.port("https"))).expect("connected");
    let session = ClientConnection::new(client, name).expect("a session");
    let mut stream = StreamOwned::new(session, socket);
    write!(stream, "GET /health/ready HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
        .expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");

    // Plain text is refused.
    let mut plain = TcpStream::connect(("127.0.0.1", program.port("amqps"))).expect("connected");
    plain.write_all(b"AMQP\0\0\x09\x01").expect("sent");
    let mut answer = Vec::new();
    plain.read_to_end(&mut answer).ok();
    assert!(!answer.starts_with(b"AMQP"), "{answer:?}");
    program.wait_for_line("plain text at a TLS listener");
}

#[test]
fn server_name_selects_the_certificate() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    authority.issue("other", &["other.test"], 2);
    let both = |suffix: &str| {
        let paths = ["server", "other"]
            .map(|name| authority.path(&format!("{name}.{suffix}")).display().to_string());
        paths.join(",")
    };
    let settings = [("tls.certificate", both("pem")), ("tls.key", both("key"))];
    let program = authority.start("server", &settings);
    let client = authority.client(None);
    for (name, file) in [("localhost", "server.pem"), ("other.test", "other.pem")] {
        let got = shown(program.port("amqps"), &client, name);
        assert_eq!(got, certificate(&authority.path(file)), "{name}");
    }
}

#[test]
fn client_certificates_are_verified() {
    let (authority, strangers) = (Authority::new(), Authority::new());
    authority.issue("server", &["localhost"], 1);
    authority.issue("device", &[], 2);
    authority.issue("stolen", &[], 3);
    authority.revoke(3);
    strangers.issue("device", &[], 2);
    let crls = ("tls.crls", authority.path("crl.pem").display().to_string());
    let clients = [
        ("none", authority.client(None)),
        ("device", authority.client(Some((&authority, "device")))),
        ("stolen", authority.client(Some((&authority, "stolen")))),
        ("stranger", authority.client(Some((&strangers, "device")))),
    ];
    for (how, let_in) in [("required", &["device"][..]), ("wanted", &["none", "device"])] {
        let [auth, ca] = authority.asks_for_certificates(how);
        let program = authority.start("server", &[auth, ca, crls.clone()]);
        for (who, client) in &clients {
            let greeted = greet(program.port("amqps"), client, "localhost");
            assert_eq!(greeted.is_ok(), let_in.contains(who), "{how}: {who}: {greeted:?}");
        }
        let line = program.wait_for_line("client certificate revoked");
        assert!(line.contains("CN=stolen, serial number 03"), "{line}");
        let line = program.wait_for_line("client certificate issued by an unknown CA");
        assert!(line.contains("CN=device, serial number 02"), "{line}");
    }
}

/// Reads a frame; returns the class and method of what it holds.
fn read_method(stream: &mut Stream) -> io::Result<[u8; 4]> {
    let mut header = [0; 7];
    stream.read_exact(&mut header)?;
    let [_, _, _, size @ ..] = header;
    let mut payload = vec![0; u32::from_be_bytes(size) as usize + 1];
    stream.read_exact(&mut payload)?;
    Ok([payload[0], payload[1], payload[2], payload[3]])
}

/// Sends a method on channel 0.
fn send_method(stream: &mut Stream, method: &[u8]) {
    let size = (method.len() as u32).to_be_bytes();
    stream.write_all(&[&[1, 0, 0][..], &size, method, &[0xce]].concat()).expect("sent");
}

/// Logs in with the client's certificate (EXTERNAL); returns whether the broker goes on with
/// connection.tune.
fn log_in(port: u16, config: &Arc<ClientConfig>) -> bool {
    authenticate(&mut connect(port, config, "localhost").expect("connected"))
}

/// The same for a client that has sent the AMQP header.
fn authenticate(stream: &mut Stream) -> bool {
    assert_eq!(read_method(stream).expect("a frame"), [0, 10, 0, 10], "connection.start");
    let short = |text: &[u8]| [&[text.len() as u8], text].concat();
    let start_ok: Vec<u8> =
        [&[0, 10, 0, 11, 0, 0, 0, 0][..], &short(b"EXTERNAL"), &[0, 0, 0, 0], &short(b"en_US")]
            .concat();
    send_method(stream, &start_ok);
    read_method(stream).is_ok_and(|method| method == [0, 10, 0, 30])
}

/// Runs `isthmus` with these words against the broker.
fn manage(program: &Program, words: &[&str]) {
    let url = format!("http://127.0.0.1:{}", program.port("http"));
    let done = isthmus().args(words).args(["--url", &url]).output().expect("runs");
    assert!(done.status.success(), "{words:?}: {}", String::from_utf8_lossy(&done.stderr));
}

#[test]
fn distinguished_names_are_nobody_elses() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    let works = (DnType::OrganizationName, "Works");
    for (serial, name) in [(2, "old"), (3, "new"), (4, "unknown")] {
        authority.issue_to(name, &[works.clone(), (DnType::CommonName, name)], &[], serial);
    }
    // As one attribute, this is another subject.
    authority.issue_to("forged", &[(DnType::OrganizationName, "Works, CN=old")], &[], 5);
    let [auth, ca] = authority.asks_for_certificates("wanted");
    let names = ("auth.certificate_user", "distinguished_name".to_owned());
    let program = authority.start("server", &[auth, ca, names]);
    for user in ["O=Works, CN=old", "CN=new,O=Works"] {
        manage(&program, &["users", "create", user, "--certificate", "--full-access", "/"]);
    }
    for (name, is_user) in [("old", false), ("new", true), ("unknown", false), ("forged", false)] {
        let client = authority.client(Some((&authority, name)));
        assert_eq!(log_in(program.port("amqps"), &client), is_user, "{name}");
    }
}

#[test]
fn revoked_clients_are_disconnected() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    authority.issue("lost", &[], 2);
    authority.issue("device", &[], 3);
    authority.revoke(99);
    let [auth, ca] = authority.asks_for_certificates("required");
    let crls = ("tls.crls", authority.path("crl.pem").display().to_string());
    let program = authority.start("server", &[auth, ca, crls]);
    let open = |name| {
        let client = authority.client(Some((&authority, name)));
        greet(program.port("amqps"), &client, "localhost").expect("greeted")
    };
    let (mut lost, mut device) = (open("lost"), open("device"));
    authority.revoke(2);
    program.signal(Signal::HUP);
    let line = program.wait_for_line("certificate or its CA has been revoked");
    assert!(line.contains("CN=lost"), "{line}");
    let mut rest = Vec::new();
    lost.read_to_end(&mut rest).ok();
    device.write_all(&[1, 0]).expect("still connected");
}

#[test]
fn clients_that_are_revoked_during_their_handshake_are_refused() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    authority.issue("lost", &[], 2);
    authority.revoke(99);
    let [auth, ca] = authority.asks_for_certificates("required");
    let crls = ("tls.crls", authority.path("crl.pem").display().to_string());
    let timeout = ("tls.handshake_timeout", "30s".to_owned());
    let program = authority.start("server", &[auth, ca, crls, timeout]);
    let client = authority.client(Some((&authority, "lost")));
    let name = ServerName::try_from("localhost").expect("a name");
    let mut session = ClientConnection::new(client, name).expect("a session");
    let mut socket = TcpStream::connect(("127.0.0.1", program.port("amqps"))).expect("connected");
    socket.set_read_timeout(Some(TIMEOUT)).expect("set");
    session.write_tls(&mut socket).expect("sent");
    while session.is_handshaking() {
        assert_ne!(session.read_tls(&mut socket).expect("an answer"), 0, "disconnected");
        session.process_new_packets().expect("a handshake");
    }
    // The client has not sent its certificate yet.
    authority.revoke(2);
    program.signal(Signal::HUP);
    program.wait_for_line("TLS certificates reloaded");
    let mut stream = StreamOwned::new(session, socket);
    stream.write_all(b"AMQP\0\0\x09\x01").ok();
    let line = program.wait_for_line("client certificate revoked");
    assert!(line.contains("CN=lost"), "{line}");
    assert!(stream.read_exact(&mut [0; 11]).is_err());
}

#[test]
fn clients_that_are_revoked_before_their_first_words_cannot_log_in() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    authority.issue("lost", &[], 2);
    authority.revoke(99);
    let [auth, ca] = authority.asks_for_certificates("required");
    let crls = ("tls.crls", authority.path("crl.pem").display().to_string());
    let names = ("auth.certificate_user", "distinguished_name".to_owned());
    let timeout = ("limits.handshake_timeout", "8s".to_owned());
    // Here the broker waits for the first words to know the protocol.
    let any = ("listeners.anys", "127.0.0.1:0".to_owned());
    let tickets = ("listeners.tls13_tickets", "anys=true".to_owned());
    let program = authority.start("server", &[auth, ca, crls, names, timeout, any, tickets]);
    manage(&program, &["users", "create", "CN=lost", "--certificate", "--full-access", "/"]);
    let client = authority.client(Some((&authority, "lost")));
    let name = ServerName::try_from("localhost").expect("a name");
    let socket = TcpStream::connect(("127.0.0.1", program.port("anys"))).expect("connected");
    socket.set_read_timeout(Some(TIMEOUT)).expect("set");
    let session = ClientConnection::new(client, name).expect("a session");
    let mut stream = StreamOwned::new(session, socket);
    while stream.conn.is_handshaking() {
        stream.conn.complete_io(&mut stream.sock).expect("a handshake");
    }
    // The tickets for later sessions tell that the server has seen the certificate.
    stream.conn.read_tls(&mut stream.sock).expect("tickets");
    stream.conn.process_new_packets().expect("tickets");
    // Without a signal there is one reload, which comes before the client is known.
    authority.revoke(2);
    program.wait_for_line("TLS certificates reloaded");
    stream.write_all(b"AMQP\0\0\x09\x01").expect("sent");
    assert!(!authenticate(&mut stream));
    let line = program.wait_for_line("its certificate is revoked");
    assert!(line.contains("CN=lost"), "{line}");
}

#[test]
fn sessions_are_resumed_while_the_revocation_list_is_valid() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    authority.issue("device", &[], 2);
    authority.revoke(99);
    let crls = ("tls.crls", authority.path("crl.pem").display().to_string());
    for expired in ["accept", "refuse"] {
        let [auth, ca] = authority.asks_for_certificates("required");
        let expired = ("tls.expired_crls", expired.to_owned());
        let program = authority.start("server", &[auth, ca, crls.clone(), expired]);
        let client = authority.client(Some((&authority, "device")));
        let greeted = || greet(program.port("amqps"), &client, "localhost").expect("greeted");
        assert_eq!(greeted().conn.handshake_kind(), Some(HandshakeKind::Full));
        assert_eq!(greeted().conn.handshake_kind(), Some(HandshakeKind::Resumed));
    }
}

#[test]
fn devices_are_equipped_renewed_and_revoked() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    let dir = tempfile::tempdir().expect("directory");
    let devices = dir.path().join("devices");
    let certs = |words: &[&str]| {
        let dir = devices.display().to_string();
        isthmus().arg("certs").args(words).args(["--dir", &dir]).output().expect("runs")
    };
    let done = |words: &[&str]| {
        let done = certs(words);
        assert!(done.status.success(), "{words:?}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).expect("UTF-8")
    };
    done(&["authority", "--name", "Works"]);
    let names = dir.path().join("names.txt");
    fs::write(&names, "device-1\ndevice-2\n\ndevice 3/a\n").expect("written");
    done(&["client", "--names", &names.display().to_string()]);
    let key = fs::read_to_string(devices.join("clients/device-1.key")).expect("a key file");
    let key = KeyPair::from_pem(&key).expect("a key");
    assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256, "small devices need this curve");
    let again = certs(&["client", "device-4", "device-1"]);
    let said = String::from_utf8(again.stderr).expect("UTF-8");
    assert!(said.contains("device-1 already has a certificate"), "{said}");
    assert!(!devices.join("clients/device-4.pem").exists(), "nothing is done by halves");
    assert!(!certs(&["client", "device-4", "device\n5"]).status.success());
    assert!(!certs(&["renew", "device-4"]).status.success(), "it has none");

    let settings = [
        ("tls.client_auth", "required".to_owned()),
        ("tls.client_ca", devices.join("ca.pem").display().to_string()),
        ("tls.crls", devices.join("crl.pem").display().to_string()),
    ];
    let program = authority.start("server", &settings);
    let client = |file: &str| {
        let mut roots = RootCertStore::empty();
        roots.add(certificate(&authority.path("ca.pem"))).expect("an authority");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots);
        let file = devices.join("clients").join(file);
        let key = PrivateKeyDer::from_pem_file(file.with_extension("key")).expect("a key");
        let chain = vec![certificate(&file.with_extension("pem"))];
        Arc::new(builder.with_client_auth_cert(chain, key).expect("a pair"))
    };
    let accepted =
        |config: &Arc<ClientConfig>| greet(program.port("amqps"), config, "localhost").is_ok();
    assert!(accepted(&client("device%203%2Fa.pem")));
    let old = client("device-1.pem");
    done(&["renew", "device-1"]);
    let new = client("device-1.pem");
    assert!(accepted(&old) && accepted(&new));
    done(&["revoke", "device-1"]);
    program.wait_for_line("TLS certificates reloaded");
    assert!(!accepted(&old) && !accepted(&new) && accepted(&client("device-2.pem")));
    let list = done(&["list"]);
    assert_eq!(list.matches("revoked").count(), 2, "{list}");
    assert_eq!(list.matches("valid").count(), 2, "{list}");
    // Nothing to renew soon; the list is signed again without forgetting anybody.
    assert!(done(&["renew"]).starts_with("0 certificates"));
    done(&["revoke"]);
    assert_eq!(done(&["list"]).matches("revoked").count(), 2);
}

#[test]
fn a_certificate_that_ends_with_its_authority_is_reported_and_can_be_revoked() {
    let dir = tempfile::tempdir().expect("a directory");
    let certs = |words: &[&str]| {
        let done = isthmus().arg("certs").args(words).arg("--dir").arg(dir.path()).output();
        let done = done.expect("runs");
        let text = String::from_utf8([done.stdout, done.stderr].concat()).expect("UTF-8");
        if done.status.success() { Ok(text) } else { Err(text) }
    };
    certs(&["authority", "--name", "Works", "--validity", "10d"]).expect("created");
    certs(&["client", "device-1"]).expect("issued");
    assert!(certs(&["list", "--within", "11d"]).expect("listed").contains("device-1"));
    let refusal = certs(&["renew", "--within", "11d"]).expect_err("nothing is gained");
    assert!(refusal.contains("1 certificate cannot be extended"), "{refusal}");

    // As an editor on Windows saves them.
    for path in ["issued.tsv", "crl.pem"].map(|name| dir.path().join(name)) {
        let text = std::fs::read_to_string(&path).expect("read").replace('\n', "\r\n");
        std::fs::write(path, format!("\u{feff}{text}")).expect("written");
    }
    certs(&["revoke", "device-1"]).expect("revoked");
    assert!(certs(&["list"]).expect("listed").contains("revoked"));
}

#[test]
fn external_is_offered_with_a_client_certificate() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    authority.issue("device", &[], 2);
    let program = authority.start("server", &authority.asks_for_certificates("wanted"));
    for (shows, offered) in [(None, false), (Some((&authority, "device")), true)] {
        let mut stream =
            greet(program.port("amqps"), &authority.client(shows), "localhost").expect("greeted");
        let mut start = vec![0; 64];
        while !start.ends_with(b"en_US\xce") {
            let mut byte = [0];
            stream.read_exact(&mut byte).expect("the rest of connection.start");
            start.push(byte[0]);
        }
        let has = |word: &[u8]| start.windows(word.len()).any(|part| part == word);
        assert!(has(b"PLAIN AMQPLAIN"));
        assert_eq!(has(b"EXTERNAL"), offered);
    }
}

#[test]
fn certificates_are_reloaded() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    let first = certificate(&authority.path("server.pem"));
    let program = authority.start("server", &[]);
    let (client, port) = (authority.client(None), program.port("amqps"));
    let mut open = greet(port, &client, "localhost").expect("greeted");
    assert_eq!(shown(port, &client, "localhost"), first);

    // A broken file is named, and changes nothing.
    fs::write(authority.path("server.pem"), "nonsense").expect("written");
    program.signal(Signal::HUP);
    let line = program.wait_for_line("TLS reload failed; keeping the current certificates");
    assert!(line.contains("server.pem: it contains no CERTIFICATE"), "{line}");
    assert_eq!(shown(port, &client, "localhost"), first);

    // A change is noticed without a signal.
    authority.issue("server", &["localhost"], 2);
    program.wait_for_line("TLS certificates reloaded");
    assert_eq!(shown(port, &client, "localhost"), certificate(&authority.path("server.pem")));
    open.write_all(&[1, 0]).expect("the old connection is as it was");
}

#[test]
fn slow_handshakes_are_closed() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    let program = authority.start("server", &[("tls.handshake_timeout", "300ms".to_owned())]);
    for port in [program.port("amqps"), program.port("https")] {
        let mut slow = TcpStream::connect(("127.0.0.1", port)).expect("connected");
        slow.set_read_timeout(Some(TIMEOUT)).expect("set");
        let began = Instant::now();
        let mut answer = Vec::new();
        slow.read_to_end(&mut answer).ok();
        // By default it is 30 s.
        assert!(began.elapsed() < Duration::from_millis(4500), "{:?}", began.elapsed());
    }
}

/// The error of a start that fails with these settings.
fn refused(settings: &[String]) -> String {
    let dir = tempfile::tempdir().expect("directory");
    let output = isthmus()
        .args(["--data-dir".as_ref(), dir.path().as_os_str()])
        .args(["--set", "listeners.amqp=127.0.0.1:0", "--set", "listeners.http=off"])
        .args(["--set", "log.level=error"])
        .args(settings)
        .output()
        .expect("runs");
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).expect("UTF-8");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    stderr
}

#[test]
fn unusable_files_are_named_with_the_reason() {
    let authority = Authority::new();
    authority.issue("server", &["localhost"], 1);
    authority.issue("other", &["localhost"], 2);
    let path = |name: &str| authority.path(name).display().to_string();
    let with =
        |key: &'static str, value: String| refused(&authority.settings("server", &[(key, value)]));

    let missing = with("tls.certificate", path("none.pem"));
    assert!(
        missing.contains("tls.certificate: ") && missing.contains("none.pem: No such file"),
        "{missing}"
    );
    let mixed = with("tls.key", path("other.key"));
    assert!(mixed.contains("other.key: it is not the key of the certificate in "), "{mixed}");
    let swapped = with("tls.key", path("server.pem"));
    assert!(swapped.contains("server.pem: it contains no unencrypted PRIVATE KEY"), "{swapped}");
    let lonely = with("tls.client_auth", "required".to_owned());
    assert!(lonely.contains("tls.client_auth: needs tls.client_ca"), "{lonely}");
    let without = with("tls.key", String::new());
    assert!(without.contains("tls.key: names 0 files and tls.certificate 1"), "{without}");
    let bare = refused(&["--set".to_owned(), "listeners.amqps=127.0.0.1:0".to_owned()]);
    assert!(bare.contains("listeners.amqps: needs tls.certificate and tls.key"), "{bare}");
}

#[test]
fn development_certificates_work_and_are_not_overwritten() {
    let dir = tempfile::tempdir().expect("directory");
    let out = dir.path().join("certs");
    let make = |more: &[&str]| {
        let out = out.display().to_string();
        isthmus().args(["certs", "dev", "--out", &out]).args(more).output().expect("runs")
    };
    let made = make(&["--host", "broker.test", "--client", "anna"]);
    assert!(made.status.success());
    let hint = String::from_utf8(made.stdout).expect("UTF-8");
    for key in ["server.key", "client.key", "ca.key"] {
        let mode = fs::metadata(out.join(key)).expect("made").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{key}");
    }
    assert_eq!(fs::metadata(&out).expect("made").permissions().mode() & 0o777, 0o700);
    assert_eq!(fs::read_to_string(out.join(".gitignore")).expect("made"), "*.key\n");

    // The output is a configuration.
    let config = dir.path().join("isthmus.toml");
    fs::write(&config, format!("{hint}\n[listeners]\namqps = \"127.0.0.1:0\"\nhttps = \"off\"\n"))
        .expect("written");
    let program = Program::start(&["--config", &config.display().to_string()], &[]);
    let mut roots = RootCertStore::empty();
    roots.add(certificate(&out.join("ca.pem"))).expect("an authority");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_client_auth_cert(
            vec![certificate(&out.join("client.pem"))],
            PrivateKeyDer::from_pem_file(out.join("client.key")).expect("a key"),
        )
        .expect("a pair");
    let client = Arc::new(client);
    for name in ["localhost", "127.0.0.1", "broker.test"] {
        greet(program.port("amqps"), &client, name).expect(name);
    }

    let key = fs::read(out.join("ca.key")).expect("made");
    let again = make(&[]);
    assert!(!again.status.success());
    let said = String::from_utf8(again.stderr).expect("UTF-8");
    assert!(said.contains("exists") && said.contains("--force"), "{said}");
    assert_eq!(fs::read(out.join("ca.key")).expect("there"), key);
    let client = |word: &str| {
        let dir = out.display().to_string();
        isthmus().args(["certs", word, "berta", "--dir", &dir]).output().expect("runs")
    };
    assert!(client("client").status.success());
    assert!(make(&["--force"]).status.success());
    assert!(client("renew").status.success(), "the old authority has issued the old one");
    assert_ne!(fs::read(out.join("ca.key")).expect("there"), key);
}

#[test]
fn certs_dev_keeps_the_files_of_an_existing_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let (readme, ignored) = (dir.path().join("README.md"), dir.path().join(".gitignore"));
    fs::write(&readme, "mine").expect("written");
    fs::write(&ignored, "/target").expect("written");
    for _ in 0..2 {
        let made = isthmus().args(["certs", "dev", "--force", "--out"]).arg(dir.path()).output();
        assert!(made.expect("runs").status.success());
        assert_eq!(fs::read_to_string(&readme).expect("kept"), "mine");
        assert_eq!(fs::read_to_string(&ignored).expect("kept"), "/target\n*.key\n");
    }
}
