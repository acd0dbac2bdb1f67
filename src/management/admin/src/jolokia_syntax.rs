//! The syntax of Jolokia's requests (<https://jolokia.org/reference/html/manual/jolokia_protocol.html>)
//! and of JMX object names.

use std::fmt;

use serde_json::{Value, json};

/// The longest object name, in bytes.
const NAME_BYTES_MAX: usize = 2048;

/// The parts of a path. `!` escapes the character after it, so `!/` is a slash within a part.
pub fn split_path(path: &str) -> Vec<String> {
    let (mut parts, mut part, mut chars) = (Vec::new(), String::new(), path.chars());
    while let Some(next) = chars.next() {
        match next {
            '/' => parts.push(std::mem::take(&mut part)),
            '!' => part.push(chars.next().unwrap_or('!')),
            other => part.push(other),
        }
    }
    parts.push(part);
    parts.retain(|part| !part.is_empty());
    parts
}

/// The path that [`split_path`] reads as `parts`.
pub fn join_path(parts: &[String]) -> String {
    let escaped = parts.iter().map(|part| part.replace('!', "!!").replace('/', "!/"));
    escaped.collect::<Vec<_>>().join("/")
}

/// A GET request as the JSON of the same POST request. `path` follows the agent's URL, and is
/// percent-decoded.
pub fn request_of_path(path: &str) -> Value {
    let mut parts = split_path(path).into_iter();
    let kind = parts.next().map_or("version".to_owned(), |kind| kind.to_ascii_lowercase());
    let mut request = json!({ "type": kind });
    if !matches!(&*kind, "list" | "version")
        && let Some(name) = parts.next()
    {
        request["mbean"] = name.into();
    }
    if let Some(names) = (kind == "read").then(|| parts.next()).flatten() {
        let list = || names.split(',').collect();
        request["attribute"] = if names.contains(',') { list() } else { names.as_str().into() };
    }
    let rest: Vec<String> = parts.collect();
    if !rest.is_empty() {
        request["path"] = join_path(&rest).into();
    }
    request
}

/// The name of an MBean, or a pattern for several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectName {
    pub(crate) domain: String,
    pub(crate) properties: Vec<Property>,
    /// Whether it matches names with more properties.
    pub(crate) is_open: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Property {
    pub(crate) key: String,
    value: Vec<Symbol>,
    is_quoted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Symbol {
    Char(char),
    AnyOne,
    AnyNumber,
}

impl Symbol {
    fn of(char: char) -> Symbol {
        match char {
            '*' => Symbol::AnyNumber,
            '?' => Symbol::AnyOne,
            other => Symbol::Char(other),
        }
    }
}

/// Whether `text` matches `pattern`. Only the last `*` is ever tried again.
fn glob(pattern: &[Symbol], text: &[Symbol]) -> bool {
    let (mut p, mut t, mut retry) = (0, 0, None);
    while t < text.len() {
        match (pattern.get(p), retry) {
            (Some(Symbol::AnyNumber), _) => (p, retry) = (p + 1, Some((p + 1, t))),
            (Some(&next), _) if next == Symbol::AnyOne || next == text[t] => {
                (p, t) = (p + 1, t + 1)
            }
            (_, Some((after, from))) => (p, t, retry) = (after, from + 1, Some((after, from + 1))),
            (_, None) => return false,
        }
    }
    pattern[p..].iter().all(|symbol| *symbol == Symbol::AnyNumber)
}

impl Property {
    pub(crate) fn new(key: &str, value: &str, is_quoted: bool) -> Property {
        Property {
            key: key.to_owned(),
            value: value.chars().map(Symbol::Char).collect(),
            is_quoted,
        }
    }

    /// Its value, unless that has wildcards.
    pub(crate) fn literal(&self) -> Option<String> {
        let char =
            |symbol: &Symbol| if let Symbol::Char(char) = symbol { Some(*char) } else { None };
        self.value.iter().map(char).collect()
    }

    /// Reads the property that `text` begins with, and returns what follows it.
    fn parse(text: &str) -> Result<(Property, &str), String> {
        let is_key = |key: &str| !key.is_empty() && !key.contains([',', ':', '*', '?']);
        let (key, rest) =
            text.split_once('=').filter(|(key, _)| is_key(key)).ok_or("expected KEY=VALUE")?;
        let key = key.to_owned();
        let Some(quoted) = rest.strip_prefix('"') else {
            let (value, rest) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            if value.contains([':', '=', '"', '\n']) {
                return Err(format!("the value of '{key}' must be in quotes"));
            }
            let value = value.chars().map(Symbol::of).collect();
            return Ok((Property { key, value, is_quoted: false }, rest));
        };
        let (mut value, mut chars) = (Vec::new(), quoted.chars());
        loop {
            value.push(match chars.next() {
                Some('"') => return Ok((Property { key, value, is_quoted: true }, chars.as_str())),
                Some('\\') => match chars.next() {
                    Some('n') => Symbol::Char('\n'),
                    Some(escaped @ ('\\' | '"' | '*' | '?')) => Symbol::Char(escaped),
                    _ => return Err(format!("the value of '{key}' has an invalid escape")),
                },
                Some(other) => Symbol::of(other),
                None => return Err(format!("the value of '{key}' lacks its closing quote")),
            });
        }
    }
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quote = if self.is_quoted { "\"" } else { "" };
        write!(f, "{}={quote}", self.key)?;
        for symbol in &self.value {
            match *symbol {
                Symbol::AnyNumber => f.write_str("*"),
                Symbol::AnyOne => f.write_str("?"),
                Symbol::Char('\n') => f.write_str("\\n"),
                Symbol::Char(char @ ('\\' | '"' | '*' | '?')) if self.is_quoted => {
                    write!(f, "\\{char}")
                }
                Symbol::Char(char) => write!(f, "{char}"),
            }?;
        }
        f.write_str(quote)
    }
}

impl ObjectName {
    /// Reads `DOMAIN:KEY=VALUE,…`.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &str) -> Result<ObjectName, String> {
        if text.len() > NAME_BYTES_MAX {
            return Err(format!("it is longer than {NAME_BYTES_MAX} bytes"));
        }
        let (domain, mut rest) = text.split_once(':').ok_or("expected DOMAIN:KEY=VALUE")?;
        let mut name =
            ObjectName { domain: domain.to_owned(), properties: Vec::new(), is_open: false };
        loop {
            if let Some(after) = rest.strip_prefix('*') {
                (name.is_open, rest) = (true, after);
            } else {
                let (property, after) = Property::parse(rest)?;
                if name.get(&property.key).is_some() {
                    return Err(format!("'{}' is given twice", property.key));
                }
                name.properties.push(property);
                rest = after;
            }
            match rest.strip_prefix(',') {
                Some(next) => rest = next,
                None if rest.is_empty() => return Ok(name),
                None => return Err("expected a comma between properties".to_owned()),
            }
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Property> {
        self.properties.iter().find(|property| property.key == key)
    }

    /// Whether it has wildcards.
    pub fn is_pattern(&self) -> bool {
        self.is_open
            || self.domain.contains(['*', '?'])
            || self.properties.iter().any(|property| property.literal().is_none())
    }

    pub(crate) fn matches_domain(&self, domain: &str) -> bool {
        let pattern: Vec<Symbol> = self.domain.chars().map(Symbol::of).collect();
        glob(&pattern, &domain.chars().map(Symbol::Char).collect::<Vec<_>>())
    }

    /// Whether it is, or matches, `name`. Quotes make no difference.
    pub fn matches(&self, name: &ObjectName) -> bool {
        let is_met =
            |own: &Property| name.get(&own.key).is_some_and(|its| glob(&own.value, &its.value));
        (self.is_open || self.properties.len() == name.properties.len())
            && self.properties.iter().all(is_met)
            && self.matches_domain(&name.domain)
    }

    /// Its properties as text: sorted by key if `canonical`, and otherwise in their own order.
    pub(crate) fn property_list(&self, canonical: bool) -> String {
        let mut properties: Vec<&Property> = self.properties.iter().collect();
        if canonical {
            properties.sort_by_key(|property| &property.key);
        }
        let properties = properties.into_iter().map(ToString::to_string);
        properties.chain(self.is_open.then(|| "*".to_owned())).collect::<Vec<_>>().join(",")
    }

    /// The whole name as text.
    pub fn text(&self, canonical: bool) -> String {
        format!("{}:{}", self.domain, self.property_list(canonical))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_become_requests() {
        assert_eq!(request_of_path("/"), json!({ "type": "version" }));
        assert_eq!(
            request_of_path("/read/d:name=a!/b!!/X,Y/in!/ner/0/"),
            json!({ "type": "read", "mbean": "d:name=a/b!", "attribute": ["X", "Y"], "path": "in!/ner/0" })
        );
        assert_eq!(request_of_path("list/d"), json!({ "type": "list", "path": "d" }));
    }

    #[test]
    fn patterns_match_as_in_jmx() {
        let name = ObjectName::parse(r#"a.b:type=Queue,name="x,\"y\*""#).expect("valid");
        assert!(!name.is_pattern());
        assert_eq!(name.text(true), r#"a.b:name="x,\"y\*",type=Queue"#);
        let matches = |pattern| ObjectName::parse(pattern).expect("valid").matches(&name);
        assert!(["*:*", "a.?:type=Q*e,*", "a.b:name=*y?,type=Queue"].into_iter().all(matches));
        assert!(
            !["a:*", "a.b:type=Queue", "a.b:type=Q*x,*", "a.b:other=*,*"].into_iter().any(matches)
        );
        for invalid in
            ["", "a", "a:", "a:b", "a:b=1,", "a:b=1,b=2", "a:b=\"", "a:b=\"\"x", "a:b=c:d"]
        {
            assert!(ObjectName::parse(invalid).is_err(), "{invalid}");
        }
    }
}
