//! Starts a broker for tests with client libraries.
//!
//! `ISTHMUS_TEST_AMQP=HOST:PORT` names a running broker to use instead. `ISTHMUS_BIN` names the
//! binary to start; by default it is built from this workspace.

use std::env;
use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;

use cargo_metadata::MetadataCommand;
use tempfile::TempDir;

/// A running broker. Dropping it kills the process if this value started it.
#[derive(Debug)]
pub struct Broker {
    address: String,
    own: Option<Own>,
}

/// A process that was started here, and its data.
#[derive(Debug)]
struct Own {
    process: Child,
    _data: TempDir,
}

impl Broker {
    /// Starts a broker with an empty data directory, or uses the one in `ISTHMUS_TEST_AMQP`.
    ///
    /// # Panics
    /// If the broker ends before it is ready.
    pub fn start() -> Self {
        if let Ok(address) = env::var("ISTHMUS_TEST_AMQP") {
            return Self { address, own: None };
        }
        Self::start_own("amqp", &[("listeners.amqp", "127.0.0.1:0".into())])
    }

    /// Starts a broker with an MQTT listener.
    ///
    /// # Panics
    /// If the broker ends before it is ready.
    pub fn start_mqtt() -> Self {
        let settings = [("listeners.amqp", "off".into()), ("listeners.mqtt", "127.0.0.1:0".into())];
        Self::start_own("mqtt", &settings)
    }

    /// The broker's port.
    ///
    /// # Panics
    /// If `ISTHMUS_TEST_AMQP` has no port.
    pub fn port(&self) -> u16 {
        let port = self.address.rsplit(':').next();
        port.and_then(|port| port.parse().ok()).expect("an address ends with a port")
    }

    fn start_own(listener: &str, settings: &[(&str, OsString)]) -> Self {
        let data = tempfile::tempdir().expect("a temporary folder");
        let mut command = Command::new(binary());
        command.args(["serve", "--set", "listeners.http=off", "--set", "listeners.mqtt=off"]);
        command.args(["--set", "listeners.mqtts=off", "--set", "listeners.any=off"]);
        command.args(["--set", "listeners.stomp=off", "--set", "listeners.stomps=off"]);
        command.args(["--set", "listeners.aws=off", "--set", "listeners.awss=off"]);
        command.args(["--set", "listeners.https=off", "--set", "storage.segment_bytes=4 MiB"]);
        command.args(["--set", "listeners.anys=off", "--data-dir"]);
        command.arg(data.path().join("data"));
        for (key, value) in settings {
            let mut setting = OsString::from(format!("{key}="));
            setting.push(value);
            command.arg("--set").arg(setting);
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("the broker can be run");
        let stderr = process.stderr.take().expect("standard error is a pipe");
        let mut log = BufReader::new(stderr).lines().map_while(Result::ok);
        let mut seen = String::new();
        let address = log.by_ref().find_map(|line| {
            seen += &(line.clone() + "\n");
            address_of(listener, &line)
        });
        let Some(address) = address else {
            panic!("the broker ended before it was ready:\n{seen}");
        };
        // The pipe must not fill up.
        thread::spawn(move || log.for_each(drop));
        Self { address, own: Some(Own { process, _data: data }) }
    }

    /// The URI of the default virtual host, with the user guest.
    pub fn uri(&self) -> String {
        format!("amqp://guest:guest@{}/%2f", self.address)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(own) = &mut self.own {
            own.process.kill().expect("the broker was still running");
            own.process.wait().expect("a killed broker ends");
        }
    }
}

/// The address in the line that says the broker is ready: `… ready … LISTENER=HOST:PORT …`.
fn address_of(listener: &str, line: &str) -> Option<String> {
    let key = format!("{listener}=");
    let (_, rest) = line.split_once(&key).filter(|_| line.contains("ready"))?;
    let address = rest.trim_start_matches('"').split([' ', '"', '\u{1b}']).next()?;
    Some(address.to_owned())
}

/// The path of the broker's binary, which is built if necessary.
fn binary() -> PathBuf {
    if let Some(path) = env::var_os("ISTHMUS_BIN") {
        return path.into();
    }
    let built = Command::new(env!("CARGO"))
        .args(["build", "--quiet", "--package", "isthmus"])
        .status()
        .expect("cargo can be run");
    assert!(built.success(), "the broker does not build");
    let workspace = MetadataCommand::new().no_deps().exec().expect("cargo describes the workspace");
    workspace.target_directory.join("debug/isthmus").into()
}
