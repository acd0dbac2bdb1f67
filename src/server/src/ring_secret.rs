//! The secret that encrypts the key ring. It must not be in the log or in a backup: of a cluster it is
//! made from `cluster.token`, a single node has a file of its own beside its data, and
//! `auth.secret_file` can name another one for either.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use isthmus_auth::KeyRing;

use crate::config::Config;

/// The file of a node that shares its secret with no other. `isthmus backup` does not copy it.
pub(crate) const OWN_FILE: &str = "keys.secret";

/// Random bytes in a new file, which has them as text.
const BYTES: usize = 32;

/// The secret cannot be read or made.
#[derive(Debug, thiserror::Error)]
#[error("{key} {path}: {what}")]
pub(crate) struct SecretError {
    /// The key of the configuration that names the file or its directory.
    key: &'static str,
    path: PathBuf,
    what: String,
}

/// Whether this node shares its secret with no other, and has a file for it.
pub(crate) fn has_own(config: &Config) -> bool {
    config.auth.secret_file.as_os_str().is_empty() && config.cluster.token.0.reveal().is_empty()
}

/// Makes the node's own file if it needs one and has none.
///
/// # Errors
///
/// If it cannot be written.
pub(crate) fn create_missing(config: &Config) -> Result<(), SecretError> {
    let path = config.data_dir().join(OWN_FILE);
    if !has_own(config) || path.exists() {
        return Ok(());
    }
    create(config.data_dir(), &path).map_err(|error| failed("data_dir", &path, &error))
}

/// Writes a new secret. The file is complete and durable once it has its name, which is before anything is
/// encrypted with it.
fn create(directory: &Path, path: &Path) -> io::Result<()> {
    let mut secret = [0; BYTES];
    getrandom::fill(&mut secret).map_err(io::Error::other)?;
    let text: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    // Only its owner can read it.
    let mut file =
        tempfile::Builder::new().prefix("keys-").suffix(".tmp").tempfile_in(directory)?;
    writeln!(file, "{text}")?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(directory)?.sync_all()
}

/// The key ring of this node, without keys yet. Changes nothing.
///
/// # Errors
///
/// If a file with a secret cannot be read, or has none.
pub(crate) fn key_ring(config: &Config) -> Result<KeyRing, SecretError> {
    let mut secrets = Vec::new();
    let file = &config.auth.secret_file;
    if !file.as_os_str().is_empty() {
        secrets.extend(read("auth.secret_file", file)?);
    }
    secrets.extend(config.cluster.tokens().map(|token| token.reveal().as_bytes().to_vec()));
    // Also beside others: the node may have been alone before.
    let own = config.data_dir().join(OWN_FILE);
    if own.exists() {
        secrets.extend(read("data_dir", &own)?);
    }
    let is_shared = !has_own(config) || !config.cluster.is_on();
    // `isthmus check` looks at a node that was never started.
    let (first, earlier) = secrets.split_first().map_or((&[][..], &[][..]), |(f, e)| (&f[..], e));
    Ok(KeyRing::new(first, earlier, is_shared))
}

/// The secrets in a file, one a line. They are bytes, not text: a file may be binary, and dropping a
/// byte order mark would change the key that stored rings are encrypted with.
fn read(key: &'static str, path: &Path) -> Result<Vec<Vec<u8>>, SecretError> {
    let text = std::fs::read(path).map_err(|error| failed(key, path, &error))?;
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let secrets: Vec<_> = lines.filter(|line| !line.is_empty()).map(<[u8]>::to_vec).collect();
    if secrets.is_empty() {
        return Err(failed(key, path, &"the file contains no secret"));
    }
    Ok(secrets)
}

fn failed(key: &'static str, path: &Path, what: &dyn ToString) -> SecretError {
    SecretError { key, path: path.to_owned(), what: what.to_string() }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::sync::Arc;

    use isthmus_auth::RingState;
    use isthmus_ldap::Secret;

    use super::*;
    use crate::config::Sources;
    use crate::protocols::Protocols;

    fn config(directory: &Path) -> Config {
        let sources = Sources { data_dir: Some(directory.to_owned()), ..Sources::default() };
        Config::load(&sources, Protocols::default()).expect("the defaults")
    }

    #[test]
    fn a_single_node_keeps_its_secret() {
        let directory = tempfile::tempdir().expect("directory");
        let config = config(directory.path());
        let name = |config: &Config| key_ring(config).expect("read").of_secret("a");
        create_missing(&config).expect("made");
        let first = name(&config);
        create_missing(&config).expect("it is there");
        assert_eq!(name(&config), first);
        let own = directory.path().join(OWN_FILE);
        let mode = std::fs::metadata(&own).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        std::fs::write(&own, "\n").expect("written");
        let error = key_ring(&config).expect_err("empty").to_string();
        assert!(error.ends_with("keys.secret: the file contains no secret"), "{error}");
    }

    #[test]
    fn rings_can_still_be_read_when_another_secret_takes_over() {
        let directory = tempfile::tempdir().expect("directory");
        let mut config = config(directory.path());
        create_missing(&config).expect("made");
        let made = key_ring(&config).expect("read").rotated(false);
        let mut stored = Arc::new(made.expect("a first ring"));
        let file = directory.path().join("secrets");
        std::fs::write(&file, "a new one\r\n\n a cluster's \n").expect("written");
        let mut repaired = Vec::new();
        for change in [
            |config: &mut Config, _: &Path| config.cluster.token.0 = Secret::new("a cluster's"),
            |config: &mut Config, file: &Path| config.auth.secret_file = file.to_owned(),
            |config: &mut Config, _: &Path| config.cluster.token.0 = Secret::new(""),
        ] {
            change(&mut config, &file);
            let ring = key_ring(&config).expect("read");
            ring.follow(Some(&stored));
            assert!(matches!(ring.state(), RingState::Open(_)));
            let table = ring.repaired().expect("encrypted");
            repaired.push(table.is_some());
            stored = table.map_or(stored, Arc::new);
        }
        assert_eq!(repaired, [true, true, false], "the last change leaves the secret as it is");
    }
}
