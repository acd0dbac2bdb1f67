//! Resource policies of streams and consumers.

use isthmus_iam::{Kind, Policy};

use super::arn::Address;
use super::edit::Edit;
use super::errors::invalid;
use super::lookup;
use super::permissions::Need;
use super::validate::{self, required};
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::value::Fields;

/// Refuses a policy that is malformed, or says what is not enforced.
pub(super) fn check(text: &str) -> Result<(), Error> {
    let read = Policy::parse(text, Kind::Resource);
    read.map(drop).map_err(|error| {
        invalid(format!("Policy validation error: {error}."))
            .explained(format!("the resource policy is invalid: {error}"))
    })
}

/// As at AWS, no policy lets another account change a policy.
async fn begin<'c>(call: &'c Call<'c>, address: Address<'_>) -> Result<Edit<'c>, Error> {
    let edit = Edit::at(call, address, Need::Configure, None).await?;
    if !call.has_no_policies() && call.actor().await?.account != edit.named.account.id {
        let text = "Only principals of the owner's account can change a resource policy.";
        return Err(Error::new(Code::AccessDenied, text));
    }
    Ok(edit)
}

/// PutResourcePolicy
pub(super) async fn put(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let address = required(validate::resource_arn, fields, "ResourceARN")?;
    let text = required(Fields::text, fields, "Policy")?;
    check(&text)?;
    let edit = begin(call, address).await?;
    let mut attributes = edit.attributes();
    *attributes.tags_and_policy(address).1 = Some(text.into_owned());
    edit.store(&attributes).await
}

/// DeleteResourcePolicy
pub(super) async fn delete(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let address = required(validate::resource_arn, fields, "ResourceARN")?;
    let edit = begin(call, address).await?;
    let mut attributes = edit.attributes();
    if attributes.tags_and_policy(address).1.take().is_none() {
        let arn = fields.required("ResourceARN")?;
        let text = format!("No resource policy found for resource ARN {arn}.");
        return Err(Error::new(Code::ResourceNotFound, text));
    }
    edit.store(&attributes).await
}

/// GetResourcePolicy
pub(super) async fn get(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let address = required(validate::resource_arn, fields, "ResourceARN")?;
    let named = lookup::shown(call, address).await?;
    let of_consumer = lookup::consumer_at(&named.stream, address).map(|one| &one.policy);
    let policy = of_consumer.unwrap_or(&named.stream.attributes.policy);
    let mut out = call.answer(512);
    out.text("Policy", policy.as_deref().unwrap_or("{}"));
    Ok(out)
}
