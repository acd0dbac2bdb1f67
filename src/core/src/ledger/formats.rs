//! The log's current format, and which cluster members support a newer one.
//!
//! A release cannot apply an entry with an unknown fact. So the facts of a new format are written
//! only after the log has activated it, which the leader does once the log shows that every member
//! supports it, including those that are offline. Until then, members on the previous release can
//! lead, follow and rejoin.
//!
//! Activation fails if such a member is added at the same time, so the activating entry must be
//! readable by all releases. It is followed by a marker entry that older releases reject, which
//! stops an older member that joins later.

use std::collections::BTreeMap;

use isthmus_model::{CommandError, IdSalt};

use super::Ledger;
use crate::Fact;

/// The format that the log has before it says otherwise.
pub const FORMAT_FIRST: u32 = 2;

/// The format of release 0.5, and the oldest in which a term begins.
pub const FORMAT_6: u32 = 6;

/// The format of this release.
pub const FORMAT_NEWEST: u32 = 7;

/// The format of the log, and what is known of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Formats {
    in_use: u32,
    /// Whether the log has the marker entry, which releases without this format reject.
    is_marked: bool,
    /// The newest format that members read, where it is later than the one in use.
    read: BTreeMap<u64, u32>,
}

/// The newest format that each member of the cluster was heard to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormatsHeard {
    /// The log entry that made them the members.
    pub members_since: u64,
    /// Every member, voter or not, with the format; `None` if it was not heard of in this term.
    pub members: Vec<(u64, Option<u32>)>,
}

impl Default for Formats {
    fn default() -> Formats {
        Formats { in_use: FORMAT_FIRST, is_marked: true, read: BTreeMap::new() }
    }
}

impl Formats {
    /// The format of the log: facts that came with a later one must not be written.
    pub fn in_use(&self) -> u32 {
        self.in_use
    }

    /// The check for everything that format 7 adds. `what` names it in the error.
    ///
    /// # Errors
    /// While the log is in format 6, because a member with release 0.5 could not read it.
    pub fn check_newest(&self, what: &str) -> Result<(), CommandError> {
        if self.in_use >= FORMAT_NEWEST {
            return Ok(());
        }
        Err(CommandError::NeedsUpgrade(format!(
            "{what} cannot be stored yet: every node of the cluster must run this release first, and \
             `isthmus cluster status` shows which do not"
        )))
    }

    /// Whether the log has all that older releases need in order to refuse it.
    pub fn is_marked(&self) -> bool {
        self.is_marked
    }

    /// The newest format that the log says `member` reads.
    pub fn read_by(&self, member: u64) -> u32 {
        self.read.get(&member).copied().unwrap_or(self.in_use)
    }

    fn set_read_by(&mut self, member: u64, format: u32) {
        if format > self.in_use {
            self.read.insert(member, format);
        } else {
            self.read.remove(&member);
        }
    }

    fn begin(&mut self, format: u32, marks: bool) {
        if format > self.in_use {
            self.in_use = format;
            self.is_marked = false;
        }
        let in_use = self.in_use;
        self.is_marked |= marks && format == in_use;
        self.read.retain(|_, read| *read > in_use);
    }

    /// What a checkpoint says of them. A release that knows only the first format can read it until
    /// another one is in use.
    pub(super) fn facts(&self) -> impl Iterator<Item = Fact> + '_ {
        let begun = Fact::Format { format: self.in_use, members_since: None };
        let begun = (self.in_use > FORMAT_FIRST).then_some(begun);
        let read = self
            .read
            .iter()
            .map(|(member, format)| Fact::Reads { member: *member, format: *format });
        begun.into_iter().chain(read)
    }
}

impl Ledger {
    /// The format of the log.
    pub fn format(&self) -> u32 {
        self.formats.in_use()
    }

    /// The oldest format whose releases can read a checkpoint that this release writes of it.
    pub fn checkpoint_format(&self) -> u32 {
        self.format().max(FORMAT_6)
    }

    /// The format of the log, and what is known of the members.
    pub fn formats(&self) -> &Formats {
        &self.formats
    }

    pub(super) fn apply_format(&mut self, fact: &Fact) {
        match fact {
            Fact::Reads { member, format } => self.formats.set_read_by(*member, *format),
            Fact::Format { format, members_since } => {
                // A member that was added meanwhile may not read it. The leader asks again.
                let since = self.members.as_ref().map(|members| members.index);
                if members_since.is_none() || *members_since == since {
                    self.formats.begin(*format, members_since.is_none());
                }
            }
            _ => unreachable!("not a fact of formats: {fact:?}"),
        }
    }

    /// What the leader writes next so that the log can go over to a later format: what it has heard of
    /// the members and the log does not say yet; once the log says that all of them read a later one,
    /// that it begins; and once it has begun, what older releases refuse.
    pub fn next_format(&self, heard: &FormatsHeard) -> Vec<Fact> {
        if !self.formats.is_marked {
            return vec![Fact::Format { format: self.format(), members_since: None }];
        }
        let is_news = |(member, format): &(u64, Option<u32>)| {
            let format =
                format.filter(|f| (*f).max(self.format()) != self.formats.read_by(*member));
            Some(Fact::Reads { member: *member, format: format? })
        };
        let news: Vec<Fact> = heard.members.iter().filter_map(is_news).collect();
        if !news.is_empty() {
            return news;
        }
        let read_by_all = heard.members.iter().map(|(member, _)| self.said_of(*member)).min();
        let format = read_by_all.unwrap_or(0).min(FORMAT_NEWEST);
        let members_since = Some(heard.members_since);
        (format > self.format())
            .then_some(Fact::Format { format, members_since })
            .into_iter()
            .collect()
    }

    /// The facts that begin a term in `format`, which the log switches to if its own is older.
    pub fn term_facts(&self, term: u64, salt: IdSalt, format: u32) -> Vec<Fact> {
        [Some(Fact::Term(term)), self.switch_to(format), Some(Fact::Salt(salt))]
            .into_iter()
            .flatten()
            .collect()
    }

    /// The fact that switches the log to `format` without asking the members, if its own is older.
    pub fn switch_to(&self, format: u32) -> Option<Fact> {
        (self.format() < format).then_some(Fact::Format { format, members_since: None })
    }

    /// The newest format that the log says `member` reads.
    fn said_of(&self, member: u64) -> u32 {
        #[cfg(debug_assertions)]
        if crate::planted::forgets_the_absent() {
            return self.formats.read.get(&member).copied().unwrap_or(FORMAT_NEWEST);
        }
        self.formats.read_by(member)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_model::Time;

    use super::*;
    use crate::{LogEntry, Members, codec};

    fn apply(ledger: &mut Ledger, facts: Vec<Fact>) {
        ledger.apply(&LogEntry { time: Time(1), facts });
    }

    fn members(index: u64) -> Fact {
        Fact::Members(Arc::new(Members { index, term: 1, members: [].into() }))
    }

    fn heard(members: &[(u64, Option<u32>)]) -> FormatsHeard {
        FormatsHeard { members_since: 1, members: members.to_vec() }
    }

    /// Lets the leader write what it has to, until it has nothing more.
    fn settle(ledger: &mut Ledger, heard: &FormatsHeard) {
        for _ in 0..3 {
            let facts = ledger.next_format(heard);
            apply(ledger, facts);
        }
        assert_eq!(ledger.next_format(heard), []);
    }

    fn cluster() -> Ledger {
        let mut ledger = Ledger::new();
        apply(&mut ledger, vec![members(1)]);
        let facts = ledger.term_facts(1, IdSalt(1), FORMAT_6);
        apply(&mut ledger, facts);
        ledger
    }

    #[test]
    fn features_of_the_newest_format_wait_for_it() {
        let mut ledger = cluster();
        let refused = ledger.formats().check_newest("a feature").expect_err("refused").to_string();
        assert!(refused.starts_with("a feature cannot be stored yet"), "{refused}");
        settle(&mut ledger, &heard(&[(1, Some(7))]));
        assert_eq!(ledger.formats().check_newest("a feature"), Ok(()));
    }

    #[test]
    fn a_format_begins_once_every_member_is_known_to_read_it() {
        let mut ledger = cluster();
        settle(&mut ledger, &heard(&[(1, Some(7)), (2, Some(7)), (3, None)]));
        assert_eq!((ledger.format(), ledger.formats().read_by(2)), (6, 7));
        assert_eq!(ledger.formats().read_by(3), 6, "nobody has heard of it");
        settle(&mut ledger, &heard(&[(1, Some(7)), (2, None), (3, Some(6))]));
        assert_eq!(ledger.format(), 6, "it was heard of, and is old");
        // The second is away; the log remembers what it reads.
        settle(&mut ledger, &heard(&[(1, Some(7)), (2, None), (3, Some(7))]));
        assert_eq!(ledger.format(), 7);
        assert_eq!(
            ledger.formats(),
            &Formats { in_use: 7, is_marked: true, read: BTreeMap::new() }
        );
    }

    #[test]
    fn a_member_that_went_back_holds_the_format_back() {
        let mut ledger = cluster();
        settle(&mut ledger, &heard(&[(1, Some(7)), (2, Some(7)), (3, Some(6))]));
        settle(&mut ledger, &heard(&[(1, Some(7)), (2, Some(6)), (3, Some(7))]));
        assert_eq!((ledger.format(), ledger.formats().read_by(2)), (6, 6));
    }

    #[test]
    fn a_format_does_not_begin_if_the_members_have_changed() {
        let mut ledger = cluster();
        let all = heard(&[(1, Some(7))]);
        let read = ledger.next_format(&all);
        apply(&mut ledger, read);
        let begins = ledger.next_format(&all);
        assert_eq!(begins, [Fact::Format { format: 7, members_since: Some(1) }]);
        apply(&mut ledger, vec![members(9)]);
        apply(&mut ledger, begins);
        assert_eq!(ledger.format(), 6);
    }

    #[test]
    fn a_format_that_has_begun_is_marked_for_older_releases() {
        let mut ledger = cluster();
        let all = heard(&[(1, Some(7))]);
        for _ in 0..2 {
            let facts = ledger.next_format(&all);
            apply(&mut ledger, facts);
        }
        assert_eq!((ledger.format(), ledger.formats().is_marked()), (7, false));
        let marks = ledger.next_format(&all);
        assert_eq!(marks, [Fact::Format { format: 7, members_since: None }]);
        apply(&mut ledger, marks);
        assert!(ledger.formats().is_marked());
        // What was proposed twice changes nothing.
        apply(&mut ledger, vec![Fact::Format { format: 7, members_since: Some(1) }]);
        assert!(ledger.formats().is_marked());
        assert_eq!(ledger.next_format(&all), []);
    }

    #[test]
    fn checkpoints_keep_what_is_known() {
        let mut ledger = cluster();
        settle(&mut ledger, &heard(&[(1, Some(7)), (2, None)]));
        for format in [6, 7] {
            let mut read = Ledger::new();
            for entry in ledger.entries_without_log(1 << 20) {
                let mut payload = Vec::new();
                codec::encode(&entry, &mut payload);
                read.apply(&codec::decode(&payload.into()).expect("what was encoded"));
            }
            assert_eq!((read.formats(), read.format()), (ledger.formats(), format));
            settle(&mut ledger, &heard(&[(1, None), (2, Some(7))]));
        }
    }
}
