//! Publishers, their entries, and confirms. Neighbouring frames of one publisher become one append.

use std::collections::VecDeque;
use std::sync::Arc;

use isthmus_contract::{Command, CommandError, Input, StreamPublisherDescription};
use isthmus_model::stream::{self, StreamOp};
use isthmus_model::{ConsumerId, Token};

use super::draft::Draft;
use super::requests::{Served, Step, last_reply, then};
use super::{PUBLISH_BYTES_MAX, StreamSession};
use crate::codec::{Code, Fault, Frame, PublishFrame, Writer, key};

/// The longest name of a publisher or a consumer, as in RabbitMQ.
const NAME_BYTES_MAX: usize = 255;

/// An append ends at this many bytes, which keeps log entries moderate.
const APPEND_BYTES_ENOUGH: usize = 4 << 20;

/// The input waits while unconfirmed appends have this [cost](Draft::cost). So one read cannot expand
/// to much more, however well it is compressed.
const UNCONFIRMED_COST_MAX: usize = 8 << 20;

pub(super) struct Publisher {
    pub(super) consumer: ConsumerId,
    pub(super) stream: Arc<str>,
    /// Set if its entries are deduplicated.
    name: Option<Arc<str>>,
    /// Counts of entries.
    published: u64,
    confirmed: u64,
    errored: u64,
}

impl Publisher {
    pub(super) fn describe(&self, id: u8) -> StreamPublisherDescription {
        let Publisher { published, confirmed, errored, .. } = *self;
        let (stream, reference) =
            ((*self.stream).into(), self.name.as_deref().unwrap_or_default().into());
        StreamPublisherDescription { id, stream, reference, published, confirmed, errored }
    }
}

/// An append that waits for its answer.
pub(super) struct Append {
    token: Token,
    publisher: u8,
    ids: Vec<u64>,
    cost: usize,
}

/// The appends that wait, oldest first.
#[derive(Default)]
pub(super) struct Appends {
    waiting: VecDeque<Append>,
    cost: usize,
}

impl Appends {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.cost >= UNCONFIRMED_COST_MAX
    }

    pub(super) fn take(&mut self, token: Token) -> Option<Append> {
        let at = self.waiting.binary_search_by_key(&token.0, |append| append.token.0).ok()?;
        self.waiting.remove(at).inspect(|append| self.cost -= append.cost)
    }
}

/// The entries of one append, while they are read.
#[derive(Default)]
struct Run {
    /// How much of the input they span.
    len: usize,
    /// The ids of those that are appended, each with its number of messages.
    accepted: Vec<(u64, u32)>,
    refused: Vec<u64>,
}

pub(super) fn check_name(name: &str) -> Result<(), Fault> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Fault::precondition(format!("a name exceeds {NAME_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// The Publish frame that `bytes` begin with, if they have all of it and it is valid.
#[inline]
fn next_publish(bytes: &[u8]) -> Option<PublishFrame> {
    let frame = Frame::peek(bytes, |_| PUBLISH_BYTES_MAX).ok()??;
    (frame.key == key::PUBLISH && frame.len <= bytes.len())
        .then(|| PublishFrame::read(frame, bytes).ok())?
}

impl StreamSession {
    pub(super) fn declare_publisher(&mut self, id: u8, name: &str, stream: &str) -> Served {
        check_name(name)?;
        let has_name = |p: &Publisher| p.name.as_deref() == Some(name) && &*p.stream == stream;
        if self.publishers.contains_key(&id) || self.publishers.values().any(has_name) {
            return Err(Fault::precondition("the publisher's id or name is in use"));
        }
        let consumer = self.commands.new_consumer();
        self.commands.stream(stream, StreamOp::OpenPublisher(consumer));
        let (stream, name) = (stream.into(), (!name.is_empty()).then(|| name.into()));
        // Added now, because a deletion of the stream may be reported before the answer.
        let publisher =
            Publisher { consumer, stream, name, published: 0, confirmed: 0, errored: 0 };
        self.publishers.insert(id, publisher);
        then(move |session, answers| {
            last_reply(answers).inspect_err(|_| drop(session.publishers.remove(&id)))?;
            match session.publishers.contains_key(&id) {
                true => Ok(Step::Ok),
                false => Err(Fault::new(Code::StreamDoesNotExist, "the stream was deleted")),
            }
        })
    }

    pub(super) fn delete_publisher(&mut self, id: u8) -> Served {
        let unknown = || Fault::new(Code::PublisherDoesNotExist, format!("no publisher {id}"));
        let consumer = self.publishers.remove(&id).ok_or_else(unknown)?.consumer;
        // The answer follows those of its appends, so the client gets all confirms first.
        self.commands.ask(|token| Command::Detach { token, consumer });
        then(|_, _| Ok(Step::Ok))
    }

    /// Appends entries from the front of the input. Those before a malformed one still count.
    pub(super) fn publish(&mut self, input: &mut Input) -> Result<(), Fault> {
        let (id, mut run) = (self.publishing.publisher, Run::default());
        let known = self.publishers.get(&id);
        let (bytes_max, user_id) = (self.config.message_bytes_max, &self.peer.user_id);
        let mut draft = known.map(|known| Draft::new(&known.stream, bytes_max, user_id.clone()));
        let result = self.read_run(input.bytes(), &mut run, draft.as_mut());
        let Some((publisher, draft)) = self.publishers.get_mut(&id).zip(draft) else {
            input.skip(run.len);
            self.send_errors(id, &run.refused, Code::PublisherDoesNotExist);
            return result;
        };
        publisher.published += (run.accepted.len() + run.refused.len()) as u64;
        // Sent even without records: its cost then limits how fast refused entries can come.
        let (cost, ids) = (draft.cost(), run.accepted.iter().map(|(id, _)| *id).collect());
        let batch = Arc::new(draft.seal(input, run.len));
        let named =
            publisher.name.clone().map(|name| stream::Publisher { name, ids: run.accepted });
        let op = StreamOp::Append { batch, publisher: named };
        let token = self.commands.stream(Arc::clone(&publisher.stream), op);
        self.appends.cost += cost;
        self.appends.waiting.push_back(Append { token, publisher: id, ids, cost });
        self.send_errors(id, &run.refused, Code::FrameTooLarge);
        result
    }

    /// Reads entries of one publisher. Without a draft, all are refused.
    fn read_run(
        &mut self,
        bytes: &[u8],
        run: &mut Run,
        mut draft: Option<&mut Draft>,
    ) -> Result<(), Fault> {
        let frame = &mut self.publishing;
        while self.gate.has_allowance()
            && run.len + draft.as_ref().map_or(0, |draft| draft.cost()) < APPEND_BYTES_ENOUGH
        {
            if frame.left == 0 {
                let next = next_publish(&bytes[run.len..]);
                let Some(next) = next.filter(|next| next.publisher == frame.publisher) else {
                    break;
                };
                *frame = next;
                run.len += PublishFrame::HEAD_BYTES;
                continue;
            }
            let entry = frame.next_entry(&bytes[run.len..])?;
            run.len += entry.len;
            match draft.as_mut().map_or(Ok(None), |draft| draft.add(&entry, run.len))? {
                Some(messages) => {
                    run.accepted.push((entry.id, messages));
                    (0..messages).for_each(|_| self.gate.count());
                }
                None => run.refused.push(entry.id),
            }
        }
        Ok(())
    }

    /// How many publishing ids fit into a frame, also with a code for each.
    fn ids_per_frame(&self) -> usize {
        ((self.peer.frame_bytes_max as usize).saturating_sub(PublishFrame::HEAD_BYTES) / 10).max(1)
    }

    pub(super) fn confirm(&mut self, append: &Append, error: Option<CommandError>) {
        let Append { publisher, ids, .. } = append;
        if let Some(error) = error {
            tracing::debug!(%error, "refused messages of a stream protocol publisher");
            return self.send_errors(*publisher, ids, Fault::from(error).code);
        }
        if let Some(publisher) = self.publishers.get_mut(publisher) {
            publisher.confirmed += ids.len() as u64;
        }
        for ids in ids.chunks(self.ids_per_frame()) {
            let out = self.outbox.buf();
            out.reserve(PublishFrame::HEAD_BYTES + size_of_val(ids));
            Writer::new(out, key::PUBLISH_CONFIRM).u8(*publisher).list(ids, |w, id| w.u64(*id));
        }
    }

    fn send_errors(&mut self, publisher: u8, ids: &[u64], code: Code) {
        if let Some(publisher) = self.publishers.get_mut(&publisher) {
            publisher.errored += ids.len() as u64;
        }
        for ids in ids.chunks(self.ids_per_frame()) {
            let mut frame = Writer::new(self.outbox.buf(), key::PUBLISH_ERROR);
            frame.u8(publisher).list(ids, |w, id| w.u64(*id).code(code));
        }
    }
}
