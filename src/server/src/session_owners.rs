//! Which user an MQTT client of another broker will be when it logs in here.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_auth::{Devices, Internal};
use isthmus_broker::User;

use crate::config::Config;
use crate::users::{self, Users};

pub(crate) struct SessionOwners {
    devices: Arc<Devices>,
    templates: Vec<Arc<str>>,
    anonymous: BTreeSet<Arc<str>>,
    has_anonymous_fallback: bool,
}

impl SessionOwners {
    pub(crate) fn new(config: &Config, users: &Users) -> SessionOwners {
        let templates = config.auth.certificate_templates.0.iter();
        SessionOwners {
            devices: Arc::new(users::devices(config, &users.directory)),
            templates: templates.map(|it| Arc::clone(&it.user)).collect(),
            anonymous: config.listeners.anonymous_users.values().cloned().collect(),
            has_anonymous_fallback: config.auth.anonymous_fallback,
        }
    }

    /// `name` is empty for an anonymous client.
    pub(crate) fn find(&self, name: &str) -> Result<Arc<dyn User>, String> {
        let directory = &self.devices.directory;
        if directory.load().user(name).is_some() {
            return Ok(Internal::without_login(directory, name));
        }
        // With the fallback, an unknown name may be a device's or an anonymous client's.
        let must_be_device = self.templates.len() == 1 && !self.has_anonymous_fallback;
        let device = self.templates.iter().find_map(|template| {
            let named = name.strip_prefix(&format!("{template}/"));
            self.devices.without_login(template, named.or(must_be_device.then_some(name))?)
        });
        if let Some(device) = device {
            return Ok(device);
        }
        let is_anonymous =
            name.is_empty() || self.has_anonymous_fallback && self.templates.is_empty();
        match self.anonymous.first() {
            _ if !is_anonymous => Err(format!("there is no user '{name}'; create it, or use --owner")),
            Some(user) if self.anonymous.len() == 1 => Ok(Internal::without_login(directory, user)),
            _ => Err("its client is anonymous; set one user in listeners.anonymous_users, or use --owner".into()),
        }
    }
}
