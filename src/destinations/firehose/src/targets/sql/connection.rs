//! A connection by PostgreSQL's protocol, through the guard and the broker's TLS.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use isthmus_outbound::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, join, split};
use tokio::time::timeout;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, Error, NoTls};

use super::Database;
use super::budget::{Budget, Limited};
use crate::Sinks;
use crate::retries::{Problem, quote};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// For one statement, not counting the transfer of its data.
const WORK_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// PostgreSQL's silence is reported after this time. Redshift's `COPY` often takes longer.
const REPORT_AFTER: Duration = Duration::from_secs(60);

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// Does the I/O of a [`Client`]. Dropping it closes the connection, which ends its transaction.
pub(super) struct Driver {
    connection: Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>,
    pub(super) budget: Arc<Budget>,
}

impl Database {
    pub(super) async fn connect(&self, sinks: &Sinks) -> Result<(Client, Driver), Problem> {
        let mut config = Config::new();
        config.user(&self.user).password(&self.password).dbname(&self.name);
        config.application_name("isthmus").ssl_mode(SslMode::Disable);
        let budget = Arc::new(Budget::new());
        let connecting = async {
            let (reader, writer) = split(self.open(sinks).await?);
            let stream = join(Limited(reader, Arc::clone(&budget)), writer);
            config.connect_raw(stream, NoTls).await.map_err(|error| self.describe(&error))
        };
        let connected = timeout(CONNECT_TIMEOUT, connecting).await;
        let connected =
            connected.unwrap_or_else(|_| Err(format!("no response from {}", self.url.origin())));
        let code = if self.is_redshift() {
            "Redshift.ConnectionFailed"
        } else {
            "PostgreSQL.ConnectionFailed"
        };
        let (client, connection) = connected.map_err(|why| Problem::new(code, why))?;
        Ok((client, Driver { connection: Box::pin(connection), budget }))
    }

    async fn open(&self, sinks: &Sinks) -> Result<Stream, String> {
        let (connector, host, port) = (sinks.connector(&self.url), &self.url.host, self.url.port);
        let mut stream = connector.connect(host, port, false).await.map_err(|it| it.to_string())?;
        if !self.url.has_tls {
            return Ok(stream);
        }
        let broken = |error| format!("the connection to {} broke: {error}", self.url.origin());
        stream.write_all(&SSL_REQUEST).await.map_err(broken)?;
        stream.flush().await.map_err(broken)?;
        if stream.read_u8().await.map_err(broken)? != b'S' {
            let origin = self.url.origin();
            return Err(format!(
                "{origin} has no TLS; enable it, or add ?sslmode=disable to the URL"
            ));
        }
        connector.start_tls(stream, host, port).await.map_err(|error| error.to_string())
    }

    pub(super) fn describe(&self, error: &Error) -> String {
        let text = match (error.as_db_error(), std::error::Error::source(error)) {
            (Some(error), _) => format!("{} (SQLSTATE {})", error.message(), error.code().code()),
            (None, Some(cause)) => format!("{error}: {cause}"),
            (None, None) => error.to_string(),
        };
        format!("{}{}", self.url.origin(), quote(&text, &self.password))
    }

    /// Runs `work`, which uses the client of `driver`.
    pub(super) async fn run<T>(
        &self,
        driver: Driver,
        on_failure: &(dyn Fn(&str) + Sync),
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Problem> {
        let Driver { connection, budget } = driver;
        let stalled = async {
            budget.stalled(REPORT_AFTER).await;
            if !self.is_redshift() {
                let origin = self.url.origin();
                on_failure(&format!(
                    "no response from {origin} for {REPORT_AFTER:?}; check for locks on the table, \
                     and for a proxy that does not support COPY, such as Pgpool-II"
                ));
            }
            budget.stalled(WORK_TIMEOUT).await;
        };
        let code = if self.is_redshift() { "Redshift.CopyFailed" } else { "PostgreSQL.CopyFailed" };
        let mut work = std::pin::pin!(work);
        let result = tokio::select! {
            biased;
            result = &mut work => result,
            ended = connection => match (work.await, ended) {
                // The client only knows that the connection is closed, and not why.
                (Err(error), Err(cause)) if error.is_closed() => Err(cause),
                (result, _) => result,
            },
            () = stalled => {
                return Err(Problem::new(code, format!("COPY did not end within {WORK_TIMEOUT:?}")));
            }
        };
        result.map_err(|error| Problem::new(code, self.describe(&error)))
    }
}
