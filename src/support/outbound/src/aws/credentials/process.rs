//! `credential_process`: a program that prints credentials.

use std::io::{self, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use reqsign_aws_core::Credential;
use serde_json::Value;
use tokio::task::{JoinHandle, spawn_blocking};

use super::{Issued, RESPONSE_BYTES_MAX, Result, excerpt};

/// How often a program that has closed its output is asked whether it has exited.
const EXIT_POLL: Duration = Duration::from_millis(5);

/// Errors name the program without its arguments, which may be secret.
pub(super) async fn run(command: &str) -> Result<Credential> {
    let words = shlex::split(command).unwrap_or_default();
    let (program, arguments) =
        words.split_first().ok_or("credential_process is empty or has an unclosed quote")?;
    let failed = |why: String| format!("credential_process failed: {program}: {why}");
    let (status, stdout, stderr) =
        output(program, arguments).await.map_err(|error| failed(error.to_string()))?;
    if !status.success() {
        let message = format!("{status}: {}", excerpt(&String::from_utf8_lossy(&stderr)));
        return Err(failed(message.trim_end_matches([':', ' ']).to_owned()));
    }
    if serde_json::from_slice::<Value>(&stdout).unwrap_or_default()["Version"] != 1 {
        return Err(failed(r#"its output is not JSON with "Version": 1"#.to_owned()));
    }
    Issued::of_json(&stdout).map_err(failed)
}

/// Kills the program if the search is abandoned.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

async fn output(program: &str, arguments: &[String]) -> io::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut running = Running(command.spawn()?);
    let (stdout, stderr) = (read(running.0.stdout.take()), read(running.0.stderr.take()));
    let (stdout, stderr) = (stdout.await??, stderr.await??);
    loop {
        if let Some(status) = running.0.try_wait()? {
            return Ok((status, stdout, stderr));
        }
        tokio::time::sleep(EXIT_POLL).await;
    }
}

fn read(pipe: Option<impl Read + Send + 'static>) -> JoinHandle<io::Result<Vec<u8>>> {
    spawn_blocking(move || {
        let mut bytes = Vec::new();
        pipe.expect("it is piped").take(RESPONSE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    })
}
