//! Finds the document in a request, which may be an upload from a form.

use isthmus_definitions::Document;
use memchr::memmem;

use crate::api::ApiError;

/// The document inside of a request with this body.
///
/// # Errors
/// If it is not a JSON object, or the form has no file.
pub(super) fn from_request(content_type: Option<&str>, body: &[u8]) -> Result<Document, ApiError> {
    let is_form = |kind: &&str| kind.trim_start().to_ascii_lowercase().starts_with("multipart/");
    let file = match content_type.filter(is_form) {
        Some(content_type) => file_of_form(content_type, body)?,
        None => body,
    };
    Ok(Document::parse(file)?)
}

/// The file in a `multipart/form-data` body (RFC 7578): the part called `file`, as RabbitMQ wants
/// it, or else the first part.
fn file_of_form<'b>(content_type: &str, body: &'b [u8]) -> Result<&'b [u8], ApiError> {
    let no_file = || {
        let text = "definitions: the form contains no file; send it with \
                    curl -F file=@definitions.json";
        ApiError::Invalid(text.to_owned())
    };
    let boundary = parameter(content_type, "boundary").ok_or_else(no_file)?;
    let delimiter = format!("\r\n--{boundary}");
    // The first delimiter may be at the very beginning, without a line end before it.
    let first = memmem::find(body, &delimiter.as_bytes()[2..]).ok_or_else(no_file)?;
    let mut rest = &body[first + delimiter.len() - 2..];
    let mut first_part = None;
    // `--` behind a delimiter ends the form.
    while !rest.starts_with(b"--") {
        let head_len = memmem::find(rest, b"\r\n\r\n").ok_or_else(no_file)?;
        let (head, content) = (&rest[..head_len], &rest[head_len + 4..]);
        let len = memmem::find(content, delimiter.as_bytes()).ok_or_else(no_file)?;
        let head = String::from_utf8_lossy(head);
        if head.lines().any(|line| parameter(line, "name").as_deref() == Some("file")) {
            return Ok(&content[..len]);
        }
        first_part = first_part.or(Some(&content[..len]));
        rest = &content[len + delimiter.len()..];
    }
    first_part.ok_or_else(no_file)
}

/// A parameter of a header, such as `boundary` in `multipart/form-data; boundary=abc`.
fn parameter(header: &str, name: &str) -> Option<String> {
    header.split(';').skip(1).find_map(|part| {
        let (key, value) = part.split_once('=')?;
        let is_it = key.trim().eq_ignore_ascii_case(name);
        is_it.then(|| value.trim().trim_matches('"').to_owned())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TEXT: &str = "{\"vhosts\": [{\"name\": \"café\"}]}\r\n";

    #[test]
    fn files_in_forms_are_read() {
        let part = |name: &str, content: &str| {
            format!("--x-1\r\nContent-Disposition: form-data; {name}\r\nX: y\r\n\r\n{content}\r\n")
        };
        let file = part("name=\"file\"; filename=\"a.json\"", TEXT);
        let other = part("name=\"redirect\"; filename=\"file\"", "/--x-1");
        for body in [
            format!("{file}--x-1--\r\n"),
            format!("{other}{file}--x-1--"),
            format!("preamble\r\n{file}{other}--x-1--\r\n"),
            format!("{}--x-1--\r\n", part("name=\"upload\"", TEXT)),
        ] {
            for content_type in [
                "multipart/form-data; boundary=x-1",
                "Multipart/Form-Data;charset=x; Boundary=\"x-1\"",
            ] {
                let document = from_request(Some(content_type), body.as_bytes());
                assert_eq!(
                    json!(document.expect("read")),
                    json!({ "vhosts": [{ "name": "café" }] }),
                    "{body}"
                );
            }
        }
        let form = Some("multipart/form-data; boundary=x-1");
        for body in ["", "--x-1--\r\n", "--x-1\r\nno end", "--x-1\r\nA: b\r\n\r\nno end"] {
            let refused = from_request(form, body.as_bytes()).expect_err(body).to_string();
            assert!(refused.contains("curl -F file=@"), "{refused}");
        }
        // curl calls every other body a form, too.
        let other = Some("application/x-www-form-urlencoded");
        assert!(from_request(other, TEXT.as_bytes()).is_ok());
    }
}
