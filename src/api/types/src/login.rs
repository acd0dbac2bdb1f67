//! Logging in to the console, and login statistics.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Serialize, JsonSchema)]
pub struct LoginMethods {
    pub oauth_enabled: bool,
    #[serde(flatten)]
    pub oidc: Option<OidcSettings>,
}

#[derive(Serialize, JsonSchema)]
pub struct OidcSettings {
    pub provider_name: String,
    /// Whether the console also accepts passwords.
    pub password_login: bool,
    pub logout_url: Option<String>,
}

/// Also accepted as a form, as RabbitMQ's clients send it.
#[derive(Deserialize, JsonSchema)]
#[schemars(example = json!({ "username": "guest", "password": "guest" }))]
pub struct Login {
    pub username: String,
    #[schemars(extend("format" = "password"))]
    pub password: String,
}

#[derive(Serialize, JsonSchema)]
pub struct LoggedInUser {
    pub name: String,
    pub tags: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(example = json!({ "redirect_uri": "https://mq.example.com/" }))]
pub struct OidcLogin {
    /// The console's URL, as registered at the provider.
    pub redirect_uri: String,
    /// Whether the provider must ask for credentials again.
    #[serde(default)]
    pub reauthenticate: bool,
}

#[derive(Serialize, JsonSchema)]
pub struct OidcRedirect {
    /// The provider's login page.
    pub url: String,
}

/// The query parameters with which the provider redirected to the console.
#[derive(JsonSchema)]
#[schemars(example = json!({ "state": "STATE", "code": "CODE" }))]
pub struct OidcCallback {
    pub state: String,
    pub code: Option<String>,
    pub iss: Option<String>,
    pub error: Option<String>,
    pub error_description: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct OidcSession {
    pub name: String,
    pub tags: Vec<String>,
    /// In seconds.
    pub expires_in: u64,
    pub can_refresh: bool,
}

#[derive(Serialize, JsonSchema)]
pub struct LoginAttempts {
    pub protocol: &'static str,
    pub auth_attempts: u64,
    pub auth_attempts_failed: u64,
    pub auth_attempts_succeeded: u64,
}

#[derive(Serialize, JsonSchema)]
pub struct LoginAttemptsBySource {
    #[serde(flatten)]
    pub attempts: LoginAttempts,
    pub remote_address: String,
    pub username: String,
    /// In milliseconds since 1970.
    pub last_failed: Option<u64>,
}
