//! Logging to standard error.

use std::io::{self, IsTerminal};
use std::iter;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tracing::callsite::{DefaultCallsite, Identifier};
use tracing::field::{FieldSet, Value, display};
use tracing::metadata::Kind;
use tracing::{Event, Level, Metadata, dispatcher};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{Layer, fmt};

use crate::config::{Log, LogFormat};

/// Writes log lines to standard error from here on.
///
/// # Errors
///
/// If logging was set up before.
pub(crate) fn init(log: &Log) -> Result<(), TryInitError> {
    // A failed write would be reported to the same standard error, by a macro that panics if that
    // fails as well.
    let layer = fmt::layer().with_writer(io::stderr).log_internal_errors(false);
    let layer = match log.format {
        LogFormat::Text => {
            let colours = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
            layer.with_ansi(colours).boxed()
        }
        LogFormat::Json => layer.json().flatten_event(true).boxed(),
    };
    registry().with(layer.with_filter(crate::log_filter::reloadable(&log.level))).try_init()
}

/// Counts the events that are logged.
#[derive(Clone, Debug, Default)]
pub(crate) struct Warnings(Arc<AtomicUsize>);

impl Warnings {
    /// How many there were.
    pub(crate) fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl<S: tracing::Subscriber> Layer<S> for Warnings {
    fn on_event(&self, _event: &Event<'_>, _: tracing_subscriber::layer::Context<'_, S>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Writes only warnings and errors to standard error, for a command, and counts them.
///
/// # Errors
///
/// If logging was set up before.
pub(crate) fn warnings_only() -> Result<Warnings, TryInitError> {
    let warnings = Warnings::default();
    let layer = fmt::layer()
        .with_writer(io::stderr)
        .log_internal_errors(false)
        .without_time()
        .with_target(false)
        .with_ansi(false);
    let layer = layer.and_then(warnings.clone());
    registry().with(layer.with_filter(LevelFilter::WARN)).try_init()?;
    Ok(warnings)
}

/// Logs `ready` with the addresses of the `listeners`, each in a field of its name.
///
/// The macros of tracing take the names of fields at compile time, but the listeners follow from
/// the table of protocols. So this describes the event by itself, once in the life of a process.
pub(crate) fn ready<'a>(listeners: impl Iterator<Item = (&'static str, &'a str)>) {
    static CALLSITE: DefaultCallsite = DefaultCallsite::new(&NO_FIELDS);
    static NO_FIELDS: Metadata<'static> = metadata(FieldSet::new(&[], Identifier(&CALLSITE)));

    let (names, addrs): (Vec<_>, Vec<_>) = listeners.unzip();
    let names = [&["message"][..], &names].concat().leak();
    let metadata: &'static Metadata<'static> =
        Box::leak(Box::new(metadata(FieldSet::new(names, Identifier(&CALLSITE)))));
    // Displayed: as strings the addresses would stand in quotes.
    let addrs: Vec<_> = addrs.into_iter().map(display).collect();
    let message = format_args!("ready");
    let values = addrs.iter().map(|addr| Some(addr as &dyn Value));
    let values: Vec<_> = iter::once(Some(&message as &dyn Value)).chain(values).collect();
    dispatcher::get_default(|log| {
        if log.enabled(metadata) {
            log.event(&Event::new(metadata, &metadata.fields().value_set_all(&values)));
        }
    });
}

const fn metadata(fields: FieldSet) -> Metadata<'static> {
    let target = "isthmus::run";
    Metadata::new("ready", target, Level::INFO, None, None, Some(target), fields, Kind::EVENT)
}
