//! What differs when a broker runs a plan at every start, instead of once after an operator's review.

use serde_json::{Value, json};

use crate::{Item, Kind, Outcome, Plan, WiderAccess};

/// The user that RabbitMQ creates at its first start.
#[derive(Clone, PartialEq, Eq)]
pub struct DefaultUser {
    /// Its name.
    pub name: String,
    /// In plain text.
    pub password: String,
    /// Such as `administrator`.
    pub tags: Vec<String>,
    /// The configure, write and read patterns in the default virtual host.
    pub permissions: [String; 3],
    /// Whether it can log in only from the broker's machine.
    pub loopback_only: bool,
}

impl Item {
    /// Whether a broker that runs the whole plan would allow more than the source.
    pub fn widens_access(&self) -> bool {
        // That kind concerns only `migrate apply`: such a broker has the plan's settings.
        self.wider_access.is_some_and(|kind| kind != WiderAccess::ExchangeSubscriptions)
    }

    /// Whether it is manual or unsupported.
    pub fn is_open(&self) -> bool {
        self.outcome >= Outcome::Manual
    }
}

impl Kind {
    /// Whether the broker forgets the users and rules that disappear from its files.
    pub fn mirrors_files(self) -> bool {
        self != Kind::RabbitMq
    }
}

impl Plan {
    /// Adapts the plan to a broker in test mode. Call it before items are removed or reordered.
    pub fn use_test_mode(&mut self) {
        // The settings are also checked without the broker's own.
        self.set("aws.test_mode", true);
        if let Some(region) = self.for_start.region.take() {
            self.set("aws.test_region", region);
        }
        for index in std::mem::take(&mut self.for_start.advisory_in_tests) {
            self.items[index].is_advisory = true;
        }
        if let Some(index) = self.for_start.credentials_item.take() {
            let item = &mut self.items[index];
            (item.outcome, item.detail) = (Outcome::Same, "any key is accepted".to_owned());
            // Test mode has its own user for unknown keys.
            if let Some(aws) = self.settings.get_mut("aws").and_then(toml::Value::as_table_mut) {
                aws.retain(|key, _| !matches!(key, "anonymous_user" | "sqs_accepts_any_key"));
            }
            self.objects("users").clear();
            self.objects("permissions").clear();
        }
    }

    /// Makes the definitions depend only on the source, so that a start can tell whether they have
    /// changed. Takes out the default user, which must not return after its deletion.
    pub fn prepare_start(&mut self) -> Option<DefaultUser> {
        let passwords = std::mem::take(&mut self.for_start.passwords);
        for user in self.objects("users").iter_mut().filter_map(Value::as_object_mut) {
            let hash = user.get("password_hash").and_then(Value::as_str);
            // Its salt is new in every plan.
            if let Some(password) = hash.and_then(|hash| passwords.get(hash)) {
                user.retain(|field, _| !["password_hash", "hashing_algorithm"].contains(&&**field));
                user.insert("password".to_owned(), password.as_str().into());
            }
        }
        // It would remain when the source later requires logins.
        if matches!(self.kind, Some(Kind::Mosquitto | Kind::ActiveMq | Kind::Artemis)) {
            self.set("auth.guest", false);
        }
        let name = self.for_start.default_user.take()?;
        let user = self.objects("users").extract_if(.., |user| user["name"] == *name).last()?;
        let permission =
            self.objects("permissions").extract_if(.., |it| it["user"] == *name).last();
        let permission = permission.unwrap_or_default();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Some(DefaultUser {
            password: user["password"].as_str()?.to_owned(),
            tags: user["tags"].as_array().into_iter().flatten().map(text).collect(),
            permissions: ["configure", "write", "read"].map(|field| text(&permission[field])),
            loopback_only: user["loopback_only"] == true,
            name,
        })
    }

    fn objects(&mut self, section: &str) -> &mut Vec<Value> {
        let list = self.definitions.entry(section).or_insert_with(|| json!([]));
        list.as_array_mut().expect("`define` creates only lists")
    }
}
