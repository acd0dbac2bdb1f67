//! The operations that write and read records.
//!
//! `put` writes. `poll` and `subscribe` read a `page` at a time from a `shard`, from a `start` or an
//! `iterator`. `activity` keeps each shard's statistics, with its `hot_keys` and its `rates`.

mod activity;
mod claims;
mod hot_keys;
mod iterator;
mod numbers;
mod page;
mod poll;
mod put;
mod rates;
mod shard;
mod start;
mod subscribe;

use isthmus_api::aws::ShardUsage;
use isthmus_broker::{User, decide};
use isthmus_model::shards::shard_id;
use isthmus_model::{Action, QueueId, Resource};

use self::activity::{Activity, ShardKey};
use self::claims::Claims;
pub(crate) use self::iterator::ShardIterator;
pub(crate) use self::poll::{get_records, get_shard_iterator};
pub(crate) use self::put::{put_record, put_records};
pub(crate) use self::subscribe::subscribe_to_shard;
use super::errors::refusal;
use super::lookup::Named;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::value::Fields;

/// The largest body of a put: 10 MiB in base64, and what surrounds the records.
pub(crate) const PUT_BODY_BYTES_MAX: usize = 15 << 20;

const KEY_CHARS_MAX: usize = 256;
const RECORDS_PER_READ_MAX: u32 = 10_000;

/// What these operations keep in memory. None of it has to survive a failover.
#[derive(Default)]
pub(crate) struct Records {
    activity: Activity,
    claims: Claims,
}

impl Records {
    /// The statistics of the shards of one virtual host or all, and of one stream or all.
    pub(crate) fn stats(&self, vhost: Option<&str>, stream: Option<&str>) -> Vec<ShardUsage> {
        self.activity.stats(vhost, stream)
    }
}

fn has_rate_limits(call: &Call<'_>) -> bool {
    call.connection.shared.options.kinesis.rate_limits
}

fn key_of(named: &Named, number: u32, id: QueueId) -> ShardKey<'_> {
    ShardKey { vhost: &named.account.vhost, stream: &named.stream.name, number, id }
}

/// A shard as AWS's errors name it.
fn shard_name(Named { account, stream }: &Named, number: u32) -> String {
    format!("shard {} in stream {} under account {}", shard_id(number), stream.name, account.id)
}

/// A shard's rate limit was exceeded, or the broker has a `shortage`.
#[cold]
fn throttled(named: &Named, shard: u32, shortage: Option<&str>) -> Error {
    let why = shortage.map(|why| format!(": {why}")).unwrap_or_default();
    let text = format!("Rate exceeded for {}{why}.", shard_name(named, shard));
    Error::new(Code::PROVISIONED_THROUGHPUT_EXCEEDED, text)
}

/// Ends a request with `DryRun`, once everything else is checked.
fn refuse_dry_run(fields: Fields<'_, '_>) -> Result<(), Error> {
    if fields.flag("DryRun")? == Some(true) {
        let text = "The request would have succeeded, but the DryRun parameter was specified.";
        return Err(Error::new(Code::DRY_RUN_OPERATION, text));
    }
    Ok(())
}

/// Checks a permission of the broker.
async fn check_permission(
    user: &dyn User,
    named: &Named,
    action: Action,
    resource: Resource<'_>,
) -> Result<(), Error> {
    let mut access = user.enter(&named.account.vhost).await?;
    decide(&mut *access, |access| access.check(action, resource)).await.map_err(refusal)
}
