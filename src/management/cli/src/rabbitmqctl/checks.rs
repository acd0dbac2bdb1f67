//! Health checks.

use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Subcommand;
use isthmus_api::health::HealthReport;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use serde_json::Value;

use super::failure::{Code, Failure};
use super::output::join;
use super::{Context, path};
use crate::api_client::{ApiError, Reply, refused};

const RETRY_INTERVAL: Duration = Duration::from_millis(250);

// The checks that need no login.
#[derive(Subcommand)]
#[command(rename_all = "snake_case")]
pub(super) enum Probe {
    /// Check that the process responds
    Ping,
    /// Wait until the node serves clients
    AwaitStartup,
    /// Wait until the node serves clients, and fail if its process ends
    Wait {
        /// Not read, because Isthmus writes no such file
        #[arg(required_unless_present = "pid", conflicts_with = "pid")]
        pid_file: Option<PathBuf>,
        #[arg(short = 'P', long, value_parser = clap::value_parser!(i32).range(1..))]
        pid: Option<i32>,
    },
    /// Say whether the node serves clients; fails only if the process does not respond
    IsRunning,
    /// Check that the node serves clients
    #[command(alias = "node_health_check")]
    CheckRunning,
    /// Check that the node has no alarm
    CheckLocalAlarms,
}

#[derive(Subcommand)]
pub(super) enum Check {
    /// Check that no alarm blocks publishers in the cluster
    #[command(name = "check_alarms")]
    Alarms,
    /// Check that the virtual hosts are available
    #[command(name = "check_virtual_hosts")]
    VirtualHosts,
    /// Connect to every listener
    #[command(name = "check_port_connectivity")]
    PortConnectivity {
        /// By default the host of the management API
        #[arg(long)]
        address: Option<String>,
    },
    /// Check that a port has a listener
    #[command(name = "check_port_listener")]
    PortListener { port: u16 },
    /// Check that a protocol has a listener
    #[command(name = "check_protocol_listener")]
    ProtocolListener { protocol: String },
    /// Check that no certificate expires soon
    #[command(name = "check_certificate_expiration")]
    CertificateExpiration {
        #[arg(long, default_value_t = 4)]
        within: u32,
        #[arg(long, default_value = "weeks", value_parser = ["days", "weeks", "months", "years"])]
        unit: String,
    },
    /// Check that the cluster has a majority without this node
    #[command(name = "check_if_node_is_quorum_critical")]
    QuorumCritical,
    /// Wait until this many nodes are running
    #[command(name = "await_online_nodes")]
    OnlineNodes { count: usize },
}

pub(super) fn probe(cx: &Context, probe: &Probe) -> Result<(), Failure> {
    let Context { node, output, .. } = cx;
    match probe {
        Probe::Ping => {
            output.info(&format!("Will ping {node}. This only checks that the process responds."));
            health(cx, "/health/live")?;
            output.passed("Ping succeeded");
        }
        Probe::AwaitStartup => retry(cx, || health(cx, "/health/ready").map(drop))?,
        Probe::Wait { pid, .. } => wait(cx, pid.and_then(Pid::from_raw))?,
        Probe::IsRunning => {
            output.banner(&format!("Asking node {node} for its status"));
            health(cx, "/health/live")?;
            let state = match is_ready(cx) {
                true => "is fully booted and running",
                false => "is not running or has not fully booted yet",
            };
            output.passed(&format!("RabbitMQ on node {node} {state}"));
        }
        Probe::CheckRunning => {
            output.banner(&format!("Checking if RabbitMQ is running on node {node}"));
            health(cx, "/health/ready")?;
            output.passed(&format!("RabbitMQ on node {node} is fully booted and running"));
        }
        Probe::CheckLocalAlarms => {
            output.banner(&format!("Asking node {node} to report any local resource alarms"));
            let report = health(cx, "/health/live")?;
            let alarms = report.local_alarms.unwrap_or(report.alarms).join(", ");
            if !alarms.is_empty() {
                return Err(Code::Unavailable.with(format!("Node {node} has alarms: {alarms}")));
            }
            output.passed(&format!("Node {node} reported no local alarms"));
        }
    }
    Ok(())
}

/// Repeats `attempt` until it succeeds or the time is up.
fn retry<T>(cx: &Context, attempt: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
    let (start, timeout) = (Instant::now(), Duration::from_secs(cx.timeout_s.into()));
    loop {
        let result = attempt();
        // Ahead of the general time limit, which cannot give the reason.
        if result.is_ok() || start.elapsed() + 4 * RETRY_INTERVAL >= timeout {
            return result;
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn wait(cx: &Context, pid: Option<Pid>) -> Result<(), Failure> {
    let Context { node, output, .. } = cx;
    output
        .info(&format!("Waiting for applications 'rabbit_and_plugins' to start on node '{node}'"));
    let has_ended = || pid.is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH));
    let attempt =
        || if has_ended() { Ok(false) } else { health(cx, "/health/ready").map(|_| true) };
    if !retry(cx, attempt).map_err(|last| Code::Timeout.with(last.message))? {
        return Err(Code::Unavailable.with("the process is not running"));
    }
    output.info(&format!("Applications 'rabbit_and_plugins' are running on node '{node}'"));
    Ok(())
}

pub(super) fn is_ready(cx: &Context) -> bool {
    health(cx, "/health/ready").is_ok()
}

pub(super) fn health(cx: &Context, path: &str) -> Result<HealthReport, Failure> {
    let (status, json) = cx.broker.api.answer("GET", path, None)?;
    let report = Reply::<HealthReport>::decode(path, json)?.body;
    if status == 200 {
        return Ok(report);
    }
    let reason = report.reason.unwrap_or(report.status);
    Err(Code::Unavailable.with(format!("Node {} is not ready: {reason}", cx.node)))
}

pub(super) fn check(cx: &Context, check: Check) -> Result<(), Failure> {
    let node = &cx.node;
    let run = |names: &[&str], banner: &str, success: &str| {
        cx.output.banner(banner);
        if let Some(details) = failure_of(cx, names)? {
            return Err(Code::Unavailable.with(details));
        }
        cx.output.passed(success);
        Ok(())
    };
    match check {
        Check::Alarms => run(
            &["alarms"],
            &format!("Asking node {node} to report any local resource alarms"),
            &format!("Node {node} reported no alarms, local or clusterwide"),
        ),
        Check::VirtualHosts => run(
            &["virtual-hosts"],
            &format!("Checking if all vhosts are running on node {node}"),
            &format!("Node {node} reported all vhosts as running"),
        ),
        Check::PortListener { port } => run(
            &["port-listener", &port.to_string()],
            &format!("Asking node {node} if there's an active listener on port {port}"),
            &format!("A listener for port {port} is running on node {node}."),
        ),
        Check::ProtocolListener { protocol } => run(
            &["protocol-listener", &protocol],
            &format!("Asking node {node} if there's an active listener for protocol {protocol}"),
            &format!("A listener for protocol {protocol} is running on node {node}."),
        ),
        Check::CertificateExpiration { within, unit } => run(
            &["certificate-expiration", &within.to_string(), &unit],
            &format!("Checking certificate expiration for all certificates on node {node}"),
            &format!("No certificates are expiring within {within} {unit}."),
        ),
        Check::QuorumCritical => run(
            &["node-is-quorum-critical"],
            &format!("Checking if node {node} is critical for quorum of any queues/streams"),
            &format!("Node {node} reported no queues/streams with minimum quorum"),
        ),
        Check::OnlineNodes { count } => {
            cx.output.info(&format!(
                "Will wait for at least {count} nodes to join the cluster of {node}. Timeout: {} seconds.",
                cx.timeout_s
            ));
            retry(cx, || {
                health(cx, "/health/ready")?;
                let nodes = cx.broker.get::<Vec<Value>>("/api/nodes")?.body;
                match nodes.iter().filter(|node| node["running"] == true).count() {
                    running if running >= count => Ok(()),
                    running => Err(Code::Unavailable.with(format!("nodes running: {running}"))),
                }
            })
            .map_err(|last| Code::Software.with(last.message))
        }
        Check::PortConnectivity { address } => connect(cx, address.as_ref().unwrap_or(&cx.host)),
    }
}

/// The response of a health check of the API, if the check fails.
pub(super) fn failure_of(cx: &Context, names: &[&str]) -> Result<Option<Value>, Failure> {
    match cx.broker.api.answer("GET", &path("health/checks", names), None)? {
        (200, Value::Null) => Err(ApiError::NotJson(cx.url.clone()).into()),
        (200, _) => Ok(None),
        (503, details) => Ok(Some(details)),
        (status, error) => Err(refused("check", status, &error).into()),
    }
}

fn connect(cx: &Context, host: &str) -> Result<(), Failure> {
    let Context { node, output, .. } = cx;
    output.banner(&format!("Testing TCP connections to all active listeners on node {node}"));
    // A failed check lists this node's ports; the overview would come from the leader.
    let details = failure_of(cx, &["port-listener", "0"])?.unwrap_or_default();
    let ports: Vec<u16> = serde_json::from_value(details["ports"].clone())
        .map_err(|_| Code::Unavailable.with(&details))?;
    for port in &ports {
        TcpStream::connect((host, *port)).map_err(|error| {
            Code::Unavailable.with(format!("Connection to port {port} of {host} failed: {error}"))
        })?;
    }
    let ports = join(ports.iter().map(u16::to_string), ", ");
    output.passed(&format!("Successfully connected to ports {ports} on node {node}"));
    Ok(())
}
