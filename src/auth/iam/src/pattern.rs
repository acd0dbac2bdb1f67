//! Texts and ARNs with wildcards and policy variables.

use crate::Request;
use crate::key::{Selector, Type};

/// How a pattern is read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Syntax {
    /// Whether `*` and `?` are wildcards.
    pub(crate) has_wildcards: bool,
    /// Whether the policy's version has variables like `${aws:username}`.
    pub(crate) has_variables: bool,
    pub(crate) ignores_case: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Char(char),
    /// `?`
    One,
    /// `*`
    Any,
    Variable(Box<Variable>),
}

/// Like `${aws:PrincipalTag/team, 'none'}`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Variable {
    key: Selector,
    default: Option<String>,
}

/// A pattern for a whole text.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    tokens: Vec<Token>,
    ignores_case: bool,
}

impl Pattern {
    pub(crate) fn parse(text: &str, syntax: Syntax) -> Result<Pattern, String> {
        let mut tokens = Vec::new();
        let mut chars = text.chars();
        while let Some(char) = chars.next() {
            tokens.push(match char {
                '*' if syntax.has_wildcards => Token::Any,
                '?' if syntax.has_wildcards => Token::One,
                '$' if chars.as_str().starts_with('{') => {
                    if !syntax.has_variables {
                        return Err(format!(
                            "\"{text}\": variables need \"Version\": \"2012-10-17\", and work in \
                             resources and conditions only"
                        ));
                    }
                    let parts = chars.as_str()[1..].split_once('}');
                    let (name, rest) = parts.ok_or_else(|| format!("\"{text}\" lacks a }}"))?;
                    chars = rest.chars();
                    variable(name)?
                }
                char => Token::Char(char),
            });
        }
        Ok(Pattern { tokens, ignores_case: syntax.ignores_case })
    }

    /// Whether `text` matches. A variable that `request` does not have matches nothing.
    pub(crate) fn matches(&self, text: &str, request: &Request<'_>) -> bool {
        if !self.tokens.iter().any(|token| matches!(token, Token::Variable(_))) {
            return self.matches_plain(text);
        }
        let (mut tokens, mut inserted) = (Vec::new(), 0);
        for token in &self.tokens {
            let Token::Variable(variable) = token else {
                tokens.push(token.clone());
                continue;
            };
            let default = || variable.default.as_deref().map(Into::into);
            let value = request.values(&variable.key).next().or_else(default);
            let Some(value) = value else { return false };
            inserted += value.chars().count();
            if inserted > text.len() {
                return false;
            }
            // A user called `*` is not a wildcard.
            tokens.extend(value.chars().map(Token::Char));
        }
        Pattern { tokens, ignores_case: self.ignores_case }.matches_plain(text)
    }

    /// Whether `text` matches a pattern without variables. Only the last `*` is ever retried, so
    /// this takes at most the product of both lengths.
    pub(crate) fn matches_plain(&self, text: &str) -> bool {
        let is_same =
            |a: char, b: char| a == b || self.ignores_case && a.to_lowercase().eq(b.to_lowercase());
        let (mut tokens, mut chars) = (self.tokens.iter(), text.chars());
        let mut retry = None;
        loop {
            let token = tokens.next();
            if token == Some(&Token::Any) {
                retry = Some((tokens.clone(), chars.clone()));
                continue;
            }
            match (token, chars.next()) {
                (token, None) => return token.is_none(),
                (Some(Token::One), _) => {}
                (Some(Token::Char(wanted)), Some(char)) if is_same(*wanted, char) => {}
                _ => {
                    let Some((behind, from)) = &mut retry else { return false };
                    from.next();
                    (tokens, chars) = (behind.clone(), from.clone());
                }
            }
        }
    }
}

fn variable(name: &str) -> Result<Token, String> {
    match name {
        "*" => Ok(Token::Char('*')),
        "?" => Ok(Token::Char('?')),
        "$" => Ok(Token::Char('$')),
        text => {
            let parts = text.strip_suffix('\'').and_then(|text| text.split_once(", '"));
            let (name, default) = parts.map_or((text, None), |(name, d)| (name, Some(d.into())));
            let key = Selector::parse(name)?;
            if !matches!(key.kind, Type::Text | Type::Tag) {
                return Err(format!("the key \"{name}\" cannot be used as a variable"));
            }
            Ok(Token::Variable(Box::new(Variable { key, default })))
        }
    }
}

/// Whether a part of an ARN can match an account number, or is empty.
fn is_account_pattern(part: &[Token]) -> bool {
    let is_digit = |token: &Token| matches!(token, Token::Char(char) if char.is_ascii_digit());
    let is_letter = |token: &Token| matches!(token, Token::Char(char) if char.is_alphabetic());
    let has_wildcard = part.iter().any(|token| matches!(token, Token::One | Token::Any));
    matches!(part, [] | [Token::Variable(_), ..])
        || part.len() == 12 && part.iter().all(is_digit)
        || has_wildcard && !part.iter().any(is_letter)
}

/// The parts of an ARN that are compared: service, account and resource.
pub(crate) type Arn<'a> = [&'a str; 3];

/// Reads `arn:PARTITION:SERVICE:REGION:ACCOUNT:RESOURCE`.
pub(crate) fn arn(text: &str) -> Option<Arn<'_>> {
    let mut parts = text.strip_prefix("arn:")?.splitn(5, ':');
    Some([parts.nth(1)?, parts.nth(1)?, parts.next()?])
}

/// A pattern for each part of an [`Arn`].
#[derive(Clone, Debug)]
pub(crate) struct ArnPattern {
    parts: [Pattern; 3],
}

impl ArnPattern {
    pub(crate) fn parse(text: &str, syntax: Syntax) -> Result<ArnPattern, String> {
        // The names of variables have colons, so the text is split after they were read.
        let Pattern { tokens, ignores_case } = Pattern::parse(text, syntax)?;
        let parts: Vec<&[Token]> = tokens.splitn(6, |token| *token == Token::Char(':')).collect();
        // A wildcard at the end also stands for the parts that are missing.
        let is_whole = parts.len() == 6 || tokens.last() == Some(&Token::Any);
        let has_account = parts.get(4).is_none_or(|part| is_account_pattern(part));
        if !(is_whole && has_account && (text == "*" || text.starts_with("arn:"))) {
            return Err(format!(
                "\"{text}\" must be * or an ARN like arn:aws:sqs:*:123456789012:orders"
            ));
        }
        let parts = [2, 4, 5].map(|at| {
            let tokens = parts.get(at).map_or_else(|| vec![Token::Any], |part| part.to_vec());
            Pattern { tokens, ignores_case }
        });
        Ok(ArnPattern { parts })
    }

    pub(crate) fn matches(&self, arn: Arn<'_>, request: &Request<'_>) -> bool {
        self.parts.iter().zip(arn).all(|(pattern, part)| pattern.matches(part, request))
    }
}
