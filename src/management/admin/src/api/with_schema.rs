//! Request bodies that the handler parses itself.

use std::marker::PhantomData;

use axum::Json;
use axum::extract::{FromRequest, Request};
use schemars::JsonSchema;

use super::signature::{Describe, Input, Output};

/// A body that is read by the extractor `E`, and documented with the schema of `T`.
pub(super) struct WithSchema<E, T>(pub(super) E, pub(super) PhantomData<fn() -> T>);

impl<E: FromRequest<S>, T, S: Send + Sync> FromRequest<S> for WithSchema<E, T> {
    type Rejection = E::Rejection;

    async fn from_request(request: Request, state: &S) -> Result<Self, E::Rejection> {
        Ok(WithSchema(E::from_request(request, state).await?, PhantomData))
    }
}

impl<E, T: JsonSchema> Input<true> for WithSchema<E, T> {
    const SCHEMA: Describe = <Json<T> as Output>::SCHEMA;
}
