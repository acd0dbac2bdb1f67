//! HTTP requests to the broker's management API.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use ureq::Agent;
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Where a node is, and whom to trust there.
#[derive(Clone, Deserialize, Serialize)]
pub struct Address {
    pub url: String,
    /// The system's CAs are used without it.
    pub ca_file: Option<PathBuf>,
}

pub struct Failure {
    /// `None` if there was no response.
    pub status: Option<u16>,
    pub reason: String,
}

pub struct Broker {
    url: String,
    agent: Agent,
}

#[derive(Deserialize)]
struct Refusal {
    reason: String,
}

impl Broker {
    pub fn new(address: &Address, timeout: Duration) -> Result<Broker, String> {
        let url = address.url.trim_end_matches('/').to_owned();
        let mut config = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .user_agent(concat!("isthmus-sql/", env!("CARGO_PKG_VERSION")))
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_global(Some(timeout));
        if url.contains('@') {
            return Err(
                "the URL must not contain credentials: use --user and --password-file".into()
            );
        } else if url.starts_with("https://") {
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let roots = RootCerts::new_with_certs(&roots(address)?);
            let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(provider);
            config = config.tls_config(tls.root_certs(roots).build());
        } else if !url.starts_with("http://") {
            return Err(format!("the URL '{url}' must begin with http:// or https://"));
        } else if address.ca_file.is_some() {
            return Err(format!("--ca-file needs an https:// URL, not '{url}'"));
        }
        Ok(Broker { url, agent: config.build().into() })
    }

    pub fn post(&self, path: &str, header: (&str, &str), body: &[u8]) -> Result<Vec<u8>, Failure> {
        let unreachable = |error: ureq::Error| Failure {
            status: None,
            reason: format!("no response from {}: {error}", self.url),
        };
        let request = self.agent.post(format!("{}{path}", self.url)).header(header.0, header.1);
        let request = request.content_type("application/octet-stream");
        let mut response = request.send(body).map_err(unreachable)?;
        let body = response.body_mut().with_config().read_to_vec().map_err(unreachable)?;
        let status = response.status().as_u16();
        if status == 200 {
            return Ok(body);
        }
        let reason = serde_json::from_slice(&body).map(|Refusal { reason }| reason);
        let reason = reason.unwrap_or_else(|_| format!("{} answered with {status}", self.url));
        Err(Failure { status: Some(status), reason })
    }
}

fn roots(address: &Address) -> Result<Vec<Certificate<'static>>, String> {
    let Some(path) = &address.ca_file else {
        let system = rustls_native_certs::load_native_certs().certs;
        return Ok(system.iter().map(|der| Certificate::from_der(der).to_owned()).collect());
    };
    let pem =
        isthmus_text::read_pem(path).map_err(|e| format!("cannot read {}: {e}", path.display()))?;
    let certificates = parse_pem(&pem).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    });
    let certificates: Vec<_> = certificates.collect();
    if certificates.is_empty() {
        return Err(format!("{} has no PEM certificate", path.display()));
    }
    Ok(certificates)
}
