//! The clauses of JSON functions that sqlparser does not read.

use isthmus_query_protocol::Problem;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::is_word;
use crate::problem;

/// `JSON_OBJECT(KEY 'a' VALUE b)` becomes `JSON_OBJECT('a', b)`.
pub fn rewrite(tokens: &[TokenWithSpan]) -> Result<Vec<TokenWithSpan>, Problem> {
    // The token before each open parenthesis.
    let (mut out, mut calls) = (Vec::<TokenWithSpan>::new(), Vec::new());
    for (at, current) in tokens.iter().enumerate() {
        let near = |by| tokens.get(at.wrapping_add_signed(by)).map_or(&Token::EOF, |it| &it.token);
        let is_in = |name| calls.last().is_some_and(|call| is_word(call, name));
        let is = |by, word| is_word(near(by), word);
        let is_text = |by| matches!(near(by), Token::SingleQuotedString(_));
        let mut token = current.clone();
        if is_in("JSON_OBJECT") {
            if is(0, "KEY") && is_text(1) {
                continue;
            } else if is_text(-1) && (is(0, "VALUE") || *near(0) == Token::Colon) {
                token.token = Token::Comma;
            }
        } else if ["JSON_VALUE", "JSON_QUERY", "JSON_EXISTS"].into_iter().any(is_in)
            && (is(0, "ON") || is(0, "WITH") || is(0, "WITHOUT"))
        {
            let message = "ON EMPTY, ON ERROR and WRAPPER are not supported: a missing value is \
                NULL, so use COALESCE for a default";
            return Err(problem::at(current.span.start, message));
        }
        match token.token {
            Token::LParen => calls.push(near(-1).clone()),
            Token::RParen => drop(calls.pop()),
            _ => {}
        }
        out.push(token);
    }
    Ok(out)
}
