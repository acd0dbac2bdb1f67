//! Platform applications, their endpoints and opt-outs as the management API shows them.

use std::sync::Arc;

use isthmus_model::{SettingKey, Table, Value as Stored};
use isthmus_notify::sms::PhoneNumber;
use serde_json::{Value, json};

use super::application::{Application, ENABLED};
use super::device::{Device, TOKEN, USER_DATA};
use super::grants::Reach;
use super::outbox::queue_name;
use super::sending::credentials_problem;
use super::sms::Consent;
use super::{settings, with_prefix};
use crate::endpoint::Shared;
use crate::error::Error;
use crate::sns::actor::Actor;
use crate::sns::listing::{Item, Items};

impl Item for Application {
    fn texts(&self) -> [&str; 3] {
        [self.name(), self.platform.name(), ""]
    }

    fn text(&self, field: &str) -> Option<&str> {
        (field == "platform").then(|| self.platform.name())
    }

    fn show(&self, shared: &Shared) -> Value {
        json!({
            "platform": self.platform.name(),
            "name": self.name(),
            "arn": self.arn,
            "attributes": self.shown(),
            "waiting": 0,
            "problem": credentials_problem(shared, self),
        })
    }

    fn outbox(&self) -> Option<(&Arc<str>, String)> {
        Some((&self.key.vhost, queue_name(Some(self))))
    }
}

pub(super) fn show_endpoint(application: &Application, device: &Device) -> Value {
    let arn = application.endpoint_arn(device.id());
    json!({ "id": device.id(), "arn": arn, "attributes": device.shown() })
}

/// An endpoint as it is stored: there can be a million, and few are shown.
struct EndpointRow {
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
    fn texts(&self) -> [&str; 3] {
        [self.id(), self.attribute(TOKEN), self.attribute(USER_DATA)]
    }

    fn text(&self, field: &str) -> Option<&str> {
        match field.strip_prefix("attributes.") {
            Some(ENABLED) if self.attribute(ENABLED).is_empty() => Some("true"),
            Some(name) => Some(self.attribute(name)),
            None => (field == "id").then(|| self.id()),
        }
    }

    fn show(&self, _: &Shared) -> Value {
        let device = Device::read(&self.key, &self.table);
        device.map(|device| show_endpoint(&self.application, &device)).unwrap_or_default()
    }
}

struct OptOutRow(Arc<str>);

impl Item for OptOutRow {
    fn texts(&self) -> [&str; 3] {
        [&self.0, "", ""]
    }

    fn text(&self, field: &str) -> Option<&str> {
        (field == "phone_number").then_some(&*self.0)
    }

    fn show(&self, _: &Shared) -> Value {
        json!({ "phone_number": &*self.0 })
    }
}

pub(in crate::sns) fn add_applications(actor: &Actor<'_>, items: &mut Items) {
    let (now, rights) = (settings(actor.shared), actor.rights());
    for (key, table) in with_prefix(&now, Application::key(&actor.vhost, "")) {
        if rights.may_manage(Reach::Application(&key.name)).is_ok()
            && let Some(application) = Application::read(key, table)
        {
            items.push(Box::new(application));
        }
    }
}

pub(in crate::sns) async fn add_endpoints(
    actor: &Actor<'_>,
    path: &str,
    items: &mut Items,
) -> Result<(), Error> {
    let application = Arc::new(actor.application(path).await?);
    let now = settings(actor.shared);
    for (key, table) in with_prefix(&now, Device::key(&application, "")) {
        let (application, table) = (Arc::clone(&application), Arc::clone(table));
        items.push(Box::new(EndpointRow { application, key: key.clone(), table }));
        tokio::task::consume_budget().await;
    }
    Ok(())
}

pub(in crate::sns) async fn add_opt_outs(
    actor: &Actor<'_>,
    items: &mut Items,
) -> Result<(), Error> {
    actor.check_sms(Reach::Sms).await?;
    let (now, rights) = (settings(actor.shared), actor.rights());
    for (key, table) in with_prefix(&now, Consent::key(&actor.vhost, "+")) {
        let may_see = |number: PhoneNumber| rights.may_manage(Reach::Phone(&number)).is_ok();
        if Consent::read(table).is_opted_out && PhoneNumber::parse(&key.name).is_some_and(may_see) {
            items.push(Box::new(OptOutRow(Arc::clone(&key.name))));
        }
        tokio::task::consume_budget().await;
    }
    Ok(())
}
