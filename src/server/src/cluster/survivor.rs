//! `isthmus cluster recover`: the checks before a surviving voter is promoted like a replica.

use futures_util::future::join_all;
use isthmus_broker::cluster::member::{ChangeError, Member};

use super::control::Hello;
use super::forming::Forming;

/// Checks that this node may recover its cluster. Returns what may be lost, for the operator.
pub(super) async fn check_recovery(
    forming: &Forming,
    member: &Member,
) -> Result<String, ChangeError> {
    if forming.is_replica() {
        let reason = "this node is a replica: use `isthmus cluster promote`";
        return Err(ChangeError::Refused(reason.to_owned()));
    }
    let survey = member.check_recovery().await?;
    let own = member.last_entry().await;
    let hellos = join_all(survey.running.iter().map(|peer| forming.hello(&peer.addr))).await;
    for (peer, hello) in survey.running.iter().zip(hellos) {
        let problem = match hello {
            Ok(Hello { last: Some(last), last_term: Some(last_term), .. }) => {
                if (last_term, last) <= (own.term, own.index) {
                    continue;
                }
                "has newer data than this node: recover or promote that node instead".to_owned()
            }
            Ok(_) => "is starting, and may have newer data than this node: try again".to_owned(),
            Err(error) => format!("may have newer data than this node ({error}): try again"),
        };
        let node = peer.id.node();
        let reason = format!("node {node} {problem}, or stop it to discard its data");
        return Err(ChangeError::Refused(reason));
    }
    let unreachable = survey.unreachable.iter();
    let mut lines: Vec<_> =
        unreachable.map(|(node, error)| format!("node {node} is unreachable: {error}")).collect();
    if let Some(silent) = member.status().leader_silent {
        lines.push(format!("this node last followed a leader {} s ago", silent.as_secs()));
    }
    lines.push(match member.leader_commit().filter(|commit| *commit > own.index) {
        Some(commit) => format!(
            "this node is behind: the cluster had committed entry {commit}, so at least {} \
             committed entries are lost",
            commit - own.index
        ),
        None => "this node cannot tell whether it is behind".to_owned(),
    });
    lines.push(format!(
        "this node's log ends at entry {}: messages and definitions that the other nodes confirmed \
         after it are lost, and messages that were acknowledged after it are delivered again",
        own.index
    ));
    Ok(lines.join("\n"))
}
