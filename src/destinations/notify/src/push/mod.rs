//! Mobile push through FCM, APNs and ADM, at the addresses that the operator has configured.
//!
//! A [`Push`] is a message in its provider's form. A [`Sender`] delivers those of one platform
//! application, with the [`Login`] that is parsed from its [`Credentials`].

mod adm;
mod apns;
mod fcm;
mod login;
mod message;
mod sender;

pub use login::{Credentials, Login};
pub use message::{Content, Lifetime, Push};
pub use sender::{PushProviders, PushUrls, Sender};

/// A push service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Provider {
    /// Firebase Cloud Messaging
    Fcm,
    /// Apple Push Notification service
    Apns,
    /// Amazon Device Messaging
    Adm,
}

impl Provider {
    /// Its name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Provider::Fcm => "fcm",
            Provider::Apns => "apns",
            Provider::Adm => "adm",
        }
    }

    /// The inverse of [`Provider::name`].
    pub fn from_name(name: &str) -> Option<Provider> {
        [Provider::Fcm, Provider::Apns, Provider::Adm].into_iter().find(|one| one.name() == name)
    }
}

/// The `Platform` of a platform application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Platform(&'static str);

impl Platform {
    /// The supported platforms.
    pub const NAMES: [&'static str; 8] = [
        "ADM",
        "APNS",
        "APNS_SANDBOX",
        "APNS_VOIP",
        "APNS_VOIP_SANDBOX",
        "GCM",
        "MACOS",
        "MACOS_SANDBOX",
    ];

    /// The platform with this name.
    pub fn from_name(name: &str) -> Option<Platform> {
        Platform::NAMES.into_iter().find(|known| *known == name).map(Platform)
    }

    /// Its name in SNS.
    pub fn name(self) -> &'static str {
        self.0
    }

    /// Who delivers for it.
    pub fn provider(self) -> Provider {
        match self.0 {
            "ADM" => Provider::Adm,
            "GCM" => Provider::Fcm,
            _ => Provider::Apns,
        }
    }

    /// Its names in message structures and in message attributes, the preferred one first.
    pub fn keys(self) -> impl Iterator<Item = &'static str> {
        [self.0].into_iter().chain((self.provider() == Provider::Fcm).then_some("FCM"))
    }

    fn is_sandbox(self) -> bool {
        self.0.ends_with("_SANDBOX")
    }

    fn is_voip(self) -> bool {
        self.0.contains("_VOIP")
    }

    /// A device token as it is stored. Those of APNs and ADM become part of a path.
    ///
    /// # Errors
    /// Why it cannot be one of this platform's.
    pub fn device_token(self, token: &str) -> Result<String, &'static str> {
        match self.provider() {
            _ if token.is_empty() => Err("cannot be empty"),
            Provider::Apns
                if token.len() <= 400 && token.chars().all(|c| c.is_ascii_hexdigit()) =>
            {
                Ok(token.to_ascii_lowercase())
            }
            Provider::Apns => {
                Err("iOS device tokens must be no more than 400 hexadecimal characters")
            }
            _ if token.len() > 4_096 || !token.chars().all(|c| c.is_ascii_graphic()) => {
                Err("must be up to 4096 visible ASCII characters")
            }
            Provider::Adm if token == "." || token.contains("..") => {
                Err("is not a registration ID of ADM")
            }
            Provider::Fcm | Provider::Adm => Ok(token.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_token_cannot_choose_another_path() {
        assert_eq!(Platform("MACOS").device_token("AB01"), Ok("ab01".to_owned()));
        for token in ["", "ab/cd", "..", "ab?c"] {
            assert!(Platform("APNS").device_token(token).is_err(), "{token}");
        }
        for token in [".", "..", "a/../b", "a b"] {
            assert!(Platform("ADM").device_token(token).is_err(), "{token}");
        }
        assert_eq!(crate::form::encoded("a.b/c?d#e%").to_string(), "a.b%2Fc%3Fd%23e%25");
    }
}
