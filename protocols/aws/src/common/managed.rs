//! Runs requests of the management API as operations of the same user, so validation, permissions
//! and IAM policies are those that an SDK meets.

use std::sync::Arc;

use isthmus_api::aws::AwsCaller;
use isthmus_api::common::Object;
use isthmus_api::kinesis::RecordEncoding;
use isthmus_api::sqs::TagChanges;
use isthmus_broker::Client;
use isthmus_model::CommandError;
use serde_json::Value;

use crate::common::blob;
use crate::common::call::Call;
use crate::common::connection::{Caller, Connection};
use crate::common::error::{Code, Error};
use crate::common::protocol::read_json;
use crate::common::service::{Service, invalid_action};
use crate::common::shared::Shared;
use crate::common::transport::Headers;
use crate::common::value::Fields;

/// The region in the ARNs that operators see. Requests may name any other.
pub(crate) const REGION: &str = "us-east-1";

/// A queue or stream, and the caller's session.
pub(crate) struct Managed {
    service: &'static Service,
    connection: Connection,
    caller: Arc<Caller>,
    headers: Headers,
    pub(crate) client: Client,
    pub(crate) vhost: Arc<str>,
    pub(crate) account: String,
    pub(crate) name: Arc<str>,
}

impl Managed {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        service: &'static Service,
        caller: AwsCaller,
        name: Arc<str>,
    ) -> Managed {
        let AwsCaller { user, peer, vhost, client } = caller;
        let (account, home) = (shared.accounts.of(&vhost).into_owned(), Arc::clone(&vhost));
        let (connection, caller) =
            Connection::of_management(Arc::clone(shared), user, peer, home, client.clone());
        let headers = Headers::default();
        Managed { service, connection, caller, headers, client, vhost, account, name }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.connection.shared
    }

    pub(crate) fn call(&self, operation: &'static str) -> Call<'_> {
        Call {
            connection: &self.connection,
            caller: &self.caller,
            region: REGION,
            method: "POST",
            // The path selects the account.
            path: &self.account,
            headers: &self.headers,
            protocol: self.service.protocols[0],
            service: self.service,
            operation,
            events: None,
        }
    }

    /// Executes an operation of the service's table, with a JSON body.
    pub(crate) async fn execute(&self, name: &'static str, body: &str) -> Result<Value, Error> {
        let operation = self.service.operation(name).ok_or_else(|| invalid_action(name))?;
        let (call, parameters) = (self.call(name), read_json(body)?);
        let response = (operation.execute)(&call, Fields::of(&parameters, call.protocol)).await?;
        // Some operations have an empty response.
        Ok(serde_json::from_slice(&response.finish("")).unwrap_or_default())
    }

    /// The same for a stream, with the errors of the management API.
    pub(crate) async fn run(
        &self,
        name: &'static str,
        parameters: Value,
    ) -> Result<Value, CommandError> {
        self.execute(name, &parameters.to_string()).await.map_err(command_error)
    }
}

pub(crate) fn command_error(error: Error) -> CommandError {
    let error = error.for_kinesis();
    let is_temporary = !error.is_of_sender() || error.code == Code::PROVISIONED_THROUGHPUT_EXCEEDED;
    let why = error.explanation().to_owned();
    match error.code.row().shape {
        "ResourceNotFoundException" => CommandError::NotFound(why),
        shape if shape.starts_with("AccessDenied") => CommandError::Refused(why),
        _ if is_temporary => CommandError::Unavailable(why),
        _ => CommandError::Invalid(why),
    }
}

/// A text member of a response.
pub(crate) fn member(response: &Value, name: &str) -> Option<String> {
    response[name].as_str().map(str::to_owned)
}

pub(crate) fn tags_to_set(tags: &TagChanges) -> Object {
    tags.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?.into()))).collect()
}

pub(crate) fn tags_to_remove(tags: &TagChanges) -> Vec<&String> {
    tags.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key).collect()
}

pub(crate) fn to_base64(data: String, encoding: RecordEncoding) -> String {
    let RecordEncoding::String = encoding else { return data };
    let mut encoded = Vec::new();
    blob::encode(&mut encoded, data.as_bytes());
    String::from_utf8_lossy(&encoded).into_owned()
}
