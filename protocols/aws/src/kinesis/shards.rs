//! Shards in responses.

use isthmus_aws_mapping::sequence::Position;
use isthmus_model::shards::{Shard, ShardMap, shard_id};
use isthmus_model::timeline::StreamHistory;

use crate::common::answer::Answer;
use crate::common::protocol::Names;

/// The number in an id like `shardId-000000000001`.
pub(crate) fn shard_number(id: &str) -> Option<u32> {
    let digits = id.strip_prefix("shardId-").filter(|digits| digits.len() == 12)?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// Writes the members of a `Shard`.
pub(super) fn write_shard(out: &mut Answer, shard: &Shard, history: &StreamHistory) {
    out.text("ShardId", &shard_id(shard.number));
    for (name, parent) in ["ParentShardId", "AdjacentParentShardId"].into_iter().zip(&shard.parents)
    {
        out.text(name, &shard_id(*parent));
    }
    write_range(out, shard);
    out.object("SequenceNumberRange", |out| {
        out.text("StartingSequenceNumber", &Position::before(shard.number, history, 0).to_string());
        if !shard.is_open() {
            let end = history.held.end.unwrap_or(history.held.next);
            out.text(
                "EndingSequenceNumber",
                &Position::before(shard.number, history, end).to_string(),
            );
        }
    });
}

/// Writes the member `ChildShards` of the closed shard `parent`.
pub(crate) fn write_children(out: &mut Answer, map: &ShardMap, parent: u32) {
    let children = map.shards.iter().filter(|shard| shard.parents.contains(&parent));
    out.objects(Names::of("ChildShards"), children, |out, child| {
        out.text("ShardId", &shard_id(child.number));
        out.texts(Names::of("ParentShards"), child.parents.iter().map(|one| shard_id(*one)));
        write_range(out, child);
    });
}

fn write_range(out: &mut Answer, shard: &Shard) {
    out.object("HashKeyRange", |out| {
        out.text("StartingHashKey", &shard.range.start().to_string());
        out.text("EndingHashKey", &shard.range.end().to_string());
    });
}
