//! Which matches are the best.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind, SearchMatch, SearchRank};

use crate::api::pages::lower_case;
use crate::pace;

/// What is searched for.
pub(crate) struct Wanted {
    /// In lower case.
    pub(crate) text: String,
    /// Matches of each kind to return.
    limit: usize,
}

impl Wanted {
    pub(crate) fn new(text: &str, limit: usize) -> Wanted {
        Wanted { text: text.to_lowercase(), limit }
    }

    /// How well a name matches, ignoring case.
    pub(crate) fn rank(&self, name: &str) -> Option<SearchRank> {
        let name = lower_case(name);
        match name.strip_prefix(&*self.text) {
            Some("") => Some(SearchRank::Exact),
            Some(_) => Some(SearchRank::Prefix),
            None => name.contains(&*self.text).then_some(SearchRank::Substring),
        }
    }

    /// [`SearchRank::Related`] if `text` matches.
    pub(crate) fn related(&self, text: &str) -> Option<SearchRank> {
        self.rank(text).map(|_| SearchRank::Related)
    }

    /// ARNs have so much in common that they are compared only with what starts like one.
    pub(crate) fn rank_arn(&self, arn: &str) -> Option<SearchRank> {
        if self.text.starts_with("arn:") { self.rank(arn) } else { None }
    }

    /// The best matches among `all`: by rank, then the shortest name, then by name.
    pub(crate) fn group<T>(
        &self,
        kind: SearchKind,
        all: impl IntoIterator<Item = T>,
        name: impl Fn(&T) -> &str,
        rank: impl Fn(&T) -> Option<SearchRank>,
        show: impl Fn(&T) -> MatchContext,
    ) -> SearchGroup {
        let (mut best, mut total) = (Vec::<(SearchRank, T)>::new(), 0);
        for one in pace::each(all) {
            let Some(rank) = rank(&one) else { continue };
            total += 1;
            let order = (rank, name(&one).len(), name(&one));
            let place =
                best.partition_point(|(r, other)| (*r, name(other).len(), name(other)) <= order);
            if place < self.limit {
                best.insert(place, (rank, one));
                best.truncate(self.limit);
            }
        }
        let item = |(rank, one): &(SearchRank, T)| SearchMatch {
            name: name(one).to_owned(),
            rank: *rank,
            context: show(one),
        };
        SearchGroup { kind, total, items: best.iter().map(item).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_and_prefix_matches_come_first() {
        let wanted = Wanted::new("Sensor-1", 4);
        let names = ["a-sensor-1", "sensor-100", "other", "sensor-11", "SENSOR-1", "sensor-10"];
        let names = names.map(str::to_owned);
        let group = wanted.group(
            SearchKind::Queue,
            names,
            |n| n,
            |n| wanted.rank(n),
            |_| MatchContext::default(),
        );
        let found: Vec<_> = group.items.iter().map(|item| &*item.name).collect();
        assert_eq!(found, ["SENSOR-1", "sensor-10", "sensor-11", "sensor-100"]);
        assert_eq!((group.total, group.items[0].rank), (5, SearchRank::Exact));
    }
}
