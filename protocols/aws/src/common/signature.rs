//! Verifying signatures (AWS Signature Version 4), in a header or in the URL.
//!
//! A client signs a *canonical request*: method, path, parameters, some headers, and the hash of
//! the body. The server makes it again from what it has got, and compares.

use std::borrow::Cow;
use std::ops::Range;

use aws_lc_rs::{digest, hmac};
use jiff::Timestamp;
use jiff::civil::{Date, date};

use crate::common::answer::write_hex;
use crate::common::error::{Code, Error};
use crate::common::form::{Plus, decoded};
use crate::common::transport::{Head, Headers, ascii};

/// The name of the algorithm.
const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The end of every scope.
const TERMINATOR: &str = "aws4_request";

/// How far a client's clock may be off, in seconds.
const SKEW_S: i64 = 15 * 60;

/// How long a URL may be valid, in seconds.
const EXPIRES_MAX_S: i64 = 7 * 86_400;

impl<'r> Head<'r> {
    /// A parameter of the URL, as it came.
    fn parameter(&self, name: &str) -> Option<&'r str> {
        if self.query.is_empty() {
            return None;
        }
        let mut pairs =
            parts(self.query, b'&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// The token of temporary credentials. Ours have no character that a URL must escape.
    pub(crate) fn session_token(&self) -> Option<&'r str> {
        let in_header = single(self.headers, "x-amz-security-token").ok()?;
        in_header.or_else(|| self.parameter("X-Amz-Security-Token"))
    }
}

/// What a request says of its signature.
#[derive(Debug)]
pub(crate) struct Claim<'r> {
    /// `KEY/DATE/REGION/SERVICE/aws4_request`
    credential: Cow<'r, str>,
    /// Where the slashes before its last four parts are.
    slashes: [usize; 4],
    /// Like `20150830T123600Z`.
    timestamp: Cow<'r, str>,
    /// The same in seconds since 1970.
    signed_s: i64,
    signed_headers: Cow<'r, str>,
    /// Where each name in `signed_headers` is.
    signed_names: Vec<Range<usize>>,
    signature: [u8; 32],
    /// For how many seconds a URL is valid; `None` for a signature in a header.
    expires_s: Option<i64>,
}

#[cold]
fn incomplete(why: &str) -> Error {
    Error::new(Code::IncompleteSignature, why.to_owned())
}

/// Where the parts of `text` between an ASCII `separator` are. For parts this short it takes a third
/// of the instructions of `str::split`.
fn places(text: &str, separator: u8) -> impl Iterator<Item = Range<usize>> {
    let mut start = 0;
    let ends = memchr::memchr_iter(separator, text.as_bytes()).chain([text.len()]);
    ends.map(move |end| std::mem::replace(&mut start, end + 1)..end)
}

/// The parts themselves.
fn parts(text: &str, separator: u8) -> impl Iterator<Item = &str> {
    places(text, separator).map(|place| &text[place])
}

/// Like `Iterator::any`, but without a branch for each byte, so that it vectorises.
fn has_any(bytes: &[u8], is_wanted: impl Fn(u8) -> bool) -> bool {
    bytes.iter().fold(false, |any, byte| any | is_wanted(*byte))
}

/// The only value of a header.
fn single<'r>(headers: &'r Headers, name: &str) -> Result<Option<&'r str>, Error> {
    let mut values = headers.all(name);
    let (Some(value), next) = (values.next(), values.next()) else { return Ok(None) };
    if next.is_some() {
        return Err(incomplete(&format!("The header {name} must be there once.")));
    }
    ascii(value)
        .map(Some)
        .ok_or_else(|| incomplete(&format!("The header {name} must be ASCII text.")))
}

impl<'r> Claim<'r> {
    /// Reads the claim of a request.
    ///
    /// # Errors
    /// If there is none, or it is not complete.
    pub(crate) fn read(head: &Head<'r>) -> Result<Claim<'r>, Error> {
        let in_url = |name: &str| head.parameter(name);
        match (single(head.headers, "authorization")?, in_url("X-Amz-Signature")) {
            (Some(_), Some(_)) => {
                Err(incomplete("The request is signed twice: in its URL and in its header."))
            }
            (Some(header), None) => {
                let date = single(head.headers, "x-amz-date")?;
                Claim::of_header(header, date)
            }
            (None, Some(signature)) => {
                let parameter = |name: &str| match in_url(name) {
                    Some(value) => decoded(value, Plus::Space),
                    None => Err(incomplete(&format!("The URL must have the parameter {name}."))),
                };
                if parameter("X-Amz-Algorithm")? != ALGORITHM {
                    return Err(incomplete("The algorithm must be AWS4-HMAC-SHA256."));
                }
                let expires = parameter("X-Amz-Expires")?.parse::<i64>().ok();
                let expires_s = expires
                    .filter(|s| (1..=EXPIRES_MAX_S).contains(s))
                    .ok_or_else(|| incomplete("X-Amz-Expires must be from 1 to 604800 seconds."))?;
                let (credential, signed) =
                    (parameter("X-Amz-Credential")?, parameter("X-Amz-SignedHeaders")?);
                let timestamp = parameter("X-Amz-Date")?;
                Claim::new(credential, signed, signature, timestamp, Some(expires_s))
            }
            (None, None) => Err(crate::common::access::unsigned()),
        }
    }

    fn of_header(header: &'r str, date: Option<&'r str>) -> Result<Claim<'r>, Error> {
        let list = header.strip_prefix(ALGORITHM).filter(|rest| rest.starts_with(' '));
        let list = list.ok_or_else(|| {
            incomplete("The header Authorization must begin with AWS4-HMAC-SHA256.")
        })?;
        let (mut credential, mut signed, mut signature) = (None, None, None);
        for part in parts(list, b',').map(str::trim_ascii) {
            credential = credential.or_else(|| part.strip_prefix("Credential="));
            signed = signed.or_else(|| part.strip_prefix("SignedHeaders="));
            signature = signature.or_else(|| part.strip_prefix("Signature="));
        }
        let missing =
            |name: &str| incomplete(&format!("Authorization header requires '{name}' parameter."));
        let date = date.ok_or_else(|| {
            incomplete("Authorization header requires existence of a 'X-Amz-Date' header.")
        })?;
        let credential = credential.ok_or_else(|| missing("Credential"))?;
        let signed = signed.ok_or_else(|| missing("SignedHeaders"))?;
        let signature = signature.ok_or_else(|| missing("Signature"))?;
        Claim::new(credential.into(), signed.into(), signature, date.into(), None)
    }

    fn new(
        credential: Cow<'r, str>,
        signed_headers: Cow<'r, str>,
        signature: &str,
        timestamp: Cow<'r, str>,
        expires_s: Option<i64>,
    ) -> Result<Claim<'r>, Error> {
        let malformed = || {
            incomplete("Credential must have the form KEY/YYYYMMDD/REGION/SERVICE/aws4_request.")
        };
        let mut from_the_end = memchr::memrchr_iter(b'/', credential.as_bytes());
        let mut slashes = [0; 4];
        for slash in slashes.iter_mut().rev() {
            *slash = from_the_end.next().ok_or_else(malformed)?;
        }
        let [key_end, date_end, region_end, service_end] = slashes;
        let has_all = key_end > 0 && region_end > date_end + 1 && service_end > region_end + 1;
        if !has_all || credential[service_end + 1..] != *TERMINATOR {
            return Err(malformed());
        }
        let date = &credential[key_end + 1..date_end];
        let signed_s = unix_time(&timestamp).ok_or_else(|| {
            incomplete("Date must be in ISO-8601 'basic format', like 20150830T123600Z.")
        })?;
        if !timestamp.starts_with(date) || date.len() != 8 {
            return Err(incomplete("The date in Credential must be that of X-Amz-Date."));
        }
        let signature = bytes_of(signature)
            .ok_or_else(|| incomplete("Signature must be 64 hexadecimal digits."))?;
        let mut signed_names = Vec::with_capacity(8);
        signed_names.extend(places(&signed_headers, b';'));
        let claim = Claim {
            credential,
            slashes,
            timestamp,
            signed_s,
            signed_headers,
            signed_names,
            signature,
            expires_s,
        };
        let is_sorted = claim.signed_names().is_sorted_by(|one, next| one < next);
        if !is_sorted || has_any(claim.signed_headers.as_bytes(), |byte| byte.is_ascii_uppercase())
        {
            return Err(incomplete(
                "SignedHeaders must be in lower case, in order, and each once.",
            ));
        }
        Ok(claim)
    }

    fn signed_names(&self) -> impl Iterator<Item = &str> {
        self.signed_names.iter().map(|name| &self.signed_headers[name.clone()])
    }

    /// The id of the access key.
    pub(crate) fn key_id(&self) -> &str {
        &self.credential[..self.slashes[0]]
    }

    /// `DATE/REGION/SERVICE/aws4_request`
    pub(crate) fn scope(&self) -> &str {
        &self.credential[self.slashes[0] + 1..]
    }

    /// The region that the client has asked.
    pub(crate) fn region(&self) -> &str {
        &self.credential[self.slashes[1] + 1..self.slashes[2]]
    }

    /// The service that the client has asked, like `sqs`.
    pub(crate) fn service(&self) -> &str {
        &self.credential[self.slashes[2] + 1..self.slashes[3]]
    }

    /// Checks that it is neither old nor of the future.
    ///
    /// # Errors
    /// If it is; clients correct their clocks by the header `Date` of the answer.
    pub(crate) fn check_time(&self, now_s: i64) -> Result<(), Error> {
        let (signed, signed_s) = (&*self.timestamp, self.signed_s);
        if signed_s > now_s + SKEW_S {
            let (now, latest) = (iso(now_s), iso(now_s + SKEW_S));
            let text = format!(
                "Signature not yet current: {signed} is still later than {latest} ({now} + 15 min.)"
            );
            return Err(Error::new(Code::RequestExpired, text));
        }
        let valid_s = self.expires_s.unwrap_or(SKEW_S);
        if signed_s + valid_s < now_s {
            let text = match self.expires_s {
                Some(_) => "Request has expired.".to_owned(),
                None => format!(
                    "Signature expired: {signed} is now earlier than {} ({} - 15 min.)",
                    iso(now_s - SKEW_S),
                    iso(now_s)
                ),
            };
            return Err(Error::new(Code::RequestExpired, text));
        }
        Ok(())
    }

    /// Checks that what matters is signed: the host, and every header that AWS gives a meaning.
    ///
    /// # Errors
    /// If something is not.
    pub(crate) fn check_signed_headers(&self, headers: &Headers) -> Result<(), Error> {
        let is_signed =
            |name: &[u8]| self.signed_names().any(|each| field_of(each).as_bytes() == name);
        let of_aws = headers.names().filter(|name| name.starts_with(b"x-amz-"));
        match of_aws.chain([&b"host"[..]]).find(|name| !is_signed(name)) {
            None => Ok(()),
            Some(name) => {
                let text = format!("'{}' must be a signed header.", name.escape_ascii());
                Err(Error::new(Code::SignatureDoesNotMatch, text))
            }
        }
    }

    /// Whether `key`, the signing key for its scope, has made the signature, if the client has sent
    /// its request to `host`. That takes the same time wherever it differs.
    pub(crate) fn is_made_by(
        &self,
        key: &hmac::Key,
        head: &Head<'_>,
        body_hash: &[u8],
        host: Option<&str>,
    ) -> bool {
        let text = self.text_to_sign(head, body_hash, host);
        hmac::verify(key, &text, &self.signature).is_ok()
    }

    fn text_to_sign(&self, head: &Head<'_>, body_hash: &[u8], host: Option<&str>) -> Vec<u8> {
        let mut text = self.canonical_request(head, body_hash, host);
        let hash = hash_of(&text);
        text.clear();
        for line in [ALGORITHM, &self.timestamp, self.scope()] {
            write_line(&mut text, line.as_bytes());
        }
        text.extend_from_slice(&hash);
        text
    }

    fn canonical_request(&self, head: &Head<'_>, body_hash: &[u8], host: Option<&str>) -> Vec<u8> {
        let mut text = Vec::with_capacity(512);
        write_line(&mut text, head.method.as_bytes());
        if head.path == "/" && head.query.is_empty() {
            text.extend_from_slice(b"/\n\n");
        } else {
            write_line(&mut text, canonical_path(head.path).as_bytes());
            write_line(&mut text, canonical_query(head.query).as_bytes());
        }
        for name in self.signed_names() {
            text.extend_from_slice(name.as_bytes());
            text.push(b':');
            match (field_of(name), host) {
                ("host", Some(host)) => text.extend_from_slice(host.as_bytes()),
                (field, _) => write_header(&mut text, head.headers, field),
            }
            text.push(b'\n');
        }
        text.push(b'\n');
        write_line(&mut text, self.signed_headers.as_bytes());
        text.extend_from_slice(body_hash);
        text
    }
}

/// The header field that a signed name stands for. Over HTTP/2 the JavaScript SDK signs
/// `:authority`, which arrives here as `host`, also through a proxy that speaks HTTP/1.1.
#[inline]
fn field_of(signed_name: &str) -> &str {
    if signed_name == ":authority" { "host" } else { signed_name }
}

#[inline(never)]
fn write_line(out: &mut Vec<u8>, line: &[u8]) {
    out.extend_from_slice(line);
    out.push(b'\n');
}

/// The SHA-256 of `bytes`, in hexadecimal digits.
#[inline(never)]
pub(crate) fn hash_of(bytes: &[u8]) -> [u8; 64] {
    let mut digits = [0; 64];
    write_hex(digest::digest(&digest::SHA256, bytes).as_ref(), &mut digits);
    digits
}

/// The key that signs requests of a scope, made of an access key's secret.
pub(crate) fn signing_key(secret: &str, scope: &str) -> hmac::Key {
    let first = format!("AWS4{secret}");
    let mut key = hmac::Key::new(hmac::HMAC_SHA256, first.as_bytes());
    for part in scope.split('/') {
        key = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
    }
    key
}

/// The path without empty parts and dots, and with percent signs for what is not a plain character:
/// also for the percent signs that it has.
#[inline(never)]
fn canonical_path(path: &str) -> String {
    let mut out = String::new();
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    for part in &parts {
        out.push('/');
        encode(&mut out, part.as_bytes());
    }
    if parts.is_empty() || path.ends_with('/') {
        out.push('/');
    }
    out
}

/// The parameters in order, without the signature.
#[inline(never)]
fn canonical_query(query: &str) -> String {
    let mut out = String::new();
    let mut pairs: Vec<(String, String)> = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if name != "X-Amz-Signature" {
            pairs.push((encoded_once(name), encoded_once(value)));
        }
    }
    pairs.sort_unstable();
    for (at, (name, value)) in pairs.iter().enumerate() {
        if at > 0 {
            out.push('&');
        }
        out.push_str(name);
        out.push('=');
        out.push_str(value);
    }
    out
}

/// What clients may write in several ways, as they sign it: valid escapes stay, in upper case, and
/// `+` is a space.
fn encoded_once(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let bytes = text.as_bytes();
    let mut at = 0;
    while at < bytes.len() {
        let digit = |at: usize| bytes.get(at).copied().and_then(crate::common::form::hex);
        match (bytes[at], digit(at + 1), digit(at + 2)) {
            (b'%', Some(high), Some(low)) => {
                encode(&mut out, &[high << 4 | low]);
                at += 3;
            }
            (byte, ..) => {
                encode(&mut out, &[if byte == b'+' { b' ' } else { byte }]);
                at += 1;
            }
        }
    }
    out
}

/// Writes bytes with percent signs for all but plain characters.
pub(crate) fn encode(out: &mut String, bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    for &byte in bytes {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            out.push(byte.into());
        } else {
            out.push('%');
            out.push(DIGITS[usize::from(byte >> 4)].into());
            out.push(DIGITS[usize::from(byte & 15)].into());
        }
    }
}

/// The values of a header, joined by commas, with one space where there were several.
fn write_header(out: &mut Vec<u8>, headers: &Headers, name: &str) {
    for (at, value) in headers.all(name).enumerate() {
        if at > 0 {
            out.push(b',');
        }
        if has_any(value, |byte| !byte.is_ascii_graphic()) {
            write_words(out, value);
        } else {
            out.extend_from_slice(value);
        }
    }
}

#[inline(never)]
fn write_words(out: &mut Vec<u8>, value: &[u8]) {
    for (at, word) in String::from_utf8_lossy(value).split_ascii_whitespace().enumerate() {
        if at > 0 {
            out.push(b' ');
        }
        out.extend_from_slice(word.as_bytes());
    }
}

/// The bytes of 64 hexadecimal digits in lower case.
fn bytes_of(digits: &str) -> Option<[u8; 32]> {
    let digits: &[u8; 64] = digits.as_bytes().try_into().ok()?;
    if has_any(digits, |digit| !matches!(digit, b'0'..=b'9' | b'a'..=b'f')) {
        return None;
    }
    // '0' is 0x30 and 'a' is 0x61.
    let value = |at: usize| (digits[at] & 15) + 9 * (digits[at] >> 6);
    Some(std::array::from_fn(|at| value(2 * at) << 4 | value(2 * at + 1)))
}

/// Seconds since 1970 of a time like `20150830T123600Z`. Every request has one, so no format string
/// is interpreted.
fn unix_time(text: &str) -> Option<i64> {
    let bytes = text.as_bytes();
    if bytes.len() != 16 || bytes[8] != b'T' || bytes[15] != b'Z' {
        return None;
    }
    let add = |sum: u32, digit: &u8| Some(10 * sum + char::from(*digit).to_digit(10)?);
    let number = |from: usize, to: usize| bytes[from..to].iter().try_fold(0, add);
    let (year, month, day) = (number(0, 4)?, number(4, 6)?, number(6, 8)?);
    let (hour, minute, second) = (number(9, 11)?, number(11, 13)?, number(13, 15)?);
    if !(1..=31).contains(&day) || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    // Counted from the first of the month, because jiff has no leap seconds.
    let first = Date::new(year.try_into().ok()?, month.try_into().ok()?, 1).ok()?;
    let offset_s = (day - 1) * 86_400 + hour * 3_600 + minute * 60 + second;
    Some(first.duration_since(const { date(1970, 1, 1) }).as_secs() + i64::from(offset_s))
}

/// The time as clients write it.
fn iso(unix_s: i64) -> String {
    Timestamp::from_second(unix_s).unwrap_or_default().strftime("%Y%m%dT%H%M%SZ").to_string()
}

#[cfg(test)]
mod tests;
