//! One SMTP transaction. lettre's transport does not say which command failed, and that decides
//! whether a mail is retried.

use std::error::Error as _;
use std::io;

use isthmus_outbound::transfer_time;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{SmtpConnection, Tls};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, MailBodyParameter, MailParameter};
use lettre::{Address, Message};

use crate::{ATTEMPT_TIMEOUT, Failure, MAILS_MAX};

/// Enhanced status codes (RFC 3463) about relay access and the sender's address. Postfix reports
/// these only in reply to `RCPT TO`.
const ABOUT_SENDER: [&str; 3] = [" 5.7.", " 5.1.7 ", " 5.1.8 "];

/// How the relay is reached.
pub(crate) struct Smtp {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) hello_name: String,
    pub(crate) tls: Tls,
    pub(crate) login: Option<Credentials>,
}

impl Smtp {
    /// Sends a mail on a new connection. Blocks.
    pub(crate) fn send(&self, to: Address, message: &Message) -> Result<(), Failure> {
        let mut connection =
            self.connect().map_err(|error| failure("connection", &error, false))?;
        let result = transact(&mut connection, to, message);
        connection.abort();
        result
    }

    fn connect(&self) -> Result<SmtpConnection, Error> {
        let (address, name) = ((&*self.host, self.port), ClientId::Domain(self.hello_name.clone()));
        let implicit = if let Tls::Wrapper(tls) = &self.tls { Some(tls) } else { None };
        let mut connection =
            SmtpConnection::connect(address, Some(ATTEMPT_TIMEOUT), &name, implicit, None)?;
        if let Tls::Required(tls) = &self.tls {
            connection.starttls(tls, &name)?;
        }
        if let Some(login) = &self.login {
            connection.auth(DEFAULT_MECHANISMS, login)?;
        }
        Ok(connection)
    }
}

fn transact(
    connection: &mut SmtpConnection,
    to: Address,
    message: &Message,
) -> Result<(), Failure> {
    let (from, content) = (message.envelope().from().cloned(), message.formatted());
    let mut options = Vec::new();
    if from.iter().chain([&to]).any(|address| !address.to_string().is_ascii()) {
        options.push(MailParameter::SmtpUtfEight);
    }
    if !content.is_ascii() {
        options.push(MailParameter::Body(MailBodyParameter::EightBitMime));
    }
    connection
        .command(Mail::new(from, options))
        .map_err(|error| failure("sender", &error, false))?;
    connection.command(Rcpt::new(to, Vec::new())).map_err(|error| {
        let reply = error.to_string();
        failure("recipient", &error, !ABOUT_SENDER.iter().any(|code| reply.contains(code)))
    })?;
    // The mail may wait in buffers, and shares a slow link with the other mails.
    connection.set_timeout(Some(ATTEMPT_TIMEOUT + transfer_time(content.len() * MAILS_MAX))).ok();
    let sent = connection.command(Data).and_then(|_| connection.message(&content));
    connection.set_timeout(Some(ATTEMPT_TIMEOUT)).ok();
    sent.map(drop).map_err(|error| failure("message", &error, true))
}

/// Only a 55x reply about this mail or its recipient is final. The operator can fix the rest.
fn failure(what: &str, error: &Error, concerns_mail: bool) -> Failure {
    // A socket reports its timeout as "Resource temporarily unavailable".
    let cause = match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) if cause.kind() == io::ErrorKind::WouldBlock => "no response".to_owned(),
        _ => error.to_string(),
    };
    let why = format!("the mail relay did not accept the {what}: {cause}");
    let is_final = concerns_mail && error.status().is_some_and(|code| u16::from(code) >= 550);
    if is_final { Failure::Permanent(why) } else { Failure::Temporary(why) }
}
