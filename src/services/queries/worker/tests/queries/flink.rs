//! Every expression in `flink.jsonl` gives Flink's type and results, or a clear error.
//! `make soak-flink` generates that table with the real Flink.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use isthmus_query_protocol::Problem;
use regex::Regex;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::{Broker, JobKind, execute};

/// Where Flink has failed.
const ERROR: &str = "\"!\"";

/// Where Flink wraps around or cuts a fraction. `exactness` has the right results.
const CORRECTED: &str = "TRY_CAST(l AS INT); TRY_CAST(d AS INT); TRY_CAST(q AS INT); num > 21; \
    num > -0.6; num <= -0.56; -0.6 < num; num BETWEEN m AND 65; num NOT BETWEEN m AND 65; \
    TO_TIMESTAMP_LTZ(p, 0)";

#[derive(Deserialize)]
struct Header {
    functions: Vec<String>,
    columns: BTreeMap<String, (String, Vec<Value>)>,
    groups: Vec<Vec<usize>>,
}

#[derive(Deserialize)]
struct Case {
    expression: String,
    /// `None` for an aggregate.
    columns: Option<Vec<String>>,
    /// `None` if Flink refuses it.
    kind: Option<String>,
    results: Vec<Box<RawValue>>,
}

fn table() -> (Header, Vec<Case>) {
    let (header, cases) = include_str!("flink.jsonl").split_once('\n').expect("a header");
    let cases = cases.lines().map(|line| serde_json::from_str(line).expect("a case"));
    (serde_json::from_str(header).expect("a header"), cases.collect())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && it != '_')
}

/// Selects `g`, the number of the row or group, and `v`.
fn run(header: &Header, case: &Case) -> Result<Broker, Problem> {
    let used = header.columns.iter().filter(|it| words(&case.expression).any(|word| word == it.0));
    let mut declared: String =
        used.clone().map(|(name, it)| format!(", {name} {}", it.0)).collect();
    let (mut rows, mut from) = (Vec::new(), "t");
    if let Some(columns) = &case.columns {
        let count = columns.iter().map(|name| header.columns[name].1.len()).product();
        for number in 0..count {
            let (mut row, mut rest) = (json!({"g": number}), number);
            for name in columns.iter().rev() {
                let values = &header.columns[name].1;
                (row[name], rest) = (values[rest % values.len()].clone(), rest / values.len());
            }
            rows.push(row);
        }
    } else {
        declared += ", w AS PROCTIME()";
        from = "TUMBLE(TABLE t, DESCRIPTOR(w), INTERVAL '1' DAY) GROUP BY g, window_end";
        for (number, group) in header.groups.iter().enumerate() {
            rows.extend(group.iter().map(|at| {
                let values =
                    used.clone().map(|(name, it)| (&**name, it.1[at % it.1.len()].clone()));
                values.chain([("g", json!(number))]).collect::<Value>()
            }));
        }
    }
    let sql = format!(
        "CREATE TABLE t (g INT{declared})
           WITH ('connector' = 'stream', 'stream' = 'a', 'scan.bounded.mode' = 'latest-offset');
         SELECT g, {} AS v FROM {from}",
        case.expression
    );
    let bodies = rows.iter().map(|row| row.to_string().into()).collect();
    let mut broker = Broker::new(vec![("a", bodies)], 1_000);
    execute(&sql, JobKind::Preview, &mut broker).map(|()| broker)
}

/// Isthmus has one type for text, and one for timestamps.
fn our_type(kind: &str) -> String {
    static TYPES: LazyLock<[Regex; 2]> = LazyLock::new(|| {
        [r"(VAR)?CHAR\(\d+\)", r"TIMESTAMP(_LTZ)?\(\d\)"].map(|it| Regex::new(it).expect("valid"))
    });
    TYPES[1]
        .replace_all(&TYPES[0].replace_all(kind, "STRING"), "TIMESTAMP(3)")
        .replace(" NOT NULL", "")
}

fn is_same(kind: &str, ours: &str, flinks: &str) -> bool {
    let parse = |json| serde_json::from_str::<Value>(json).expect("JSON");
    let digits = |json: &str| {
        let digits = json.split('E').next().unwrap_or_default().replace(['.', '-'], "");
        digits.trim_matches('0').to_owned()
    };
    match (parse(ours), parse(flinks), ours.parse::<f64>().ok().zip(flinks.parse::<f64>().ok())) {
        // Libraries may round the last digit of a logarithm or sine differently.
        (.., Some((a, b))) if kind == "DOUBLE" => (a - b).abs() <= 1e-15 * b.abs(),
        (.., Some((a, b))) if kind == "FLOAT" => a as f32 == b as f32,
        (.., Some((a, b))) => a == b && digits(ours) == digits(flinks),
        // Compares milliseconds: Flink's JSON omits trailing zeros, and can exceed the type's precision.
        (Value::String(a), Value::String(b), _) if kind == "TIMESTAMP(3)" => {
            let b = b.trim_end_matches('Z');
            format!("{b}{}000", if b.contains('.') { "" } else { "." }).starts_with(&a)
        }
        (a, b, _) => a == b,
    }
}

/// Whether an explanation has no Rust debug output, internal names or Arrow types.
pub fn is_clear(message: &str) -> bool {
    static UNCLEAR: LazyLock<Regex> = LazyLock::new(|| {
        let types = r"Int\d|Float\d|Utf8|Decimal\d|Date32|[A-Z][a-z]+\(|\w \{ ";
        Regex::new(&format!(r"{types}|ERROR:|\w error:|(?i:internal)|'\$[a-z]|\n")).expect("valid")
    });
    !message.is_empty() && !UNCLEAR.is_match(message)
}

/// The outcome of an expression, and of each of its values.
fn check(header: &Header, case: &Case, wrong: &mut Vec<String>) -> Vec<&'static str> {
    let mut report = |what: String| wrong.push(format!("{}: {what}", case.expression));
    let broker = match run(header, case) {
        Ok(broker) => broker,
        Err(problem) => {
            if !is_clear(&problem.message) || problem.line.is_none() {
                report(problem.message.clone());
            }
            return vec![if case.kind.is_some() {
                "expressions refused"
            } else {
                "expressions refused by both"
            }];
        }
    };
    let mut ours = BTreeMap::new();
    for (output, body) in &broker.results {
        let row: BTreeMap<&str, &RawValue> = serde_json::from_str(body).expect("JSON");
        if output.is_some() {
            ours.insert(row["g"].get().parse::<usize>().expect("a number"), row["v"].get());
        } else if !is_clear(row["error"].get()) || body.contains("ERROR:") {
            report(body.clone());
        }
    }
    let Some(kind) = case.kind.as_deref().map(our_type) else {
        return vec!["expressions refused by Flink"];
    };
    if broker.types[1] != kind || broker.results.len() != case.results.len() {
        report(format!(
            "{} rows of {}, but Flink has {kind}",
            broker.results.len(),
            broker.types[1]
        ));
    }
    let mut outcomes = vec!["expressions accepted by both"];
    for (number, flinks) in case.results.iter().enumerate() {
        outcomes.push(match (ours.get(&number), flinks.get()) {
            (None, ERROR) => "values that fail in both",
            (None, _) => "values rejected",
            (Some(_), ERROR) => "values that fail in Flink",
            (Some(ours), flinks) if is_same(&kind, ours, flinks) => "values same",
            _ if CORRECTED.split("; ").any(|it| it == case.expression) => "values corrected",
            (Some(ours), flinks) => {
                report(format!("row {number} is {ours}, but {flinks} in Flink"));
                "values different"
            }
        });
    }
    outcomes
}

#[test]
fn expressions_give_flinks_results_or_a_clear_error() {
    let ((header, cases), mut wrong, mut counts) = (table(), Vec::new(), BTreeMap::new());
    for outcome in cases.iter().flat_map(|case| check(&header, case, &mut wrong)) {
        *counts.entry(outcome).or_insert(0) += 1;
    }
    assert!(wrong.is_empty(), "{counts:?}\n{}", wrong.join("\n"));
    // An error passes the comparison, so these notice a result that has become one.
    let expected = [
        ("expressions accepted by both", 1307),
        ("expressions refused", 115),
        ("expressions refused by Flink", 49),
        ("expressions refused by both", 106),
        ("values corrected", 18),
        ("values rejected", 886),
        ("values same", 22106),
        ("values that fail in Flink", 67),
        ("values that fail in both", 799),
    ];
    assert_eq!(counts, expected.into());
}

#[test]
fn the_table_has_every_function_that_both_engines_have() {
    // Windows and functions that need OVER are compared as whole queries.
    let windows = ["TUMBLE", "HOP", "SESSION"];
    let over = "CUME_DIST DENSE_RANK LAG LEAD NTILE PERCENT_RANK RANK ROW_NUMBER";
    let (header, cases) = table();
    let compared = cases.iter().flat_map(|case| words(&case.expression));
    let compared: BTreeSet<_> = compared.chain(words(over)).collect();
    let is_known = |name: &&String| {
        let expression = format!("`{}`(g)", name.to_lowercase());
        let case = Case { expression, columns: Some(Vec::new()), kind: None, results: Vec::new() };
        !run(&header, &case).is_err_and(|problem| problem.message.contains("Invalid function"))
    };
    let others = header.functions.iter().filter(|name| {
        !compared.contains(name.as_str()) && !windows.iter().any(|it| name.starts_with(it))
    });
    let missing: Vec<_> = others.filter(is_known).collect();
    assert!(missing.is_empty(), "add {missing:?} to expression_cases.py, and run make soak-flink");
}
