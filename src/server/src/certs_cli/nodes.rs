//! `isthmus certs node`: certificates for the nodes of a cluster.

use std::fs::DirBuilder;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;

use clap::Args;
use isthmus_cli::units::days_in;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};
use rustls::pki_types::DnsName;

use super::authority::{Authority, new_key, subject, write};
use super::renewal::keep_names;
use super::{CertsError, Directory, say};

/// The directory of these certificates, below that of the CA.
const NODES: &str = "nodes";

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// The host name or IP address of each node, as in cluster.nodes
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<String>,
    /// A further name for every certificate, such as that of a load balancer
    #[arg(long, value_name = "NAME")]
    alias: Vec<String>,
    /// A name that the renewed certificates no longer have
    #[arg(long, value_name = "NAME", requires = "force")]
    remove_alias: Vec<String>,
    #[command(flatten)]
    directory: Directory,
    /// Validity period of the certificates
    #[arg(long = "validity", value_name = "DURATION", default_value = "825d", value_parser = days_in(1..=36500))]
    days: i64,
    /// Replace existing certificates, to renew them. They keep their names
    #[arg(long)]
    force: bool,
}

pub(super) fn run(args: &NodeArgs) -> Result<(), CertsError> {
    let is_host =
        |name: &&String| name.parse::<IpAddr>().is_ok() || DnsName::try_from(name.as_str()).is_ok();
    if let Some(name) = args.hosts.iter().chain(&args.alias).find(|name| !is_host(name)) {
        return Err(CertsError::Host(name.clone()));
    }
    let authority = Authority::open(&args.directory.dir)?;
    let dir = authority.dir().join(NODES);
    let file = |host: &str, extension: &str| dir.join(format!("{host}.{extension}"));
    let mut certificates = args.hosts.iter().map(|host| file(host, "pem"));
    if let Some(path) = certificates.find(|path| !args.force && path.exists()) {
        return Err(CertsError::Exists(path.display().to_string(), "renew it with --force"));
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
    created.map_err(|source| CertsError::Write { path: dir.display().to_string(), source })?;
    // All are prepared first, so that an error replaces none.
    let mut all = Vec::new();
    for host in &args.hosts {
        let names: Vec<String> = [host].into_iter().chain(&args.alias).cloned().collect();
        let mut params = CertificateParams::new(names)?;
        subject(&mut params, host, args.days);
        keep_names(&file(host, "pem"), &mut params)?;
        all.push((host, params));
    }
    for alias in &args.remove_alias {
        let removed = CertificateParams::new([alias.clone()])?.subject_alt_names;
        let mut count = 0;
        for (_, params) in all.iter_mut().filter(|(host, _)| *host != alias) {
            count += params.subject_alt_names.extract_if(.., |it| removed.contains(it)).count();
        }
        if count == 0 {
            return Err(CertsError::NoAlias(alias.clone()));
        }
    }
    for (host, mut params) in all {
        // A node both accepts connections from its peers and opens them.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = new_key()?;
        let pem = authority.sign(params, &key)?;
        write(&file(host, "key"), &key.serialize_pem(), 0o600)?;
        write(&file(host, "pem"), &pem, 0o644)?;
    }
    say(&format!(
        "Each node needs three files:\n\
         [cluster]\n\
         certificate = {:?}\n\
         key = {:?}\n\
         ca = {:?}",
        file("HOST", "pem"),
        file("HOST", "key"),
        authority.dir().join("ca.pem"),
    ));
    Ok(())
}
