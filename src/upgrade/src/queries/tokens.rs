//! Splits SQL into tokens.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    /// A keyword, or a name without quotes.
    Word(&'a str),
    Quoted(&'a str),
    Text(&'a str),
    Number(&'a str),
    Symbol(&'a str),
}

impl<'a> Token<'a> {
    pub(super) fn text(self) -> &'a str {
        let (Token::Word(text)
        | Token::Quoted(text)
        | Token::Text(text)
        | Token::Number(text)
        | Token::Symbol(text)) = self;
        text
    }

    /// Whether it is one of these keywords or symbols, which are separated by spaces.
    pub(super) fn is(self, choices: &str) -> bool {
        matches!(self, Token::Word(text) | Token::Symbol(text)
            if choices.split(' ').any(|choice| choice.eq_ignore_ascii_case(text)))
    }
}

/// The tokens, without comments. An unclosed quote or comment is a symbol.
pub(super) fn read(sql: &str) -> Vec<Token<'_>> {
    let (mut tokens, mut rest) = (Vec::new(), sql.trim_start_matches('\u{feff}').trim_start());
    while !rest.is_empty() {
        let unclosed = || (Some(Token::Symbol(&rest[..1])), rest.len());
        let (token, length) = first(rest).unwrap_or_else(unclosed);
        tokens.extend(token);
        rest = rest[length..].trim_start();
    }
    tokens
}

/// The first token or comment, and its length; `None` if it is not closed.
fn first(sql: &str) -> Option<(Option<Token<'_>>, usize)> {
    let run = |goes_on: fn(char) -> bool| &sql[..sql.find(|c| !goes_on(c)).unwrap_or(sql.len())];
    let token = match sql.chars().next()? {
        '-' if sql.starts_with("--") => return Some((None, run(|c| c != '\n').len())),
        '/' if sql.starts_with("/*") => return Some((None, sql[2..].find("*/")? + 4)),
        quote @ ('\'' | '`' | '"') => {
            let mut end = 1 + sql[1..].find(quote)?;
            // A doubled quote stands for itself.
            while sql[end + 1..].starts_with(quote) {
                end += 2 + sql[end + 2..].find(quote)?;
            }
            let kind = if quote == '\'' { Token::Text } else { Token::Quoted };
            return Some((Some(kind(&sql[1..end])), end + 1));
        }
        '0'..='9' => Token::Number(run(|c| c.is_alphanumeric() || c == '.')),
        c if c.is_alphabetic() || c == '_' => Token::Word(run(|c| c.is_alphanumeric() || c == '_')),
        c => {
            let is_pair = ["<=", ">=", "<>", "!=", "||"].iter().any(|pair| sql.starts_with(pair));
            Token::Symbol(&sql[..if is_pair { 2 } else { c.len_utf8() }])
        }
    };
    Some((Some(token), token.text().len()))
}
