//! The logins that an import would end.

use std::collections::BTreeMap;

use isthmus_api::users::User;
use isthmus_broker::Settings;
use isthmus_contract::ManageOp;
use isthmus_model::SettingKind;

use crate::objects::user;
use crate::plan::{Change, Stage};

pub(crate) struct Lockouts {
    pub(crate) removed_passwords: Vec<String>,
    pub(crate) removes_last_administrator: bool,
}

fn can_administer(user: &User) -> bool {
    !user.password_hash.is_empty() && user.tags.iter().any(|tag| tag == "administrator")
}

/// The users that `stages` would store.
fn imported<'s>(stages: &'s [Stage], settings: &Settings) -> BTreeMap<&'s str, User> {
    let mut imported = BTreeMap::new();
    for job in stages.iter().flatten() {
        if let Change::Manage(ManageOp::Set { key, value: Some(table) }) = &job.change
            && key.kind == SettingKind::User
        {
            imported.insert(&*key.name, user::show(settings, &key.name, table));
        }
    }
    imported
}

/// The administrators who can log in from another machine once `stages` are applied.
pub(crate) fn remote_administrators(stages: &[Stage], settings: &Settings) -> Vec<String> {
    let imported = imported(stages, settings);
    let mut all = user::all(settings);
    all.retain(|user| !imported.contains_key(&*user.name));
    all.extend(imported.into_values());
    all.retain(|user| can_administer(user) && !user.loopback_only);
    all.into_iter().map(|user| user.name).collect()
}

impl Lockouts {
    /// Compares the users in `settings` with those that `stages` would store.
    pub(crate) fn of(stages: &[Stage], settings: &Settings) -> Lockouts {
        let imported = imported(stages, settings);
        let existing = user::all(settings);
        let loses_password = |user: &&User| {
            !user.password_hash.is_empty()
                && imported.get(&*user.name).is_some_and(|new| new.password_hash.is_empty())
        };
        let untouched = existing.iter().filter(|user| !imported.contains_key(&*user.name));
        let has_administrator = untouched.chain(imported.values()).any(can_administer);
        let removed = existing.iter().filter(loses_password);
        Lockouts {
            removed_passwords: removed.map(|user| user.name.clone()).collect(),
            removes_last_administrator: !has_administrator && existing.iter().any(can_administer),
        }
    }
}
