//! `serve --ephemeral`: a broker for one test run.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::process::parent_id;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;

use super::{Server, VERSION, console};
use crate::signals;

const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Serialize)]
struct Ready<'a> {
    version: &'static str,
    pid: u32,
    data_dir: &'a Path,
    endpoints: BTreeMap<&'static str, Endpoint>,
}

#[derive(Serialize)]
struct Endpoint {
    host: IpAddr,
    port: u16,
}

/// Prints the endpoints as one line of JSON.
pub(super) fn announce(server: &Server) -> io::Result<()> {
    let endpoints = server.listening.iter().filter_map(|(name, addresses)| {
        let address = console::local_address(addresses)?;
        Some((name, Endpoint { host: address.ip(), port: address.port() }))
    });
    let ready = Ready {
        version: VERSION,
        pid: std::process::id(),
        data_dir: server.config.data_dir(),
        endpoints: endpoints.collect(),
    };
    writeln!(io::stdout(), "{}", serde_json::to_string(&ready)?)
}

/// Completes, with the reason, when the terminal or the parent process is gone. A test runner that
/// is killed cannot stop its broker.
pub(super) fn abandoned() -> io::Result<impl Future<Output = &'static str>> {
    let (parent, mut hangups) = (parent_id(), signals::reloads()?);
    Ok(async move {
        while parent_id() == parent {
            if tokio::time::timeout(PARENT_CHECK_INTERVAL, hangups.recv()).await.is_ok() {
                return "SIGHUP";
            }
        }
        "the parent process has exited"
    })
}
