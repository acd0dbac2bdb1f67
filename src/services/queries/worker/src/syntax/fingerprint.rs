//! Recognises a script after a change of its comments or layout.

use isthmus_query_protocol::Problem;
use sqlparser::dialect::GenericDialect;
use sqlparser::tokenizer::{Token, Tokenizer};

use crate::problem;

/// FNV-1a. Fingerprints are stored, so the hash must not change between releases.
const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const PRIME: u128 = (1 << 88) + 0x13b;

/// A hash of the tokens of `sql`.
pub fn fingerprint(sql: &str) -> Result<String, Problem> {
    let tokens = Tokenizer::new(&GenericDialect, sql.trim_start_matches('\u{feff}')).tokenize();
    let mut tokens = tokens.map_err(|error| problem::at(error.location, error.message))?;
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    while tokens.pop_if(|last| *last == Token::SemiColon).is_some() {}
    // No text contains the byte 0xff.
    let bytes = tokens.iter().flat_map(|it| it.to_string().into_bytes().into_iter().chain([0xff]));
    let hash = bytes.fold(BASIS, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME));
    Ok(format!("{hash:032x}"))
}
