//! The secrets, certificates and connections of an HTTP destination.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use hyper::header::HeaderValue;
use hyper::{Request, Response};
use isthmus_notify::Guard;
use isthmus_outbound::{Connector, Error, HttpClient, Tls, add_default_headers};
use percent_encoding::percent_decode_str;
use tokio::time::{Instant, timeout_at};

use super::request::{Secrets, escaped};
use crate::context::Context;
use crate::definition::Password;
use crate::definition::http::{Api, Part};
use crate::end::Failure;
use crate::remote::Trust;

/// Enough for a token. A longer response costs its connection.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

pub(super) struct Session {
    pub(super) connector: Connector,
    client: HttpClient,
    pub(super) secrets: Secrets,
    /// Basic authentication with the login in the URL.
    pub(super) login: Option<HeaderValue>,
    /// Empty without OAuth 2.0.
    pub(super) client_secret: String,
    /// Every form in which a response could repeat a secret.
    hidden: Vec<String>,
}

/// The credentials of Basic authentication.
pub(super) fn basic(user: &str, password: &str) -> String {
    BASE64_STANDARD.encode(format!("{user}:{password}"))
}

impl Session {
    pub(super) fn new(cx: &Context, api: &Api) -> Result<Session, Failure> {
        let (mut secrets, mut hidden) = (HashMap::new(), Vec::new());
        for written in &api.written_secrets {
            // A response may repeat a credential without the scheme before it.
            hidden.extend(written.split_whitespace().next_back().map(str::to_owned));
            hidden.push(percent_decode_str(written).decode_utf8_lossy().into_owned());
        }
        for part in api.headers.iter().filter(|it| it.is_secret).flat_map(|it| &it.value) {
            if let Part::Text(text) = part {
                let word = text.split_whitespace().next_back().unwrap_or_default();
                hidden.push(word.trim_matches(|it: char| it.is_ascii_punctuation()).to_owned());
            }
        }
        for (password, server) in api.passwords() {
            let text = cx.reveal(Some(&password), server)?.unwrap_or_default();
            hidden.extend([escaped(&text), text.clone()]);
            if let Password::Secret(name) = password {
                secrets.insert(name, text);
            }
        }
        for part in api.headers.iter().flat_map(|header| &header.value) {
            if let Part::Secret(name) = part
                && HeaderValue::from_str(&secrets[name]).is_err()
            {
                let text = format!("secret '{name}' has a character that no header can have");
                return Err(Failure::refused(text));
            }
        }
        let text_of = |password: Option<&Password>| match password {
            Some(Password::Secret(name)) => secrets[name].clone(),
            Some(Password::Written(text)) => text.clone(),
            None => String::new(),
        };
        let server = &api.url.server;
        let login = server.user.as_ref().map(|it| basic(it, &text_of(server.password.as_ref())));
        let client_secret = text_of(api.oauth.as_ref().map(|oauth| &oauth.client_secret));
        hidden.extend(login.clone());
        let client_id = api.oauth.as_ref().map(|oauth| escaped(&oauth.client_id));
        hidden.extend(client_id.map(|id| basic(&id, &escaped(&client_secret))));
        let connector = connector(cx, api)?;
        Ok(Session {
            client: HttpClient::new(connector.clone(), RESPONSE_BYTES_MAX),
            connector,
            secrets,
            login: login.and_then(|login| format!("Basic {login}").try_into().ok()),
            client_secret,
            hidden,
        })
    }

    pub(super) fn hidden(&self) -> impl Iterator<Item = &str> {
        self.hidden.iter().map(String::as_str)
    }

    /// The status decides about a request, so a body that does not arrive in time is left out.
    pub(super) async fn send(
        &self,
        mut request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Error> {
        add_default_headers(&mut request);
        let deadline = Instant::now() + timeout;
        let response = timeout_at(deadline, self.client.open(request)).await;
        let (head, body) = response.map_err(|_| Error::TimedOut(timeout))??.into_parts();
        let body = timeout_at(deadline, body.read_unless_stalled(timeout)).await;
        Ok(Response::from_parts(head, body.ok().and_then(Result::ok).unwrap_or_default()))
    }
}

fn connector(cx: &Context, api: &Api) -> Result<Connector, Error> {
    let (network, ca_file) = (&cx.shared.network, api.ca_file.as_deref().map(Path::new));
    let tls = if ca_file.is_some() { Tls::new(ca_file, None)? } else { network.tls() };
    let identity = api.identity.as_ref().map(|(chain, key)| (Path::new(chain), Path::new(key)));
    let connector = network.connector().with_tls(tls.with_identity_files(identity)?);
    Ok(if cx.trust == Trust::Policymaker { connector.with_check(only_public) } else { connector })
}

/// A bridge chooses its whole request, and internal services often trust the broker's network.
pub(super) fn only_public(host: &str, address: SocketAddr) -> Result<(), String> {
    Guard::new(Vec::new(), vec![address.port()]).check(address).map_err(|_| {
        format!(
            "{host} has a loopback, private or other internal address; only bridges of \
             administrators may send HTTP requests there"
        )
    })
}
