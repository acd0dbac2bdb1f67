//! Why a request of the API is refused.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::{BytesRejection, JsonRejection};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use isthmus_api::common::ErrorResponse;
use isthmus_api::queries::QueryConflictResponse;
use isthmus_definitions::Error as DefinitionsError;
use isthmus_model::CommandError;
use isthmus_queries::Error as QueryError;
use serde::Serialize;

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The request has no login, or a wrong one.
    #[error("Login failed")]
    Unauthorized,
    /// The user may not do this.
    #[error("{0}")]
    Forbidden(String),
    /// It does not exist.
    #[error("Not Found")]
    NotFound,
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// Something must be changed before.
    #[error("{0}")]
    Precondition(String),
    /// The system reported an error.
    #[error("{0}")]
    Failed(String),
    /// A server that the broker depends on does not answer.
    #[error("{0}")]
    Upstream(String),
    /// The broker has not started yet, or is stopping.
    #[error("the broker is starting or stopping, or its cluster has no leader; try again")]
    Unavailable,
    /// The node is short of something, and publishers must wait.
    #[error("publishers are blocked because the node is low on {0}; try again later")]
    HeldBack(String),
    /// The virtual host takes no more messages.
    #[error("{}", isthmus_model::QUOTA_REACHED)]
    QuotaReached,
    /// A publish exceeds a rate limit.
    #[error(
        "user '{user}' has exceeded a publish rate limit in vhost '{vhost}'; retry after the time \
         in Retry-After, or see the limits with `isthmus limits list`"
    )]
    RateLimited {
        /// Who has published.
        user: String,
        /// Where.
        vhost: String,
        /// How long the client must wait.
        wait: Duration,
    },
    /// Too many logins are waiting.
    #[error("too many logins are waiting to be verified; try again in a moment")]
    Crowded,
    /// Too many logins have failed; the client must wait this long.
    #[error("too many failed logins; try again in {} s", .0.as_secs() + 1)]
    TooManyFailures(Duration),
    /// A request about SQL queries has failed for a reason of their own.
    #[error("{0}")]
    Query(QueryError),
    /// The broker refuses.
    #[error("{0}")]
    Broker(#[from] CommandError),
}

impl From<DefinitionsError> for ApiError {
    fn from(error: DefinitionsError) -> ApiError {
        match error {
            DefinitionsError::Invalid(why) => ApiError::Invalid(why),
            DefinitionsError::Failed(why) => ApiError::Failed(why),
            DefinitionsError::Unavailable => ApiError::Unavailable,
            DefinitionsError::Broker(error) => ApiError::Broker(error),
        }
    }
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> ApiError {
        match error {
            QueryError::Broker(error) => ApiError::Broker(error),
            other => ApiError::Query(other),
        }
    }
}

impl From<JsonRejection> for ApiError {
    fn from(rejection: JsonRejection) -> ApiError {
        ApiError::Invalid(rejection.body_text())
    }
}

impl From<BytesRejection> for ApiError {
    fn from(rejection: BytesRejection) -> ApiError {
        ApiError::Invalid(rejection.body_text())
    }
}

/// An error with its position in an SQL statement.
#[derive(Serialize)]
struct SqlErrorResponse {
    #[serde(flatten)]
    body: ErrorResponse,
    line: Option<u64>,
    column: Option<u64>,
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let reason = self.to_string();
        let (status, error) = match &self {
            ApiError::Unauthorized => (StatusCode::UNAUTHORIZED, "not_authorized"),
            ApiError::Forbidden(_) | ApiError::Broker(CommandError::Refused(_)) => {
                (StatusCode::FORBIDDEN, "not_authorized")
            }
            ApiError::NotFound | ApiError::Broker(CommandError::NotFound(_)) => {
                (StatusCode::NOT_FOUND, "Object Not Found")
            }
            ApiError::Precondition(_) => (StatusCode::PRECONDITION_FAILED, "precondition_failed"),
            ApiError::Query(QueryError::Conflict(_)) => (StatusCode::CONFLICT, "conflict"),
            ApiError::Query(QueryError::Void) => (StatusCode::GONE, "gone"),
            ApiError::QuotaReached => (StatusCode::INSUFFICIENT_STORAGE, "insufficient_storage"),
            ApiError::TooManyFailures(_)
            | ApiError::RateLimited { .. }
            | ApiError::Query(QueryError::Busy(_)) => {
                (StatusCode::TOO_MANY_REQUESTS, "too_many_requests")
            }
            ApiError::Failed(_) => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
            ApiError::Upstream(_) => (StatusCode::BAD_GATEWAY, "bad_gateway"),
            ApiError::Unavailable
            | ApiError::HeldBack(_)
            | ApiError::Crowded
            | ApiError::Broker(CommandError::NotLeader | CommandError::Unavailable(_)) => {
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
            }
            ApiError::Invalid(_) | ApiError::Query(_) | ApiError::Broker(_) => {
                (StatusCode::BAD_REQUEST, "bad_request")
            }
        };
        let body = ErrorResponse { error: error.to_owned(), reason };
        let mut response = match &self {
            ApiError::Query(QueryError::Sql(problem)) => {
                let body = SqlErrorResponse { body, line: problem.line, column: problem.column };
                (status, Json(body)).into_response()
            }
            ApiError::Query(QueryError::Conflict(losses)) => {
                (status, Json(QueryConflictResponse { body, losses: losses.clone() }))
                    .into_response()
            }
            _ => (status, Json(body)).into_response(),
        };
        if status == StatusCode::UNAUTHORIZED {
            // Checks made for RabbitMQ log in to this realm only.
            let challenge = HeaderValue::from_static("Basic realm=\"RabbitMQ Management\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        let retry_after = match self {
            ApiError::Crowded | ApiError::Broker(CommandError::Unavailable(_)) => Some(1),
            ApiError::TooManyFailures(wait) => Some(wait.as_secs() + 1),
            ApiError::RateLimited { wait, .. } => Some(wait.as_secs_f64().ceil() as u64),
            _ => None,
        };
        if let Some(seconds) = retry_after {
            response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
        }
        response
    }
}

/// The answer for unknown paths.
pub(super) async fn not_found() -> ApiError {
    ApiError::NotFound
}
