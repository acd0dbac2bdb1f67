//! The schemas of a route, derived from the signature of its handler.

use std::marker::PhantomData;
use std::sync::Arc;

use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use isthmus_api::common::Page;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::Api;
use super::body::{Body, NoBody, WithSchema};

/// Creates the schema of a body; `None` if there is no body.
pub(crate) type Describe = fn(&mut SchemaGenerator) -> Option<Schema>;

/// The bodies of a route.
pub(crate) struct Signature {
    pub(crate) request: Describe,
    pub(crate) response: Describe,
}

/// A response whose body is JSON of the type `T`, but is streamed or already encoded.
pub(crate) struct Encoded<T>(Response, PhantomData<fn() -> T>);

impl<T> Encoded<T> {
    pub(crate) fn new(response: impl IntoResponse) -> Self {
        Encoded(response.into_response(), PhantomData)
    }
}

impl<T> IntoResponse for Encoded<T> {
    fn into_response(self) -> Response {
        self.0
    }
}

/// Rows of the type `T`: all of them, or one page.
pub(crate) type List<T> = Encoded<Rows<T>>;

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
#[expect(dead_code, reason = "lists are encoded row by row")]
pub(crate) enum Rows<T> {
    All(Vec<T>),
    Page(Page<T>),
}

/// One of two responses.
pub(crate) enum Either<A, B> {
    Left(A),
    Right(B),
}

impl<A: IntoResponse, B: IntoResponse> IntoResponse for Either<A, B> {
    fn into_response(self) -> Response {
        match self {
            Either::Left(response) => response.into_response(),
            Either::Right(response) => response.into_response(),
        }
    }
}

/// What a handler may return. A plain [`Response`] is not allowed, because it has no schema.
pub(crate) trait Output {
    const SCHEMA: Describe;
}

impl Output for StatusCode {
    const SCHEMA: Describe = |_| None;
}

impl<T: JsonSchema> Output for Json<T> {
    const SCHEMA: Describe = |generator| Some(generator.subschema_for::<T>());
}

impl<T: JsonSchema> Output for Encoded<T> {
    const SCHEMA: Describe = Json::<T>::SCHEMA;
}

impl<T: Output, E> Output for Result<T, E> {
    const SCHEMA: Describe = T::SCHEMA;
}

/// With a status or headers.
impl<Head, T: Output> Output for (Head, T) {
    const SCHEMA: Describe = T::SCHEMA;
}

impl<A: Output, B: Output> Output for Either<A, B> {
    const SCHEMA: Describe = |generator| match (A::SCHEMA(generator), B::SCHEMA(generator)) {
        (Some(left), Some(right)) => Some(json_schema!({ "anyOf": [left, right] })),
        (left, right) => left.or(right),
    };
}

/// The last argument of a handler, which is the only one that can read the body.
pub(crate) trait Input<const READS_BODY: bool> {
    const SCHEMA: Describe;
}

impl<T: FromRequestParts<Arc<Api>>> Input<false> for T {
    const SCHEMA: Describe = |_| None;
}

impl<T: JsonSchema> Input<true> for Body<T> {
    const SCHEMA: Describe = Json::<T>::SCHEMA;
}

impl<E, T: JsonSchema> Input<true> for WithSchema<E, T> {
    const SCHEMA: Describe = Json::<T>::SCHEMA;
}

impl Input<true> for NoBody {
    const SCHEMA: Describe = |_| None;
}

/// A handler with the arguments `Args`.
pub(crate) trait Described<Args, const READS_BODY: bool> {
    fn signature(&self) -> Signature;
}

impl<F: Fn() -> R, R: Future<Output: Output>> Described<(), false> for F {
    fn signature(&self) -> Signature {
        Signature { request: |_| None, response: <R::Output as Output>::SCHEMA }
    }
}

macro_rules! described {
    ($(($($argument:ident)*))*) => {$(
        impl<F, R, $($argument,)* Last, const B: bool> Described<($($argument,)* Last,), B> for F
        where
            F: Fn($($argument,)* Last) -> R,
            R: Future<Output: Output>,
            Last: Input<B>,
        {
            fn signature(&self) -> Signature {
                Signature { request: Last::SCHEMA, response: <R::Output as Output>::SCHEMA }
            }
        }
    )*};
}

described!(() (A1) (A1 A2) (A1 A2 A3) (A1 A2 A3 A4) (A1 A2 A3 A4 A5) (A1 A2 A3 A4 A5 A6));
