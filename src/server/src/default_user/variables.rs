//! The environment variables of the default user, under our names and those of other images.

use std::ffi::OsString;
use std::path::Path;

use isthmus_auth::GUEST;
use isthmus_migrate::rabbitmq;

use crate::config::secret_file;

/// The environment of the process.
pub(crate) type Environment = [(OsString, OsString)];

/// The names of a user and a password: ours, RabbitMQ's, Bitnami's, ActiveMQ's and Artemis's.
pub(super) const LOGINS: [(&str, &str); 5] = [
    ("ISTHMUS_DEFAULT_USER", "ISTHMUS_DEFAULT_PASS"),
    ("RABBITMQ_DEFAULT_USER", "RABBITMQ_DEFAULT_PASS"),
    ("RABBITMQ_USERNAME", "RABBITMQ_PASSWORD"),
    ("ACTIVEMQ_CONNECTION_USER", "ACTIVEMQ_CONNECTION_PASSWORD"),
    ("ARTEMIS_USER", "ARTEMIS_PASSWORD"),
];

pub(super) const VHOSTS: [&str; 3] =
    ["ISTHMUS_DEFAULT_VHOST", "RABBITMQ_DEFAULT_VHOST", "RABBITMQ_VHOST"];

/// Those of the official RabbitMQ image.
const OF_RABBITMQ: [&str; 3] = [LOGINS[1].0, LOGINS[1].1, VHOSTS[1]];

/// Not `AWS_ACCESS_KEY_ID`: that is the broker's own identity towards AWS.
pub(super) const ACCESS_KEYS: [(&str, &str); 1] =
    [("ISTHMUS_DEFAULT_ACCESS_KEY_ID", "ISTHMUS_DEFAULT_SECRET_ACCESS_KEY")];

/// Variables of other images that have no effect, with what to do instead. A name that ends in `_`
/// is a prefix. Others with these prefixes mostly belong to clients, such as `RABBITMQ_HOST`.
const UNSUPPORTED: [(&[&str], &str); 16] = [
    (&["ISTHMUS_DEFAULT_PASSWORD"], "set ISTHMUS_DEFAULT_PASS"),
    (
        &["RABBITMQ_CONFIG_FILE", "RABBITMQ_CONFIG_FILES", "RABBITMQ_CONF_FILE"],
        "mount a configuration file and name it in ISTHMUS_CONFIG",
    ),
    (
        &["RABBITMQ_ADVANCED_CONFIG_FILE", "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "ACTIVEMQ_OPTS"],
        "set configuration keys with ISTHMUS__SECTION__KEY",
    ),
    (&["RABBITMQ_ERLANG_COOKIE", "RABBITMQ_ERL_COOKIE"], "a cluster uses ISTHMUS__CLUSTER__TOKEN"),
    (
        &[
            "RABBITMQ_NODENAME",
            "RABBITMQ_NODE_NAME",
            "RABBITMQ_NODE_TYPE",
            "RABBITMQ_USE_LONGNAME",
            "RABBITMQ_FORCE_BOOT",
            "RABBITMQ_CLUSTER_",
        ],
        "a cluster uses ISTHMUS__CLUSTER__NODE and ISTHMUS__CLUSTER__NODES",
    ),
    (
        &[
            "RABBITMQ_NODE_PORT",
            "RABBITMQ_NODE_PORT_NUMBER",
            "RABBITMQ_NODE_SSL_PORT_NUMBER",
            "RABBITMQ_NODE_IP_ADDRESS",
            "RABBITMQ_MANAGEMENT_PORT_NUMBER",
            "RABBITMQ_MANAGEMENT_BIND_IP",
            "RABBITMQ_MANAGEMENT_ALLOW_WEB_ACCESS",
        ],
        "set addresses with ISTHMUS__LISTENERS__AMQP, ISTHMUS__LISTENERS__HTTP and so on",
    ),
    (
        &["RABBITMQ_SSL_", "RABBITMQ_MANAGEMENT_SSL_"],
        "set ISTHMUS__TLS__CERTIFICATE and ISTHMUS__TLS__KEY",
    ),
    (
        &["RABBITMQ_LOAD_DEFINITIONS", "RABBITMQ_DEFINITIONS_FILE", "RABBITMQ_VHOSTS"],
        "name a definitions file in ISTHMUS__DEFINITIONS__FILE",
    ),
    (&["RABBITMQ_VM_MEMORY_HIGH_WATERMARK"], "set ISTHMUS__ALARMS__MEMORY"),
    (&["RABBITMQ_DISK_FREE_"], "set ISTHMUS__ALARMS__DISK_FREE"),
    (
        &["RABBITMQ_PLUGINS", "RABBITMQ_COMMUNITY_PLUGINS", "RABBITMQ_ENABLED_PLUGINS_FILE"],
        "there are no plugins, and all protocols are built in",
    ),
    (&["RABBITMQ_ENABLE_LDAP", "RABBITMQ_LDAP_"], "configure [auth.ldap]"),
    (
        &["RABBITMQ_SECURE_PASSWORD", "RABBITMQ_UPDATE_PASSWORD"],
        "the password is set at the first start only; change it with `isthmus users update NAME --new-password`",
    ),
    (
        &["ACTIVEMQ_WEB_USER", "ACTIVEMQ_WEB_PASSWORD", "ACTIVEMQ_JMX_"],
        "the default user also logs in to the console and to Jolokia",
    ),
    (&["ANONYMOUS_LOGIN"], "set ISTHMUS__LISTENERS__ANONYMOUS_USERS"),
    (&["RABBITMQ_MNESIA_BASE", "RABBITMQ_MNESIA_DIR", "ACTIVEMQ_DATA"], "set ISTHMUS__DATA_DIR"),
];

/// A warning for each variable of another image that has no effect.
pub(super) fn unsupported(environment: &Environment) -> Vec<String> {
    let set = environment.iter().filter(|(_, value)| !value.is_empty());
    let warnings = set.filter_map(|(name, _)| {
        let name = name.to_str()?;
        let is_it =
            |known: &&str| name == *known || known.ends_with('_') && name.starts_with(*known);
        let (_, advice) = UNSUPPORTED.iter().find(|(names, _)| names.iter().any(is_it))?;
        Some(format!("{name}: has no effect; {advice}"))
    });
    let mut warnings: Vec<String> = warnings.collect();
    warnings.sort();
    warnings
}

/// The values of RabbitMQ's variables for the default user, also of those in files.
pub(crate) fn rabbitmq_variables(environment: &Environment) -> Vec<(String, String)> {
    let value = |name: &str| Some((name.to_owned(), one_of(environment, [name]).ok()??.value));
    OF_RABBITMQ.into_iter().filter_map(value).collect()
}

/// `environment` without the variables that a plan from RabbitMQ has followed.
pub(super) fn without_planned(environment: &Environment) -> Vec<(OsString, OsString)> {
    let is_planned = |name: &str| {
        rabbitmq::VARIABLES.contains(&name)
            || OF_RABBITMQ.contains(&name.trim_end_matches(secret_file::SUFFIX))
    };
    environment.iter().filter(|(name, _)| !name.to_str().is_some_and(is_planned)).cloned().collect()
}

/// The user and password. As in RabbitMQ, either of its variables defaults to guest.
///
/// # Errors
/// As [`pair`].
pub(super) fn login(environment: &Environment) -> Result<Option<(Variable, Variable)>, String> {
    let guest = |name: &str| Variable { name: name.to_owned(), value: GUEST.to_owned() };
    let (user, password) = LOGINS[1];
    let users = one_of(environment, LOGINS.map(|(user, _)| user))?;
    match (users, one_of(environment, LOGINS.map(|(_, password)| password))?) {
        (Some(only), None) if only.name.starts_with(user) => Ok(Some((only, guest(password)))),
        (None, Some(only)) if only.name.starts_with(password) => Ok(Some((guest(user), only))),
        _ => pair(environment, &LOGINS),
    }
}

/// A value, and the variable that gave it.
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
}

/// The value of the variables called `names`, or of the files that their `_FILE` twins name. An
/// empty variable is not set: Compose passes those for `${UNSET}`.
///
/// # Errors
/// If a value cannot be read, or two differ.
pub(super) fn one_of<'n>(
    environment: &Environment,
    names: impl IntoIterator<Item = &'n str>,
) -> Result<Option<Variable>, String> {
    let mut found: Option<Variable> = None;
    for (name, is_file) in names.into_iter().flat_map(|name| [(name, false), (name, true)]) {
        let name = format!("{name}{}", if is_file { secret_file::SUFFIX } else { "" });
        let set = environment.iter().find(|(each, value)| *each == *name && !value.is_empty());
        let Some((_, value)) = set else { continue };
        let value = match is_file {
            true => secret_file::read(Path::new(value)),
            false => value.to_str().map(str::to_owned).ok_or_else(|| "must be UTF-8".to_owned()),
        };
        let value = value.map_err(|why| format!("{name}: {why}"))?;
        if value.contains(char::is_control) {
            return Err(format!("{name}: must be one line without control characters"));
        }
        match &found {
            Some(first) if first.value != value => {
                return Err(format!("{} and {name} differ; set only one of them", first.name));
            }
            Some(_) => {}
            None => found = Some(Variable { name, value }),
        }
    }
    Ok(found)
}

/// Two values that need each other, such as a user and a password.
///
/// # Errors
/// As [`one_of`], and if only one of them is set.
pub(super) fn pair(
    environment: &Environment,
    names: &[(&str, &str)],
) -> Result<Option<(Variable, Variable)>, String> {
    let first = one_of(environment, names.iter().map(|(first, _)| *first))?;
    let second = one_of(environment, names.iter().map(|(_, second)| *second))?;
    match (first, second) {
        (Some(first), Some(second)) => Ok(Some((first, second))),
        (None, None) => Ok(None),
        (Some(only), None) | (None, Some(only)) => {
            let name = only.name.trim_end_matches(secret_file::SUFFIX);
            let both_ways = names.iter().flat_map(|&(a, b)| [(a, b), (b, a)]);
            let missing: String = both_ways.filter(|(a, _)| *a == name).map(|(_, b)| b).collect();
            Err(format!("{} is set without {missing}; set both or neither", only.name))
        }
    }
}
