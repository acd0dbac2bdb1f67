//! What Kinesis and Firehose share for the management API. Its requests become operations of the same
//! user, so validation, permissions and IAM policies are those that an SDK meets.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::{Client, Peer, User};
use isthmus_model::{CommandError, NOT_YET};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::call::Call;
use crate::connection::{Caller, Connection};
use crate::endpoint::Shared;
use crate::error::{Code, Error};
use crate::protocol::{Protocol, read_json};
use crate::service::{Service, invalid_action};
use crate::transport::Headers;
use crate::value::Fields;
use crate::{Endpoint, blob, firehose, kinesis};

/// The region in the ARNs that operators see. Requests may name any other.
pub(crate) const REGION: &str = "us-east-1";

/// A request of the management API about one data stream or delivery stream.
pub struct StreamRequest {
    /// Who asks.
    pub user: Arc<dyn User>,
    /// From where.
    pub peer: Peer,
    /// The user's session in the stream's virtual host.
    pub client: Client,
    /// That virtual host.
    pub vhost: Arc<str>,
    /// The stream's name.
    pub name: Arc<str>,
    /// `{OPERATION: BODY}`
    pub operation: Value,
}

/// A stream, and the caller's way to it.
pub(crate) struct Managed {
    service: &'static Service,
    connection: Connection,
    caller: Arc<Caller>,
    pub(crate) client: Client,
    pub(crate) vhost: Arc<str>,
    pub(crate) account: String,
    pub(crate) name: Arc<str>,
}

impl Managed {
    fn open<Operation: DeserializeOwned>(
        shared: &Arc<Shared>,
        service: &'static Service,
        request: StreamRequest,
    ) -> Result<(Managed, Operation), CommandError> {
        let StreamRequest { user, peer, client, vhost, name, operation } = request;
        let operation = serde_json::from_value(operation)
            .map_err(|error| CommandError::Invalid(error.to_string()))?;
        let (account, home) = (shared.accounts.of(&vhost).into_owned(), Arc::clone(&vhost));
        let (connection, caller) =
            Connection::of_management(Arc::clone(shared), user, peer, home, client.clone());
        Ok((Managed { service, connection, caller, client, vhost, account, name }, operation))
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.connection.shared
    }

    /// Runs an operation of the service's table.
    pub(crate) async fn run(
        &self,
        name: &'static str,
        parameters: Value,
    ) -> Result<Value, CommandError> {
        let running = async {
            let operation = self.service.operation(name).ok_or_else(|| invalid_action(name))?;
            let (headers, body) = (Headers::default(), parameters.to_string());
            let call = Call {
                connection: &self.connection,
                caller: &self.caller,
                region: REGION,
                method: "POST",
                // The path selects the account.
                path: &self.account,
                headers: &headers,
                protocol: Protocol::Json11,
                service: self.service,
                operation: name,
                events: None,
            };
            let parameters = read_json(&body)?;
            let fields = Fields::of(&parameters, Protocol::Json11);
            let answer = (operation.execute)(&call, fields).await?.finish("");
            Ok(serde_json::from_slice(&answer).unwrap_or_default())
        };
        running.await.map_err(command_error)
    }
}

fn command_error(error: Error) -> CommandError {
    let error = error.for_kinesis();
    let is_temporary = !error.is_of_sender() || error.code == Code::PROVISIONED_THROUGHPUT_EXCEEDED;
    let why = error.message.into_owned();
    match error.code.row().shape {
        "ResourceNotFoundException" => CommandError::NotFound(why),
        shape if shape.starts_with("AccessDenied") => CommandError::Refused(why),
        _ if is_temporary && !why.ends_with(NOT_YET) => CommandError::Unavailable(why),
        _ => CommandError::Invalid(why),
    }
}

/// Tags to set; null removes one.
#[derive(Default, Deserialize)]
pub(crate) struct TagChanges(BTreeMap<String, Option<String>>);

impl TagChanges {
    pub(crate) fn set(&self) -> Map<String, Value> {
        self.0
            .iter()
            .filter_map(|(key, value)| Some((key.clone(), value.clone()?.into())))
            .collect()
    }

    pub(crate) fn removed(&self) -> Vec<&String> {
        self.0.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key).collect()
    }
}

/// How the data of a record is given.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DataEncoding {
    #[default]
    String,
    Base64,
}

impl DataEncoding {
    pub(crate) fn to_base64(self, data: String) -> String {
        let DataEncoding::String = self else { return data };
        let mut encoded = Vec::new();
        blob::encode(&mut encoded, data.as_bytes());
        String::from_utf8_lossy(&encoded).into_owned()
    }
}

impl Endpoint {
    /// Executes a request of the management API about a data stream. The answer is null if there is
    /// nothing to return.
    #[inline(never)]
    pub fn manage_data_stream(
        &self,
        request: StreamRequest,
    ) -> BoxFuture<'_, Result<Value, CommandError>> {
        Box::pin(async {
            let (stream, operation) = Managed::open(&self.0, &kinesis::SERVICE, request)?;
            kinesis::management::execute(&stream, operation).await
        })
    }

    /// The same for a delivery stream.
    #[inline(never)]
    pub fn manage_delivery_stream(
        &self,
        request: StreamRequest,
    ) -> BoxFuture<'_, Result<Value, CommandError>> {
        Box::pin(async {
            let (stream, operation) = Managed::open(&self.0, &firehose::SERVICE, request)?;
            firehose::management::execute(&stream, operation).await
        })
    }

    /// The ARN, attributes and registered consumers of a data stream.
    pub fn describe_data_stream(&self, vhost: &str, name: &str) -> Map<String, Value> {
        kinesis::management::describe(&self.0, vhost, name)
    }
}
