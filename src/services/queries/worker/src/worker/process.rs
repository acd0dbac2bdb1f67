//! The process of a job, as its worker sees it.

use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::thread::{self, JoinHandle};

use isthmus_query_protocol::JobKind;

use crate::job::Order;

/// Dropping it ends the process.
pub struct Process {
    pub kind: JobKind,
    pub vhost: String,
    pub name: String,
    memory_limit_bytes: u64,
    child: Child,
    /// The job ends when this is closed, even if the worker is killed.
    _stdin: Option<ChildStdin>,
    /// Returns the first line of its error output.
    complaint: Option<JoinHandle<String>>,
}

impl Process {
    pub fn start(program: &Path, order: Order) -> io::Result<Process> {
        let mut command = Command::new(program);
        // The worker's password is not for jobs. One arena keeps freed memory usable under the limit.
        command.arg("job").env_clear().env("MALLOC_ARENA_MAX", "1");
        command.envs(
            std::env::vars_os()
                .filter(|(name, _)| name == "SSL_CERT_FILE" || name == "SSL_CERT_DIR"),
        );
        let command = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        let complaint = child.stderr.take().map(|stderr| {
            thread::spawn(|| {
                let lines = BufReader::new(stderr).lines().map_while(Result::ok);
                lines.filter(|line| !line.is_empty()).reduce(|first, _| first).unwrap_or_default()
            })
        });
        let line = serde_json::to_string(&order)? + "\n";
        let (job, mut stdin) = (order.job, child.stdin.take());
        let written = stdin.as_mut().map_or(Ok(()), |stdin| stdin.write_all(line.as_bytes()));
        let process = Process {
            kind: job.kind,
            vhost: job.vhost,
            name: job.name,
            memory_limit_bytes: job.memory_limit_bytes,
            child,
            _stdin: stdin,
            complaint,
        };
        written.map(|()| process)
    }

    /// `None` while it runs.
    pub fn outcome(&mut self) -> Option<Result<(), String>> {
        match self.child.try_wait() {
            Ok(status) => {
                status.map(|it| if it.success() { Ok(()) } else { Err(self.explain(it)) })
            }
            Err(error) => Some(Err(error.to_string())),
        }
    }

    fn explain(&mut self, status: ExitStatus) -> String {
        let complaint = self.complaint.take().and_then(|it| it.join().ok()).unwrap_or_default();
        let is_out_of_memory = ["memory allocation of", "failed to allocate", "out of memory"]
            .iter()
            .any(|text| complaint.contains(text));
        if is_out_of_memory {
            format!(
                "the query exceeded its memory limit of {} MiB: raise the limit, or use shorter \
                 windows or fewer keys",
                self.memory_limit_bytes >> 20
            )
        } else if complaint.contains("overflowed its stack") || complaint.contains("mmap failed") {
            "the query is nested too deeply: simplify its expressions".into()
        } else if complaint.is_empty() {
            format!("the query's process ended with {status}")
        } else {
            complaint
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
