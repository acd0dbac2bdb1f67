#![allow(dead_code)]
use super::pages::*;
use super::{Api, ApiError};
use axum::response::{IntoResponse, Response};
impl Part {
    pub(super) fn old_of<R: Row>(&self, rows: &[R]) -> Result<Response, ApiError> {
        self.of(rows).map(IntoResponse::into_response)
    }
    pub(super) fn old_answer<R: Row>(&self, c: &Chosen, rows: impl Iterator<Item = R>) -> Response {
        self.answer(c, rows).into_response()
    }
    pub(super) async fn old_of_completed<R: Completed>(
        self,
        api: &Api,
        rows: Vec<R>,
    ) -> Result<Response, ApiError> {
        self.of_completed(api, rows).await.map(IntoResponse::into_response)
    }
    pub(super) async fn old_answer_completed<R: Completed>(
        self,
        api: &Api,
        c: Chosen,
        rows: Vec<R>,
        b: bool,
    ) -> Result<Response, ApiError> {
        self.answer_completed(api, c, rows, b).await.map(IntoResponse::into_response)
    }
}
