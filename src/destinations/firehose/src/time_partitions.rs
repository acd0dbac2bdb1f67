//! Splits a backlog into the time partitions that punctual deliveries would have written.

use std::collections::BTreeMap;

use jiff::tz::TimeZone;

use crate::Plan;
use crate::plan::timestamp;
use crate::prefix::Prefix;

/// The times in the object keys of a plan, in ascending order. They depend only on the plan and the
/// prefix, so a repeat has the same.
pub(crate) struct TimePartitions(Vec<u64>);

impl TimePartitions {
    pub(crate) fn of(plan: &Plan, prefix: &Prefix, zone: &TimeZone) -> TimePartitions {
        let (mut start_ms, mut starts) = (plan.time_ms, vec![plan.time_ms]);
        let Some(span_ms) = plan.object_span_ms else { return TimePartitions(starts) };
        let all = plan.records.iter().map(|record| record.arrived_ms);
        let mut late = Vec::from_iter(all.filter(|ms| *ms > plan.time_ms + span_ms));
        late.sort_unstable();
        late.dedup();
        let label = |ms| prefix.time_fields(timestamp(ms), zone);
        let mut current = label(start_ms);
        for ms in late {
            if ms > start_ms + span_ms && label(ms) != current {
                (start_ms, current) = (ms, label(ms));
                starts.push(ms);
            }
        }
        TimePartitions(starts)
    }

    /// The time of the object for a record that arrived at `arrived_ms`.
    pub(crate) fn time_of(&self, arrived_ms: u64) -> u64 {
        self.0[self.0.partition_point(|start| *start <= arrived_ms).saturating_sub(1)]
    }

    /// Groups records by the time of their object, and keeps their order.
    pub(crate) fn split<T>(&self, all: Vec<T>, arrived_ms: fn(&T) -> u64) -> BTreeMap<u64, Vec<T>> {
        if let [only] = self.0[..] {
            return BTreeMap::from([(only, all)]);
        }
        let mut groups = BTreeMap::<_, Vec<T>>::new();
        for one in all {
            groups.entry(self.time_of(arrived_ms(&one))).or_default().push(one);
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Record;

    const MINUTE: u64 = 60_000;

    /// Splits records by their minute of arrival.
    fn split(prefix: &str, span: Option<u64>, minutes: &[u64]) -> Vec<(u64, Vec<u64>)> {
        let record = |minute: &u64| Record { arrived_ms: minute * MINUTE, ..Record::default() };
        let plan = Plan {
            time_ms: minutes.iter().min().expect("records") * MINUTE,
            object_span_ms: span.map(|minutes| minutes * MINUTE),
            records: minutes.iter().map(record).collect(),
            ..Plan::default()
        };
        let prefix = Prefix::of_data(prefix).expect("valid");
        let partitions = TimePartitions::of(&plan, &prefix, &TimeZone::UTC);
        let groups = partitions.split(minutes.to_vec(), |minute| minute * MINUTE);
        groups.into_iter().map(|(ms, group)| (ms / MINUTE, group)).collect()
    }

    #[test]
    fn a_backlog_of_several_shards_is_split_by_its_prefix() {
        let minutes = [10, 59, 60, 190, 5, 119, 185];
        let hourly = [(5, vec![10, 59, 5]), (60, vec![60, 119]), (185, vec![190, 185])];
        assert_eq!(split("", Some(5), &minutes), hourly);
        for prefix in
            ["!{timestamp:yyyy-MM-dd}/!{firehose:random-string}", "!{partitionKeyFromQuery:k}"]
        {
            assert_eq!(split(prefix, Some(5), &minutes), [(5, minutes.to_vec())]);
        }
    }

    #[test]
    fn a_punctual_delivery_and_the_plan_of_an_earlier_release_stay_whole() {
        assert_eq!(split("", Some(5), &[58, 63]), [(58, vec![58, 63])]);
        assert_eq!(split("", None, &[58, 600]), [(58, vec![58, 600])]);
    }
}
