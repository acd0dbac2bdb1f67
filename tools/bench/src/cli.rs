//! The command line.

mod stream;

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::payload::{HEADER, PRODUCERS_MAX};
use crate::plan::{
    Access, Length, MqttVersion, Plan, Protocol, ScheduleSpec, Sizes, Target, TlsOptions, Tolerate,
    seconds,
};
use crate::report;
use crate::storm::{self, StormPlan};

/// Load generator for AMQP 0-9-1, MQTT, STOMP and RabbitMQ's stream protocol. It measures throughput
/// and latency, and checks that every message arrives once, unchanged and in order.
///
/// Exit codes: 0 success; 1 messages were lost, duplicated, corrupted or out of order, or there
/// were errors; 2 invalid command line; 3 the load could not be started.
#[derive(Debug, Parser)]
#[command(name = "isthmus-bench", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Send and receive messages
    Run(Box<RunArgs>),
    /// Open many connections, to measure logins or idle connections
    Connect(Box<ConnectArgs>),
    /// Write and replay streams, with RabbitMQ's stream protocol
    #[command(subcommand)]
    Stream(Box<stream::StreamCommand>),
}

#[derive(Debug, Args)]
struct AccessArgs {
    /// The broker: amqp://USER:PASSWORD@HOST:PORT/VHOST, or the same with amqps, mqtt, mqtts, stomp,
    /// stomps, rabbitmq-stream or rabbitmq-stream+tls. Connections are distributed over several
    /// URLs, which must be nodes of one cluster. User and password can
    /// also be set in ISTHMUS_BENCH_USER and ISTHMUS_BENCH_PASSWORD
    #[arg(value_name = "URL", required = true)]
    urls: Vec<String>,
    /// MQTT version: 3.1.1 or 5
    #[arg(long, value_name = "VERSION", default_value = "5", value_parser = mqtt_version)]
    mqtt: MqttVersion,
    /// CA certificates to trust instead of the system's (PEM)
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Client certificate chain (PEM)
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Do not verify the broker's certificate
    #[arg(long, conflicts_with = "ca")]
    insecure: bool,
    /// Time limit for connecting and logging in
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = seconds)]
    connect_timeout: Duration,
    /// Process id of a broker on this machine, to report its CPU time and memory
    #[arg(long, value_name = "PID")]
    broker_pid: Option<u32>,
    /// Threads of the load generator [default: one per CPU]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    threads: Option<u16>,
    /// Do not print a line each second
    #[arg(long, short)]
    quiet: bool,
    /// Write the result as JSON; with - to standard output, instead of the summary
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Defect {
    Loss,
    Duplicates,
    Order,
}

#[derive(Debug, Args)]
struct RunArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Number of producers. With 0, receive what another process sends; give its --run-id
    #[arg(long, short, value_name = "N", default_value_t = 1)]
    producers: usize,
    /// Number of consumers [default: addresses × fan-out]
    #[arg(long, short, value_name = "N")]
    consumers: Option<usize>,
    /// Number of queues or topics, divided among producers and consumers
    #[arg(long, short, value_name = "N", default_value_t = 1)]
    addresses: usize,
    /// How many consumers get each message, through a fanout exchange or a topic
    #[arg(long, value_name = "N", default_value_t = 1)]
    fan_out: usize,
    /// Publish to amq.topic with a random routing key in each message; every producer sends to all
    /// queues (AMQP)
    #[arg(long, conflicts_with = "fan_out")]
    random_keys: bool,
    /// Names of queues or topics; {run} is the run's id and {n} a number
    #[arg(long, value_name = "PATTERN", default_value = "isthmus-bench-{run}-{n}")]
    name: String,
    /// Message size in bytes: 1024, 16k, a range 100-4k, or sizes with weights 16:80,1k:15,64k:5
    #[arg(long, short, value_name = "SIZE", default_value = "1024", value_parser = Sizes::parse)]
    size: Sizes,
    /// Messages per second of all producers together: 5000; steps 1k:10s,5k:10s; or a ramp
    /// 1k..9k:60s [default: as fast as possible]
    #[arg(long, short, value_name = "RATE", value_parser = ScheduleSpec::parse)]
    rate: Option<ScheduleSpec>,
    /// Messages per second of each producer, as for --rate
    #[arg(long, value_name = "RATE", value_parser = ScheduleSpec::parse, conflicts_with = "rate")]
    rate_each: Option<ScheduleSpec>,
    /// How long to measure [default: the length of the --rate steps, or 10s; not used with
    /// --messages]
    #[arg(long, short, value_name = "TIME", value_parser = seconds, conflicts_with = "messages")]
    duration: Option<Duration>,
    /// Total number of messages to send
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    messages: Option<u64>,
    /// How long to send before measuring starts [default: 1s, with --messages 0s]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    warm_up: Option<Duration>,
    /// At the end, messages count as lost if none arrives for this time
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = seconds)]
    drain: Duration,
    /// Without --rate: how many messages may be sent but not yet received; 0 for no limit [default:
    /// 20000 (5000 with QoS 0) or 32 MiB, less with a fan-out]
    #[arg(long, value_name = "N")]
    ahead: Option<u64>,
    /// Send a content type and seven headers, with ids that differ in each message
    #[arg(long)]
    real: bool,
    /// Send persistent messages, to durable queues (AMQP, STOMP)
    #[arg(long)]
    persistent: bool,
    /// Declare durable queues for transient messages, too (AMQP)
    #[arg(long)]
    durable: bool,
    /// Use publisher confirms (AMQP) or receipts (STOMP), with at most N unconfirmed messages per
    /// producer [default: off; with MQTT and QoS 1 or 2: 256]
    #[arg(long, short, value_name = "N")]
    window: Option<usize>,
    /// QoS of messages and subscriptions (MQTT)
    #[arg(long, value_name = "QOS", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: u8,
    /// Unacknowledged messages per consumer; 0 for the broker's limit
    #[arg(long, value_name = "N", default_value_t = 1000)]
    prefetch: u16,
    /// Acknowledge after every N messages; 0 for automatic acknowledgement (AMQP, STOMP)
    #[arg(long, value_name = "N", default_value_t = 0)]
    ack_every: u32,
    /// Queue argument, such as x-queue-type=quorum (AMQP)
    #[arg(long, value_name = "NAME=VALUE", value_parser = name_and_value)]
    queue_arg: Vec<(String, String)>,
    /// Additional header of SEND and SUBSCRIBE, such as auto-delete=true (STOMP)
    #[arg(long, value_name = "NAME=VALUE", value_parser = name_and_value)]
    header: Vec<(String, String)>,
    /// Prefix of destinations (STOMP) [default: /queue/, with a fan-out /topic/]
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Use existing queues instead of declaring them (AMQP)
    #[arg(long)]
    no_declare: bool,
    /// Do not delete the queues at the end (AMQP)
    #[arg(long)]
    keep: bool,
    /// Do not verify checksums; loss, duplicates and order are still checked
    #[arg(long)]
    no_check: bool,
    /// Defects that do not cause exit code 1
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    tolerate: Vec<Defect>,
    /// Id of the run, eight hexadecimal digits; the same for all processes that take part [default:
    /// random]
    #[arg(long, value_name = "ID", value_parser = run_id)]
    run_id: Option<u32>,
    /// Write a report with plots, as one HTML file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct ConnectArgs {
    #[command(flatten)]
    access: AccessArgs,
    /// Number of connections
    #[arg(long, short = 'n', value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    connections: u32,
    /// Connections per second: 500, or steps and ramps as for `run` [default: as fast as possible]
    #[arg(long, short, value_name = "RATE", value_parser = ScheduleSpec::parse)]
    rate: Option<ScheduleSpec>,
    /// Concurrent logins
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=65536))]
    opening: u32,
    /// How long to keep all connections open after the last login
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = seconds)]
    hold: Duration,
    /// Close each connection right after its login
    #[arg(long, conflicts_with = "hold")]
    churn: bool,
}

fn mqtt_version(text: &str) -> Result<MqttVersion, String> {
    match text {
        "3.1.1" | "3" | "4" => Ok(MqttVersion::V311),
        "5" | "5.0" => Ok(MqttVersion::V5),
        _ => Err("write 3.1.1 or 5".to_owned()),
    }
}

fn name_and_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("write NAME=VALUE, not '{text}'")),
    }
}

fn run_id(text: &str) -> Result<u32, String> {
    let id = u32::from_str_radix(text, 16).ok().filter(|_| text.len() == 8);
    id.ok_or_else(|| "write eight hexadecimal digits, such as 0badcafe".to_owned())
}

impl AccessArgs {
    fn access(&self) -> Result<Access, String> {
        let mut nodes = Vec::with_capacity(self.urls.len());
        for (n, url) in self.urls.iter().enumerate() {
            nodes.push(Target::parse(url).map_err(|error| match self.urls.len() {
                1 => error.to_string(),
                _ => format!("URL {}: {error}", n + 1),
            })?);
        }
        let Some(mut target) = nodes.first().cloned() else {
            return Err("the URL of a broker is missing".to_owned());
        };
        if let Some(other) = nodes.iter().find(|node| node.protocol != target.protocol) {
            return Err(format!(
                "{target} and {other} are not nodes of one cluster: all URLs must have the \
                                same protocol"
            ));
        }
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        target.user = target.user.or_else(|| variable("ISTHMUS_BENCH_USER"));
        target.password = target.password.or_else(|| variable("ISTHMUS_BENCH_PASSWORD"));
        if target.password.is_some() && target.user.is_none() && target.protocol == Protocol::Mqtt {
            let text = "a password is set but no user: write mqtt://USER:PASSWORD@HOST, or set \
                        ISTHMUS_BENCH_USER";
            return Err(text.to_owned());
        }
        let tls = TlsOptions {
            ca: self.ca.clone(),
            identity: self.cert.clone().zip(self.key.clone()),
            insecure: self.insecure,
        };
        Ok(Access {
            target,
            nodes,
            tls,
            mqtt_version: self.mqtt,
            connect_timeout: self.connect_timeout,
        })
    }

    fn runtime(&self) -> Result<tokio::runtime::Runtime, String> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        if let Some(threads) = self.threads {
            builder.worker_threads(threads.into());
        }
        builder.enable_all().build().map_err(|error| format!("cannot start threads: {error}"))
    }
}

impl RunArgs {
    /// The plan, or what is wrong with the flags.
    fn plan(&self) -> Result<Plan, String> {
        let access = self.access.access()?;
        let protocol = access.target.protocol;
        self.check_protocol(protocol)?;
        let endpoints = self.addresses.saturating_mul(self.fan_out);
        let consumers = self.consumers.unwrap_or(endpoints);
        self.check_numbers(consumers, endpoints)?;
        let window = match (protocol, self.qos, self.window) {
            (Protocol::Mqtt, 0, Some(1..)) => {
                return Err(
                    "MQTT has no confirmations with QoS 0: add --qos 1 to use --window".to_owned()
                );
            }
            (Protocol::Mqtt, 1 | 2, None) => 256,
            (Protocol::Mqtt, 1 | 2, Some(0)) => {
                return Err(
                    "MQTT always confirms with QoS 1 and 2: --window must be 1 to 65535".to_owned()
                );
            }
            (_, _, window) => window.unwrap_or(0),
        };
        if window > 65_535 {
            return Err(format!("--window {window} is above the limit of 65535"));
        }
        let producers = self.producers.max(1) as f64;
        let schedule = match (&self.rate, &self.rate_each) {
            (Some(rate), _) => Some(rate.times(1.0)),
            (None, Some(rate)) => Some(rate.times(producers)),
            (None, None) => None,
        };
        let length = match (self.messages, self.duration) {
            (Some(messages), _) => Length::Messages(messages),
            (None, Some(duration)) => Length::Time(duration),
            (None, None) => {
                let whole = schedule.as_ref().and_then(|schedule| schedule.length());
                Length::Time(whole.unwrap_or(Duration::from_secs(10)))
            }
        };
        let warm_up = self.warm_up.unwrap_or(match length {
            Length::Time(_) => Duration::from_secs(1),
            Length::Messages(_) => Duration::ZERO,
        });
        let ahead = match (self.ahead, &schedule) {
            (Some(0), _) | (None, Some(_)) => None,
            (Some(ahead), _) => Some(ahead),
            (None, None) => {
                let drops = protocol == Protocol::Mqtt && self.qos == 0;
                Some(ahead_of(&self.size, self.fan_out, drops))
            }
        };
        let prefix = if self.fan_out > 1 { "/topic/" } else { "/queue/" };
        Ok(Plan {
            run_id: match self.run_id {
                Some(id) => id,
                None => random().map_err(|error| format!("no random number: {error}"))?,
            },
            producers: self.producers,
            consumers,
            addresses: self.addresses,
            fan_out: self.fan_out,
            random_keys: self.random_keys,
            name: self.name.clone(),
            sizes: self.size.clone(),
            real: self.real,
            persistent: self.persistent,
            durable: self.durable || self.persistent || !self.queue_arg.is_empty(),
            window,
            qos: self.qos,
            prefetch: self.prefetch,
            ack_every: self.ack_every,
            schedule,
            length,
            warm_up,
            drain: self.drain,
            ahead,
            check: !self.no_check,
            tolerate: Tolerate {
                loss: self.tolerate.contains(&Defect::Loss),
                duplicates: self.tolerate.contains(&Defect::Duplicates),
                order: self.tolerate.contains(&Defect::Order),
            },
            queue_args: self.queue_arg.clone(),
            headers: self.header.clone(),
            prefix: self.prefix.clone().unwrap_or_else(|| prefix.to_owned()),
            declare: protocol == Protocol::Amqp && !self.no_declare,
            keep: self.keep,
            broker_pid: self.access.broker_pid,
            access,
        })
    }

    /// Refuses flags that do not apply to the protocol.
    fn check_protocol(&self, protocol: Protocol) -> Result<(), String> {
        use Protocol::{Amqp, Mqtt, Stomp};
        let flags: [(&str, bool, &[Protocol]); 11] = [
            ("--random-keys", self.random_keys, &[Amqp]),
            ("--persistent", self.persistent, &[Amqp, Stomp]),
            ("--durable", self.durable, &[Amqp]),
            ("--qos", self.qos > 0, &[Mqtt]),
            ("--ack-every", self.ack_every > 0, &[Amqp, Stomp]),
            ("--queue-arg", !self.queue_arg.is_empty(), &[Amqp]),
            ("--header", !self.header.is_empty(), &[Stomp]),
            ("--prefix", self.prefix.is_some(), &[Stomp]),
            ("--no-declare", self.no_declare, &[Amqp]),
            ("--keep", self.keep, &[Amqp]),
            ("--mqtt 3.1.1", self.access.mqtt == MqttVersion::V311, &[Mqtt]),
        ];
        if protocol == Protocol::Stream {
            return Err("use `stream write` and `stream replay` with this URL".to_owned());
        }
        if self.real && self.access.mqtt == MqttVersion::V311 {
            return Err("--real needs --mqtt 5: messages of 3.1.1 have no properties".to_owned());
        }
        for (flag, is_given, protocols) in flags {
            if is_given && !protocols.contains(&protocol) {
                let names: Vec<&str> = protocols.iter().map(|each| each.as_str()).collect();
                let spoken = protocol.as_str();
                return Err(format!(
                    "{flag} is for {}, but the URL's protocol is {spoken}",
                    names.join(" and ")
                ));
            }
        }
        Ok(())
    }

    fn check_numbers(&self, consumers: usize, endpoints: usize) -> Result<(), String> {
        let (producers, addresses) = (self.producers, self.addresses);
        if producers == 0 && consumers == 0 {
            return Err(
                "without producers and consumers there is nothing to do; to open idle connections use `connect`".into()
            );
        }
        if addresses == 0 || self.fan_out == 0 {
            return Err("--addresses and --fan-out must be 1 or more".to_owned());
        }
        if producers > PRODUCERS_MAX {
            return Err(format!("--producers must be {PRODUCERS_MAX} or less"));
        }
        if !self.name.contains("{n}") && addresses > 1 {
            return Err(format!(
                "--name '{}' gives all {addresses} addresses the same name: add {{n}}",
                self.name
            ));
        }
        let are_divided = producers > 0 && !self.random_keys;
        if are_divided && addresses > producers && !addresses.is_multiple_of(producers) {
            return Err(format!(
                "{addresses} addresses cannot be divided evenly among {producers} \
                                producers: make --addresses a multiple of --producers"
            ));
        }
        if self.fan_out > 1 && !consumers.is_multiple_of(endpoints) {
            return Err(format!(
                "a fan-out of {} with {addresses} addresses needs {endpoints} consumers or a \
                                multiple of that",
                self.fan_out
            ));
        }
        if self.ack_every > 0 && self.prefetch > 0 && self.ack_every > u32::from(self.prefetch) {
            return Err(format!(
                "--ack-every {} is above --prefetch {}: the broker would stop delivering",
                self.ack_every, self.prefetch
            ));
        }
        if producers == 0 && self.run_id.is_none() {
            let text = "without producers, --run-id is needed: the id of the process that sends";
            return Err(text.to_owned());
        }
        if self.size.min() < HEADER && !self.no_check {
            return Err(format!(
                "messages below {HEADER} bytes cannot be checked: use --size {HEADER} or \
                                more, or --no-check, which then also disables latencies and the check of \
                                order"
            ));
        }
        Ok(())
    }
}

/// The default for --ahead: enough to keep everybody busy, but not so many that a broker drops
/// messages for a slow subscriber, where it may.
fn ahead_of(sizes: &Sizes, fan_out: usize, drops: bool) -> u64 {
    let by_bytes = (32 * 1024 * 1024 / sizes.max().max(1)).max(16);
    let by_count = (if drops { 5_000 } else { 20_000 } / fan_out).max(500);
    by_bytes.min(by_count) as u64
}

fn random() -> Result<u32, getrandom::Error> {
    getrandom::u32()
}

/// Runs the command that the command line gives.
pub(crate) fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Run(args) => match args.plan() {
            Ok(plan) => run(&args, plan),
            Err(text) => usage_error(&text),
        },
        Command::Connect(args) => connect(&args),
        Command::Stream(command) => command.run(),
    }
}

fn usage_error(text: &str) -> ExitCode {
    print_error(&format_args!("isthmus-bench: {text}"));
    ExitCode::from(2)
}

fn start_error(text: &str) -> ExitCode {
    print_error(&format_args!("isthmus-bench: {text}"));
    ExitCode::from(3)
}

fn run(args: &RunArgs, plan: Plan) -> ExitCode {
    let result = args
        .access
        .runtime()
        .and_then(|runtime| runtime.block_on(crate::run::run(plan, args.access.quiet)));
    let outcome = match result {
        Ok(outcome) => outcome,
        Err(text) => return start_error(&text),
    };
    let failures = outcome.failures();
    if let Err(text) =
        write(&args.access.json, &report::json::run(&outcome), || report::text::run(&outcome))
    {
        return start_error(&text);
    }
    if let Some(path) = &args.html
        && let Err(error) = std::fs::write(path, report::html::page(&outcome))
    {
        return start_error(&format!("{}: {error}", path.display()));
    }
    verdict(&failures, &outcome.errors)
}

fn connect(args: &ConnectArgs) -> ExitCode {
    let access = match args.access.access() {
        Ok(access) => access,
        Err(text) => return usage_error(&text),
    };
    let plan = StormPlan {
        access,
        connections: args.connections as usize,
        schedule: args.rate.as_ref().map(|rate| rate.times(1.0)),
        opening_max: args.opening as usize,
        hold: args.hold,
        churn: args.churn,
        broker_pid: args.access.broker_pid,
    };
    let result = args
        .access
        .runtime()
        .and_then(|runtime| runtime.block_on(storm::run(plan, args.access.quiet)));
    let outcome = match result {
        Ok(outcome) => outcome,
        Err(text) => return start_error(&text),
    };
    if let Err(text) =
        write(&args.access.json, &report::json::storm(&outcome), || report::text::storm(&outcome))
    {
        return start_error(&text);
    }
    verdict(&outcome.failures(), &outcome.errors)
}

/// Writes the summary and the JSON.
fn write(
    json: &Option<PathBuf>,
    value: &serde_json::Value,
    summary: impl FnOnce() -> String,
) -> Result<(), String> {
    let is_stdout = json.as_ref().is_some_and(|path| path.as_os_str() == "-");
    if !is_stdout {
        // A closed pipe is not an error.
        io::stdout().write_all(summary().as_bytes()).ok();
    }
    let Some(path) = json else { return Ok(()) };
    let text = format!("{value:#}\n");
    match is_stdout {
        true => io::stdout().write_all(text.as_bytes()).map_err(|error| error.to_string()),
        false => std::fs::write(path, text).map_err(|error| format!("{}: {error}", path.display())),
    }
}

fn verdict(failures: &[String], errors: &[String]) -> ExitCode {
    errors.iter().for_each(|error| print_error(&format_args!("isthmus-bench: {error}")));
    if failures.is_empty() {
        return ExitCode::SUCCESS;
    }
    print_error(&format_args!("isthmus-bench: FAILED: {}", failures.join("; ")));
    ExitCode::FAILURE
}

/// Writes a line to standard error; a closed pipe is not an error.
fn print_error(line: &dyn Display) {
    writeln!(io::stderr(), "{line}").ok();
}

#[cfg(test)]
mod tests;
