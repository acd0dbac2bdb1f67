//! The management API of a running RabbitMQ or ActiveMQ.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Args;
use hyper::{Request, Response};
use isthmus_migrate::{Api, Error, Origin, Plan, activemq, rabbitmq};
use isthmus_outbound::{BlockingClient, Connector, Tls};
use serde_json::Value;

use crate::ManageError;
use crate::address::ApiUrl;
use crate::api_client::{password_from_file, password_from_terminal, trusting};

const PASSWORD_VARIABLE: &str = "ISTHMUS_SOURCE_PASSWORD";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A large broker takes minutes to export its definitions.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);

const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// What people copy along with the address of a broker.
const PAGES: [&str; 3] = ["/api/jolokia", "/api", "/admin"];

/// How to log in to the old broker.
#[derive(Debug, Args)]
pub(super) struct SourceLogin {
    /// A file containing the password for the old broker; otherwise it is read from
    /// ISTHMUS_SOURCE_PASSWORD, or prompted for
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// The CA of the old broker's certificate, in PEM; by default the system's CAs
    #[arg(long, value_name = "FILE")]
    source_ca_file: Option<PathBuf>,
}

impl SourceLogin {
    /// Plans the broker at `url`.
    pub(super) fn plan(&self, url: &ApiUrl) -> Result<Plan, ManageError> {
        let api = self.api(url)?;
        let plan = match rabbitmq::plan_running(&api) {
            Ok(None) => activemq::plan_running(&api)?,
            // ActiveMQ may refuse RabbitMQ's paths with another status than 404.
            Err(error) => Some(activemq::plan_running(&api).ok().flatten().ok_or(error)?),
            Ok(plan) => plan,
        };
        let what = "found neither RabbitMQ's management API (usually port 15672) nor ActiveMQ's \
                    Jolokia (8161); check the URL, or plan the broker's files";
        Ok(plan.ok_or_else(|| Error::new(Origin::whole(api.url()), what))?)
    }

    /// A client of the management API at `url`.
    pub(super) fn api(&self, url: &ApiUrl) -> Result<SourceApi, ManageError> {
        let base = url.base.split(['#', '?']).next().unwrap_or_default().trim_end_matches('/');
        let without_page = PAGES.iter().find_map(|page| base.strip_suffix(page));
        // The host may be called `api`.
        let base = without_page.filter(|rest| !rest.ends_with('/')).unwrap_or(base).to_owned();
        let tls = match &self.source_ca_file {
            Some(path) => trusting(path)
                .map_err(|what| ManageError::File { path: path.display().to_string(), what })?,
            None => Tls::system(),
        };
        let authorization = match &url.user {
            Some(user) => {
                let in_url = url.password.as_ref().map(|password| password.0.clone());
                let file = self.source_password_file.as_ref();
                let credentials = format!("{user}:{}", source_password(file, in_url, user, &base)?);
                Some(format!("Basic {}", STANDARD.encode(credentials)))
            }
            None => None,
        };
        let connector = Connector::new(tls).with_timeout(CONNECT_TIMEOUT);
        let client = BlockingClient::new(connector, RESPONSE_BYTES_MAX)
            .map_err(|error| Error::new(Origin::whole(&base), error.to_string()))?;
        Ok(SourceApi { client, base, authorization })
    }
}

/// The password of `user` at the old broker `server`.
pub(super) fn source_password(
    file: Option<&PathBuf>,
    in_url: Option<String>,
    user: &str,
    server: &str,
) -> Result<String, ManageError> {
    if let Some(file) = file {
        return Ok(password_from_file(file)?);
    }
    if let Some(password) = in_url.or_else(|| std::env::var(PASSWORD_VARIABLE).ok()) {
        return Ok(password);
    }
    password_from_terminal(&format!("Password for {user} at {server}")).map_err(|_| {
        ManageError::Usage(format!(
            "no password for {user} at the old broker: set {PASSWORD_VARIABLE} or \
             --source-password-file"
        ))
    })
}

pub(super) struct SourceApi {
    client: BlockingClient,
    base: String,
    authorization: Option<String>,
}

impl SourceApi {
    fn send(&self, url: &str, origin: &str) -> Result<Response<Bytes>, String> {
        let mut request = Request::get(url).header("origin", origin);
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        let request = request.body(Bytes::new()).map_err(|error| error.to_string())?;
        self.client.send(request, Some(RESPONSE_TIMEOUT)).map_err(|error| match error.to_string() {
            what if what.contains("certificate") => format!("{what} (--source-ca-file)"),
            what => format!("{what}; check the scheme, and that this is the management port"),
        })
    }
}

/// Jolokia may report the status only in the body.
fn is_forbidden(response: &Response<Bytes>) -> bool {
    response.status() == 403
        || serde_json::from_slice(response.body()).is_ok_and(|body: Value| body["status"] == 403)
}

impl Api for SourceApi {
    fn url(&self) -> &str {
        &self.base
    }

    fn get(&self, path: &str) -> Result<Option<Value>, Error> {
        let url = format!("{}{path}", self.base);
        let failed = |what: String| Error::new(Origin::whole(&url), what);
        // Jolokia refuses requests without an origin.
        let origin = self.base.split('/').take(3).collect::<Vec<_>>().join("/");
        let mut response = self.send(&url, &origin).map_err(failed)?;
        // Behind a proxy that ends TLS, Jolokia 2 refuses an origin with https.
        if let Some(host) = origin.strip_prefix("https://")
            && is_forbidden(&response)
        {
            response = self.send(&url, &format!("http://{host}")).map_err(failed)?;
        }
        let status = response.status();
        let advice = match status.as_u16() {
            200..=299 => match serde_json::from_slice(response.body()) {
                Ok(value) => return Ok(Some(value)),
                Err(_) => "the response is not JSON; check that this is the management API",
            },
            404 => return Ok(None),
            401 | 403 if self.authorization.is_none() => "name a user, as in http://USER@HOST:PORT",
            401 | 403 => "check the password, and that the user is an administrator",
            300..=399 => "redirects are not followed; use the URL that it redirects to",
            _ => "see the broker's log",
        };
        Err(failed(format!("{status}: {advice}")))
    }
}
