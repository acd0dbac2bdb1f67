//! `rabbitmq-plugins`. Isthmus loads no plugins: a built-in feature is enabled unless its listener
//! or setting is off. These commands can change that only through [`plugins_file`].
//!
//! `enable` and `set` record their arguments in a global parameter, for `list -E`. Ansible disables
//! what that lists and it does not want, and enables what is missing from it.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use isthmus_api::overview::RABBITMQ_VERSION;
use isthmus_api::policies::SetParameter;
use isthmus_migrate::rabbitmq::{built_in_plugins, describe_plugin};
use regex::Regex;
use serde_json::{Value, json};

use super::failure::{Code, Failure, found};
use super::output::join;
use super::{Context, checks, plugins_file};
use crate::{complain, say};

const RECORD: &str = "/api/global-parameters/enabled_plugins";

const EVENTS: &str = "amqp.event_exchange_vhost";

const WEBSOCKETS: &[&str] =
    &["listeners.http", "listeners.https", "listeners.any", "listeners.anys"];

/// Plugins that need one of these settings. The others are always enabled.
const SETTINGS: [(&str, &[&str]); 8] = [
    ("management management_agent web_dispatch", &["listeners.http", "listeners.https"]),
    ("amqp1_0", &["listeners.amqp", "listeners.amqps"]),
    ("mqtt", &["listeners.mqtt", "listeners.mqtts"]),
    ("stomp", &["listeners.stomp", "listeners.stomps"]),
    ("stream stream_management", &["listeners.stream", "listeners.streams"]),
    ("web_mqtt web_stomp", WEBSOCKETS),
    (
        "prometheus shovel_prometheus federation_prometheus",
        &["listeners.prometheus", "listeners.prometheus_tls"],
    ),
    ("event_exchange", &[EVENTS]),
];

#[derive(Subcommand)]
#[command(rename_all = "snake_case")]
pub(super) enum Command {
    /// List the plugins whose features are built in
    List(ListArgs),
    /// Check that these features are on, and list them as explicitly enabled
    Enable {
        #[arg(required_unless_present = "all", conflicts_with = "all")]
        plugins: Vec<String>,
        /// All features that are on
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        mode: Mode,
    },
    /// Check that these features are off
    Disable {
        #[arg(required = true)]
        plugins: Vec<String>,
        #[command(flatten)]
        mode: Mode,
    },
    /// Check that these features are on, and list only them as explicitly enabled
    Set {
        plugins: Vec<String>,
        #[command(flatten)]
        mode: Mode,
    },
    /// Check that these features are on
    IsEnabled {
        #[arg(required = true)]
        plugins: Vec<String>,
        #[command(flatten)]
        mode: Mode,
    },
}

#[derive(Args)]
pub(super) struct ListArgs {
    /// A regular expression
    #[arg(default_value = ".*")]
    pattern: Regex,
    /// Only those that were named in `enable` or `set`
    #[arg(short = 'E', long)]
    enabled: bool,
    /// Only those that are on
    #[arg(short = 'e', long)]
    implicitly_enabled: bool,
    /// Only the names
    #[arg(short, long, conflicts_with = "verbose")]
    minimal: bool,
    /// Also the differences from RabbitMQ, and the settings
    #[arg(short, long)]
    verbose: bool,
}

#[derive(Clone, Copy, Default, Args)]
pub(super) struct Mode {
    /// Fail unless the broker is running
    #[arg(long, conflicts_with = "offline")]
    online: bool,
    /// Use the configuration unless the broker responds
    #[arg(long)]
    offline: bool,
}

struct State {
    /// Whether this is what a broker reports, or only its configuration.
    is_running: bool,
    /// The keys of the listeners and settings that are on.
    settings: BTreeSet<String>,
    explicit: BTreeSet<String>,
}

fn settings_of(plugin: &str) -> &'static [&'static str] {
    let is_named =
        |names: &str| names.split(' ').any(|it| plugin.strip_prefix("rabbitmq_") == Some(it));
    SETTINGS.iter().find(|(names, _)| is_named(names)).map_or(&[], |(_, settings)| settings)
}

fn is_built_in(plugin: &str) -> bool {
    built_in_plugins().any(|name| name == plugin)
}

/// The key of the listener that the API reports as `protocol`.
fn listener_key(protocol: &str) -> String {
    match protocol {
        "http/prometheus" => "listeners.prometheus".to_owned(),
        "https/prometheus" => "listeners.prometheus_tls".to_owned(),
        _ => format!("listeners.{}", protocol.replace("/ssl", "s")),
    }
}

impl State {
    fn read(cx: &Context, mode: Mode) -> Result<State, Failure> {
        let running = State::of_broker(cx);
        match &cx.local_settings {
            Some(settings)
                if running.is_err() && (mode.offline || !mode.online && !checks::is_ready(cx)) =>
            {
                Ok(State {
                    is_running: false,
                    settings: settings.clone(),
                    explicit: BTreeSet::new(),
                })
            }
            _ => running,
        }
    }

    fn of_broker(cx: &Context) -> Result<State, Failure> {
        // A node that is starting has not opened all its listeners.
        checks::health(cx, "/health/ready")?;
        // A failed check lists this node's protocols; the overview would come from the leader.
        let details = checks::failure_of(cx, &["protocol-listener", "none"])?.unwrap_or_default();
        let protocols: Vec<String> = serde_json::from_value(details["protocols"].clone())
            .map_err(|_| Code::Unavailable.with(&details))?;
        let mut settings = BTreeSet::from_iter(protocols.iter().map(|it| listener_key(it)));
        // The API does not show this one.
        settings.extend(cx.local_settings.as_ref().and_then(|local| local.get(EVENTS)).cloned());
        let recorded = found(cx.broker.get::<Value>(RECORD))?;
        let explicit =
            recorded.and_then(|it| serde_json::from_value(it.body["value"].clone()).ok());
        Ok(State { is_running: true, settings, explicit: explicit.unwrap_or_default() })
    }

    fn is_on(&self, plugin: &str) -> bool {
        let needed = settings_of(plugin);
        is_built_in(plugin)
            && (needed.is_empty() || needed.iter().any(|key| self.settings.contains(*key)))
    }

    fn require_on(&self, plugins: &[String]) -> Result<(), Failure> {
        let Some(plugin) = plugins.iter().find(|plugin| !self.is_on(plugin)) else { return Ok(()) };
        Err(match settings_of(plugin).first() {
            Some(key) => Code::Unavailable.with(format!(
                "{plugin} is built in, but off: set {key} in the configuration, or ISTHMUS__{} in \
                 the environment, and restart the broker",
                key.to_uppercase().replace('.', "__")
            )),
            None if is_built_in(&format!("rabbitmq_{plugin}")) => Code::Software
                .with(format!("unknown plugin {plugin}; did you mean rabbitmq_{plugin}?")),
            None => Code::Software
                .with(format!("{plugin} is not available: {}", describe_plugin(plugin).1)),
        })
    }

    fn require_off(&self, plugins: &[String]) -> Result<(), Failure> {
        let Some(plugin) = plugins.iter().find(|plugin| self.is_on(plugin)) else { return Ok(()) };
        let mut keys = settings_of(plugin).to_vec();
        keys.retain(|key| self.settings.contains(*key));
        Err(Code::Unavailable.with(match keys.is_empty() {
            true => format!(
                "{plugin} is built in and cannot be disabled; `rabbitmq-plugins set` replaces the \
                 list of explicitly enabled plugins"
            ),
            false => format!(
                "{plugin} is built in and stays on: turn off {} in the configuration, and restart \
                 the broker",
                keys.join(" and ")
            ),
        }))
    }

    fn record(&self, cx: &Context, explicit: &BTreeSet<String>) -> Result<(), Failure> {
        if self.is_running && *explicit != self.explicit {
            cx.broker.put(RECORD, &SetParameter { value: json!(explicit) })?;
            cx.output.info("The list of explicitly enabled plugins has been updated.");
        } else {
            cx.output.info("Plugin configuration unchanged.");
        }
        cx.output.changed(&cx.node);
        Ok(())
    }
}

/// Changes `enabled_plugins` if the node starts from it. Returns whether that completes the command.
fn update_file(cx: &Context, command: &Command) -> Result<bool, Failure> {
    let (enabled, disabled, mode) = match command {
        Command::Enable { plugins, all: false, mode } | Command::Set { plugins, mode } => {
            (&plugins[..], &[][..], *mode)
        }
        Command::Disable { plugins, mode } => (&[][..], &plugins[..], *mode),
        _ => return Ok(false),
    };
    let Some(path) = &cx.plugins_file else { return Ok(false) };
    let state = State::read(cx, mode)?;
    let is_effective = state.require_on(enabled).and(state.require_off(disabled)).is_ok();
    // The file may be read-only.
    if state.is_running && is_effective {
        return Ok(false);
    }
    let is_set = matches!(command, Command::Set { .. });
    let is_changed = plugins_file::update(path, enabled, &|it| is_set || disabled.contains(it))?;
    let path = path.display();
    if state.is_running && !mode.offline {
        return Err(Code::Unavailable.with(format!(
            "{path} is up to date, but the listeners change only at a restart, and features \
             without a listener are always on"
        )));
    }
    cx.output.info(&match is_changed {
        true => format!("Updated {path}; changes will take effect at broker restart."),
        false => "Plugin configuration unchanged.".to_owned(),
    });
    cx.output.changed(&cx.node);
    Ok(true)
}

pub(super) fn run(cx: &Context, command: Command) -> Result<(), Failure> {
    if update_file(cx, &command)? {
        return Ok(());
    }
    let Context { node, output, .. } = cx;
    let announce = |verb: &str, plugins: &[String]| {
        output.info(&format!("{verb} plugins on node {node}:\n{}", plugins.join("\n")));
    };
    let describe = |plugins: &[String]| {
        plugins
            .iter()
            .for_each(|name| output.info(&format!("  {name} {}", describe_plugin(name).1)));
    };
    match command {
        Command::List(args) => {
            output.banner(&format!("Listing plugins with pattern \"{}\"", args.pattern));
            list(cx, &args, &State::read(cx, Mode::default())?);
            Ok(())
        }
        Command::Enable { mut plugins, all, mode } => {
            let state = State::read(cx, mode)?;
            plugins.extend(built_in_plugins().filter(|name| all && state.is_on(name)));
            announce("Enabling", &plugins);
            state.require_on(&plugins)?;
            describe(&plugins);
            state.record(cx, &state.explicit.iter().cloned().chain(plugins).collect())
        }
        Command::Set { plugins, mode } => {
            announce("Enabling", &plugins);
            let state = State::read(cx, mode)?;
            state.require_on(&plugins)?;
            describe(&plugins);
            complain(
                &"warning: the other built-in features stay on; see `rabbitmq-plugins list -e`",
            );
            state.record(cx, &plugins.into_iter().collect())
        }
        Command::Disable { plugins, mode } => {
            announce("Disabling", &plugins);
            let state = State::read(cx, mode)?;
            state.require_off(&plugins)?;
            state.record(cx, &(&state.explicit - &plugins.into_iter().collect()))
        }
        Command::IsEnabled { plugins, mode } => {
            let (ending, verb) = if plugins.len() == 1 { ("", "is") } else { ("s", "are") };
            let claim = format!("lugin{ending} {} {verb} enabled", plugins.join(", "));
            output.info(&format!("Asking node {node} if p{claim}..."));
            if !mode.offline {
                checks::health(cx, "/health/ready").map_err(|why| Code::Usage.with(why.message))?;
            }
            let state = State::read(cx, Mode { online: !mode.offline, ..mode })?;
            state.require_on(&plugins).map_err(|why| Code::Unavailable.with(why.message))?;
            output.passed(&format!("P{claim} on node {node}"));
            Ok(())
        }
    }
}

fn list(cx: &Context, args: &ListArgs, state: &State) {
    let mark = |name: &str| match (state.is_on(name), state.explicit.contains(name)) {
        (true, true) => ('E', "enabled"),
        (true, false) => ('e', "implicit"),
        (false, _) => (' ', "not_enabled"),
    };
    let marks = match (args.implicitly_enabled, args.enabled) {
        (true, _) => "Ee",
        (false, true) => "E",
        (false, false) => "Ee ",
    };
    let is_listed = |name: &String| args.pattern.is_match(name) && marks.contains(mark(name).0);
    let names = BTreeSet::from_iter(built_in_plugins().filter(is_listed));
    let runs = |name: &str| state.is_running && state.is_on(name);
    if cx.output.is_json() {
        let plugins = Value::from_iter(names.iter().map(|name| {
            json!({
                "name": name,
                "enabled": mark(name).1,
                "running": runs(name),
                "version": RABBITMQ_VERSION,
                "running_version": runs(name).then_some(RABBITMQ_VERSION),
            })
        }));
        let status = if state.is_running { "running" } else { "node_down" };
        return say(
            &json!({ "status": status, "format": "normal", "plugins": plugins }).to_string()
        );
    }
    if args.minimal {
        return names.iter().for_each(|name| say(name));
    }
    let status = match state.is_running {
        true => format!("* = running on {}", cx.node),
        false => format!("[failed to contact {} - status not shown]", cx.node),
    };
    cx.output.info(&format!(
        " Configured: E = explicitly enabled; e = implicitly enabled\n | Status: {status}\n |/"
    ));
    let width = names.iter().map(String::len).max().unwrap_or_default();
    for name in &names {
        let marks = format!("[{}{}]", mark(name).0, if runs(name) { '*' } else { ' ' });
        if !args.verbose {
            say(&format!("{marks} {name:width$} {RABBITMQ_VERSION}"));
            continue;
        }
        let needs = join(settings_of(name).iter().map(ToString::to_string), ",");
        say(&format!(
            "{marks} {name}\n     Version:     \t{RABBITMQ_VERSION}\n     Settings:    \t[{needs}]\n     \
             Description: \t{name} {}",
            describe_plugin(name).1
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_with_settings_are_built_in() {
        for name in SETTINGS.iter().flat_map(|(names, _)| names.split(' ')) {
            assert!(is_built_in(&format!("rabbitmq_{name}")), "{name}");
        }
    }
}
