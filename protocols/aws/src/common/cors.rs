//! Cross-origin resource sharing, for the pages of the origins in `aws.cors_origins`.

use bytes::Bytes;

use crate::common::shared::Options;
use crate::common::transport::{Head, Response};

/// SDKs read error codes, request ids and the clock skew from these.
const EXPOSED: &str =
    "date, x-amz-retry-after, x-amzn-errortype, x-amzn-query-error, x-amzn-requestid";

/// How long a browser may cache a preflight, in seconds. Each request is checked anyway.
const MAX_AGE: &str = "7200";

/// The configured origin that a request comes from.
#[derive(Clone, Copy)]
pub(crate) struct AllowedOrigin<'o>(&'o str);

impl<'o> AllowedOrigin<'o> {
    #[inline]
    pub(crate) fn of(options: &'o Options, head: &Head<'_>) -> Option<AllowedOrigin<'o>> {
        let mut origins = options.cors_origins.iter().map(String::as_str);
        origins.find(|origin| head.headers.text("origin") == Some(*origin)).map(AllowedOrigin)
    }

    /// Lets the page read a response.
    pub(crate) fn share(self, response: &mut Response) {
        response.extra_headers.extend([
            ("access-control-allow-origin", self.0.to_owned()),
            ("access-control-expose-headers", EXPOSED.to_owned()),
            ("vary", "origin".to_owned()),
        ]);
    }

    /// The response to a preflight request.
    pub(crate) fn preflight(self) -> Response {
        let mut response = Response::new(200, "text/plain", Bytes::new());
        self.share(&mut response);
        response.extra_headers.extend([
            ("access-control-allow-methods", "GET, POST".to_owned()),
            // The wildcard does not cover `authorization`.
            ("access-control-allow-headers", "authorization, *".to_owned()),
            ("access-control-max-age", MAX_AGE.to_owned()),
        ]);
        response
    }
}
