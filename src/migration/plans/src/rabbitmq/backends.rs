//! Authentication backends. One that cannot be translated completely stays off.

use super::ldap;
use super::source::Source;
use crate::conf::{Entry, Limit};
use crate::{Outcome, Plan};

/// Sets `auth.backends`; returns whether internal users may log in.
pub(super) fn plan(source: &Source, plan: &mut Plan) -> bool {
    let mut listed = source.below("auth_backends");
    if listed.is_empty() {
        return true;
    }
    listed.sort_by_key(|(name, _)| {
        (name.split('.').next().and_then(|n| n.parse::<u32>().ok()), *name)
    });
    let mut backends = Vec::new();
    for parts in listed.chunk_by(|(a, _), (b, _)| a.split('.').next() == b.split('.').next()) {
        let names: Vec<_> = parts.iter().map(|(_, entry)| name(source, entry)).collect();
        let enabled = match names[0] {
            _ if names.iter().any(|name| *name != names[0]) => {
                Err("one backend must both authenticate and authorize a user")
            }
            Some("internal") => Ok(("internal", Outcome::Same, "")),
            Some("ldap") => ldap::plan(source, plan).map(|()| {
                let more = "; as in RabbitMQ, a query that the files do not set allows everything, \
                            and is written as { constant = true }";
                ("ldap", Outcome::Changed, more)
            }),
            Some("http") => http(source, plan).map(|()| {
                let more = match source.text("auth_http.http_method") {
                    Some("post") => "",
                    _ => "; as in RabbitMQ, the method is get, which puts passwords into URLs",
                };
                ("http", Outcome::Same, more)
            }),
            Some("oauth2" | "oauth") => {
                oauth2(source, plan).map(|()| ("oauth2", Outcome::Same, ""))
            }
            _ => Err("Isthmus has only internal, ldap, http and oauth2"),
        };
        for (_, entry) in parts {
            match enabled {
                Ok((name, outcome, more)) => {
                    entry.say(outcome, format!("becomes {name} in auth.backends{more}"))
                }
                Err(why) => {
                    entry.say(Outcome::Manual, format!("the backend is not enabled: {why}"))
                }
            }
        }
        backends
            .extend(enabled.ok().map(|(name, ..)| name).filter(|name| !backends.contains(name)));
    }
    let has_internal = backends.contains(&"internal");
    // The list cannot be empty. `users` then imports no passwords.
    plan.set("auth.backends", if backends.is_empty() { vec!["internal"] } else { backends });
    has_internal
}

fn name<'a>(source: &'a Source, entry: &'a Entry) -> Option<&'a str> {
    let short = |entry: &'a Entry| Some(entry.text()?.trim_start_matches("rabbit_auth_backend_"));
    if short(entry)? != "cache" {
        return short(entry);
    }
    let cached = source.get("auth_cache.cached_backend").inspect(|entry| {
        entry.say(Outcome::Same, "takes the cache's place in auth.backends");
    });
    cached.map_or(Some("internal"), short)
}

/// Refuses a backend that has an unknown value.
pub(super) fn check_resolved(source: &Source, parent: &str) -> Result<(), &'static str> {
    let is_resolved = source
        .below(parent)
        .iter()
        .all(|(_, entry)| entry.text().is_some() || entry.is_unknown_key());
    if is_resolved { Ok(()) } else { Err("one of its settings is unresolved") }
}

/// Copies the values of keys below `parent` to settings below `section`. A name is `KEY` or `KEY=SETTING`.
pub(super) fn copy(source: &Source, parent: &str, section: &str, names: &str, plan: &mut Plan) {
    for name in names.split_whitespace() {
        let (key, setting) = name.split_once('=').unwrap_or((name, name));
        if let Some(entry) = source.get(&format!("{parent}.{key}"))
            && let Some(text) = entry.text().filter(|text| *text != "none")
        {
            entry.set(plan, &format!("{section}.{setting}"), text);
        }
    }
}

/// A timeout in milliseconds, or `infinity`.
pub(super) fn timeout(source: &Source, key: &str, setting: &'static str, plan: &mut Plan) {
    if let Some(entry) = source.get(key)
        && let Some(ms) =
            if entry.text() == Some("infinity") { Some(i64::MAX) } else { entry.number() }
    {
        entry.set_limit(plan, &Limit(setting, 100..=60_000, "ms"), ms);
    }
}

fn is_url(text: &str) -> bool {
    url::Url::parse(text).is_ok_and(|url| ["http", "https"].contains(&url.scheme()))
}

fn http(source: &Source, plan: &mut Plan) -> Result<(), &'static str> {
    check_resolved(source, "auth_http")?;
    for name in ["user", "vhost", "resource", "topic"] {
        // RabbitMQ's default. Without a URL for topics, Isthmus would allow all of them.
        let default = format!("http://localhost:8000/auth/{name}");
        let url = source.text(&format!("auth_http.{name}_path")).unwrap_or(&default);
        if !is_url(url) {
            return Err("one of its URLs is invalid");
        }
        plan.set(&format!("auth.http.{name}_path"), url);
    }
    if !matches!(source.text("auth_http.http_method"), None | Some("get" | "post")) {
        return Err("http_method must be get or post");
    }
    // RabbitMQ's default. The service may accept nothing else.
    plan.set("auth.http.http_method", "get");
    let names = "http_method user_path vhost_path resource_path topic_path ssl_options.cacertfile=ca_file \
                 ssl_options.certfile=certificate ssl_options.keyfile=key";
    copy(source, "auth_http", "auth.http", names, plan);
    timeout(source, "auth_http.request_timeout", "auth.http.request_timeout", plan);
    timeout(source, "auth_http.connection_timeout", "auth.http.connection_timeout", plan);
    Ok(())
}

fn oauth2(source: &Source, plan: &mut Plan) -> Result<(), &'static str> {
    const ALGORITHMS: &str = "RS256 RS384 RS512 PS256 PS384 PS512 ES256 ES384 EdDSA";
    check_resolved(source, "auth_oauth2")?;
    let names = "resource_server_id resource_server_type additional_scopes_key default_key issuer \
                 scope_prefix jwks_url jwks_uri=jwks_url https.cacertfile=ca_file";
    copy(source, "auth_oauth2", "auth.oauth2", names, plan);
    if let Some(entry) = source.get("auth_oauth2.verify_aud") {
        entry.set(plan, "auth.oauth2.verify_aud", entry.flag() != Some(false));
    }
    for (name, entry) in source.below("auth_oauth2.signing_keys") {
        entry.say(
            Outcome::Manual,
            format!(
                "put the key {} into auth.oauth2.jwks_file",
                name.split('.').next().unwrap_or(name)
            ),
        );
    }
    for (_, entry) in source.below("auth_oauth2.scope_aliases") {
        entry.say(Outcome::Manual, "add it to auth.oauth2.scope_aliases");
    }
    for name in ["preferred_username_claims", "algorithms"] {
        let entries = source.below(&format!("auth_oauth2.{name}"));
        let values: Vec<&str> = entries.iter().filter_map(|(_, entry)| entry.text()).collect();
        if name == "algorithms"
            && !values.iter().all(|value| ALGORITHMS.split(' ').any(|known| known == *value))
        {
            return Err("set auth.oauth2.algorithms; shared secrets need auth.oauth2.jwks_file");
        }
        entries
            .iter()
            .for_each(|(_, entry)| entry.set(plan, &format!("auth.oauth2.{name}"), values.clone()));
    }
    if !source
        .text("auth_oauth2.jwks_uri")
        .or(source.text("auth_oauth2.jwks_url"))
        .is_some_and(is_url)
    {
        return Err("set auth.oauth2.jwks_url or jwks_file, and add oauth2 to auth.backends");
    }
    source
        .text("auth_oauth2.resource_server_id")
        .map(drop)
        .ok_or("set auth.oauth2.resource_server_id")
}
