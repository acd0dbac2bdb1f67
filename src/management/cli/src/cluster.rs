//! `isthmus cluster`: requests to the HTTP listener of any node of a cluster.

mod switchover;

use std::io::{self, Write};
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand};
use hyper::Request;
use isthmus_outbound::BlockingClient;
use serde_json::{Value, json};

use crate::Address;
use crate::Host;
use crate::api_client::{ApiError, http_client};

/// How often and at which intervals a node is asked who leads after a hand-over.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(100);

/// A member that was silent for this long is down, as in the health model.
const SILENT_MS_MAX: u64 = 3_000;

/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The arguments of `isthmus cluster`.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(flatten)]
    address: Address,
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Show the members, the leader and each member's replication lag
    Status {
        /// Print the node's response in JSON
        #[arg(long)]
        json: bool,
    },
    /// Form a single-node cluster that other nodes can join
    Init,
    /// Join this node to a cluster, unless it is already a member
    Join {
        /// The peer address of any member, such as a.example:7001
        address: String,
    },
    /// Remove a member permanently
    Remove {
        /// The node's number, as `status` shows it
        #[arg(value_name = "NODE")]
        member: u64,
    },
    /// Transfer leadership to another member
    Transfer {
        /// The number of the new leader; by default the node with the least lag
        #[arg(value_name = "NODE")]
        member: Option<u64>,
    },
    /// Stop serving clients and wait until the replicas have all data, for a planned switchover
    Drain {
        /// How many seconds to wait for the replicas
        #[arg(long, value_name = "SECONDS", default_value_t = 300)]
        timeout: u64,
    },
    /// Serve clients again after `drain`
    Resume {
        /// Resume even if a replica does not respond, and may have been promoted
        #[arg(long)]
        force: bool,
    },
    /// Make this disaster-recovery replica the only node of a new cluster
    Promote {
        /// Confirm that the old site is off or drained
        #[arg(long)]
        yes: bool,
        /// Promote even if the old site still responds
        #[arg(long)]
        force: bool,
    },
}

/// Why the command failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterCliError {
    /// The node's address is not known.
    #[error("listeners.http is off: give the node's URL with --url")]
    NoUrl,
    /// The URL or the CA file cannot be used.
    #[error(transparent)]
    Address(#[from] ApiError),
    /// The node cannot be reached, or did not answer.
    #[error("{url}: {what}")]
    Unreached {
        /// The URL of the request.
        url: String,
        /// What went wrong.
        what: String,
    },
    /// The number is that of a node, and of an earlier member that this node was.
    #[error(
        "member {node} no longer exists: node {node} lost its data and is now member {member}; to \
         remove it, specify that member id"
    )]
    Later {
        /// The number that was given.
        node: u64,
        /// The member that the node is now.
        member: u64,
    },
    /// A promotion needs a confirmation.
    #[error(
        "a promotion cannot be undone, and does not stop the old site: make sure that the old site \
         is off or drained, then run this command with --yes"
    )]
    Unconfirmed,
    /// The request was accepted, but its result did not come in time.
    #[error("{0}")]
    Unfinished(&'static str),
    /// The node has refused the request.
    #[error("{0}")]
    Refused(String),
}

/// Runs the command.
///
/// # Errors
/// [`ClusterCliError`]
pub fn run(args: &ClusterArgs, host: &dyn Host) -> Result<(), ClusterCliError> {
    let url = args.address.url(host).ok_or(ClusterCliError::NoUrl)?;
    let node = Node {
        client: http_client(&url, args.address.tls_files())?,
        base: url.trim_end_matches('/').to_owned(),
        token: host.cluster_token().to_owned(),
    };
    match &args.command {
        ClusterCommand::Status { json } => {
            let status = node.status()?;
            if *json { say(&format!("{status:#}")) } else { show(&status) }
        }
        ClusterCommand::Init => {
            node.ask("/init", Some(json!({})))?;
            say("this node is forming a new cluster");
        }
        ClusterCommand::Join { address } => {
            node.ask("/join", Some(json!({ "address": address })))?;
            say("join requested; `isthmus cluster status` shows when this node has joined");
        }
        ClusterCommand::Remove { member } => {
            let (id, name) = node.member(*member);
            // The old member may have been meant, which goes by itself once the new one has joined.
            if id != *member && !node.is_replica(id) {
                return Err(ClusterCliError::Later { node: *member, member: id });
            }
            node.ask("/remove", Some(json!({ "member": id })))?;
            say(&format!("{name} removed"));
        }
        ClusterCommand::Transfer { member } => {
            let id = member.map(|member| node.member(member).0);
            let before = node.ask("", None)?["leader"].as_u64();
            node.ask("/transfer", Some(json!({ "member": id })))?;
            say(&node.new_leader(before.filter(|before| id != Some(*before))));
        }
        ClusterCommand::Drain { timeout } => node.drain(Duration::from_secs(*timeout))?,
        ClusterCommand::Resume { force } => node.resume(*force)?,
        ClusterCommand::Promote { yes, force } => node.promote(*yes, *force)?,
    }
    Ok(())
}

/// The node that is asked.
struct Node {
    client: BlockingClient,
    base: String,
    token: String,
}

impl Node {
    /// What the node knows. Only the leader knows how far each member is behind, so the members are
    /// as it sees them, if it answers.
    fn status(&self) -> Result<Value, ClusterCliError> {
        let mut status = self.ask("", None)?;
        if status["state"] == "member"
            && status["role"] != "leader"
            // Without one, the question would wait for an election.
            && !status["leader"].is_null()
            && !switchover::is_cut_off(&status)
            && let Ok(mut leader) = self.ask("/leader", None)
        {
            status["members"] = leader["members"].take();
        }
        Ok(status)
    }

    /// The id and the name of the member that is meant by `number`: a node's number, or the id of
    /// one of several members that a node has been. The broker refuses what is neither.
    fn member(&self, number: u64) -> (u64, String) {
        let status = self.status().unwrap_or_default();
        let members = status["members"].as_array().map_or(&[][..], Vec::as_slice);
        let of_node: Vec<&Value> = members.iter().filter(|one| one["node"] == number).collect();
        match &of_node[..] {
            [only] => (only["member"].as_u64().unwrap_or(number), name(only, members)),
            _ => {
                let exact = members.iter().find(|one| one["member"] == number);
                (number, exact.map_or_else(|| format!("member {number}"), |one| name(one, members)))
            }
        }
    }

    fn is_replica(&self, id: u64) -> bool {
        let status = self.ask("", None).unwrap_or_default();
        let mut members = status["members"].as_array().into_iter().flatten();
        members.any(|one| one["member"] == id && one["replica"] == true)
    }

    /// Who leads instead of the member `before`. The node that is asked may learn of it a moment
    /// later.
    fn new_leader(&self, before: Option<u64>) -> String {
        for _ in 0..ATTEMPTS {
            let status = self.ask("", None).unwrap_or_default();
            let members = status["members"].as_array().map_or(&[][..], Vec::as_slice);
            let leader = members.iter().find(|one| one["leader"] == true);
            if let Some(leader) = leader.filter(|one| one["member"].as_u64() != before) {
                return format!("{} is now the leader", name(leader, members));
            }
            std::thread::sleep(PAUSE);
        }
        "leadership transferred".to_owned()
    }

    fn ask(&self, path: &str, body: Option<Value>) -> Result<Value, ClusterCliError> {
        let url = format!("{}/api/cluster{path}", self.base);
        let unreached = |what: String| ClusterCliError::Unreached { url: self.base.clone(), what };
        let authorization = format!("Bearer {}", self.token);
        let request = Request::builder().uri(url).header("authorization", authorization);
        let request = match body {
            None => request.body(Bytes::new()),
            Some(body) => request
                .method("POST")
                .header("content-type", "application/json")
                .body(body.to_string().into()),
        };
        let request = request.map_err(|error| unreached(error.to_string()))?;
        let answer = self.client.send(request, Some(TIMEOUT));
        let answer = answer.map_err(|error| unreached(error.to_string()))?;
        let value: Value = serde_json::from_slice(answer.body()).unwrap_or(Value::Null);
        if answer.status().is_success() {
            return Ok(value);
        }
        // The answer of a standby has both if its leader does not answer.
        let why = value.get("reason").or_else(|| value.get("error")).and_then(Value::as_str);
        let why = why.filter(|_| answer.status() != 404).unwrap_or("it has no cluster");
        Err(ClusterCliError::Refused(format!("{}: {why}", answer.status())))
    }
}

fn show(status: &Value) {
    let text = |key: &str| status.get(key).and_then(Value::as_str).unwrap_or("-").to_owned();
    let number = |value: &Value, key: &str| {
        value.get(key).and_then(Value::as_u64).map_or_else(|| "-".to_owned(), |n| n.to_string())
    };
    if text("state") != "member" {
        return say(&format!("this node is not a member yet: it is {}", text("state")));
    }
    let members = status.get("members").and_then(Value::as_array).cloned().unwrap_or_default();
    // Consensus calls a node the leader until it hears of a later term.
    let is_isolated = text("role") == "leader" && !has_majority(&members, &status["member"]);
    say(&format!(
        "cluster {}, term {}, this is node {} ({}), log {} committed {}",
        text("cluster"),
        number(status, "term"),
        number(status, "node"),
        if is_isolated { "no majority".to_owned() } else { text("role") },
        number(status, "last"),
        number(status, "committed"),
    ));
    say(&format!(
        "{:<24} {:<24} {:<8} {:>10} {:>10}  state",
        "node", "address", "role", "lag", "silent ms"
    ));
    for member in &members {
        let is = |key: &str| member.get(key).and_then(Value::as_bool).unwrap_or(false);
        let role = match (is("leader") && !is_isolated, is("voter")) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) if is("replica") => "replica",
            (false, false) => "learner",
        };
        say(&format!(
            "{:<24} {:<24} {:<8} {:>10} {:>10}  {}",
            // The heading says it already.
            name(member, &members).trim_start_matches("node "),
            member.get("address").and_then(Value::as_str).unwrap_or("-"),
            role,
            number(member, "lag"),
            number(member, "silent_ms"),
            state(member, &members, &status["member"]),
        ));
    }
    switchover::lines(status, &members).iter().for_each(|line| say(line));
    if is_isolated {
        say("there is no leader: this node cannot reach a majority of the voters");
    }
    if let Some(text) = format_held_back(status, &members) {
        say(&text);
    }
}

/// Whether a member is running. Only the leader knows that of others; `asked` is the member that has
/// answered.
fn state(member: &Value, members: &[Value], asked: &Value) -> &'static str {
    let is_leaders_view = members.iter().any(|one| one["lag"].is_u64());
    match member["silent_ms"].as_u64() {
        Some(..SILENT_MS_MAX) => "running",
        _ if member["member"] == *asked => "running",
        _ if !is_leaders_view => "unknown",
        _ if member["leader"] == true => "running",
        _ => "down",
    }
}

/// Whether more than half of the voters may be running.
fn has_majority(members: &[Value], asked: &Value) -> bool {
    let voters = members.iter().filter(|one| one["voter"] == true);
    let down = voters.clone().filter(|one| state(one, members, asked) == "down");
    down.count() * 2 < voters.count()
}

/// Which members keep a later format of the data from beginning, if any do.
fn format_held_back(status: &Value, members: &[Value]) -> Option<String> {
    let number = |key: &str| status.get(key).and_then(Value::as_u64);
    let (in_use, newest) = (number("format")?, number("newest_format")?);
    if in_use >= newest {
        return None;
    }
    let waits = status.get("format_waits_for").and_then(Value::as_array)?;
    let waits = members.iter().filter(|member| waits.contains(&member["member"]));
    let waits: Vec<String> = waits.map(|member| name(member, members)).collect();
    Some(if waits.is_empty() {
        format!("data format {in_use}; upgrading to format {newest} shortly")
    } else {
        format!(
            "data format {in_use}; format {newest} is enabled once these nodes run a release that \
             supports it and have connected to the leader: {}",
            waits.join(", ")
        )
    })
}

/// A member by its node. A node that lost its data is a new member, and the old one stays until it is
/// removed: then the ids tell them apart.
fn name(member: &Value, members: &[Value]) -> String {
    let node = &member["node"];
    match members.iter().filter(|other| other["node"] == *node).count() {
        0 | 1 => format!("node {node}"),
        _ => format!("node {node} (member {})", member["member"]),
    }
}

fn say(text: &str) {
    // An error means that the reader has closed the pipe.
    writeln!(io::stdout(), "{text}").ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_names_the_members_that_hold_a_format_back() {
        let status = |in_use: u64, waits: Value| json!({ "format": in_use, "newest_format": 3, "format_waits_for": waits });
        let members = [json!({ "node": 1, "member": 1 }), json!({ "node": 2, "member": 2 })];
        let held_back = |status: Value| format_held_back(&status, &members);
        let text = held_back(status(2, json!([2]))).expect("a line");
        assert!(text.starts_with("data format 2; format 3 is enabled once"), "{text}");
        assert!(text.ends_with("leader: node 2"), "{text}");
        let text = held_back(status(2, json!([]))).expect("a line");
        assert_eq!(text, "data format 2; upgrading to format 3 shortly");
        assert_eq!(held_back(status(3, json!([]))), None);
        assert_eq!(held_back(json!({})), None, "an older node");
    }

    #[test]
    fn a_survivor_has_no_majority() {
        let voter =
            |id: u64, ms: u64| json!({ "member": id, "voter": true, "lag": 0, "silent_ms": ms });
        assert!(has_majority(&[voter(1, 0)], &json!(1)));
        assert!(has_majority(&[voter(1, 0), voter(2, 20), voter(3, 9_000)], &json!(1)));
        assert!(!has_majority(&[voter(1, 0), voter(2, 9_000), voter(3, 9_000)], &json!(1)));
    }

    #[test]
    fn only_the_leader_knows_who_is_down() {
        let states = |members: &[Value]| {
            members.iter().map(|one| state(one, members, &json!(1))).collect::<Vec<_>>()
        };
        let of_leader = [
            json!({ "member": 1, "leader": true, "lag": 0 }),
            json!({ "member": 2, "lag": 0, "silent_ms": 20 }),
            json!({ "member": 3, "lag": 7, "silent_ms": 9_000 }),
            json!({ "member": 4 }),
        ];
        assert_eq!(states(&of_leader), ["running", "running", "down", "down"]);
        let of_standby = [json!({ "member": 1 }), json!({ "member": 2 })];
        assert_eq!(states(&of_standby), ["running", "unknown"]);
    }

    #[test]
    fn members_are_called_by_their_node_while_that_is_clear() {
        let members = [
            json!({ "node": 1, "member": 1 }),
            json!({ "node": 2, "member": 2 }),
            json!({ "node": 2, "member": 65_538 }),
        ];
        assert_eq!(name(&members[0], &members), "node 1");
        assert_eq!(name(&members[2], &members), "node 2 (member 65538)");
    }
}
