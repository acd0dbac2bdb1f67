//! Connection options that precede the command, or come from a saved context.
//!
//! Both are inserted after the command's first word. Declaring them at the top level instead would
//! make `serve` and `certs` accept and ignore them.

use std::ffi::OsString;

use clap::parser::ValueSource::{CommandLine, EnvVariable};
use clap::{Arg, ArgMatches, Command};
use isthmus_cli::{Context, Contexts, ManageError};

/// The connection options. Each takes a value.
pub(super) const OPTIONS: [&str; 7] =
    ["context", "url", "user", "password-file", "ca", "client-cert", "client-key"];

/// The top-level options that take a value.
pub(super) const CONFIG_OPTIONS: [&str; 3] = ["config", "data-dir", "set"];

/// The only other one, which belongs to `serve`.
pub(super) const FROM: &str = "from";

pub(super) fn option<'c>(command: &'c Command, long: &str) -> Option<&'c Arg> {
    command.get_arguments().find(|arg| arg.get_long() == Some(long))
}

/// Adds `--context` to every command that connects to a broker.
pub(super) fn add_context_option(tree: Command) -> Command {
    let context = Arg::new("context")
        .long("context")
        .value_name("NAME")
        .env("ISTHMUS_CONTEXT")
        .global(true)
        .help("Use the URL and credentials that `isthmus contexts create` has saved");
    tree.mut_subcommands(
        |noun| if option(&noun, "url").is_some() { noun.arg(&context) } else { noun },
    )
}

/// The program's name and arguments.
pub(super) struct Line {
    pub(super) words: Vec<OsString>,
    /// The index of the command's first word; past the end if there is no command.
    noun_at: usize,
}

impl Line {
    /// Moves leading connection options and `--json` after the command's first word.
    pub(super) fn new(words: Vec<OsString>) -> Line {
        let mut rest = words.into_iter().peekable();
        let (mut words, mut moved) = (Vec::from_iter(rest.next()), Vec::new());
        while let Some(word) = rest.next_if(|word| word.as_encoded_bytes().starts_with(b"--")) {
            let text = word.to_string_lossy();
            let long = text["--".len()..].split('=').next().unwrap_or_default();
            let takes_value =
                OPTIONS.contains(&long) || CONFIG_OPTIONS.contains(&long) || long == FROM;
            let value = rest.next_if(|_| takes_value && !text.contains('='));
            let to =
                if OPTIONS.contains(&long) || long == "json" { &mut moved } else { &mut words };
            to.push(word);
            to.extend(value);
        }
        let noun_at = words.len();
        words.extend(rest.next().into_iter().chain(moved).chain(rest));
        Line { words, noun_at }
    }

    pub(super) fn noun(&self) -> Option<&str> {
        self.words.get(self.noun_at)?.to_str()
    }

    /// Adds the options of the selected context, if there is one, except those already given.
    pub(super) fn apply_context(
        &mut self,
        tree: &Command,
        matches: &ArgMatches,
    ) -> Result<bool, ManageError> {
        let Some(given) = Given::new(tree, matches) else { return Ok(false) };
        let Some(mut context) = given.context()? else { return Ok(false) };
        if given.has("user") && given.text("user") != context.user.as_ref() {
            context.password_file = None;
        }
        if given.has("client-cert") {
            context.client_key = None;
        }
        for (long, value) in [
            ("url", Some(OsString::from(context.url))),
            ("user", context.user.map(OsString::from)),
            ("password-file", context.password_file.map(OsString::from)),
            ("ca", context.ca.map(OsString::from)),
            ("client-cert", context.client_cert.map(OsString::from)),
            ("client-key", context.client_key.map(OsString::from)),
        ] {
            if let Some(value) = value.filter(|_| given.id(long).is_some() && !given.has(long)) {
                let mut word = OsString::from(format!("--{long}="));
                word.push(value);
                self.words.insert(self.noun_at + 1, word);
            }
        }
        Ok(true)
    }
}

/// The options of a command that connects to a broker, by their long names.
struct Given<'a> {
    noun: &'a Command,
    matches: &'a ArgMatches,
}

impl<'a> Given<'a> {
    fn new(tree: &'a Command, matches: &'a ArgMatches) -> Option<Self> {
        let (name, matches) = matches.subcommand()?;
        let noun = tree.find_subcommand(name)?;
        option(noun, "context").map(|_| Given { noun, matches })
    }

    fn id(&self, long: &str) -> Option<&str> {
        option(self.noun, long).map(|arg| arg.get_id().as_str())
    }

    /// Whether it is on the command line.
    fn has(&self, long: &str) -> bool {
        self.id(long).and_then(|id| self.matches.value_source(id)) == Some(CommandLine)
    }

    fn text(&self, long: &str) -> Option<&String> {
        self.matches.get_one(self.id(long)?)
    }

    /// A context applies with its URL or not at all, so its credentials never go elsewhere.
    fn context(&self) -> Result<Option<Context>, ManageError> {
        let usage = |text: &str| Err(ManageError::Usage(text.to_owned()));
        let name = self.text("context").filter(|name| !name.is_empty() || self.has("context"));
        match (name, self.has("context"), self.matches.value_source("url")) {
            (Some(_), true, Some(CommandLine)) => usage("use either --context or --url"),
            (Some(_), false, Some(EnvVariable)) => {
                usage("ISTHMUS_CONTEXT and ISTHMUS_URL are both set; unset one")
            }
            (Some(name), true, _) | (Some(name), false, None) => {
                Contexts::load()?.take(name).map(Some)
            }
            (_, _, Some(_)) => Ok(None),
            (None, _, None) => self.default_context(),
        }
    }

    fn default_context(&self) -> Result<Option<Context>, ManageError> {
        // A probe checks its own node, and a configuration names its own broker.
        let has_config = CONFIG_OPTIONS.iter().any(|long| self.has(long))
            || self.matches.value_source("config") == Some(EnvVariable);
        if self.noun.get_name() == "health" || has_config {
            return Ok(None);
        }
        let mut all = Contexts::load()?;
        match all.default.take() {
            // It sends this machine's token, and promoting the wrong node cannot be undone.
            Some(name) if self.noun.get_name() == "cluster" => Err(ManageError::Usage(format!(
                "`isthmus cluster` does not use the default context; select the node with \
                 --context {name}, --url or --config"
            ))),
            name => name.map(|name| all.take(&name)).transpose(),
        }
    }
}
