//! `NextToken`: where a list continues. It is sealed with the key ring, so every node can read it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::errors::{invalid, no_stream};
use super::lookup::Named;
use super::validate;
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::value::Fields;

const PURPOSE: &str = "kinesis next tokens";
const VALID_FOR_S: i64 = 300;

/// Writes a token with which the request's operation continues at `next`.
pub(super) fn write(out: &mut Answer, call: &Call<'_>, next: &impl Serialize) -> Result<(), Error> {
    let plain = serde_json::to_vec(&(call.env().now_s() + VALID_FOR_S, next)).ok();
    let keys = &call.connection.shared.keys;
    let sealed = plain.and_then(|plain| keys.seal(PURPOSE, call.operation, &plain));
    let sealed =
        sealed.ok_or_else(|| Error::new(Code::InternalFailure, "Cannot create a token."))?;
    out.text("NextToken", &STANDARD.encode(sealed));
    Ok(())
}

/// Reads the request's token, which cannot be combined with the members `excluded`.
pub(super) fn read<T: DeserializeOwned>(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
    excluded: &[&str],
) -> Result<Option<T>, Error> {
    let Some(token) = validate::text(fields, "NextToken", 1..=1 << 20)? else { return Ok(None) };
    if let Some(member) = excluded.iter().find(|member| fields.has(member)) {
        return Err(invalid(format!("NextToken and {member} cannot be provided together.")));
    }
    let (keys, sealed) = (&call.connection.shared.keys, STANDARD.decode(token).ok());
    let plain = sealed.and_then(|sealed| keys.open(PURPOSE, call.operation, &sealed));
    match plain.and_then(|plain| serde_json::from_slice::<(i64, T)>(&plain).ok()) {
        Some((expires_s, next)) if call.env().now_s() <= expires_s => Ok(Some(next)),
        Some(_) => {
            let text = format!("NextToken has expired. It is valid for {VALID_FOR_S} seconds.");
            Err(Error::new(Code::EXPIRED_NEXT_TOKEN, text))
        }
        None => Err(invalid("Invalid NextToken.")),
    }
}

/// Refuses a stream that is not the one that was created at `created_ms`. Some SDKs drop the
/// fraction of a second.
pub(super) fn check_creation(named: &Named, created_ms: Option<i64>) -> Result<(), Error> {
    if created_ms.is_none_or(|ms| ms.abs_diff(named.stream.created_ms() as i64) < 1000) {
        return Ok(());
    }
    Err(no_stream(&named.account.id, &named.stream.name))
}
