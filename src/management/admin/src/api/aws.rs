//! What the handlers of the AWS services share.

use std::sync::Arc;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::{Extension, Json};
use isthmus_api::aws::{AwsCaller, AwsStreams, SnsCaller, Sqs, Topics};
use isthmus_api::sns::CreatedArn;
use isthmus_broker::Peer;
use isthmus_definitions::AwsDefinitions;

use super::caller::Caller;
use super::signature::Either;
use super::{Api, ApiError, ApiState, request};

/// A request about the queue or stream with a virtual host and a name.
pub(crate) type Target = (ApiState, Caller, Extension<Peer>, Path<(String, String)>);

impl Api {
    /// Connects the AWS services. Only the first call has an effect.
    pub fn set_aws(
        &self,
        services: Arc<impl Sqs + Topics + AwsStreams + 'static>,
        definitions: Arc<dyn AwsDefinitions>,
    ) {
        self.mirror.topics.set(services.clone()).ok();
        self.mirror.streams.set(services.clone()).ok();
        self.sqs.set(services.clone()).ok();
        self.topics.set(services.clone()).ok();
        self.aws_streams.set(services).ok();
        self.aws_definitions.set(definitions).ok();
    }

    pub(crate) fn sqs(&self) -> Result<&dyn Sqs, ApiError> {
        self.sqs.get().map(|sqs| &**sqs).ok_or(ApiError::Unavailable)
    }

    pub(crate) fn sns(&self) -> Result<&dyn Topics, ApiError> {
        self.topics.get().map(|sns| &**sns).ok_or(ApiError::Unavailable)
    }

    pub(crate) fn aws_streams(&self) -> Result<Arc<dyn AwsStreams>, ApiError> {
        self.aws_streams.get().cloned().ok_or(ApiError::Unavailable)
    }
}

impl Caller {
    /// Opens a session in `vhost`.
    pub(crate) async fn for_aws(
        &self,
        api: &Api,
        peer: Peer,
        vhost: &str,
    ) -> Result<AwsCaller, ApiError> {
        let client = self.client(api, vhost).await?;
        Ok(AwsCaller { user: Arc::clone(&self.user), peer, vhost: vhost.into(), client })
    }

    /// Checks that the caller sees `vhost`. SNS checks everything else.
    pub(crate) async fn for_sns(&self, api: &Api, vhost: &str) -> Result<SnsCaller, ApiError> {
        self.must_see(api, vhost).await?;
        Ok(SnsCaller {
            user: Arc::clone(&self.user),
            author: request::author(),
            vhost: vhost.to_owned(),
        })
    }
}

pub(crate) type CreatedOrUpdated = Either<(StatusCode, Json<CreatedArn>), StatusCode>;

pub(crate) fn created_or_updated(created: Option<CreatedArn>) -> CreatedOrUpdated {
    match created {
        Some(arn) => Either::Left((StatusCode::CREATED, Json(arn))),
        None => Either::Right(StatusCode::NO_CONTENT),
    }
}
