//! Platform applications, their endpoints and opt-outs as the management API shows them.

use std::sync::Arc;

use isthmus_api::field;
use isthmus_api::mobile::{PlatformApplication, PlatformEndpoint, SmsOptOut};
use isthmus_model::{SettingKey, Table, Value as Stored};
use isthmus_notify::sms::PhoneNumber;

use super::application::{Application, ENABLED};
use super::device::{Device, TOKEN, USER_DATA};
use super::grants::Reach;
use super::outbox::queue_name;
use super::sending::credentials_problem;
use super::sms::Consent;
use super::{settings, with_prefix};
use crate::common::error::Error;
use crate::common::shared::Shared;
use crate::sns::actor::Actor;
use crate::sns::listing::Item;

impl Item for Application {
    type Shown = PlatformApplication;

    fn texts(&self) -> [&str; 3] {
        [self.name(), self.platform.name(), ""]
    }

    fn text(&self, field: &str) -> Option<&str> {
        (field == field!(PlatformApplication, platform)).then(|| self.platform.name())
    }

    fn show(&self, shared: &Shared) -> PlatformApplication {
        PlatformApplication {
            platform: self.platform.name().to_owned(),
            name: self.name().to_owned(),
            arn: self.arn.clone(),
            attributes: self.shown(),
            waiting: 0,
            problem: credentials_problem(shared, self),
        }
    }

    fn outbox(&self) -> Option<(&Arc<str>, String)> {
        Some((&self.key.vhost, queue_name(Some(self))))
    }

    fn set_backlog(shown: &mut PlatformApplication, messages: u64) {
        shown.waiting = messages;
    }
}

pub(super) fn show_endpoint(application: &Application, device: &Device) -> PlatformEndpoint {
    let arn = application.endpoint_arn(device.id());
    PlatformEndpoint { id: device.id().to_owned(), arn, attributes: device.shown() }
}

/// An endpoint as it is stored: there can be a million, and few are shown.
pub(super) struct EndpointRow {
    application: Arc<Application>,
    key: SettingKey,
    table: Arc<Table>,
}

impl EndpointRow {
    fn id(&self) -> &str {
        self.key.name.rsplit('/').next().unwrap_or_default()
    }

    fn attribute(&self, name: &str) -> &str {
        let Some(Stored::Map(attributes)) = self.table.get("attributes") else { return "" };
        attributes.get(name).and_then(Stored::as_str).unwrap_or_default()
    }
}

impl Item for EndpointRow {
    type Shown = PlatformEndpoint;

    fn texts(&self) -> [&str; 3] {
        [self.id(), self.attribute(TOKEN), self.attribute(USER_DATA)]
    }

    fn text(&self, field: &str) -> Option<&str> {
        let nested = field.strip_prefix(field!(PlatformEndpoint, attributes));
        match nested.and_then(|rest| rest.strip_prefix('.')) {
            Some(ENABLED) if self.attribute(ENABLED).is_empty() => Some("true"),
            Some(name) => Some(self.attribute(name)),
            None => (field == field!(PlatformEndpoint, id)).then(|| self.id()),
        }
    }

    fn show(&self, _: &Shared) -> PlatformEndpoint {
        let device = Device::read(&self.key, &self.table);
        PlatformEndpoint {
            id: self.id().to_owned(),
            arn: self.application.endpoint_arn(self.id()),
            attributes: device.map(|device| device.shown()).unwrap_or_default(),
        }
    }
}

pub(super) struct OptOutRow(Arc<str>);

impl Item for OptOutRow {
    type Shown = SmsOptOut;

    fn texts(&self) -> [&str; 3] {
        [&self.0, "", ""]
    }

    fn text(&self, field: &str) -> Option<&str> {
        (field == field!(SmsOptOut, phone_number)).then_some(&*self.0)
    }

    fn show(&self, _: &Shared) -> SmsOptOut {
        SmsOptOut { phone_number: self.0.to_string() }
    }
}

pub(super) fn applications(actor: &Actor<'_>) -> Vec<Application> {
    let (now, rights) = (settings(actor.shared), actor.rights());
    let mut items = Vec::new();
    for (key, table) in with_prefix(&now, Application::key(&actor.vhost, "")) {
        if rights.may_manage(Reach::Application(&key.name)).is_ok()
            && let Some(application) = Application::read(key, table)
        {
            items.push(application);
        }
    }
    items
}

pub(super) async fn endpoints(actor: &Actor<'_>, path: &str) -> Result<Vec<EndpointRow>, Error> {
    let application = Arc::new(actor.application(path).await?);
    let now = settings(actor.shared);
    let mut items = Vec::new();
    for (key, table) in with_prefix(&now, Device::key(&application, "")) {
        let (application, table) = (Arc::clone(&application), Arc::clone(table));
        items.push(EndpointRow { application, key: key.clone(), table });
        tokio::task::consume_budget().await;
    }
    Ok(items)
}

pub(super) async fn opt_outs(actor: &Actor<'_>) -> Result<Vec<OptOutRow>, Error> {
    actor.check_sms(Reach::Sms).await?;
    let (now, rights) = (settings(actor.shared), actor.rights());
    let mut items = Vec::new();
    for (key, table) in with_prefix(&now, Consent::key(&actor.vhost, "+")) {
        let may_see = |number: PhoneNumber| rights.may_manage(Reach::Phone(&number)).is_ok();
        if Consent::read(table).is_opted_out && PhoneNumber::parse(&key.name).is_some_and(may_see) {
            items.push(OptOutRow(Arc::clone(&key.name)));
        }
        tokio::task::consume_budget().await;
    }
    Ok(items)
}
