//! ListShards, with its filters.

use isthmus_contract::Command;
use isthmus_model::shards::{Shard, ShardMap, shard_id};
use isthmus_model::stream::{StreamCommand, StreamOp};
use isthmus_model::timeline::StreamHistory;
use isthmus_model::{CommandError, Reply};
use serde::{Deserialize, Serialize};

use super::arn::Address;
use super::errors::invalid;
use super::lookup::{self, Named};
use super::shards::write_shard;
use super::{paging, validate};
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::Error;
use crate::common::protocol::Names;
use crate::common::value::Fields;

const PAGE: usize = 1000;

/// Shards that are described in one turn of the broker.
const SLICE: usize = 256;

const FILTER_TYPES: [&str; 6] = [
    "AFTER_SHARD_ID",
    "AT_TRIM_HORIZON",
    "FROM_TRIM_HORIZON",
    "AT_LATEST",
    "AT_TIMESTAMP",
    "FROM_TIMESTAMP",
];

/// When the listed shards were open, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Period {
    At(u64),
    Since(u64),
}

impl Period {
    /// Selects shards. Those of one moment cover every hash key exactly once, which KCL checks. So a
    /// moment counts as no earlier than the first one of which no shard has been deleted.
    fn select(self, map: &ShardMap) -> Vec<&Shard> {
        let is_root = |shard: &&Shard| {
            shard.parents.is_empty() || shard.parents.iter().any(|one| map.get(*one).is_none())
        };
        let horizon = map.shards.iter().filter(is_root).map(|shard| shard.opened_ms).max();
        let is_selected = |shard: &&Shard| match self {
            Period::Since(ms) => shard.closed_ms.is_none_or(|closed| closed >= ms),
            Period::At(ms) => {
                let ms = ms.max(horizon.unwrap_or(0));
                shard.opened_ms <= ms && shard.closed_ms.is_none_or(|closed| closed > ms)
            }
        };
        map.shards.iter().filter(is_selected).collect()
    }
}

/// What a token holds.
#[derive(Serialize, Deserialize)]
struct Next {
    account: String,
    stream: String,
    created_ms: i64,
    period: Period,
    after: String,
}

/// The period and the shard id that a request's `ShardFilter` and `ExclusiveStartShardId` give.
fn read_filter<'v>(fields: Fields<'v, '_>) -> Result<(Period, &'v str), Error> {
    const TYPE: &str = "shardFilter.type";
    let after = validate::name(fields, "ExclusiveStartShardId")?.unwrap_or_default();
    let Some(filter) = fields.structure("ShardFilter")? else {
        return Ok((Period::Since(0), after));
    };
    let kind = filter.text("Type")?.ok_or_else(|| validate::missing(TYPE))?;
    let kind = validate::among(&kind, TYPE, &FILTER_TYPES)?;
    let ms = filter.timestamp("Timestamp")?.map(|ms| ms.max(0) as u64);
    let period = match (kind, validate::name(filter, "ShardId")?, ms) {
        ("AFTER_SHARD_ID", Some(id), None) => return Ok((Period::Since(0), after.max(id))),
        ("AT_TRIM_HORIZON", None, None) => Period::At(0),
        ("FROM_TRIM_HORIZON", None, None) => Period::Since(0),
        ("AT_LATEST", None, None) => Period::At(u64::MAX),
        ("AT_TIMESTAMP", None, Some(ms)) => Period::At(ms),
        ("FROM_TIMESTAMP", None, Some(ms)) => Period::Since(ms),
        _ => {
            let needed = match kind {
                "AFTER_SHARD_ID" => "a ShardId and no Timestamp",
                "AT_TIMESTAMP" | "FROM_TIMESTAMP" => "a Timestamp and no ShardId",
                _ => "neither a ShardId nor a Timestamp",
            };
            return Err(invalid(format!("A ShardFilter of type {kind} must have {needed}.")));
        }
    };
    Ok((period, after))
}

/// ListShards
pub(super) async fn list(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    const CREATED: &str = "StreamCreationTimestamp";
    let limit = validate::page_size(fields, "MaxResults", PAGE)?;
    let next: Option<Next> =
        paging::read(call, fields, &["StreamName", "ExclusiveStartShardId", CREATED])?;
    let (address, created_ms, (period, after)) = match &next {
        None => (lookup::stream_address(fields)?, fields.timestamp(CREATED)?, read_filter(fields)?),
        Some(Next { account, stream, created_ms, period, after }) => {
            let address = Address { account: Some(account), ..Address::of_name(stream) };
            if validate::stream_arn(fields, "StreamARN")?.is_some_and(|given| given != address) {
                return Err(invalid("NextToken belongs to another stream than StreamARN."));
            }
            (address, Some(*created_ms), (*period, after.as_str()))
        }
    };
    let named = lookup::shown(call, address).await?;
    paging::check_creation(&named, created_ms)?;
    let mut shards = period.select(&named.stream.routes.map);
    shards.drain(..shards.partition_point(|shard| *shard_id(shard.number) <= *after));
    let mut out = call.answer(256 * shards.len().min(limit));
    if shards.len() > limit {
        shards.truncate(limit);
        let next = Next {
            account: named.account.id.clone(),
            stream: named.stream.name.to_string(),
            created_ms: named.stream.created_ms() as i64,
            period,
            after: shard_id(shards[limit - 1].number),
        };
        paging::write(&mut out, call, &next)?;
    }
    write_shards(&mut out, &with_histories(&named, shards).await?);
    Ok(out)
}

/// Shards with their histories, without those that have just been deleted.
pub(super) async fn with_histories<'s>(
    named: &Named,
    shards: Vec<&'s Shard>,
) -> Result<Vec<(&'s Shard, StreamHistory)>, Error> {
    let mut all = Vec::with_capacity(shards.len());
    for slice in shards.chunks(SLICE) {
        let describe = |shard: &&Shard| {
            let stream = shard.stream.clone();
            |token| Command::Stream(StreamCommand { token, stream, op: StreamOp::History })
        };
        let commands: Vec<_> = slice.iter().map(describe).collect();
        for (shard, reply) in slice.iter().zip(named.account.client.ask_all(commands).await?) {
            match reply {
                Ok(Reply::History(history)) => all.push((*shard, *history)),
                Ok(_) | Err(CommandError::NotFound(_)) => {}
                Err(error) => return Err(named.refusal(error)),
            }
        }
    }
    all.sort_unstable_by_key(|(shard, _)| shard.number);
    Ok(all)
}

/// Writes the member `Shards`.
pub(super) fn write_shards(out: &mut Answer, shards: &[(&Shard, StreamHistory)]) {
    out.objects(Names::of("Shards"), shards, |out, (shard, history)| {
        write_shard(out, shard, history)
    });
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::lifecycle::new_shards;
    use super::super::reshard::Reshard;
    use super::*;

    proptest! {
        #[test]
        fn the_shards_of_any_moment_cover_all_keys_whichever_were_deleted(
            counts in prop::collection::vec(1..9_usize, 0..5),
            deleted: u64,
            ms in prop_oneof![0..20_u64, Just(u64::MAX)],
        ) {
            let mut map = new_shards("s", 3, 10);
            for count in counts {
                let mut reshard = Reshard::new("s", &map, 10);
                reshard.scale(count);
                map = reshard.map;
            }
            map.shards.retain(|shard| shard.is_open() || deleted >> (shard.number % 64) & 1 == 0);
            let reopened = |shard: &Shard| Shard { closed_ms: None, ..shard.clone() };
            let shards = Period::At(ms).select(&map).into_iter().map(reopened).collect();
            prop_assert_eq!(ShardMap { shards, ..ShardMap::default() }.check(), Ok(()));
        }
    }
}
