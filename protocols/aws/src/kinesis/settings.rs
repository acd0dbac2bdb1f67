//! The operations that set one attribute of a stream.

use super::account::AccountSettings;
use super::attributes::{Attributes, RECORD_KIB_MAX, RECORD_KIB_MIN};
use super::edit::Edit;
use super::errors::invalid;
use super::validate::{self, INT_MAX, required};
use crate::common::answer::Answer;
use crate::common::call::{Account, Call};
use crate::common::encryption::{Origin, Warning};
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::shared::Shared;
use crate::common::value::Fields;

/// The values of `ShardLevelMetrics`. The last one stands for the others.
pub(super) const METRICS: [&str; 8] = [
    "IncomingBytes",
    "IncomingRecords",
    "OutgoingBytes",
    "OutgoingRecords",
    "WriteProvisionedThroughputExceeded",
    "ReadProvisionedThroughputExceeded",
    "IteratorAgeMilliseconds",
    "ALL",
];

const WARM_MIBPS_MAX: u32 = 10 * 1024;

/// Whether the mode in a `StreamModeDetails` is on-demand.
pub(super) fn read_mode(fields: Fields<'_, '_>, member: &str) -> Result<Option<bool>, Error> {
    const PATH: &str = "streamModeDetails.streamMode";
    let Some(details) = fields.structure(member)? else { return Ok(None) };
    let mode = details.text("StreamMode")?.ok_or_else(|| validate::missing(PATH))?;
    Ok(Some(validate::among(&mode, PATH, &["PROVISIONED", "ON_DEMAND"])? == "ON_DEMAND"))
}

/// Whether a record distribution strategy is `AUTO`.
pub(super) fn read_strategy(fields: Fields<'_, '_>, member: &str) -> Result<Option<bool>, Error> {
    let strategy = validate::one_of(fields, member, &["AUTO", "USER_PARTITION_KEY"])?;
    Ok(strategy.map(|strategy| strategy == "AUTO"))
}

pub(super) fn read_warm_throughput(
    fields: Fields<'_, '_>,
    member: &str,
) -> Result<Option<u32>, Error> {
    match validate::number(fields, member, 0..=INT_MAX)? {
        Some(mibps) if mibps > WARM_MIBPS_MAX => {
            let text = format!("{member} cannot be more than {WARM_MIBPS_MAX}.");
            Err(Error::new(Code::LIMIT_EXCEEDED, text))
        }
        mibps => Ok(mibps),
    }
}

/// Refuses a provisioned stream with what only on-demand streams can have.
pub(super) fn check_mode(attributes: &Attributes) -> Result<(), Error> {
    let what = match attributes {
        Attributes { on_demand: true, .. } => return Ok(()),
        Attributes { auto_distribution: true, .. } => "The record distribution strategy AUTO",
        Attributes { warm_throughput_mibps: Some(_), .. } => "Warm throughput",
        _ => return Ok(()),
    };
    Err(invalid(format!("{what} is only supported for streams in ON_DEMAND mode.")))
}

/// Refuses warm throughput in an account that has not enabled it, as AWS does.
pub(super) fn check_warm_throughput(
    call: &Call<'_>,
    account: &Account,
    attributes: &Attributes,
) -> Result<(), Error> {
    let is_enabled =
        || AccountSettings::of(&call.connection.shared, &account.vhost).has_commitment();
    if attributes.warm_throughput_mibps.is_none() || is_enabled() {
        return Ok(());
    }
    let text = "Warm throughput requires MinimumThroughputBillingCommitment. Enable it with \
                UpdateAccountSettings.";
    Err(Error::new(Code::ValidationError, text))
}

/// Checks the encryption that a new or changed stream requests.
pub(super) fn check_encryption(
    shared: &Shared,
    old: Option<&Attributes>,
    new: &Attributes,
    origin: Origin,
) -> Result<Warning, Error> {
    let old_key = old.and_then(|old| old.kms_key_id.as_deref());
    shared.check_encryption(old_key, new.kms_key_id.as_deref(), origin, Code::INVALID_ARGUMENT)
}

/// Writes the member `WarmThroughput`, if it is set. There is nothing to warm up.
pub(super) fn write_warm_throughput(out: &mut Answer, attributes: &Attributes) {
    let Some(mibps) = attributes.warm_throughput_mibps else { return };
    out.object("WarmThroughput", |out| {
        out.number("TargetMiBps", mibps.into());
        out.number("CurrentMiBps", mibps.into());
    });
}

/// UpdateStreamMode
pub(super) async fn set_mode(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    required(validate::stream_arn, fields, "StreamARN")?;
    let on_demand = required(read_mode, fields, "StreamModeDetails")?;
    let warm = read_warm_throughput(fields, "WarmThroughputMiBps")?;
    let edit = Edit::of(call, fields).await?;
    let mut attributes = Attributes { on_demand, warm_throughput_mibps: warm, ..edit.attributes() };
    check_mode(&attributes)?;
    check_warm_throughput(call, &edit.named.account, &attributes)?;
    if on_demand && warm.is_none() {
        attributes.warm_throughput_mibps = edit.named.stream.attributes.warm_throughput_mibps;
    }
    edit.store(&attributes).await
}

/// UpdateStreamRecordDistributionStrategy
pub(super) async fn set_strategy(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    required(validate::stream_arn, fields, "StreamARN")?;
    let auto_distribution = required(read_strategy, fields, "RecordDistributionStrategy")?;
    let edit = Edit::of(call, fields).await?;
    let attributes = Attributes { auto_distribution, ..edit.attributes() };
    check_mode(&attributes)?;
    edit.store(&attributes).await
}

/// UpdateMaxRecordSize
pub(super) async fn set_record_size(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    const MEMBER: &str = "MaxRecordSizeInKiB";
    let kib = validate::number(fields, MEMBER, RECORD_KIB_MIN..=RECORD_KIB_MAX)?;
    let record_kib_max = kib.ok_or_else(|| validate::missing(MEMBER))?;
    let edit = Edit::of(call, fields).await?;
    let attributes = Attributes { record_kib_max, ..edit.attributes() };
    edit.store(&attributes).await
}

/// UpdateStreamWarmThroughput
pub(super) async fn set_warm_throughput(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let mibps = required(read_warm_throughput, fields, "WarmThroughputMiBps")?;
    let edit = Edit::of(call, fields).await?;
    let attributes = Attributes { warm_throughput_mibps: Some(mibps), ..edit.attributes() };
    check_mode(&attributes)?;
    check_warm_throughput(call, &edit.named.account, &attributes)?;
    let mut out = edit.named.answer(call);
    write_warm_throughput(&mut out, &attributes);
    edit.store(&attributes).await.map(|_| out)
}

/// StartStreamEncryption and StopStreamEncryption. See [`crate::common::encryption`].
pub(super) async fn set_encryption(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let kind = validate::one_of(fields, "EncryptionType", &["NONE", "KMS"])?;
    let kind = kind.ok_or_else(|| validate::missing("EncryptionType"))?;
    let key =
        validate::text(fields, "KeyId", 1..=2048)?.ok_or_else(|| validate::missing("KeyId"))?;
    if kind != "KMS" {
        return Err(invalid("The only valid EncryptionType is KMS."));
    }
    let edit = Edit::of(call, fields).await?;
    let kms_key_id = call.operation.starts_with("Start").then(|| key.to_owned());
    let attributes = Attributes { kms_key_id, ..edit.attributes() };
    let old = Some(&edit.named.stream.attributes);
    let warning = check_encryption(&call.connection.shared, old, &attributes, Origin::Client)?;
    let arn = edit.named.arn(call);
    edit.store(&attributes).await.inspect(|_| warning.log(&arn))
}

/// EnableEnhancedMonitoring and DisableEnhancedMonitoring
pub(super) async fn set_monitoring(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    const MEMBER: &str = "ShardLevelMetrics";
    let [all @ .., wildcard] = METRICS;
    let given = validate::texts(fields, MEMBER, 1..=all.len())?;
    given.iter().try_for_each(|metric| validate::among(metric, MEMBER, &METRICS).map(drop))?;
    let edit = Edit::of(call, fields).await?;
    let current = &edit.named.stream.attributes.shard_level_metrics;
    let is_desired = |metric: &&str| match given.iter().any(|one| one == metric || one == wildcard)
    {
        true => call.operation.starts_with("Enable"),
        false => current.iter().any(|one| one == metric),
    };
    let desired: Vec<_> = all.into_iter().filter(is_desired).map(str::to_owned).collect();
    let mut out = edit.named.answer(call);
    out.texts(Names::of("CurrentShardLevelMetrics"), current);
    out.texts(Names::of("DesiredShardLevelMetrics"), &desired);
    let attributes = Attributes { shard_level_metrics: desired, ..edit.attributes() };
    edit.store(&attributes).await.map(|_| out)
}
