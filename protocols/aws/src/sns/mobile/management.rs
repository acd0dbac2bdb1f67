//! SMS and mobile push for the management API, in JSON. It needs the same grants as SNS's API.

use std::sync::Arc;

use isthmus_broker::{Author, User};
use isthmus_model::CommandError;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::outbox::queue_name;
use super::rows::show_endpoint;
use super::sms::phone_number;
use crate::endpoint::Shared;
use crate::error::{Code, Error};
use crate::sns::actor::Actor;
use crate::sns::listing::{Item, with_backlogs};
use crate::sns::management::{command_error, texts};
use crate::sns::service_client;
use crate::sns::topic::DEFAULT_REGION;

/// The names in a route's path and query, with what it asks for.
#[derive(Deserialize)]
struct Request {
    vhost: String,
    #[serde(default)]
    platform: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    id: String,
    /// The `next` of the previous page.
    from: Option<String>,
    channel: Option<String>,
    request: Operation,
}

/// Each has the body of the request.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Operation {
    ListApplications {},
    GetApplication {},
    PutApplication { region: Option<String>, attributes: Map<String, Value> },
    DeleteApplication {},
    ListEndpoints {},
    CreateEndpoint { attributes: Map<String, Value> },
    ChangeEndpoint { attributes: Map<String, Value> },
    DeleteEndpoint {},
    GetSms {},
    PutSms { attributes: Map<String, Value> },
    ListOptOuts {},
    SetOptOut { phone_number: String, opted_out: bool },
    ListCaptured {},
    PurgeCaptured {},
}

/// Executes a request of a user who may see its virtual host.
pub(crate) async fn manage(
    shared: Arc<Shared>,
    user: Arc<dyn User>,
    author: Option<Author>,
    request: Value,
) -> Result<Value, CommandError> {
    // serde's own text would quote a value, which may be a credential.
    let request: Request = serde_json::from_value(request).map_err(|error| {
        let text = error.to_string();
        let is_safe = text.starts_with("unknown field") || text.starts_with("missing field");
        CommandError::Invalid(if is_safe { text } else { "a field has the wrong type".to_owned() })
    })?;
    let actor = Actor::of_user(&shared, &user, &request.vhost, author);
    execute(&actor, request).await.map_err(command_error)
}

async fn execute(actor: &Actor<'_>, request: Request) -> Result<Value, Error> {
    let Request { platform, name, id, from, channel, request, .. } = request;
    let (path, from) = (&format!("{platform}/{name}"), from.as_deref());
    let options = &actor.shared.sns.options.mobile;
    match request {
        Operation::ListApplications {} => return applications(actor, from).await,
        Operation::GetApplication {} => {
            let application = actor.application(path).await?;
            return Ok(with_backlogs(actor.shared, vec![&application]).await?.pop().into());
        }
        Operation::PutApplication { region, attributes } => {
            let (region, attributes) =
                (region.as_deref().unwrap_or(DEFAULT_REGION), texts(attributes));
            match actor.set_application_attributes(path, &attributes).await {
                Err(error) if error.code == Code::NOT_FOUND => {
                    let arn = actor.create_application(path, region, &attributes).await?;
                    return Ok(json!({ "arn": arn }));
                }
                changed => changed?,
            }
        }
        Operation::DeleteApplication {} => actor.delete_application(path).await?,
        Operation::ListEndpoints {} => {
            let (application, page) = actor.devices(path, from).await?;
            let items = page.items.iter().map(|device| show_endpoint(&application, device));
            return Ok(json!({ "items": items.collect::<Value>(), "next": page.next_token }));
        }
        Operation::CreateEndpoint { attributes } => {
            return Ok(json!({ "arn": actor.create_device(path, &texts(attributes)).await? }));
        }
        Operation::ChangeEndpoint { attributes } => {
            actor.set_device_attributes(path, &id, &texts(attributes)).await?;
        }
        Operation::DeleteEndpoint {} => actor.delete_device(path, &id).await?,
        Operation::GetSms {} => {
            let (attributes, waiting) = (actor.sms_attributes().await?, waiting_sms(actor).await?);
            let limit = options.sms_per_minute;
            return Ok(
                json!({ "attributes": attributes, "waiting": waiting, "messages_per_minute": limit }),
            );
        }
        Operation::PutSms { attributes } => actor.set_sms_attributes(&texts(attributes)).await?,
        Operation::ListOptOuts {} => {
            let page = actor.opted_out(from).await?;
            let items = page.items.iter().map(|number| json!({ "phone_number": number }));
            return Ok(json!({ "items": items.collect::<Value>(), "next": page.next_token }));
        }
        Operation::SetOptOut { phone_number: number, opted_out: true } => {
            actor.opt_out(&phone_number(&number)?).await?;
        }
        Operation::SetOptOut { phone_number: number, opted_out: false } => {
            actor.opt_in(&phone_number(&number)?).await?;
        }
        Operation::ListCaptured {} => {
            let items = actor.captured(channel.as_deref()).await?;
            return Ok(json!({ "items": items, "capture": options.capture }));
        }
        Operation::PurgeCaptured {} => actor.purge_captured().await?,
    }
    Ok(Value::Null)
}

/// The SMS messages that were published directly and are not delivered yet.
async fn waiting_sms(actor: &Actor<'_>) -> Result<u64, Error> {
    let client = service_client(&actor.shared.broker, &actor.vhost).await?;
    let outbox = client.describe_queue(&queue_name(None)).await;
    Ok(outbox.map_or(0, |queue| queue.ready + queue.taken + queue.delayed))
}

async fn applications(actor: &Actor<'_>, from: Option<&str>) -> Result<Value, Error> {
    let page = actor.applications(from).await?;
    let items = page.items.iter().map(|application| application as &dyn Item).collect();
    Ok(json!({ "items": with_backlogs(actor.shared, items).await?, "next": page.next_token }))
}
