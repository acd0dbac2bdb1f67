//! The HTTP client for command-line tools, which have no runtime.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use hyper::{Request, Response};
use tokio::runtime::{Builder, Runtime};

use super::{Body, HttpClient, add_default_headers, within};
use crate::{Connector, Error};

/// An [`HttpClient`] with its own runtime. It adds the [default headers](add_default_headers) to
/// each request. It must not be used or dropped in async code.
#[derive(Debug)]
pub struct BlockingClient {
    client: HttpClient,
    runtime: Arc<Runtime>,
}

impl BlockingClient {
    /// As [`HttpClient::new`].
    ///
    /// # Errors
    /// If the runtime cannot be started.
    pub fn new(connector: Connector, response_bytes_max: usize) -> Result<BlockingClient, Error> {
        // The worker notices when a server closes an idle connection between two calls.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime
            .map_err(|error| Error::Connect(format!("cannot start the HTTP client: {error}")))?;
        let client = HttpClient::new(connector, response_bytes_max);
        Ok(BlockingClient { client, runtime: Arc::new(runtime) })
    }

    /// Sends `request` and reads the whole response.
    ///
    /// # Errors
    /// If there is no complete response in time, or its body is too long.
    pub fn send(
        &self,
        mut request: Request<Bytes>,
        timeout: Option<Duration>,
    ) -> Result<Response<Bytes>, Error> {
        add_default_headers(&mut request);
        self.runtime.block_on(within(timeout.unwrap_or(Duration::MAX), async {
            let (head, body) = self.client.open(request).await?.into_parts();
            Ok(Response::from_parts(head, body.read_all().await?))
        }))
    }

    /// Sends `request`, and leaves the response body to the caller, without limits.
    ///
    /// # Errors
    /// If there is no response.
    pub fn open(&self, mut request: Request<Bytes>) -> Result<Response<BlockingBody>, Error> {
        add_default_headers(&mut request);
        let response = self.runtime.block_on(self.client.open(request))?;
        let runtime = Arc::clone(&self.runtime);
        Ok(response.map(|body| BlockingBody { body, chunk: Bytes::new(), runtime }))
    }
}

/// A response body that is read as it arrives.
#[derive(Debug)]
pub struct BlockingBody {
    body: Body,
    /// Received, and not read yet.
    chunk: Bytes,
    runtime: Arc<Runtime>,
}

impl Read for BlockingBody {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.runtime.block_on(self.body.chunk()).map_err(io::Error::other)? {
                Some(chunk) => self.chunk = chunk,
                None => return Ok(0),
            }
        }
        (&mut self.chunk).reader().read(buffer)
    }
}
