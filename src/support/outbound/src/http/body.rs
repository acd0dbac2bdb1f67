//! Response bodies.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::transport::Counted;
use super::{Origin, within};
use crate::{Error, Pending};

/// A response body that is still to be read. Dropping it before its end closes the connection.
#[derive(Debug)]
pub struct Body {
    incoming: Incoming,
    origin: Origin,
    bytes_max: usize,
    _request: Counted,
}

impl Body {
    pub(super) fn new(
        incoming: Incoming,
        origin: Origin,
        bytes_max: usize,
        request: Counted,
    ) -> Body {
        Body { incoming, origin, bytes_max, _request: request }
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// If the connection breaks, or the body exceeds the client's limit.
    #[inline(never)]
    pub fn read_all(mut self) -> Pending<'static, Bytes> {
        Box::pin(async move {
            let (body, max) = (self.read_past_limit().await?, self.bytes_max);
            if body.len() > max {
                return Err(Error::Broken(format!("the response is longer than {max} bytes")));
            }
            Ok(body)
        })
    }

    /// Reads the body up to the client's limit, however long that takes.
    ///
    /// # Errors
    /// If the connection breaks, or nothing arrives for `pause`.
    #[inline(never)]
    pub fn read_unless_stalled(mut self, pause: Duration) -> Pending<'static, Bytes> {
        Box::pin(async move {
            let mut body = Vec::new();
            while body.len() <= self.bytes_max
                && let Some(chunk) = within(pause, self.chunk()).await?
            {
                body.extend_from_slice(&chunk);
            }
            body.truncate(self.bytes_max);
            Ok(body.into())
        })
    }

    /// Reads the body up to the client's limit.
    pub(super) async fn read_truncated(&mut self) -> Result<Bytes, Error> {
        let mut body = self.read_past_limit().await?;
        body.truncate(self.bytes_max);
        Ok(body)
    }

    /// Reads to the end, or until the limit is exceeded.
    async fn read_past_limit(&mut self) -> Result<Bytes, Error> {
        let mut body = Vec::new();
        while body.len() <= self.bytes_max
            && let Some(chunk) = self.chunk().await?
        {
            body.extend_from_slice(&chunk);
        }
        Ok(body.into())
    }

    /// The next bytes, possibly none; `None` at the end.
    pub(super) async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let frame = self.incoming.frame().await.transpose();
        let frame = frame.map_err(|error| self.origin.broken(&error))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }
}
