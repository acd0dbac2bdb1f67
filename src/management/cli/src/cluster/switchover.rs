//! The commands that switch to a disaster-recovery replica, and its lines in `status`.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{ClusterCliError, Node, PAUSE, SILENT_MS_MAX, name, say};

/// How long a node may take to serve clients after a promotion or a drain. It reads its log first.
const SERVING_WITHIN: Duration = Duration::from_secs(600);

impl Node {
    /// Stops all clients, and waits until the running replicas have everything.
    pub(super) fn drain(&self, timeout: Duration) -> Result<(), ClusterCliError> {
        self.ask("/drain", Some(json!({})))?;
        say(&format!(
            "clients are stopped; waiting up to {} s for the replicas",
            timeout.as_secs()
        ));
        let ready = wait(timeout, || caught_up(&self.ask("/leader", None).ok()?));
        let ready = ready.ok_or(ClusterCliError::Unfinished(
            "the cluster is being drained, but a replica is still behind: run this command again, \
             or `isthmus cluster resume` to serve clients",
        ))?;
        say(&format!("the cluster is drained; ready for `isthmus cluster promote`: {ready}"));
        Ok(())
    }

    /// Ends a drain.
    pub(super) fn resume(&self, force: bool) -> Result<(), ClusterCliError> {
        self.ask("/resume", Some(json!({ "force": force })))?;
        let is_serving = || self.ask("/leader", None).ok().filter(|now| now["serving"] == true);
        wait(SERVING_WITHIN, is_serving).ok_or(ClusterCliError::Unfinished(
            "the drain has ended, but the leader does not serve clients yet: see its log",
        ))?;
        say("the cluster serves clients");
        Ok(())
    }

    /// Promotes this node, and waits until it serves clients.
    pub(super) fn promote(&self, is_confirmed: bool, force: bool) -> Result<(), ClusterCliError> {
        if !is_confirmed {
            return Err(ClusterCliError::Unconfirmed);
        }
        let promoted = self.ask("/promote", Some(json!({ "confirm": true, "force": force })))?;
        let is_serving = || self.ask("", None).ok().filter(|now| now["serving"] == true);
        wait(SERVING_WITHIN, is_serving).ok_or(ClusterCliError::Unfinished(
            "the promotion is stored, but the node does not serve clients yet: see its log, and \
             start it if it is not running",
        ))?;
        let cluster = promoted["cluster"].as_str().unwrap_or("-");
        say(&format!("promoted: this node leads the new cluster {cluster} and serves clients"));
        say(match promoted["drained"].as_str() {
            Some("confirmed") => "the old cluster is drained, so no confirmed message is missing",
            Some("unconfirmed") => {
                "the old cluster was drained when this replica last heard from it: if it was \
                 resumed after that, the later changes are missing"
            }
            _ => "the old cluster was not drained: changes within the replica's lag are missing",
        });
        say("bridges and outgoing deliveries are paused until `isthmus resume-outgoing`");
        Ok(())
    }
}

fn wait<T>(timeout: Duration, mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let found = check();
        if found.is_some() || start.elapsed() >= timeout {
            return found;
        }
        std::thread::sleep(PAUSE);
    }
}

/// The running replicas of a drained cluster, once there are some and all have the leader's log.
fn caught_up(leader: &Value) -> Option<String> {
    let members = leader["members"].as_array().filter(|_| leader["drain"] == "complete")?;
    let is_running = |one: &&Value| one["silent_ms"].as_u64().is_some_and(|ms| ms < SILENT_MS_MAX);
    let running = members.iter().filter(|one| one["replica"] == true).filter(is_running);
    let names = running.map(|one| (one["lag"] == 0).then(|| name(one, members)));
    let names: Vec<String> = names.collect::<Option<_>>()?;
    (!names.is_empty()).then(|| names.join(", "))
}

/// Whether the status is that of a replica that has lost contact with the leader.
pub(super) fn is_cut_off(status: &Value) -> bool {
    status["role"] == "replica"
        && status["leader_silent_ms"].as_u64().is_none_or(|ms| ms >= SILENT_MS_MAX)
}

/// The lines of `status` about replicas and a drain.
pub(super) fn lines(status: &Value, members: &[Value]) -> Vec<String> {
    let lag = |one: &Value| {
        let (seconds, bytes) = (one["lag_seconds"].as_f64()?, one["lag_bytes"].as_u64()?);
        Some(format!("replica {}: lag {seconds:.1} s, {bytes} bytes", name(one, members)))
    };
    let mut lines: Vec<String> = members.iter().filter_map(lag).collect();
    if is_cut_off(status) {
        lines.push(match status["leader_silent_ms"].as_u64() {
            Some(ms) => format!("this replica has not heard from a leader for {} s", ms / 1000),
            None => "this replica has not heard from a leader since it started".to_owned(),
        });
    }
    if status["drain"] == "requested" || status["drain"] == "complete" {
        let text = "the cluster is drained and serves no clients until `isthmus cluster resume`";
        lines.push(text.to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_waits_for_all_running_replicas() {
        let replica = |node: u64, lag: u64, ms: u64| json!({ "node": node, "replica": true, "lag": lag, "silent_ms": ms });
        let ready = |drain: &str, members: &[Value]| {
            caught_up(&json!({ "drain": drain, "members": members }))
        };
        assert_eq!(ready("requested", &[replica(4, 0, 10)]), None);
        assert_eq!(ready("complete", &[replica(4, 0, 10), replica(5, 1, 10)]), None);
        assert_eq!(ready("complete", &[replica(4, 0, 9_000)]), None);
        let one_is_down = [replica(4, 0, 10), replica(5, 7, 9_000)];
        assert_eq!(ready("complete", &one_is_down).as_deref(), Some("node 4"));
    }
}
