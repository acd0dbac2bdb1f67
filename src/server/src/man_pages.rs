//! Man pages from the command tree: `isthmus.1`, and one page for each top-level command.

use std::path::Path;
use std::{fs, io};

use clap::builder::StyledStr;
use clap::{Arg, Command};

/// Writes the pages into `dir`, which is created if it is missing.
pub(crate) fn write(mut root: Command, dir: &Path) -> io::Result<()> {
    // Propagates global options, and gives subcommands their full names.
    root.build();
    fs::create_dir_all(dir)?;
    let mut index = page("isthmus", &root) + ".SH COMMANDS\n";
    for command in subcommands(&root) {
        let name = format!("isthmus-{}", command.get_name());
        index += &format!(".TP\n.BR {} (1)\n{}", escape(&name), text(command.get_about()));
        let mut content = page(&name, command);
        if subcommands(command).next().is_some() {
            content += ".SH COMMANDS\n";
            content += &sections(command);
        }
        content += ".SH SEE ALSO\n.BR isthmus (1)\n";
        fs::write(dir.join(format!("{name}.1")), content)?;
    }
    index += ".SH SEE ALSO\nThe manual in /usr/share/doc/isthmus/docs.\n";
    fs::write(dir.join("isthmus.1"), index)
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|each| !each.is_hide_set() && each.get_name() != "help")
}

fn page(name: &str, command: &Command) -> String {
    let (name, version) = (escape(name), env!("CARGO_PKG_VERSION"));
    let mut page = format!(".TH {} 1 \"\" \"Isthmus {version}\"\n", name.to_uppercase());
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    page += &format!(".nh\n.ad l\n.SH NAME\n{name} \\- {}\n", escape(&about.replace('\n', " ")));
    page += &format!(".SH SYNOPSIS\n{}.SH DESCRIPTION\n{}", usage(command), description(command));
    page += ".SH OPTIONS\n";
    page.extend(command.get_arguments().filter_map(option));
    page
}

/// A section for each command below `parent`, without the options that it inherits.
fn sections(parent: &Command) -> String {
    let is_inherited = |arg: &Arg| {
        let is_listed = |each: &Arg| each.get_id() == arg.get_id() && !each.is_hide_set();
        arg.get_id() == "help" || (arg.is_global_set() && parent.get_arguments().any(is_listed))
    };
    let mut all = String::new();
    for command in subcommands(parent) {
        let name = escape(command.get_bin_name().unwrap_or(command.get_name()));
        all += &format!(".SS {name}\n{}.PP\n{}", usage(command), description(command));
        all.extend(command.get_arguments().filter(|arg| !is_inherited(arg)).filter_map(option));
        all += &sections(command);
    }
    all
}

fn usage(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    let forms: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    lines(&forms.join("\n"))
}

/// With the text after the help, which has the examples.
fn description(command: &Command) -> String {
    let about = text(command.get_long_about().or(command.get_about()));
    match command.get_after_long_help().or(command.get_after_help()) {
        Some(after) => format!("{about}.PP\n{}", text(Some(after))),
        None => about,
    }
}

fn option(arg: &Arg) -> Option<String> {
    if arg.is_hide_set() {
        return None;
    }
    let name = match (arg.get_short(), arg.get_long()) {
        (Some(short), Some(_)) => format!("-{short}, {arg}"),
        _ => arg.to_string(),
    };
    let help = text(arg.get_long_help().or(arg.get_help()));
    let mut entry = format!(".TP\n\\fB{}\\fR\n{help}", escape(&name));
    let mut list = |label: &str, values: &[&str]| {
        if !values.is_empty() {
            entry += &lines(&format!("{label}: {}", values.join(", ")));
        }
    };
    if arg.get_action().takes_values() {
        let possible = arg.get_possible_values();
        let shown = possible.iter().filter(|value| !value.is_hide_set());
        list("Values", &shown.map(|value| value.get_name()).collect::<Vec<_>>());
        let defaults = arg.get_default_values().iter().filter_map(|value| value.to_str());
        list("Default", &defaults.collect::<Vec<_>>());
    }
    list("Environment", arg.get_env().and_then(|name| name.to_str()).as_slice());
    Some(entry)
}

fn text(help: Option<&StyledStr>) -> String {
    help.map(|help| lines(&help.to_string())).unwrap_or_default()
}

/// Keeps the line breaks. `\&` stops a leading dot from starting a request.
fn lines(text: &str) -> String {
    text.lines().flat_map(|line| ["\\&".to_owned(), escape(line), "\n.br\n".to_owned()]).collect()
}

/// Hyphens and quotes stay ASCII, so that examples can be pasted into a shell.
fn escape(text: &str) -> String {
    text.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq").replace('`', "\\(ga")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_the_visible_commands_with_escaped_help() {
        let limit = Arg::new("limit").long("limit").default_value("7").help(".so a\\b");
        let queues = Command::new("queues").subcommand(Command::new("list").arg(limit));
        let root = Command::new("isthmus").subcommands([queues, Command::new("old").hide(true)]);
        let dir = tempfile::tempdir().expect("a directory");
        write(root, dir.path()).expect("written");
        assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 2);
        let page = fs::read_to_string(dir.path().join("isthmus-queues.1")).expect("read");
        for part in [".SS isthmus queues list\n", "\\-\\-limit", "\\&.so a\\eb\n", "Default: 7"] {
            assert!(page.contains(part), "{part}: {page}");
        }
    }
}
