//! The credentials of a container and of an EC2 instance. These requests never use a proxy: it would
//! see the credentials, or return those of its own machine.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::AUTHORIZATION;
use hyper::http::request::Builder;
use hyper::{Request, Response, Uri};
use reqsign_aws_core::Credential;

use super::{Environment, Issued, RESPONSE_BYTES_MAX, Result, read_token};
use crate::http::Origin;
use crate::{Connector, Error, HttpClient, Network, add_default_headers};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The agents of ECS and of EKS Pod Identity.
const AGENTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"];

/// The last credentials from each endpoint of instance metadata. They outlive signers, because
/// bridges and backups create new ones, also while the endpoint is down.
#[derive(Default)]
pub(crate) struct InstanceCredentials(Mutex<BTreeMap<String, Credential>>);

impl InstanceCredentials {
    /// Remembers what `endpoint` has returned, or falls back to its last credentials.
    fn update(&self, endpoint: &str, fetched: Result<Option<Credential>>) -> Result<Credential> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match fetched {
            Ok(Some(new)) => {
                last.insert(endpoint.to_owned(), new.clone());
                Ok(new)
            }
            Ok(None) => {
                last.remove(endpoint);
                Err("the instance has no IAM role".to_owned())
            }
            Err(why) => last.get(endpoint).cloned().ok_or(why),
        }
    }
}

/// `None` if no endpoint is set.
pub(super) async fn container(network: &Network) -> Result<Option<Credential>> {
    let variable = |name: &str| network.variable(&format!("AWS_CONTAINER_{name}"));
    let url = match (variable("CREDENTIALS_RELATIVE_URI"), variable("CREDENTIALS_FULL_URI")) {
        (Some(path), _) => format!("http://{}{path}", AGENTS[0]),
        (None, Some(url)) => url.to_owned(),
        (None, None) => return Ok(None),
    };
    let fetching = async {
        let origin = url.parse().ok().and_then(|uri: Uri| Origin::of(&uri).ok());
        if !origin.is_some_and(|origin| origin.tls || is_on_machine(&origin.host)) {
            return Err(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI must use https, a loopback address, or \
                        the address of the ECS or EKS agent"
                    .to_owned(),
            );
        }
        let token = variable("AUTHORIZATION_TOKEN_FILE").map(read_token).transpose()?;
        let head = match token.as_deref().or(variable("AUTHORIZATION_TOKEN")) {
            Some(token) => Request::get(&url).header(AUTHORIZATION, token),
            None => Request::get(&url),
        };
        Issued::of_json(&body(send(&client(network), head).await)?)
    };
    fetching.await.map(Some).map_err(|why| format!("container credentials: {why}"))
}

fn is_on_machine(host: &str) -> bool {
    host == "localhost"
        || AGENTS.contains(&host)
        || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

pub(super) async fn instance(environment: &Environment) -> Result<Credential> {
    let network = &environment.network;
    let is_disabled = network.variable("AWS_EC2_METADATA_DISABLED");
    if is_disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err("instance metadata is disabled by AWS_EC2_METADATA_DISABLED".to_owned());
    }
    let mode = environment.get("ec2_metadata_service_endpoint_mode").unwrap_or_default();
    let base = match environment.get("ec2_metadata_service_endpoint") {
        Some(url) => url.trim_end_matches('/'),
        None if mode.eq_ignore_ascii_case("ipv6") => "http://[fd00:ec2::254]",
        None => "http://169.254.169.254",
    };
    let client = client(network);
    let fetching = async {
        let allows_v1 = !environment.is_true("ec2_metadata_v1_disabled");
        let token = session_token(&client, base, allows_v1).await?;
        let get = |role: &str| {
            let head =
                Request::get(format!("{base}/latest/meta-data/iam/security-credentials/{role}"));
            match &token {
                Some(token) => send(&client, head.header("x-aws-ec2-metadata-token", &**token)),
                None => send(&client, head),
            }
        };
        let role = get("").await;
        if role.as_ref().is_ok_and(|response| response.status() == 404) {
            return Ok(None);
        }
        let role = String::from_utf8_lossy(&body(role)?).trim().to_owned();
        Issued::of_json(&body(get(&role).await)?).map(Some)
    };
    // Each of its requests may hang, and the signer's own timeout would skip the fallback.
    let fetched = tokio::time::timeout(3 * TIMEOUT, fetching).await;
    let fetched = fetched.unwrap_or_else(|_| Err("it did not respond".to_owned()));
    let found = network.instance_credentials().update(base, fetched);
    found.map_err(|why| format!("instance metadata: {why}"))
}

/// The token of IMDSv2; `None` to use version 1. In a container the response does not arrive if the
/// instance's hop limit is 1.
async fn session_token(client: &HttpClient, base: &str, allows_v1: bool) -> Result<Option<Bytes>> {
    let head = Request::put(format!("{base}/latest/api/token"))
        .header("x-aws-ec2-metadata-token-ttl-seconds", "21600");
    match send(client, head).await {
        Ok(response) if allows_v1 && matches!(response.status().as_u16(), 403..=405) => Ok(None),
        Err(Error::TimedOut(_)) if allows_v1 => Ok(None),
        response => body(response).map(Some),
    }
}

/// Connecting gives up before the request does, so that only a missing response is a timeout.
fn client(network: &Network) -> HttpClient {
    HttpClient::new(Connector::new(network.tls()).with_timeout(TIMEOUT / 2), RESPONSE_BYTES_MAX)
}

type Sent = std::result::Result<Response<Bytes>, Error>;

async fn send(client: &HttpClient, head: Builder) -> Sent {
    let mut request = head.body(Bytes::new()).map_err(|error| Error::Invalid(error.to_string()))?;
    add_default_headers(&mut request);
    client.send(request, TIMEOUT).await
}

fn body(sent: Sent) -> Result<Bytes> {
    match sent.map_err(|error| error.to_string())? {
        response if response.status().is_success() => Ok(response.into_body()),
        response => Err(format!("the response is {}", response.status())),
    }
}
