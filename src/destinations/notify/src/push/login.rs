//! The credentials of a platform application, and the JWTs that are signed with them.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, RSA_PKCS1_SHA256, RsaKeyPair,
};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use isthmus_outbound::{Connector, Tls};
use serde_json::{Value, json};

use super::{Platform, Provider};

/// The audience of a service account's JWT, wherever the configuration sends it.
const GOOGLE_AUDIENCE: &str = "https://oauth2.googleapis.com/token";
const GOOGLE_SCOPE: &str = "https://www.googleapis.com/auth/firebase.messaging";

/// The attribute of a certificate's subject in which Apple puts the topic.
const USER_ID: &str = "0.9.2342.19200300.100.1.1";

/// The attributes of a platform application that authenticate it. Those that are not set are empty.
#[derive(Clone, Copy, Default)]
pub struct Credentials<'c> {
    /// `PlatformPrincipal`
    pub principal: &'c str,
    /// `PlatformCredential`
    pub credential: &'c str,
    /// `ApplePlatformTeamID`
    pub team_id: &'c str,
    /// `ApplePlatformBundleID`
    pub bundle_id: &'c str,
}

pub(super) enum Method {
    ServiceAccount { key: RsaKeyPair, key_id: Value, email: String, project: String },
    AppleToken { key: EcdsaKeyPair, key_id: String, team_id: String },
    AppleCertificate { chain: String, key: String, expires_s: i64 },
    ClientSecret { id: String, secret: String },
}

/// Parsed credentials.
pub struct Login {
    pub(super) method: Method,
    /// The default topic at APNs.
    pub(super) topic: Option<String>,
}

impl Login {
    /// # Errors
    /// What is wrong with them, without quoting them.
    pub fn parse(platform: Platform, credentials: Credentials<'_>) -> Result<Login, String> {
        let Credentials { principal, credential, team_id, bundle_id } = credentials;
        if credential.is_empty() {
            return Err("PlatformCredential is not set".into());
        }
        match platform.provider() {
            Provider::Fcm => Ok(Login { method: service_account(credential)?, topic: None }),
            _ if principal.is_empty() => Err("PlatformPrincipal is not set".into()),
            Provider::Adm => {
                let (id, secret) = (principal.to_owned(), credential.to_owned());
                Ok(Login { method: Method::ClientSecret { id, secret }, topic: None })
            }
            Provider::Apns if team_id.is_empty() && bundle_id.is_empty() => {
                certificate(principal, credential)
            }
            Provider::Apns => apple_token(platform, credentials),
        }
    }

    /// When its certificate expires, in seconds since 1970.
    pub fn certificate_expires_s(&self) -> Option<i64> {
        match self.method {
            Method::AppleCertificate { expires_s, .. } => Some(expires_s),
            _ => None,
        }
    }

    /// A JWT for Google's token endpoint, or for APNs. `None` for other methods, or if signing fails.
    pub(super) fn jwt(&self, now_s: i64) -> Option<String> {
        let encode = |part: Value| URL_SAFE_NO_PAD.encode(part.to_string());
        let (text, signature) = match &self.method {
            Method::ServiceAccount { key, key_id, email, .. } => {
                let header = json!({ "alg": "RS256", "typ": "JWT", "kid": key_id });
                let claims = json!({
                    "iss": email,
                    "scope": GOOGLE_SCOPE,
                    "aud": GOOGLE_AUDIENCE,
                    "iat": now_s,
                    "exp": now_s + 3_600,
                });
                let text = [header, claims].map(encode).join(".");
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature)
                    .ok()?;
                (text, signature)
            }
            Method::AppleToken { key, key_id, team_id } => {
                let header = json!({ "alg": "ES256", "kid": key_id });
                let text = [header, json!({ "iss": team_id, "iat": now_s })].map(encode).join(".");
                let signature = key.sign(&SystemRandom::new(), text.as_bytes()).ok()?;
                (text, signature.as_ref().to_vec())
            }
            Method::AppleCertificate { .. } | Method::ClientSecret { .. } => return None,
        };
        Some(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

/// The first block of a PEM text. Consoles and templates often lose its labels or its line breaks.
fn der(pem: &str) -> Option<Vec<u8>> {
    let mut encoded = match pem.split_once("-----BEGIN") {
        Some((_, rest)) => rest.split("-----").nth(1)?.to_owned(),
        None => pem.to_owned(),
    };
    encoded.retain(|c| !c.is_whitespace());
    STANDARD.decode(encoded).ok()
}

/// The file's `token_uri` is not read: whoever uploads it must not choose where the broker connects.
fn service_account(file: &str) -> Result<Method, String> {
    let file: Value = serde_json::from_str(file).ok().filter(Value::is_object).ok_or(
        "PlatformCredential must be the JSON key file of a service account; FCM no longer accepts \
         server keys",
    )?;
    let field = |name| file[name].as_str().ok_or_else(|| format!("the key file has no {name}"));
    let project = field("project_id")?.to_owned();
    let is_plain = project.chars().all(|c| c.is_ascii_alphanumeric() || "-.:".contains(c));
    if !is_plain || !project.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return Err("the project_id of the key file is not valid".into());
    }
    let key = der(field("private_key")?).and_then(|der| RsaKeyPair::from_pkcs8(&der).ok());
    Ok(Method::ServiceAccount {
        key: key.ok_or("the private_key of the key file is not an RSA key in PKCS #8")?,
        key_id: field("private_key_id")?.into(),
        email: field("client_email")?.to_owned(),
        project,
    })
}

fn apple_token(platform: Platform, credentials: Credentials<'_>) -> Result<Login, String> {
    let Credentials { principal, credential, team_id, bundle_id } = credentials;
    if team_id.is_empty() || bundle_id.is_empty() {
        return Err("a signing key needs ApplePlatformTeamID and ApplePlatformBundleID".into());
    }
    if principal.len() > 64 {
        return Err("PlatformPrincipal must be the ID of the signing key".into());
    }
    let key = der(credential)
        .and_then(|der| EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &der).ok())
        .ok_or("PlatformCredential must be the signing key from Apple's .p8 file")?;
    let suffix = if platform.is_voip() && !bundle_id.ends_with(".voip") { ".voip" } else { "" };
    Ok(Login {
        method: Method::AppleToken { key, key_id: principal.into(), team_id: team_id.into() },
        topic: Some(format!("{bundle_id}{suffix}")),
    })
}

fn certificate(chain: &str, key: &str) -> Result<Login, String> {
    let der = der(chain).unwrap_or_default();
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).map_err(|_| {
        "PlatformPrincipal must be a certificate in PEM; a signing key needs ApplePlatformTeamID \
         and ApplePlatformBundleID"
    })?;
    Connector::new(Tls::system())
        .with_identity(chain.as_bytes(), key.as_bytes())
        .map_err(|_| "PlatformCredential must be the certificate's private key in PEM")?;
    let mut names = parsed.subject().iter_attributes();
    let topic = names.find(|name| name.attr_type().to_id_string() == USER_ID);
    let expires_s = parsed.validity().not_after.timestamp();
    Ok(Login {
        method: Method::AppleCertificate { chain: chain.into(), key: key.into(), expires_s },
        topic: topic.and_then(|name| name.as_str().ok()).map(str::to_owned),
    })
}
