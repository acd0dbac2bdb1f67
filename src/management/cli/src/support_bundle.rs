//! `isthmus support-bundle`.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::Args;
use isthmus_api::diagnostics::{PUBLIC_PARTS, SupportBundle, public_part};
use isthmus_model::unix_ms;
use serde_json::json;

use super::{Broker, Host, ManageError, Target, complain};
use crate::api_client::{Reply, refused};
use crate::definitions::write_private;
use crate::table::printable;

#[derive(Debug, Args)]
pub struct SupportBundleArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The file to write; by default isthmus-support-TIME.json
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// How long the broker may take for each part
    #[arg(long, value_name = "DURATION", value_parser = crate::units::duration, default_value = "10s")]
    timeout: Duration,
}

pub(super) fn run(
    broker: &Broker,
    args: &SupportBundleArgs,
    host: &dyn Host,
) -> Result<(), ManageError> {
    if !(1..=600).contains(&args.timeout.as_secs()) {
        return Err(ManageError::Usage("--timeout must be from 1s to 10m".to_owned()));
    }
    let mut bundle = collect(broker, args.timeout, host)?;
    let system = rustix::system::uname();
    let system = [system.sysname(), system.release(), system.machine()];
    let system = system.map(|text| text.to_string_lossy()).join(" ");
    bundle.add("cli", Ok(json!({ "version": env!("CARGO_PKG_VERSION"), "system": system })));

    let default = || format!("isthmus-support-{}.json", bundle.created_at / 1000).into();
    let file = args.output.clone().unwrap_or_else(default);
    let path = file.display().to_string();
    write_private(&file, &format!("{:#}\n", json!(bundle)))
        .map_err(|error| ManageError::File { path: path.clone(), what: error.to_string() })?;
    let mut text = format!("wrote {path}; it contains object names and addresses");
    for (name, reason) in &bundle.missing {
        text += &format!("\nmissing {}: {}", printable(name), printable(reason));
    }
    let json = json!({ "file": path, "missing": bundle.missing });
    broker.show(&Reply { body: (), json }, &text);
    Ok(())
}

/// The broker's bundle or, if it cannot create one, what is available without a login.
fn collect(
    broker: &Broker,
    timeout: Duration,
    host: &dyn Host,
) -> Result<SupportBundle, ManageError> {
    let get = |path: &str, limit| {
        // The error names the URL, so it is printed and not saved.
        let response = broker.api.get_within(path, limit);
        response.inspect_err(|error| complain(error)).map_err(|_| "no response".to_owned())
    };
    let path = format!("/api/support-bundle?timeout_seconds={}", timeout.as_secs());
    // The login and the redaction take time too.
    let reason = match get(&path, timeout + Duration::from_secs(10)) {
        Ok((status @ (401 | 403 | 429), body)) => {
            let response = serde_json::from_slice(&body).unwrap_or_default();
            return Err(refused("request", status, &response).with_hint("GET", &path).into());
        }
        Ok((status, body)) => match serde_json::from_slice(&body) {
            Ok(bundle) => return Ok(bundle),
            Err(_) => format!("unexpected response with HTTP status {status}"),
        },
        Err(reason) => reason,
    };
    let mut bundle = SupportBundle::new(unix_ms(SystemTime::now()));
    bundle.add("management_api", Err(reason));
    bundle.add("local_configuration", Ok(host.redacted_settings()));
    for (name, path) in PUBLIC_PARTS {
        bundle.add(name, get(path, timeout).and_then(|(status, body)| public_part(status, &body)));
    }
    Ok(bundle)
}
