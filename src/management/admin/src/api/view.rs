//! What exists in the broker at one moment.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_api::common::Object;
use isthmus_broker::{Effective, Policies, Settings, Topology};
use isthmus_definitions::effective_definition;
use isthmus_model::Calendar;

use super::{Api, ApiError};
use crate::erased;

/// Exchanges, queues, bindings and policies of one moment. The broker's core shares them in next to
/// no time, however many there are; readers use their own threads.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) topology: Topology,
    pub(crate) policies: Policies,
    pub(crate) settings: Settings,
}

impl Api {
    /// Converts log times to timestamps.
    pub(crate) async fn calendar(&self) -> Result<Arc<Calendar>, ApiError> {
        self.inspect(|leader| Arc::clone(leader.dispatcher().calendar())).await
    }

    /// What exists now.
    pub(crate) async fn view(&self) -> Result<View, ApiError> {
        self.inspect(|leader| View {
            topology: leader.dispatcher().topology().clone(),
            policies: leader.dispatcher().policies().clone(),
            settings: leader.ledger().settings().clone(),
        })
        .await
    }
}

/// Runs what may take milliseconds where it holds up no other request. Long loops in it count
/// their steps ([`crate::pace`]).
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, Result<T, ApiError>> {
    or_unavailable(erased::spawn_blocking(work))
}

pub(super) fn or_unavailable<T: 'static>(
    output: BoxFuture<'_, Option<T>>,
) -> BoxFuture<'_, Result<T, ApiError>> {
    Box::pin(async { output.await.ok_or(ApiError::Unavailable) })
}

impl View {
    pub(crate) fn definition(&self, vhost: &str, policies: &Effective) -> Object {
        effective_definition(&self.settings, vhost, policies)
    }
}
