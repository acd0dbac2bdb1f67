//! `isthmus certs dev`: a set of certificates to try TLS with.

use std::path::PathBuf;

use clap::Args;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};

use super::authority::{Authority, new_key, subject, write};
use super::{CertsError, say};

/// The certificates are valid for so many days.
const VALID_DAYS: i64 = 825;

/// The names and addresses of this machine in server certificates.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// The directory for the files
    #[arg(long, value_name = "DIR", default_value = "certs")]
    out: PathBuf,
    /// An additional host name or IP address of the server, besides localhost
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,
    /// The user in the client certificate, who can log in with it (EXTERNAL)
    #[arg(long, value_name = "NAME", default_value = "guest")]
    client: String,
    /// Replace existing files
    #[arg(long)]
    force: bool,
}

/// The certificates that are made, beside the authority's.
const FILES: [&str; 3] = ["server", "client", "peer"];

pub(super) fn run(args: &DevArgs) -> Result<(), CertsError> {
    let out = &args.out;
    // Before anything is written.
    let certificates = certificates(args)?;
    let all = ["ca", "server", "client", "peer"];
    let mut files = all.into_iter().flat_map(|name| [format!("{name}.pem"), format!("{name}.key")]);
    if !args.force
        && let Some(name) = files.find(|name| out.join(name).exists())
    {
        let remedy = "remove it, choose another directory or replace everything with --force";
        return Err(CertsError::Exists(out.join(name).display().to_string(), remedy));
    }
    let authority = Authority::create(out, "Isthmus development authority", VALID_DAYS)?;
    for (name, params) in FILES.into_iter().zip(certificates) {
        let key = new_key()?;
        let pem = authority.sign(params, &key)?;
        write(&out.join(format!("{name}.key")), &key.serialize_pem(), 0o600)?;
        write(&out.join(format!("{name}.pem")), &pem, 0o644)?;
    }
    let at = |name: &str| out.join(name).display().to_string();
    let (chain, key, ca, crl) = (at("server.pem"), at("server.key"), at("ca.pem"), at("crl.pem"));
    say(&format!(
        "# A CA, a server certificate and a client certificate for {VALID_DAYS} days.\n\
         # For development only: the CA's key is stored next to them.\n\
         [tls]\n\
         certificate = {chain:?}\n\
         key = {key:?}\n\
         client_auth = \"wanted\"\n\
         client_ca = {ca:?}\n\
         crls = {crl:?}\n\n\
         # Clients trust {ca:?} and may present {:?} with {:?}.\n\
         # `isthmus certs client NAME` creates more client certificates.\n\n\
         # Cluster nodes present {:?} with {:?}.",
        at("client.pem"),
        at("client.key"),
        at("peer.pem"),
        at("peer.key"),
    ));
    Ok(())
}

/// What the certificates in [`FILES`] contain.
fn certificates(args: &DevArgs) -> Result<[CertificateParams; 3], CertsError> {
    let mut hosts: Vec<String> = LOCAL_NAMES.map(str::to_owned).to_vec();
    hosts.extend(args.host.iter().filter(|host| !LOCAL_NAMES.contains(&host.as_str())).cloned());
    let mut server = CertificateParams::new(hosts.clone())?;
    subject(&mut server, args.host.first().map_or("localhost", String::as_str), VALID_DAYS);
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

    let mut client = CertificateParams::default();
    subject(&mut client, &args.client, VALID_DAYS);
    client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

    // Nodes of a cluster are clients and servers of each other.
    let mut peer = CertificateParams::new(hosts)?;
    subject(&mut peer, "Isthmus node", VALID_DAYS);
    peer.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok([server, client, peer])
}
