//! `isthmus health`: the health check of containers and scripts. It needs no login.

use std::io::{self, Write};
use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Args;
use hyper::Request;
use isthmus_api::health::HealthReport;
use isthmus_outbound::{BlockingClient, Connector, Tls};
use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

use crate::config::{Config, HTTP, ListenAddr};
use isthmus_cli::Address;
use isthmus_cli::api_client::{TlsFiles, http_client};
use isthmus_cli::units::seconds_in;

const RESPONSE_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Args)]
pub(crate) struct HealthArgs {
    /// Check only that the process responds, also while it recovers its data or has no leader
    #[arg(long)]
    live: bool,
    /// How long to wait for the response
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = seconds_in::<u64>(1..=3600))]
    timeout: u64,
    #[command(flatten)]
    address: Address,
}

/// Runs the command.
///
/// # Errors
/// Why the node is not healthy, or cannot be asked.
pub(crate) fn run(args: &HealthArgs, config: &Config) -> Result<(), String> {
    let files = args.address.tls_files();
    let (base, client) = match args.address.url(config) {
        Some(url) => http_client(&url, files).map(|client| (url, client)).map_err(text)?,
        None => own_https(config, files)?,
    };
    let check = if args.live { "live" } else { "ready" };
    let url = format!("{}/health/{check}", base.trim_end_matches('/'));
    let request = Request::get(&url).body(Bytes::new()).map_err(text)?;
    let response = client.send(request, Some(Duration::from_secs(args.timeout)));
    let response = response.map_err(|error| format!("{url}: {error}"))?;
    let Ok(report) = serde_json::from_slice::<HealthReport>(response.body()) else {
        return Err(format!("{url}: the response ({}) is not a health report", response.status()));
    };
    let (role, HealthReport { status, alarms, .. }) = (report.role.name(), &report);
    if !response.status().is_success() {
        let reason = report.explanation();
        let reason = reason.as_deref().unwrap_or(
            "the node is starting or stopping, has no leader, or is a standby that refuses clients, \
             a replica, or drained",
        );
        let hint = if report.advice.is_empty() { "; see its log" } else { "" };
        return Err(format!("not ready (role: {role}): {reason}{hint}"));
    }
    let alarms = if alarms.is_empty() { "none".to_owned() } else { alarms.join(", ") };
    // An error means that the reader has closed the pipe.
    writeln!(io::stdout(), "{status} (role: {role}, alarms: {alarms})").ok();
    Ok(())
}

/// The URL of the node's `https` listener, and a client that trusts the node's own certificate
/// under the name that it has: it rarely names the loopback address.
fn own_https(config: &Config, files: TlsFiles<'_>) -> Result<(String, BlockingClient), String> {
    let addr = config.listeners.addrs(HTTP.tls.name).and_then(|addrs| addrs.0.first());
    let (Some(addr), Some(path)) = (addr, config.tls.certificate.0.first()) else {
        return Err("listeners.http and listeners.https are off; a health check needs one".into());
    };
    let failed = |why: String| format!("tls.certificate: {}: {why}", path.display());
    let chain = crate::tls::server_chain(&config.tls, path).map_err(text)?;
    let name = chain.first().and_then(server_name);
    let name = name.ok_or_else(|| failed("it names no host".to_owned()))?;
    let pem = |der: &CertificateDer<'_>| {
        format!(
            "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
            STANDARD.encode(der)
        )
    };
    let tls = Tls::from_ca_pem(chain.iter().map(pem).collect::<String>().as_bytes());
    let tls = tls.ok_or_else(|| failed("it has no certificate".to_owned()))?;
    let identity = files.certificate.map(|chain| (chain, files.key.unwrap_or(chain)));
    let tls = tls.with_identity_files(identity).map_err(text)?;
    let connector = Connector::new(tls).with_server_name(&name);
    let host = match &*addr.host {
        "0.0.0.0" => "127.0.0.1",
        "::" => "::1",
        host => host,
    };
    let addr = ListenAddr { host: host.to_owned(), port: addr.port };
    Ok((
        format!("https://{addr}"),
        BlockingClient::new(connector, RESPONSE_BYTES_MAX).map_err(text)?,
    ))
}

/// A name that the certificate is valid for.
fn server_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = match parsed.subject_alternative_name().ok()? {
        Some(names) => names.value.general_names.iter().find_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            GeneralName::IPAddress(octets) => {
                let v4 = <[u8; 4]>::try_from(*octets).map(IpAddr::from);
                v4.or_else(|_| <[u8; 16]>::try_from(*octets).map(IpAddr::from)).ok().map(text)
            }
            _ => None,
        })?,
        None => parsed.subject().iter_common_name().next()?.as_str().ok()?.to_owned(),
    };
    Some(name.replacen('*', "health", 1))
}

fn text(shown: impl std::fmt::Display) -> String {
    format!("{shown}")
}
