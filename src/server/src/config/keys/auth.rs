//! The keys of the authentication backends and of single sign-on.

use super::{Key, REQUEST_TIMEOUT, plain, ranged};
use crate::config::TimeSpan;

pub(super) fn oauth2_keys() -> Vec<Key> {
    vec![
        plain("auth.oauth2.resource_server_id", |c| &mut c.auth.oauth2.resource_server_id),
        plain("auth.oauth2.verify_aud", |c| &mut c.auth.oauth2.verify_aud),
        plain("auth.oauth2.issuer", |c| &mut c.auth.oauth2.issuer),
        plain("auth.oauth2.jwks_file", |c| &mut c.auth.oauth2.jwks_file),
        plain("auth.oauth2.jwks_url", |c| &mut c.auth.oauth2.jwks_url),
        plain("auth.oauth2.ca_file", |c| &mut c.auth.oauth2.ca_file),
        ranged("auth.oauth2.timeout", |c| &mut c.auth.oauth2.timeout, REQUEST_TIMEOUT),
        ranged(
            "auth.oauth2.refresh_interval",
            |c| &mut c.auth.oauth2.refresh_interval,
            TimeSpan::secs(1)..=TimeSpan::secs(7 * 86_400),
        ),
        ranged(
            "auth.oauth2.min_refresh_interval",
            |c| &mut c.auth.oauth2.min_refresh_interval,
            TimeSpan::secs(1)..=TimeSpan::secs(3600),
        ),
        plain("auth.oauth2.default_key", |c| &mut c.auth.oauth2.default_key),
        plain("auth.oauth2.algorithms", |c| &mut c.auth.oauth2.algorithms),
        ranged(
            "auth.oauth2.leeway",
            |c| &mut c.auth.oauth2.leeway,
            TimeSpan::secs(0)..=TimeSpan::secs(600),
        ),
        plain("auth.oauth2.preferred_username_claims", |c| {
            &mut c.auth.oauth2.preferred_username_claims
        }),
        plain("auth.oauth2.additional_scopes_key", |c| &mut c.auth.oauth2.additional_scopes_key),
        plain("auth.oauth2.resource_server_type", |c| &mut c.auth.oauth2.resource_server_type),
        plain("auth.oauth2.scope_prefix", |c| &mut c.auth.oauth2.scope_prefix),
        plain("auth.oauth2.scope_aliases", |c| &mut c.auth.oauth2.scope_aliases),
    ]
}

pub(super) fn oidc_keys() -> Vec<Key> {
    vec![
        plain("auth.oidc.issuer", |c| &mut c.auth.oidc.issuer),
        plain("auth.oidc.client_id", |c| &mut c.auth.oidc.client_id),
        plain("auth.oidc.client_secret", |c| &mut c.auth.oidc.client_secret),
        plain("auth.oidc.client_secret_file", |c| &mut c.auth.oidc.client_secret_file),
        plain("auth.oidc.scopes", |c| &mut c.auth.oidc.scopes),
        plain("auth.oidc.username_claims", |c| &mut c.auth.oidc.username_claims),
        plain("auth.oidc.groups_claims", |c| &mut c.auth.oidc.groups_claims),
        plain("auth.oidc.groups", |c| &mut c.auth.oidc.groups),
        plain("auth.oidc.userinfo", |c| &mut c.auth.oidc.userinfo),
        plain("auth.oidc.ca_file", |c| &mut c.auth.oidc.ca_file),
        plain("auth.oidc.provider_name", |c| &mut c.auth.oidc.provider_name),
        plain("auth.oidc.password_login", |c| &mut c.auth.oidc.password_login),
        plain("auth.oidc.logout_url", |c| &mut c.auth.oidc.logout_url),
        ranged("auth.oidc.timeout", |c| &mut c.auth.oidc.timeout, REQUEST_TIMEOUT),
    ]
}

pub(super) fn auth_http_keys() -> Vec<Key> {
    vec![
        plain("auth.http.http_method", |c| &mut c.auth.http.http_method),
        plain("auth.http.user_path", |c| &mut c.auth.http.user_path),
        plain("auth.http.vhost_path", |c| &mut c.auth.http.vhost_path),
        plain("auth.http.resource_path", |c| &mut c.auth.http.resource_path),
        plain("auth.http.topic_path", |c| &mut c.auth.http.topic_path),
        plain("auth.http.ca_file", |c| &mut c.auth.http.ca_file),
        plain("auth.http.certificate", |c| &mut c.auth.http.certificate),
        plain("auth.http.key", |c| &mut c.auth.http.key),
        ranged(
            "auth.http.connection_timeout",
            |c| &mut c.auth.http.connection_timeout,
            REQUEST_TIMEOUT,
        ),
        ranged("auth.http.request_timeout", |c| &mut c.auth.http.request_timeout, REQUEST_TIMEOUT),
        ranged(
            "auth.http.cache",
            |c| &mut c.auth.http.cache,
            TimeSpan::secs(0)..=TimeSpan::secs(86_400),
        ),
    ]
}

pub(super) fn ldap_keys() -> Vec<Key> {
    vec![
        plain("auth.ldap.servers", |c| &mut c.auth.ldap.servers),
        plain("auth.ldap.starttls", |c| &mut c.auth.ldap.starttls),
        plain("auth.ldap.ca_file", |c| &mut c.auth.ldap.ca_file),
        ranged("auth.ldap.timeout", |c| &mut c.auth.ldap.timeout, REQUEST_TIMEOUT),
        plain("auth.ldap.user_dn_pattern", |c| &mut c.auth.ldap.user_dn_pattern),
        plain("auth.ldap.dn_lookup_attribute", |c| &mut c.auth.ldap.dn_lookup_attribute),
        plain("auth.ldap.dn_lookup_base", |c| &mut c.auth.ldap.dn_lookup_base),
        plain("auth.ldap.dn_lookup_bind", |c| &mut c.auth.ldap.dn_lookup_bind),
        plain("auth.ldap.other_bind", |c| &mut c.auth.ldap.other_bind),
        plain("auth.ldap.account_dn", |c| &mut c.auth.ldap.account_dn),
        plain("auth.ldap.account_password", |c| &mut c.auth.ldap.account_password),
        plain("auth.ldap.group_lookup_base", |c| &mut c.auth.ldap.group_lookup_base),
        plain("auth.ldap.tag_queries", |c| &mut c.auth.ldap.tag_queries),
        plain("auth.ldap.vhost_access_query", |c| &mut c.auth.ldap.vhost_access_query),
        plain("auth.ldap.resource_access_query", |c| &mut c.auth.ldap.resource_access_query),
        plain("auth.ldap.topic_access_query", |c| &mut c.auth.ldap.topic_access_query),
        ranged(
            "auth.ldap.cache",
            |c| &mut c.auth.ldap.cache,
            TimeSpan::secs(0)..=TimeSpan::secs(86_400),
        ),
    ]
}
