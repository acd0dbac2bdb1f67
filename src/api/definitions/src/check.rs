//! Checks a document of definitions and turns it into changes for the broker.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::mem;
use std::sync::Arc;

use isthmus_api::users::PutUser;
use isthmus_auth::{Directory, Hashing, Limits, Permission, TopicFilters, TopicPermission, iam};
use isthmus_broker::secrets;
use isthmus_contract::ManageOp;
use isthmus_model::{
    CommandError, SettingKey, SettingKind, Table, TopologyChange, json as convert,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::left_out::{ADD_SECRETS, CORRECT, refused};
use crate::objects::queue::{self, QueueBody};
use crate::objects::{binding, exchange, parameter, permission, policy, query, user, vhost};
use crate::ownership::RESERVED_ACTION;
use crate::plan::{Change, Job, Link, Plan, Stage};
use crate::{AwsSections, Document, LeftOut, LeftOutCode, Notice, RESERVED_PREFIX, unsupported};

/// Sections that do not belong to a virtual host.
const OF_BROKER: [&str; 7] = [
    "vhosts",
    "users",
    "permissions",
    "topic_permissions",
    "global_parameters",
    "iam_users",
    "iam_roles",
];

/// What a document is checked against.
pub(crate) struct Existing {
    pub(crate) vhosts: HashSet<Arc<str>>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) topic_permissions: BTreeMap<SettingKey, Arc<Table>>,
    pub(crate) vhost_properties: BTreeMap<SettingKey, Arc<Table>>,
    /// With their secrets.
    pub(crate) parameters: BTreeMap<SettingKey, Arc<Table>>,
    pub(crate) hashing: Hashing,
    /// Names that new users cannot have, with the reasons.
    pub(crate) reserved_users: HashMap<String, String>,
    /// Why no user can have a team yet.
    pub(crate) team_refusal: Option<CommandError>,
    /// Whether bridges and upstreams without an owner are started.
    pub(crate) starts_links: bool,
    /// For new virtual hosts.
    pub(crate) default_queue_type: Option<Arc<str>>,
}

/// The plan for a document of a whole broker, or for one virtual host if `vhost` is given. Blocks for
/// as long as it takes to compile patterns and to hash passwords.
pub(crate) fn check(document: Document, vhost: Option<&str>, existing: Existing) -> Plan {
    let reviewed = reviewed_queries(&document, vhost, &existing);
    let Document(mut document, mut conversions) = document;
    conversions.retain(|notice| !reviewed.contains(&notice.object));
    // In exports of one virtual host the objects do not name it. Since 4.0 the document does.
    let original = document.get("original_vhost_name").and_then(Value::as_str);
    let default_vhost = vhost.or(original).map(str::to_owned);
    let mut own = None;
    if let Some(name) = &default_vhost {
        let entry = json!({ "name": name, "metadata": document.remove("metadata") });
        let vhosts = document.entry("vhosts").or_insert_with(|| json!([]));
        match vhosts {
            _ if vhost.is_some() => own = Some(entry),
            Value::Array(vhosts) => vhosts.push(entry),
            _ => {}
        }
    }
    let checker = Checker {
        existing,
        default_vhost,
        is_one_vhost: vhost.is_some(),
        users: HashSet::new(),
        further: Vec::new(),
        properties: Vec::new(),
        links: Vec::new(),
        aws: AwsSections::default(),
        left_out: Vec::new(),
    };
    Plan { conversions, ..checker.check(document, own) }
}

/// The converted queries that the import does not pause again, as their notices name them.
fn reviewed_queries(
    document: &Document,
    target_vhost: Option<&str>,
    existing: &Existing,
) -> HashSet<String> {
    let original = document.0.get("original_vhost_name").and_then(Value::as_str);
    let reviewed = |entry: &Value| {
        let name = entry["name"].as_str().filter(|_| entry["component"] == query::COMPONENT)?;
        let vhost = entry["vhost"].as_str().or(original).unwrap_or_default();
        let key = SettingKey::parameter(target_vhost.unwrap_or(vhost), query::COMPONENT, name);
        query::is_reviewed(name, &entry["value"], existing.parameters.get(&key)?)
            .then(|| Notice::describe(query::COMPONENT, vhost, name))
    };
    document.section("parameters").iter().filter_map(reviewed).collect()
}

struct Checker {
    existing: Existing,
    /// The virtual host of objects that name none.
    default_vhost: Option<String>,
    /// Only `default_vhost` is imported to, whatever the objects say.
    is_one_vhost: bool,
    /// The users of the document.
    users: HashSet<String>,
    /// Changes beside the one that an object's check returns.
    further: Stage,
    /// Changes of the properties of virtual hosts, which must exist then.
    properties: Stage,
    links: Vec<Link>,
    aws: AwsSections,
    left_out: Vec<LeftOut>,
}

#[derive(Deserialize)]
struct PermissionEntry<'e> {
    user: &'e str,
    vhost: &'e str,
    configure: &'e str,
    write: &'e str,
    read: &'e str,
    #[serde(default)]
    publish: Vec<String>,
    #[serde(default)]
    subscribe: Vec<String>,
    topic_exchange: Option<String>,
}

#[derive(Deserialize)]
struct TopicEntry<'e> {
    user: &'e str,
    vhost: &'e str,
    exchange: &'e str,
    write: &'e str,
    read: &'e str,
}

#[derive(Deserialize)]
struct ParameterEntry<'e> {
    component: &'e str,
    vhost: &'e str,
    name: &'e str,
    value: Value,
}

#[derive(Deserialize)]
struct BindingEntry<'e> {
    source: &'e str,
    destination: &'e str,
    destination_type: &'e str,
}

/// Reads the fields of an object.
fn fields<'e, T: Deserialize<'e>>(section: &str, entry: &'e Value) -> Result<T, LeftOut> {
    T::deserialize(entry).map_err(|error| {
        LeftOut::new(section, entry, LeftOutCode::Invalid, error.to_string(), CORRECT)
    })
}

fn name<'e>(section: &str, entry: &'e Value) -> Result<&'e str, LeftOut> {
    entry.get("name").and_then(Value::as_str).ok_or_else(|| {
        LeftOut::new(section, entry, LeftOutCode::Invalid, "it has no 'name'", CORRECT)
    })
}

impl Checker {
    /// Checks a document; `own` is what it says of the only virtual host that is imported to.
    fn check(mut self, mut document: Map<String, Value>, own: Option<Value>) -> Plan {
        let mut plan = Plan::default();
        if let Some(own) = own {
            self.skip_broker_sections(&mut document);
            let checked = self.describe(&own, false);
            self.left_out.extend(checked.err());
            plan.settings = vec![mem::take(&mut self.properties)];
        } else {
            let vhosts = self.section(&mut document, "vhosts", Checker::vhost);
            plan.settings = vec![
                vhosts,
                mem::take(&mut self.properties),
                self.section(&mut document, "users", Checker::user),
                self.section(&mut document, "iam_users", Checker::iam_user),
                self.section(&mut document, "iam_roles", Checker::iam_role),
                // Restrictions come first, so that a partial import grants no more than a whole one.
                self.topic_permissions(&mut document),
                self.section(&mut document, "permissions", Checker::permission),
                self.section(&mut document, "global_parameters", Checker::global_parameter),
            ];
        }
        plan.settings.extend([
            self.section(&mut document, "parameters", Checker::parameter),
            self.section(&mut document, "policies", Checker::policy),
        ]);
        plan.topology = vec![
            self.section(&mut document, "exchanges", Checker::exchange),
            self.section(&mut document, "queues", Checker::queue),
            self.section(&mut document, "bindings", Checker::binding),
        ];
        self.section(&mut document, "topics", Checker::aws_entry::<0>);
        self.section(&mut document, "subscriptions", Checker::sns_subscription);
        self.section(&mut document, "platform_applications", Checker::sns_application);
        self.section(&mut document, "platform_endpoints", Checker::aws_entry::<3>);
        self.section(&mut document, "sms", Checker::aws_entry::<4>);
        self.section(&mut document, "kinesis_settings", Checker::aws_entry::<5>);
        self.section(&mut document, "data_streams", Checker::aws_entry::<6>);
        self.section(&mut document, "table_schemas", Checker::aws_entry::<7>);
        self.section(&mut document, "delivery_streams", Checker::aws_entry::<8>);
        self.unknown_sections(document);
        plan.links = self.links;
        plan.aws = self.aws;
        plan.left_out = self.left_out;
        plan
    }

    /// Checks a section and removes it from the document. `check` returns the change for an object, or
    /// `None` if there is nothing to do.
    fn section(
        &mut self,
        document: &mut Map<String, Value>,
        section: &'static str,
        check: fn(&mut Checker, &Value) -> Result<Option<Change>, LeftOut>,
    ) -> Stage {
        let entries = match document.remove(section) {
            None | Some(Value::Null) => return Stage::new(),
            Some(Value::Array(entries)) => entries,
            Some(_) => {
                let reason = "the section is not a list";
                let code = LeftOutCode::Invalid;
                self.left_out.push(LeftOut::new(section, &Value::Null, code, reason, CORRECT));
                return Stage::new();
            }
        };
        let mut stage = Stage::with_capacity(entries.len());
        for mut entry in entries {
            let checked = match self.resolve_vhost(section, &mut entry) {
                Ok(()) => check(self, &entry),
                Err(left_out) => Err(left_out),
            };
            match checked {
                Ok(Some(change)) => stage.push(Job { section, entry, change }),
                Ok(None) => {}
                Err(left_out) => self.left_out.push(left_out),
            }
        }
        stage.append(&mut self.further);
        stage
    }

    /// Ensures that an object names a virtual host that exists, if it belongs to one.
    fn resolve_vhost(&self, section: &str, entry: &mut Value) -> Result<(), LeftOut> {
        if ["vhosts", "users", "global_parameters", "iam_users"].contains(&section) {
            return Ok(());
        }
        if let Value::Object(fields) = &mut *entry
            && let Some(default) = &self.default_vhost
            && (self.is_one_vhost || fields.get("vhost").is_none_or(Value::is_null))
        {
            fields.insert("vhost".to_owned(), default.as_str().into());
        }
        let Some(vhost) = entry.get("vhost").and_then(Value::as_str) else {
            let action = "import an export of one virtual host with POST /api/definitions/VHOST";
            let reason = "it names no virtual host";
            return Err(LeftOut::new(section, entry, LeftOutCode::Invalid, reason, action));
        };
        if self.existing.vhosts.contains(vhost) {
            return Ok(());
        }
        let error = CommandError::NotFound(format!("vhost '{vhost}' not found"));
        Err(refused(section, entry, &error))
    }

    fn vhost(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        let name: Arc<str> = name("vhosts", entry)?.into();
        vhost::check_name(&name).map_err(|error| {
            LeftOut::new("vhosts", entry, LeftOutCode::Invalid, error.to_string(), CORRECT)
        })?;
        // One that is there need not be declared again.
        let is_new = self.existing.vhosts.insert(Arc::clone(&name));
        // It is declared also if a property is wrong.
        let described = self.describe(entry, is_new);
        self.left_out.extend(described.err());
        Ok(is_new.then_some(Change::Manage(ManageOp::DeclareVhost { name })))
    }

    /// Sets the properties of a virtual host that an entry has.
    fn describe(&mut self, entry: &Value, is_new: bool) -> Result<(), LeftOut> {
        const SECTION: &str = "vhosts";
        self.left_out.extend(unsupported::tracing(entry));
        let (name, Value::Object(given)) = (name(SECTION, entry)?, entry) else { return Ok(()) };
        let key = vhost::key(name);
        let before = self.existing.vhost_properties.get(&key).map(|table| &**table);
        let mut given = given.clone();
        if let Some(kind) = self.existing.default_queue_type.as_ref().filter(|_| is_new) {
            vhost::fill_in_queue_type(&mut given, kind);
        }
        let merged = vhost::merged(name, before, &given).map_err(|error| {
            LeftOut::new(SECTION, entry, LeftOutCode::Invalid, error.to_string(), CORRECT)
        })?;
        if merged.as_ref() != before {
            let change = Change::Manage(ManageOp::Set { key, value: merged.map(Arc::new) });
            self.properties.push(Job { section: SECTION, entry: entry.clone(), change });
        }
        Ok(())
    }

    fn user(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        let invalid =
            |reason: String| LeftOut::new("users", entry, LeftOutCode::Invalid, reason, CORRECT);
        let name = name("users", entry)?;
        if let Some(reason) = self.existing.reserved_users.get(name) {
            return Err(LeftOut::new(
                "users",
                entry,
                LeftOutCode::Exists,
                reason.clone(),
                RESERVED_ACTION,
            ));
        }
        let mut body: PutUser = fields("users", entry)?;
        body.password = body.password.filter(|password| password != secrets::MASK);
        let omits_password = body.password.is_none() && body.password_hash.is_none();
        body.password = body.password.filter(|password| !password.is_empty());
        let limits = mem::take(&mut body.limits);
        let before = self.existing.directory.user(name).cloned();
        let removes_limits = before.is_some() && limits.is_empty() && !entry["limits"].is_null();
        // Without a usable hash the user still gets permissions, tags and limits.
        let unusable = user::stored_hash(&body).err();
        if unusable.is_some() {
            body.password_hash = None;
        }
        body.tags = body.tags.or_else(|| Some(before.as_ref()?.tags.clone()));
        let user = user::definition(&self.existing.hashing, before.as_deref(), name, body);
        let mut user = user.map_err(|error| invalid(error.to_string()))?;
        if let (Some(_), Some(error)) = (&user.team, &self.existing.team_refusal) {
            return Err(refused("users", entry, error));
        }
        if let Some(before) = before.filter(|_| omits_password || unusable.is_some()) {
            (user.password_hash, user.stamp) = (before.password_hash.clone(), before.stamp);
        }
        if let Some(reason) = unusable {
            let action = "set a password with PUT /api/users/NAME";
            let left_out = LeftOut::new("users", entry, LeftOutCode::Unsupported, reason, action);
            self.left_out.push(left_out.field("password_hash"));
        }
        let current = self.existing.directory.administrators_limits(name);
        let limits = self.limits("users", entry, limits, &Limits::OF_USERS, current);
        if let Some(limits) = limits.filter(|it| !it.is_empty() || removes_limits) {
            let key = SettingKey::global(SettingKind::UserLimit, name);
            let value = (!removes_limits).then(|| Arc::new(limits));
            let change = Change::Manage(ManageOp::Set { key, value });
            self.further.push(Job { section: "users", entry: entry.clone(), change });
        }
        self.users.insert(name.to_owned());
        let key = SettingKey::global(SettingKind::User, name);
        Ok(Some(Change::Manage(ManageOp::Set { key, value: Some(Arc::new(user.table())) })))
    }

    /// The limits that exist here; others are left out. `None` if the `current` ones must stay,
    /// because a mistyped limit would otherwise remove the one that it was meant to change.
    fn limits(
        &mut self,
        section: &str,
        entry: &Value,
        mut limits: Map<String, Value>,
        known: &[&str],
        current: Limits,
    ) -> Option<Table> {
        let (count, has_current) = (limits.len(), current != Limits::default());
        limits.retain(|name, value| {
            let is_known = known.contains(&name.as_str());
            if is_known && value.is_i64() {
                return true;
            }
            let (code, reason) = match is_known {
                true => (LeftOutCode::Invalid, "the limit must be an integer"),
                false => (LeftOutCode::Unsupported, "there is no such limit"),
            };
            let effect = if has_current { "; all current limits stay" } else { "" };
            let left_out = LeftOut::new(section, entry, code, format!("{reason}{effect}"), CORRECT);
            self.left_out.push(left_out.field(name.clone()));
            false
        });
        (limits.len() == count || !has_current).then(|| convert::table(limits))
    }

    fn must_exist(&self, section: &str, entry: &Value, user: &str) -> Result<(), LeftOut> {
        if self.users.contains(user) || self.existing.directory.user(user).is_some() {
            return Ok(());
        }
        // Whoever gets this name later must not find permissions that nobody gave them.
        let error = CommandError::NotFound(format!("there is no user '{user}'"));
        Err(refused(section, entry, &error))
    }

    /// As [`Checker::must_exist`], but the local administrator can own objects too.
    fn must_be_owner(&self, section: &str, entry: &Value, user: &str) -> Result<(), LeftOut> {
        match self.existing.directory.owner(user) {
            Some(_) => Ok(()),
            None => self.must_exist(section, entry, user),
        }
    }

    /// A setting of users or virtual hosts, if it is valid.
    fn setting(
        section: &str,
        entry: &Value,
        key: SettingKey,
        table: Table,
    ) -> Result<Change, LeftOut> {
        let table = Arc::new(table);
        Directory::check(&key, &table).map_err(|error| {
            LeftOut::new(section, entry, LeftOutCode::Invalid, error.to_string(), CORRECT)
        })?;
        Ok(Change::Manage(ManageOp::Set { key, value: Some(table) }))
    }

    fn iam_setting(
        &self,
        section: &str,
        entry: &Value,
        key: SettingKey,
    ) -> Result<Change, LeftOut> {
        let table = iam::table(&key, entry, &self.existing.directory).map_err(|error| {
            LeftOut::new(section, entry, LeftOutCode::Invalid, error.to_string(), CORRECT)
        })?;
        if let Some(user) = user::owner(&key, &table) {
            self.must_exist(section, entry, user)?;
        }
        Checker::setting(section, entry, key, table)
    }

    fn iam_user(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        const SECTION: &str = "iam_users";
        let key = SettingKey::global(SettingKind::IdentityPolicy, name(SECTION, entry)?);
        self.must_exist(SECTION, entry, &key.name)?;
        match self.iam_setting(SECTION, entry, key.clone()) {
            // A mistake in a policy must not leave its user unrestricted.
            Err(left_out) if self.existing.directory.identity(&key.name).is_none() => {
                self.left_out.push(left_out.field("policies"));
                Checker::setting(SECTION, entry, key, Table::default()).map(Some)
            }
            result => result.map(Some),
        }
    }

    fn iam_role(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        let vhost = entry["vhost"].as_str().unwrap_or_default();
        let key = SettingKey::of_vhost(SettingKind::Role, vhost, name("iam_roles", entry)?);
        self.iam_setting("iam_roles", entry, key).map(Some)
    }

    fn permission(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        let PermissionEntry {
            user,
            vhost,
            configure,
            write,
            read,
            publish,
            subscribe,
            topic_exchange,
        } = fields("permissions", entry)?;
        self.must_exist("permissions", entry, user)?;
        let key = SettingKey::of_vhost(SettingKind::Permission, vhost, user);
        let filters = TopicFilters { publish, subscribe, exchange: topic_exchange };
        let table = filters.add_to(Permission::table(configure, write, read));
        Checker::setting("permissions", entry, key, table).map(Some)
    }

    /// Topic permissions: one setting has those of a user for all exchanges of a virtual host.
    fn topic_permissions(&mut self, document: &mut Map<String, Value>) -> Stage {
        const SECTION: &str = "topic_permissions";
        let stage = self.section(document, SECTION, |checker, entry| {
            let TopicEntry { user, vhost, exchange, write, read } = fields(SECTION, entry)?;
            checker.must_exist(SECTION, entry, user)?;
            let key = SettingKey::of_vhost(SettingKind::TopicPermission, vhost, user);
            let setting = |write, read| {
                let table = Table(vec![TopicPermission::entry(exchange, write, read)]);
                Checker::setting(SECTION, entry, key.clone(), table).map(Some)
            };
            let stored = checker.existing.topic_permissions.get(&key);
            match setting(write, read) {
                // A mistake in a pattern must not leave the exchange unrestricted.
                Err(left_out) if stored.is_none_or(|table| table.get(exchange).is_none()) => {
                    checker.left_out.push(left_out.field("write, read"));
                    setting("", "")
                }
                result => result,
            }
        });
        let mut merged: BTreeMap<SettingKey, (Value, Table)> = BTreeMap::new();
        for Job { entry, change, .. } in stage {
            let Change::Manage(ManageOp::Set { key, value: Some(own) }) = change else { continue };
            let mut table = match merged.remove(&key) {
                Some((_, table)) => Some(table),
                None => self.existing.topic_permissions.get(&key).map(|table| (**table).clone()),
            };
            for exchange in &own.0 {
                table = permission::with_topic(table.as_ref(), exchange.clone());
            }
            merged.insert(key, (entry, table.unwrap_or_default()));
        }
        let job = |(key, (entry, table))| {
            let change = Change::Manage(ManageOp::Set { key, value: Some(Arc::new(table)) });
            Job { section: SECTION, entry, change }
        };
        merged.into_iter().map(job).collect()
    }

    fn global_parameter(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        let name = name("global_parameters", entry)?;
        let value = entry.get("value").cloned().unwrap_or_default();
        if unsupported::is_of_exported_cluster(name, &value) {
            return Ok(None);
        }
        parameter::check_global(name, &value).map_err(|error| {
            let why = error.to_string();
            LeftOut::new("global_parameters", entry, LeftOutCode::Invalid, why, CORRECT)
        })?;
        self.left_out.extend(unsupported::global_parameter(name, entry));
        let key = SettingKey::global(SettingKind::GlobalParameter, name);
        let value = Some(Arc::new(parameter::table(value)));
        Ok(Some(Change::Manage(ManageOp::Set { key, value })))
    }

    /// RabbitMQ stores operator policies and limits of virtual hosts as parameters.
    fn parameter(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        const SECTION: &str = "parameters";
        let ParameterEntry { component, vhost, name, value } = fields(SECTION, entry)?;
        let object = |value| match value {
            Value::Object(value) => value,
            _ => Map::new(),
        };
        match component {
            "operator_policy" => {
                let key = SettingKey::of_vhost(SettingKind::OperatorPolicy, vhost, name);
                Ok(Some(Change::Policy(key, policy::table(object(value)))))
            }
            "vhost-limits" => {
                let key = SettingKey::of_vhost(SettingKind::VhostLimit, vhost, "");
                let Value::Object(given) = value else {
                    let why = "the value must be an object of limits";
                    return Err(LeftOut::new(SECTION, entry, LeftOutCode::Invalid, why, CORRECT));
                };
                let current = self.existing.directory.vhost_limits(vhost);
                let limits = self.limits(SECTION, entry, given, &Limits::OF_VHOSTS, current);
                limits.map(|limits| Checker::setting(SECTION, entry, key, limits)).transpose()
            }
            _ => {
                parameter::check_component(component).map_err(|error| {
                    LeftOut::new(SECTION, entry, LeftOutCode::Invalid, error.to_string(), CORRECT)
                })?;
                let key = SettingKey::parameter(vhost, component, name);
                let before = self.existing.parameters.get(&key);
                if component == query::COMPONENT {
                    let table = query::import(name, value, before.map(|table| &**table));
                    let table = table.map_err(|error| {
                        LeftOut::new(
                            SECTION,
                            entry,
                            LeftOutCode::Invalid,
                            error.to_string(),
                            CORRECT,
                        )
                    })?;
                    let set = |table| ManageOp::Set { key, value: Some(Arc::new(table)) };
                    return Ok(table.map(set).map(Change::Manage));
                }
                let stored = before.map(|table| parameter::value_of(table));
                let value =
                    parameter::completed(component, value, stored.clone().unwrap_or_default())
                        .map_err(|why| {
                            LeftOut::new(SECTION, entry, LeftOutCode::Invalid, why, ADD_SECRETS)
                        })?;
                let is_same = stored.as_ref() == Some(&value);
                let is_link =
                    component == parameter::BRIDGE_COMPONENT || parameter::is_federation(component);
                let is_edit = is_link && before.is_some_and(|it| parameter::owner(it).is_some());
                if is_edit && !is_same || is_link && !is_edit && self.existing.starts_links {
                    self.links.push(Link { key: key.clone(), entry: entry.clone(), is_edit });
                } else if !is_same {
                    self.left_out.extend(unsupported::parameter(component, entry));
                }
                // Storing the value would remove the owner, and so pause what is running.
                if is_edit || is_same && is_link {
                    return Ok(None);
                }
                let value = Some(Arc::new(parameter::table(value)));
                Ok(Some(Change::Manage(ManageOp::Set { key, value })))
            }
        }
    }

    fn policy(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        let name = name("policies", entry)?;
        if name.is_empty() {
            // No route could address it.
            let why = "its name is empty";
            return Err(LeftOut::new("policies", entry, LeftOutCode::Invalid, why, CORRECT));
        }
        let vhost = entry.get("vhost").and_then(Value::as_str).unwrap_or_default();
        let key = SettingKey::of_vhost(SettingKind::Policy, vhost, name);
        Ok(Some(Change::Policy(key, policy::table(fields("policies", entry)?))))
    }

    /// The name of an exchange or a queue, unless only the broker gives such names.
    fn object_name<'e>(section: &str, entry: &'e Value) -> Result<&'e str, LeftOut> {
        let name = name(section, entry)?;
        if name.is_empty() || name.starts_with(RESERVED_PREFIX) {
            let reason = "only the broker creates objects with this name";
            let error = CommandError::Refused(reason.to_owned());
            return Err(refused(section, entry, &error));
        }
        Ok(name)
    }

    fn exchange(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        let name = Checker::object_name("exchanges", entry)?;
        let body = fields("exchanges", entry)?;
        let def = exchange::definition(name.into(), body).map_err(|error| match error {
            CommandError::Invalid(unknown_type) => {
                LeftOut::new("exchanges", entry, LeftOutCode::Unsupported, unknown_type, CORRECT)
            }
            error => refused("exchanges", entry, &error),
        })?;
        Ok(Some(topology(entry, TopologyChange::DeclareExchange(def))))
    }

    fn queue(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        let name = Checker::object_name("queues", entry)?;
        let body: QueueBody = fields("queues", entry)?;
        let vhost = entry.get("vhost").and_then(Value::as_str).unwrap_or_default();
        let def = queue::definition(name.into(), vhost, body)
            .map_err(|error| refused("queues", entry, &error))?;
        // Its attributes are planned later, against those that it has.
        Ok(Some(topology(entry, TopologyChange::DeclareQueue(def))))
    }

    fn binding(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        let binding: BindingEntry<'_> = fields("bindings", entry)?;
        let BindingEntry { source, destination, destination_type } = binding;
        let body = fields("bindings", entry)?;
        // Every queue is bound to the default exchange anyway.
        if source.is_empty() {
            return Ok(None);
        }
        let def = binding::definition(source, destination_type, destination, body);
        let def = def.ok_or_else(|| {
            let reason = "'destination_type' must be queue or exchange";
            LeftOut::new("bindings", entry, LeftOutCode::Invalid, reason, CORRECT)
        })?;
        Ok(Some(topology(entry, TopologyChange::Bind(def))))
    }

    /// Leaves an entry of the `SECTION`-th AWS section to its service.
    fn aws_entry<const SECTION: usize>(
        &mut self,
        entry: &Value,
    ) -> Result<Option<Change>, LeftOut> {
        self.aws[SECTION].push(entry.clone());
        Ok(None)
    }

    fn sns_application(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        if let Some(user) = entry["owner"]["user"].as_str() {
            self.must_be_owner("platform_applications", entry, user)?;
        }
        self.aws_entry::<2>(entry)
    }

    fn sns_subscription(&mut self, entry: &Value) -> Result<Option<Change>, LeftOut> {
        const SECTION: &str = "subscriptions";
        let subscriber = &entry["subscriber"];
        let user = subscriber["user"].as_str().ok_or_else(|| {
            let action = r#"set "subscriber": {"user": NAME} and import the definitions again"#;
            LeftOut::new(SECTION, entry, LeftOutCode::Invalid, "it has no subscriber", action)
        })?;
        self.must_be_owner(SECTION, entry, user)?;
        self.must_be_owner(
            SECTION,
            entry,
            subscriber["role"]["assumed_by"].as_str().unwrap_or(user),
        )?;
        self.aws[1].push(entry.clone());
        Ok(None)
    }

    /// Names the sections that an import of one virtual host does not include.
    fn skip_broker_sections(&mut self, document: &mut Map<String, Value>) {
        for section in OF_BROKER {
            let is_empty = |value: &Value| value.as_array().is_none_or(Vec::is_empty);
            if document.remove(section).is_none_or(|value| is_empty(&value)) {
                continue;
            }
            let reason = "an import of one virtual host does not include this section";
            let action = "import the whole document with POST /api/definitions";
            let code = LeftOutCode::Unsupported;
            self.left_out.push(LeftOut::new(section, &Value::Null, code, reason, action));
        }
    }

    /// Names what is left of the document, except for what only describes it.
    fn unknown_sections(&mut self, document: Map<String, Value>) {
        for (section, value) in document {
            if matches!(&value, Value::Array(objects) if !objects.is_empty()) {
                let reason = "definitions have no such section";
                let code = LeftOutCode::Invalid;
                self.left_out.push(LeftOut::new(&section, &Value::Null, code, reason, CORRECT));
            }
        }
    }
}

fn topology(entry: &Value, change: TopologyChange) -> Change {
    let vhost = entry.get("vhost").and_then(Value::as_str).unwrap_or_default();
    Change::Topology(vhost.into(), change)
}
