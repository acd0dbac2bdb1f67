//! Who has published a message. It is kept in the [mark](crate::Annotations::mark), which no client
//! can set.

use std::sync::Arc;

const PREFIX: &str = "publisher:";

/// The authenticated identity of a publisher. A part that it does not have is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublishedBy<'a> {
    /// The user who has logged in.
    pub user: &'a str,
    /// The client ID of the connection.
    pub client_id: &'a str,
}

impl<'a> PublishedBy<'a> {
    /// Its mark. The length keeps a client ID from changing the user.
    pub fn mark(self) -> Arc<str> {
        format!("{PREFIX}{}:{}{}", self.user.len(), self.user, self.client_id).into()
    }

    /// `None` for any other mark.
    pub fn of_mark(mark: &'a str) -> Option<PublishedBy<'a>> {
        let (length, names) = mark.strip_prefix(PREFIX)?.split_once(':')?;
        let (user, client_id) = names.split_at_checked(length.parse().ok()?)?;
        Some(PublishedBy { user, client_id })
    }
}
