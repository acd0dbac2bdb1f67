//! A bridge's persistent session, whose metadata (notes) is stored atomically with its messages.

use std::sync::Arc;

use isthmus_contract::{Command, Publish};
use isthmus_model::{
    BRIDGE_CLIENT_PREFIX, Batch, CommandError, IfOpen, NEVER_EXPIRES, Note, NotesOf, OpenSession,
    PublishException, Reply, Token, TransactOp, TransactionId,
};

use super::leased::unexpected;
use super::{Answer, Client};

const TRANSACTION: TransactionId = TransactionId(1);

impl Client {
    /// Opens the persistent session of a bridge, and returns its notes. Its client id is
    /// [`BRIDGE_CLIENT_PREFIX`] and `name`, which no connection may use.
    ///
    /// # Errors
    /// [`CommandError::Refused`] if the session belongs to another user.
    pub async fn open_bridge_session(&self, name: &str) -> Result<Vec<Note>, CommandError> {
        let open = |token| OpenSession {
            token,
            client: format!("{BRIDGE_CLIENT_PREFIX}{name}").into(),
            clean: false,
            expiry_ms: NEVER_EXPIRES,
            will: None,
            if_open: IfOpen::TakeOver,
        };
        self.open_session(open).await
    }

    /// Opens any persistent session for [`Client::publish_noted`], and returns its notes. The caller
    /// checks the client id.
    ///
    /// # Errors
    /// If the session belongs to another user, or is in use.
    pub async fn open_session(
        &self,
        open: impl FnOnce(Token) -> OpenSession,
    ) -> Result<Vec<Note>, CommandError> {
        let open = |token| Command::OpenSession(open(token));
        let opened = self.0.request_unchecked(open).await?;
        self.transact(TransactOp::Begin).await?;
        match opened {
            Reply::Session { notes, .. } => Ok(notes),
            other => Err(unexpected(&other)),
        }
    }

    /// As [`Client::publish`], in a bridge's session. Each note is about one record of `batch`: it is
    /// stored in the same log entry, unless that message is refused. A refused message reaches no
    /// queue at all. Calls must not overlap. The caller decides whether the storage quota applies.
    ///
    /// # Errors
    /// As [`Client::publish`]. Open another client then.
    pub async fn publish_noted(
        &self,
        batch: Arc<Batch>,
        notes: Vec<(u32, Note)>,
    ) -> Result<Vec<PublishException>, CommandError> {
        self.0.wait_while(&batch, |shortage| shortage.without_quota().is_any()).await?;
        let (bytes, transaction) = (batch.chunk.len() as u64, Some(TRANSACTION));
        let command =
            |token| Command::Publish(Publish { token, batch, transaction, independent: true });
        let (publish, published) = self.0.begin(bytes, command).await?;
        let (records, mut notes): (_, Vec<_>) = notes.into_iter().unzip();
        // In a transaction without notes, one refusal would undo the other messages too.
        if notes.is_empty() {
            notes.push(Note { key: [0].into(), value: None });
        }
        let of = Some(NotesOf { publish, records });
        let noted =
            self.0.request_unchecked(|token| Command::Note { token, notes, of, transaction });
        published.await?;
        noted.await?;
        match self.transact(TransactOp::Commit).await? {
            Reply::Published { exceptions } => Ok(exceptions),
            other => Err(unexpected(&other)),
        }
    }

    /// Writes or removes notes, whether the answer is waited for or not.
    pub fn note(&self, notes: Vec<Note>) -> Answer {
        self.0.request_unchecked(|token| Command::Note {
            token,
            notes,
            of: None,
            transaction: None,
        })
    }

    fn transact(&self, op: TransactOp) -> Answer {
        self.0.request_unchecked(|token| Command::Transact { token, transaction: TRANSACTION, op })
    }
}
