//! The sections `platform_applications`, `platform_endpoints` and `sms` of definitions.
//!
//! An export has no credentials. An import takes them among an application's attributes, and keeps
//! those of an existing application if it has none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_api::aws::PreviewedEntry;
use isthmus_broker::{Author, Environment, Settings, secrets};
use isthmus_model::{CommandError, SettingKey, SettingKind, Table};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::application::Application;
use super::changes::{APPLICATIONS_MAX, ENDPOINTS_MAX, check_room};
use super::device::Device;
use super::events::Event;
use super::sms::{self, Consent};
use super::subscriptions::relocated;
use super::{settings, with_prefix};
use crate::common::access::{Subscriber, SubscriberDefinition};
use crate::common::address::Accounts;
use crate::common::creator;
use crate::common::error::{Code, Error, Previews};
use crate::common::head::parse_uuid;
use crate::common::keys::AccessKeys;
use crate::common::shared::{Options, Shared};
use crate::sns::attributes::{self, Attributes};
use crate::sns::changes::Change;
use crate::sns::management::command_error;
use crate::sns::topic::DEFAULT_REGION;
use crate::sns::{SnsOptions, invalid};

/// The entries of the three sections.
pub type MobileSections = [Vec<Value>; 3];

/// For each section: the index of each entry that was not imported, and why.
pub type MobileErrors = [Vec<(usize, CommandError)>; 3];

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ApplicationEntry {
    vhost: String,
    platform: String,
    name: String,
    region: Option<String>,
    /// The account that it was exported from. Its event topics follow it into another.
    account: Option<String>,
    /// Whose permissions its events need.
    owner: Option<SubscriberDefinition>,
    #[serde(default)]
    attributes: Attributes,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EndpointEntry {
    vhost: String,
    platform: String,
    application: String,
    id: String,
    attributes: Attributes,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SmsEntry {
    vhost: String,
    #[serde(default)]
    attributes: Attributes,
    #[serde(default)]
    opted_out: Vec<String>,
}

pub(crate) fn export(shared: &Shared, vhost: Option<&str>) -> MobileSections {
    let (now, mut sections) = (settings(shared), MobileSections::default());
    let is_wanted = |key: &SettingKey| vhost.is_none_or(|vhost| *key.vhost == *vhost);
    for application in Application::all(&now).filter(|one| is_wanted(&one.key)) {
        sections[0].push(application_entry(shared, &application));
        let devices = with_prefix(&now, Device::key(&application, ""));
        let devices = devices.filter_map(|(key, table)| Device::read(key, table));
        sections[1].extend(devices.map(|device| endpoint_entry(&device)));
    }
    let keys = now.of_kind(SettingKind::Sms).map(|(key, _)| key).filter(|key| is_wanted(key));
    for vhost in keys.map(|key| &*key.vhost).collect::<BTreeSet<_>>() {
        sections[2].push(json!(sms_entry(&now, vhost)));
    }
    sections
}

fn application_entry(shared: &Shared, application: &Application) -> Value {
    let vhost = &*application.key.vhost;
    json!(ApplicationEntry {
        vhost: vhost.to_owned(),
        platform: application.platform.name().to_owned(),
        name: application.name().to_owned(),
        region: Some(application.region().to_owned()),
        account: Some(shared.accounts.of(vhost).into_owned()),
        owner: Subscriber::read(&application.owner).and_then(|who| who.export(shared)),
        attributes: application.attributes.clone(),
    })
}

fn endpoint_entry(device: &Device) -> Value {
    let mut path = device.key.name.split('/').map(str::to_owned);
    let [platform, application, id] = [(); 3].map(|()| path.next().unwrap_or_default());
    let (vhost, attributes) = (device.key.vhost.to_string(), device.attributes.clone());
    json!(EndpointEntry { vhost, platform, application, id, attributes })
}

fn sms_entry(settings: &Settings, vhost: &str) -> SmsEntry {
    let numbers = with_prefix(settings, Consent::key(vhost, "+"));
    let opted_out = numbers.filter(|(_, table)| Consent::read(table).is_opted_out);
    SmsEntry {
        vhost: vhost.to_owned(),
        attributes: sms::attributes_of(settings, vhost),
        opted_out: opted_out.map(|(key, _)| key.name.to_string()).collect(),
    }
}

/// What an import would make of each entry.
pub(crate) fn preview(
    shared: &Shared,
    [applications, endpoints, sms]: &MobileSections,
) -> [Previews; 3] {
    let (Shared { env, accounts, keys, .. }, now) = (shared, settings(shared));
    let mut planner =
        Planner::new(env, now.clone(), accounts, &shared.sns().options, Some(&**keys));
    planner.is_preview = true;
    let application = |entry| {
        let new = planner.application(entry).map_err(command_error)?;
        let old = Application::find(&now, &new.key.vhost, &new.key.name);
        let replaces_secret = old.is_some_and(|old| old.secrets(&**keys) != new.secrets(&**keys));
        Ok(PreviewedEntry { entry: application_entry(shared, &new), replaces_secret })
    };
    let applications = applications.iter().map(application).collect();
    let endpoint =
        |entry| Ok(endpoint_entry(&planner.endpoint(entry).map_err(command_error)?).into());
    let endpoints = endpoints.iter().map(endpoint).collect();
    let of_sms = |entry| Ok(json!(planner.sms(entry).map_err(command_error)?).into());
    [applications, endpoints, sms.iter().map(of_sms).collect()]
}

/// Imports what is valid. It never opts a number in.
pub(crate) async fn import(
    shared: Arc<Shared>,
    author: Option<Author>,
    sections: MobileSections,
) -> Result<MobileErrors, CommandError> {
    if sections.iter().all(Vec::is_empty) {
        return Ok(MobileErrors::default());
    }
    let (change, owned) = (Change::begin(&shared, author).await, Arc::clone(&shared));
    let planning = shared.broker.blocking("sns", move || {
        let Shared { env, accounts, keys, .. } = &*owned;
        Planner::new(env, settings(&owned), accounts, &owned.sns().options, Some(&**keys))
            .plan(&sections)
    });
    let (planned, errors) = planning.await.ok_or(CommandError::NotLeader)?;
    change.write(planned.into_iter().collect()).await.map(|()| errors).map_err(command_error)
}

/// What a new broker with these options would not import.
pub fn preview_mobile_definitions(
    options: Options,
    sns: &SnsOptions,
    sections: &MobileSections,
) -> MobileErrors {
    let (env, accounts) =
        (Environment::system(), Accounts::new(options.default_vhost, options.accounts));
    Planner::new(&env, Settings::default(), &accounts, sns, None).plan(sections).1
}

/// The settings that change. The order of the keys puts applications before their endpoints.
type Planned = BTreeMap<SettingKey, Option<Table>>;

/// Plans an entry, or says why it is refused.
type Reader<'p> = fn(&mut Planner<'p>, &Value) -> Option<Error>;

struct Planner<'p> {
    env: &'p Environment,
    settings: Settings,
    accounts: &'p Accounts,
    captures: bool,
    /// `None` without a broker.
    keys: Option<&'p dyn AccessKeys>,
    /// A preview assumes that roles exist.
    is_preview: bool,
    /// Those that exist, and those of the entries so far.
    applications: BTreeMap<SettingKey, Application>,
    endpoint_count: usize,
    planned: Planned,
}

impl<'p> Planner<'p> {
    fn new(
        env: &'p Environment,
        settings: Settings,
        accounts: &'p Accounts,
        options: &SnsOptions,
        keys: Option<&'p dyn AccessKeys>,
    ) -> Planner<'p> {
        let applications = Application::all(&settings).map(|one| (one.key.clone(), one)).collect();
        let endpoint_count = settings.of_kind(SettingKind::PlatformEndpoint).count();
        let (captures, planned) = (options.mobile.capture, Planned::new());
        let is_preview = keys.is_none();
        Planner {
            env,
            settings,
            accounts,
            captures,
            keys,
            is_preview,
            applications,
            endpoint_count,
            planned,
        }
    }

    fn plan(mut self, sections: &MobileSections) -> (Planned, MobileErrors) {
        let mut errors = MobileErrors::default();
        let readers: [Reader<'p>; 3] = [
            |planner, entry| planner.application(entry).err(),
            |planner, entry| planner.endpoint(entry).err(),
            |planner, entry| planner.sms(entry).err(),
        ];
        for ((entries, errors), read) in sections.iter().zip(&mut errors).zip(readers) {
            for (at, entry) in entries.iter().enumerate() {
                errors.extend(read(&mut self, entry).map(|error| (at, command_error(error))));
            }
        }
        (self.planned, errors)
    }

    fn add(&mut self, (key, table): (SettingKey, Option<Table>)) {
        self.planned.remove(&key);
        if self.settings.get(&key).map(|old| &**old) != table.as_ref() {
            self.planned.insert(key, table);
        }
    }

    fn application(&mut self, entry: &Value) -> Result<Application, Error> {
        let mut entry = ApplicationEntry::deserialize(entry).map_err(invalid)?;
        let (account, path) =
            (self.accounts.of(&entry.vhost), format!("{}/{}", entry.platform, entry.name));
        let region = entry.region.as_deref().unwrap_or(DEFAULT_REGION);
        let mut old = Application::new(self.env, &entry.vhost, &path, region, &account)?;
        match self.applications.get(&old.key) {
            Some(existing) => old = existing.clone(),
            None => check_room(self.applications.len(), APPLICATIONS_MAX, "platform applications")?,
        }
        old.creator = creator::imported(Some(old.creator));
        entry.attributes.retain(|_, value| value != secrets::MASK);
        for event in Event::ALL {
            let Some(arn) = entry.attributes.get_mut(event.attribute()) else { continue };
            if entry.owner.is_none() {
                return Err(invalid(r#"event topics need "owner": {"user": NAME}"#));
            }
            let moved = relocated(arn, entry.account.as_deref().unwrap_or_default(), &account);
            *arn = moved.unwrap_or_else(|| arn.clone());
        }
        // What the entry does not name is reset.
        for name in old.attributes.keys() {
            let default = if name == super::application::ENABLED { "true" } else { "" };
            entry.attributes.entry(name.clone()).or_insert_with(|| default.to_owned());
        }
        let mut new = old.with(self.env, self.keys, self.captures, &entry.attributes)?;
        let created_ms = |vhost: &str, name: &str| {
            let role = self.keys.and_then(|keys| keys.role(vhost, name));
            role.map(|role| role.created_ms).or(self.is_preview.then_some(0))
        };
        let owner = entry.owner.map(|owner| Subscriber::import(owner, created_ms)).transpose()?;
        new.owner = owner.map(|owner| owner.text()).unwrap_or_default();
        self.add(new.setting());
        self.applications.insert(new.key.clone(), new.clone());
        Ok(new)
    }

    fn endpoint(&mut self, entry: &Value) -> Result<Device, Error> {
        let entry = EndpointEntry::deserialize(entry).map_err(invalid)?;
        let key =
            Application::key(&entry.vhost, &format!("{}/{}", entry.platform, entry.application));
        let missing = || Error::new(Code::NOT_FOUND, "its platform application does not exist");
        let application = self.applications.get(&key).ok_or_else(missing)?;
        parse_uuid(&entry.id).ok_or_else(|| invalid("id must be a UUID in lower case"))?;
        let old = Device::find(&self.settings, application, &entry.id).map(|old| old.creator);
        let device =
            Device::new(application, &entry.id, creator::imported(old), &entry.attributes)?;
        if old.is_none() {
            check_room(self.endpoint_count, ENDPOINTS_MAX, "platform endpoints")?;
            self.endpoint_count += 1;
        }
        self.add(device.setting());
        Ok(device)
    }

    /// A mistake does not keep the other numbers from opting out.
    fn sms(&mut self, entry: &Value) -> Result<SmsEntry, Error> {
        let SmsEntry { vhost, attributes, opted_out } = SmsEntry::deserialize(entry)
            .map_err(|_| invalid("expected attributes and opted_out"))?;
        let numbers: Vec<_> = opted_out.iter().map(|text| sms::phone_number(text)).collect();
        let mut after = sms_entry(&self.settings, &vhost);
        for number in numbers.iter().flatten() {
            let setting = sms::opt_out_setting(&self.settings, &vhost, number);
            after.opted_out.extend(setting.iter().map(|(key, _)| key.name.to_string()));
            self.planned.extend(setting);
        }
        let (key, table) = sms::attributes_setting(&vhost, &Attributes::new(), &attributes)?;
        let stored = table.as_ref().and_then(|table| attributes::from_table(table, "attributes"));
        after.attributes = stored.unwrap_or_default();
        self.add((key, table));
        numbers.into_iter().try_for_each(|number| number.map(drop)).map(|()| after)
    }
}
