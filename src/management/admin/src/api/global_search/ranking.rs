//! Which matches are the best.

use serde_json::{Value, json};

use crate::api::pages::lower_case;
use crate::pace;

/// How well a text matches, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Exact,
    Prefix,
    Substring,
    /// Not by its own name, but by its user or its address, say.
    Related,
}

impl Rank {
    fn name(self) -> &'static str {
        match self {
            Rank::Exact => "exact",
            Rank::Prefix => "prefix",
            Rank::Substring => "substring",
            Rank::Related => "related",
        }
    }
}

/// What is searched for.
pub(super) struct Wanted {
    /// In lower case.
    pub(super) text: String,
    /// Matches of each kind to return.
    limit: usize,
}

impl Wanted {
    pub(super) fn new(text: &str, limit: usize) -> Wanted {
        Wanted { text: text.to_lowercase(), limit }
    }

    /// How well a name matches, ignoring case.
    pub(super) fn rank(&self, name: &str) -> Option<Rank> {
        let name = lower_case(name);
        match name.strip_prefix(&*self.text) {
            Some("") => Some(Rank::Exact),
            Some(_) => Some(Rank::Prefix),
            None => name.contains(&*self.text).then_some(Rank::Substring),
        }
    }

    /// [`Rank::Related`] if `text` matches.
    pub(super) fn related(&self, text: &str) -> Option<Rank> {
        self.rank(text).map(|_| Rank::Related)
    }

    /// ARNs have so much in common that they are compared only with what starts like one.
    pub(super) fn rank_arn(&self, arn: &str) -> Option<Rank> {
        if self.text.starts_with("arn:") { self.rank(arn) } else { None }
    }

    /// The best matches among `all`: by rank, then the shortest name, then by name.
    pub(super) fn group<T>(
        &self,
        kind: &'static str,
        all: impl IntoIterator<Item = T>,
        name: impl Fn(&T) -> &str,
        rank: impl Fn(&T) -> Option<Rank>,
        show: impl Fn(&T) -> Value,
    ) -> Group {
        let (mut best, mut total) = (Vec::<(Rank, T)>::new(), 0);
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
        let item = |(rank, one): &(Rank, T)| {
            let mut shown = show(one);
            shown["name"] = name(one).into();
            shown["match"] = rank.name().into();
            (*rank, shown)
        };
        Group { kind, total, items: best.iter().map(item).collect() }
    }
}

/// The matches of one kind.
pub(super) struct Group {
    kind: &'static str,
    /// Including those that are not returned.
    total: usize,
    items: Vec<(Rank, Value)>,
}

impl Group {
    /// The rank of its best match; `None` if it has none.
    pub(super) fn best(&self) -> Option<Rank> {
        self.items.first().map(|(rank, _)| *rank)
    }

    pub(super) fn show(self) -> Value {
        let items: Value = self.items.into_iter().map(|(_, item)| item).collect();
        json!({ "kind": self.kind, "total": self.total, "items": items })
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
        let group = wanted.group("queue", names, |n| n, |n| wanted.rank(n), |_| json!({})).show();
        let items = group["items"].as_array().expect("a list");
        let found: Vec<_> = items.iter().filter_map(|item| item["name"].as_str()).collect();
        assert_eq!(found, ["SENSOR-1", "sensor-10", "sensor-11", "sensor-100"]);
        assert_eq!((&group["total"], &items[0]["match"]), (&json!(5), &json!("exact")));
    }
}
