//! Writing answers, in JSON, CBOR and XML by the same calls.

mod refusals;
mod typed;

use std::ops::Range;

use bytes::Bytes;
pub(crate) use isthmus_aws_mapping::text::write_hex;
use isthmus_aws_mapping::text::{escaped, json_text};

pub(crate) use self::refusals::{refusal, refusal_to_form};
use crate::common::budget::Reservation;
use crate::common::cbor;
use crate::common::protocol::{JSON_TO_FORM, Names, Protocol};

/// How a service writes XML.
#[derive(Clone, Copy, Debug)]
pub(crate) struct XmlStyle {
    /// The namespace of its elements.
    pub(crate) namespace: &'static str,
    /// Whether lists and maps have an element around their items, also when they are empty.
    pub(crate) wraps_lists: bool,
}

impl XmlStyle {
    /// For a service that has no forms.
    pub(crate) const NONE: XmlStyle = XmlStyle { namespace: "", wraps_lists: true };

    /// SQS's older dialect has an XML declaration, and `<Detail/>` in errors.
    fn prolog_and_detail(self) -> (&'static str, &'static str) {
        if self.wraps_lists { ("", "") } else { ("<?xml version=\"1.0\"?>", "<Detail/>") }
    }
}

/// Whether AWS's model gives an operation an output. If not, its response has no result element.
fn has_result(operation: &str) -> bool {
    !matches!(
        operation,
        "AddPermission"
            | "ChangeMessageVisibility"
            | "DeleteEndpoint"
            | "DeleteMessage"
            | "DeletePlatformApplication"
            | "DeleteQueue"
            | "DeleteTopic"
            | "PurgeQueue"
            | "RemovePermission"
            | "SetEndpointAttributes"
            | "SetPlatformApplicationAttributes"
            | "SetQueueAttributes"
            | "SetSubscriptionAttributes"
            | "SetTopicAttributes"
            | "TagQueue"
            | "Unsubscribe"
            | "UntagQueue"
    )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Json,
    Cbor,
    Xml,
}

/// An answer that is being written.
#[derive(Debug)]
pub(crate) struct Answer {
    protocol: Protocol,
    format: Format,
    operation: &'static str,
    out: Vec<u8>,
    /// Where the opening of the result is in `out`.
    result: Range<usize>,
    /// Whether a comma stands before the next member in JSON.
    has_member: bool,
    /// Whether it is JSON with the structure that XML has: so forms are answered in JSON.
    is_to_form: bool,
    wraps_lists: bool,
    reservation: Option<Reservation>,
}

impl Answer {
    /// The answer to `operation`, of about `bytes`.
    pub(crate) fn new(
        protocol: Protocol,
        xml: XmlStyle,
        operation: &'static str,
        bytes: usize,
    ) -> Answer {
        let mut out = Vec::with_capacity(bytes + 256);
        let (format, result) = match protocol {
            Protocol::Json | Protocol::Json11 => (Format::Json, append(&mut out, &["{"])),
            Protocol::Cbor => {
                out.push(cbor::BEGIN_MAP);
                (Format::Cbor, 0..1)
            }
            Protocol::Query => {
                let (prolog, namespace) = (xml.prolog_and_detail().0, xml.namespace);
                append(&mut out, &[prolog, "<", operation, "Response xmlns=\"", namespace, "\">"]);
                (Format::Xml, append(&mut out, &["<", operation, "Result>"]))
            }
        };
        Answer {
            protocol,
            format,
            operation,
            out,
            result,
            has_member: false,
            is_to_form: false,
            wraps_lists: xml.wraps_lists,
            reservation: None,
        }
    }

    /// The answer to a form whose sender asks for JSON.
    pub(crate) fn for_form(operation: &'static str, bytes: usize) -> Answer {
        let mut out = Vec::with_capacity(bytes + 256);
        append(&mut out, &["{\"", operation, "Response\":{"]);
        let result = append(&mut out, &["\"", operation, "Result\":{"]);
        Answer {
            protocol: Protocol::Json,
            format: Format::Json,
            operation,
            out,
            result,
            has_member: false,
            is_to_form: true,
            wraps_lists: false,
            reservation: None,
        }
    }

    pub(crate) fn is_to_form(&self) -> bool {
        self.is_to_form
    }

    /// Its media type.
    pub(crate) fn content_type(&self) -> &'static str {
        if self.is_to_form { JSON_TO_FORM } else { self.protocol.content_type() }
    }

    /// Keeps memory reserved until the answer is sent. What it does not need is released earlier.
    pub(crate) fn hold(&mut self, reservation: Reservation) {
        self.reservation = Some(reservation);
    }

    pub(crate) fn take_reservation(&mut self) -> Option<Reservation> {
        self.reservation.take()
    }

    /// The whole answer.
    pub(crate) fn finish(mut self, request_id: &str) -> Bytes {
        match self.format {
            Format::Json if self.is_to_form => {
                match self.out.len() > self.result.end || has_result(self.operation) {
                    true => self.raw("},"),
                    false => self.out.truncate(self.result.start),
                }
                self.raw("\"ResponseMetadata\":{\"RequestId\":");
                json_text(&mut self.out, request_id);
                self.raw("}}}");
            }
            Format::Json => self.out.push(b'}'),
            Format::Cbor => self.out.push(cbor::END),
            Format::Xml => {
                let operation = self.operation;
                if self.out.len() > self.result.end {
                    ["</", operation, "Result>"].into_iter().for_each(|part| self.raw(part));
                } else if has_result(operation) {
                    self.out.insert(self.result.end - 1, b'/');
                } else {
                    self.out.truncate(self.result.start);
                }
                let parts = [
                    "<ResponseMetadata><RequestId>",
                    request_id,
                    "</RequestId></ResponseMetadata></",
                    operation,
                    "Response>",
                ];
                parts.into_iter().for_each(|part| self.raw(part));
            }
        }
        self.out.into()
    }

    #[inline]
    fn raw(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }

    fn open(&mut self, element: &str) {
        self.out.push(b'<');
        self.raw(element);
        self.out.push(b'>');
    }

    fn close(&mut self, element: &str) {
        self.raw("</");
        self.raw(element);
        self.out.push(b'>');
    }

    /// Begins a member of an object whose name has no character that must be escaped.
    #[inline(always)]
    fn plain_member(&mut self, name: &'static str) {
        if self.format == Format::Cbor {
            return self.member(name);
        }
        if std::mem::replace(&mut self.has_member, true) {
            self.out.push(b',');
        }
        self.out.push(b'"');
        self.raw(name);
        self.raw("\":");
    }

    /// Begins a member of an object.
    fn member(&mut self, name: &str) {
        if self.format == Format::Cbor {
            return cbor::write_text(&mut self.out, name.as_bytes());
        }
        if std::mem::replace(&mut self.has_member, true) {
            self.out.push(b',');
        }
        json_text(&mut self.out, name);
        self.out.push(b':');
    }

    /// A text.
    pub(crate) fn text(&mut self, name: &str, value: &str) {
        match self.format {
            Format::Json => {
                self.member(name);
                json_text(&mut self.out, value);
            }
            Format::Cbor => {
                self.member(name);
                cbor::write_text(&mut self.out, value.as_bytes());
            }
            Format::Xml => {
                self.open(name);
                xml_text(&mut self.out, value);
                self.close(name);
            }
        }
    }

    /// A number or a boolean. JSON and XML have its `text`.
    fn bare(&mut self, name: &str, value: impl minicbor::Encode<()>, text: &str) {
        match self.format {
            Format::Json => {
                self.member(name);
                self.raw(text);
            }
            Format::Cbor => {
                self.member(name);
                cbor::write(&mut self.out, value);
            }
            Format::Xml => {
                self.open(name);
                self.raw(text);
                self.close(name);
            }
        }
    }

    /// A number.
    pub(crate) fn number(&mut self, name: &str, value: i64) {
        self.bare(name, value, itoa::Buffer::new().format(value));
    }

    /// True or false.
    pub(crate) fn flag(&mut self, name: &str, value: bool) {
        self.bare(name, value, if value { "true" } else { "false" });
    }

    /// A text with no character that must be escaped.
    #[inline(always)]
    pub(crate) fn plain(&mut self, name: &'static str, value: &[u8]) {
        if self.format == Format::Xml {
            self.open(name);
            self.out.extend_from_slice(value);
            return self.close(name);
        }
        self.plain_member(name);
        if self.format == Format::Cbor {
            return cbor::write_text(&mut self.out, value);
        }
        self.out.push(b'"');
        self.out.extend_from_slice(value);
        self.out.push(b'"');
    }

    /// An MD5, in hexadecimal digits.
    #[inline(always)]
    pub(crate) fn hex(&mut self, name: &'static str, value: &[u8; 16]) {
        let mut digits = [0; 32];
        write_hex(value, &mut digits);
        self.plain(name, &digits);
    }

    /// The id of a message.
    #[inline(always)]
    pub(crate) fn id(&mut self, name: &'static str, id: &[u8; 16]) {
        self.plain(name, &crate::common::head::uuid_digits(id));
    }

    /// Writes a list or a map: in JSON between `brackets`, in XML as an element for each item. An
    /// empty one is left out, unless the service wraps its lists or its protocol is strict.
    fn collection<T>(
        &mut self,
        Names(name, element): Names,
        brackets: [u8; 2],
        items: impl IntoIterator<Item = T>,
        mut each: impl FnMut(&mut Answer, T),
    ) {
        let mut items = items.into_iter().peekable();
        match self.format {
            Format::Json if !self.protocol.is_strict() && items.peek().is_none() => {}
            Format::Json | Format::Cbor => {
                self.member(name);
                self.items(brackets, items, each);
            }
            Format::Xml => {
                let write = |answer: &mut Answer| {
                    items.for_each(|item| answer.object(element, |answer| each(answer, item)));
                };
                if self.wraps_lists { self.object(name, write) } else { write(self) }
            }
        }
    }

    /// Writes the items of a list or a map in JSON or CBOR. `brackets` are those of JSON.
    fn items<T>(
        &mut self,
        brackets: [u8; 2],
        items: impl IntoIterator<Item = T>,
        mut each: impl FnMut(&mut Answer, T),
    ) {
        let [begin, end] = match (self.format, &brackets) {
            (Format::Cbor, b"[]") => [cbor::BEGIN_ARRAY, cbor::END],
            (Format::Cbor, _) => [cbor::BEGIN_MAP, cbor::END],
            _ => brackets,
        };
        self.out.push(begin);
        for (at, item) in items.into_iter().enumerate() {
            if at > 0 && self.format == Format::Json {
                self.out.push(b',');
            }
            self.has_member = false;
            each(self, item);
        }
        self.out.push(end);
        self.has_member = true;
    }

    /// Writes an object without a name in JSON or CBOR.
    #[inline]
    fn enclose(&mut self, write: impl FnOnce(&mut Answer)) {
        let is_cbor = self.format == Format::Cbor;
        self.out.push(if is_cbor { cbor::BEGIN_MAP } else { b'{' });
        self.has_member = false;
        write(self);
        self.out.push(if is_cbor { cbor::END } else { b'}' });
        self.has_member = true;
    }

    /// An empty list that SQS's JSON protocol spells out.
    pub(crate) fn empty_list(&mut self, name: &str) {
        if self.protocol == Protocol::Json && !self.is_to_form {
            self.member(name);
            self.raw("[]");
        }
    }

    /// A list of objects, each written by `each`.
    pub(crate) fn objects<T>(
        &mut self,
        names: Names,
        items: impl IntoIterator<Item = T>,
        mut each: impl FnMut(&mut Answer, T),
    ) {
        self.collection(names, *b"[]", items, |answer, item| match answer.format {
            Format::Xml => each(answer, item),
            Format::Json | Format::Cbor => answer.enclose(|answer| each(answer, item)),
        });
    }

    /// A list of texts.
    pub(crate) fn texts<T: AsRef<str>>(
        &mut self,
        names: Names,
        items: impl IntoIterator<Item = T>,
    ) {
        let write: fn(&mut Vec<u8>, &str) = match self.format {
            Format::Json => json_text,
            Format::Cbor => |out, text| cbor::write_text(out, text.as_bytes()),
            Format::Xml => xml_text,
        };
        self.collection(names, *b"[]", items, |answer, item| write(&mut answer.out, item.as_ref()));
    }

    /// A map, whose values are written by `each` under the name that it is given. In answers to
    /// forms it is a list of pairs with the names `key` and `value`.
    pub(crate) fn map<K: AsRef<str>, V>(
        &mut self,
        names: Names,
        (key, value): (&str, &str),
        entries: impl IntoIterator<Item = (K, V)>,
        mut each: impl FnMut(&mut Answer, &str, V),
    ) {
        if self.format != Format::Xml && !self.is_to_form {
            return self.collection(names, *b"{}", entries, |answer, (name, entry)| {
                each(answer, name.as_ref(), entry);
            });
        }
        self.objects(names, entries, |answer, (name, entry)| {
            answer.text(key, name.as_ref());
            each(answer, value, entry);
        });
    }

    /// An object, whose members `write` writes.
    pub(crate) fn object(&mut self, name: &str, write: impl FnOnce(&mut Answer)) {
        match self.format {
            Format::Json | Format::Cbor => {
                self.member(name);
                self.enclose(write);
            }
            Format::Xml => {
                self.open(name);
                write(self);
                self.close(name);
            }
        }
    }
}

/// Appends texts, and returns where they are.
#[inline]
fn append(out: &mut Vec<u8>, parts: &[&str]) -> Range<usize> {
    let start = out.len();
    parts.iter().for_each(|part| out.extend_from_slice(part.as_bytes()));
    start..out.len()
}

/// Writes a text between elements.
fn xml_text(out: &mut Vec<u8>, text: &str) {
    let is_special = |byte: u8| {
        matches!(byte, b'&' | b'<' | b'>' | b'"') || (byte < b' ' && byte != b'\n' && byte != b'\t')
    };
    escaped(out, text, is_special, |out, byte| {
        out.extend_from_slice(match byte {
            b'&' => b"&amp;",
            b'<' => b"&lt;",
            b'>' => b"&gt;",
            b'"' => b"&quot;",
            // A parser would read a line feed, and the message's MD5 would not be right.
            b'\r' => b"&#xD;",
            // XML has no way to write other control characters.
            _ => "\u{fffd}".as_bytes(),
        });
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) const XML: XmlStyle =
        XmlStyle { namespace: "http://queue.amazonaws.com/doc/2012-11-05/", wraps_lists: false };
    use crate::common::error::Error;

    fn written(protocol: Protocol, write: impl FnOnce(&mut Answer)) -> String {
        let mut answer = Answer::new(protocol, XML, "Do", 0);
        write(&mut answer);
        String::from_utf8(answer.finish("id").to_vec()).expect("text")
    }

    fn write_all(answer: &mut Answer) {
        answer.text("T", "a\"<\r\u{1}é");
        answer.number("N", -5);
        answer.texts(Names("Urls", "Url"), ["a", "b"]);
        answer.texts(Names("None", "None"), [""; 0]);
        answer.objects(Names("Items", "Item"), [1, 2], |answer, n| {
            answer.number("Id", n);
            answer.map(
                Names("Tags", "Tag"),
                ("Key", "Value"),
                [("k", "v"), ("l", "w")],
                |a, name, v| {
                    a.text(name, v);
                },
            );
        });
        answer.object("O", |answer| answer.flag("F", true));
        answer.hex("H", &[0x0a; 16]);
    }

    #[test]
    fn both_protocols_say_the_same() {
        let md5 = "0a".repeat(16);
        let tags = r#""Tags":{"k":"v","l":"w"}"#;
        let items = format!(r#""Items":[{{"Id":1,{tags}}},{{"Id":2,{tags}}}]"#);
        let expected = format!(
            r#"{{"T":"a\"<\r\u0001é","N":-5,"Urls":["a","b"],{items},"O":{{"F":true}},"H":"{md5}"}}"#
        );
        assert_eq!(written(Protocol::Json, write_all), expected);
        let tags = "<Tag><Key>k</Key><Value>v</Value></Tag><Tag><Key>l</Key><Value>w</Value></Tag>";
        let items = format!("<Item><Id>1</Id>{tags}</Item><Item><Id>2</Id>{tags}</Item>");
        let expected = format!(
            "<?xml version=\"1.0\"?><DoResponse xmlns=\"{}\"><DoResult>\
             <T>a&quot;&lt;&#xD;\u{fffd}é</T>\
             <N>-5</N><Url>a</Url><Url>b</Url>{items}<O><F>true</F></O><H>{md5}</H></DoResult>\
             <ResponseMetadata><RequestId>id</RequestId></ResponseMetadata></DoResponse>",
            XML.namespace
        );
        assert_eq!(written(Protocol::Query, write_all), expected);
    }

    #[test]
    fn json_to_a_form_has_the_structure_of_the_xml() {
        let mut answer = Answer::for_form("Do", 0);
        answer.text("T", "a");
        let names = Names("Tags", "Tag");
        answer.map(names, ("Key", "Value"), [("k", "v")], |a, name, v| a.text(name, v));
        let answer: serde_json::Value = serde_json::from_slice(&answer.finish("id")).expect("JSON");
        let expected = serde_json::json!({ "DoResponse": {
            "DoResult": { "T": "a", "Tags": [{ "Key": "k", "Value": "v" }] },
            "ResponseMetadata": { "RequestId": "id" },
        }});
        assert_eq!(answer, expected);
        let refusal = refusal_to_form(&Error::no_queue(), "id");
        let refusal: serde_json::Value = serde_json::from_slice(&refusal).expect("JSON");
        assert_eq!(refusal["Error"]["Code"], "AWS.SimpleQueueService.NonExistentQueue");
    }

    #[test]
    fn json_can_be_read_again() {
        let text: String = (0..=0x17f_u32).filter_map(char::from_u32).collect();
        let answer = written(Protocol::Json, |answer| answer.text("T", &text));
        let read: serde_json::Value = serde_json::from_str(&answer).expect("JSON");
        assert_eq!(read["T"], text.as_str());
    }
}
