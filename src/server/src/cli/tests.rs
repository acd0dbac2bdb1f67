//! Walks the command tree, and checks the grammar of docs/reference/cli.md.

use clap::{Arg, ArgMatches, Command, FromArgMatches};

use super::connection::{CONFIG_OPTIONS, Line, OPTIONS, option};
use super::help::{EXAMPLES, GROUPS};
use super::{Cli, command_tree};

/// Calls `check` with the words and the definition of each command that the help lists.
fn walk(mut check: impl FnMut(&str, &Command)) {
    let mut tree = command_tree();
    tree.build();
    let mut pending = vec![(String::new(), &tree)];
    while let Some((parent, command)) = pending.pop() {
        for one in command.get_subcommands() {
            if !one.is_hide_set() && one.get_name() != "help" {
                let path = format!("{parent}{}", one.get_name());
                check(&path, one);
                pending.push((path + " ", one));
            }
        }
    }
}

fn parse(tree: &mut Command, line: &str) -> Result<ArgMatches, clap::Error> {
    let words = ["isthmus"].into_iter().chain(line.split_whitespace());
    let line = Line::new(words.map(|word| word.trim_matches('\'').into()).collect());
    tree.try_get_matches_from_mut(line.words)
}

fn verb(command: &Command) -> &str {
    command.get_name().split('-').next().unwrap_or_default()
}

#[test]
fn command_line_is_consistent() {
    command_tree().debug_assert();
}

#[test]
fn standard_verbs_have_no_synonyms() {
    let synonyms =
        ["add", "change", "clear", "declare", "describe", "edit", "put", "remove", "send", "set"];
    walk(|path, command| {
        // A node leaves its cluster, but is not deleted.
        assert!(!synonyms.contains(&verb(command)) || path == "cluster remove", "{path}");
        assert!(command.get_all_aliases().count() == 0 || path == "cluster-name show", "{path}");
        for arg in command.get_arguments() {
            assert!(arg.get_aliases().is_none_or(|hidden| hidden.is_empty()), "{path} {arg}");
        }
    });
}

#[test]
fn what_can_be_created_has_all_standard_verbs() {
    // These are immutable, apart from enabling an access key, and a binding has no name.
    let mut absent =
        vec!["access-keys update", "bindings show", "bindings update", "exchanges update"];
    // These are a row of their list.
    absent.extend([
        "limits show",
        "limits update",
        "topic-permissions show",
        "topic-permissions update",
    ]);
    walk(|path, noun| {
        if noun.find_subcommand("create").is_some() {
            assert!(!noun.is_subcommand_required_set(), "{path} has no default verb");
            for verb in ["list", "show", "update", "delete"] {
                let line = format!("{path} {verb}");
                assert_eq!(
                    noun.find_subcommand(verb).is_none(),
                    absent.contains(&&*line),
                    "{line}"
                );
            }
        }
    });
}

#[test]
fn plural_nouns_can_be_listed() {
    walk(|path, noun| {
        if path.ends_with('s') && noun.has_subcommands() && path != "definitions" && path != "sms" {
            assert!(noun.find_subcommand("list").is_some(), "{path}");
        }
    });
}

#[test]
fn durations_and_sizes_are_spelled_alike() {
    walk(|path, command| {
        for arg in command.get_arguments().filter(|arg| arg.get_action().takes_values()) {
            let accepts = |text: &str| {
                let only = Arg::new("value").value_parser(arg.get_value_parser().clone());
                Command::new("test").arg(only).try_get_matches_from(["test", text]).is_ok()
            };
            let long = arg.get_long().unwrap_or_default();
            let unit = arg.get_value_names().map_or("", |names| names[0].as_str());
            let is_right = match unit {
                "DURATION" => {
                    // Some options are limited to an hour, and some to whole days.
                    let hour = ["1h", "60m", "3600s", "3600000ms"].map(accepts);
                    let week = ["7d", "7D", "168h", "604800s"].map(accepts);
                    let agree = |all: [bool; 4]| all == [all[0]; 4];
                    agree(hour) && agree(week) && (hour[0] || week[0]) && !accepts("soon")
                }
                "SIZE" => ["1MiB", "1 MB", "1048576"].into_iter().all(accepts) && !accepts("big"),
                _ => {
                    let words = [
                        "age",
                        "bytes",
                        "days",
                        "delay",
                        "duration",
                        "retention",
                        "seconds",
                        "size",
                        "time",
                        "timeout",
                        "ttl",
                        "wait",
                    ];
                    let name = format!("{long}-{}", unit.to_lowercase());
                    !name.split('-').any(|word| words.contains(&word))
                }
            };
            assert!(is_right, "{path} --{long} <{unit}>");
        }
    });
}

#[test]
fn help_is_grouped_and_has_examples() {
    let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.split(' ')));
    let mut nouns = Vec::new();
    walk(|path, command| {
        if !path.contains(' ') {
            nouns.push(path.to_owned());
        }
        assert!(command.get_about().is_some(), "{path} has no description");
        assert!(command.get_after_help().is_some(), "{path} is not in examples.txt");
        for arg in command.get_arguments() {
            assert!(arg.get_help().is_some(), "{path} {arg} has no description");
            let long = arg.get_long().unwrap_or_default();
            if OPTIONS.contains(&long) && !path.starts_with("contexts") {
                assert_eq!(arg.get_help_heading(), Some("Connection options"), "{path} {arg}");
            }
        }
    });
    grouped.sort_unstable();
    nouns.sort_unstable();
    assert_eq!(nouns, grouped);
}

#[test]
fn examples_parse_with_connection_options_in_any_position() {
    let mut tree = command_tree();
    for example in EXAMPLES.lines() {
        let (name, rest) = example.split_once(' ').expect("arguments");
        let noun = tree.find_subcommand(name).expect(example);
        let options = OPTIONS
            .iter()
            .filter(|long| option(noun, long).is_some() && !rest.contains(&format!("--{long}")));
        let options = Vec::from_iter(options.map(|long| format!("--{long} queues"))).join(" ");
        let lines = [
            format!("{options} {name} {rest}"),
            format!("{name} {options} {rest}"),
            format!("{name} {rest} {options}"),
        ];
        let [before, between, after] = lines.map(|line| {
            let matches = parse(&mut tree, &line).unwrap_or_else(|error| panic!("{line}: {error}"));
            format!("{:?}", Cli::from_arg_matches(&matches).expect(example))
        });
        assert_eq!((&before, &between), (&after, &after));
    }
}

#[test]
fn configuration_options_may_come_before_or_after_the_command() {
    let mut tree = command_tree();
    for line in ["--set a=b serve", "serve --set a=b", "--url=x --set a=b --json queues"] {
        let cli = Cli::from_arg_matches(&parse(&mut tree, line).expect(line)).expect(line);
        assert_eq!(cli.config.set, ["a=b"]);
    }
    assert!(parse(&mut tree, "").expect("parses").subcommand().is_none());
    assert!(parse(&mut tree, "--url x serve").is_err() && parse(&mut tree, "--url x").is_err());
    let with_value = tree.get_arguments().filter(|arg| arg.get_action().takes_values());
    assert_eq!(
        Vec::from_iter(with_value.filter_map(Arg::get_long)),
        [&CONFIG_OPTIONS[..], &[super::connection::FROM]].concat()
    );
}

#[test]
fn commands_that_delete_messages_ask_first() {
    let without_messages = [
        "access-keys",
        "contexts",
        "iam",
        "limits",
        "permissions",
        "table-schemas",
        "topic-permissions",
    ];
    walk(|path, command| {
        if command.get_name() == "delete" || verb(command) == "purge" {
            let is_exempt = without_messages.iter().any(|noun| path.starts_with(noun));
            assert_eq!(option(command, "yes").is_none(), is_exempt, "{path}");
        }
    });
}
