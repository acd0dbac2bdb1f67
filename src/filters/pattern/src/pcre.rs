//! Translates PCRE syntax that the `regex` crates refuse, such as `[\w-.]` and `\Q…\E`.

/// `pattern` with the literal characters of its classes and quotes escaped.
pub(crate) fn translate(pattern: &str) -> String {
    let (mut rest, mut out) = (pattern, String::new());
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            out += &regex::escape(literal);
            rest = after;
        } else if rest.starts_with('[') {
            translate_class(&mut rest, &mut out);
        } else {
            out += next_token(&mut rest);
        }
    }
    out
}

/// Translates a class up to its closing bracket. PCRE has no nested classes or set operators, and a
/// hyphen after a set such as `\w` is a literal.
fn translate_class(rest: &mut &str, out: &mut String) {
    let (open, members) = rest.split_at(if rest.starts_with("[^") { 2 } else { 1 });
    *out += open;
    *rest = members;
    // The first member may be a bracket.
    while !rest.is_empty() && (rest.len() == members.len() || !rest.starts_with(']')) {
        let is_set = translate_member(rest, out);
        if !is_set && let Some(last) = rest.strip_prefix('-').filter(|it| !it.starts_with(']')) {
            out.push('-');
            *rest = last;
            translate_member(rest, out);
        }
    }
}

/// Returns whether the member is a set, not a character.
fn translate_member(rest: &mut &str, out: &mut String) -> bool {
    let token = next_token(rest);
    if matches!(token, "-" | "[" | "]" | "&" | "~" | "^") {
        out.push('\\');
    }
    *out += token;
    let is_set = |name: &str| name.starts_with(['d', 'D', 'w', 'W', 's', 'S', 'p', 'P']);
    token.starts_with("[:") || token.strip_prefix('\\').is_some_and(is_set)
}

/// Takes a character, an escape or a POSIX class.
fn next_token<'a>(rest: &mut &'a str) -> &'a str {
    let chars = |count| rest.chars().take(count).map(char::len_utf8).sum();
    let posix = rest.strip_prefix("[:").and_then(|after| after.split_once(":]"));
    let len = match (rest.as_bytes(), posix) {
        (_, Some((name, _))) if name.chars().all(|c| c.is_ascii_alphabetic() || c == '^') => {
            name.len() + 4
        }
        ([b'\\', b'p' | b'P' | b'x', b'{', ..], _) => rest.find('}').map_or(3, |at| at + 1),
        ([b'\\', b'p' | b'P', ..], _) => chars(3),
        ([b'\\', ..], _) => chars(2),
        _ => chars(1),
    };
    let (token, after) = rest.split_at(len);
    *rest = after;
    token
}
