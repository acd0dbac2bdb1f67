//! Polls the broker for jobs, and keeps a process running for each.

mod process;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use std::{io, thread};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_query_protocol::{Assignment, Ended, JobKind, POLL_PATH, Poll, VERSION, frame};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tracing::{info, warn};

use self::process::Process;
use crate::broker::{Address, Broker, Failure};
use crate::job::Order;

/// The broker answers a poll within 2 s, and gives the jobs away after 10 s.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Wrong credentials are not tried often, since that gets the address blocked.
const RETRY_LOGIN_AFTER: Duration = Duration::from_secs(10);

/// Polls that end at once, as between two short jobs, are this far apart at least.
const POLL_GAP: Duration = Duration::from_millis(10);

pub struct Settings {
    /// The nodes, which are tried in turn.
    pub addresses: Vec<Address>,
    pub user: String,
    pub password: String,
    pub name: String,
    pub queries_max: u32,
    pub exits_with_stdin: bool,
}

enum Event {
    Polled(Result<Assignment, Failure>),
    Stop,
}

struct Worker {
    settings: Settings,
    nodes: Vec<std::sync::Arc<Broker>>,
    /// The node in use.
    node: usize,
    id: String,
    /// Resolved once, since an upgrade replaces the file.
    program: PathBuf,
    jobs: BTreeMap<String, Process>,
    ended: Vec<Ended>,
}

/// Works until it is told to stop, or its first login is refused.
pub fn run(settings: Settings) -> Result<(), String> {
    let nodes = settings.addresses.iter().map(|it| Broker::new(it, POLL_TIMEOUT).map(Into::into));
    let mut worker = Worker {
        nodes: nodes.collect::<Result<_, _>>()?,
        node: 0,
        id: format!("{:016x}", RandomState::new().hash_one(std::process::id())),
        program: std::env::current_exe().map_err(|e| format!("cannot find isthmus-sql: {e}"))?,
        jobs: BTreeMap::new(),
        ended: Vec::new(),
        settings,
    };
    let (sender, events) = mpsc::channel();
    watch_for_stop(&sender, worker.settings.exits_with_stdin)
        .map_err(|error| format!("cannot handle signals: {error}"))?;

    let (mut has_logged_in, mut last_failure) = (false, None);
    loop {
        worker.reap();
        let (started, poll, sender) = (Instant::now(), worker.poll(false), sender.clone());
        thread::spawn(move || sender.send(Event::Polled(poll())));
        let pause = match events.recv() {
            Ok(Event::Polled(Ok(assignment))) => {
                if last_failure.take().is_some() || !has_logged_in {
                    info!(
                        url = worker.settings.addresses[worker.node].url,
                        "connected to the broker"
                    );
                }
                has_logged_in = true;
                worker.ended.clear();
                worker.follow(assignment);
                POLL_GAP.saturating_sub(started.elapsed())
            }
            Ok(Event::Polled(Err(Failure { status, reason }))) => {
                let is_refused = matches!(status, Some(400..=404));
                if is_refused && !has_logged_in {
                    return Err(format!("the broker refuses this worker: {reason}"));
                }
                if last_failure.replace(status) != Some(status) {
                    warn!(reason, "cannot poll the broker; retrying");
                }
                worker.node = (worker.node + 1) % worker.nodes.len();
                if is_refused { RETRY_LOGIN_AFTER } else { RETRY_AFTER }
            }
            Ok(Event::Stop) | Err(_) => break,
        };
        if !matches!(events.recv_timeout(pause), Err(RecvTimeoutError::Timeout)) {
            break;
        }
    }
    worker.jobs.clear();
    // Lets another worker take over at once. Without it, that takes 10 s.
    let _ = worker.poll(true)();
    Ok(())
}

fn watch_for_stop(sender: &Sender<Event>, watches_stdin: bool) -> io::Result<()> {
    let (mut signals, on_signal) = (Signals::new([SIGINT, SIGTERM])?, sender.clone());
    thread::spawn(move || signals.forever().next().map(|_| on_signal.send(Event::Stop)));
    if watches_stdin {
        let on_close = sender.clone();
        thread::spawn(move || {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            on_close.send(Event::Stop)
        });
    }
    Ok(())
}

impl Worker {
    /// A poll that is ready to be sent.
    fn poll(&self, is_leaving: bool) -> impl FnOnce() -> Result<Assignment, Failure> + use<> {
        let Settings { user, password, name, queries_max, .. } = &self.settings;
        let login = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        let request = frame::encode(&Poll {
            version: VERSION,
            id: self.id.clone(),
            name: name.clone(),
            queries_max: *queries_max,
            knows_semantics: true,
            converts_state: true,
            running: self.jobs.keys().cloned().collect(),
            ended: self.ended.clone(),
            is_leaving,
        });
        let node = self.nodes[self.node].clone();
        move || {
            let response = node.post(POLL_PATH, ("authorization", &login), &request)?;
            let malformed = |error| Failure { status: None, reason: format!("{error}") };
            frame::decode(&response).map(|(assignment, _)| assignment).map_err(malformed)
        }
    }

    fn reap(&mut self) {
        self.jobs.retain(|token, process| {
            let Some(outcome) = process.outcome() else { return true };
            if let (JobKind::Query, Err(error)) = (process.kind, &outcome) {
                warn!(
                    vhost = process.vhost,
                    query = process.name,
                    error,
                    "query stopped with an error"
                );
            }
            self.ended.push(Ended { token: token.clone(), error: outcome.err() });
            false
        });
    }

    fn follow(&mut self, Assignment { jobs }: Assignment) {
        self.jobs.retain(|token, _| jobs.iter().any(|job| job.token == *token));
        for job in jobs {
            if self.jobs.contains_key(&job.token) {
                continue;
            }
            if job.kind == JobKind::Query {
                info!(vhost = job.vhost, query = job.name, "starting a query");
            }
            let (token, address) = (job.token.clone(), self.settings.addresses[self.node].clone());
            match Process::start(&self.program, Order { job, address }) {
                Ok(process) => drop(self.jobs.insert(token, process)),
                Err(error) => {
                    let error = Some(format!("the worker cannot start a process: {error}"));
                    self.ended.push(Ended { token, error });
                }
            }
        }
    }
}
