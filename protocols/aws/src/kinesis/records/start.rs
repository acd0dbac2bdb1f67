//! Where an iterator or a subscription begins.

use isthmus_aws_mapping::sequence::Position;
use isthmus_model::stream::{Offset, Start};
use isthmus_model::timeline::StreamHistory;

use super::shard::ShardReader;
use crate::common::error::Error;
use crate::common::value::Fields;
use crate::kinesis::errors::invalid;
use crate::kinesis::validate;

const TYPES: [&str; 5] =
    ["AT_SEQUENCE_NUMBER", "AFTER_SEQUENCE_NUMBER", "TRIM_HORIZON", "LATEST", "AT_TIMESTAMP"];

/// How far a client's clock may be ahead before its "now" is refused as a future time.
const CLOCK_SKEW_MS_MAX: u64 = 1_000;

/// A starting position as a request gives it.
#[derive(Clone, Copy, Debug)]
pub(super) enum StartingPosition<'v> {
    TrimHorizon,
    Latest,
    Sequence { number: &'v str, is_after: bool },
    Timestamp(i64),
}

/// A sequence number that matches the model's pattern.
pub(super) fn sequence_number<'v>(
    fields: Fields<'v, '_>,
    member: &str,
) -> Result<Option<&'v str>, Error> {
    match validate::text(fields, member, 0..=usize::MAX)? {
        Some(number) if !validate::is_decimal(number, 129) => {
            Err(validate::mismatch(number, member, r"^(0|([1-9]\d{0,128}))$"))
        }
        number => Ok(number),
    }
}

impl<'v> StartingPosition<'v> {
    /// Reads it from `Timestamp` and the two members with these names.
    pub(super) fn read(
        fields: Fields<'v, '_>,
        type_member: &str,
        number_member: &str,
    ) -> Result<StartingPosition<'v>, Error> {
        let kind = validate::one_of(fields, type_member, &TYPES)?;
        let kind = kind.ok_or_else(|| validate::missing(type_member))?;
        let (number, ms) =
            (sequence_number(fields, number_member)?, fields.timestamp("Timestamp")?);
        match (kind, number, ms) {
            ("TRIM_HORIZON", None, _) => Ok(StartingPosition::TrimHorizon),
            ("LATEST", None, _) => Ok(StartingPosition::Latest),
            ("AT_TIMESTAMP", None, Some(ms)) => Ok(StartingPosition::Timestamp(ms)),
            ("AT_SEQUENCE_NUMBER" | "AFTER_SEQUENCE_NUMBER", Some(number), _) => {
                Ok(StartingPosition::Sequence { number, is_after: kind != "AT_SEQUENCE_NUMBER" })
            }
            ("AT_TIMESTAMP", None, None) => {
                Err(invalid(format!("Must specify Timestamp for the {type_member} AT_TIMESTAMP.")))
            }
            _ => Err(invalid(format!(
                "Must either specify (1) AT_SEQUENCE_NUMBER or AFTER_SEQUENCE_NUMBER and \
                 {number_member} or (2) TRIM_HORIZON, LATEST or AT_TIMESTAMP and no \
                 {number_member}. Request specified {kind} and {} {number_member}.",
                if number.is_some() { "also a" } else { "no" }
            ))),
        }
    }

    /// The offset in a shard. It may have been trimmed: reading then begins at the oldest record.
    pub(super) async fn offset(
        self,
        reader: &ShardReader<'_>,
        history: &StreamHistory,
    ) -> Result<Offset, Error> {
        let held = &history.held;
        match self {
            StartingPosition::TrimHorizon => Ok(held.first),
            StartingPosition::Latest => Ok(held.next),
            StartingPosition::Sequence { number, is_after } => {
                let resume = |at: Position| at.resume(reader.shard.number, history, is_after);
                Position::parse(number).and_then(resume).ok_or_else(|| {
                    let shard = reader.name();
                    invalid(format!(
                        "StartingSequenceNumber {number} used on {shard} is invalid because it \
                         did not come from this shard. If the stream was re-created or restored, \
                         reset the consumer's checkpoint."
                    ))
                })
            }
            StartingPosition::Timestamp(ms) => {
                // Arrival times are log time, which is ahead of a clock that was set back.
                let newest_ms = held.times_ms.map_or(0, |(_, newest)| newest);
                let now_ms = reader.call.env().now_ms().max(newest_ms);
                if u64::try_from(ms).is_ok_and(|ms| ms > now_ms + CLOCK_SKEW_MS_MAX) {
                    return Err(invalid(format!(
                        "The timestampInMillis parameter cannot be greater than the \
                         currentTimestampInMillis. timestampInMillis: {ms}, \
                         currentTimestampInMillis: {now_ms}"
                    )));
                }
                Ok(reader.seek(Start::Time(ms)).await?.unwrap_or(held.next))
            }
        }
    }
}
