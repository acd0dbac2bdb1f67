//! SplitShard, MergeShards and UpdateShardCount. Each is one entry of the log.

use std::ops::RangeInclusive;

use super::edit::Edit;
use super::errors::invalid;
use super::lifecycle::check_shard_limit;
use super::lookup::Named;
use super::reshard::Reshard;
use super::validate::{self, INT_MAX, required};
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::value::Fields;

/// Begins to change the shards of a provisioned stream.
fn begin<'n>(call: &Call<'_>, named: &'n Named) -> Result<Reshard<'n>, Error> {
    if named.stream.attributes.on_demand {
        let text = format!(
            "Request is invalid. {named} is in On-Demand mode. Change that with UpdateStreamMode."
        );
        return Err(Error::new(Code::ValidationError, text).explained(
            "the shards of an on-demand data stream cannot be changed; make it provisioned first",
        ));
    }
    Ok(Reshard::new(&named.stream.name, &named.stream.routes.map, call.env().now_ms()))
}

/// The position and the range of an open shard.
fn open_shard<'n>(named: &'n Named, id: &str) -> Result<(usize, &'n RangeInclusive<u128>), Error> {
    let (shard, all) = (named.shard(id)?, &named.stream.routes.map.shards);
    if !shard.is_open() {
        return Err(invalid(format!(
            "Shard {id} in stream {} under account {} has already been merged or split, and thus is \
             not eligible for merging or splitting.",
            named.stream.name, named.account.id
        )).explained(format!("{id} is closed: it was already split or merged")));
    }
    Ok((all.partition_point(|other| other.number < shard.number), &shard.range))
}

/// SplitShard
pub(super) async fn split(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    const KEY: &str = "NewStartingHashKey";
    let id = required(validate::name, fields, "ShardToSplit")?;
    let cut = validate::hash_key(&required(Fields::text, fields, KEY)?, KEY)?;
    let edit = Edit::of(call, fields).await?;
    let mut reshard = begin(call, &edit.named)?;
    let (at, range) = open_shard(&edit.named, id)?;
    let (first, last) = (*range.start(), *range.end());
    if cut <= first.saturating_add(1) || cut >= last {
        return Err(invalid(format!(
            "{KEY} {cut} used in SplitShard() on shard {id} in stream {} under account {} is not both \
             greater than one plus the shard's StartingHashKey {first} and less than the shard's \
             EndingHashKey {last}.",
            edit.named.stream.name, edit.named.account.id
        )).explained(format!(
            "the hash key must be above {} and below {last} to split {id}", first.saturating_add(1)
        )));
    }
    reshard.split(at, cut);
    let map = reshard.map;
    edit.store_shards(map).await
}

/// MergeShards
pub(super) async fn merge(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let id = required(validate::name, fields, "ShardToMerge")?;
    let other_id = required(validate::name, fields, "AdjacentShardToMerge")?;
    let edit = Edit::of(call, fields).await?;
    let mut reshard = begin(call, &edit.named)?;
    let ((one, a), (other, b)) = (open_shard(&edit.named, id)?, open_shard(&edit.named, other_id)?);
    if a.end().checked_add(1) != Some(*b.start()) && b.end().checked_add(1) != Some(*a.start()) {
        return Err(invalid(format!(
            "Shards {id} and {other_id} in stream {} under account {} are not an adjacent pair of \
             shards eligible for merging.",
            edit.named.stream.name, edit.named.account.id
        ))
        .explained(format!(
            "{id} and {other_id} cannot be merged: their hash keys are not adjacent"
        )));
    }
    reshard.merge(one, other);
    let map = reshard.map;
    edit.store_shards(map).await
}

/// UpdateShardCount
pub(super) async fn scale(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let target = validate::number(fields, "TargetShardCount", 1..=INT_MAX)?;
    let target = target.ok_or_else(|| validate::missing("TargetShardCount"))? as usize;
    validate::one_of(fields, "ScalingType", &["UNIFORM_SCALING"])?
        .ok_or_else(|| validate::missing("ScalingType"))?;
    let edit = Edit::of(call, fields).await?;
    let mut reshard = begin(call, &edit.named)?;
    let current = reshard.map.open().len();
    if target > 2 * current || 2 * target < current {
        let how = if target > current { "up over double" } else { "down below half" };
        return Err(invalid(format!(
            "UpdateShardCount cannot scale {how} your current open shard count. Current open shard \
             count: {current}. Target shard count: {target}."
        ))
        .explained(format!(
            "one step can at most halve or double the shards: choose from {} to {} open shards, \
             not {target}",
            current.div_ceil(2),
            2 * current
        )));
    }
    check_shard_limit(target)?;
    reshard.scale(target);
    let (map, mut out) = (reshard.map, edit.named.answer(call));
    out.number("CurrentShardCount", current as i64);
    out.number("TargetShardCount", target as i64);
    edit.store_shards(map).await.map(|_| out)
}
