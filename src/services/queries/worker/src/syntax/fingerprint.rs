//! Recognises a script after a change of its comments, its layout, the rows of its `VALUES`, or how
//! long `OVER` remembers a key.

use isthmus_query_protocol::Problem;
use sqlparser::dialect::GenericDialect;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, Tokenizer};

use crate::problem;

/// FNV-1a. Fingerprints are stored, so the hash must not change between releases.
const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const PRIME: u128 = (1 << 88) + 0x13b;

/// A hash of the tokens of `sql`, and one that has `state_types` instead of the rows of `VALUES`.
pub fn fingerprints(sql: &str, state_types: &[String]) -> Result<(String, String), Problem> {
    let tokens = Tokenizer::new(&GenericDialect, sql.trim_start_matches('\u{feff}')).tokenize();
    let mut tokens = tokens.map_err(|error| problem::at(error.location, error.message))?;
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    while tokens.pop_if(|last| *last == Token::SemiColon).is_some() {}
    let (mut kept, mut rest) = (Vec::new(), &tokens[..]);
    while let [token, after @ ..] = after_state_ttl(rest) {
        rest = after;
        kept.push(token.to_string());
        if is_keyword(token, Keyword::VALUES) {
            rest = after_rows(rest);
        }
    }
    kept.extend_from_slice(state_types);
    Ok((hash(tokens.iter().map(Token::to_string)), hash(kept.into_iter())))
}

/// Skips that option with one of its commas, so that setting it keeps the state.
fn after_state_ttl(tokens: &[Token]) -> &[Token] {
    match tokens {
        [Token::Comma, Token::SingleQuotedString(key), Token::Eq, _, rest @ ..]
        | [Token::SingleQuotedString(key), Token::Eq, _, Token::Comma, rest @ ..]
            if key == "over.state-ttl" =>
        {
            rest
        }
        _ => tokens,
    }
}

fn is_keyword(token: &Token, keyword: Keyword) -> bool {
    matches!(token, Token::Word(word) if word.keyword == keyword)
}

/// Skips rows in parentheses, and the commas between them.
fn after_rows(tokens: &[Token]) -> &[Token] {
    let (mut depth, mut end) = (0, 0);
    for (at, token) in tokens.iter().enumerate() {
        match token {
            Token::LParen => depth += 1,
            Token::RParen if depth > 0 => {
                depth -= 1;
                end = at + 1;
            }
            _ if depth > 0 || *token == Token::Comma || is_keyword(token, Keyword::ROW) => {}
            _ => break,
        }
    }
    &tokens[end..]
}

fn hash(texts: impl Iterator<Item = String>) -> String {
    // No text contains the byte 0xff.
    let bytes = texts.flat_map(|text| text.into_bytes().into_iter().chain([0xff]));
    let hash = bytes.fold(BASIS, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME));
    format!("{hash:032x}")
}
