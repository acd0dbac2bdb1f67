//! Rehearses RabbitMQ's queues. Each gets a tap with the same bindings, and so the same arrivals.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp091::client::Delivery;
use isthmus_amqp091::convert::{from_neutral, to_neutral};
use isthmus_amqp091::{Amqp091Encoding, ReplyCode};
use isthmus_model::{Batch, BindingDef, Encoding, EncodingId};
use tokio::time::{Instant, timeout_at};

use super::bindings::{OldVhost, TAP_PREFIX};
use super::report::Compared;
use super::routing::stored;
use super::{OTHER_BROKER, Run, TAPS_MAX, TOO_MANY};
use crate::amqp091::connection::Connection;
use crate::amqp091::source::message;
use crate::amqp091::tap::{BYTES_MAX, LENGTH_MAX, Taps};
use crate::definition::Uri;
use crate::end::Failure;

/// How long a tap can keep a binding that its queue has lost.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long the other copies of the last message may take.
const GRACE: Duration = Duration::from_secs(2);

/// Per tap.
const ADDRESSES_MAX: usize = 1000;

const NOT_COMPARED: [&str; 3] = [
    "messages that were sent through the default exchange, or routed to no tapped queue",
    "the backlog, and the queues' types and arguments",
    "RabbitMQ's conversions from and to other protocols",
];

/// The messages with one exchange and routing key, for one queue.
#[derive(Default)]
struct Arrivals {
    /// By the tap that has received them: how many this broker would route to the queue.
    here: HashMap<usize, u64>,
    there: u64,
}

#[derive(Default)]
struct Tap {
    number: usize,
    bindings: Vec<BindingDef>,
    /// How many of its next messages came before all taps were bound.
    early: u32,
    messages: u64,
    bytes: usize,
    arrivals: HashMap<(String, String), Arrivals>,
}

impl Tap {
    fn arrivals(&mut self, address: &(String, String)) -> Option<&mut Arrivals> {
        let has_room = self.arrivals.len() < ADDRESSES_MAX || self.arrivals.contains_key(address);
        has_room.then(|| self.arrivals.entry(address.clone()).or_default())
    }
}

struct Observer<'a> {
    run: &'a Run,
    old: OldVhost<'a>,
    remote: Taps,
    /// The tapped queues, by the numbers of their taps.
    queues: Vec<String>,
    /// By queue, while they exist.
    taps: HashMap<String, Tap>,
}

pub(super) async fn observe(run: &Run, uris: &[Uri]) -> Result<(), Failure> {
    let old = OldVhost::new(run, uris.first().map_or("/", Uri::vhost));
    let tappable = old.tappable().await?;
    let prefix = format!("{TAP_PREFIX}{}", run.report.lock().summary.id);
    let remote = Taps { connection: Connection::open(&run.cx, uris).await?, prefix };
    let mut this = Observer { run, old, remote, queues: Vec::new(), taps: HashMap::new() };
    if !tappable.is_empty() {
        this.remote.declare_anchor().await.map_err(|failure| failure.at("cannot create a tap"))?;
        // Another broker's bindings would be new ones here.
        if !this.old.queues().await?.contains_key(&this.remote.prefix) {
            return Err(Failure::refused(OTHER_BROKER));
        }
    }
    for (queue, bindings) in tappable {
        this.add_tap(queue, bindings).await?;
    }
    this.check_consumers().await?;
    for tap in this.taps.values_mut() {
        tap.early = this.remote.backlog(tap.number).await?;
    }
    this.taps.values().for_each(|tap| this.remote.consume(tap.number));
    let end = run.report.lock().begin("AMQP 0-9-1", &NOT_COMPARED);
    while Instant::now() < end {
        this.receive_until(end.min(Instant::now() + RECHECK_INTERVAL), false).await?;
        this.recheck().await?;
    }
    this.taps.values().for_each(|tap| this.remote.unbind(tap.number));
    this.receive_until(Instant::now() + GRACE, true).await?;
    this.check_consumers().await?;
    this.report_extra_arrivals();
    this.remote.close(this.queues.len()).await
}

impl Observer<'_> {
    async fn add_tap(&mut self, queue: String, bindings: Vec<BindingDef>) -> Result<(), Failure> {
        let number = self.queues.len();
        if number == TAPS_MAX {
            self.run.report.lock().queue(&queue).gap(TOO_MANY);
            return Ok(());
        }
        self.queues.push(queue.clone());
        self.remote.declare(number).await.map_err(|failure| failure.at("cannot create a tap"))?;
        for binding in &bindings {
            let Err(failure) = self.remote.bind(number, binding).await else { continue };
            if !self.remote.connection.is_closed_with(ReplyCode::AccessRefused) {
                return Err(failure);
            }
            self.run.report.lock().queue(&queue).gap(format!("no tap: {}", failure.text));
            self.remote.connection.open_channel().await?;
            self.remote.unbind(number);
            return Ok(());
        }
        self.taps.insert(queue, Tap { number, bindings, ..Tap::default() });
        Ok(())
    }

    async fn check_consumers(&mut self) -> Result<(), Failure> {
        let queues = self.old.with_other_consumers().await?;
        for queue in queues.iter().filter(|queue| self.taps.contains_key(*queue)) {
            self.run.report.lock().queue(queue).gap("a consumer does not use AMQP 0-9-1");
        }
        Ok(())
    }

    /// A binding that only a tap has would silence returns and alternate exchanges.
    async fn recheck(&mut self) -> Result<(), Failure> {
        let all = self.old.bindings().await?;
        self.taps.retain(|queue, tap| {
            let is_current = all.contains_key(&self.remote.name(tap.number))
                && all.get(queue).is_some_and(|now| {
                    now.len() == tap.bindings.len()
                        && now.iter().all(|it| tap.bindings.contains(it))
                });
            if !is_current {
                self.remote.unbind(tap.number);
                self.run
                    .report
                    .lock()
                    .queue(queue)
                    .gap("its bindings changed during the rehearsal");
            }
            is_current
        });
        Ok(())
    }

    async fn receive_until(&mut self, deadline: Instant, is_late: bool) -> Result<(), Failure> {
        while Instant::now() < deadline
            && let Ok(copy) = timeout_at(deadline, self.remote.next()).await
        {
            let (number, delivery) = copy?;
            self.compare(number, delivery, is_late);
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    fn compare(&mut self, number: usize, delivery: Delivery, is_late: bool) {
        let Some(queue) = self.queues.get(number) else { return };
        let Some(tap) = self.taps.get_mut(queue) else { return };
        let (Run { cx, here, report, .. }, is_early) = (self.run, tap.early > 0);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let address = (text(&delivery.exchange), text(&delivery.routing_key));
        let (head, body) = (delivery.head.clone(), delivery.body.clone());
        tap.early = tap.early.saturating_sub(1);
        (tap.messages, tap.bytes) = (tap.messages + 1, tap.bytes + body.len());
        if let Some(arrivals) = tap.arrivals(&address) {
            arrivals.there += 1;
        }
        // Other taps may lack these for no fault of either broker.
        if is_early || is_late {
            return;
        }
        let message = message(cx, delivery);
        let ((exchange, key), batch) = (&address, stored(cx, &message));
        let route = here.route(cx, &batch, exchange, key);
        let described = format!("a message to '{exchange}' with key '{key}'");
        let compared = if let Some(reason) = &message.rejection {
            Compared::Different(format!("{described} would be refused: {reason}"))
        } else if let Some(part) = changed_part(self.run, &batch, &head, &body) {
            Compared::Different(format!("the {part} of {described} would change"))
        } else if let Some(name) = route.unpredictable {
            Compared::Unknown(format!("routes through exchange '{name}' cannot be compared"))
        } else if !Amqp091Encoding.more_routing_keys(&head).is_empty() {
            Compared::Unknown("routes of messages with a CC header are not compared".to_owned())
        } else {
            expect(&mut self.taps, number, &address, &route.queues);
            match route.queues.contains(queue.as_str()) {
                true => Compared::Same,
                false => Compared::Different(format!("{described} would not reach it here")),
            }
        };
        report.lock().queue(queue).count(compared);
    }

    fn report_extra_arrivals(&self) {
        let mut report = self.run.report.lock();
        for (queue, tap) in &self.taps {
            let may_have_dropped =
                tap.messages >= LENGTH_MAX.into() || tap.bytes >= BYTES_MAX as usize / 2;
            if tap.arrivals.len() == ADDRESSES_MAX {
                report.summary.not_compared.push(format!(
                    "extra arrivals in '{queue}' beyond its first {ADDRESSES_MAX} routing keys"
                ));
            }
            for ((exchange, key), Arrivals { here, there }) in &tap.arrivals {
                let Some(here) = here.values().max().filter(|here| *here > there) else { continue };
                let text = format!(
                    "of the messages to '{exchange}' with key '{key}', it would get {here} here, \
                     and its tap got {there}"
                );
                match may_have_dropped {
                    true => report.queue(queue).gap(format!("{text}; the tap may have overflowed")),
                    false => report.queue(queue).differs(text),
                }
            }
        }
    }
}

/// Notes that this broker would route a message of tap `number` to `queues`.
fn expect(
    taps: &mut HashMap<String, Tap>,
    number: usize,
    address: &(String, String),
    queues: &BTreeSet<Arc<str>>,
) {
    for queue in queues {
        if let Some(arrivals) = taps.get_mut(&**queue).and_then(|tap| tap.arrivals(address)) {
            *arrivals.here.entry(number).or_default() += 1;
        }
    }
}

/// What an AMQP 0-9-1 consumer would get differently from `batch` than from RabbitMQ.
fn changed_part(run: &Run, batch: &Batch, head: &[u8], body: &[u8]) -> Option<&'static str> {
    let (record, encodings) = (&batch.records[0], run.cx.shared.broker.encodings());
    let has_same_properties = match batch.encoding {
        EncodingId::AMQP_0_9_1 => batch.head(record) == head,
        other => encodings.get(other).is_some_and(|encoding| {
            to_neutral(&from_neutral(&encoding.properties(batch.head(record)))) == to_neutral(head)
        }),
    };
    if batch.body(record) == body {
        (!has_same_properties).then_some("properties")
    } else {
        Some("body")
    }
}
