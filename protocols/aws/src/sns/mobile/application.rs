//! A platform application, its ARN and its attributes.

use isthmus_broker::{Environment, Settings};
use isthmus_model::{Creator, SettingKey, SettingKind, Table, Value, utc};
use isthmus_notify::push::{Credentials, Login, Platform, Provider};

use super::events::Event;
use crate::common::address::is_account;
use crate::common::creator;
use crate::common::error::{Code, Error};
use crate::common::keys::AccessKeys;
use crate::sns::attributes::{self, Attributes};
use crate::sns::topic::Arn;
use crate::sns::{invalid, new_id};

pub(super) const ENABLED: &str = "Enabled";
pub(super) const PRINCIPAL: &str = "PlatformPrincipal";
pub(super) const CREDENTIAL: &str = "PlatformCredential";
const TEAM_ID: &str = "ApplePlatformTeamID";
const BUNDLE_ID: &str = "ApplePlatformBundleID";

/// The purpose in the key ring.
const PURPOSE: &str = "sns platform credentials";

const SECRET_BYTES_MAX: usize = 16 * 1_024;

/// `PlatformPrincipal` and `PlatformCredential`.
pub(super) type Secrets = [String; 2];

/// `arn:aws:sns:REGION:ACCOUNT:app/PLATFORM/NAME`, or `…:endpoint/PLATFORM/NAME/ID`.
pub(super) struct PlatformArn {
    pub(super) account: String,
    pub(super) platform: Platform,
    /// `PLATFORM/NAME`
    pub(super) application: String,
    /// Empty for an application.
    pub(super) endpoint_id: String,
}

impl PlatformArn {
    pub(super) fn of_application(text: &str) -> Result<PlatformArn, Error> {
        PlatformArn::parse(text, "PlatformApplicationArn", "app")
    }

    pub(super) fn of_endpoint(text: &str, parameter: &str) -> Result<PlatformArn, Error> {
        PlatformArn::parse(text, parameter, "endpoint")
    }

    fn parse(text: &str, parameter: &str, kind: &str) -> Result<PlatformArn, Error> {
        let wrong = |reason: &str| invalid(format!("{parameter} Reason: {reason}"));
        let parts: Vec<&str> = text.splitn(6, ':').collect();
        let [prefix, _, service, _, account, resource] = parts[..] else {
            return Err(wrong(&format!(
                "An ARN must have at least 6 elements, not {}",
                parts.len()
            )));
        };
        let path: Vec<&str> = resource.splitn(5, '/').collect();
        if (prefix, service, path[0]) != ("arn", "sns", kind) || !is_account(account) {
            return Err(wrong(&format!("expected an ARN with {kind}/PLATFORM/NAME")));
        }
        if path.len() != 3 + usize::from(kind == "endpoint") || text.len() > 512 {
            return Err(wrong("Wrong number of slashes in relative portion of the ARN."));
        }
        Ok(PlatformArn {
            account: account.to_owned(),
            platform: platform(path[1])?,
            application: path[1..3].join("/"),
            endpoint_id: path.get(3).copied().unwrap_or_default().to_owned(),
        })
    }
}

pub(super) fn platform(name: &str) -> Result<Platform, Error> {
    Platform::from_name(name).ok_or_else(|| {
        let all = Platform::NAMES.join(", ");
        invalid(format!("Platform Reason: {name} is not supported; use one of {all}"))
    })
}

pub(super) fn invalid_attribute(reason: impl std::fmt::Display) -> Error {
    invalid(format!("Attributes Reason: {reason}"))
}

/// The attribute `Enabled`. `true` is stored as none.
pub(super) fn enabled(value: &str) -> Result<String, Error> {
    match &*value.to_ascii_lowercase() {
        "true" => Ok(String::new()),
        "false" => Ok("false".to_owned()),
        _ => Err(invalid_attribute("Invalid value for attribute: Enabled: must be true or false")),
    }
}

/// A time in seconds since 1970, in ISO 8601.
pub(super) fn date(unix_s: i64) -> String {
    format!("{:.0}Z", utc(u64::try_from(unix_s).unwrap_or(0).saturating_mul(1000)))
}

#[derive(Clone)]
pub(super) struct Application {
    /// Its name is `PLATFORM/NAME`.
    pub(super) key: SettingKey,
    pub(super) platform: Platform,
    /// Tells it from an earlier application of the same name.
    pub(super) id: String,
    pub(super) arn: String,
    pub(super) creator: Creator,
    /// Without the secrets.
    pub(super) attributes: Attributes,
    /// Whose permissions its events need: the text of a [`Subscriber`](crate::common::access::Subscriber).
    pub(super) owner: String,
    /// Changes with the credentials, but not when they are encrypted again.
    pub(super) revision: String,
    /// When its certificate expires; empty without one.
    expires: String,
    /// The [`Secrets`], encrypted by the key ring; empty after an import without them.
    sealed: Vec<u8>,
}

impl Application {
    pub(super) fn key(vhost: &str, name: &str) -> SettingKey {
        SettingKey::of_vhost(SettingKind::PlatformApplication, vhost, name)
    }

    /// An application without attributes. `path` is `PLATFORM/NAME`.
    pub(super) fn new(
        env: &Environment,
        vhost: &str,
        path: &str,
        region: &str,
        account: &str,
    ) -> Result<Application, Error> {
        let (kind, name) = path.split_once('/').unwrap_or_default();
        let is_plain =
            |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
        let wrong = |reason| Err(invalid(format!("{name} Reason: {reason}")));
        match name.len() {
            0 => return wrong("cannot be empty"),
            257.. => return wrong("must be at most 256 characters long"),
            _ if !is_plain(name) => {
                return wrong(
                    "must contain only characters 'a'-'z', 'A'-'Z', '0'-'9', '_', '-', and '.'",
                );
            }
            _ if !(1..=64).contains(&region.len()) || !is_plain(region) => {
                return Err(invalid("Region Reason: write it like eu-west-1"));
            }
            _ => {}
        }
        Ok(Application {
            key: Application::key(vhost, path),
            platform: platform(kind)?,
            id: new_id(env),
            arn: format!("arn:aws:sns:{region}:{account}:app/{path}"),
            creator: Creator::Unknown,
            attributes: Attributes::new(),
            owner: String::new(),
            revision: String::new(),
            expires: String::new(),
            sealed: Vec::new(),
        })
    }

    pub(super) fn find(settings: &Settings, vhost: &str, path: &str) -> Option<Application> {
        let key = Application::key(vhost, path);
        Application::read(&key, settings.get(&key)?)
    }

    pub(super) fn all(settings: &Settings) -> impl Iterator<Item = Application> {
        let all = settings.of_kind(SettingKind::PlatformApplication);
        all.filter_map(|(key, table)| Application::read(key, table))
    }

    pub(super) fn read(key: &SettingKey, table: &Table) -> Option<Application> {
        let text = |name| table.get(name)?.as_str().map(str::to_owned);
        let Value::Binary(sealed) = table.get("sealed")? else { return None };
        Some(Application {
            key: key.clone(),
            platform: Platform::from_name(key.name.split('/').next()?)?,
            id: text("id")?,
            arn: text("arn")?,
            creator: creator::read(table),
            attributes: attributes::from_table(table, "attributes")?,
            owner: text("owner")?,
            revision: text("revision")?,
            expires: text("expires")?,
            sealed: sealed.clone(),
        })
    }

    /// The setting that stores it.
    pub(super) fn setting(&self) -> (SettingKey, Option<Table>) {
        let mut texts = vec![
            ("id", &*self.id),
            ("arn", &self.arn),
            ("owner", &self.owner),
            ("revision", &self.revision),
            ("expires", &self.expires),
        ];
        texts.extend(creator::field(self.creator));
        let mut table = attributes::to_table(&texts, &[("attributes", &self.attributes)]);
        table.0.push(("sealed".to_owned(), Value::Binary(self.sealed.clone())));
        (self.key.clone(), Some(table))
    }

    pub(super) fn name(&self) -> &str {
        self.key.name.split_once('/').unwrap_or_default().1
    }

    pub(super) fn region(&self) -> &str {
        self.arn.split(':').nth(3).unwrap_or_default()
    }

    fn account(&self) -> &str {
        self.arn.split(':').nth(4).unwrap_or_default()
    }

    pub(super) fn endpoint_arn(&self, id: &str) -> String {
        format!("{}/{id}", self.arn.replacen(":app/", ":endpoint/", 1))
    }

    pub(super) fn get(&self, name: &str) -> &str {
        self.attributes.get(name).map_or("", String::as_str)
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.get(ENABLED).is_empty()
    }

    pub(super) fn has_credentials(&self) -> bool {
        !self.sealed.is_empty()
    }

    /// `None` if it has none, or the key ring has lost their key.
    pub(super) fn secrets(&self, keys: &dyn AccessKeys) -> Option<Secrets> {
        serde_json::from_slice(&keys.open(PURPOSE, &self.id, &self.sealed)?).ok()
    }

    /// Encrypts `secrets` with the ring's newest key.
    pub(super) fn seal(&mut self, keys: &dyn AccessKeys, secrets: &Secrets) -> Result<(), Error> {
        let sealed =
            keys.seal(PURPOSE, &self.id, serde_json::json!(secrets).to_string().as_bytes());
        let failed = || Error::new(Code::InternalFailure, "encrypting the credentials failed");
        self.sealed = sealed.ok_or_else(failed)?;
        Ok(())
    }

    pub(super) fn login(&self, [principal, credential]: &Secrets) -> Result<Login, String> {
        let (team_id, bundle_id) = (self.get(TEAM_ID), self.get(BUNDLE_ID));
        Login::parse(self.platform, Credentials { principal, credential, team_id, bundle_id })
    }

    /// The application with other attributes. A preview has no `keys`. While the broker `captures`,
    /// any credentials will do.
    pub(super) fn with(
        &self,
        env: &Environment,
        keys: Option<&dyn AccessKeys>,
        captures: bool,
        changes: &Attributes,
    ) -> Result<Application, Error> {
        let old = keys.and_then(|keys| self.secrets(keys)).unwrap_or_default();
        let (mut changes, mut secrets) = (changes.clone(), old.clone());
        for (secret, name) in secrets.iter_mut().zip([PRINCIPAL, CREDENTIAL]) {
            if let Some(given) = changes.remove(name) {
                *secret = given;
            }
            if secret.len() > SECRET_BYTES_MAX {
                return Err(invalid_attribute(format!("{name} exceeds {SECRET_BYTES_MAX} bytes")));
            }
        }
        let attributes = attributes::changed(&self.attributes, &changes, &|n, v| self.check(n, v))?;
        let mut changed = Application { attributes, ..self.clone() };
        let has_other_ids = [TEAM_ID, BUNDLE_ID].iter().any(|id| changed.get(id) != self.get(id));
        if secrets == old && (!has_other_ids || old == Secrets::default()) {
            return Ok(changed);
        }
        let expires_s = match changed.login(&secrets) {
            Ok(login) => login.certificate_expires_s(),
            Err(_) if captures => None,
            Err(why) => {
                return Err(invalid_attribute(format!("Platform credentials are invalid: {why}")));
            }
        };
        if let Some(Err(why)) = keys.filter(|_| secrets != old).map(AccessKeys::check_shared) {
            return Err(invalid_attribute(format!("Platform credentials cannot be stored: {why}")));
        }
        (changed.revision, changed.expires) =
            (new_id(env), expires_s.map(date).unwrap_or_default());
        keys.map(|keys| changed.seal(keys, &secrets)).transpose()?;
        Ok(changed)
    }

    fn check(&self, name: &str, value: &str) -> Result<String, Error> {
        let must = |holds: bool, rule: &str| match holds || value.is_empty() {
            true => Ok(value.to_owned()),
            false => Err(invalid_attribute(format!("Invalid value for attribute: {name}: {rule}"))),
        };
        match name {
            ENABLED => enabled(value),
            TEAM_ID | BUNDLE_ID => must(
                self.platform.provider() == Provider::Apns
                    && value.len() <= 255
                    && value.chars().all(|c| c.is_ascii_graphic()),
                "must be an identifier, on a platform of Apple",
            ),
            "SuccessFeedbackRoleArn" | "FailureFeedbackRoleArn" => {
                must(false, "this broker does not write delivery logs to CloudWatch")
            }
            // It has no effect without the role, as at AWS.
            "SuccessFeedbackSampleRate" => {
                must(value.parse().is_ok_and(|rate: u8| rate <= 100), "must be 0 to 100")
            }
            _ if Event::ALL.iter().any(|event| event.attribute() == name) => must(
                Arn::parse(value, name).is_ok_and(|arn| arn.account == self.account()),
                "must be the ARN of a topic in the same account",
            ),
            _ => Err(invalid_attribute(format!("Invalid attribute name: {name}"))),
        }
    }

    /// What GetPlatformApplicationAttributes answers.
    pub(super) fn shown(&self) -> Attributes {
        let mut shown = vec![(ENABLED, "true")];
        match self.platform.provider() {
            Provider::Adm => {}
            Provider::Apns if self.get(TEAM_ID).is_empty() => {
                shown.push(("AuthenticationMethod", "Certificate"));
            }
            Provider::Apns | Provider::Fcm => shown.push(("AuthenticationMethod", "Token")),
        }
        if !self.expires.is_empty() {
            // AWS documents the first name, and programs also read the second.
            let names = ["AppleCertificateExpiryDate", "AppleCertificateExpirationDate"];
            shown.extend(names.map(|name| (name, &*self.expires)));
        }
        let shown = shown.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        shown.chain(self.attributes.clone()).collect()
    }
}
