//! IAM Identity Center, with the token that `aws sso login` has cached.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use hyper::Request;
use hyper::header::CONTENT_TYPE;
use reqsign_aws_core::Credential;
use reqsign_core::hash::hex_sha1;
use reqsign_core::time::Timestamp;
use serde_json::{Map, Value, json};

use super::{Files, Result, Search, Section, encoded, refusal, timestamp};
use crate::aws::files::expand_home;
use crate::aws::hashes::Hashes;

/// A token is refreshed this long before it expires.
const REFRESH_S: i64 = 15 * 60;

const LOG_IN: &str = "run `aws sso login` as the broker's user";

/// The cache file's content.
type Token = Map<String, Value>;

impl Search<'_> {
    pub(super) async fn sso(&self, files: &Files, profile: &Section) -> Result<Credential> {
        let name = profile.get("sso_session");
        let session = name.map(|name| {
            let session = files.section("sso-session", name);
            session.ok_or_else(|| format!("[sso-session {name}] does not exist"))
        });
        let session = session.transpose()?;
        let get = |key: &str| match (profile.get(key), session.and_then(|keys| keys.get(key))) {
            (Some(one), Some(other)) if one != other => {
                Err(format!("{key} differs from that of its sso-session"))
            }
            (one, other) => one.or(other).ok_or_else(|| format!("SSO needs {key}")),
        };
        let (start_url, region) = (get("sso_start_url")?, get("sso_region")?);
        let query =
            [("role_name", &**get("sso_role_name")?), ("account_id", get("sso_account_id")?)];
        let token = self.access_token(name.unwrap_or(start_url), name.is_some(), region).await?;
        let head = Request::get(format!("/federation/credentials?{}", encoded(&query)))
            .header("x-amz-sso_bearer_token", &token);
        let failed = |why: String| format!("SSO's GetRoleCredentials failed: {why}");
        let response =
            self.call(("sso", region), None, head, String::new()).await.map_err(failed)?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if !response.status().is_success() {
            let message = body["message"].as_str().unwrap_or_default();
            let why = refusal(response.status(), message, Some(&token));
            return Err(failed(if response.status() == 401 {
                format!("{why}; {LOG_IN}")
            } else {
                why
            }));
        }
        issued(&body["roleCredentials"]).ok_or_else(|| failed("the response is incomplete".into()))
    }

    /// Only the tokens of an `sso-session` can be refreshed.
    async fn access_token(
        &self,
        cache_key: &str,
        is_session: bool,
        region: &str,
    ) -> Result<String> {
        let hash = hex_sha1(&Hashes, cache_key.as_bytes()).map_err(|error| error.to_string())?;
        let path = expand_home(self.network, &format!("~/.aws/sso/cache/{hash}.json"));
        let unusable = |why: &dyn std::fmt::Display| {
            format!("cannot use the SSO token {}: {why}; {LOG_IN}", path.display())
        };
        let json = std::fs::read(&path).map_err(|error| unusable(&error))?;
        let mut token: Token =
            serde_json::from_slice(&json).map_err(|_| unusable(&"it is damaged"))?;
        let mut why = "it has expired".to_owned();
        if is_session && seconds_left(&token, "expiresAt") < REFRESH_S {
            match self.refresh(&mut token, region).await {
                // With a read-only cache, the token is refreshed again at the next renewal.
                Ok(()) => drop(save(&path, &token)),
                Err(failure) => why = format!("{why}, and refreshing it failed: {failure}"),
            }
        }
        let text = token.get("accessToken").and_then(Value::as_str);
        let text = text.filter(|_| seconds_left(&token, "expiresAt") > 0);
        text.map(str::to_owned).ok_or_else(|| unusable(&why))
    }

    async fn refresh(&self, token: &mut Token, region: &str) -> Result<()> {
        if seconds_left(token, "registrationExpiresAt") <= 0 {
            return Err("the client's registration has expired".to_owned());
        }
        let mut request = json!({ "grantType": "refresh_token" });
        for key in ["clientId", "clientSecret", "refreshToken"] {
            request[key] = token.get(key).ok_or_else(|| format!("it has no {key}"))?.clone();
        }
        let head = Request::post("/token").header(CONTENT_TYPE, "application/json");
        let response = self.call(("sso-oidc", region), None, head, request.to_string()).await?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let Some(lasts_s) = body["expiresIn"].as_u64().filter(|_| body["accessToken"].is_string())
        else {
            return Err(refusal(
                response.status(),
                body["error"].as_str().unwrap_or_default(),
                None,
            ));
        };
        let end = Timestamp::now().saturating_add(Duration::from_secs(lasts_s));
        token.insert("expiresAt".to_owned(), end.format_rfc3339_zulu().into());
        for key in ["accessToken", "refreshToken"] {
            token.extend(body[key].as_str().map(|new| (key.to_owned(), new.into())));
        }
        Ok(())
    }
}

fn issued(role: &Value) -> Option<Credential> {
    let text = |key: &str| role[key].as_str().map(str::to_owned);
    Some(Credential {
        access_key_id: text("accessKeyId")?,
        secret_access_key: text("secretAccessKey")?,
        session_token: Some(text("sessionToken")?),
        expires_in: Some(Timestamp::from_millisecond(role["expiration"].as_i64()?).ok()?),
    })
}

fn seconds_left(token: &Token, key: &str) -> i64 {
    let end = token.get(key).and_then(Value::as_str).and_then(|text| timestamp(text).ok());
    end.map_or(0, |end| end.as_second() - Timestamp::now().as_second())
}

/// Replaces the file in one step, because other bridges and AWS's tools read it.
fn save(path: &Path, token: &Token) -> io::Result<()> {
    let unique = format!("{}-{}.tmp", std::process::id(), Timestamp::now().subsec_nanosecond());
    let temporary = path.with_extension(unique);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let saved = file.write_all(&serde_json::to_vec(token)?);
    let saved = saved.and_then(|()| std::fs::rename(&temporary, path));
    saved.inspect_err(|_| drop(std::fs::remove_file(&temporary)))
}
