//! The certificates for connections between nodes, reloaded when their files change.

use std::path::Path;
use std::sync::Arc;

use isthmus_broker::cluster::peer::PeerTls as Tls;
use parking_lot::Mutex;
use rustls::pki_types::pem;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::ClusterError;
use crate::config::{Cluster as ClusterConfig, Config, PeerTls};
use crate::tls::pem_file::{all_in_pem, first_in_pem};
use crate::tls::{self, Dated, Kind};

/// The certificates of this node, and the files that they come from.
pub(crate) struct Certificates {
    config: Arc<Config>,
    /// `None` if nodes use plain text.
    tls: Option<Tls>,
    files: tls::Files,
    /// When the certificates in use expire.
    dates: Mutex<Vec<Dated>>,
    reload_error: Mutex<Option<String>>,
}

impl Certificates {
    /// Reads the configured files, if nodes use TLS.
    ///
    /// # Errors
    /// [`ClusterError`], naming the file and what is wrong with it.
    pub(crate) fn load(config: &Arc<Config>) -> Result<Certificates, ClusterError> {
        let ClusterConfig { certificate, key, ca, .. } = &config.cluster;
        let paths = match config.cluster.tls {
            PeerTls::Off => Vec::new(),
            PeerTls::On => vec![certificate.as_path(), key, ca],
        };
        let files = tls::Files::watch(paths.into_iter());
        let (tls, dates) = match config.cluster.tls {
            PeerTls::Off => (None, Vec::new()),
            PeerTls::On => {
                let Read { tls, accepted, dates } = read(&config.cluster)?;
                if let Err(error) = accepted {
                    tracing::warn!(%error, "the other nodes will refuse this node's certificate");
                }
                (Some(tls), dates)
            }
        };
        Ok(Certificates {
            config: Arc::clone(config),
            tls,
            files,
            dates: Mutex::new(dates),
            reload_error: Mutex::default(),
        })
    }

    /// When the certificates in use expire.
    pub(crate) fn dates(&self) -> Vec<Dated> {
        self.dates.lock().clone()
    }

    /// Why the last reload failed, if it did.
    pub(crate) fn reload_error(&self) -> Option<String> {
        self.reload_error.lock().clone()
    }

    /// The TLS settings of connections, which each reload updates.
    pub(super) fn tls(&self) -> Option<Tls> {
        self.tls.clone()
    }

    /// Reloads the files, and logs the outcome. New connections use them if they are valid and
    /// peers with the same authority would accept this node's certificate.
    pub(super) async fn reload(&self) {
        let Some(tls) = &self.tls else { return };
        let config = Arc::clone(&self.config);
        let read = move || {
            let Read { tls, accepted, dates } = read(&config.cluster)?;
            accepted.map(|()| (tls, dates))
        };
        match tokio::task::spawn_blocking(read).await {
            Ok(Ok((new, dates))) => {
                tls.replace(&new);
                *self.dates.lock() = dates;
                *self.reload_error.lock() = None;
                tracing::info!("peer certificates reloaded; new connections use them");
            }
            Ok(Err(error)) => {
                *self.reload_error.lock() = Some(error.to_string());
                tracing::error!(%error, "reload of peer certificates failed; keeping the current ones");
            }
            Err(error) => {
                tracing::error!(%error, "reload of peer certificates failed; keeping the current ones")
            }
        }
    }

    /// Reloads the files whenever they change.
    pub(super) async fn reload_at_change(&self) -> ! {
        tls::at_each_change(&self.files, || self.reload()).await
    }
}

/// What the files contain.
struct Read {
    tls: Tls,
    /// Whether peers with the same authority would accept this node.
    accepted: Result<(), ClusterError>,
    dates: Vec<Dated>,
}

fn read(cluster: &ClusterConfig) -> Result<Read, ClusterError> {
    let authorities = certificates("cluster.ca", &cluster.ca)?;
    let chain = certificates("cluster.certificate", &cluster.certificate)?;
    let key = first_in_pem::<PrivateKeyDer<'static>>(&cluster.key)
        .map_err(|error| file("cluster.key", &cluster.key, "PRIVATE KEY", &error))?;
    let accepted = Tls::check(&authorities, &chain).map_err(ClusterError::Tls);
    let dates = [
        Dated::of(Kind::PeerCertificate, &cluster.certificate, &chain),
        Dated::of(Kind::PeerAuthority, &cluster.ca, &authorities),
    ];
    let tls = Tls::from_certificates(&authorities, chain, key)?;
    Ok(Read { tls, accepted, dates: dates.into_iter().flatten().collect() })
}

fn certificates(
    key: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, ClusterError> {
    let read = all_in_pem::<CertificateDer<'static>>(path)
        .and_then(|items| if items.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(items) });
    read.map_err(|error| file(key, path, "CERTIFICATE", &error))
}

fn file(key: &'static str, path: &Path, wanted: &str, error: &pem::Error) -> ClusterError {
    let what = match error {
        pem::Error::Io(error) => error.to_string(),
        pem::Error::NoItemsFound => format!("it contains no unencrypted {wanted} in PEM"),
        error => format!("invalid PEM: {error:?}"),
    };
    ClusterError::File { key, path: path.display().to_string(), what }
}
