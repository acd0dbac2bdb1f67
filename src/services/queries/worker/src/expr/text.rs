//! Functions of text.

use arrow::datatypes::DataType::{Binary, Int32, Utf8};
use datafusion_common::{Result, exec_err, plan_err};
use datafusion_expr::{Operator, binary_expr};
use datafusion_functions::{encoding, string, unicode};
use isthmus_query_protocol::RECORD_BYTES_MAX;
use md5::{Digest, Md5};

use super::kernel::{map, map_text};
use super::types::all_to;
use super::{Typed, conditional, misuse, unsupported};

pub const NAMES: &str = "upper lower reverse ltrim rtrim btrim char_length character_length instr \
    locate concat concat_ws replace substring substr left right lpad rpad split_index initcap ascii \
    chr md5 translate overlay encode decode";

pub fn concat(a: &Typed, b: &Typed) -> Result<Typed> {
    Ok(Typed {
        expr: binary_expr(a.text()?.expr, Operator::StringConcat, b.text()?.expr),
        kind: Utf8,
    })
}

pub fn call(name: &str, arguments: &[Typed]) -> Result<Typed> {
    let texts = || all_to(arguments, &Utf8);
    let native = |function, kind| Ok(Typed::native(&function, &texts()?, &kind));
    match (name, arguments) {
        ("upper", [_]) => native(string::upper(), Utf8),
        ("lower", [_]) => native(string::lower(), Utf8),
        ("reverse", [_]) => native(unicode::reverse(), Utf8),
        ("ltrim", [_] | [_, _]) => native(string::ltrim(), Utf8),
        ("rtrim", [_] | [_, _]) => native(string::rtrim(), Utf8),
        ("btrim", [_] | [_, _]) => native(string::btrim(), Utf8),
        ("char_length" | "character_length", [_]) => native(unicode::character_length(), Int32),
        ("instr", [_, _]) => native(unicode::strpos(), Int32),
        ("locate", [part, text]) => call("instr", &[text.clone(), part.clone()]),
        ("concat", [first, rest @ ..]) => rest.iter().try_fold(first.text()?, |a, b| concat(&a, b)),
        ("concat_ws", [_, _, ..]) => native(string::concat_ws(), Utf8),
        ("replace", [text, old, new]) => {
            let arguments =
                [text.text()?, not_empty(old, "the text that REPLACE finds")?, new.text()?];
            Ok(Typed::native(&string::replace(), &arguments, &Utf8))
        }
        ("substring" | "substr", [text, start]) => {
            call(name, &[text.clone(), start.clone(), Typed::literal(i32::MAX)])
        }
        ("substring" | "substr", [text, start, length]) => {
            map_text(name, &[text.text()?, start.integer()?, length.integer()?], |row| {
                Ok(substring(row.text(0), row.integer(1), row.integer(2)).map(Into::into))
            })
        }
        ("left", [text, length]) => map_text(name, &[text.text()?, length.integer()?], |row| {
            Ok(Some(split(row.text(0), row.integer(1)).0.into()))
        }),
        ("right", [text, length]) => map_text(name, &[text.text()?, length.integer()?], |row| {
            let skipped = row.text(0).chars().count() as i64 - row.integer(1).max(0);
            Ok(Some(split(row.text(0), skipped).1.into()))
        }),
        ("lpad" | "rpad", [text, length, filler]) => {
            let is_left = name == "lpad";
            map_text(name, &[text.text()?, length.integer()?, filler.text()?], move |row| {
                Ok(pad(row.text(0), row.integer(1), row.text(2), is_left)?.map(Into::into))
            })
        }
        ("split_index", [text, separator, index]) if !separator.kind.is_numeric() => {
            let separator = not_empty(separator, "the separator of SPLIT_INDEX")?;
            map_text(name, &[text.text()?, separator, index.integer()?], |row| {
                let (text, index) = (row.text(0), usize::try_from(row.integer(2)).ok());
                let part = index.filter(|_| !text.is_empty()).and_then(|at| {
                    match row.text(1).as_bytes() {
                        [byte] => text.split(char::from(*byte)).nth(at),
                        _ => text.split(row.text(1)).nth(at),
                    }
                });
                Ok(part.map(Into::into))
            })
        }
        ("translate", [text, from, to]) => {
            let or_empty =
                |it: &Typed| conditional::call("ifnull", &[it.text()?, Typed::literal("")]);
            Ok(Typed::native(
                &unicode::translate(),
                &[text.text()?, or_empty(from)?, or_empty(to)?],
                &Utf8,
            ))
        }
        ("initcap", [_]) => map_text(name, &texts()?, |row| {
            let letters = row.text(0).chars().scan(false, |is_in_word, it| {
                let continues = std::mem::replace(is_in_word, it.is_ascii_alphanumeric());
                Some(if continues { it.to_ascii_lowercase() } else { it.to_ascii_uppercase() })
            });
            Ok(Some(letters.collect()))
        }),
        // Flink would wrap these around at one byte.
        ("ascii", [_]) => map(name, &texts()?, &Int32, |row| match row.text(0).chars().next() {
            Some(first) if !first.is_ascii() => exec_err!("'{first}' is not an ASCII character"),
            first => Ok(Some(first.map_or(0, |it| it as i64))),
        }),
        ("chr", [code]) => map_text(name, &[code.integer()?], |row| match row.integer(0) {
            ..0 => Ok(Some("".into())),
            code @ ..256 => Ok(Some(char::from(code as u8).to_string().into())),
            code => exec_err!("CHR takes a code of up to 255, but found {code}"),
        }),
        ("md5", [_]) => {
            map_text(name, &texts()?, |row| Ok(Some(hex::encode(Md5::digest(row.text(0))).into())))
        }
        ("overlay", _) => unsupported(name, "SUBSTRING and ||"),
        // DataFusion's functions of these names take an encoding, and Flink's a character set.
        ("encode" | "decode", [_, to]) if matches!(to.constant_text(), Some("hex" | "base64")) => {
            Ok(match name {
                "encode" => Typed::native(&encoding::encode(), arguments, &Utf8),
                _ => Typed::native(&encoding::decode(), arguments, &Binary),
            })
        }
        ("encode" | "decode", _) => {
            plan_err!("ENCODE and DECODE take 'hex' or 'base64': use CAST for UTF-8")
        }
        _ => misuse(name, arguments),
    }
}

fn not_empty(text: &Typed, what: &'static str) -> Result<Typed> {
    map_text("not_empty", &[text.text()?], move |row| match row.text(0) {
        "" => exec_err!("{what} is empty"),
        text => Ok(Some(text.into())),
    })
}

/// The first `count` characters, and the rest.
fn split(text: &str, count: i64) -> (&str, &str) {
    text.split_at(text.char_indices().nth(count.max(0) as usize).map_or(text.len(), |it| it.0))
}

fn substring(text: &str, start: i64, length: i64) -> Option<&str> {
    let skipped = if start < 0 { text.chars().count() as i64 + start } else { (start - 1).max(0) };
    let rest = if skipped < 0 { "" } else { split(text, skipped).1 };
    (length >= 0).then(|| split(rest, length).0)
}

/// Flink counts UTF-16 code units here.
fn pad(text: &str, length: i64, filler: &str, is_left: bool) -> Result<Option<String>> {
    let length = match usize::try_from(length) {
        Ok(length) if length > RECORD_BYTES_MAX => {
            return exec_err!("text can be padded to at most {RECORD_BYTES_MAX} characters");
        }
        Ok(length) if !filler.is_empty() => length,
        _ => return Ok(None),
    };
    let mut units: Vec<u16> = text.encode_utf16().take(length).collect();
    let (at, missing) = (if is_left { 0 } else { units.len() }, length - units.len());
    units.splice(at..at, filler.encode_utf16().cycle().take(missing));
    Ok(Some(char::decode_utf16(units).map(|it| it.unwrap_or('?')).collect()))
}
