//! Reading and changing platform applications and their endpoints.

use std::sync::Arc;

use isthmus_model::CommandError;
use isthmus_notify::push::Provider;

use super::application::{Application, CREDENTIAL, ENABLED, PRINCIPAL, invalid_attribute};
use super::device::{Device, USER_DATA};
use super::events::{self, Event};
use super::grants::{Reach, Rights};
use super::{Page, page, settings, with_prefix};
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;
use crate::sns::actor::Actor;
use crate::sns::attributes::Attributes;
use crate::sns::changes::Change;
use crate::sns::management::command_error;
use crate::sns::{invalid, new_id};

/// Platform applications of a broker.
pub(super) const APPLICATIONS_MAX: usize = 1_000;

/// Platform endpoints of a broker.
pub(super) const ENDPOINTS_MAX: usize = 1_000_000;

pub(super) fn check_room(count: usize, max: usize, what: &str) -> Result<(), Error> {
    if count < max { Ok(()) } else { Err(invalid(format!("the limit is {max} {what}"))) }
}

fn no_application() -> Error {
    Error::new(Code::NOT_FOUND, "PlatformApplication does not exist")
}

fn no_endpoint() -> Error {
    Error::new(Code::NOT_FOUND, "Endpoint does not exist")
}

/// Applications are named by their `path`, which is `PLATFORM/NAME`.
impl Actor<'_> {
    pub(super) fn rights(&self) -> Rights<'_> {
        Rights::of(&self.shared.sns().options.mobile, &**self.user, &self.vhost)
    }

    pub(super) async fn begin_change(&self) -> Change<'_> {
        Change::begin(self.shared, self.author.clone()).await
    }

    /// Checks policies and grants. Only then does the actor learn whether the application exists.
    async fn find_application(&self, path: &str) -> Result<Option<Application>, Error> {
        self.check_policies(&format!("app/{path}"), None, &[]).await?;
        self.rights().may_manage(Reach::Application(path))?;
        Ok(Application::find(&settings(self.shared), &self.vhost, path))
    }

    pub(super) async fn application(&self, path: &str) -> Result<Application, Error> {
        self.find_application(path).await?.ok_or_else(no_application)
    }

    pub(super) async fn applications(
        &self,
        token: Option<&str>,
    ) -> Result<Page<Application>, Error> {
        self.check_policies("*", None, &[]).await?;
        let (prefix, rights) = (Application::key(&self.vhost, ""), self.rights());
        page(&settings(self.shared), &prefix, token, |key, table| {
            rights.may_manage(Reach::Application(&key.name)).ok()?;
            Application::read(key, table)
        })
    }

    fn edited(&self, old: &Application, changes: &Attributes) -> Result<Application, Error> {
        let Shared { env, keys, .. } = &**self.shared;
        old.with(env, Some(&**keys), self.shared.sns().options.mobile.capture, changes)
    }

    /// Whoever changes an event topic becomes the owner, and must be able to publish to them all.
    async fn adopt(&self, old: &Application, new: &mut Application) -> Result<(), Error> {
        let has_changed = |event: &Event| old.get(event.attribute()) != new.get(event.attribute());
        if Event::ALL.iter().any(has_changed) {
            events::check_topics(self, new).await?;
            new.owner = self.subscriber().await?.text();
        }
        Ok(())
    }

    /// Returns the application's ARN. An equal application may exist.
    pub(super) async fn create_application(
        &self,
        path: &str,
        region: &str,
        attributes: &Attributes,
    ) -> Result<String, Error> {
        let mut blank =
            Application::new(&self.shared.env, &self.vhost, path, region, &self.account)?;
        blank.creator = self.creator();
        let change = self.begin_change().await;
        let existing = self.find_application(path).await?;
        let needs_principal = blank.platform.provider() != Provider::Fcm;
        match [PRINCIPAL, CREDENTIAL].map(|name| attributes.contains_key(name)) {
            [true, false] => Err(format!("{PRINCIPAL} attribute provided without {CREDENTIAL}")),
            [false, true] if needs_principal => {
                Err(format!("{CREDENTIAL} attribute provided without {PRINCIPAL}"))
            }
            _ => Ok(()),
        }
        .map_err(invalid_attribute)?;
        let mut new = self.edited(&blank, attributes)?;
        if !new.has_credentials() && !self.shared.sns().options.mobile.capture {
            return Err(invalid_attribute(format!("{CREDENTIAL} is required")));
        }
        if let Some(old) = existing {
            let keys = &*self.shared.keys;
            if old.attributes == new.attributes && old.secrets(keys) == new.secrets(keys) {
                return Ok(old.arn);
            }
            return Err(invalid(
                "Name Reason: An application with the same name but different properties already \
                 exists",
            ));
        }
        let count = settings(self.shared).of_kind(new.key.kind).count();
        check_room(count, APPLICATIONS_MAX, "platform applications")?;
        self.adopt(&blank, &mut new).await?;
        change.write(vec![new.setting()]).await?;
        Ok(new.arn)
    }

    pub(super) async fn set_application_attributes(
        &self,
        path: &str,
        attributes: &Attributes,
    ) -> Result<(), Error> {
        let change = self.begin_change().await;
        let old = self.application(path).await?;
        let mut new = self.edited(&old, attributes)?;
        self.adopt(&old, &mut new).await?;
        change.write(vec![new.setting()]).await
    }

    pub(super) async fn delete_application(&self, path: &str) -> Result<(), Error> {
        let change = self.begin_change().await;
        let application = self.application(path).await?;
        let now = settings(self.shared);
        let endpoints = with_prefix(&now, Device::key(&application, ""));
        // The application goes last: after a crash, a namesake must not inherit endpoints.
        let keys = endpoints.map(|(key, _)| key.clone()).chain([application.key.clone()]);
        change.write(keys.map(|key| (key, None)).collect()).await
    }

    pub(super) async fn device(
        &self,
        path: &str,
        id: &str,
    ) -> Result<(Application, Device), Error> {
        let application = self.find_application(path).await?.ok_or_else(no_endpoint)?;
        let device = Device::find(&settings(self.shared), &application, id);
        Ok((application, device.ok_or_else(no_endpoint)?))
    }

    pub(super) async fn devices(
        &self,
        path: &str,
        token: Option<&str>,
    ) -> Result<(Application, Page<Device>), Error> {
        let application = self.application(path).await?;
        let prefix = Device::key(&application, "");
        Ok((application, page(&settings(self.shared), &prefix, token, Device::read)?))
    }

    /// Returns the endpoint's ARN. An equal endpoint may exist; a disabled one stays disabled.
    pub(super) async fn create_device(
        &self,
        path: &str,
        attributes: &Attributes,
    ) -> Result<String, Error> {
        let change = self.begin_change().await;
        let application = self.application(path).await?;
        let new = Device::new(&application, &new_id(&self.shared.env), self.creator(), attributes)?;
        let (existing, count) = {
            let mut index = self.shared.sns().mobile.tokens.lock();
            index.follow(settings(self.shared));
            (index.same_as(&new), index.count())
        };
        if let Some(old) = existing {
            let arn = application.endpoint_arn(old.id());
            if old.attributes.get(USER_DATA) == new.attributes.get(USER_DATA)
                && (old.is_enabled() == new.is_enabled() || !attributes.contains_key(ENABLED))
            {
                return Ok(arn);
            }
            // Applications take the ARN out of this text.
            return Err(invalid(format!(
                "Token Reason: Endpoint {arn} already exists with the same Token, but different \
                 attributes."
            )));
        }
        check_room(count, ENDPOINTS_MAX, "platform endpoints")?;
        change.write(vec![new.setting()]).await?;
        events::report(self.shared, &application, new.id(), Event::Created, None).await;
        Ok(application.endpoint_arn(new.id()))
    }

    pub(super) async fn set_device_attributes(
        &self,
        path: &str,
        id: &str,
        attributes: &Attributes,
    ) -> Result<(), Error> {
        let change = self.begin_change().await;
        let (application, old) = self.device(path, id).await?;
        update(self.shared, change, &application, &old, attributes).await
    }

    pub(super) async fn delete_device(&self, path: &str, id: &str) -> Result<(), Error> {
        let change = self.begin_change().await;
        let (application, device) = self.device(path, id).await?;
        change.write(vec![(device.key, None)]).await?;
        events::report(self.shared, &application, id, Event::Deleted, None).await;
        Ok(())
    }
}

async fn update(
    shared: &Shared,
    change: Change<'_>,
    application: &Application,
    old: &Device,
    attributes: &Attributes,
) -> Result<(), Error> {
    let new = old.with(application.platform, attributes)?;
    if new != *old {
        change.write(vec![new.setting()]).await?;
        events::report(shared, application, new.id(), Event::Updated, None).await;
    }
    Ok(())
}

/// Sets an attribute by what a provider has said about the token of `device`, unless the endpoint has
/// another token by now.
pub(super) async fn apply_feedback(
    shared: &Shared,
    application: &Application,
    device: &Device,
    (name, value): (&str, &str),
) {
    let change = Change::begin(shared, None).await;
    let current = Device::find(&settings(shared), application, device.id());
    let Some(current) = current.filter(|current| current.token() == device.token()) else { return };
    let attributes = [(name.to_owned(), value.to_owned())].into();
    // The provider says it again at the next notification.
    if let Err(error) = update(shared, change, application, &current, &attributes).await {
        tracing::debug!(reason = %error.message, "updating a platform endpoint failed");
    }
}

/// Encrypts the credentials of all applications with the ring's newest key.
pub(crate) async fn renew_secrets(shared: Arc<Shared>) -> Result<(), CommandError> {
    let change = Change::begin(&shared, None).await;
    let mut renewed = Vec::new();
    for mut application in Application::all(&settings(&shared)) {
        if let Some(secrets) = application.secrets(&*shared.keys) {
            application.seal(&*shared.keys, &secrets).map_err(command_error)?;
            renewed.push(application.setting());
        }
    }
    change.write(renewed).await.map_err(command_error)
}
