//! A table of cases, and properties.

#![allow(clippy::unwrap_used)] // a failed test may panic

use std::time::{Duration, Instant};

use proptest::prelude::*;

use super::*;

/// A message with headers of every type.
fn header(name: &str) -> Option<Value<'static>> {
    let text = |text: &'static str| Some(Value::String(text.into()));
    let untyped = |text: &'static str| Some(Value::Untyped(text.into()));
    match name {
        "kind" => text("car"),
        "quoted" => text("it's"),
        "percent" => text("50%"),
        "n" => Some(Value::Int(7)),
        "x" => Some(Value::Float(2.5)),
        "yes" => Some(Value::Bool(true)),
        "no" => Some(Value::Bool(false)),
        "u" => untyped("42"),
        "uyes" => untyped("true"),
        "uword" => untyped("infinity"),
        "JMSPriority" => Some(Value::Int(9)),
        "$a.b_1" => text("odd"),
        "content-type" => text("a/b"),
        _ => None,
    }
}

fn matches(text: &str) -> bool {
    Selector::parse(text).unwrap_or_else(|e| panic!("{text}: {e}")).matches(&header)
}

#[test]
fn matching_selectors() {
    for text in [
        "TRUE",
        "yes",
        "NOT no",
        "uyes",
        "uyes = TRUE",
        "kind = 'car'",
        "kind <> 'bike'",
        "quoted = 'it''s'",
        "$a.b_1 = 'odd'",
        "\"content-type\" = 'a/b'",
        "n = 7",
        "n = 7.0",
        "n <> 8",
        "n < 8",
        "n <= 7",
        "n > 6",
        "n >= 7",
        "n=+7",
        "n = 0x7",
        "n = 7L",
        "x = 2.5",
        "x = 25e-1",
        "x = 2.5f",
        "x < 3",
        "x > .5",
        "x > 2.",
        "u = 42",
        "u = '42'",
        "u > 41",
        "u BETWEEN 40 AND 50",
        "u + 1 = 43",
        "n + 1 = 8",
        "n - 1 = 6",
        "n * 2 = 14",
        "n / 2 = 3",
        "n + 2 * 3 = 13",
        "(n + 2) * 3 = 27",
        "-n = -7",
        "- -n = 7",
        "n - -1 = 8",
        "x * 2 = 5",
        "n - 1 - 1 = 5",
        "-9223372036854775808 < n",
        "n BETWEEN 7 AND 7",
        "n NOT BETWEEN 8 AND 9",
        "x between 2 and 3",
        "kind IN ('bike', 'car')",
        "kind NOT IN ('bike')",
        "not kind in ('x')",
        "kind LIKE 'c%'",
        "kind LIKE '_ar'",
        "kind LIKE '%'",
        "kind LIKE 'car%%'",
        "kind NOT LIKE 'c_'",
        "percent LIKE '%!%' ESCAPE '!'",
        "percent LIKE '50\\%' ESCAPE '\\'",
        "kind LIKE '%a%'",
        "kind LIKE '%a%r'",
        "kind LIKE 'c%%r'",
        "kind LIKE '%_a_%'",
        "kind LIKE '%_%_%_%'",
        "missing IS NULL",
        "kind IS NOT NULL",
        "NOT missing IS NOT NULL",
        "JMSPriority >= 9",
        "yes = TRUE AND no = FALSE",
        "yes <> no",
        "kind = 'bike' OR n = 7",
        "missing = 1 OR yes",
        "no AND missing = 1 OR yes",
        "(no OR yes) AND yes",
        "NOT (no AND missing = 1)",
        "NOT no AND yes",
        "n / 0 = 1 OR yes",
        "kind = 'car' and (n > 5 or x > 5)",
    ] {
        assert!(matches(text), "{text}");
    }
}

#[test]
fn selectors_that_do_not_match() {
    for text in [
        "FALSE",
        "no",
        "missing",
        "NOT yes",
        "kind",
        "kind = 'Car'",
        "kind = 'car '",
        "KIND = 'car'",
        "missing = 1",
        "missing <> 1",
        "NOT missing = 1",
        "NOT (missing = 1)",
        "missing BETWEEN 1 AND 2",
        "missing NOT BETWEEN 1 AND 2",
        "missing IN ('a')",
        "missing NOT IN ('a')",
        "missing LIKE '%'",
        "missing NOT LIKE '%'",
        "missing IS NOT NULL",
        "kind IS NULL",
        "n = kind",
        "n <> kind",
        "kind > n",
        "kind = yes",
        "kind < kind",
        "yes > no",
        "yes AND missing = 1",
        "no OR missing = 1",
        "n + missing = 7",
        "n / 0 = 1",
        "n / 0 <> 1",
        "9223372036854775807 + n > 0",
        "n BETWEEN 8 AND 6",
        "n BETWEEN missing AND 6",
        "kind LIKE 'c'",
        "kind LIKE '_'",
        "kind LIKE 'ar%'",
        "n LIKE '7'",
        "kind LIKE ''",
        "kind LIKE 'ca%ar'",
        "kind LIKE '%a%a%'",
        "kind LIKE '%r_%'",
        "kind LIKE '%_%_%_%_%'",
        "percent LIKE '%!%' ESCAPE '\\'",
        "n IN ('7')",
        "uword > 1",
        "uword",
        "uword = 0",
    ] {
        assert!(!matches(text), "{text}");
    }
}

#[test]
fn extensions_of_activemq() {
    for text in [
        "n % 2 = 1 AND x % 2 = 0.5",
        "n = 7 -- a comment",
        "n = -- 8\n 7 /* AND no */",
        "n--1 = 8 AND n --1 = 8",
        "kind + '-' + n = 'car-7'",
        "REGEX('^c\\w+$', kind) AND REGEX('\\d', n) AND NOT REGEX('.*', missing)",
        "REGEX('^(?!bike)', kind) AND REGEX('\\Q0%\\E', percent)",
        "REPLACE(kind, '(c)(a)', '$2\\$$1') = 'a$cr'",
        "REPLACE(kind, 'a*', '-') LIKE '-c--r-'",
        "INLIST(MAKELIST(1, n, 'a'), 7) AND NOT INLIST(MAKELIST(1), missing)",
        "INLIST(SPLIT('a,b,,', ','), 'b') AND NOT INLIST(SPLIT('a,b,,', ','), '')",
        "INLIST(SPLIT('a,b,,', ',', -1), '') AND INLIST(SPLIT('a,b,c', ',', 2), 'b,c')",
        "hyphenated_props:content-type = 'a/b'",
        "convert_string_expressions:hyphenated_props:n = '7'",
    ] {
        assert!(matches(text), "{text}");
    }
}

#[test]
fn operators_follow_activemq_only_with_the_flag() {
    for text in [
        "kind <> 7",
        "n / 2 = 3.5",
        "NOT (kind NOT BETWEEN 1 AND 2)",
        "NOT kind",
        "kind < quoted",
        "n + 1 = 010",
    ] {
        let selector = Selector::parse(text).unwrap();
        assert!(selector.evaluate(&header, true) && !selector.matches(&header), "{text}");
    }
    let selector = Selector::parse("n NOT IN ('a')").unwrap();
    assert!(selector.matches(&header) && !selector.evaluate(&header, true));
}

#[test]
fn limits_regular_expressions() {
    let many = |n| vec!["REGEX('a', kind)"; n].join(" OR ");
    assert!(matches(&many(REGEXES_MAX)) && Selector::parse(&many(REGEXES_MAX + 1)).is_err());
    for text in ["REGEX('(', n)", "REGEX('.{999}', n)", "REPLACE(kind, '(?=a)', '') = ''"] {
        assert!(matches!(Selector::parse(text), Err(SelectorError::Regex { .. })), "{text}");
    }
    let selector = Selector::parse("REGEX('a', h) OR NOT REGEX('a', h)").unwrap();
    let has_result = |len| selector.matches(&|_| Some(Value::String("a".repeat(len).into())));
    assert!(has_result(regex::SEARCHED_BYTES_MAX) && !has_result(regex::SEARCHED_BYTES_MAX + 1));
}

#[test]
fn errors_have_position_and_expected_token() {
    for (text, at, expected) in [
        ("", 1, "a name, a value or ("),
        ("n", 0, ""),
        ("n = ", 5, "a name, a value or ("),
        ("n == 7", 4, "a name, a value or ("),
        ("n != 7", 3, "<> for \"not equal\""),
        ("kind = 'car", 8, "a closing quote"),
        ("\"kind = 7", 1, "a closing quote"),
        ("n = 7 8", 7, "AND, OR or the end"),
        ("n = 7)", 6, "AND, OR or the end"),
        ("(n = 7", 7, ")"),
        ("n IS 7", 6, "NULL or NOT NULL"),
        ("n NOT 7", 7, "BETWEEN, IN or LIKE"),
        ("n BETWEEN 1 OR 2", 13, "AND and the upper bound"),
        ("kind IN 'a'", 9, "( and a list"),
        ("kind IN ()", 10, "a string in single quotes"),
        ("kind IN ('a' 'b')", 14, ", or )"),
        ("kind IN (1)", 10, "a string in single quotes"),
        ("'a' IN ('a')", 1, "the name of a header before IN"),
        ("kind LIKE n", 11, "a pattern in single quotes"),
        ("kind LIKE 'a' ESCAPE 'ab'", 22, "one character"),
        ("kind LIKE 'a!' ESCAPE '!'", 11, "a character after the last escape"),
        ("kind > 'a'", 8, "a number: strings"),
        ("n + 1", 1, "a condition"),
        ("'a'", 1, "a condition"),
        ("NOT 7", 5, "a condition after NOT"),
        ("n AND 7", 7, "a condition on each side"),
        ("'a' * 1 = 2", 1, "numbers on both sides"),
        ("1 + 'a' = 2", 5, "numbers on both sides"),
        ("'a' + 1 = 2", 11, "a value of the same type"),
        ("n = 7 /* open", 7, "*/ at the end"),
        ("UPPER(kind) = 'A'", 1, "REGEX, REPLACE or INLIST"),
        ("REGEX(kind, 'a')", 7, "a regular expression in single quotes"),
        ("REGEX('a')", 10, "another argument"),
        ("INLIST(kind, 'a')", 8, "MAKELIST or SPLIT"),
        ("n = 7 = 8", 7, "AND, OR or the end"),
        ("7 = 'a'", 5, "a value of the same type"),
        ("n = 9223372036854775808", 5, "fits in 64 bits"),
        ("n = 99999999999999999999", 5, "fits in 64 bits"),
        ("n = 7x", 6, "a blank or an operator"),
        ("n # 7", 3, "a name, a value or an operator"),
        ("ä = 'b' ?", 9, "a name, a value or an operator"),
        ("NULL = n", 1, "a name, a value or ("),
    ] {
        match Selector::parse(text) {
            Ok(_) => assert_eq!(at, 0, "{text} is a selector"),
            Err(SelectorError::Syntax { at: is_at, expected: said, .. }) => {
                assert_eq!(is_at, at, "{text}");
                assert!(said.contains(expected), "{text}: {said}");
            }
            Err(other) => panic!("{text}: {other}"),
        }
    }
}

#[test]
fn limits_length_and_depth() {
    let long = format!("n = {}", " ".repeat(BYTES_MAX));
    assert_eq!(Selector::parse(&long), Err(SelectorError::TooLong { bytes: long.len() }));
    for (before, after) in [("(", ")"), ("NOT ", ""), ("- ", " = 1")] {
        let nested = |n: usize| {
            let closing = if after == ")" { n } else { 1 };
            format!("{}n{}", before.repeat(n), after.repeat(closing))
        };
        assert!(Selector::parse(&nested(DEPTH_MAX)).is_ok(), "{before}");
        let error = Selector::parse(&nested(DEPTH_MAX + 1)).unwrap_err();
        assert!(matches!(error, SelectorError::TooDeep { .. }), "{before}: {error}");
    }
    let all = vec!["n = 7"; 1_000].join(" AND ");
    assert!(matches(&all));
    let sum = format!("0{} = 7000", "+n".repeat(1_000));
    assert!(matches(&sum));
}

#[test]
fn matches_long_patterns_in_linear_time() {
    // The repetitions match almost everywhere: trying each position would take many seconds.
    let text = Value::Untyped("a".repeat(120_000).into());
    let started = Instant::now();
    for stretch in ["a".repeat(16_000), format!("a_{}", "a".repeat(2_000))] {
        for (pattern, is_like) in [(format!("%{stretch}b%"), false), (format!("%{stretch}%"), true)]
        {
            let selector = Selector::parse(&format!("h LIKE '{pattern}'")).unwrap();
            assert_eq!(selector.matches(&|_| Some(text.borrowed())), is_like);
        }
    }
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
}

#[test]
fn estimates_and_limits_the_cost() {
    let takes = |text: &str| Selector::parse(text).map(|selector| selector.takes_ns(30_000));
    // The cost of a look-up, and of a search through 30,000 bytes.
    let (operand, pass) = (987, 10_000);
    assert_eq!(takes("n = 7 AND NOT kind IN ('a', 'b')"), Ok(3 * operand));
    assert_eq!(takes(&format!("kind IN ('a'{})", ", 'b'".repeat(31))), Ok(3 * operand));
    assert_eq!(takes("kind LIKE 'a%b'"), Ok(operand));
    assert_eq!(takes("kind LIKE '%a%b%c%'"), Ok(operand + pass));
    let masked = |n: usize| format!("kind LIKE '%{}%'", "_".repeat(n));
    assert_eq!(takes(&masked(64)), Ok(operand + 32 * pass));
    assert_eq!(takes(&masked(65)), Ok(operand + 64 * pass));
    let many = |n| vec![masked(1); n].join(" OR ");
    assert!(takes(&many(32)).is_ok());
    assert_eq!(takes(&many(33)), Err(SelectorError::TooSlow { at: many(32).len() + 15 }));
}

/// Whether `text` matches `pattern`, which has no escapes. For each prefix of the pattern, it marks
/// the prefixes of the text that match.
fn is_like(pattern: &[char], text: &[char]) -> bool {
    let mut fits = vec![false; text.len() + 1];
    fits[0] = true;
    for part in pattern {
        let next = |at: usize| match part {
            '%' => fits[..=at].contains(&true),
            _ => at > 0 && fits[at - 1] && (*part == '_' || *part == text[at - 1]),
        };
        fits = (0..fits.len()).map(next).collect();
    }
    fits[text.len()]
}

/// A condition whose value is known from a second, simpler implementation of the rules.
#[derive(Clone, Debug)]
enum Model {
    Yes,
    No,
    Unknown,
    Not(Box<Model>),
    And(Box<Model>, Box<Model>),
    Or(Box<Model>, Box<Model>),
}

impl Model {
    fn text(&self) -> String {
        match self {
            Model::Yes => "n = 7".to_owned(),
            Model::No => "kind LIKE 'x%'".to_owned(),
            Model::Unknown => "missing > 1".to_owned(),
            Model::Not(inner) => format!("NOT ({})", inner.text()),
            Model::And(a, b) => format!("({}) AND ({})", a.text(), b.text()),
            Model::Or(a, b) => format!("({}) OR ({})", a.text(), b.text()),
        }
    }

    /// 0 for false, 1 for unknown, 2 for true: AND is the minimum, OR the maximum (Kleene).
    fn truth(&self) -> u8 {
        match self {
            Model::Yes => 2,
            Model::No => 0,
            Model::Unknown => 1,
            Model::Not(inner) => 2 - inner.truth(),
            Model::And(a, b) => a.truth().min(b.truth()),
            Model::Or(a, b) => a.truth().max(b.truth()),
        }
    }
}

fn model() -> impl Strategy<Value = Model> {
    let leaf = prop_oneof![Just(Model::Yes), Just(Model::No), Just(Model::Unknown)];
    leaf.prop_recursive(6, 40, 2, |inner| {
        prop_oneof![
            inner.clone().prop_map(|m| Model::Not(Box::new(m))),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| Model::And(Box::new(a), Box::new(b))),
            (inner.clone(), inner).prop_map(|(a, b)| Model::Or(Box::new(a), Box::new(b))),
        ]
    })
}

proptest! {
    #[test]
    fn parses_any_text(text in "\\PC{0,60}") {
        let _ = Selector::parse(&text).map(|selector| selector.matches(&header));
    }

    #[test]
    fn parses_any_tokens(
        words in proptest::collection::vec(
            prop_oneof![
                Just("n"), Just("kind"), Just("'a'"), Just("7"), Just("2.5"), Just("("), Just(")"),
                Just("AND"), Just("OR"), Just("NOT"), Just("="), Just("<"), Just("LIKE"),
                Just("IN"), Just(","), Just("IS"), Just("NULL"), Just("BETWEEN"), Just("-"),
                Just("*"), Just("ESCAPE"), Just("TRUE"),
            ],
            0..14,
        ),
    ) {
        let text = words.join(" ");
        let _ = Selector::parse(&text).map(|selector| selector.matches(&header));
    }

    #[test]
    fn follows_three_valued_logic(model in model()) {
        let selector = Selector::parse(&model.text()).unwrap();
        prop_assert_eq!(selector.matches(&header), model.truth() == 2);
        let negated = Selector::parse(&format!("NOT ({})", model.text())).unwrap();
        prop_assert_eq!(negated.matches(&header), model.truth() == 0);
    }

    #[test]
    fn like_matches_generated_texts(
        parts in proptest::collection::vec(("[ab%_!]{0,3}", any::<bool>()), 0..5),
    ) {
        // Between the parts, the pattern has `%` or `_`, and the text anything or one character.
        let (mut pattern, mut text) = (String::new(), String::new());
        for (part, is_any) in &parts {
            for c in part.chars() {
                pattern.push('!');
                pattern.push(c);
            }
            text.push_str(part);
            pattern.push(if *is_any { '%' } else { '_' });
            text.push_str(if *is_any { "xa%b" } else { "%" });
        }
        text.push('.');
        let selector = Selector::parse(&format!("t LIKE '{pattern}.' ESCAPE '!'")).unwrap();
        prop_assert!(selector.matches(&|_| Some(Value::String(text.as_str().into()))));
        let other = format!("{text}z");
        prop_assert!(!selector.matches(&|_| Some(Value::String(other.as_str().into()))));
    }

    #[test]
    fn like_agrees_with_a_naive_matcher(
        pattern in "[aä_%]{0,8}",
        repeated in prop_oneof![Just(1), Just(40)],
        text in "[aä]{0,10}",
    ) {
        // Some parts between two `%` have more than 64 characters.
        let pattern = pattern.replace("ä_", &"ä_".repeat(repeated));
        let text = text.replace("äa", &"äa".repeat(repeated));
        let selector = Selector::parse(&format!("t LIKE '{pattern}'")).unwrap();
        let chars = |text: &str| text.chars().collect::<Vec<_>>();
        let matches = selector.matches(&|_| Some(Value::String(text.as_str().into())));
        prop_assert_eq!(matches, is_like(&chars(&pattern), &chars(&text)));
    }

    #[test]
    fn arithmetic_is_exact(a in any::<i32>(), b in any::<i32>(), c in 1i32..1000) {
        let (a, b, c) = (i64::from(a), i64::from(b), i64::from(c));
        let text = format!("a + b * {c} - b / {c} = {}", a + b * c - b / c);
        let selector = Selector::parse(&text).unwrap();
        let header = |name: &str| Some(Value::Int(if name == "a" { a } else { b }));
        prop_assert!(selector.matches(&header), "{}", text);
    }
}
