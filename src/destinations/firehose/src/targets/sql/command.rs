//! `CopyCommand`. Its parts are split into tokens and written again, so that they cannot end the
//! statement or begin another.

use std::fmt;

use serde_json::Value;

use crate::Invalid;
use crate::settings::text;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Token {
    /// A keyword, a name or a number.
    Word(String),
    /// A name in double quotes, without them.
    Quoted(String),
    /// A string, without its quotes. Backslash escapes are as they were written.
    Text(String),
    Symbol(char),
}

impl Token {
    pub(super) fn is_word(&self, word: &str) -> bool {
        matches!(self, Token::Word(own) if own.eq_ignore_ascii_case(word))
    }
}

/// Writes it for Redshift, where a backslash in a string escapes the next character.
impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Token::Word(word) => f.write_str(word),
            Token::Quoted(name) => f.write_str(&identifier(name)),
            Token::Text(text) => write!(f, "'{}'", text.replace('\'', "''")),
            Token::Symbol(symbol) => write!(f, "{symbol}"),
        }
    }
}

pub(super) struct CopyCommand {
    /// The parts of its qualified name.
    pub(super) table: Vec<String>,
    /// Empty for all.
    pub(super) columns: Vec<String>,
    pub(super) options: Vec<Token>,
}

impl CopyCommand {
    pub(super) fn read(config: &Value) -> Result<CopyCommand, Invalid> {
        let read = |name: &str| tokens(text(&config[name])).map_err(|why| Invalid::of(name, why));
        let table =
            names(&read("DataTableName")?, '.').filter(|parts| (1..=3).contains(&parts.len()));
        Ok(CopyCommand {
            table: table.ok_or_else(|| Invalid::of("DataTableName", "expected [SCHEMA.]TABLE"))?,
            columns: names(&read("DataTableColumns")?, ',').ok_or_else(|| {
                Invalid::of("DataTableColumns", "expected names separated by commas")
            })?,
            options: read("CopyOptions")?,
        })
    }
}

pub(super) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Each name in quotes, with `separator` between them.
pub(super) fn identifiers(names: &[String], separator: &str) -> String {
    Vec::from_iter(names.iter().map(|name| identifier(name))).join(separator)
}

/// `COPY table (columns)`.
pub(super) fn copy_into(table: &[String], columns: &[String]) -> String {
    match columns {
        [] => format!("COPY {}", identifiers(table, ".")),
        _ => format!("COPY {} ({})", identifiers(table, "."), identifiers(columns, ", ")),
    }
}

/// Names without quotes are folded to lower case, as in SQL.
pub(super) fn names(tokens: &[Token], separator: char) -> Option<Vec<String>> {
    let name = |tokens: &[Token]| match tokens {
        [Token::Word(word)] => Some(word.to_ascii_lowercase()),
        [Token::Quoted(name)] if !name.is_empty() => Some(name.clone()),
        _ => None,
    };
    match tokens {
        [] => Some(Vec::new()),
        _ => tokens.split(|token| *token == Token::Symbol(separator)).map(name).collect(),
    }
}

pub(crate) fn tokens(text: &str) -> Result<Vec<Token>, String> {
    if text.contains('\0') {
        return Err("it cannot have a NUL character".into());
    }
    let is_word = |char: &char| char.is_alphanumeric() || *char == '_';
    // People copy options from complete statements.
    let mut chars =
        text.trim_end_matches(|c: char| c == ';' || c.is_whitespace()).chars().peekable();
    let mut tokens = Vec::new();
    while let Some(first) = chars.next() {
        tokens.push(match first {
            _ if first.is_whitespace() => continue,
            '.' | ',' | '(' | ')' => Token::Symbol(first),
            _ if is_word(&first) => {
                let rest = std::iter::from_fn(|| chars.next_if(|c| is_word(c) || *c == '$'));
                Token::Word([first].into_iter().chain(rest).collect())
            }
            '\'' | '"' => {
                let mut content = String::new();
                loop {
                    match chars.next().ok_or("a quote is not closed")? {
                        char if char == first && chars.next_if_eq(&first).is_none() => break,
                        '\\' if first == '\'' => {
                            match chars.next().ok_or("a quote is not closed")? {
                                '\'' => content.push('\''),
                                escaped => content.extend(['\\', escaped]),
                            }
                        }
                        char => content.push(char),
                    }
                }
                if first == '"' { Token::Quoted(content) } else { Token::Text(content) }
            }
            other => return Err(format!("{other:?} is allowed only within quotes")),
        });
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(table: &str, columns: &str, options: &str) -> Result<String, Invalid> {
        let config =
            json!({"DataTableName": table, "DataTableColumns": columns, "CopyOptions": options});
        let CopyCommand { table, columns, options } = CopyCommand::read(&config)?;
        Ok(options.iter().fold(copy_into(&table, &columns), |sql, token| format!("{sql} {token}")))
    }

    #[test]
    fn names_are_quoted_and_options_are_kept() {
        assert_eq!(
            read(r#"Sales."My ""t""""#, "A, \"b;\"", r"json 'auto' null as '\\' quote '\'';")
                .as_deref(),
            Ok(r#"COPY "sales"."My ""t""" ("a", "b;") json 'auto' null as '\\' quote ''''"#)
        );
    }

    #[test]
    fn nothing_can_end_the_statement() {
        for table in ["t; drop table t", "t from program 'x'", "(select 1)", "t--", "", "a..b"] {
            assert!(read(table, "", "").is_err(), "{table}");
        }
        assert!(read("t", "a) to stdout", "").is_err());
        for options in ["csv; drop table t", "csv /* */", "null '", r"null '\'", "$$"] {
            assert!(read("t", "", options).is_err(), "{options}");
        }
    }
}
