//! `isthmus generate`: the generated files of the repository and the packages.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Subcommand;
use isthmus_model::Behaviour;

use crate::config::documents;
use crate::man_pages;

#[derive(Debug, Subcommand)]
pub(crate) enum GenerateCommand {
    /// Print config/isthmus.toml
    ExampleConfig,
    /// Print docs/reference/settings.md
    ConfigReference,
    /// Print the table of behaviour flags in docs/reference/upgrades.md
    BehaviourFlags,
    /// Print the OpenAPI document, from which the console's types are generated
    Openapi,
    /// Write the man pages
    ManPages {
        /// The directory for the pages
        dir: PathBuf,
    },
}

pub(crate) fn run(command: GenerateCommand, tree: clap::Command) -> io::Result<()> {
    let text = match command {
        GenerateCommand::ExampleConfig => documents::example(),
        GenerateCommand::ConfigReference => documents::reference(),
        GenerateCommand::BehaviourFlags => behaviour_flags(),
        GenerateCommand::Openapi => isthmus_admin::openapi(env!("CARGO_PKG_VERSION")).to_string(),
        GenerateCommand::ManPages { dir } => return man_pages::write(tree, &dir),
    };
    io::stdout().write_all(text.as_bytes())
}

fn behaviour_flags() -> String {
    let row = |flag: &Behaviour| {
        let first = flag.preparation().map(|step| format!(" **First** {step}")).unwrap_or_default();
        format!("| `{}` | {} | {}{first} |\n", flag.name(), flag.format(), flag.description())
    };
    let rows: String = Behaviour::ALL.iter().map(row).collect();
    format!("| Flag | Format | Effect when enabled |\n|---|---|---|\n{rows}")
}
