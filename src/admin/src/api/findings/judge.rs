//! From figures to findings.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use isthmus_broker::{Settings, Topology};
use isthmus_model::jms::DEAD_LETTER_QUEUE;
use isthmus_model::{Destination, SettingKind, Value};

use super::super::view::View;
use crate::mirror::{Marks, Placed, Queues, Wanted, now_ms};
use crate::{Alarms, Cluster, Snapshot, pace};

/// Queues that are named for each kind of finding: those with most messages.
const NAMED_MAX: usize = 10;

/// How long a queue may be without a consumer.
const WITHOUT_CONSUMER: Duration = Duration::from_secs(15);

/// How long a trend must have been seen.
const TREND: Duration = Duration::from_secs(60);

/// A disk that will be short within this time at the present pace is reported.
const DISK_SHORT_WITHIN_S: f64 = 24.0 * 3600.0;

/// Certificates are to be renewed this early.
const RENEW_WITHIN_S: i64 = 14 * 24 * 3600;

/// New connections a second that are too many: clients that connect for each message, or fail.
const RECONNECTS: f64 = 5.0;

/// Entries that a node may be behind the leader.
const LAG_MAX: u64 = 100_000;

/// Queues of MQTT sessions, in which messages wait for clients that are away: that is what they are for.
const OF_SESSIONS: &str = "mqtt-subscription-";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    Urgent,
    Warning,
    Note,
}

impl Severity {
    pub(super) fn name(self) -> &'static str {
        match self {
            Severity::Urgent => "urgent",
            Severity::Warning => "warning",
            Severity::Note => "note",
        }
    }
}

/// What a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum About {
    Node,
    Exchanges,
    Connections,
    User(&'static str),
    KeyRing,
    /// That of SMS, or of a platform application.
    Provider(String),
    Queue {
        vhost: Arc<str>,
        name: Arc<str>,
    },
}

/// Something that an operator should know.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Finding {
    pub(super) kind: &'static str,
    pub(super) severity: Severity,
    pub(super) title: String,
    pub(super) reason: String,
    pub(super) advice: &'static str,
    pub(super) about: About,
}

impl Finding {
    /// What stays the same while its figures change.
    pub(super) fn subject(&self) -> (&'static str, About) {
        (self.kind, self.about.clone())
    }
}

/// What was seen at one time.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) at: Instant,
    alarms: Alarms,
    cluster: Option<Cluster>,
    connections_opened: u64,
    unroutable: u64,
    dropped: u64,
    /// Queues in which messages wait, those with most of them first.
    queues: Vec<Waiting>,
    /// Certificates by their files, and how many seconds each is still good.
    certificates: Vec<(String, i64)>,
    logins: Logins,
    is_paused_after_restore: bool,
    cloudwatch_problem: Option<String>,
    /// Other nodes that are short of something, and of what.
    pub(super) short_nodes: Vec<(String, &'static str)>,
    /// For what a provider of SMS or push refuses the broker's credentials, and why.
    pub(super) refused_credentials: Vec<(String, String)>,
}

/// Who can log in from where.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Logins {
    /// Whether the user guest is bound to the broker's machine, if there is that user.
    pub(super) guest_is_local: Option<bool>,
    /// Whether there is no other user.
    pub(super) guest_is_alone: bool,
    /// Whether other machines can connect.
    pub(super) is_open: bool,
    /// Whether this node lacks the secret of the key ring.
    pub(super) is_ring_locked: bool,
}

/// A queue in which messages wait.
#[derive(Clone, Debug)]
struct Waiting {
    vhost: Arc<str>,
    name: Arc<str>,
    ready: u64,
    unacked: u64,
    acknowledged: u64,
    consumers: u32,
    /// Whether other queues send their dead letters here.
    gets_dead_letters: bool,
}

impl Sample {
    /// `known` has the queues of `view` ([`Queues::sort`]).
    pub(super) fn new(
        at: Instant,
        figures: &Snapshot,
        view: &View,
        known: &Queues,
        logins: Logins,
    ) -> Sample {
        let mut dead = by_policy(&view.settings);
        let mut queues = Vec::new();
        let wanted = Wanted::with(Marks::MESSAGES | Marks::DEAD_LETTERS);
        for (Placed { vhost, entry }, known) in known.select(|_| true, wanted, now_ms()).0 {
            if let Some(exchange) = &entry.def.options.dead_letter_exchange {
                let key = entry.def.options.dead_letter_routing_key.clone();
                dead.insert((Arc::clone(vhost), Arc::clone(exchange), key));
            }
            let Some(figures) = known.map(|known| &known.figures) else { continue };
            if figures.ready + figures.unacked > 0 {
                queues.push(Waiting {
                    vhost: Arc::clone(vhost),
                    name: Arc::clone(&entry.def.name),
                    ready: figures.ready,
                    unacked: figures.unacked,
                    acknowledged: figures.counters.acknowledged,
                    consumers: figures.consumers,
                    gets_dead_letters: false,
                });
            }
        }
        // Of queues with as many messages, the same come first each time.
        queues.sort_unstable_by(|a, b| {
            pace::step();
            let by_messages = (b.ready + b.unacked).cmp(&(a.ready + a.unacked));
            by_messages.then_with(|| (&a.vhost, &a.name).cmp(&(&b.vhost, &b.name)))
        });
        // More than are named, so that a queue is found again that others have overtaken.
        queues.truncate(10 * NAMED_MAX);
        for queue in &mut queues {
            queue.gets_dead_letters = &*queue.name == DEAD_LETTER_QUEUE
                || view.policies.dead_letter_to(&queue.vhost, &queue.name)
                || gets_dead_letters(queue, &view.topology, &dead);
        }
        Sample {
            at,
            alarms: figures.alarms,
            cluster: figures.cluster.clone(),
            connections_opened: figures.connections_opened_total,
            unroutable: figures.messages_unroutable_total,
            dropped: figures.messages_dropped_total,
            queues,
            certificates: certificates(figures),
            logins,
            is_paused_after_restore: figures.is_paused_after_restore,
            cloudwatch_problem: figures.cloudwatch.clone().and_then(|export| export.problem),
            short_nodes: Vec::new(),
            refused_credentials: Vec::new(),
        }
    }
}

fn certificates(figures: &Snapshot) -> Vec<(String, i64)> {
    let now_s = i64::try_from(now_ms() / 1000).unwrap_or(i64::MAX);
    let expiries = figures.expiries.iter().filter(|expiry| expiry.kind.ends_with("certificate"));
    expiries.map(|expiry| (expiry.file.clone(), expiry.at_s - now_s)).collect()
}

/// Where dead letters are published: virtual host, exchange, and the routing key if it is always the
/// same.
type DeadLetters = HashSet<(Arc<str>, Arc<str>, Option<Arc<str>>)>;

fn by_policy(settings: &Settings) -> DeadLetters {
    let policies = settings.of_kind(SettingKind::Policy).filter_map(|(key, table)| {
        let Some(Value::Map(definition)) = table.get("definition") else { return None };
        let text = |name| definition.get(name).and_then(Value::as_str).map(Arc::from);
        let exchange = text("dead-letter-exchange")?;
        Some((Arc::clone(&key.vhost), exchange, text("dead-letter-routing-key")))
    });
    policies.collect()
}

fn gets_dead_letters(queue: &Waiting, topology: &Topology, dead: &DeadLetters) -> bool {
    let by_name = (Arc::clone(&queue.vhost), Arc::from(""), Some(Arc::clone(&queue.name)));
    if dead.contains(&by_name) {
        return true;
    }
    let destination = Destination::Queue(Arc::clone(&queue.name));
    let Ok(bindings) = topology.bindings_to(&queue.vhost, &destination) else { return false };
    let sources: HashSet<&str> = bindings.map(|binding| &*binding.source).collect();
    dead.iter().any(|(vhost, exchange, _)| *vhost == queue.vhost && sources.contains(&**exchange))
}

/// What is to be said of `now`, given what was seen before; the most urgent first.
pub(super) fn judge(before: &VecDeque<Sample>, now: &Sample) -> Vec<Finding> {
    let mut findings = of_node(before, now);
    findings.extend(now.is_paused_after_restore.then(|| Finding {
        kind: "paused_after_restore",
        severity: Severity::Urgent,
        title: "Bridges and outgoing SNS deliveries are paused".to_owned(),
        reason: "This broker was restored from a backup. Messages wait in their queues.".to_owned(),
        advice: "Make sure that the original broker is stopped, then resume them.",
        about: About::Node,
    }));
    findings.extend(now.cloudwatch_problem.as_ref().map(|problem| Finding {
        kind: "cloudwatch_export",
        severity: Severity::Warning,
        title: "Queue metrics are missing in CloudWatch".to_owned(),
        reason: format!("Alarms and scaling policies get no data: {problem}."),
        advice: "Check [aws.cloudwatch], the network and the permission cloudwatch:PutMetricData.",
        about: About::Node,
    }));
    findings.extend(now.refused_credentials.iter().take(NAMED_MAX).map(|(what, why)| Finding {
        kind: "provider_credentials",
        severity: Severity::Urgent,
        title: format!("The credentials for {what} do not work"),
        reason: format!("Deliveries fail: {why}."),
        advice: "Set valid credentials. Waiting messages are retried for about six hours.",
        about: About::Provider(what.clone()),
    }));
    findings.extend(of_cluster(now));
    findings.extend(of_queues(before, now));
    findings.extend(of_clients(before, now));
    findings.extend(of_logins(now));
    findings.sort_by_key(|finding| finding.severity);
    findings
}

/// The latest of the samples that are at least `age` old.
fn since<'s>(before: &'s VecDeque<Sample>, now: &Sample, age: Duration) -> Option<&'s Sample> {
    before.iter().rev().find(|sample| now.at.duration_since(sample.at) >= age)
}

/// By how much a figure has changed a second.
fn pace(then: &Sample, now: &Sample, figure: impl Fn(&Sample) -> u64) -> f64 {
    let seconds = now.at.duration_since(then.at).as_secs_f64();
    (figure(now) as f64 - figure(then) as f64) / seconds.max(1.0)
}

fn bytes(count: u64) -> String {
    let (mut value, mut unit) = (count as f64, "B");
    for larger in ["KiB", "MiB", "GiB", "TiB"] {
        if value < 1024.0 {
            break;
        }
        (value, unit) = (value / 1024.0, larger);
    }
    if value < 10.0 && unit != "B" {
        format!("{value:.1} {unit}")
    } else {
        format!("{value:.0} {unit}")
    }
}

fn messages(count: u64) -> String {
    if count == 1 { "1 message".to_owned() } else { format!("{count} messages") }
}

fn hours(seconds: f64) -> String {
    match seconds {
        s if s < 5400.0 => format!("{:.0} minutes", (s / 60.0).max(1.0)),
        s => format!("{:.0} hours", s / 3600.0),
    }
}

fn of_node(before: &VecDeque<Sample>, now: &Sample) -> Vec<Finding> {
    let alarms = &now.alarms;
    let mut findings = Vec::new();
    let mut add = |kind, severity, title: &str, reason, advice| {
        let (title, about) = (title.to_owned(), About::Node);
        findings.push(Finding { kind, severity, title, reason, advice, about });
    };
    if alarms.memory {
        let limit = alarms.memory_limit_bytes.map(bytes).unwrap_or_default();
        add(
            "memory_alarm",
            Severity::Urgent,
            "Publishers are held back: memory is short",
            format!("The broker uses more than its limit of {limit}."),
            "Let consumers catch up, or give the broker more memory. Publishing then goes on by itself.",
        );
    }
    let limit = alarms.disk_free_limit_bytes;
    let Some(free) = alarms.disk_free_bytes else { return findings };
    if alarms.disk {
        add(
            "disk_alarm",
            Severity::Urgent,
            "Publishers are held back: the disk is nearly full",
            format!("{} are free, and the limit is {}.", bytes(free), bytes(limit)),
            "Free or add disk space on the node. Publishing then goes on by itself.",
        );
    } else if let Some(then) = since(before, now, TREND) {
        let pace = -pace(then, now, |sample| sample.alarms.disk_free_bytes.unwrap_or(free));
        let left_s = free.saturating_sub(limit) as f64 / pace;
        if pace > 0.0 && left_s < DISK_SHORT_WITHIN_S {
            add(
                "disk_fills",
                if left_s < 3600.0 { Severity::Urgent } else { Severity::Warning },
                "The disk fills up",
                format!(
                    "{} are free. At this pace publishers are held back in {}.",
                    bytes(free),
                    hours(left_s)
                ),
                "See which queues grow, or add disk space.",
            );
        }
    }
    findings
}

fn of_cluster(now: &Sample) -> Vec<Finding> {
    let Some(cluster) = now.cluster.as_ref().filter(|cluster| cluster.is_leader) else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    let (voters, away) = (cluster.voters, cluster.voters.saturating_sub(cluster.voters_heard));
    if away > 0 {
        let spare = (voters.saturating_sub(1) / 2).saturating_sub(away);
        findings.push(Finding {
            kind: "node_away",
            severity: Severity::Urgent,
            title: format!("{away} of {voters} nodes cannot be reached"),
            reason: match spare {
                0 => "If one more fails, no client is served until it is back.".to_owned(),
                spare => format!("{spare} more may fail before clients are no longer served."),
            },
            advice: "Start the node, or see why the others cannot connect to it.",
            about: About::Node,
        });
    }
    for (name, what) in &now.short_nodes {
        findings.push(Finding {
            kind: "node_short",
            severity: Severity::Urgent,
            title: format!("The node {name} is short of {what}"),
            reason: "It follows the leader. If it led, publishers would be held back.".to_owned(),
            advice: "Give it more, before it has to take over.",
            about: About::Node,
        });
    }
    if let Some((member, lag)) = cluster.lags.iter().max_by_key(|(_, lag)| *lag)
        && *lag > LAG_MAX
    {
        findings.push(Finding {
            kind: "node_behind",
            severity: Severity::Warning,
            title: format!("Node {member} is behind"),
            reason: format!("It lacks the last {lag} entries of the log."),
            advice: "It catches up by itself once its disk and network are fast enough.",
            about: About::Node,
        });
    }
    findings
}

fn of_queues(before: &VecDeque<Sample>, now: &Sample) -> Vec<Finding> {
    let find = |sample: &Sample, queue: &Waiting| -> Option<Waiting> {
        let mut queues = sample.queues.iter();
        queues.find(|each| each.name == queue.name && each.vhost == queue.vhost).cloned()
    };
    let mut named: BTreeMap<&str, usize> = BTreeMap::new();
    let mut findings = Vec::new();
    for queue in now.queues.iter().filter(|queue| !queue.name.starts_with(OF_SESSIONS)) {
        let Some((kind, title, reason, advice)) = of_queue(before, now, queue, &find) else {
            continue;
        };
        let count = named.entry(kind).or_default();
        *count += 1;
        if *count <= NAMED_MAX {
            let about =
                About::Queue { vhost: Arc::clone(&queue.vhost), name: Arc::clone(&queue.name) };
            let severity = Severity::Warning;
            findings.push(Finding { kind, severity, title, reason, advice, about });
        }
    }
    findings
}

type OfQueue = (&'static str, String, String, &'static str);

fn of_queue(
    before: &VecDeque<Sample>,
    now: &Sample,
    queue: &Waiting,
    find: &impl Fn(&Sample, &Waiting) -> Option<Waiting>,
) -> Option<OfQueue> {
    let Waiting { name, ready, consumers, .. } = queue;
    if *ready == 0 && *consumers == 0 {
        return None;
    }
    if queue.gets_dead_letters && *consumers == 0 {
        return Some((
            "dead_letters",
            format!("Dead letters wait in {name}"),
            format!("{} that other queues have given up.", messages(*ready)),
            "See why they died, mend that, and send them back.",
        ));
    }
    if *consumers == 0 && now.is_paused_after_restore {
        // It may wait for a paused bridge, so the advice to delete it would be wrong.
        return None;
    }
    if *consumers == 0 {
        // At the first look nobody knows for how long it has been so.
        let earlier = since(before, now, WITHOUT_CONSUMER);
        let is_lasting = before.is_empty()
            || earlier.is_some_and(|then| find(then, queue).is_some_and(|q| q.consumers == 0));
        return is_lasting.then(|| {
            (
                "no_consumer",
                format!("Nobody consumes from {name}"),
                format!("{} ready, and no consumer.", messages(*ready)),
                "Start the application that works on them. If nobody needs them, delete the queue.",
            )
        });
    }
    let then = since(before, now, TREND)?;
    let earlier = find(then, queue);
    let is_stuck = earlier
        .as_ref()
        .is_some_and(|then| then.unacked > 0 && then.acknowledged == queue.acknowledged);
    if queue.unacked > 0 && is_stuck {
        return Some((
            "stuck",
            format!("The consumers of {name} acknowledge nothing"),
            format!("They have had {} for more than a minute.", messages(queue.unacked)),
            "See what they wait for. If they hang, close their connections: others get the messages.",
        ));
    }
    let earlier = earlier.map_or(0, |queue| queue.ready);
    let seconds = now.at.duration_since(then.at).as_secs_f64();
    let growth = (*ready as f64 - earlier as f64) / seconds;
    (growth >= 1.0).then(|| {
        let taking = if *consumers == 1 { "1 consumer takes" } else { "consumers take" };
        (
            "falls_behind",
            format!("{name} falls behind"),
            format!("{growth:.0} messages a second more come than its {taking}: {ready} ready."),
            "Start more consumers, or see what slows them down.",
        )
    })
}

fn of_clients(before: &VecDeque<Sample>, now: &Sample) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |kind, severity, title: &str, reason, advice, about| {
        findings.push(Finding { kind, severity, title: title.to_owned(), reason, advice, about });
    };
    if let Some(last) = before.back() {
        let unroutable = pace(last, now, |sample| sample.unroutable);
        if unroutable > 0.0 {
            add(
                "unroutable",
                Severity::Warning,
                "Messages are published that reach no queue",
                format!("{:.1} a second: no binding matches their routing keys.", unroutable),
                "Test the routing key at the exchange, and bind the queue that should get them.",
                About::Exchanges,
            );
        }
        let dropped = pace(last, now, |sample| sample.dropped);
        if dropped > 0.0 {
            add(
                "dropped",
                Severity::Note,
                "Messages are dropped",
                format!("{:.1} a second are rejected, expired or beyond a limit.", dropped),
                "If somebody needs them, give their queues a dead-letter exchange.",
                About::Exchanges,
            );
        }
    }
    if let Some(then) = since(before, now, WITHOUT_CONSUMER) {
        let opened = pace(then, now, |sample| sample.connections_opened);
        if opened >= RECONNECTS {
            add(
                "reconnects",
                Severity::Warning,
                "Clients connect all the time",
                format!("{opened:.0} new connections a second."),
                "An application should keep its connection open. See the log for refused logins.",
                About::Connections,
            );
        }
    }
    findings
}

fn of_logins(now: &Sample) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (file, left_s) in now.certificates.iter().filter(|(_, left_s)| *left_s < RENEW_WITHIN_S) {
        let days = left_s / (24 * 3600);
        findings.push(Finding {
            kind: "certificate",
            severity: if days < 2 { Severity::Urgent } else { Severity::Warning },
            title: match days {
                _ if *left_s < 0 => "A certificate has expired".to_owned(),
                0 | 1 => "A certificate expires tomorrow at the latest".to_owned(),
                days => format!("A certificate expires in {days} days"),
            },
            reason: format!("{file}: clients that check it no longer connect then."),
            advice: "Replace the file. The broker reads it again by itself.",
            about: About::Node,
        });
    }
    let Logins { guest_is_local, guest_is_alone, is_open, is_ring_locked } = now.logins;
    if is_ring_locked {
        findings.push(Finding {
            kind: "key_ring_locked",
            severity: Severity::Warning,
            title: "Access keys do not work".to_owned(),
            reason: "The key ring is encrypted with a secret that this node does not have.".to_owned(),
            advice: "Give the node that secret in auth.secret_file, or begin a new ring: see Access.",
            about: About::KeyRing,
        });
    }
    let about = About::User("guest");
    if guest_is_local == Some(false) {
        findings.push(Finding {
            kind: "guest_from_elsewhere",
            severity: Severity::Warning,
            title: "The user guest may log in from other machines".to_owned(),
            reason: "Its first password is known to everybody.".to_owned(),
            advice: "Make a user of your own and delete guest.",
            about,
        });
    } else if guest_is_alone && is_open {
        findings.push(Finding {
            kind: "only_guest",
            severity: Severity::Note,
            title: "Nobody can log in from other machines".to_owned(),
            reason: "They can connect, but the only user is guest, who is bound to this one."
                .to_owned(),
            advice: "Make a user for your applications.",
            about,
        });
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(name: &str, ready: u64, consumers: u32) -> Waiting {
        let (vhost, name, gets_dead_letters) = ("/".into(), name.into(), false);
        Waiting { vhost, name, ready, unacked: 0, acknowledged: 0, consumers, gets_dead_letters }
    }

    fn sample(start: Instant, seconds: u64, queues: Vec<Waiting>) -> Sample {
        Sample {
            at: start + Duration::from_secs(seconds),
            alarms: Alarms::default(),
            cluster: None,
            connections_opened: 0,
            unroutable: 0,
            dropped: 0,
            queues,
            certificates: Vec::new(),
            logins: Logins { guest_is_local: Some(true), ..Logins::default() },
            is_paused_after_restore: false,
            cloudwatch_problem: None,
            short_nodes: Vec::new(),
            refused_credentials: Vec::new(),
        }
    }

    fn kinds(before: Vec<Sample>, now: &Sample) -> Vec<&'static str> {
        judge(&before.into(), now).iter().map(|finding| finding.kind).collect()
    }

    #[test]
    fn queue_without_consumer_is_reported_once_it_lasts() {
        let start = Instant::now();
        let at = |seconds, consumers| sample(start, seconds, vec![queue("q", 5, consumers)]);
        assert_eq!(kinds(vec![], &at(0, 0)), ["no_consumer"]);
        assert_eq!(kinds(vec![at(0, 1)], &at(10, 0)), [""; 0], "an application may restart");
        assert_eq!(kinds(vec![at(0, 1), at(10, 0)], &at(20, 0)), [""; 0]);
        assert_eq!(kinds(vec![at(0, 1), at(10, 0)], &at(30, 0)), ["no_consumer"]);
        let waits = sample(start, 0, vec![queue("mqtt-subscription-a", 5, 0)]);
        assert_eq!(kinds(vec![], &waits), [""; 0], "its client is away");
    }

    #[test]
    fn trends_are_seen_over_a_minute() {
        let start = Instant::now();
        let with = |seconds, ready, free| {
            let disk = Alarms { disk_free_bytes: Some(free), ..Alarms::default() };
            Sample { alarms: disk, ..sample(start, seconds, vec![queue("q", ready, 2)]) }
        };
        assert_eq!(kinds(vec![with(0, 10, 9000)], &with(30, 900, 8000)), [""; 0]);
        let found = judge(&vec![with(0, 10, 9000)].into(), &with(60, 610, 8400));
        let reasons: Vec<_> = found.iter().map(|finding| &*finding.reason).collect();
        assert_eq!(
            reasons,
            [
                "8.2 KiB are free. At this pace publishers are held back in 14 minutes.",
                "10 messages a second more come than its consumers take: 610 ready.",
            ]
        );
        assert_eq!(kinds(vec![with(0, 900, 9000)], &with(60, 610, 9500)), [""; 0]);
    }

    #[test]
    fn consumers_that_acknowledge_nothing_are_reported() {
        let start = Instant::now();
        let at = |seconds, acknowledged| {
            let held = Waiting { unacked: 9, acknowledged, ..queue("q", 0, 1) };
            sample(start, seconds, vec![held])
        };
        assert_eq!(kinds(vec![at(0, 5)], &at(60, 5)), ["stuck"]);
        assert_eq!(kinds(vec![at(0, 5)], &at(60, 6)), [""; 0]);
    }

    #[test]
    fn most_urgent_comes_first() {
        let start = Instant::now();
        let cluster = Cluster { is_leader: true, voters: 3, voters_heard: 2, ..Cluster::default() };
        let now = Sample {
            alarms: Alarms { memory: true, disk_free_bytes: Some(1), ..Alarms::default() },
            cluster: Some(cluster),
            short_nodes: vec![("isthmus@b".to_owned(), "disk")],
            unroutable: 50,
            certificates: vec![("a.pem".into(), 3 * 24 * 3600), ("b.pem".into(), 1 << 30)],
            logins: Logins {
                guest_is_local: Some(false),
                guest_is_alone: true,
                is_open: true,
                is_ring_locked: true,
            },
            ..sample(start, 5, vec![Waiting { gets_dead_letters: true, ..queue("dead", 1, 0) }])
        };
        let before = vec![sample(start, 0, vec![])];
        let expected = [
            "memory_alarm",
            "node_away",
            "node_short",
            "dead_letters",
            "unroutable",
            "certificate",
            "key_ring_locked",
            "guest_from_elsewhere",
        ];
        assert_eq!(kinds(before, &now), expected);
    }
}
