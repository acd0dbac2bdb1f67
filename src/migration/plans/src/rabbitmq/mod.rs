//! RabbitMQ: its configuration files, its definitions, and a running broker.

mod advanced;
mod backends;
mod definitions;
mod erlang;
mod file;
mod installed;
mod keys;
mod ldap;
mod listeners;
mod objects;
mod permissions;
mod plugins;
mod prometheus;
mod queues;
mod running;
mod settings;
mod shovels;
mod source;
mod users;

pub use installed::{VARIABLES, is_customised, listed_plugins, plan_installed, plugins_file};
pub use plugins::{built_in_plugins, describe_plugin};
pub use running::plan_running;
pub use users::REMOTE_GUEST;

use self::source::Source;
pub(crate) use self::source::implied_main_file;
use crate::{Error, Files, Outcome, Plan, SourceFile, WiderAccess};

pub(crate) fn detects(file: &SourceFile) -> bool {
    source::format(file).is_some()
}

pub(crate) fn plan(found: &[SourceFile], files: &Files<'_>) -> Result<Plan, Error> {
    let mut plan = Plan { product: "RabbitMQ".to_owned(), ..Plan::default() };
    let source = Source::read(found, files, &mut plan)?;
    if !source.has_definitions {
        let detail = "none were found, so the plan lacks the users, permissions, virtual hosts, \
                      queues and policies in RabbitMQ's database. Run `rabbitmqctl \
                      export_definitions definitions.json` in this folder and plan again, or plan \
                      from the management URL";
        plan.note(Outcome::Changed, source.origin.clone(), "definitions", detail);
    }
    translate(source, &mut plan)?;
    Ok(plan)
}

/// Adds the settings, the definitions and their items.
fn translate(mut source: Source, plan: &mut Plan) -> Result<(), Error> {
    let mut objects = std::mem::take(&mut source.objects);
    plugins::plan(&source, plan);
    settings::plan(&source, plan);
    let listeners = listeners::plan(&source, plan);
    prometheus::plan(&source, &listeners, plan);
    let has_internal_logins = backends::plan(&source, plan);
    users::plan(&source, &listeners, has_internal_logins, &mut objects, plan);
    objects::add_implied(&mut objects, &source);
    keys::report(&source, plan);
    objects::plan(objects, &source, plan)?;
    if !listeners::accepts_passwords(&source) {
        for part in plan.password_access() {
            plan.note_wider(WiderAccess::PasswordLogin, source.origin.clone(), part);
        }
    }
    Ok(())
}
