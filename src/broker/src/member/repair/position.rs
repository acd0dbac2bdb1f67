//! A copy of the newest checkpoint's position and membership, with which consensus can start when
//! the checkpoint is unreadable. The file exists only while the cluster has other voters.
//!
//! ```text
//! u64 index, u64 term; u64 index and u64 term of the membership, or zeros; the membership
//! ```

use bytes::{Buf, Bytes};
use isthmus_cluster::member::Point;
use isthmus_storage::{Error, Storage, small};

const NAME: &str = "cluster-position";

/// What the file says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// No other voter is known.
    Alone,
    Unreadable,
    At(Point),
}

pub(super) fn load(storage: &dyn Storage) -> Result<Position, Error> {
    match small::read(storage, NAME) {
        Ok(None) => Ok(Position::Alone),
        Ok(Some(content)) => Ok(decode(content.into()).map_or(Position::Unreadable, Position::At)),
        Err(error) if error.damage().is_some() => Ok(Position::Unreadable),
        Err(error) => Err(error),
    }
}

fn decode(mut content: Bytes) -> Option<Point> {
    let mut next = || content.try_get_u64_le().ok();
    let (index, term, members_index, members_term) = (next()?, next()?, next()?, next()?);
    let members = (!content.is_empty()).then_some((members_index, members_term, content));
    Some(Point { index, term, members })
}

pub(crate) fn save(storage: &dyn Storage, position: &Position) -> Result<(), Error> {
    let Position::At(point) = position else { return small::remove(storage, NAME) };
    let (index, term, members) = point.members.clone().unwrap_or_default();
    let mut content = [point.index, point.term, index, term].map(u64::to_le_bytes).concat();
    content.extend(members);
    small::write(storage, NAME, &content)
}
