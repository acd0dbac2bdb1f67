//! The command line of `stream`.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, value_parser};

use super::{AccessArgs, name_and_value, start_error, usage_error, verdict, write};
use crate::payload::HEADER;
use crate::plan::{Length, Protocol, ScheduleSpec, Sizes, seconds};
use crate::report;
use crate::streams::{self, ReplayPlan, StreamOutcome, Streams, WritePlan};
use crate::wire::stream::IDS_MAX;

#[derive(Debug, Subcommand)]
pub(super) enum StreamCommand {
    /// Create streams if they do not exist, and append confirmed messages
    Write(WriteArgs),
    /// Read streams from their first offset, and verify what `write` has sent
    Replay(ReplayArgs),
    /// Delete streams
    Delete(StreamArgs),
}

#[derive(Debug, Args)]
pub(super) struct StreamArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Number of streams
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..))]
    streams: u32,
    /// Names of the streams; {n} is a number
    #[arg(long, value_name = "PATTERN", default_value = "isthmus-bench-{n}")]
    name: String,
    /// Time limit for a response or a confirm
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = seconds)]
    timeout: Duration,
}

#[derive(Debug, Args)]
struct LoadArgs {
    #[command(flatten)]
    streams: StreamArgs,
    /// Number of connections. They divide the streams; if there are more, several use each stream
    /// [default: one per 256 streams]
    #[arg(long, short, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    connections: Option<u16>,
    /// Count the broker's CPU time for this long after the last message, for work that it defers
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = seconds)]
    linger: Duration,
}

#[derive(Debug, Args)]
pub(super) struct WriteArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// Body size in bytes: 1024, 16k, a range 50-150, or sizes with weights 16:80,1k:15,64k:5
    #[arg(long, short, value_name = "SIZE", default_value = "1024", value_parser = Sizes::parse)]
    size: Sizes,
    /// Messages per second of all connections together, as for `run` [default: as fast as possible]
    #[arg(long, short, value_name = "RATE", value_parser = ScheduleSpec::parse)]
    rate: Option<ScheduleSpec>,
    /// How long to write [default: the length of the --rate steps, or 10s]
    #[arg(long, short, value_name = "TIME", value_parser = seconds, group = "length")]
    duration: Option<Duration>,
    /// Total number of messages to write
    #[arg(long, short, value_name = "N", value_parser = value_parser!(u64).range(1..), group = "length")]
    messages: Option<u64>,
    /// Total size of the bodies to write: bytes, or with k, m or g
    #[arg(long, value_name = "SIZE", value_parser = total_bytes, group = "length")]
    bytes: Option<u64>,
    /// The most messages in one frame
    #[arg(long, short, value_name = "N", default_value_t = 100, value_parser = value_parser!(u32).range(1..))]
    batch: u32,
    /// The most unconfirmed messages per connection
    #[arg(long, short, value_name = "N", default_value_t = 10_000, value_parser = value_parser!(u32).range(1..))]
    window: u32,
    /// Argument of new streams, such as max-length-bytes=1000000000
    #[arg(long, value_name = "NAME=VALUE", value_parser = name_and_value)]
    stream_arg: Vec<(String, String)>,
}

#[derive(Debug, Args)]
pub(super) struct ReplayArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// Total number of messages that all connections together must receive [default: read until
    /// --drain has passed]
    #[arg(long, short, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    messages: Option<u64>,
    /// Stop after this time
    #[arg(long, short, value_name = "TIME", value_parser = seconds, conflicts_with = "messages")]
    duration: Option<Duration>,
    /// A connection ends if nothing arrives for this time
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = seconds)]
    drain: Duration,
    /// Chunks in flight per subscription
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    credit: u16,
    /// Do not verify the checksums of bodies; those of chunks, offsets and order are still checked
    #[arg(long)]
    no_check: bool,
    /// Do not fail if offsets are skipped, as RabbitMQ does at each new segment
    #[arg(long)]
    allow_gaps: bool,
}

fn total_bytes(text: &str) -> Result<u64, String> {
    let lower = text.to_ascii_lowercase();
    let with_unit = |(unit, shift)| Some((lower.strip_suffix(unit)?, shift));
    let units = [('k', 10), ('m', 20), ('g', 30)];
    let (digits, shift) = units.into_iter().find_map(with_unit).unwrap_or((&lower, 0));
    let bytes = digits.parse::<u64>().ok().and_then(|number| number.checked_mul(1 << shift));
    bytes.filter(|bytes| *bytes > 0).ok_or_else(|| "write bytes, or 500m, or 10g".to_owned())
}

impl StreamArgs {
    fn streams(&self, connections: Option<u16>, linger: Duration) -> Result<Streams, String> {
        let access = self.access.access()?;
        if access.target.protocol != Protocol::Stream {
            return Err("`stream` needs a URL such as rabbitmq-stream://HOST:5552".to_owned());
        }
        let (name, count) = (self.name.clone(), self.streams as usize);
        if count > 1 && !name.contains("{n}") {
            return Err(format!("--name '{name}' gives all streams the same name: add {{n}}"));
        }
        let needed = count.div_ceil(IDS_MAX);
        let connections = connections.map_or(needed, usize::from);
        if connections < needed {
            return Err(format!(
                "a connection can use {IDS_MAX} streams: --connections must be {needed} or more"
            ));
        }
        let AccessArgs { broker_pid, quiet, .. } = self.access;
        let timeout = self.timeout;
        Ok(Streams { access, name, count, connections, timeout, linger, broker_pid, quiet })
    }
}

impl LoadArgs {
    /// Runs a command, and reports its result.
    fn run(
        &self,
        kind: &str,
        command: impl AsyncFnOnce(&Streams) -> Result<StreamOutcome, String>,
    ) -> ExitCode {
        let streams = match self.streams.streams(self.connections, self.linger) {
            Ok(streams) => streams,
            Err(text) => return usage_error(&text),
        };
        let access = &self.streams.access;
        let result = access.runtime().and_then(|runtime| runtime.block_on(command(&streams)));
        let reported = result.and_then(|outcome| {
            let json = report::json::stream(kind, &streams, &outcome);
            write(&access.json, &json, || report::text::stream(kind, &streams, &outcome))?;
            Ok(verdict(&outcome.failures, &outcome.errors))
        });
        reported.unwrap_or_else(|text| start_error(&text))
    }
}

impl WriteArgs {
    fn plan(&self) -> Result<WritePlan, String> {
        if self.size.min() < HEADER {
            return Err(format!("a body needs {HEADER} bytes for its header: increase --size"));
        }
        let schedule = self.rate.as_ref().map(|rate| rate.times(1.0));
        let cycle = self.size.cycle();
        let mean = cycle.iter().sum::<usize>() as f64 / cycle.len() as f64;
        let messages = self.messages.or(self.bytes.map(|all| (all as f64 / mean).ceil() as u64));
        let time = self.duration.or_else(|| schedule.as_ref()?.length());
        let time = Length::Time(time.unwrap_or(Duration::from_secs(10)));
        Ok(WritePlan {
            sizes: self.size.clone(),
            length: messages.map_or(time, Length::Messages),
            schedule,
            batch: self.batch.min(self.window),
            window: self.window,
            arguments: self.stream_arg.clone(),
        })
    }
}

impl StreamCommand {
    pub(super) fn run(&self) -> ExitCode {
        match self {
            StreamCommand::Write(args) => match args.plan() {
                Ok(plan) => args.load.run("write", async |all| streams::write(all, plan).await),
                Err(text) => usage_error(&text),
            },
            StreamCommand::Replay(args) => {
                let ReplayArgs { messages, duration, drain, credit, allow_gaps, .. } = *args;
                let check = !args.no_check;
                let plan = ReplayPlan { messages, duration, drain, credit, check, allow_gaps };
                args.load.run("replay", async |all| streams::replay(all, plan).await)
            }
            StreamCommand::Delete(args) => match args.streams(None, Duration::ZERO) {
                Ok(all) => args
                    .access
                    .runtime()
                    .and_then(|runtime| runtime.block_on(streams::delete(&all)))
                    .map_or_else(|text| start_error(&text), |()| ExitCode::SUCCESS),
                Err(text) => usage_error(&text),
            },
        }
    }
}
