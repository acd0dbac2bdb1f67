//! Checks commands against the user's permissions, and splits those that are only partly allowed.

use std::sync::Arc;

use isthmus_contract::{Command, ManageOp, Publish};
use isthmus_model::advisory::AdvisoryOp;
use isthmus_model::device::SCOPE_MARKER;
use isthmus_model::{
    BRIDGE_CLIENT_PREFIX, Batch, CommandError, EncodingId, Encodings, OpenSession, RecordFlags,
    Span, Token, TopologyChange, TransactionId,
};

use super::needs::{
    check_attach, check_change, check_later, check_read, check_recall, check_record, check_stream,
    check_subscription, check_transfer, check_write,
};
use super::virtual_topics::note_refused_topic;
use super::{Access, Denied, PendingCheck};
use crate::owned::Owned;

/// A command, as far as it is allowed.
pub(crate) struct Checked {
    /// What is to be carried out.
    pub(crate) command: Option<Command>,
    /// What is refused, to be answered after that.
    pub(crate) refused: Option<Refused>,
    /// Some messages of a publish are refused, of which its own answer tells: that answer's token,
    /// and why the first of them is.
    pub(crate) forbidden: Option<(Token, CommandError)>,
    /// The command to check again once the authorization backend has responded.
    pub(crate) waiting: Option<(Command, PendingCheck)>,
}

/// A command that its user may not give.
#[derive(Debug)]
pub(crate) struct Refused {
    /// Names the answer.
    pub(crate) token: Token,
    /// Why.
    pub(crate) error: CommandError,
    /// The transaction that it was to take effect with, of which nothing may then.
    pub(crate) transaction: Option<TransactionId>,
}

impl Checked {
    pub(crate) fn allowed(command: Command) -> Checked {
        Checked { command: Some(command), refused: None, forbidden: None, waiting: None }
    }

    pub(crate) fn refused(refused: Refused) -> Checked {
        Checked { command: None, refused: Some(refused), forbidden: None, waiting: None }
    }

    fn waiting(command: Command, asking: PendingCheck) -> Checked {
        let waiting = Some((command, asking));
        Checked { command: None, refused: None, forbidden: None, waiting }
    }

    /// `rest` comes before what is denied and is allowed.
    fn denied(rest: Option<Command>, command: Command, token: Token, denied: Denied) -> Checked {
        match denied {
            Denied::Refused(error) => {
                let transaction = match &command {
                    Command::Publish(publish) => publish.transaction,
                    _ => None,
                };
                let refused = Some(Refused { token, error, transaction });
                Checked { command: rest, refused, forbidden: None, waiting: None }
            }
            Denied::Pending(asking) => Checked::waiting(command, asking),
        }
    }
}

/// Compares a command with what its user may do.
pub(crate) fn check(
    access: &mut dyn Access,
    owned: &mut Owned,
    encodings: Encodings,
    checks_subscriptions: bool,
    command: Command,
) -> Checked {
    let denied = checks_subscriptions.then(|| check_subscription(access, owned, &command));
    let checked = match denied.flatten() {
        // The refusal of its binding is reported.
        Some((Token::SILENT, Denied::Refused(_))) if matches!(command, Command::Recall(_)) => {
            Checked { command: None, ..Checked::allowed(command) }
        }
        Some((token, denied)) => Checked::denied(None, command, token, denied),
        None => look_at(access, owned, encodings, command),
    };
    if let Some(command) = &checked.command {
        note_owned(owned, command);
    }
    if checked.waiting.is_none() {
        access.decided();
    }
    checked
}

/// Remembers what an allowed command makes the connection's own.
fn note_owned(owned: &mut Owned, command: &Command) {
    let Command::Topology { token, change } = command else { return };
    match change {
        TopologyChange::DeclareOwnQueue(def) => owned.ask(*token, &def.name),
        TopologyChange::HoldQueue { name } => owned.ask(*token, name),
        TopologyChange::ReleaseQueue { name } | TopologyChange::DeleteQueue { name, .. } => {
            owned.give_up(name);
        }
        _ => {}
    }
}

fn look_at(
    access: &mut dyn Access,
    owned: &mut Owned,
    encodings: Encodings,
    mut command: Command,
) -> Checked {
    if let Err(asking) = note_refused_topic(access, &mut command) {
        return Checked::waiting(command, asking);
    }
    let (token, result) = match &command {
        Command::Publish(_) if access.writes_everything() => return Checked::allowed(command),
        Command::Publish(publish) if publish.independent => {
            let token = publish.token;
            return match forbidden(access, encodings, &publish.batch) {
                // MQTT 3 may acknowledge forbidden messages, which would lose these.
                Ok((_, Some(error)))
                    if error.is_temporary()
                        && token != Token::SILENT
                        && publish.batch.encoding == EncodingId::MQTT =>
                {
                    Checked::denied(None, command, token, Denied::Refused(error))
                }
                Ok((forbidden, why)) => {
                    let forbidden_why = why.map(|error| (token, error));
                    let checked = Checked::allowed(marking(command, &forbidden));
                    Checked { forbidden: forbidden_why, ..checked }
                }
                Err(asking) => Checked::waiting(command, asking),
            };
        }
        Command::Publish(publish) => {
            let denied = (0..publish.batch.records.len()).find_map(|at| {
                check_record(access, encodings, &publish.batch, at).err().map(|denied| (at, denied))
            });
            let Some((at, denied)) = denied else { return Checked::allowed(command) };
            let at = first_of_message(&publish.batch, at);
            let (rest, token) = (up_to(publish, at), publish.token);
            return Checked::denied(rest, command, token, denied);
        }
        Command::Request(Publish { token, batch, .. }) => {
            let mut records = 0..batch.records.len();
            (*token, records.try_for_each(|at| check_record(access, encodings, batch, at)))
        }
        Command::OpenSession(open) if open.client.starts_with(BRIDGE_CLIENT_PREFIX) => {
            let text = format!(
                "client ids that begin with '{BRIDGE_CLIENT_PREFIX}' are reserved for bridges"
            );
            (open.token, Err(CommandError::Refused(text).into()))
        }
        Command::OpenSession(open) if open.client.contains(SCOPE_MARKER) => {
            let text = format!("client IDs that contain '{SCOPE_MARKER}' are reserved for devices");
            (open.token, Err(CommandError::Refused(text).into()))
        }
        Command::OpenSession(open) => {
            if let Err(denied) = access.check_client_id(&open.client) {
                let token = open.token;
                return Checked::denied(None, command, token, denied);
            }
            owned.set_client(&open.client);
            if let Some(client) = owned.client() {
                access.identify(client);
            }
            let will = open.will.as_ref().filter(|_| !access.writes_everything());
            let records = will.map_or(0, |will| will.batch.records.len());
            let check = |at| check_record(access, encodings, &will?.batch, at).err();
            let denied = (0..records).find_map(check);
            // Earlier releases dropped every will on a `$` topic, so its client needed no permission.
            let is_dollar = will.is_some_and(|will| {
                will.batch.records.iter().all(|it| will.batch.routing_key(it).starts_with('$'))
            });
            if let Some(Denied::Refused(error)) = &denied
                && !error.is_temporary()
                && (is_dollar || access.drops_forbidden_will())
            {
                let why = CommandError::Refused(format!("the will is dropped: {error}"));
                let open = OpenSession { will: None, ..open.clone() };
                let checked = Checked::allowed(Command::OpenSession(open));
                return Checked { forbidden: Some((Token::SILENT, why)), ..checked };
            }
            (open.token, denied.map_or(Ok(()), Err))
        }
        Command::Advisory(AdvisoryOp::OpenProducer(_, to)) => {
            match check_later(access, owned, &to.writing()) {
                // Its client is told when it sends.
                Err(Denied::Refused(_)) => {
                    return Checked { command: None, ..Checked::allowed(command) };
                }
                result => (Token::SILENT, result),
            }
        }
        Command::Recall(recall) => match check_recall(access, owned, recall) {
            // The refusal of its binding is reported.
            Err(Denied::Refused(_)) if recall.token == Token::SILENT => {
                return Checked { command: None, ..Checked::allowed(command) };
            }
            result => (recall.token, result),
        },
        Command::Topology { token, change: change @ TopologyChange::LookUpSendTarget(def) } => {
            match check_change(access, owned, change) {
                // A user who may not create the queue may still send to it.
                Err(Denied::Refused(_)) => {
                    let change = TopologyChange::LookUpQueue { name: Arc::clone(&def.name) };
                    return Checked::allowed(Command::Topology { token: *token, change });
                }
                result => (*token, result),
            }
        }
        Command::Topology { token, change } => (*token, check_change(access, owned, change)),
        Command::Attach(attach) => (attach.token, check_attach(access, owned, attach)),
        Command::Enqueue(enqueue) => (enqueue.token, check_write(access, owned, &enqueue.queue)),
        Command::Stream(command) => (command.token, check_stream(access, command)),
        Command::Take(take) => (take.token, check_read(access, owned, &take.queue)),
        Command::ChangeLeases(change) => (change.token, check_read(access, owned, &change.queue)),
        Command::Manage { token, op: ManageOp::Purge { queue } | ManageOp::PurgeAll { queue } } => {
            (*token, check_read(access, owned, queue))
        }
        Command::Manage { token, op: ManageOp::Transfer(transfer) } => {
            (*token, check_transfer(access, owned, transfer))
        }
        Command::Manage { token, op: ManageOp::OpenParking { .. } } if access.is_broker() => {
            (*token, Ok(()))
        }
        // The purge or deletion that follows is checked.
        Command::Manage { token, op: ManageOp::UseTrash { .. } } => (*token, Ok(())),
        Command::Manage { token, .. } => {
            let text = "this is for operators: use the management API";
            (*token, Err(CommandError::Refused(text.to_owned()).into()))
        }
        Command::Authenticate { .. }
        | Command::Enter { .. }
        | Command::CloseSession { .. }
        | Command::Note { .. }
        | Command::Detach { .. }
        | Command::Credit { .. }
        | Command::Window { .. }
        | Command::Settle { .. }
        | Command::Extend { .. }
        | Command::GiveUp { .. }
        | Command::Annotate { .. }
        | Command::Discarded { .. }
        | Command::Report { .. }
        | Command::Advisory(_)
        | Command::TwoPhase { .. }
        | Command::Transact { .. } => return Checked::allowed(command),
    };
    match result {
        Ok(()) => Checked::allowed(command),
        Err(denied) => Checked::denied(None, command, token, denied),
    }
}

/// The records of a batch that are not allowed, and why. A temporary error takes precedence.
///
/// # Errors
/// If an authorization backend must be queried first.
fn forbidden(
    access: &mut dyn Access,
    encodings: Encodings,
    batch: &Batch,
) -> Result<(Vec<usize>, Option<CommandError>), PendingCheck> {
    let (mut forbidden, mut why) = (Vec::new(), None::<CommandError>);
    for at in 0..batch.records.len() {
        match check_record(access, encodings, batch, at) {
            Ok(()) => {}
            Err(Denied::Refused(error)) => {
                forbidden.push(at);
                if why.as_ref().is_none_or(|why| !why.is_temporary() && error.is_temporary()) {
                    why = Some(error);
                }
            }
            Err(Denied::Pending(asking)) => return Err(asking),
        }
    }
    Ok((forbidden, why))
}

/// A publish whose `forbidden` records nobody takes: its publisher is told which those are.
fn marking(command: Command, forbidden: &[usize]) -> Command {
    match command {
        Command::Publish(mut publish) if !forbidden.is_empty() => {
            let batch = Arc::make_mut(&mut publish.batch);
            for at in forbidden {
                let flags = &mut batch.records[*at].flags;
                *flags = flags.with(RecordFlags::FORBIDDEN);
            }
            Command::Publish(publish)
        }
        command => command,
    }
}

/// The first record of the message that the one at `at` is of: what a client has sent to several
/// addresses at once is published to all of them or to none.
fn first_of_message(batch: &Batch, at: usize) -> usize {
    // Records of one message tell the same bytes.
    let body = batch.records[at].body;
    let is_of_it = |before: &usize| body != Span::default() && batch.records[*before].body == body;
    (0..at).rev().take_while(is_of_it).last().unwrap_or(at)
}

/// The messages before the one at `end`, which came before the refusal and so are published.
fn up_to(publish: &Publish, end: usize) -> Option<Command> {
    if end == 0 {
        return None;
    }
    let batch = Batch { records: publish.batch.records[..end].into(), ..(*publish.batch).clone() };
    let transaction = publish.transaction;
    // The refusal is the answer.
    let (token, batch) = (Token::SILENT, Arc::new(batch));
    Some(Command::Publish(Publish { token, batch, transaction, independent: false }))
}
