//! `isthmus cluster`: requests to the HTTP listener of any node of a cluster.

mod switchover;

use std::io::{self, Write};
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand};
use hyper::Request;
use isthmus_api::cluster::{
    ClusterMember, ClusterMemberRole, ClusterRefusal, ClusterState, ClusterView, JoinCluster,
    RemoveMember, TransferLeadership,
};
use isthmus_api::common::{ErrorResponse, Object};
use isthmus_api::field;
use isthmus_outbound::BlockingClient;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Address;
use crate::Host;
use crate::LocalCredential;
use crate::api_client::{ApiError, Reply, connection_advice, http_client};
use crate::table::cell;
use crate::units::seconds_in;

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
    /// Remove a member permanently, unless the cluster would lose its majority
    Remove {
        /// The node's number, as `status` shows it
        #[arg(value_name = "NODE")]
        member: u64,
    },
    /// Transfer leadership to another member
    Transfer {
        /// The number of the new leader; by default the healthy node with the least lag
        #[arg(value_name = "NODE")]
        member: Option<u64>,
    },
    /// Stop serving clients and wait until the replicas have all data, for a planned switchover
    Drain {
        /// How long to wait for the replicas
        #[arg(long, value_name = "DURATION", default_value = "300s", value_parser = seconds_in::<u64>(0..=u64::MAX))]
        timeout: u64,
    },
    /// Serve clients again after `drain` or a fence
    Resume {
        /// Resume even if the cluster is fenced, or a replica does not respond and may have been promoted
        #[arg(long)]
        force: bool,
    },
    /// Make this disaster-recovery replica the only node of a new cluster
    Promote {
        /// Confirm that the old site is off or drained
        #[arg(long)]
        yes: bool,
        /// Promote even if the old site still responds, and never fence it, as in a drill
        #[arg(long)]
        force: bool,
        /// Accept this node's clock although it was ahead of its cluster's
        #[arg(long)]
        trust_clock: bool,
    },
    /// Make this surviving node the only node of a new cluster, after the majority was lost
    Recover {
        /// Confirm that the other nodes are permanently lost; without it, show what may be lost
        #[arg(long)]
        yes: bool,
        /// Accept this node's clock although it was ahead of its cluster's
        #[arg(long)]
        trust_clock: bool,
    },
}

/// Why the command failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterCliError {
    /// The node's address is not known.
    #[error("listeners.http is off: give the node's URL with --url")]
    NoUrl,
    /// The URL, the CA file or the response cannot be used.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The node cannot be reached, or did not answer.
    #[error("{url}: {what}")]
    Unreached {
        /// The URL of the request.
        url: String,
        /// What went wrong.
        what: String,
    },
    /// A promotion needs a confirmation.
    #[error(
        "a promotion cannot be undone, and cannot stop an unreachable site: make sure that the old \
         site is off or drained, then run this command with --yes"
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
    let is_for_any_node = matches!(
        args.command,
        ClusterCommand::Status { .. }
            | ClusterCommand::Transfer { .. }
            | ClusterCommand::Remove { .. }
    );
    if args.address.is_list() && !is_for_any_node {
        let why = "this command acts on one node: give only its URL with --url";
        return Err(ClusterCliError::Refused(why.to_owned()));
    }
    let url = args.address.url(host);
    let local = host.local_credential(url.as_deref());
    let base = local.map(|local| local.base()).or(url.clone()).ok_or(ClusterCliError::NoUrl)?;
    let node = Node {
        client: http_client(&base, args.address.tls_files())?,
        base: base.trim_end_matches('/').to_owned(),
        url,
        host,
    };
    match &args.command {
        ClusterCommand::Status { json } => {
            let status = node.status()?;
            match &status.body {
                _ if *json => say(&format!("{:#}", status.json)),
                ClusterState::Forming { .. } => say("this node is not a member yet: it is forming"),
                ClusterState::Starting { .. } => {
                    say("this node is not a member yet: it is starting")
                }
                ClusterState::Member(view) => show(view),
            }
        }
        ClusterCommand::Init => {
            node.post("/init", &Object::new())?;
            say("this node is forming a new cluster");
        }
        ClusterCommand::Join { address } => {
            node.post("/join", &JoinCluster { address: address.clone() })?;
            say("join requested; `isthmus cluster status` shows when this node has joined");
        }
        ClusterCommand::Remove { member } => {
            let (id, name) = node.member(*member);
            node.post("/remove", &RemoveMember { member: id })?;
            say(&format!("{name} removed"));
        }
        ClusterCommand::Transfer { member } => {
            let id = member.map(|member| node.member(member).0);
            let before = into_view(node.get("")?).and_then(|view| view.leader);
            node.post("/transfer", &TransferLeadership { member: id })?;
            say(&node.new_leader(before.filter(|before| id != Some(*before))));
        }
        ClusterCommand::Drain { timeout } => node.drain(Duration::from_secs(*timeout))?,
        ClusterCommand::Resume { force } => node.resume(*force)?,
        ClusterCommand::Promote { yes, force, trust_clock } => {
            node.promote(*yes, *force, *trust_clock)?
        }
        ClusterCommand::Recover { yes, trust_clock } => node.recover(*yes, *trust_clock)?,
    }
    Ok(())
}

/// The node that is asked.
struct Node<'h> {
    client: BlockingClient,
    base: String,
    /// As given or configured.
    url: Option<String>,
    host: &'h dyn Host,
}

impl Node<'_> {
    /// What the node knows. Only the leader knows how far each member is behind, so the members are
    /// as it sees them, if it answers.
    fn status(&self) -> Result<Reply<ClusterState>, ClusterCliError> {
        let mut status = self.get("")?;
        if let ClusterState::Member(view) = &mut status.body
            && view.role != ClusterMemberRole::Leader
            // Without one, the request would wait for an election.
            && view.leader.is_some()
            && view.no_majority.is_none()
            && !switchover::is_cut_off(view)
            && let Ok(Reply { body: ClusterState::Member(leader), mut json }) = self.get("/leader")
        {
            let members = field!(ClusterView, members);
            status.json[members] = json[members].take();
            view.members = leader.members;
        }
        Ok(status)
    }

    /// The ID and the name of the member that is meant by `number`: a node's number, or the ID of
    /// one of several members that a node has been. The broker refuses what is neither.
    fn member(&self, number: u64) -> (u64, String) {
        let members = &self.status().ok().and_then(into_view).unwrap_or_default().members;
        let of_node: Vec<_> = members.iter().filter(|one| u64::from(one.node) == number).collect();
        match &of_node[..] {
            [only] => (only.member, name(only, members)),
            _ => {
                let exact = members.iter().find(|one| one.member == number);
                (number, exact.map_or_else(|| format!("member {number}"), |one| name(one, members)))
            }
        }
    }

    /// Who leads instead of the member `before`. The node that is asked may learn of it a moment
    /// later.
    fn new_leader(&self, before: Option<u64>) -> String {
        for _ in 0..ATTEMPTS {
            let members = &self.view("").unwrap_or_default().members;
            let leader = members.iter().find(|one| one.leader);
            if let Some(leader) = leader.filter(|one| Some(one.member) != before) {
                return format!("{} is now the leader", name(leader, members));
            }
            std::thread::sleep(PAUSE);
        }
        "leadership transferred".to_owned()
    }

    /// `None` if the request fails, or the node is not a member.
    fn view(&self, path: &str) -> Option<ClusterView> {
        self.get(path).ok().and_then(into_view)
    }

    fn get(&self, path: &str) -> Result<Reply<ClusterState>, ClusterCliError> {
        Ok(Reply::decode(&self.base, self.request(path, None)?)?)
    }

    fn post(&self, path: &str, body: &impl Serialize) -> Result<Value, ClusterCliError> {
        self.request(path, Some(json!(body)))
    }

    fn request(&self, path: &str, body: Option<Value>) -> Result<Value, ClusterCliError> {
        // Read each time, because a promotion restarts the node.
        let local = self.host.local_credential(self.url.as_deref());
        let base = local.as_ref().map_or_else(|| self.base.clone(), LocalCredential::base);
        let url = format!("{base}/api/cluster{path}");
        let unreached = |what: String| ClusterCliError::Unreached { url: self.base.clone(), what };
        let authorization = format!("Bearer {}", self.host.cluster_token());
        let mut request = Request::builder().uri(url).header("authorization", authorization);
        if let Some(local) = local {
            request = request.header(LocalCredential::HEADER, local.secret);
        }
        let request = match body {
            None => request.body(Bytes::new()),
            Some(body) => request
                .method("POST")
                .header("content-type", "application/json")
                .body(body.to_string().into()),
        };
        let request = request.map_err(|error| unreached(error.to_string()))?;
        let response = self.client.send(request, Some(TIMEOUT));
        let response = response
            .map_err(|error| unreached(format!("{error}; {}", connection_advice(&error))))?;
        let value: Value = serde_json::from_slice(response.body()).unwrap_or(Value::Null);
        if response.status().is_success() {
            return Ok(value);
        }
        // A standby whose leader does not respond sends a reason too.
        let why = ErrorResponse::deserialize(&value)
            .map(|error| error.reason)
            .or_else(|_| ClusterRefusal::deserialize(&value).map(|refusal| refusal.error));
        let base = &self.base;
        Err(ClusterCliError::Refused(match (response.status().as_u16(), why) {
            (404, _) => format!(
                "the broker at {base} is not in a cluster; see [cluster] in its configuration"
            ),
            (401, Ok(why)) => format!(
                "access denied: {why}; on a node, run the command as root or as the broker's account, \
                 with its --config. Elsewhere, set ISTHMUS__CLUSTER__TOKEN, or see the nodes with \
                 `isthmus status`"
            ),
            (503, Ok(why)) => format!("the cluster is unavailable: {why}"),
            (_, Ok(why)) => why,
            (_, Err(_)) => return Err(ApiError::NotJson(base.clone()).into()),
        }))
    }
}

fn into_view(reply: Reply<ClusterState>) -> Option<ClusterView> {
    if let ClusterState::Member(view) = reply.body { Some(view) } else { None }
}

fn show(status: &ClusterView) {
    let members = &status.members;
    // Consensus calls a node the leader until it hears of a later term.
    let is_isolated = status.no_majority.is_some()
        || status.role == ClusterMemberRole::Leader && !has_majority(members, status.member);
    say(&format!(
        "cluster {}, term {}, this is node {} ({}), log {} committed {}",
        cell(&status.cluster),
        status.term,
        status.node,
        if is_isolated { "no majority".to_owned() } else { cell(&status.role) },
        status.last,
        status.committed,
    ));
    say(&format!(
        "{:<24} {:<24} {:<8} {:>10} {:>17}  state",
        "node", "address", "role", "lag", "last contact (ms)"
    ));
    for member in members {
        let problems = match member.problems.is_empty() {
            true => String::new(),
            false => format!(" ({})", member.problems.join(", ")),
        };
        let role = match (member.leader && !is_isolated, member.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) if member.replica => "replica",
            (false, false) => "learner",
        };
        say(&format!(
            "{:<24} {:<24} {:<8} {:>10} {:>17}  {}",
            // The heading says it already.
            name(member, members).trim_start_matches("node "),
            member.address,
            role,
            cell(&member.lag),
            cell(&member.silent_ms),
            state(member, members, status.member).to_owned() + &problems,
        ));
    }
    switchover::lines(status).iter().for_each(|line| say(line));
    if is_isolated {
        let reason = status.no_majority.as_deref();
        say(reason.unwrap_or("there is no leader: this node cannot reach a majority of the voters"));
    }
    if let Some(text) = format_held_back(status) {
        say(&text);
    }
}

/// Whether a member is running. Only the leader knows that of others.
fn state(member: &ClusterMember, members: &[ClusterMember], responder: u64) -> &'static str {
    let is_leaders_view = members.iter().any(|one| one.lag.is_some());
    match member.silent_ms {
        Some(..SILENT_MS_MAX) => "running",
        _ if member.member == responder => "running",
        _ if !is_leaders_view => "unknown",
        _ if member.leader => "running",
        _ => "down",
    }
}

/// Whether more than half of the voters may be running.
fn has_majority(members: &[ClusterMember], responder: u64) -> bool {
    let voters = members.iter().filter(|one| one.voter);
    let down = voters.clone().filter(|one| state(one, members, responder) == "down");
    down.count() * 2 < voters.count()
}

/// Which members keep a later format of the data from beginning, if any do.
fn format_held_back(status: &ClusterView) -> Option<String> {
    let (in_use, newest) = (status.format?, status.newest_format?);
    if in_use >= newest {
        return None;
    }
    let members = &status.members;
    let waits = members.iter().filter(|member| status.format_waits_for.contains(&member.member));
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
fn name(member: &ClusterMember, members: &[ClusterMember]) -> String {
    let node = member.node;
    match members.iter().filter(|other| other.node == node).count() {
        0 | 1 => format!("node {node}"),
        _ => format!("node {node} (member {})", member.member),
    }
}

fn say(text: &str) {
    // An error means that the reader has closed the pipe.
    writeln!(io::stdout(), "{text}").ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, lag: Option<u64>, silent_ms: Option<u64>) -> ClusterMember {
        ClusterMember {
            member: id,
            node: id as u16,
            voter: true,
            lag,
            silent_ms,
            ..ClusterMember::default()
        }
    }

    #[test]
    fn status_names_the_members_that_hold_a_format_back() {
        let held_back = |in_use, format_waits_for| {
            format_held_back(&ClusterView {
                format: Some(in_use),
                newest_format: Some(7),
                format_waits_for,
                members: vec![member(1, None, None), member(2, None, None)],
                ..ClusterView::default()
            })
        };
        let text = held_back(6, vec![2]).expect("a line");
        assert!(text.starts_with("data format 6; format 7 is enabled once"), "{text}");
        assert!(text.ends_with("leader: node 2"), "{text}");
        let text = held_back(6, vec![]).expect("a line");
        assert_eq!(text, "data format 6; upgrading to format 7 shortly");
        assert_eq!(held_back(7, vec![]), None);
    }

    #[test]
    fn a_survivor_has_no_majority() {
        let voter = |id, ms| member(id, Some(0), Some(ms));
        assert!(has_majority(&[voter(1, 0)], 1));
        assert!(has_majority(&[voter(1, 0), voter(2, 20), voter(3, 9_000)], 1));
        assert!(!has_majority(&[voter(1, 0), voter(2, 9_000), voter(3, 9_000)], 1));
    }

    #[test]
    fn only_the_leader_knows_who_is_down() {
        let states = |members: &[ClusterMember]| {
            members.iter().map(|one| state(one, members, 1)).collect::<Vec<_>>()
        };
        let of_leader = [
            ClusterMember { leader: true, ..member(1, Some(0), None) },
            member(2, Some(0), Some(20)),
            member(3, Some(7), Some(9_000)),
            member(4, None, None),
        ];
        assert_eq!(states(&of_leader), ["running", "running", "down", "down"]);
        let of_standby = [1, 2].map(|id| member(id, None, None));
        assert_eq!(states(&of_standby), ["running", "unknown"]);
    }

    #[test]
    fn members_are_called_by_their_node_while_that_is_clear() {
        let members = [1, 2, 65_538].map(|id| member(id, None, None));
        assert_eq!(name(&members[0], &members), "node 1");
        assert_eq!(name(&members[2], &members), "node 2 (member 65538)");
    }
}
