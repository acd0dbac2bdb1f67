//! The log level of this process, which operators can change at run time.

use std::time::{Duration, SystemTime};

use isthmus_admin::{AUDIT_LOG_TARGETS, LogFilter, LogLevelOperation, LogLevelResult};
use isthmus_api::diagnostics::{LogLevelStatus, SetLogLevel};
use isthmus_model::unix_ms;
use parking_lot::Mutex;
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::{Registry, reload};

use crate::config::LogLevel;

/// The level is repeated in the audit log and in responses.
const LEVEL_BYTES_MAX: usize = 1024;

/// Global, like the subscriber that it controls.
static STATE: Mutex<Option<State>> = Mutex::new(None);

struct State {
    handle: reload::Handle<Targets, Registry>,
    configured: LogLevel,
    status: LogLevelStatus,
    /// Counts the changes, so that the timer of an earlier one does nothing.
    generation: u64,
}

/// The filter that [`ProcessFilter`] changes.
pub(crate) fn reloadable(configured: &LogLevel) -> reload::Layer<Targets, Registry> {
    let (filter, handle) = reload::Layer::new(configured.targets.clone());
    let text = || configured.text.clone();
    let status = LogLevelStatus { level: text(), configured: text(), expires_at: None };
    *STATE.lock() = Some(State { handle, configured: configured.clone(), status, generation: 0 });
    filter
}

impl State {
    fn set(&mut self, level: LogLevel, duration: Option<Duration>) -> Result<(), String> {
        let LogLevel { mut targets, text } = level;
        // A lower level must not hide changes from those who collect the log.
        for target in AUDIT_LOG_TARGETS.into_iter().chain([module_path!()]) {
            if self.configured.targets.would_enable(target, &Level::INFO) {
                targets = targets.with_target(target, Level::INFO);
            }
        }
        self.handle.reload(targets).map_err(|error| error.to_string())?;
        let duration_s = duration.map(|duration| duration.as_secs());
        tracing::info!(filter = text, duration_s, "log level changed");
        self.generation += 1;
        self.status.level = text;
        self.status.expires_at = duration.map(|duration| unix_ms(SystemTime::now() + duration));
        if let Some(duration) = duration {
            isthmus_tasks::reported("log-level", reset_after(duration, self.generation)).spawn();
        }
        Ok(())
    }

    fn reset(&mut self) -> Result<(), String> {
        self.set(self.configured.clone(), None)
    }
}

async fn reset_after(duration: Duration, generation: u64) {
    tokio::time::sleep(duration).await;
    if let Some(state) = STATE.lock().as_mut().filter(|state| state.generation == generation)
        && let Err(error) = state.reset()
    {
        tracing::error!(error, "cannot restore the configured log level; a restart restores it");
    }
}

fn parse(level: &str) -> Result<LogLevel, String> {
    if level.len() > LEVEL_BYTES_MAX {
        return Err(format!("level must be at most {LEVEL_BYTES_MAX} bytes long"));
    }
    // Filters on fields would take precedence over those that protect the audit log.
    let is_plain = level.chars().all(|c| c.is_ascii_alphanumeric() || "_-:=, ".contains(c));
    let parsed = level.parse().ok().filter(|_| is_plain);
    parsed.ok_or_else(|| format!("level must be {}, not {level:?}", LogLevel::SYNTAX))
}

pub(crate) struct ProcessFilter;

impl LogFilter for ProcessFilter {
    fn check(&self, level: &str) -> Result<(), String> {
        parse(level).map(drop)
    }

    fn apply(&self, operation: &LogLevelOperation) -> LogLevelResult {
        let mut state = STATE.lock();
        let state = state.as_mut().ok_or("this process has no log")?;
        match operation {
            LogLevelOperation::Status => {}
            LogLevelOperation::Reset => state.reset()?,
            LogLevelOperation::Set(SetLogLevel { level, duration_seconds }) => {
                let duration = duration_seconds.map(|seconds| Duration::from_secs(seconds.into()));
                let mut parsed = parse(level)?;
                // Otherwise the modules that are not named would stop logging.
                if parsed.targets.default_level().is_none() {
                    parsed = parse(&format!("{},{level}", state.configured.text))?;
                }
                state.set(parsed, duration)?;
            }
        }
        Ok(state.status.clone())
    }
}
