//! Flink's `CREATE TABLE`.

use sqlparser::ast::{DataType, Expr, Ident};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token};

use super::words;

pub struct CreateTable {
    pub name: Ident,
    pub columns: Vec<(Ident, ColumnKind)>,
    pub watermark: Option<(Ident, Expr)>,
    /// Position, key and value.
    pub options: Vec<(Location, String, String)>,
}

pub enum ColumnKind {
    Body(DataType),
    Metadata { kind: DataType, key: String, is_virtual: bool },
    Computed(Box<Expr>),
}

/// Reads what follows the table's name.
pub fn parse(parser: &mut Parser<'_>, name: Ident) -> Result<CreateTable, ParserError> {
    let mut table = CreateTable { name, columns: Vec::new(), watermark: None, options: Vec::new() };
    parser.expect_token(&Token::LParen)?;
    loop {
        element(parser, &mut table)?;
        if !parser.consume_token(&Token::Comma) {
            break;
        }
    }
    parser.expect_token(&Token::RParen)?;
    comment(parser)?;
    parser.expect_keyword(Keyword::WITH)?;
    parser.expect_token(&Token::LParen)?;
    table.options = parser.parse_comma_separated(|parser| {
        let (location, key) = (parser.peek_token().span.start, text(parser)?);
        parser.expect_token(&Token::Eq)?;
        Ok((location, key, text(parser)?))
    })?;
    parser.expect_token(&Token::RParen)?;
    Ok(table)
}

fn element(parser: &mut Parser<'_>, table: &mut CreateTable) -> Result<(), ParserError> {
    let start = parser.peek_token().span.start;
    if words(parser, &["WATERMARK", "FOR"]) {
        if table.watermark.is_some() {
            return refuse(start, "a table can have only one WATERMARK");
        }
        let column = parser.parse_identifier()?;
        parser.expect_keyword(Keyword::AS)?;
        table.watermark = Some((column, parser.parse_expr()?));
        return Ok(());
    }
    refuse_constraints(parser)?;
    let name = parser.parse_identifier()?;
    let kind = if parser.parse_keyword(Keyword::AS) {
        ColumnKind::Computed(Box::new(parser.parse_expr()?))
    } else {
        let kind = parser.parse_data_type()?;
        if words(parser, &["METADATA"]) {
            let is_named = parser.parse_keyword(Keyword::FROM);
            let key = if is_named { text(parser)? } else { name.value.clone() };
            ColumnKind::Metadata { kind, key, is_virtual: words(parser, &["VIRTUAL"]) }
        } else {
            ColumnKind::Body(kind)
        }
    };
    refuse_constraints(parser)?;
    table.columns.push((name, kind));
    comment(parser)
}

fn refuse_constraints(parser: &mut Parser<'_>) -> Result<(), ParserError> {
    let start = parser.peek_token().span.start;
    if words(parser, &["PRIMARY", "KEY"]) {
        refuse(start, "PRIMARY KEY is not supported, because results are only appended")
    } else if words(parser, &["NOT", "NULL"]) {
        refuse(start, "NOT NULL is not supported: remove it, and filter with IS NOT NULL")
    } else {
        Ok(())
    }
}

fn comment(parser: &mut Parser<'_>) -> Result<(), ParserError> {
    if parser.parse_keyword(Keyword::COMMENT) { text(parser).map(drop) } else { Ok(()) }
}

fn text(parser: &mut Parser<'_>) -> Result<String, ParserError> {
    let token = parser.next_token();
    match token.token {
        Token::SingleQuotedString(text) => Ok(text),
        _ => parser.expected("text in single quotes", token),
    }
}

fn refuse(location: Location, message: &str) -> Result<(), ParserError> {
    Err(ParserError::ParserError(format!("{message}{location}")))
}
