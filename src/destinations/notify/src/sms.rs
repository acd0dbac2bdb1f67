//! SMS, through the one HTTP gateway or SNS endpoint that the operator has configured.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, StatusCode, Uri};
use isthmus_outbound::aws::{CredentialSource, Service, ServiceSettings};
use isthmus_outbound::{Connector, HttpClient, Network, add_default_headers};
use serde_json::{Map, Value, json};

use crate::form::{FORM, form};
use crate::undelivered::answered;
use crate::{ATTEMPT_TIMEOUT, RESPONSE_BYTES_MAX, Undelivered};

const CHARACTERS_MAX: usize = 1_600;

const EXCERPT_BYTES: usize = 200;

/// The message attribute with the sender's name.
pub const SENDER_ID: &str = "AWS.SNS.SMS.SenderID";
/// The message attribute that is `Promotional` or `Transactional`.
pub const SMS_TYPE: &str = "AWS.SNS.SMS.SMSType";
const MAX_PRICE: &str = "AWS.SNS.SMS.MaxPrice";
const ORIGINATION_NUMBER: &str = "AWS.MM.SMS.OriginationNumber";
const ENTITY_ID: &str = "AWS.MM.SMS.EntityId";
const TEMPLATE_ID: &str = "AWS.MM.SMS.TemplateId";

/// What the body of a request to the gateway can refer to, each as `$NAME`.
const PLACEHOLDERS: [&str; 7] = ["id", "to", "from", "text", "type", "entity_id", "template_id"];

/// A phone number in E.164 form. It is displayed masked, so that it can be logged.
#[derive(Clone, PartialEq, Eq)]
pub struct PhoneNumber(String);

impl PhoneNumber {
    /// Like SNS, this accepts a number without the plus sign, and single separators between digits.
    pub fn parse(text: &str) -> Option<PhoneNumber> {
        let groups = text.strip_prefix('+').unwrap_or(text).split(['-', '.', '/', ' ']);
        let is_digits =
            |group: &str| !group.is_empty() && group.chars().all(|c| c.is_ascii_digit());
        let digits: String = groups.clone().all(is_digits).then(|| groups.collect())?;
        let is_valid = (2..=15).contains(&digits.len()) && !digits.starts_with('0');
        is_valid.then(|| PhoneNumber(format!("+{digits}")))
    }

    /// The whole number, with the plus sign.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for PhoneNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (number, shown) = (&self.0, if self.0.len() > 8 { 2 } else { 0 });
        write!(f, "{}***{}", &number[..=shown], &number[number.len() - shown..])
    }
}

/// Checks the value of one of the message attributes of SMS.
///
/// # Errors
/// The rule that it breaks.
pub fn check_attribute(name: &str, value: &str) -> Result<(), &'static str> {
    let (is_valid, rule) = match name {
        SENDER_ID => (
            value.len() <= 11
                && value.contains(|c: char| c.is_ascii_alphabetic())
                && value.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'),
            "must be 1 to 11 letters, digits and hyphens, with at least one letter",
        ),
        SMS_TYPE => (
            ["Promotional", "Transactional"].iter().any(|kind| kind.eq_ignore_ascii_case(value)),
            "must be Promotional or Transactional",
        ),
        MAX_PRICE => (
            value.parse::<f64>().is_ok_and(|price| price.is_finite() && price >= 0.0),
            "must be an amount in USD",
        ),
        ORIGINATION_NUMBER => (PhoneNumber::parse(value).is_some(), "must be a phone number"),
        ENTITY_ID | TEMPLATE_ID => (
            value.len() <= 50 && value.chars().all(|c| c.is_ascii_graphic()),
            "must be up to 50 ASCII characters",
        ),
        _ => (false, "is not an attribute of SMS"),
    };
    if is_valid { Ok(()) } else { Err(rule) }
}

/// A text message.
pub struct Sms {
    id: String,
    to: PhoneNumber,
    text: String,
    attributes: BTreeMap<String, String>,
}

impl Sms {
    /// Keeps those of `attributes` that concern SMS. Of two with one name, the later one counts.
    ///
    /// # Errors
    /// What is wrong with the text or an attribute.
    pub fn new<'a>(
        id: String,
        to: PhoneNumber,
        text: String,
        attributes: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Sms, String> {
        if text.chars().count() > CHARACTERS_MAX {
            return Err(format!("an SMS must not exceed {CHARACTERS_MAX} characters"));
        }
        let mut own = BTreeMap::new();
        for (name, value) in attributes {
            if name.starts_with("AWS.SNS.SMS.") || name.starts_with("AWS.MM.SMS.") {
                check_attribute(name, value).map_err(|rule| format!("{name} {rule}"))?;
                own.insert(name.to_owned(), value.to_owned());
            }
        }
        Ok(Sms { id, to, text, attributes: own })
    }

    /// Its recipient.
    pub fn to(&self) -> &PhoneNumber {
        &self.to
    }

    /// What is shown of it when it is captured.
    pub fn to_json(&self) -> Value {
        json!({ "to": self.to.reveal(), "text": self.text, "attributes": self.attributes })
    }

    fn placeholder(&self, name: &str) -> Option<&str> {
        let attribute = |name: &str| self.attributes.get(name).map(String::as_str);
        match name {
            "id" => Some(&self.id),
            "to" => Some(self.to.reveal()),
            "from" => attribute(ORIGINATION_NUMBER).or(attribute(SENDER_ID)),
            "text" => Some(&self.text),
            "type" => attribute(SMS_TYPE).or(Some("Promotional")),
            "entity_id" => attribute(ENTITY_ID),
            "template_id" => attribute(TEMPLATE_ID),
            _ => None,
        }
    }

    /// `template` with its placeholders replaced. Only whole values are, so the message's text
    /// cannot change the structure. Those without a value are left out.
    fn fill(&self, template: &Value) -> Option<Value> {
        Some(match template {
            Value::String(text) => match text.strip_prefix('$') {
                Some(name) => self.placeholder(name)?.into(),
                None => template.clone(),
            },
            Value::Array(items) => items.iter().filter_map(|item| self.fill(item)).collect(),
            Value::Object(fields) => {
                let fields = fields.iter();
                fields.filter_map(|(name, field)| Some((name.clone(), self.fill(field)?))).collect()
            }
            other => other.clone(),
        })
    }
}

/// The settings of an HTTP gateway.
pub struct Gateway<'g> {
    /// Where messages are posted. A user and a password in it become Basic authentication.
    pub url: &'g str,
    /// Whether the body is a form, and not JSON.
    pub is_form: bool,
    /// The fields of the body; empty for one field for each placeholder.
    pub body: &'g Map<String, Value>,
    /// Further headers.
    pub headers: &'g BTreeMap<String, String>,
}

/// Reads the URL of a gateway.
///
/// # Errors
/// How to write it. The text does not quote the URL, which may have a password.
pub fn gateway_url(text: &str) -> Result<Uri, &'static str> {
    let is_valid = |url: &Uri| {
        let address = url.authority().and_then(|all| all.as_str().rsplit('@').next());
        let has_valid_port = url.port_u16().is_some() || address == url.host();
        matches!(url.scheme_str(), Some("http" | "https")) && has_valid_port
    };
    let advice =
        "write it like https://HOST/PATH, and percent-encode '/', '?' and '#' in a password";
    text.parse().ok().filter(is_valid).ok_or(advice)
}

/// The start of a gateway's response, for the log. Digits are hidden, since it may quote the number.
fn excerpt(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(&body[..body.len().min(EXCERPT_BYTES)]);
    text.replace(|c: char| c.is_ascii_digit(), "#")
}

struct HttpGateway {
    client: HttpClient,
    url: Uri,
    is_form: bool,
    template: Value,
    headers: HeaderMap,
}

enum Route {
    Gateway(Box<HttpGateway>),
    Sns(Box<Service>),
}

/// Sends SMS.
pub struct SmsProvider(Route);

impl SmsProvider {
    /// Posts to an HTTP gateway.
    ///
    /// # Errors
    /// What is wrong with the settings.
    pub fn gateway(connector: Connector, gateway: &Gateway<'_>) -> Result<SmsProvider, String> {
        let url = gateway_url(gateway.url)?;
        let template: Value = match gateway.body.is_empty() {
            true => PLACEHOLDERS.iter().map(|name| (*name, format!("${name}"))).collect(),
            false => Value::Object(gateway.body.clone()),
        };
        check_template(&template, gateway.is_form)?;
        let header = |(name, value): (&String, &String)| {
            let header =
                HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            header.ok_or_else(|| format!("`{name}` is not a valid header"))
        };
        let headers = gateway.headers.iter().map(header).collect::<Result<_, _>>()?;
        let (client, is_form) = (HttpClient::new(connector, RESPONSE_BYTES_MAX), gateway.is_form);
        let gateway = HttpGateway { client, url, is_form, template, headers };
        Ok(SmsProvider(Route::Gateway(Box::new(gateway))))
    }

    /// Publishes to Amazon SNS. `endpoint` replaces that of the region.
    ///
    /// # Errors
    /// If the region or the endpoint cannot be used.
    pub fn sns(
        network: &Network,
        region: &str,
        endpoint: Option<&str>,
        credentials: CredentialSource,
    ) -> Result<SmsProvider, isthmus_outbound::Error> {
        let (credentials, response_bytes_max) = (Some(credentials), RESPONSE_BYTES_MAX);
        let settings =
            ServiceSettings { name: "sns", region, endpoint, credentials, response_bytes_max };
        Ok(SmsProvider(Route::Sns(Box::new(Service::new(network, settings)?))))
    }

    /// # Errors
    /// If `sms` has an attribute that this provider cannot honour.
    pub fn check(&self, sms: &Sms) -> Result<(), String> {
        if matches!(self.0, Route::Gateway(_)) && sms.attributes.contains_key(MAX_PRICE) {
            return Err(format!("{MAX_PRICE} is not supported: the SMS gateway gives no prices"));
        }
        Ok(())
    }

    /// Makes one attempt.
    ///
    /// # Errors
    /// Unless the provider accepts the message in time.
    pub async fn send(&self, sms: &Sms) -> Result<(), Undelivered> {
        self.check(sms).map_err(Undelivered::Rejected)?;
        match &self.0 {
            Route::Gateway(gateway) => gateway.post(sms).await,
            Route::Sns(service) => publish(service, sms).await,
        }
    }
}

impl HttpGateway {
    async fn post(&self, sms: &Sms) -> Result<(), Undelivered> {
        let body = sms.fill(&self.template).unwrap_or_default();
        let (kind, body) = match body.as_object().filter(|_| self.is_form) {
            Some(fields) => {
                let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
                (FORM, form(fields.iter().map(|(name, value)| (name, text(value)))))
            }
            None => ("application/json", body.to_string()),
        };
        let request = Request::post(&self.url).header(CONTENT_TYPE, kind);
        let mut request = request.body(Bytes::from(body))?;
        request.headers_mut().extend(self.headers.clone());
        add_default_headers(&mut request);
        let response = self.client.transfer(request, ATTEMPT_TIMEOUT).await?;
        let status = response.status();
        if !status.is_success() {
            // Not in the error, which users without a grant see: it may quote the message.
            tracing::debug!(%status, response = excerpt(response.body()), "SMS gateway error");
        }
        let why = answered("the SMS gateway", status, None);
        match status {
            _ if status.is_success() => Ok(()),
            StatusCode::GONE => Err(Undelivered::Gone(why)),
            _ => Err(Undelivered::of_status(status, why)),
        }
    }
}

async fn publish(service: &Service, sms: &Sms) -> Result<(), Undelivered> {
    let request = Request::post("/").header(CONTENT_TYPE, FORM).body(publish_form(sms).into())?;
    let response = match service.transfer(request, ATTEMPT_TIMEOUT).await {
        Err(isthmus_outbound::Error::Invalid(why)) => return Err(Undelivered::Credentials(why)),
        response => response?,
    };
    if response.status().is_success() {
        return Ok(());
    }
    let (status, body) = (response.status(), String::from_utf8_lossy(response.body()));
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
    let why = answered("Amazon SNS", status, code);
    Err(match code.unwrap_or_default() {
        "InvalidParameter" | "ParameterValueInvalid" | "ValidationError" => {
            Undelivered::Rejected(why)
        }
        // Throttling and expired signatures have this status, too.
        _ if status == StatusCode::BAD_REQUEST => Undelivered::Temporary(why),
        _ => Undelivered::of_status(status, why),
    })
}

fn publish_form(sms: &Sms) -> String {
    let fixed = [
        ("Action", "Publish"),
        ("Version", "2010-03-31"),
        ("PhoneNumber", sms.to.reveal()),
        ("Message", &sms.text),
    ];
    let attributes = sms.attributes.iter().zip(1..).flat_map(|((name, value), number)| {
        let kind = if name == MAX_PRICE { "Number" } else { "String" };
        [("Name", &**name), ("Value.DataType", kind), ("Value.StringValue", &**value)]
            .map(|(field, text)| (format!("MessageAttributes.entry.{number}.{field}"), text))
    });
    form(fixed.into_iter().map(|(name, text)| (name.to_owned(), text)).chain(attributes))
}

fn check_template(template: &Value, is_form: bool) -> Result<(), String> {
    let (mut open, mut used) = (vec![template], Vec::new());
    while let Some(value) = open.pop() {
        match value {
            Value::String(text) => used.extend(text.strip_prefix('$')),
            Value::Array(_) | Value::Object(_) if is_form && value != template => {
                return Err("the body of a form cannot have lists or tables".into());
            }
            Value::Array(items) => open.extend(items),
            Value::Object(fields) => open.extend(fields.values()),
            _ => {}
        }
    }
    if !used.iter().all(|name| PLACEHOLDERS.contains(name)) {
        return Err(format!(
            "the body has an unknown placeholder; use ${}",
            PLACEHOLDERS.join(", $")
        ));
    }
    if !used.contains(&"to") || !used.contains(&"text") {
        return Err(r#"the body needs the values "$to" and "$text""#.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_normalized_and_masked() {
        for text in ["+15555550123", "15555550123", "+1 555-555.01/23"] {
            let number = PhoneNumber::parse(text).expect(text);
            assert_eq!((number.reveal(), &*number.to_string()), ("+15555550123", "+15***23"));
        }
        assert_eq!(PhoneNumber::parse("+1234").expect("short").to_string(), "+***");
        for text in ["", "+", "+1a234", "+15--55", "+1555.", "/+1555", "0155", "1234567890123456"] {
            assert!(PhoneNumber::parse(text).is_none(), "{text}");
        }
    }

    #[test]
    fn the_text_stays_one_value() {
        let (to, text) = (PhoneNumber::parse("+1555").expect("a number"), r#"$to","a":"&b=c"#);
        let sms = Sms::new("i".into(), to, text.into(), [("other", "x")]).expect("valid");
        let template = json!({ "to": ["$to"], "body": "$text", "from": "$from", "n": 1 });
        assert_eq!(check_template(&template, false), Ok(()));
        assert_eq!(sms.fill(&template), Some(json!({ "to": ["+1555"], "body": text, "n": 1 })));
        assert_eq!(publish_form(&sms).split('&').count(), 4);
        assert!(check_template(&template, true).is_err());
        assert!(check_template(&json!({ "to": "$to", "text": "$txt" }), false).is_err());
    }
}
