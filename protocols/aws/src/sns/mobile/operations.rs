//! The operations of SMS and mobile push on the wire: their parameters and their responses.

use std::borrow::Cow;

use super::application::{PlatformArn, platform};
use super::device::{TOKEN, USER_DATA};
use super::grants::Reach;
use super::sms::phone_number;
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::value::Fields;
use crate::sns::actor::Actor;
use crate::sns::attributes::Attributes;
use crate::sns::operations::{answer, attributes, write_attributes};

/// Executes any of them but Publish.
pub(in crate::sns) async fn operate(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let mut answer = answer(call);
    let result = match call.operation {
        "CreatePlatformApplication" | "ListPlatformApplications" => {
            on_account(call, fields, &mut answer).await
        }
        name if name.contains("Platform") => on_application(call, fields, &mut answer).await,
        name if name.contains("Endpoint") => on_endpoint(call, fields, &mut answer).await,
        _ => on_sms(call, fields, &mut answer).await,
    };
    match result {
        Err(error) if error.code == Code::NOT_FOUND && call.operation.starts_with("Delete") => {}
        result => result?,
    }
    Ok(answer)
}

fn text<'v>(fields: Fields<'v, '_>, name: &str) -> Result<Cow<'v, str>, Error> {
    Ok(fields.text(name)?.unwrap_or_default())
}

fn violation(value: &str, name: &str, rule: &str) -> String {
    format!(
        "1 validation error detected: Value {value} at '{name}' failed to satisfy constraint: \
         Member must {rule}"
    )
}

/// An empty map is not sent at all.
fn required(attributes: Attributes) -> Result<Attributes, Error> {
    if attributes.is_empty() {
        return Err(Error::new(
            Code::ValidationError,
            violation("null", "attributes", "not be null"),
        ));
    }
    Ok(attributes)
}

fn write_token(out: &mut Answer, name: &str, token: Option<&str>) {
    if let Some(token) = token {
        out.text(name, token);
    }
}

async fn on_account(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
    out: &mut Answer,
) -> Result<(), Error> {
    let (actor, _) = Actor::of_call(call, None).await?;
    if call.operation == "CreatePlatformApplication" {
        let path =
            format!("{}/{}", platform(&text(fields, "Platform")?)?.name(), text(fields, "Name")?);
        let attributes = required(attributes(fields)?)?;
        let arn = actor.create_application(&path, call.region, &attributes).await?;
        out.text("PlatformApplicationArn", &arn);
        return Ok(());
    }
    let page = actor.applications(fields.text("NextToken")?.as_deref()).await?;
    out.objects(Names("PlatformApplications", "member"), page.items, |out, application| {
        out.text("PlatformApplicationArn", &application.arn);
        write_attributes(out, application.shown());
    });
    write_token(out, "NextToken", page.next_token.as_deref());
    Ok(())
}

async fn on_application(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
    out: &mut Answer,
) -> Result<(), Error> {
    let arn = PlatformArn::of_application(&text(fields, "PlatformApplicationArn")?)?;
    let (actor, path) = (Actor::of_call(call, Some(&arn.account)).await?.0, &*arn.application);
    match call.operation {
        "GetPlatformApplicationAttributes" => {
            write_attributes(out, actor.application(path).await?.shown());
        }
        "SetPlatformApplicationAttributes" => {
            actor.set_application_attributes(path, &required(attributes(fields)?)?).await?;
        }
        "DeletePlatformApplication" => actor.delete_application(path).await?,
        "CreatePlatformEndpoint" => {
            let mut attributes = attributes(fields)?;
            for name in [TOKEN, USER_DATA] {
                attributes.entry(name.to_owned()).or_insert(text(fields, name)?.into());
            }
            out.text("EndpointArn", &actor.create_device(path, &attributes).await?);
        }
        _ => {
            let (application, page) =
                actor.devices(path, fields.text("NextToken")?.as_deref()).await?;
            out.objects(Names("Endpoints", "member"), page.items, |out, device| {
                out.text("EndpointArn", &application.endpoint_arn(device.id()));
                write_attributes(out, device.shown());
            });
            write_token(out, "NextToken", page.next_token.as_deref());
        }
    }
    Ok(())
}

async fn on_endpoint(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
    out: &mut Answer,
) -> Result<(), Error> {
    let arn = PlatformArn::of_endpoint(&text(fields, "EndpointArn")?, "EndpointArn")?;
    let (actor, _) = Actor::of_call(call, Some(&arn.account)).await?;
    let (path, id) = (&*arn.application, &*arn.endpoint_id);
    match call.operation {
        "GetEndpointAttributes" => write_attributes(out, actor.device(path, id).await?.1.shown()),
        "SetEndpointAttributes" => {
            actor.set_device_attributes(path, id, &required(attributes(fields)?)?).await?;
        }
        _ => actor.delete_device(path, id).await?,
    }
    Ok(())
}

async fn on_sms(call: &Call<'_>, fields: Fields<'_, '_>, out: &mut Answer) -> Result<(), Error> {
    let (actor, _) = Actor::of_call(call, None).await?;
    let (given, number) = (fields.within("attributes"), text(fields, "phoneNumber")?);
    match call.operation {
        "GetSMSAttributes" => {
            let (names, mut all) = (given.texts(Names::MEMBERS)?, actor.sms_attributes().await?);
            all.retain(|name, _| names.is_empty() || names.iter().any(|wanted| wanted == name));
            out.map(Names("attributes", "entry"), ("key", "value"), all, |out, name, value| {
                out.text(name, &value);
            });
        }
        "SetSMSAttributes" => {
            let given = given.text_map(Names::ENTRIES, ("key", "value"))?.into_iter();
            let given = given.map(|(name, value)| (name.into(), value.into())).collect();
            actor.set_sms_attributes(&required(given)?).await?;
        }
        "CheckIfPhoneNumberIsOptedOut" => {
            out.flag("isOptedOut", actor.consent(&phone_number(&number)?).await?.is_opted_out);
        }
        "OptInPhoneNumber" => actor.opt_in(&phone_number(&number)?).await?,
        "ListPhoneNumbersOptedOut" => {
            let page = actor.opted_out(fields.text("nextToken")?.as_deref()).await?;
            out.texts(Names("phoneNumbers", "member"), page.items);
            write_token(out, "nextToken", page.next_token.as_deref());
        }
        operation => {
            actor.check_sms(Reach::Sms).await?;
            outside_sandbox(operation, fields, out)?;
        }
    }
    Ok(())
}

/// Answers as an account does that has left the sandbox, and has no numbers of its own.
fn outside_sandbox(operation: &str, fields: Fields<'_, '_>, out: &mut Answer) -> Result<(), Error> {
    let results_max = match operation {
        "GetSMSSandboxAccountStatus" => {
            out.flag("IsInSandbox", false);
            return Ok(());
        }
        "CreateSMSSandboxPhoneNumber" => {
            let text = "This account is not in the SMS sandbox, so numbers need no verification.";
            return Err(Error::new(Code::Sns("UserError", 400), text));
        }
        "ListOriginationNumbers" => 30,
        "ListSMSSandboxPhoneNumbers" => 100,
        _ => {
            return Err(Error::new(
                Code::RESOURCE_NOT_FOUND,
                "The phone number is not in the sandbox.",
            ));
        }
    };
    if let Some(count) = fields.number("MaxResults")?.filter(|n| !(1..=results_max).contains(n)) {
        let rule = format!("be between 1 and {results_max}");
        let text = violation(&format!("'{count}'"), "maxResults", &rule);
        return Err(Error::new(Code::ValidationError, text));
    }
    out.texts(Names("PhoneNumbers", "member"), [""; 0]);
    Ok(())
}
