//! Session metadata (notes) that protocols store in persistent sessions.

use isthmus_model::{CommandError, NOTE_KEY_BYTES_MAX, NOTE_VALUE_BYTES_MAX, Note, SessionId};

use super::ClientSessions;
use crate::clients::{ClientChange, Notes};
use crate::dispatcher::sessions::Sessions;
use crate::dispatcher::turn::Turn;

impl ClientSessions {
    /// Refuses notes beyond the limits of the session.
    pub(crate) fn check_notes(
        &self,
        sessions: &Sessions,
        id: SessionId,
        notes: &[Note],
    ) -> Result<(), CommandError> {
        if notes.is_empty() {
            return Ok(());
        }
        let open = sessions.open_client_of(id)?;
        match &open.notes {
            Some(own) => own.check(notes),
            None if open.is_transient => Notes::default().check(notes),
            None => self.persistent.get(&open.key).map_or(Ok(()), |c| c.notes.check(notes)),
        }
    }

    /// Keeps notes that were checked before.
    pub(crate) fn note_now(
        &mut self,
        turn: &mut Turn,
        sessions: &mut Sessions,
        id: SessionId,
        notes: Vec<Note>,
    ) {
        let client = sessions.get_mut(id).and_then(|session| session.client.as_mut());
        let Some(open) = client.filter(|_| !notes.is_empty()) else { return };
        if open.is_transient {
            let own = open.notes.get_or_insert_default();
            return notes.iter().for_each(|note| own.set(note));
        }
        let key = open.key.clone();
        self.change_client(turn, &key, ClientChange::Noted(notes));
        sessions.follow_next_entry(turn, id);
    }
}

pub(crate) fn check_sizes(notes: &[Note]) -> Result<(), CommandError> {
    for note in notes {
        if note.key.len() > NOTE_KEY_BYTES_MAX {
            return Err(CommandError::Limit(format!(
                "the key of a note has {} bytes, more than {NOTE_KEY_BYTES_MAX}",
                note.key.len()
            )));
        }
        let value = note.value.as_ref().map_or(0, |value| value.len());
        if value > NOTE_VALUE_BYTES_MAX {
            return Err(CommandError::Limit(format!(
                "a note has {value} bytes, more than {NOTE_VALUE_BYTES_MAX}"
            )));
        }
    }
    Ok(())
}
