//! Splits a script into statements. sqlparser reads the queries; the rest is Flink's own syntax.

mod fingerprint;
mod json;
mod rewrite;
mod table;
mod tokens;

use isthmus_query_protocol::Problem;
use sqlparser::ast::{Ident, Query};
use sqlparser::dialect::GenericDialect;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{IsOptional, Parser, ParserError};
use sqlparser::tokenizer::{Location, Token};

pub use self::fingerprint::fingerprints;
use self::rewrite::rewritten;
pub use self::rewrite::{GROUP_WINDOWS, WINDOW_BOUNDS, is_unnest};
pub use self::table::{ColumnKind, CreateTable};
pub use self::tokens::PARTITION_BY;
use crate::problem;

pub enum Statement {
    Table(Box<CreateTable>),
    View {
        name: Ident,
        columns: Vec<Ident>,
        query: Box<Query>,
    },
    /// Only with `IF EXISTS`.
    Drop(Ident),
    Insert {
        table: Ident,
        columns: Vec<Ident>,
        query: Box<Query>,
    },
    Select(Box<Query>),
}

/// The statements of `sql`, each with its position.
pub fn parse(sql: &str) -> Result<Vec<(Location, Statement)>, Problem> {
    let tokens = tokens::read(sql.strip_prefix('\u{feff}').unwrap_or(sql))?;
    let end = tokens.last().map_or(Location::new(1, 1), |token| token.span.end);
    let mut parser = Parser::new(&GenericDialect).with_tokens_with_locations(tokens);
    statements(&mut parser).map_err(|error| problem::of_parser(error, end))
}

fn statements(parser: &mut Parser<'_>) -> Result<Vec<(Location, Statement)>, ParserError> {
    let (mut statements, mut is_in_set) = (Vec::new(), false);
    loop {
        while parser.consume_token(&Token::SemiColon) {}
        let first = parser.peek_token();
        if first.token == Token::EOF {
            return Ok(statements);
        }
        // All statements of a query commit together, so a statement set adds nothing.
        if words(parser, &["EXECUTE", "STATEMENT", "SET", "BEGIN"])
            || words(parser, &["BEGIN", "STATEMENT", "SET"])
        {
            is_in_set = true;
        } else if !(is_in_set && words(parser, &["END"])) {
            statements.push((first.span.start, statement(parser)?));
            if parser.peek_token().token != Token::EOF {
                parser.expect_token(&Token::SemiColon)?;
            }
        }
    }
}

fn statement(parser: &mut Parser<'_>) -> Result<Statement, ParserError> {
    if parser.parse_keyword(Keyword::CREATE) {
        let _ = parser.parse_keyword(Keyword::TEMPORARY);
        let kind = parser.expect_one_of_keywords(&[Keyword::TABLE, Keyword::VIEW])?;
        let _ = parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
        let name = parser.parse_identifier()?;
        if kind == Keyword::TABLE {
            return Ok(Statement::Table(Box::new(table::parse(parser, name)?)));
        }
        let columns = parser.parse_parenthesized_column_list(IsOptional::Optional, false)?;
        table::comment(parser)?;
        parser.expect_keyword(Keyword::AS)?;
        return Ok(Statement::View { name, columns, query: rewritten(parser.parse_query()?) });
    }
    if parser.parse_keyword(Keyword::DROP) {
        let _ = parser.parse_keyword(Keyword::TEMPORARY);
        parser.expect_one_of_keywords(&[Keyword::TABLE, Keyword::VIEW])?;
        parser.expect_keywords(&[Keyword::IF, Keyword::EXISTS])?;
        return Ok(Statement::Drop(parser.parse_identifier()?));
    }
    if is_word(&parser.peek_token().token, "SET") {
        let message = "SET is not supported. For windows in a time zone, add 'window.time-zone' = \
            'Europe/Berlin' to the WITH clause of the table that they read";
        return table::refuse(parser.peek_token().span.start, message);
    }
    if parser.parse_keyword(Keyword::INSERT) {
        parser.expect_keyword(Keyword::INTO)?;
        let table = parser.parse_identifier()?;
        let columns = match starts_query(parser) {
            true => Vec::new(),
            false => parser.parse_parenthesized_column_list(IsOptional::Optional, false)?,
        };
        let query = rewritten(parser.parse_query()?);
        return Ok(Statement::Insert { table, columns, query });
    }
    if starts_query(parser) {
        return Ok(Statement::Select(rewritten(parser.parse_query()?)));
    }
    parser.expected("CREATE TABLE, CREATE VIEW, INSERT INTO or SELECT", parser.peek_token())
}

fn starts_query(parser: &Parser<'_>) -> bool {
    let is_start = |token: Token| is_word(&token, "SELECT") || is_word(&token, "WITH");
    let first = parser.peek_token().token;
    if first == Token::LParen { is_start(parser.peek_nth_token(1).token) } else { is_start(first) }
}

fn is_word(token: &Token, expected: &str) -> bool {
    matches!(token, Token::Word(word)
        if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(expected))
}

/// Consumes all of `expected` or nothing. They need not be keywords of sqlparser.
fn words(parser: &mut Parser<'_>, expected: &[&str]) -> bool {
    let matches = |(at, word): (usize, &&str)| is_word(&parser.peek_nth_token(at).token, word);
    let is_next = expected.iter().enumerate().all(matches);
    if is_next {
        expected.iter().for_each(|_| parser.advance_token());
    }
    is_next
}
