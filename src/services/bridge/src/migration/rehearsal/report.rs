//! What a rehearsal has found, and the verdicts that follow. It holds no message contents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::rehearsals::{
    Rehearsal, RehearsalState as State, RehearsalVerdict as Verdict, RehearsedQueue,
};
use isthmus_broker::RefusalWatch;
use tokio::time::Instant;

use crate::context::Context;
use crate::end::Failure;

/// Per queue, for differences and for gaps.
const REASONS_MAX: usize = 5;

const NEVER_COMPARED: [&str; 2] = [
    "what happens after routing: queue limits, expiry, dead-lettering, order and throughput",
    "logins, permissions and declarations of applications that did not connect to this broker",
];

/// The findings for one queue.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) sampled: u64,
    matched: u64,
    differences: Vec<String>,
    gaps: Vec<String>,
}

/// The result of comparing one message.
pub(super) enum Compared {
    Same,
    Different(String),
    Unknown(String),
}

fn remember(reasons: &mut Vec<String>, text: String) {
    if reasons.len() < REASONS_MAX && !reasons.contains(&text) {
        reasons.push(text);
    }
}

impl Findings {
    /// Makes it a no-go.
    pub(super) fn differs(&mut self, text: impl Into<String>) {
        remember(&mut self.differences, text.into());
    }

    /// Rules out a go.
    pub(super) fn gap(&mut self, text: impl Into<String>) {
        remember(&mut self.gaps, text.into());
    }

    pub(super) fn count(&mut self, compared: Compared) {
        self.sampled += 1;
        match compared {
            Compared::Same => self.matched += 1,
            Compared::Different(text) => self.differs(text),
            Compared::Unknown(text) => self.gap(text),
        }
    }

    fn show(&self, name: &str, is_finished: bool) -> RehearsedQueue {
        let mut reasons = [&self.differences[..], &self.gaps[..]].concat();
        if is_finished && reasons.is_empty() && self.matched == 0 {
            reasons.push("no message was sampled".to_owned());
        }
        let verdict = match () {
            () if !self.differences.is_empty() => Verdict::NoGo,
            () if is_finished && reasons.is_empty() => Verdict::Go,
            () => Verdict::NotObserved,
        };
        let Findings { sampled, matched, .. } = *self;
        RehearsedQueue { name: name.to_owned(), verdict, sampled, matched, reasons }
    }
}

pub(super) struct Report {
    pub(super) summary: Rehearsal,
    pub(super) renewed_at: Instant,
    queues: BTreeMap<String, Findings>,
    /// Both are `None` after the end.
    observing_since: Option<Instant>,
    refusals: Option<Arc<RefusalWatch>>,
}

impl Report {
    pub(super) fn new(cx: &Context, id: String, seconds: u64) -> Report {
        Report {
            summary: Rehearsal {
                id,
                vhost: cx.vhost.to_string(),
                from: cx.definition.uris().next().map(ToString::to_string).unwrap_or_default(),
                started_ms: cx.env().now_ms(),
                seconds,
                ..Rehearsal::default()
            },
            renewed_at: Instant::now(),
            queues: BTreeMap::new(),
            observing_since: None,
            refusals: Some(cx.shared.broker.refusals().watch(Arc::clone(&cx.vhost))),
        }
    }

    pub(super) fn queue(&mut self, name: &str) -> &mut Findings {
        self.queues.entry(name.to_owned()).or_default()
    }

    /// The taps are in place. Returns when the observation ends.
    pub(super) fn begin(&mut self, protocol: &str, not_compared: &[&str]) -> Instant {
        (self.summary.state, self.summary.protocol) = (State::Observing, protocol.to_owned());
        let all = not_compared.iter().chain(&NEVER_COMPARED);
        self.summary.not_compared.extend(all.map(|text| (*text).to_owned()));
        *self.observing_since.insert(Instant::now()) + Duration::from_secs(self.summary.seconds)
    }

    pub(super) fn end(&mut self, result: Result<(), Failure>) {
        let state = if result.is_ok() { State::Finished } else { State::Failed };
        let error = result.err().map(|failure| failure.text.to_string());
        self.summary = Rehearsal { state, error, queues: Vec::new(), ..self.status() };
        (self.observing_since, self.refusals) = (None, None);
        for (name, findings) in &mut self.queues {
            let named = format!("queue '{name}'");
            if self.summary.refusals.iter().any(|text| text.contains(&named)) {
                findings.differs("this broker refused a client's request for it");
            }
        }
    }

    pub(super) fn status(&self) -> Rehearsal {
        let mut status = self.summary.clone();
        if let Some(since) = self.observing_since {
            status.elapsed_seconds = since.elapsed().as_secs().min(status.seconds);
        }
        status.refusals.extend(self.refusals.iter().flat_map(|watch| watch.list()));
        let is_finished = status.state == State::Finished;
        status.queues = self.queues.iter().map(|(name, it)| it.show(name, is_finished)).collect();
        status
    }
}
