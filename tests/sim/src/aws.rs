//! The production endpoint of SQS and SNS on a simulated node, and a client that speaks HTTP with it.

use std::fmt::Write;
use std::sync::Arc;

use aws_lc_rs::{digest, hmac};
use isthmus_aws::notify::outbound::{Connector, Tls};
use isthmus_aws::notify::{Guard, WebHooks};
use isthmus_aws::{AccessKey, AccessKeys, Endpoint, HandleKeys, Options, SnsOptions};
use isthmus_broker::{Broker, Closing, Environment, Peer, Stream, User};
use isthmus_iam::{Identity, Role};
use isthmus_model::Secret;
use isthmus_test_users::AcceptAll;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::client::{Disconnected, TIMEOUT};
use crate::node::{Node, VHOST};
use crate::runtime::wall_clock;

/// The id and the secret of the one access key, and the name of its user.
const KEY: &str = "sim";

pub(crate) const REGION: &str = "eu-west-1";

/// One user without policies, and no roles.
struct Keys;

impl AccessKeys for Keys {
    fn find(&self, id: &str) -> Option<AccessKey> {
        (id == KEY).then(|| AccessKey { secret: Secret(KEY.to_owned()), revision: 1 })
    }

    fn user(&self, id: &str, peer: &Peer) -> Result<Arc<dyn User>, String> {
        self.user_named(id, peer)
    }

    fn user_named(&self, name: &str, _: &Peer) -> Result<Arc<dyn User>, String> {
        Ok(AcceptAll::default().user(name))
    }

    fn anonymous(&self, _: &Peer) -> Option<Arc<dyn User>> {
        None
    }

    fn identity(&self, _: &str) -> Option<Arc<Identity>> {
        None
    }

    fn role(&self, _: &str, _: &str) -> Option<Arc<Role>> {
        None
    }

    fn check_shared(&self) -> Result<(), String> {
        Ok(())
    }

    fn seal(&self, _: &str, _: &str, _: &[u8]) -> Option<Vec<u8>> {
        None
    }

    fn open(&self, _: &str, _: &str, _: &[u8]) -> Option<Vec<u8>> {
        None
    }
}

impl HandleKeys for Keys {
    fn newest(&self) -> (u8, [u8; 32]) {
        (0, [7; 32])
    }

    fn get(&self, _: u8) -> Option<[u8; 32]> {
        Some(self.newest().1)
    }
}

/// The endpoint in front of `broker`. No subscription leaves the cluster.
pub(crate) fn endpoint(broker: &Broker, env: Environment) -> Endpoint {
    let nowhere = Arc::new(Guard::new(Vec::new(), Vec::new()));
    let web_hooks = WebHooks::new(Connector::new(Tls::system()), nowhere);
    let sns = SnsOptions {
        web_hooks,
        mailer: None,
        lambda: None,
        mobile: Default::default(),
        signs_for_queues: false,
        certificate_url: None,
        topics_max: usize::MAX,
        subscriptions_max: usize::MAX,
    };
    let options = Options { default_vhost: VHOST.into(), ..Options::default() };
    let keys = Arc::new(Keys);
    Endpoint::new(broker.clone(), env, keys.clone(), keys, options, sns, Default::default())
}

/// Whom a request is for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Service {
    Sqs,
    Sns,
}

/// Sends a signed form on a new connection. Returns the XML of the answer if its status is 200.
/// Otherwise it is not known whether the request was carried out.
pub(crate) async fn request(
    node: &Node,
    service: Service,
    parameters: &[(&str, &str)],
) -> Result<String, Disconnected> {
    let endpoint = node.aws.as_ref().ok_or(Disconnected)?;
    let (mut wire, far) = tokio::io::duplex(2 << 10);
    let peer = Peer::plain(([127, 0, 0, 1], 1).into());
    let serving = endpoint.serve(Stream::new(far), peer, Closing::default());
    node.serves(tokio::spawn(serving).abort_handle());
    let request = signed(service, parameters);
    let mut answer = String::new();
    let exchange = async {
        wire.write_all(request.as_bytes()).await?;
        wire.read_to_string(&mut answer).await
    };
    timeout(TIMEOUT, exchange).await.map_err(|_| Disconnected)?.map_err(|_| Disconnected)?;
    if !answer.starts_with("HTTP/1.1 200") || !answer.trim_end().ends_with("Response>") {
        tracing::debug!(?parameters, answer, "request failed");
        return Err(Disconnected);
    }
    Ok(answer)
}

/// The content of each element called `name`.
pub(crate) fn elements<'x>(xml: &'x str, name: &str) -> Vec<&'x str> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    xml.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0)).collect()
}

/// An HTTP request, signed by AWS Signature Version 4.
fn signed(service: Service, parameters: &[(&str, &str)]) -> String {
    let (service, version) = match service {
        Service::Sqs => ("sqs", "2012-11-05"),
        Service::Sns => ("sns", "2010-03-31"),
    };
    let mut body = format!("Version={version}");
    for (name, value) in parameters {
        body += &format!("&{name}={}", hex("%", value.as_bytes()));
    }
    let now = isthmus_model::utc(isthmus_model::unix_ms(wall_clock()));
    let (date, time) = (now.strftime("%Y%m%d"), now.strftime("%Y%m%dT%H%M%SZ"));
    let scope = format!("{date}/{REGION}/{service}/aws4_request");
    let hash = |text: &str| hex("", digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
    let canonical =
        format!("POST\n/\n\nhost:localhost\nx-amz-date:{time}\n\nhost;x-amz-date\n{}", hash(&body));
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&canonical));
    let sign = |key: Vec<u8>, text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
    };
    let signature = scope.split('/').chain([&*text]).fold(format!("AWS4{KEY}").into_bytes(), sign);
    format!(
        "POST / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nX-Amz-Date: {time}\r\n\
         Authorization: AWS4-HMAC-SHA256 Credential={KEY}/{scope}, SignedHeaders=host;x-amz-date, \
         Signature={}\r\nContent-Type: application/x-www-form-urlencoded\r\n\
         Content-Length: {}\r\n\r\n{body}",
        hex("", &signature),
        body.len(),
    )
}

/// Each byte as `prefix` and two digits.
fn hex(prefix: &str, bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{prefix}{byte:02x}");
        text
    })
}
