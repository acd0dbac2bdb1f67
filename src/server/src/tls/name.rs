//! Distinguished names as text (RFC 4514).

use std::fmt::Write;

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// How characters are written that need no escape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// As they are.
    Unicode,
    /// All beyond printable ASCII as hexadecimal pairs, and values of unnamed attributes as text.
    Ascii,
}

/// `name` as RFC 4514 writes it: the last attribute first, like `CN=a,O=Works`.
pub(super) fn text(name: &X509Name<'_>) -> String {
    written(name, Form::Unicode)
}

/// `name` as RabbitMQ writes it, and openssl with `-nameopt RFC2253`. RFC 4514 allows it.
pub(super) fn ascii(name: &X509Name<'_>) -> String {
    written(name, Form::Ascii)
}

/// The name that has only this common name.
pub(super) fn of_common_name(common_name: &str) -> String {
    format!("CN={}", escaped(common_name, Form::Unicode))
}

fn written(name: &X509Name<'_>, form: Form) -> String {
    let mut parts: Vec<String> = name
        .iter_rdn()
        .map(|part| part.iter().map(|one| attribute(one, form)).collect::<Vec<_>>().join("+"))
        .collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>, form: Form) -> String {
    let oid = attribute.attr_type().to_id_string();
    let text = value(attribute.attr_value());
    match (short(&oid), text) {
        (Some(short), Some(text)) => format!("{short}={}", escaped(&text, form)),
        (None, Some(text)) if form == Form::Ascii => format!("{oid}={}", escaped(&text, form)),
        // RFC 4514, section 2.4: an attribute without a name shows how its value is encoded.
        (short, _) => {
            let encoded = attribute.attr_value().to_der_vec().unwrap_or_default();
            format!("{}=#{}", short.unwrap_or(&oid), hex::encode(&encoded))
        }
    }
}

/// The names of RFC 4514, section 3, and further ones that RabbitMQ uses.
fn short(oid: &str) -> Option<&'static str> {
    Some(match oid {
        "2.5.4.3" => "CN",
        "2.5.4.4" => "SN",
        "2.5.4.5" => "SERIALNUMBER",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "2.5.4.12" => "TITLE",
        "2.5.4.42" => "GIVENNAME",
        "2.5.4.43" => "INITIALS",
        "2.5.4.44" => "GENERATIONQUALIFIER",
        "2.5.4.65" => "PSEUDONYM",
        "0.9.2342.19200300.100.1.1" => "UID",
        "0.9.2342.19200300.100.1.25" => "DC",
        "1.2.840.113549.1.9.1" => "EMAILADDRESS",
        _ => return None,
    })
}

/// The text of a value; `None` if it is no text.
fn value(value: &Any<'_>) -> Option<String> {
    let bytes = value.data;
    match value.tag() {
        Tag::Utf8String
        | Tag::PrintableString
        | Tag::NumericString
        | Tag::Ia5String
        | Tag::VisibleString => std::str::from_utf8(bytes).ok().map(str::to_owned),
        // In practice Latin-1, whatever its standard says.
        Tag::T61String => Some(bytes.iter().map(|byte| char::from(*byte)).collect()),
        Tag::BmpString => {
            let units = bytes.as_chunks().0.iter().map(|pair| u16::from_be_bytes(*pair));
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        Tag::UniversalString => bytes
            .as_chunks()
            .0
            .iter()
            .map(|four| char::from_u32(u32::from_be_bytes(*four)))
            .collect(),
        _ => None,
    }
}

fn escaped(text: &str, form: Form) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, char) in text.char_indices() {
        let (is_first, is_last) = (at == 0, at + char.len_utf8() == text.len());
        match char {
            '"' | '+' | ',' | ';' | '<' | '>' | '\\' => out.extend(['\\', char]),
            '#' if is_first => out.push_str("\\#"),
            ' ' if is_first || is_last => out.push_str("\\ "),
            '\0' => out.push_str("\\00"),
            // RabbitMQ escapes the tilde as well.
            _ if form == Form::Ascii && !(' '..'~').contains(&char) => {
                for byte in char.encode_utf8(&mut [0; 4]).bytes() {
                    // Writing to a string does not fail.
                    write!(out, "\\{byte:02X}").ok();
                }
            }
            _ => out.push(char),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};
    use x509_parser::prelude::{FromDer, X509Certificate};

    use super::*;

    /// The two texts of a subject.
    fn written(attributes: &[(DnType, DnValue)]) -> (String, String) {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in attributes {
            params.distinguished_name.push(kind.clone(), value.clone());
        }
        let made = params.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate");
        let (_, certificate) = X509Certificate::from_der(made.der()).expect("readable");
        let subject = certificate.subject();
        (text(subject), ascii(subject))
    }

    fn of(organization: &str, common_name: &str) -> (String, String) {
        written(&[
            (DnType::OrganizationName, organization.into()),
            (DnType::CommonName, common_name.into()),
        ])
    }

    #[test]
    fn the_last_attribute_comes_first() {
        let (text, ascii) = of("Works", "device-7");
        assert_eq!(text, "CN=device-7,O=Works");
        assert_eq!(ascii, text);
    }

    #[test]
    fn no_value_looks_like_another_attribute() {
        let forged = written(&[(DnType::OrganizationName, "Works, CN=device-7".into())]);
        assert_eq!(forged.0, "O=Works\\, CN=device-7");
        let (text, _) = of("#1 \"A+B\"", " a\\b;<c> ");
        assert_eq!(text, "CN=\\ a\\\\b\\;\\<c\\>\\ ,O=\\#1 \\\"A\\+B\\\"");
    }

    #[test]
    fn characters_beyond_ascii_have_two_spellings() {
        let (text, ascii) = of("Käse~", "a");
        assert_eq!(text, "CN=a,O=Käse~");
        assert_eq!(ascii, "CN=a,O=K\\C3\\A4se\\7E");
    }

    #[test]
    fn attributes_without_a_name_show_their_encoding() {
        let id = DnType::from_oid(&[2, 5, 4, 97]);
        let (text, ascii) = written(&[(id, "AB".into())]);
        assert_eq!(text, "2.5.4.97=#0c024142");
        assert_eq!(ascii, "2.5.4.97=AB");
    }
}
