//! Creates the default user, once in the life of a broker or a cluster.

use std::sync::Arc;
use std::time::Duration;

use isthmus_auth::{GUEST, HashError, KeyRing, Permission, RingError, RingState, User};
use isthmus_broker::{Broker, Client};
use isthmus_contract::model::{
    CommandError, SettingKey, SettingKind, Table, VHOST_QUEUE_TYPE, Value,
};
use isthmus_contract::{Command, ManageOp};
use isthmus_model::internal::Internal;

use super::Rights;
use crate::config::{Backend, Config};
use crate::definitions;
use crate::users::Users;

/// The global parameter that records that the default user was dealt with.
const DONE: &str = "auth.guest";

/// How often, and for how many rounds, an access key waits for the key ring.
const RING_PAUSE: Duration = Duration::from_millis(20);
const RING_ROUNDS: u32 = 500;

/// Why the default user cannot be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CreateError {
    /// The password cannot be hashed.
    #[error("cannot create the default user: {0}")]
    Hash(#[from] HashError),
    /// The broker refuses.
    #[error("cannot create the default user: {0}")]
    Refused(#[from] CommandError),
    /// The access key cannot be encrypted.
    #[error("cannot create the default access key: {0}")]
    Ring(#[from] RingError),
}

/// Creates the default user with its virtual host and access key, if there are no users and never
/// were any. So a changed password stays, and a deleted user does not come back.
///
/// # Errors
/// [`CreateError`]. The next call then starts over.
pub(crate) async fn create(
    broker: &Broker,
    users: &Users,
    config: &Config,
) -> Result<(), CreateError> {
    let done = SettingKey::global(SettingKind::Parameter, DONE);
    let key = done.clone();
    let is_done = broker.inspect(move |leader| leader.ledger().settings().get(&key).is_some());
    let is_done = is_done.await.ok_or(CommandError::NotLeader)?;
    let directory = users.directory.load_full();
    let is_internal = config.auth.backends.0.contains(&Backend::Internal);
    if is_done || !directory.has_no_users() {
        if let Some((user, _)) = &config.default_user.login
            && directory.user(user).is_none()
            && config.default_user.rights.is_none()
        {
            tracing::warn!(user, "the default user is only created in a new data directory");
        }
        if !is_done {
            // Earlier releases created users without this parameter.
            set(&broker.operator().await?, done, Table::default()).await?;
        } else if is_internal && directory.has_no_users() {
            warn_of_no_users(config);
        }
        return Ok(());
    }
    let operator = broker.operator().await?;
    if let Some(vhost) = &config.default_user.vhost {
        manage(&operator, ManageOp::DeclareVhost { name: vhost.as_str().into() }).await?;
    }
    for vhost in config.default_user.vhost.iter().chain([&config.amqp.default_vhost]) {
        set_queue_type(broker, &operator, vhost, &config.amqp.default_queue_type).await?;
    }
    let Some((name, password)) = login(config) else { return Ok(()) };
    // A salvage may have lost the default virtual host together with the users.
    let default: Arc<str> = Arc::from(&*config.amqp.default_vhost);
    let vhost = Arc::clone(&default);
    let exists =
        broker.inspect(move |leader| leader.ledger().topology().queue_count(&vhost).is_ok());
    if exists.await == Some(false) {
        manage(&operator, ManageOp::DeclareVhost { name: default }).await?;
    }
    let Rights { tags, permissions: [configure, write, read], loopback_only } =
        config.default_user.rights.clone().unwrap_or_else(|| Rights {
            tags: vec!["administrator".to_owned()],
            permissions: [".*"; 3].map(str::to_owned),
            loopback_only: name == GUEST && password == GUEST,
        });
    let user = User::new(users.hashing.hash(password.as_bytes())?, tags, loopback_only);
    for vhost in config.default_user.vhost.iter().chain([&config.amqp.default_vhost]) {
        let key = SettingKey::of_vhost(SettingKind::Permission, vhost, name);
        set(&operator, key, Permission::table(&configure, &write, &read)).await?;
    }
    if let Some((id, secret)) = &config.default_user.access_key {
        open_key_ring(broker, &operator, users.access_keys.ring()).await?;
        let table = users.access_keys.made(id, name, secret.reveal())?;
        set(&operator, SettingKey::global(SettingKind::AccessKey, id), table).await?;
    }
    // The user comes last: as long as there is none, an interrupted start is repeated.
    set(&operator, SettingKey::global(SettingKind::User, name), user.table()).await?;
    set(&operator, done, Table::default()).await?;
    log_created(config);
    Ok(())
}

/// Gives one of the first virtual hosts the default queue type, unless it is in use already.
async fn set_queue_type(
    broker: &Broker,
    operator: &Client,
    vhost: &str,
    kind: &str,
) -> Result<(), CreateError> {
    if kind == "classic" {
        return Ok(());
    }
    let key = SettingKey::of_vhost(SettingKind::VhostProperties, vhost, "");
    let asked = key.clone();
    let is_new = broker.inspect(move |leader| {
        // The first virtual host may not be committed yet.
        let queues = leader.dispatcher().topology().queues(&asked.vhost);
        leader.ledger().settings().get(&asked).is_none()
            && queues.is_ok_and(|all| all.iter().all(|queue| Internal::of(&queue.def).is_some()))
    });
    if is_new.await == Some(true) {
        let properties = Table(vec![(VHOST_QUEUE_TYPE.to_owned(), Value::String(kind.to_owned()))]);
        set(operator, key, properties).await?;
    }
    Ok(())
}

/// The name and password of the user to create, if there is one.
fn login(config: &Config) -> Option<(&str, &str)> {
    if let Some((name, password)) = &config.default_user.login {
        return Some((name, password.reveal()));
    }
    if !config.auth.backends.0.contains(&Backend::Internal) {
        return None;
    }
    if !config.auth.guest {
        warn_of_no_users(config);
        return None;
    }
    // Definitions are imported after this. With an administrator in them nobody needs guest, whose
    // password everybody knows.
    if let Some(user) = definitions::administrator(&config.definitions.file) {
        tracing::info!(user, "guest is not created: definitions.file contains an administrator");
        return None;
    }
    Some((GUEST, GUEST))
}

fn warn_of_no_users(config: &Config) {
    // Definitions are imported after this, and may bring users.
    if config.definitions.file.as_os_str().is_empty() && config.start.is_none() {
        tracing::warn!(
            "there are no internal users, and auth.guest creates none: on this machine, run \
             `isthmus users create admin --tags administrator` with the broker's configuration"
        );
    }
}

fn log_created(config: &Config) {
    match &config.default_user.login {
        None => tracing::info!(
            "created the user guest with the password guest, for logins from this machine"
        ),
        Some((user, password))
            if user == GUEST && password.reveal() == GUEST && !config.auth.remote_guest =>
        {
            tracing::warn!(
                "the default user is guest, who cannot log in from other machines or through a \
                 container's published ports; choose another password, or set \
                 ISTHMUS__AUTH__REMOTE_GUEST=true"
            );
        }
        Some((user, password)) if password.reveal() == GUEST => {
            tracing::warn!(
                user,
                "created the default user with the well-known password guest, and other machines \
                 may be able to log in with it; change it with `rabbitmqctl change_password`"
            );
        }
        Some((user, _)) => {
            let vhost = config.default_user.vhost.as_deref();
            let access_key = config.default_user.access_key.as_ref().map(|(id, _)| id.as_str());
            tracing::info!(user, vhost, access_key, "created the default user");
        }
    }
}

/// Waits until access keys can be encrypted. In a cluster a background task stores the first key
/// ring, and a second one from here could replace it. On a single node that task does not run yet.
async fn open_key_ring(
    broker: &Broker,
    operator: &Client,
    ring: &KeyRing,
) -> Result<(), CreateError> {
    if broker.membership().is_none()
        && let Some(table) = ring.repaired()?
    {
        set(operator, KeyRing::setting(), table).await?;
    }
    for _ in 0..RING_ROUNDS {
        if !matches!(ring.state(), RingState::Missing) {
            break;
        }
        tokio::time::sleep(RING_PAUSE).await;
    }
    Ok(())
}

async fn set(operator: &Client, key: SettingKey, table: Table) -> Result<(), CommandError> {
    manage(operator, ManageOp::Set { key, value: Some(Arc::new(table)) }).await
}

async fn manage(operator: &Client, op: ManageOp) -> Result<(), CommandError> {
    operator.ask(|token| Command::Manage { token, op }).await.map(drop)
}
