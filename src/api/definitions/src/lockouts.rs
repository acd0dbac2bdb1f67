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

impl Lockouts {
    /// Compares the users in `settings` with those that `stages` would store.
    pub(crate) fn of(stages: &[Stage], settings: &Settings) -> Lockouts {
        let mut imported = BTreeMap::new();
        for job in stages.iter().flatten() {
            if let Change::Manage(ManageOp::Set { key, value: Some(table) }) = &job.change
                && key.kind == SettingKind::User
            {
                imported.insert(&*key.name, user::show(settings, &key.name, table));
            }
        }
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
