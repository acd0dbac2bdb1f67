//! A platform endpoint: a device's token within an application.

use std::collections::BTreeSet;

use isthmus_broker::Settings;
use isthmus_model::{Creator, SettingKey, SettingKind, Table};
use isthmus_notify::push::Platform;

use super::application::{Application, ENABLED, enabled, invalid_attribute};
use crate::common::body_md5::md5_of;
use crate::common::creator;
use crate::common::error::Error;
use crate::sns::attributes::{self, Attributes};
use crate::sns::invalid;

pub(super) const TOKEN: &str = "Token";
pub(super) const USER_DATA: &str = "CustomUserData";

const USER_DATA_BYTES_MAX: usize = 2_048;

#[derive(Clone, PartialEq)]
pub(super) struct Device {
    /// Its name is `PLATFORM/NAME/ID`.
    pub(super) key: SettingKey,
    pub(super) creator: Creator,
    pub(super) attributes: Attributes,
}

impl Device {
    /// With an empty `id`, what the keys of an application's endpoints begin with.
    pub(super) fn key(application: &Application, id: &str) -> SettingKey {
        let SettingKey { vhost, name, .. } = &application.key;
        SettingKey::of_vhost(SettingKind::PlatformEndpoint, vhost, &format!("{name}/{id}"))
    }

    /// An endpoint with these attributes, among which must be the token.
    pub(super) fn new(
        of: &Application,
        id: &str,
        creator: Creator,
        attributes: &Attributes,
    ) -> Result<Device, Error> {
        let blank = Device { key: Device::key(of, id), creator, attributes: Attributes::new() };
        let device = blank.with(of.platform, attributes)?;
        if device.token().is_empty() {
            return Err(invalid("Token Reason: cannot be empty"));
        }
        Ok(device)
    }

    pub(super) fn find(settings: &Settings, application: &Application, id: &str) -> Option<Device> {
        let key = Device::key(application, id);
        Device::read(&key, settings.get(&key)?)
    }

    pub(super) fn read(key: &SettingKey, table: &Table) -> Option<Device> {
        let attributes = attributes::from_table(table, "attributes")?;
        Some(Device { key: key.clone(), creator: creator::read(table), attributes })
    }

    /// The setting that stores it.
    pub(super) fn setting(&self) -> (SettingKey, Option<Table>) {
        let creator = creator::field(self.creator);
        (
            self.key.clone(),
            Some(attributes::to_table(creator.as_slice(), &[("attributes", &self.attributes)])),
        )
    }

    pub(super) fn id(&self) -> &str {
        self.key.name.rsplit('/').next().unwrap_or_default()
    }

    pub(super) fn token(&self) -> &str {
        self.attributes.get(TOKEN).map_or("", String::as_str)
    }

    pub(super) fn is_enabled(&self) -> bool {
        !self.attributes.contains_key(ENABLED)
    }

    /// The endpoint with other attributes.
    pub(super) fn with(&self, platform: Platform, changes: &Attributes) -> Result<Device, Error> {
        let check = |name: &str, value: &str| match name {
            ENABLED => enabled(value),
            TOKEN => {
                platform.device_token(value).map_err(|why| invalid(format!("Token Reason: {why}")))
            }
            USER_DATA if value.len() <= USER_DATA_BYTES_MAX => Ok(value.to_owned()),
            USER_DATA => Err(invalid_attribute(format!(
                "Invalid value for attribute: {USER_DATA}: must be at most {USER_DATA_BYTES_MAX} \
                 bytes long in UTF-8 encoding"
            ))),
            _ => Err(invalid_attribute(format!("Invalid attribute name: {name}"))),
        };
        let attributes = attributes::changed(&self.attributes, changes, &check)?;
        Ok(Device { key: self.key.clone(), creator: self.creator, attributes })
    }

    /// What GetEndpointAttributes answers.
    pub(super) fn shown(&self) -> Attributes {
        let mut shown = self.attributes.clone();
        shown.insert(ENABLED.to_owned(), self.is_enabled().to_string());
        shown
    }

    /// A hash of its application and its token.
    fn digest(&self) -> [u8; 16] {
        let (application, _) = self.key.name.rsplit_once('/').unwrap_or_default();
        md5_of([&*self.key.vhost, application, self.token()].join("\n").as_bytes())
    }
}

/// Finds endpoints by their tokens. SetEndpointAttributes can give several the same one.
#[derive(Default)]
pub(super) struct TokenIndex {
    /// The settings that it shows.
    settings: Settings,
    entries: BTreeSet<([u8; 16], SettingKey)>,
}

impl TokenIndex {
    pub(super) fn follow(&mut self, now: Settings) {
        let entry = |settings: &Settings, key: &SettingKey| {
            let device = Device::read(key, settings.get(key)?)?;
            Some((device.digest(), device.key))
        };
        if let Some(changed) = now.changed_since(&self.settings) {
            for key in changed.into_iter().filter(|key| key.kind == SettingKind::PlatformEndpoint) {
                if let Some(old) = entry(&self.settings, key) {
                    self.entries.remove(&old);
                }
                self.entries.extend(entry(&now, key));
            }
        } else {
            let all = now.of_kind(SettingKind::PlatformEndpoint);
            self.entries = all.filter_map(|(key, _)| entry(&now, key)).collect();
        }
        self.settings = now;
    }

    /// The endpoints of all applications.
    pub(super) fn count(&self) -> usize {
        self.entries.len()
    }

    /// An endpoint of the same application with the same token.
    pub(super) fn same_as(&self, device: &Device) -> Option<Device> {
        let (digest, first) = (device.digest(), SettingKey::global(device.key.kind, ""));
        self.entries
            .range((digest, first)..)
            .take_while(|(other, _)| *other == digest)
            .filter_map(|(_, key)| Device::read(key, self.settings.get(key)?))
            .find(|other| other.key.vhost == device.key.vhost && other.token() == device.token())
    }
}
