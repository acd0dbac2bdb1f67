//! A client that publishes to a standard and a FIFO topic of SNS, and in the end receives what their
//! queues have by SQS.
//!
//! - Each confirmed message reaches each subscribed queue, directly or through an outbox.
//! - A FIFO queue gets each once and in order, though the client repeats what was not answered.
//! - Once a policy that denies deliveries is confirmed, its queue gets no later message.

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_storage::fs::Rng;
use tokio::time::{Instant, sleep};

use crate::aws::{REGION, Service, elements, request};
use crate::oracle::Violation;
use crate::workload::ClientContext;

const ACCOUNT: &str = "000000000000";

const STANDARD: &str = "events";
const FIFO: &str = "events.fifo";

/// The queue that gets a policy in the middle of a run.
const GUARDED: &str = "guarded";
const DENY: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny",
    "Principal":{"Service":"sns.amazonaws.com"},"Action":"sqs:SendMessage","Resource":"*"}]}"#;

/// Topic, queue, and its delay in seconds. Deliveries to a queue with a delay pass an outbox.
const SUBSCRIPTIONS: [(&str, &str, &str); 5] = [
    (STANDARD, "direct", "0"),
    (STANDARD, "delayed", "1"),
    (STANDARD, GUARDED, "0"),
    (FIFO, "direct.fifo", "0"),
    (FIFO, "delayed.fifo", "1"),
];

/// About how long a new cluster needs until the client has its subscriptions.
pub(crate) const SUBSCRIBING: Duration = Duration::from_secs(2);

/// How long a queue may yield nothing new. A leader that ends in the middle of a delivery holds up a
/// FIFO topic for the lease of 25 s, and the next leader may do so again.
const TIMEOUT: Duration = Duration::from_secs(90);

/// What the client was told.
#[derive(Default)]
pub(crate) struct Publisher {
    /// The number of the last message, which goes to both topics.
    last: u64,
    /// Those that the standard topic has confirmed.
    standard: Vec<u64>,
    /// The FIFO topic has confirmed all up to this one.
    fifo: u64,
    /// The last message before the policy was asked for.
    allowed_until: Option<u64>,
    is_denied: bool,
}

fn arn(service: &str, name: &str) -> String {
    format!("arn:aws:{service}:{REGION}:{ACCOUNT}:{name}")
}

fn url(queue: &str) -> String {
    format!("http://localhost/{ACCOUNT}/{queue}")
}

fn is_fifo(name: &str) -> bool {
    name.ends_with(".fifo")
}

/// The client's way to the cluster.
struct Caller<'c> {
    context: &'c ClientContext,
    rng: &'c mut Rng,
}

impl Caller<'_> {
    /// Asks a node that believes that it leads; `None` if that fails.
    async fn once(&mut self, service: Service, parameters: &[(&str, &str)]) -> Option<String> {
        let mut leaders = self.context.running.all();
        leaders.retain(|(_, node)| *node.broker.leads().borrow());
        if !leaders.is_empty() {
            let (_, node) = &leaders[self.rng.below(leaders.len() as u64) as usize];
            if let Ok(answer) = request(node, service, parameters).await {
                return Some(answer);
            }
        }
        sleep(Duration::from_millis(self.rng.below(100) + 5)).await;
        None
    }

    /// Asks until it succeeds; `None` when the run ends.
    async fn insist(&mut self, service: Service, parameters: &[(&str, &str)]) -> Option<String> {
        while !self.context.stops() {
            if let Some(answer) = self.once(service, parameters).await {
                return Some(answer);
            }
        }
        None
    }

    async fn subscribe(&mut self, (topic, queue, delay_s): (&str, &str, &str)) -> Option<()> {
        let mut create = vec![("Action", "CreateTopic"), ("Name", topic)];
        if is_fifo(topic) {
            create.push(("Attributes.entry.1.key", "FifoTopic"));
            create.push(("Attributes.entry.1.value", "true"));
        }
        self.insist(Service::Sns, &create).await?;
        let mut create = vec![("Action", "CreateQueue"), ("QueueName", queue)];
        create.extend([("Attribute.1.Name", "DelaySeconds"), ("Attribute.1.Value", delay_s)]);
        if is_fifo(queue) {
            create.extend([("Attribute.2.Name", "FifoQueue"), ("Attribute.2.Value", "true")]);
        }
        self.insist(Service::Sqs, &create).await?;
        let (topic, queue) = (arn("sns", topic), arn("sqs", queue));
        let subscribe = [
            ("Action", "Subscribe"),
            ("TopicArn", &topic),
            ("Protocol", "sqs"),
            ("Endpoint", &queue),
            ("Attributes.entry.1.key", "RawMessageDelivery"),
            ("Attributes.entry.1.value", "true"),
        ];
        self.insist(Service::Sns, &subscribe).await.map(drop)
    }

    /// Receives and deletes once. Adds the numbers of the messages to `got`, each by its sequence
    /// number if it has one. Returns whether the queue was found empty.
    async fn receive(&mut self, queue: &str, got: &mut BTreeMap<u128, u64>) -> bool {
        let queue = url(queue);
        let receive = [
            ("Action", "ReceiveMessage"),
            ("QueueUrl", &queue),
            ("MaxNumberOfMessages", "10"),
            ("WaitTimeSeconds", "2"),
            ("VisibilityTimeout", "5"),
            ("AttributeName.1", "SequenceNumber"),
        ];
        let Some(answer) = self.once(Service::Sqs, &receive).await else { return false };
        let messages = elements(&answer, "Message");
        for message in &messages {
            let number = |name| elements(message, name).first()?.parse::<u128>().ok();
            let id = number("Body").unwrap_or_default();
            got.insert(number("Value").unwrap_or(id), id as u64);
            let handle = elements(message, "ReceiptHandle").concat();
            let delete =
                [("Action", "DeleteMessage"), ("QueueUrl", &queue), ("ReceiptHandle", &handle)];
            self.once(Service::Sqs, &delete).await;
        }
        messages.is_empty()
    }
}

impl Publisher {
    /// Publishes until the run ends.
    pub(crate) async fn run(context: ClientContext, mut rng: Rng) -> Publisher {
        let mut publisher = Publisher::default();
        publisher.publish(&mut Caller { context: &context, rng: &mut rng }).await;
        publisher
    }

    async fn publish(&mut self, caller: &mut Caller<'_>) -> Option<()> {
        for subscription in SUBSCRIPTIONS {
            caller.subscribe(subscription).await?;
        }
        let (standard, fifo, guarded) = (arn("sns", STANDARD), arn("sns", FIFO), url(GUARDED));
        loop {
            if !self.is_denied && caller.rng.chance(5) {
                self.allowed_until = Some(self.last);
                let deny = [
                    ("Action", "SetQueueAttributes"),
                    ("QueueUrl", &guarded),
                    ("Attribute.1.Name", "Policy"),
                    ("Attribute.1.Value", DENY),
                ];
                caller.insist(Service::Sqs, &deny).await?;
                self.is_denied = true;
            }
            self.last += 1;
            let id = self.last.to_string();
            let publish =
                |topic| vec![("Action", "Publish"), ("TopicArn", topic), ("Message", &*id)];
            if caller.once(Service::Sns, &publish(&*standard)).await.is_some() {
                self.standard.push(self.last);
            }
            let mut ordered = publish(&*fifo);
            ordered.extend([("MessageGroupId", "all"), ("MessageDeduplicationId", &*id)]);
            caller.insist(Service::Sns, &ordered).await?;
            self.fifo = self.last;
            sleep(Duration::from_millis(caller.rng.below(80))).await;
        }
    }

    /// Empties the queues, and compares what they had with what was confirmed.
    pub(crate) async fn check(
        &self,
        context: &ClientContext,
        rng: &mut Rng,
    ) -> Result<(), Violation> {
        if self.last == 0 {
            return Ok(());
        }
        let mut caller = Caller { context, rng };
        for (_, queue, _) in SUBSCRIPTIONS {
            let (mut progressed, mut got) = (Instant::now(), BTreeMap::new());
            loop {
                let before = got.len();
                let is_empty = caller.receive(queue, &mut got).await;
                if got.len() > before {
                    progressed = Instant::now();
                }
                let ids: Vec<u64> = got.values().copied().collect();
                let is_over = progressed.elapsed() > TIMEOUT;
                match self.missing(queue, &ids)? {
                    None if is_empty => break,
                    missing if is_over => {
                        return Err(format!("{queue} lacks {missing:?}: {ids:?}"));
                    }
                    _ => {}
                }
            }
            context.oracle.notified(got.len());
        }
        Ok(())
    }

    /// The first confirmed message that is not among `ids`, which `queue` had in this order.
    ///
    /// # Errors
    /// If it had one that it must not have.
    fn missing(&self, queue: &str, ids: &[u64]) -> Result<Option<u64>, Violation> {
        let len = ids.len() as u64;
        if is_fifo(queue) {
            if !ids.iter().copied().eq(1..=len) || len > self.last {
                return Err(format!("{queue} has not got each message once, in order: {ids:?}"));
            }
            return Ok((len < self.fifo).then_some(len + 1));
        }
        let allowed = self.allowed_until.filter(|_| queue == GUARDED).unwrap_or(self.last);
        // After it has asked for the policy, the client publishes only once that is confirmed.
        if let Some(id) = ids.iter().find(|id| !(1..=allowed).contains(id)) {
            return Err(format!("{queue} has got message {id}, and may have up to {allowed}"));
        }
        Ok(self.standard.iter().copied().find(|id| *id <= allowed && !ids.contains(id)))
    }
}
