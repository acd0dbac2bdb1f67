//! Flink's `CREATE TABLE`.

use sqlparser::ast::{DataType, Expr, Ident};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{IsOptional, Parser, ParserError};
use sqlparser::tokenizer::{Location, Token};

use super::{rewritten, words};

pub struct CreateTable {
    pub name: Ident,
    pub columns: Vec<(Ident, ColumnKind)>,
    /// The columns that are `NOT NULL`.
    pub required: Vec<Ident>,
    pub partitioned_by: Vec<Ident>,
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
    let mut table = CreateTable {
        name,
        columns: Vec::new(),
        required: Vec::new(),
        partitioned_by: Vec::new(),
        watermark: None,
        options: Vec::new(),
    };
    parser.expect_token(&Token::LParen)?;
    loop {
        element(parser, &mut table)?;
        if !parser.consume_token(&Token::Comma) {
            break;
        }
    }
    parser.expect_token(&Token::RParen)?;
    comment(parser)?;
    if words(parser, &["PARTITIONED", "BY"]) {
        table.partitioned_by =
            parser.parse_parenthesized_column_list(IsOptional::Mandatory, false)?;
    }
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
    refuse_primary_key(parser)?;
    let name = parser.parse_identifier()?;
    let kind = if parser.parse_keyword(Keyword::AS) {
        ColumnKind::Computed(Box::new(rewritten(parser.parse_expr()?)))
    } else {
        let kind = parser.parse_data_type().or_else(|error| match error {
            ParserError::ParserError(text) if text.to_uppercase().contains("FOUND: NOT ") => {
                refuse(start, "NOT NULL is supported for columns, but not inside ROW or ARRAY")
            }
            error => Err(error),
        })?;
        if words(parser, &["NOT", "NULL"]) {
            table.required.push(name.clone());
        } else {
            words(parser, &["NULL"]);
        }
        if words(parser, &["METADATA"]) {
            let is_named = parser.parse_keyword(Keyword::FROM);
            let key = if is_named { text(parser)? } else { name.value.clone() };
            ColumnKind::Metadata { kind, key, is_virtual: words(parser, &["VIRTUAL"]) }
        } else {
            ColumnKind::Body(kind)
        }
    };
    refuse_primary_key(parser)?;
    table.columns.push((name, kind));
    comment(parser)
}

fn refuse_primary_key(parser: &mut Parser<'_>) -> Result<(), ParserError> {
    let start = parser.peek_token().span.start;
    if words(parser, &["PRIMARY", "KEY"]) {
        refuse(start, "PRIMARY KEY is not supported, because results are only appended")
    } else {
        Ok(())
    }
}

pub fn comment(parser: &mut Parser<'_>) -> Result<(), ParserError> {
    if parser.parse_keyword(Keyword::COMMENT) { text(parser).map(drop) } else { Ok(()) }
}

fn text(parser: &mut Parser<'_>) -> Result<String, ParserError> {
    let token = parser.next_token();
    match token.token {
        Token::SingleQuotedString(text) => Ok(text),
        _ => parser.expected("text in single quotes", token),
    }
}

pub fn refuse<T>(location: Location, message: &str) -> Result<T, ParserError> {
    Err(ParserError::ParserError(format!("{message}{location}")))
}
