//! `isthmus generate`: the generated files of the repository and the packages.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Subcommand;

use crate::config::documents;
use crate::man_pages;

#[derive(Debug, Subcommand)]
pub(crate) enum GenerateCommand {
    /// Print config/isthmus.toml
    ExampleConfig,
    /// Print docs/reference/settings.md
    ConfigReference,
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
        GenerateCommand::Openapi => isthmus_admin::openapi(env!("CARGO_PKG_VERSION")).to_string(),
        GenerateCommand::ManPages { dir } => return man_pages::write(tree, &dir),
    };
    io::stdout().write_all(text.as_bytes())
}
