//! A client of the management API, for the commands that ask a running broker.

use std::io::{self, BufRead, BufReader, Read};
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use bytes::Bytes;
use hyper::Request;
use isthmus_api::common::ErrorResponse;
use isthmus_api::field;
use isthmus_api::previews::UnconfirmedLossResponse;
use isthmus_outbound::{BlockingBody, BlockingClient, Connector, Tls};
use isthmus_text::{Encoding, UTF_8};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

use crate::LocalCredential;
use crate::subject::{Subject, not_found};

/// The variable that can have the password.
pub const PASSWORD_VARIABLE: &str = "ISTHMUS_PASSWORD";

/// How long connecting to the broker may take. An answer has no time limit: some requests are long
/// work.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest accepted answer, in bytes: definitions may be long.
const ANSWER_BYTES_MAX: usize = 1 << 30;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// There is no password.
    #[error("no password: set {PASSWORD_VARIABLE} or give it on standard input ({0})")]
    Password(io::Error),
    /// A file with a password or a secret, of whichever option, cannot be used.
    #[error("{path}: {what}")]
    PasswordFile {
        /// Which.
        path: String,
        /// Why.
        what: String,
    },
    /// The file with the authority cannot be used.
    #[error("--ca {path}: {reason}")]
    Authority {
        /// Which.
        path: String,
        /// Why.
        reason: String,
    },
    /// The client certificate cannot be used.
    #[error("--client-cert: {0}")]
    Identity(String),
    /// The URL cannot be used.
    #[error("--url {0}: use http://HOST:PORT or https://HOST:PORT")]
    Url(String),
    /// The URL is that of a page, to which the API's paths cannot be appended.
    #[error("--url {0}: remove the query or fragment (from '?' or '#' on)")]
    PageUrl(String),
    /// The broker does not answer.
    #[error("{url}: {error}; {}", connection_advice(.error))]
    Request {
        /// The broker's URL.
        url: String,
        /// What went wrong.
        error: isthmus_outbound::Error,
    },
    /// Something other than the management API has answered.
    #[error("{0} did not respond with JSON: check that --url is the management API")]
    NotJson(String),
    /// The name of an object is empty, as from an unset shell variable.
    #[error("{0}: a name in this path must not be empty; check the command's arguments")]
    EmptyName(String),
    /// The response does not have the expected fields.
    #[error("{path}: unexpected response ({error}); use the CLI of the broker's release")]
    Unexpected {
        /// The path of the request.
        path: String,
        /// What does not match.
        error: serde_json::Error,
    },
    /// The change would lose more than the request has confirmed.
    #[error("{}", crate::table::printable(&.0.body.reason))]
    UnconfirmedLoss(Box<UnconfirmedLossResponse>),
    /// The broker refuses.
    #[error("{}{reason}", preface(.what, *.status))]
    Refused {
        /// What was asked for.
        what: String,
        /// The status of its answer.
        status: u16,
        /// What it says.
        reason: String,
    },
}

fn preface(what: &str, status: u16) -> String {
    match status {
        401 | 404 => String::new(),
        403 => format!("the {what} was denied: "),
        _ => format!("the {what} failed: "),
    }
}

pub(crate) fn connection_advice(error: &isthmus_outbound::Error) -> &'static str {
    if error.to_string().to_lowercase().contains("certificate") {
        "a private CA needs --ca or ISTHMUS_CA, and mutual TLS needs --client-cert"
    } else {
        "check that the broker is running, and --url or --context"
    }
}

impl ApiError {
    /// Adds the object and the fix, which the API's response leaves open.
    pub fn with_hint(mut self, method: &str, path: &str) -> ApiError {
        if let ApiError::Refused { what, status, reason } = &mut self {
            let (path, _query) = path.split_once('?').unwrap_or((path, ""));
            if let Some(object) = Subject::of(path) {
                *what = format!("request for {}", object.name);
            }
            match *status {
                401 => reason.push_str(
                    "; check the password, and --user, which defaults to guest. On the broker's \
                     machine, its own account and root need no login with its --config",
                ),
                403 if reason.starts_with("Not a") => reason.push_str(
                    "; an administrator can add the tag with `isthmus users update --tags`",
                ),
                403 if !reason.contains(';') => {
                    reason.push_str("; an administrator can check `isthmus permissions list`");
                }
                404 | 405 if path.ends_with('/') || path.contains("//") => {
                    *reason = ApiError::EmptyName(path.to_owned()).to_string();
                }
                404 => {
                    let specific = Some(reason.as_str()).filter(|reason| *reason != "Not Found");
                    *reason = not_found(method, path, specific);
                }
                _ => {}
            }
        }
        self
    }
}

/// A decoded response.
pub(crate) struct Reply<T> {
    pub(crate) body: T,
    /// For `--json`, which also prints fields that this release does not know.
    pub(crate) json: Value,
}

impl<T: DeserializeOwned> Reply<T> {
    pub(crate) fn decode(path: &str, json: Value) -> Result<Self, ApiError> {
        match T::deserialize(&json) {
            Ok(body) => Ok(Reply { body, json }),
            // Without the name, the path is that of the list.
            Err(_) if path.ends_with('/') => Err(ApiError::EmptyName(path.to_owned())),
            Err(error) => Err(ApiError::Unexpected { path: path.to_owned(), error }),
        }
    }
}

impl<T> Reply<T> {
    /// Pairs decoded rows with the items of their JSON array, for filtering and sorting.
    pub(crate) fn rows(rows: Vec<T>, array: &Value) -> Vec<Self> {
        let items = array.as_array().into_iter().flatten().cloned();
        rows.into_iter().zip(items).map(|(body, json)| Reply { body, json }).collect()
    }
}

impl<T> Serialize for Reply<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<T> Deref for Reply<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.body
    }
}

/// An answer that is read while it comes.
pub type Lines = io::Lines<BufReader<BlockingBody>>;

/// The PEM files for https.
#[derive(Clone, Copy, Debug, Default)]
pub struct TlsFiles<'a> {
    /// The CA of the broker's certificate.
    pub ca: Option<&'a Path>,
    /// The client certificate.
    pub certificate: Option<&'a Path>,
    /// Its private key, unless that is in the same file.
    pub key: Option<&'a Path>,
}

/// A broker's management API, and who asks.
pub struct ApiClient {
    client: BlockingClient,
    base: String,
    login: Login,
}

enum Login {
    /// The value of the `Authorization` header.
    Basic(String),
    /// The secret of the local credential.
    Local(String),
}

impl ApiClient {
    /// The API at `url`.
    ///
    /// # Errors
    /// If the URL or the file cannot be used.
    pub fn new(
        url: &str,
        files: TlsFiles<'_>,
        user: &str,
        password: &str,
    ) -> Result<ApiClient, ApiError> {
        let credentials =
            base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
        Ok(ApiClient {
            client: http_client(url, files)?,
            base: url.trim_end_matches('/').to_owned(),
            login: Login::Basic(format!("Basic {credentials}")),
        })
    }

    /// The API of the node on this machine.
    pub(crate) fn local(credential: LocalCredential) -> Result<ApiClient, ApiError> {
        let base = credential.base();
        let client = http_client(&base, TlsFiles::default())?;
        Ok(ApiClient { client, base, login: Login::Local(credential.secret) })
    }

    /// Whether requests have the local credential.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self.login, Login::Local(_))
    }

    /// Asks for `path`, which begins with a slash; `what` is said if the broker refuses. The answer
    /// is null if it has no content.
    ///
    /// # Errors
    /// If the broker does not answer, or refuses.
    pub fn ask(
        &self,
        what: &'static str,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        let body = body.map(|body| body.to_string().into_bytes());
        self.send(what, method, path, body)
    }

    /// The same with a body that is JSON already.
    ///
    /// # Errors
    /// As for [`ApiClient::ask`].
    pub fn send(
        &self,
        what: &'static str,
        method: &str,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Value, ApiError> {
        let (status, text) = self.exchange(method, path, body)?;
        let value = serde_json::from_slice::<Value>(&text);
        match value {
            _ if !(200..300).contains(&status) => {
                Err(refused(what, status, &value.unwrap_or_default()).with_hint(method, path))
            }
            // The login page of a proxy, for example, must not count as success.
            Err(_) if !text.is_empty() => Err(ApiError::NotJson(self.url(path))),
            _ => Ok(value.unwrap_or_default()),
        }
    }

    /// The lines of an answer, each as soon as it comes.
    ///
    /// # Errors
    /// As for [`ApiClient::ask`].
    pub fn lines(&self, what: &'static str, path: &str) -> Result<Lines, ApiError> {
        let answer = self.request("GET", path, None).and_then(|request| self.client.open(request));
        let answer = answer.map_err(|error| ApiError::Request { url: self.base.clone(), error })?;
        let status = answer.status().as_u16();
        let mut reader = BufReader::new(answer.into_body());
        if (200..300).contains(&status) {
            return Ok(reader.lines());
        }
        let mut text = Vec::new();
        // What cannot be read does not say why.
        reader.by_ref().take(ANSWER_BYTES_MAX as u64).read_to_end(&mut text).ok();
        let response = serde_json::from_slice(&text).unwrap_or_default();
        Err(refused(what, status, &response).with_hint("GET", path))
    }

    /// The status and the JSON of an answer, whatever it is.
    ///
    /// # Errors
    /// If the broker does not answer.
    pub fn answer(
        &self,
        method: &str,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<(u16, Value), ApiError> {
        let (status, text) = self.exchange(method, path, body)?;
        Ok((status, serde_json::from_slice(&text).unwrap_or_default()))
    }

    fn exchange(
        &self,
        method: &str,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<(u16, Bytes), ApiError> {
        let request = self.request(method, path, body);
        let answer = request.and_then(|request| self.client.send(request, None));
        let answer = answer.map_err(|error| ApiError::Request { url: self.base.clone(), error })?;
        Ok((answer.status().as_u16(), answer.into_body()))
    }

    /// The status and body of the response to a GET that has a time limit.
    pub(crate) fn get_within(&self, path: &str, limit: Duration) -> Result<(u16, Bytes), ApiError> {
        let request = self.request("GET", path, None);
        let response = request.and_then(|request| self.client.send(request, Some(limit)));
        let response =
            response.map_err(|error| ApiError::Request { url: self.base.clone(), error })?;
        Ok((response.status().as_u16(), response.into_body()))
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base)
    }

    fn request(
        &self,
        method: &str,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Request<Bytes>, isthmus_outbound::Error> {
        let (header, value) = match &self.login {
            Login::Basic(value) => ("authorization", value),
            Login::Local(secret) => (LocalCredential::HEADER, secret),
        };
        Request::builder()
            .header(header, value)
            .method(method)
            .uri(self.url(path))
            .header("content-type", "application/json")
            .body(body.unwrap_or_default().into())
            .map_err(|error| isthmus_outbound::Error::Invalid(error.to_string()))
    }
}

/// The error in a response. One from a proxy or from RabbitMQ may lack either field.
pub fn refused(what: &'static str, status: u16, response: &Value) -> ApiError {
    if let Ok(loss) = UnconfirmedLossResponse::deserialize(response) {
        return ApiError::UnconfirmedLoss(Box::new(loss));
    }
    let fields = [field!(ErrorResponse, reason), field!(ErrorResponse, error)];
    let reason = fields.into_iter().find_map(|field| response[field].as_str());
    let reason = reason.map_or_else(
        || format!("HTTP status {status}; check that --url is the management API"),
        str::to_owned,
    );
    ApiError::Refused { what: what.to_owned(), status, reason }
}

/// An HTTP client for the broker at `url`.
///
/// # Errors
/// If the URL or a file cannot be used.
pub fn http_client(url: &str, files: TlsFiles<'_>) -> Result<BlockingClient, ApiError> {
    let TlsFiles { ca, certificate, key } = files;
    let is_https = url.starts_with("https://");
    if !(url.starts_with("http://") || is_https) {
        return Err(ApiError::Url(url.to_owned()));
    }
    // The console would answer every request with its start page.
    if url.contains(['#', '?']) {
        return Err(ApiError::PageUrl(url.to_owned()));
    }
    let tls = match ca {
        Some(path) => trusting(path)
            .map_err(|reason| ApiError::Authority { path: path.display().to_string(), reason })?,
        None => Tls::system(),
    };
    let unusable = |why: &str| ApiError::Identity(why.to_owned());
    let tls = match (certificate, key) {
        (None, None) => tls,
        (None, Some(_)) => return Err(unusable("--client-key needs it")),
        (Some(_), _) if !is_https => return Err(unusable("requires an https:// --url")),
        (Some(certificate), key) => Tls::new(ca, Some((certificate, key.unwrap_or(certificate))))
            .map_err(|error| match key {
            Some(_) => unusable(&error.to_string()),
            None => unusable(&format!("{error}; a key in another file needs --client-key")),
        })?,
    };
    BlockingClient::new(Connector::new(tls).with_timeout(CONNECT_TIMEOUT), ANSWER_BYTES_MAX)
        .map_err(|error| ApiError::Request { url: url.to_owned(), error })
}

/// TLS settings that trust the CAs in a PEM file, or why it cannot be used.
pub fn trusting(ca_file: &Path) -> Result<Tls, String> {
    let pem = isthmus_text::read_pem(ca_file).map_err(|error| error.to_string())?;
    Tls::from_ca_pem(&pem).ok_or_else(|| "the file contains no certificate".to_owned())
}

/// A segment of a path: everything that has a meaning in URLs is encoded.
pub fn segment(text: &str) -> String {
    isthmus_contract::url_encoded(text)
}

/// The password in the environment or on standard input. It is never an argument, since every user
/// of the machine can read those.
///
/// # Errors
/// If there is none.
pub fn password_from_input() -> Result<String, ApiError> {
    if let Ok(password) = std::env::var(PASSWORD_VARIABLE) {
        return Ok(password);
    }
    password_from_stdin().map_err(ApiError::Password)
}

/// The first line of standard input.
pub(crate) fn password_from_stdin() -> io::Result<String> {
    let (mut input, mut bytes) = (io::stdin().lock(), Vec::new());
    // A script may leave its pipe open, so this does not wait for the end.
    input.read_until(b'\n', &mut bytes)?;
    // In UTF-16, that byte is only half of a character.
    if Encoding::for_bom(&bytes).is_some_and(|(encoding, _)| encoding != UTF_8) {
        input.read_to_end(&mut bytes)?;
    }
    let text = isthmus_text::decode(&bytes)?;
    let line = text.lines().next().ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(line.trim_end_matches('\r').to_owned())
}

/// The first line of a file that only its owner and group can read. Kubernetes mounts secrets
/// with mode 0440.
///
/// # Errors
/// If it cannot be read, or others can.
pub fn password_from_file(path: &PathBuf) -> Result<String, ApiError> {
    let failed = |what: String| ApiError::PasswordFile { path: path.display().to_string(), what };
    let metadata = std::fs::metadata(path).map_err(|error| failed(error.to_string()))?;
    if metadata.permissions().mode() & 0o027 != 0 {
        return Err(failed(
            "other users can read or change the file; run chmod 600 on it".to_owned(),
        ));
    }
    let text = isthmus_text::read_secret(path).map_err(|error| failed(error.to_string()))?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// Asks for a password at the terminal, without showing it. An interrupt ends the process, as it
/// does elsewhere.
///
/// # Errors
/// If there is no terminal, or it does not send UTF-8.
pub fn password_from_terminal(prompt: &str) -> io::Result<String> {
    let password = rpassword::prompt_password(format!("{prompt}: "))?;
    if password.contains(char::REPLACEMENT_CHARACTER) {
        return Err(io::Error::other("the terminal does not send UTF-8"));
    }
    Ok(password)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_keep_unknown_fields() {
        let sent = serde_json::json!([{ "error": "a", "reason": "b", "added_later": 1 }]);
        let list = Reply::<Vec<ErrorResponse>>::decode("/", sent.clone()).expect("a list");
        assert_eq!(serde_json::json!(Reply::rows(list.body, &list.json)), sent);
    }

    #[test]
    fn segments_are_encoded() {
        assert_eq!(segment("/"), "%2F");
        assert_eq!(segment("a b?é~"), "a%20b%3F%C3%A9~");
    }

    #[test]
    fn urls_of_console_pages_are_refused() {
        for url in ["http://127.0.0.1:15672/#/queues", "http://127.0.0.1:15672/?a=b"] {
            assert!(
                matches!(http_client(url, TlsFiles::default()), Err(ApiError::PageUrl(_))),
                "{url}"
            );
        }
        assert!(http_client("http://127.0.0.1:15672/broker/", TlsFiles::default()).is_ok());
    }

    #[test]
    fn password_files_must_be_private() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "secret\nmore\n").expect("written");
        let path = file.path().to_owned();
        let mode = |mode| std::fs::set_permissions(&path, PermissionsExt::from_mode(mode));
        mode(0o644).expect("set");
        let refused = password_from_file(&path).expect_err("others may read it");
        assert!(refused.to_string().contains("chmod 600"), "{refused}");
        for private in [0o600, 0o440] {
            mode(private).expect("set");
            assert_eq!(password_from_file(&path).expect("read"), "secret");
        }
    }
}
