//! The formats of Redshift's `CopyOptions`, and the notation of values for PostgreSQL.

use std::iter::Peekable;
use std::slice::Iter;

use super::command::Token;

const SUPPORTED: &str = "for PostgreSQL the options are JSON 'auto', JSON 'auto ignorecase', CSV, \
    QUOTE, DELIMITER, NULL AS, TIMEFORMAT, TIMEZONE, DATEFORMAT 'auto' and ON CONFLICT";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RowFormat {
    Delimited { delimiter: u8, null: String },
    Csv { delimiter: u8, quote: u8, null: String },
    Json { ignores_case: bool },
}

impl RowFormat {
    pub(crate) fn of(options: &[Token]) -> Result<RowFormat, String> {
        let (mut is_csv, mut json) = (false, None);
        let (mut delimiter, mut quote, mut null) = (None, None, None);
        let mut tokens = options.iter().peekable();
        while let Some(token) = tokens.next() {
            let name = token.to_string().to_ascii_uppercase();
            let unsupported = || format!("{name} is not supported with this value; {SUPPORTED}");
            match (name.as_str(), argument(&mut tokens)) {
                ("FORMAT", None) => {}
                ("CSV", None) => is_csv = true,
                ("JSON", Some(how)) if how == "auto" => json = Some(false),
                ("JSON", Some(how)) if how == "auto ignorecase" => json = Some(true),
                ("DATEFORMAT", Some(how)) if how == "auto" => {}
                ("DELIMITER", Some(text)) => {
                    delimiter = Some(separator(&text).ok_or_else(unsupported)?)
                }
                ("QUOTE", Some(text)) => quote = Some(separator(&text).ok_or_else(unsupported)?),
                ("NULL", Some(text)) if !text.contains(['\0', '\n', '\r']) => null = Some(text),
                (_, None) => return Err(format!("{name} is not supported; {SUPPORTED}")),
                _ => return Err(unsupported()),
            }
        }
        Ok(match (json, is_csv, delimiter, quote, null) {
            (Some(ignores_case), false, None, None, None) => RowFormat::Json { ignores_case },
            (None, true, delimiter, quote, null) => RowFormat::Csv {
                delimiter: delimiter.unwrap_or(b','),
                quote: quote.unwrap_or(b'"'),
                null: null.unwrap_or_default(),
            },
            (None, false, delimiter, None, null) => RowFormat::Delimited {
                delimiter: delimiter.unwrap_or(b'|'),
                null: null.unwrap_or_else(|| "\\N".into()),
            },
            _ => {
                return Err(
                    "QUOTE requires CSV, and JSON cannot be combined with them, DELIMITER or NULL"
                        .into(),
                );
            }
        })
    }
}

/// A string constant that does not depend on the server's settings.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// Appends a value in the text format of `COPY`.
pub(super) fn write_text(text: Option<&str>, out: &mut Vec<u8>) {
    let Some(text) = text else { return out.extend(b"\\N") };
    for byte in text.bytes() {
        match byte {
            b'\\' | b'\t' => out.extend([b'\\', byte]),
            b'\n' => out.extend(b"\\n"),
            b'\r' => out.extend(b"\\r"),
            _ => out.push(byte),
        }
    }
}

/// The string after an option's name, and after `AS`.
pub(super) fn argument(tokens: &mut Peekable<Iter<'_, Token>>) -> Option<String> {
    tokens.next_if(|token| token.is_word("as"));
    let Some(Token::Text(text)) = tokens.next_if(|token| matches!(token, Token::Text(_))) else {
        return None;
    };
    let octal = text.strip_prefix('\\').and_then(|digits| u8::from_str_radix(digits, 8).ok());
    Some(octal.map_or_else(
        || text.replace("\\t", "\t").replace("\\\\", "\\"),
        |byte| char::from(byte).into(),
    ))
}

fn separator(text: &str) -> Option<u8> {
    let [byte] = *text.as_bytes() else { return None };
    (!byte.is_ascii_alphanumeric() && !b"\0\n\r\\.".contains(&byte)).then_some(byte)
}

#[cfg(test)]
mod tests {
    use super::super::command::tokens;
    use super::*;

    fn read(options: &str) -> Result<RowFormat, String> {
        RowFormat::of(&tokens(options)?)
    }

    #[test]
    fn options_without_a_counterpart_are_refused() {
        for options in ["maxerror 10", "json 's3://b/paths'", "json 'auto' csv", "delimiter 'ab'"] {
            assert!(read(options).is_err(), "{options}");
        }
        let expected = RowFormat::Delimited { delimiter: b'\t', null: "'".into() };
        assert_eq!(read(r"delimiter as '\t' null '\''"), Ok(expected));
    }
}
