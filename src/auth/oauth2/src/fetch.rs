//! Fetches keys and metadata over HTTP and HTTPS.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{ACCEPT, LOCATION};
use hyper::{HeaderMap, Request};
use isthmus_outbound::{Error, HttpClient, Network, Tls, add_default_headers, within};
use url::Url;

use crate::error::KeysError;

/// The largest response: more than any provider publishes, and small enough for memory.
const MAX_BYTES: usize = 1 << 20;

const MAX_REDIRECTS: usize = 3;

/// Fetches one URL repeatedly.
pub(crate) struct Fetcher {
    client: HttpClient,
    url: String,
    timeout: Duration,
}

impl Fetcher {
    /// Fetches `url`, trusting the CAs in `ca_file` or, without it, those of `network`.
    pub(crate) fn new(
        url: &str,
        network: &Network,
        ca_file: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, KeysError> {
        let tls = ca_file.map_or_else(|| Ok(network.tls()), trusting)?;
        let connector = network.configured_connector().with_tls(tls).with_timeout(timeout);
        let client = HttpClient::new(connector, MAX_BYTES);
        Ok(Self { client, url: url.to_owned(), timeout })
    }

    /// The address.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// The client, for other requests to the same provider.
    pub(crate) fn client(&self) -> &HttpClient {
        &self.client
    }

    /// Fetches the content.
    pub(crate) async fn content(&self) -> Result<Bytes, Error> {
        within(self.timeout, self.follow_redirects()).await
    }

    /// Fetches the content, which are keys.
    pub(crate) async fn fetch(&self) -> Result<Bytes, KeysError> {
        let fetched = self.content().await;
        fetched
            .map_err(|error| KeysError::Fetch { url: self.url.clone(), reason: error.to_string() })
    }

    async fn follow_redirects(&self) -> Result<Bytes, Error> {
        let mut url = self.url.clone();
        for _ in 0..=MAX_REDIRECTS {
            let request = Request::get(&url).header(ACCEPT, "application/json").body(Bytes::new());
            let mut request = request.map_err(|error| Error::Invalid(error.to_string()))?;
            add_default_headers(&mut request);
            let (head, body) = self.client.open(request).await?.into_parts();
            match head.status.as_u16() {
                200..300 => return body.read_all().await,
                300..400 => url = self.redirect_target(&url, &head.headers)?,
                status => return Err(Error::Invalid(format!("http status: {status}"))),
            }
        }
        Err(Error::Invalid("too many redirects".to_owned()))
    }

    fn redirect_target(&self, from: &str, headers: &HeaderMap) -> Result<String, Error> {
        let location = headers.get(LOCATION).and_then(|location| location.to_str().ok());
        let target = location.and_then(|location| Url::parse(from).ok()?.join(location).ok());
        let target =
            target.ok_or_else(|| Error::Invalid("a redirect has no valid location".into()))?;
        // A redirect must not lead from protected to unprotected keys.
        if self.url.starts_with("https://") && target.scheme() != "https" {
            return Err(Error::Invalid("refused a redirect from HTTPS to another scheme".into()));
        }
        Ok(target.into())
    }
}

fn trusting(ca_file: &Path) -> Result<Tls, KeysError> {
    let pem = isthmus_text::read_pem(ca_file);
    let pem = pem.map_err(|source| KeysError::File { path: ca_file.to_owned(), source })?;
    Tls::from_ca_pem(&pem).ok_or_else(|| KeysError::NoCertificate(ca_file.to_owned()))
}

#[cfg(test)]
mod tests {

    use hyper::Response;
    use hyper_util::rt::TokioIo;
    use tokio::net::TcpListener;

    use super::*;

    fn fetcher(url: &str) -> Fetcher {
        Fetcher::new(url, &Network::default(), None, Duration::from_secs(30))
            .expect("no file is read")
    }

    /// `/N` redirects to `/N-1`, and `/0` has the content.
    async fn count_down<B>(request: Request<B>) -> Result<Response<String>, !> {
        let response = match request.uri().path()[1..].parse::<u32>().expect("a number") {
            0 => Response::builder(),
            left => Response::builder().status(302).header(LOCATION, left - 1),
        };
        Ok(response.body(request.uri().to_string()).expect("a valid response"))
    }

    #[tokio::test]
    async fn follows_three_redirects() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let service = hyper::service::service_fn(count_down);
                let server = hyper::server::conn::http1::Builder::new();
                tokio::spawn(server.serve_connection(TokioIo::new(socket), service));
            }
        });
        assert_eq!(fetcher(&format!("http://{address}/3")).fetch().await.expect("fetched"), "/0");
        let error = fetcher(&format!("http://{address}/4")).fetch().await.expect_err("one more");
        assert!(error.to_string().ends_with("too many redirects"), "{error}");
    }

    #[test]
    fn redirects_do_not_leave_https() {
        let from = "https://localhost/keys";
        let redirect = |to: &str| {
            let headers = HeaderMap::from_iter([(LOCATION, to.parse().expect("a valid value"))]);
            fetcher(from).redirect_target(from, &headers).ok()
        };
        assert_eq!(redirect("/other").as_deref(), Some("https://localhost/other"));
        assert_eq!(redirect("http://localhost/keys"), None);
    }
}
