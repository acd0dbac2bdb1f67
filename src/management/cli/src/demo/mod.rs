//! `isthmus demo`: sample traffic for the console, over the real protocols.
//!
//! [`company`] describes the applications, [`setup`] creates what they need in a virtual host of
//! their own, and [`traffic`] runs them with the minimal [`clients`].

mod clients;
mod company;
mod setup;
mod traffic;

use std::net::IpAddr;

use clap::Args;
use hyper::Uri;

use self::company::{App, Protocol, VHOST};
use self::setup::Listeners;
use super::{Broker, GUEST, ManageError, Target, password, say};
use crate::Host;
use crate::api_client::ApiError;

/// Errors of clients are only printed, so their types do not matter.
type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

#[derive(Debug, Args)]
pub struct DemoArgs {
    #[command(flatten)]
    target: Target,
    /// Stop after this time, such as 30s or 5m; by default it runs until Ctrl-C
    #[arg(long, value_name = "DURATION", value_parser = crate::units::duration)]
    duration: Option<std::time::Duration>,
    /// Add problems to investigate: a slow consumer, and dead letters
    #[arg(long)]
    faults: bool,
    /// Delete the virtual host "demo" with everything in it, and the demo's users
    #[arg(long, conflicts_with_all = ["duration", "faults"])]
    remove: bool,
    /// Allow a broker on another machine. The sample clients connect without TLS
    #[arg(long)]
    allow_remote: bool,
}

pub(super) fn run(args: &DemoArgs, local: &dyn Host) -> Result<(), ManageError> {
    if args.target.json {
        return Err(ManageError::Usage("`isthmus demo` has no JSON output".to_owned()));
    }
    let url = args.target.address.url(local).ok_or(ManageError::NoUrl)?;
    let host = host_of(&url).ok_or_else(|| ApiError::Url(url.clone()))?;
    if !is_local(&host) && !args.allow_remote {
        return Err(ManageError::Usage(format!(
            "{url} is not a loopback address; add --allow-remote to run the demo on that broker"
        )));
    }
    let broker = Broker::new(&args.target, local)?;
    let outcome =
        if args.remove { setup::remove(&broker) } else { play(&broker, args, &url, &host) };
    outcome.map_err(|error| ManageError::Usage(error.to_string()))
}

fn play(broker: &Broker, args: &DemoArgs, url: &str, host: &str) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let site = setup::create(broker, host, &runtime)?;
    let mut apps = company::apps(args.faults);
    apps.retain(|app| site.listeners.address(app.protocol).is_some());
    if apps.is_empty() {
        return Err("the broker has no listener without TLS for any of the demo's clients".into());
    }
    describe(&apps, &site.listeners, args.faults);
    let is_default_login = args.target.user() == GUEST && password(&args.target)? == GUEST;
    let login = if is_default_login { " (user guest, password guest)" } else { "" };
    say(&format!("\nConsole: {}/{login}", url.trim_end_matches('/')));
    runtime.block_on(traffic::run(&apps, &site, args.duration))?;
    say("Stopped. `isthmus demo --remove` deletes the demo's virtual host and users.");
    Ok(())
}

fn describe(apps: &[App], listeners: &Listeners, has_faults: bool) {
    say(&format!("Sample applications in the virtual host \"{VHOST}\":\n"));
    for protocol in Protocol::ALL {
        let of_protocol = apps.iter().filter(|app| app.protocol == protocol);
        let mut names: Vec<&str> = of_protocol.map(|app| app.service).collect();
        names.dedup();
        let text = match listeners.address(protocol) {
            Some(_) => names.join(", "),
            None => format!("skipped: the listener {} is off", protocol.listener()),
        };
        say(&format!("  {:12}{text}", protocol.name()));
    }
    if has_faults {
        say("\nFaults: billing is too slow, and some orders and thumbnails are dead-lettered.");
    }
}

fn host_of(url: &str) -> Option<String> {
    Some(url.parse::<Uri>().ok()?.host()?.trim_matches(['[', ']']).to_owned())
}

fn is_local(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_urls_are_local() {
        let local = |url| host_of(url).is_some_and(|host| is_local(&host));
        for url in ["http://127.0.0.1:15672", "http://[::1]:15672/", "https://LocalHost"] {
            assert!(local(url), "{url}");
        }
        for url in ["http://192.0.2.1:15672", "http://localhost.example", "http://127.0.0.1.test"] {
            assert!(!local(url), "{url}");
        }
    }
}
