//! A read-only Jolokia agent with the MBeans of ActiveMQ and Artemis, for KEDA and monitoring scripts.
//!
//! Callers log in as for the rest of the API, and see the virtual hosts that they see there.

mod attributes;
mod beans;
mod operations;
mod web_console;

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::http::{Method, Uri};
use axum::routing::{any, get};
use axum::{Json, Router};
use isthmus_contract::jms::percent_decoded;
use isthmus_model::now_ms;
use serde_json::{Map, Value, json};

use self::beans::Registry;
use self::operations::Options;
use super::caller::Caller;
use super::{Api, ApiError, ApiState};
use crate::jolokia_syntax::request_of_path;

/// Where ActiveMQ and Artemis have their agents.
const AGENTS: [&str; 2] = ["/api/jolokia", "/console/jolokia"];

/// The most requests in one POST.
const BULK_MAX: usize = 1000;

impl Api {
    /// Sets the virtual host that broker names stand for unless they name another. Only the first
    /// call has an effect.
    pub fn set_jms_vhost(&self, vhost: &str) {
        self.jms_vhost.set(vhost.into()).ok();
    }

    fn jms_vhost(&self) -> Arc<str> {
        self.jms_vhost.get().cloned().unwrap_or_else(|| "/".into())
    }
}

pub(super) fn router() -> Router<Arc<Api>> {
    let paths =
        AGENTS.into_iter().flat_map(|agent| [agent.to_owned(), format!("{agent}/{{*path}}")]);
    paths
        .fold(Router::new(), |router, path| router.route(&path, get(serve).post(serve)))
        .route("/admin/xml/queues.jsp", get(web_console::queues))
        .route("/admin/xml/topics.jsp", get(web_console::topics))
        .route("/api/message", any(web_console::no_messages))
        .route("/api/message/{*destination}", any(web_console::no_messages))
}

/// Why one request has failed. Jolokia reports that in the body, with the HTTP status 200.
enum Failure {
    /// Jolokia's status, the class of its exception, and the message.
    Jmx(u16, &'static str, String),
    /// The whole HTTP request fails.
    Api(ApiError),
}

impl Failure {
    fn invalid(why: impl Into<String>) -> Failure {
        Failure::Jmx(400, "java.lang.IllegalArgumentException", why.into())
    }

    fn forbidden(why: impl Into<String>) -> Failure {
        Failure::Jmx(403, "java.lang.SecurityException", why.into())
    }
}

impl<E: Into<ApiError>> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure::Api(error.into())
    }
}

fn answer(request: Value, result: Result<Value, Failure>) -> Result<Value, ApiError> {
    let mut answer = match result {
        Ok(_) => json!({ "status": 200, "timestamp": now_ms() / 1000 }),
        Err(Failure::Jmx(status, class, ref why)) => {
            json!({ "status": status, "error_type": class, "error": format!("{class} : {why}") })
        }
        Err(Failure::Api(error)) => return Err(error),
    };
    answer["request"] = request;
    if let Ok(value) = result {
        answer["value"] = value;
    }
    Ok(answer)
}

async fn serve(
    State(api): ApiState,
    caller: Caller,
    (method, uri): (Method, Uri),
    Query(query): Query<Map<String, Value>>,
    body: Bytes,
) -> Result<Json<Value>, ApiError> {
    let asked = if method == Method::POST {
        serde_json::from_slice(&body).map_err(|error| format!("invalid JSON request: {error}"))
    } else {
        let path = AGENTS.into_iter().find_map(|agent| uri.path().strip_prefix(agent));
        let path = percent_decoded(path.unwrap_or_default());
        Ok(request_of_path(query.get("p").and_then(Value::as_str).unwrap_or(&path)))
    };
    let (requests, is_bulk) = match asked {
        Ok(Value::Array(all)) if all.len() > BULK_MAX => {
            let why = format!("a bulk request may have at most {BULK_MAX} requests");
            return answer(Value::Null, Err(Failure::invalid(why))).map(Json);
        }
        Ok(Value::Array(all)) => (all, true),
        Ok(one) => (vec![one], false),
        Err(why) => return answer(Value::Null, Err(Failure::invalid(why))).map(Json),
    };
    let (mut registry, mut answers) = (Registry::new(api, caller), Vec::new());
    for request in requests {
        let options = Options::new(&query, &request);
        let result = operations::execute(&mut registry, &request, options).await;
        answers.push(answer(request, result)?);
    }
    Ok(Json(if is_bulk { answers.into() } else { answers.pop().unwrap_or_default() }))
}
