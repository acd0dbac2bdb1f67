//! The layout of `--help`: groups of commands, groups of options, and examples.

use clap::{Arg, Command};

use super::connection::{CONFIG_OPTIONS, OPTIONS};

/// Headings, with the names of their commands.
pub(super) const GROUPS: [(&str, &str); 8] = [
    ("Getting started", "serve status demo contexts completions"),
    (
        "Messaging",
        "queues trash streams exchanges bindings policies publish get find retained scheduled transactions \
         queries",
    ),
    ("AWS services", "topics push sms captured data-streams delivery-streams table-schemas"),
    (
        "Monitoring",
        "health findings losses alert-topic connections consumers search trace audit-log log-level support-bundle",
    ),
    (
        "Security",
        "vhosts users permissions topic-permissions limits access-keys iam devices certs keys encryption",
    ),
    ("Other brokers", "bridges federation mesh migrate"),
    ("Cluster", "cluster cluster-name clock"),
    (
        "Configuration and data",
        "check definitions backup backup-schedule resume-outgoing storage upgrade",
    ),
];

/// Command lines without the program's name. A command shows the first ones that begin with it.
pub(super) const EXAMPLES: &str = include_str!("examples.txt");

const EXAMPLES_MAX: usize = 6;

const TEMPLATE: &str = "\
{about}

{usage-heading} {usage}
       isthmus NOUN list|show|create|update|delete [NAME] [OPTIONS]

{before-help}Options:
{options}

Connection options, such as --url, --user and --context, work in any position.
Durations are written like 30s, 5m, 12h or 7d, and sizes like 256KiB or 10GB.

Examples:
  isthmus serve --data-dir data
  isthmus queues create jobs --retention 7d
  isthmus --context production queues list
  isthmus queues create --help";

pub(super) fn add(tree: Command) -> Command {
    let groups = GROUPS.map(|(heading, names)| {
        let nouns = names.split(' ').filter_map(|name| tree.find_subcommand(name));
        let lines = nouns.map(|noun| {
            format!("  {:<18} {}", noun.get_name(), noun.get_about().unwrap_or_default())
        });
        format!("{heading}:\n{}", Vec::from_iter(lines).join("\n"))
    });
    let examples = Vec::from_iter(EXAMPLES.lines());
    tree.before_help(groups.join("\n\n"))
        .help_template(TEMPLATE)
        .mut_args(group_option)
        .mut_subcommands(|noun| add_examples(noun.mut_args(group_option), 0, &examples))
}

/// Puts shared options after a command's own.
fn group_option(arg: Arg) -> Arg {
    let place = |group: &[&str]| group.iter().position(|long| arg.get_long() == Some(*long));
    match (place(&OPTIONS), place(&CONFIG_OPTIONS)) {
        _ if !arg.is_global_set() => arg,
        (Some(place), _) => arg.help_heading("Connection options").display_order(place),
        (_, Some(_)) => arg.help_heading("Configuration options"),
        _ => arg.display_order(100),
    }
}

fn add_examples(mut command: Command, depth: usize, of_parent: &[&str]) -> Command {
    let is_own = |line: &&str| line.split(' ').nth(depth) == Some(command.get_name());
    let own = Vec::from_iter(of_parent.iter().copied().filter(is_own));
    if !own.is_empty() {
        let shown = own[..own.len().min(EXAMPLES_MAX)].join("\n  isthmus ");
        command = command.after_help(format!("Examples:\n  isthmus {shown}"));
    }
    command.mut_subcommands(|verb| add_examples(verb, depth + 1, &own))
}
