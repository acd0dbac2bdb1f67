//! `isthmus certs`: an authority with its certificates, for development and for devices.
//!
//! [`authority`] keeps the directory of an authority, [`clients`] issues, renews and revokes the
//! certificates of clients, [`nodes`] issues those of a cluster, and [`dev`] creates a set to try
//! TLS with.

mod authority;
mod clients;
mod dev;
mod nodes;
mod renewal;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum CertsCommand {
    /// Create a CA and server, client and cluster node certificates, for development
    Dev(dev::DevArgs),
    /// Create a CA for client or node certificates
    Authority(authority::AuthorityArgs),
    /// Create certificates for the nodes of a cluster; listeners can use them too
    Node(nodes::NodeArgs),
    /// Create certificates for clients, each with its own key
    Client(clients::ClientArgs),
    /// Issue new certificates and keys for existing clients; the old ones stay valid until they
    /// expire
    Renew(clients::RenewArgs),
    /// Revoke client certificates, by name or file, by adding them to the CA's revocation list,
    /// crl.pem. Without names, the list is only re-signed
    Revoke(clients::RevokeArgs),
    /// List client certificates
    List(clients::ListArgs),
}

/// The directory of an CA.
#[derive(Debug, Args)]
struct Directory {
    /// The directory of the CA, with ca.pem and ca.key
    #[arg(long, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
}

/// Names on the command line and in a file.
#[derive(Debug, Args)]
struct Names {
    /// The names of clients, which are the common names of their certificates
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// A file with additional names, one per line; "-" for standard input
    #[arg(long = "names", value_name = "FILE")]
    file: Option<PathBuf>,
}

/// More than a million names.
const NAMES_MIB_MAX: u64 = 256;

impl Names {
    fn read(&self) -> Result<Vec<String>, CertsError> {
        let mut names = self.names.clone();
        if let Some(file) = &self.file {
            let text = match file.as_os_str() == "-" {
                true => isthmus_text::read_from(&mut io::stdin(), NAMES_MIB_MAX),
                false => isthmus_text::read_text(file),
            };
            let text = text.map_err(|source| CertsError::read(file, &source))?;
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            names.extend(lines.map(str::to_owned));
        }
        // In their order, and each once.
        let mut seen = std::collections::HashSet::new();
        names.retain(|name| seen.insert(name.clone()));
        Ok(names)
    }
}

/// Why the command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertsError {
    /// A file exists, and is not to be replaced.
    #[error("{0} exists; {1}")]
    Exists(String, &'static str),
    /// A name would not fit in a line of the list of issued certificates.
    #[error("{0:?} is not a valid name: it is empty or contains control characters")]
    Name(String),
    /// A node's name is not valid in a certificate.
    #[error("{0:?} is not a host name or an IP address; leave out the node number and the port")]
    Host(String),
    /// A name that is to be removed is not an alias.
    #[error("--remove-alias {0}: none of these certificates has this alias; check its spelling")]
    NoAlias(String),
    /// A client has a certificate.
    #[error("{0} already has a certificate; create a new one with `isthmus certs renew`")]
    Issued(String),
    /// A client has none.
    #[error(
        "{0} has no certificate in {1}; name the file of the certificate, or see `isthmus certs list`"
    )]
    Unknown(String, String),
    /// Nobody was named.
    #[error("specify at least one client, or a file of names (--names)")]
    Nobody,
    /// New certificates would end no later than the old ones.
    #[error("{0} cannot be extended, because the CA expires on {1}; renew or replace the CA first")]
    AuthorityEnds(String, String),
    /// There is no authority.
    #[error("{path}: {what}; create a CA with `isthmus certs authority`")]
    Authority {
        /// Its file.
        path: String,
        /// What is wrong.
        what: String,
    },
    /// A file cannot be read, or is not what it should be.
    #[error("{path}: {what}")]
    Read {
        /// Which.
        path: String,
        /// What is wrong.
        what: String,
    },
    /// A file cannot be written.
    #[error("cannot write {path}: {source}")]
    Write {
        /// Which.
        path: String,
        /// What the system says.
        source: io::Error,
    },
    /// A name is not valid in a certificate.
    #[error("cannot create a certificate: {0}")]
    Make(#[from] rcgen::Error),
}

impl CertsError {
    fn read(path: &Path, what: &dyn std::fmt::Display) -> CertsError {
        CertsError::Read { path: path.display().to_string(), what: what.to_string() }
    }
}

/// Runs the command.
///
/// # Errors
///
/// [`CertsError`]; files that were written before stay.
pub(crate) fn run(command: &CertsCommand) -> Result<(), CertsError> {
    match command {
        CertsCommand::Dev(args) => dev::run(args),
        CertsCommand::Authority(args) => authority::run(args),
        CertsCommand::Node(args) => nodes::run(args),
        CertsCommand::Client(args) => clients::issue(args),
        CertsCommand::Renew(args) => clients::renew(args),
        CertsCommand::Revoke(args) => clients::revoke(args),
        CertsCommand::List(args) => clients::list(args),
    }
}

fn say(text: &str) {
    // An error means that the reader has closed the pipe.
    writeln!(io::stdout(), "{text}").ok();
}
