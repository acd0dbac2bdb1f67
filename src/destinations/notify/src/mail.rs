//! Subscriptions by e-mail, through the one relay that the operator has configured.

use std::sync::Arc;

use hyper::Uri;
use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::{Address, Message};

use crate::smtp::Smtp;
use crate::{Envelope, Failure};

/// Whether `text` is one e-mail address.
pub fn is_mail_address(text: &str) -> bool {
    text.len() <= 254 && !text.contains(char::is_control) && text.parse::<Address>().is_ok()
}

/// The settings of a relay.
pub struct Relay<'r> {
    /// `smtps://HOST`, `smtp+starttls://HOST` or `smtp://HOST`, with or without a port.
    pub url: &'r str,
    /// The sender's address.
    pub from: &'r str,
    /// The name in `EHLO`. If it is empty, `host_name` is used if that is fully qualified, and else
    /// the sender's domain: many relays refuse any other name.
    pub hello_name: &'r str,
    /// This machine's name.
    pub host_name: &'r str,
    /// The user and the password.
    pub login: Option<(&'r str, &'r str)>,
    /// CAs that are trusted in addition to the system's, in PEM.
    pub authorities: Option<&'r [u8]>,
}

impl Relay<'_> {
    fn greeting(&self, from: &Mailbox) -> Result<String, String> {
        let is_qualified = self.host_name.contains('.') && !self.host_name.starts_with("localhost");
        match self.hello_name {
            "" if is_qualified => Ok(self.host_name.to_owned()),
            "" => Ok(from.email.domain().to_owned()),
            name if name.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(name.to_owned()),
            _ => Err("hello_name must be a host name, such as broker.example.com".to_owned()),
        }
    }
}

/// Sends mail.
pub struct Mailer {
    transport: Arc<Smtp>,
    from: Mailbox,
}

impl Mailer {
    /// It connects when there is something to send.
    ///
    /// # Errors
    /// What is wrong with the settings.
    pub fn new(relay: &Relay<'_>) -> Result<Mailer, String> {
        const FORMS: &str = "write the relay as smtps://HOST, smtp+starttls://HOST or smtp://HOST";
        let url: Uri = relay.url.parse().map_err(|_| FORMS)?;
        let host = url.host().filter(|_| !relay.url.contains('@')).ok_or(FORMS)?;
        let host = host.trim_matches(['[', ']']);
        let parameters = || tls(host, relay.authorities).map_err(|error| error.to_string());
        let (tls, port) = match url.scheme_str() {
            Some("smtps") => (Tls::Wrapper(parameters()?), 465),
            Some("smtp+starttls") => (Tls::Required(parameters()?), 587),
            Some("smtp") if relay.login.is_none() => (Tls::None, 25),
            Some("smtp") => return Err("a login needs TLS: use smtps or smtp+starttls".into()),
            _ => return Err(FORMS.into()),
        };
        let login =
            relay.login.map(|(user, password)| Credentials::new(user.into(), password.into()));
        let from = relay.from.parse().map_err(|_| "set `from` to the sender's e-mail address")?;
        let (port, hello_name) = (url.port_u16().unwrap_or(port), relay.greeting(&from)?);
        let transport = Smtp { host: host.to_owned(), port, hello_name, tls, login };
        Ok(Mailer { transport: Arc::new(transport), from })
    }

    /// Makes one attempt to send an envelope, as text or as JSON. `display_name` is the topic's.
    ///
    /// # Errors
    /// Unless the relay accepts the mail.
    pub async fn send(
        &self,
        to: &str,
        display_name: Option<&str>,
        as_json: bool,
        envelope: &Envelope<'_>,
    ) -> Result<(), Failure> {
        let (subject, text) = mail_content(envelope, as_json);
        let name = display_name.map(one_line).or_else(|| self.from.name.clone());
        let to: Address =
            to.parse().map_err(|_| Failure::Permanent(format!("{to} is not an address")))?;
        let id = envelope.get("MessageId").map(|id| format!("<{id}@{}>", self.from.email.domain()));
        let message = Message::builder()
            .from(Mailbox::new(name, self.from.email.clone()))
            .to(Mailbox::new(None, to.clone()))
            .subject(subject)
            .message_id(id)
            .header(ContentType::TEXT_PLAIN)
            .header(lettre::message::header::MIME_VERSION_1_0)
            .body(text)
            .map_err(|error| Failure::Permanent(format!("the mail is not valid: {error}")))?;
        let transport = Arc::clone(&self.transport);
        let sent = tokio::task::spawn_blocking(move || transport.send(to, &message)).await;
        sent.map_err(|error| Failure::Temporary(error.to_string()))?
    }
}

fn tls(host: &str, pem: Option<&[u8]>) -> Result<TlsParameters, lettre::transport::smtp::Error> {
    // lettre uses the provider of the process, which this sets.
    isthmus_ciphers::provider();
    let builder = TlsParameters::builder(host.to_owned());
    match pem {
        Some(pem) => builder.add_root_certificate(Certificate::from_pem(pem)?).build(),
        None => builder.build(),
    }
}

/// Text for a header. Publishers of other protocols can put anything into a subject.
fn one_line(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(100).collect()
}

/// The subject and the body of the mail for an envelope.
pub fn mail_content(envelope: &Envelope<'_>, as_json: bool) -> (String, String) {
    let (subject, text) = wording(envelope);
    (one_line(subject), if as_json { envelope.to_json() } else { text })
}

/// The subject and the text of a mail for people.
fn wording<'e>(envelope: &'e Envelope<'_>) -> (&'e str, String) {
    let field = |name| envelope.get(name).unwrap_or_default();
    let (topic, link) = (field("TopicArn"), field("SubscribeURL"));
    match field("Type") {
        "SubscriptionConfirmation" => (
            "Subscription Confirmation",
            format!(
                "Your address was subscribed to the topic {topic}.\n\nTo get its messages, open \
                 this link within two days. Otherwise, ignore this mail.\n{link}\n"
            ),
        ),
        "UnsubscribeConfirmation" => (
            "Unsubscribe Confirmation",
            format!(
                "Your address was unsubscribed from the topic {topic}.\n\nTo undo that, open this \
                 link within two days:\n{link}\n"
            ),
        ),
        _ => (
            envelope.get("Subject").unwrap_or("Notification Message"),
            format!(
                "{}\n\n-- \nTo unsubscribe from {topic}, open this link:\n{}\n",
                field("Message"),
                field("UnsubscribeURL")
            ),
        ),
    }
}
