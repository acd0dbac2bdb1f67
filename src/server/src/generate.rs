//! `isthmus generate`: prints the files that `make generate` writes.

use std::io::{self, Write};

use clap::Subcommand;

use crate::config::documents;

#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum GenerateCommand {
    /// Print config/isthmus.toml
    ExampleConfig,
    /// Print docs/reference/settings.md
    ConfigReference,
    /// Print the OpenAPI document, from which the console's types are generated
    Openapi,
}

pub(crate) fn run(command: GenerateCommand) -> io::Result<()> {
    let text = match command {
        GenerateCommand::ExampleConfig => documents::example(),
        GenerateCommand::ConfigReference => documents::reference(),
        GenerateCommand::Openapi => isthmus_admin::openapi(env!("CARGO_PKG_VERSION")).to_string(),
    };
    io::stdout().write_all(text.as_bytes())
}
