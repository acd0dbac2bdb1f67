//! Health checks.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use clap::Subcommand;
use isthmus_api::health::HealthReport;
use serde_json::Value;

use super::failure::{Code, Failure};
use super::output::join;
use super::{Context, path};
use crate::api_client::{ApiError, Reply, refused};

const RETRY_INTERVAL: Duration = Duration::from_millis(250);

// The checks that need no login.
#[derive(Clone, Copy, Subcommand)]
#[command(rename_all = "snake_case")]
pub(super) enum Probe {
    /// Check that the process responds
    Ping,
    /// Wait until the node serves clients
    AwaitStartup,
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
}

pub(super) fn probe(cx: &Context, probe: Probe) -> Result<(), Failure> {
    let Context { node, output, .. } = cx;
    match probe {
        Probe::Ping => {
            output.info(&format!("Will ping {node}. This only checks that the process responds."));
            health(cx, "/health/live")?;
            output.passed("Ping succeeded");
        }
        Probe::AwaitStartup => {
            let (start, timeout) = (Instant::now(), Duration::from_secs(cx.timeout_s.into()));
            while let Err(failure) = health(cx, "/health/ready") {
                // Ahead of the general time limit, which cannot give the reason.
                if start.elapsed() + 4 * RETRY_INTERVAL >= timeout {
                    return Err(failure);
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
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

fn health(cx: &Context, path: &str) -> Result<HealthReport, Failure> {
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
        Check::PortConnectivity { address } => connect(cx, address.as_ref().unwrap_or(&cx.host)),
    }
}

/// The response of a health check of the API, if the check fails.
fn failure_of(cx: &Context, names: &[&str]) -> Result<Option<Value>, Failure> {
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
