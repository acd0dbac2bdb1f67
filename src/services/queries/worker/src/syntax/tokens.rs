//! Rewrites Flink's syntax into tokens that sqlparser reads. Positions stay those of the user's text.

use isthmus_query_protocol::Problem;
use sqlparser::dialect::GenericDialect;
use sqlparser::tokenizer::{Span, Token, TokenWithSpan, Tokenizer, Whitespace};

use super::is_word;
use crate::problem;

/// The function that stands for `PARTITION BY` among the arguments of a window function.
pub const PARTITION_BY: &str = "PARTITION_BY";

pub fn read(sql: &str) -> Result<Vec<TokenWithSpan>, Problem> {
    let tokens = Tokenizer::new(&GenericDialect, sql).tokenize_with_location();
    let mut tokens = tokens.map_err(|error| problem::at(error.location, error.message))?;
    if let Some(hint) = tokens.iter().find(|token| is_hint(&token.token)) {
        let message = "hints are not supported: set options in the table's WITH clause";
        return Err(problem::at(hint.span.start, message));
    }
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let tokens = super::json::rewrite(&tokens)?;

    let mut out: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    let mut rest = tokens.as_slice();
    while let [first, after @ ..] = rest {
        rest = after;
        let is_argument =
            out.last().is_some_and(|last| matches!(last.token, Token::LParen | Token::RArrow));
        match after.first().map(|next| &next.token) {
            Some(Token::Lt) if is_word(&first.token, "ROW") => add(&mut out, first.span, "STRUCT"),
            Some(next)
                if is_word(&first.token, "MAP") && (*next == Token::Lt || has_entries(after)) =>
            {
                let message = "MAP is not supported: use ROW<…>, or STRING and JSON_VALUE";
                return Err(problem::at(first.span.start, message));
            }
            _ if is_word(&first.token, "TIMESTAMP_LTZ") => add(&mut out, first.span, "TIMESTAMP"),
            Some(Token::Word(_)) if is_argument && is_word(&first.token, "TABLE") => {
                rest = table_argument(&mut out, first.span, after);
            }
            _ => out.push(first.clone()),
        }
    }
    Ok(out)
}

/// `['key', …`, as opposed to the subscript of a column named `map`.
fn has_entries(tokens: &[TokenWithSpan]) -> bool {
    matches!(tokens, [open, _, comma, ..] if open.token == Token::LBracket && comma.token == Token::Comma)
}

fn is_hint(token: &Token) -> bool {
    matches!(token, Token::Whitespace(Whitespace::MultiLineComment(text)) if text.starts_with('+'))
}

/// `TABLE t PARTITION BY k` becomes `(SELECT * FROM t), PARTITION_BY(k)`. `tokens` begin with `t`.
fn table_argument<'a>(
    out: &mut Vec<TokenWithSpan>,
    span: Span,
    tokens: &'a [TokenWithSpan],
) -> &'a [TokenWithSpan] {
    add(out, span, "( SELECT * FROM");
    out.push(tokens[0].clone());
    add(out, span, ")");
    match &tokens[1..] {
        [partition, by, key, rest @ ..]
            if is_word(&partition.token, "PARTITION") && is_word(&by.token, "BY") =>
        {
            add(out, partition.span, &format!(", {PARTITION_BY}"));
            let is_list = key.token == Token::LParen;
            add(out, key.span, if is_list { "" } else { "(" });
            out.push(key.clone());
            add(out, key.span, if is_list { "" } else { ")" });
            rest
        }
        rest => rest,
    }
}

fn add(out: &mut Vec<TokenWithSpan>, span: Span, text: &str) {
    out.extend(text.split_whitespace().map(|word| {
        let token = match word {
            "(" => Token::LParen,
            ")" => Token::RParen,
            "*" => Token::Mul,
            "," => Token::Comma,
            word => Token::make_keyword(word),
        };
        TokenWithSpan::new(token, span)
    }));
}
