//! Validates the claims of an ID token, and maps claims to a name, tags and permissions.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::{Config, LoginError};
use crate::claims::{self, Claims};
use crate::grant;

/// The tolerated clock difference for `iat` and `nbf`. Expiry has none: the session ends with it.
const CLOCK_SKEW_S: u64 = 120;

/// The longest subject that OpenID Connect allows; user names have the same limit here.
const NAME_BYTES_MAX: usize = 255;

pub(super) fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

pub(super) fn text<'c>(claims: &'c Claims, name: &str) -> Option<&'c str> {
    claims.get(name)?.as_str()
}

fn is_name(name: &&str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

/// Validates an ID token whose signature is verified (OpenID Connect Core, section 3.1.3.7), and
/// returns its subject and expiry. The token of a refresh need not have a `nonce`.
pub(super) fn validate<'c>(
    config: &Config,
    claims: &'c Claims,
    nonce: Option<&str>,
    now_s: u64,
) -> Result<(&'c str, u64), LoginError> {
    let invalid = |why: &str| LoginError::Invalid(format!("the ID token {why}"));
    let is_client = |value: &Value| value.as_str() == Some(&*config.client_id);
    let time = |name| claims::seconds(claims, name).map_err(|_| invalid("has a malformed time"));
    if text(claims, "iss") != Some(&*config.issuer) {
        return Err(invalid("is from another issuer"));
    }
    let audience = match claims.get("aud") {
        Some(Value::Array(list)) => &list[..],
        Some(one) => std::slice::from_ref(one),
        None => &[],
    };
    if !audience.iter().any(is_client) {
        return Err(invalid("is for another audience"));
    }
    if !claims.get("azp").map_or(audience.len() == 1, is_client) {
        return Err(invalid("does not name this client as its authorized party"));
    }
    if nonce.is_some() && text(claims, "nonce") != nonce {
        return Err(invalid("has the wrong nonce"));
    }
    let expires_at = time("exp")?.ok_or_else(|| invalid("has no expiry"))?;
    if expires_at <= now_s {
        return Err(invalid("has expired; check the clocks"));
    }
    let issued_at = time("iat")?.ok_or_else(|| invalid("has no issue time"))?;
    if issued_at.max(time("nbf")?.unwrap_or(0)) > now_s + CLOCK_SKEW_S {
        return Err(invalid("is not valid yet; check the clocks"));
    }
    let subject = text(claims, "sub").filter(is_name).ok_or_else(|| invalid("has no subject"))?;
    Ok((subject, expires_at))
}

/// The user name in the first configured claim that any source has.
pub(super) fn name<'c>(config: &Config, sources: &'c [Claims]) -> Option<&'c str> {
    let find = |claim: &String| sources.iter().find_map(|each| text(each, claim).filter(is_name));
    config.username_claims.iter().find_map(find)
}

/// The groups in a claim.
fn groups<'c>(claims: &'c Claims, name: &str) -> Vec<&'c str> {
    let members =
        |value: &'c Value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    claims::at_path(claims, name).into_iter().flat_map(members).filter_map(Value::as_str).collect()
}

/// The scopes that all sources grant together, without prefix and with `{claim}` filled in.
pub(super) fn scopes(config: &Config, sources: &[Claims]) -> Result<Vec<String>, LoginError> {
    let mut scopes = Vec::new();
    for source in sources {
        let groups = config.groups_claims.iter().flat_map(|claim| groups(source, claim));
        let mapped = groups.filter_map(|group| config.groups.get(group));
        scopes.extend(mapped.flat_map(|each| each.each()).map(str::to_owned));
        if let Some(rules) = &config.access_tokens {
            let granted = claims::scopes(rules, source);
            scopes.extend(granted.map_err(|error| LoginError::Invalid(error.to_string()))?);
        }
    }
    scopes.retain(|scope| grant::is_scope(scope));
    // Of two values of a claim, that of the earlier source counts.
    let merged: Claims = sources.iter().rev().flat_map(Claims::clone).collect();
    // A user must not gain a tag by choosing the value of a claim.
    for scope in scopes.iter_mut().filter(|scope| !scope.starts_with("tag:")) {
        *scope = grant::fill_in(scope, &merged);
    }
    scopes.sort_unstable();
    scopes.dedup();
    Ok(scopes)
}
