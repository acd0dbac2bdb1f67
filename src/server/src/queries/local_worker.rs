//! The worker that the leader starts while a query, check or preview needs one.
//!
//! Each process gets a loopback listener of its own with only the workers' routes, and a new password.
//! It ends when its stdin closes, so it does not outlive the broker.

use std::io::{self, BufRead, BufReader, Read};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{ChildStderr, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_admin::{Api, local_worker_router, serve_connection};
use isthmus_broker::{Environment, LeaderService, Peer};
use isthmus_queries::Queries;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::config::Sql;

const PROGRAM: &str = "isthmus-sql";

/// An idle worker stays this long, so that the next check need not wait for a start.
const LINGER: Duration = Duration::from_secs(60);

const RESTART_AFTER: Duration = Duration::from_millis(100);
const RESTART_AFTER_MAX: Duration = Duration::from_secs(10);

/// A process that ends sooner has failed to start.
const START_TIME: Duration = Duration::from_secs(5);

/// Longer lines of the worker's log are split.
const LINE_BYTES_MAX: u64 = 8_192;

/// Connections beyond those of queries: for polls, checks and previews.
const SPARE_CONNECTIONS: usize = 256;

/// A SQL worker that this broker runs as a child process.
pub(super) struct LocalWorker {
    pub(super) config: Sql,
    pub(super) name: String,
    pub(super) api: Arc<Api>,
    pub(super) queries: Queries,
}

impl LeaderService for LocalWorker {
    fn name(&self) -> &'static str {
        "sql-worker"
    }

    fn lead<'a>(&'a mut self, env: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(self.supervise(env))
    }
}

impl LocalWorker {
    async fn supervise(&self, env: &Environment) {
        let (mut is_needed, mut pause) = (self.queries.needs_local_worker(), RESTART_AFTER);
        while is_needed.wait_for(|is_needed| *is_needed).await.is_ok() {
            let Some(program) = self.find_program() else {
                self.queries.set_local_problem(Some(self.missing()));
                // It may be installed while the broker runs.
                timeout(Duration::from_secs(1), is_needed.changed()).await.ok();
                continue;
            };
            self.queries.set_local_problem(None);
            let began = Instant::now();
            let ended = self.run(env, &program, &mut is_needed).await;
            self.queries.local_worker_ended();
            if began.elapsed() > START_TIME {
                pause = RESTART_AFTER;
            }
            let Err(error) = ended else { continue };
            tracing::warn!(%error, retry_after = ?pause, "the local SQL worker failed; restarting it");
            if pause > RESTART_AFTER {
                let why = format!("the SQL worker {} does not start: {error}", program.display());
                self.queries.set_local_problem(Some(why));
            }
            sleep(pause).await;
            pause = (pause * 4).min(RESTART_AFTER_MAX);
        }
    }

    fn find_program(&self) -> Option<PathBuf> {
        let configured = &self.config.program;
        if configured.components().count() > 1 {
            return configured.is_file().then(|| configured.clone());
        }
        let name = if configured.as_os_str().is_empty() { PROGRAM.as_ref() } else { &**configured };
        let beside = std::env::current_exe().ok().map(|broker| broker.with_file_name(name));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let on_path = std::env::split_paths(&path).filter(|it| it.is_absolute());
        beside.into_iter().chain(on_path.map(|it| it.join(name))).find(|it| it.is_file())
    }

    fn missing(&self) -> String {
        let what = match self.config.program.as_os_str().is_empty() {
            true => format!("{PROGRAM} is neither beside the broker nor on the PATH"),
            false => format!("sql.program '{}' does not exist", self.config.program.display()),
        };
        format!(
            "no SQL worker is connected, and {what}. The packages and the image include {PROGRAM}; \
             in a source tree, build it with `make sql-release`"
        )
    }

    /// Runs one process until it is no longer needed.
    async fn run(
        &self,
        env: &Environment,
        program: &Path,
        is_needed: &mut watch::Receiver<bool>,
    ) -> io::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let secret = format!("{:032x}", u128::from_be_bytes(env.random()));
        let mut child = Command::new(program)
            .args(["--exit-with-stdin", "--user", "local", "--name", &self.name])
            .args(["--url", &format!("http://{}", listener.local_addr()?)])
            .args(["--max-queries", &self.config.max_queries.to_string()])
            // The broker's environment may have credentials.
            .env_clear()
            .env("ISTHMUS_SQL_PASSWORD", &secret)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()?;
        tracing::info!(pid = child.id(), program = %program.display(), "started the local SQL worker");
        let (_stdin, stderr) = (child.stdin.take(), child.stderr.take());
        let (exit, exited) = oneshot::channel();
        let thread = || std::thread::Builder::new().name("sql-worker".to_owned());
        thread().spawn(move || exit.send(child.wait()))?;
        thread().spawn(move || stderr.map(log_lines))?;
        tokio::select! {
            exited = exited => {
                let status = exited.map_err(io::Error::other)??;
                Err(io::Error::other(format!("it ended with {status}; see the broker's log")))
            }
            () = until_idle(is_needed) => Ok(()),
            () = self.serve(listener, &secret) => Ok(()),
        }
    }

    async fn serve(&self, listener: TcpListener, secret: &str) {
        let router = local_worker_router(Arc::clone(&self.api), secret);
        let mut connections = JoinSet::new();
        let connections_max = 4 * self.config.max_queries as usize + SPARE_CONNECTIONS;
        loop {
            tokio::select! {
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if connections.len() < connections_max => {
                    let Ok((stream, address)) = accepted else {
                        // Out of descriptors, most likely.
                        sleep(RESTART_AFTER).await;
                        continue;
                    };
                    stream.set_nodelay(true).ok();
                    let (peer, router, never) = (Peer::plain(address), router.clone(), std::future::pending());
                    isthmus_tasks::reported("sql-worker-connection", serve_connection(stream, peer, router, |_| {}, never)).spawn_in(&mut connections);
                }
            }
        }
    }
}

/// Completes once no worker was needed for [`LINGER`].
async fn until_idle(is_needed: &mut watch::Receiver<bool>) {
    while is_needed.wait_for(|is_needed| !*is_needed).await.is_ok()
        && timeout(LINGER, is_needed.changed()).await.is_ok()
    {}
}

fn log_lines(stderr: ChildStderr) {
    let (mut stderr, mut line) = (BufReader::new(stderr), Vec::new());
    while stderr.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|n| n > 0) {
        let text = String::from_utf8_lossy(&line);
        tracing::info!(line = text.trim_end(), "output of the local SQL worker");
        line.clear();
    }
}
