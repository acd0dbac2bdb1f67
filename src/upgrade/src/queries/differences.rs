//! Names what can have another result in Flink's semantics than in the legacy ones.

use super::plain;
use super::tokens::{self, Token};

/// The most constructs that are named.
const NAMED_MAX: usize = 6;

/// Words before a parenthesis that call no function with two meanings.
const NO_FUNCTIONS: &str = "WITH TABLE DESCRIPTOR SELECT FROM WHERE HAVING ON USING AS AND OR NOT IN \
    BY VALUES ALL THEN ELSE WHEN FILTER PROCTIME COUNT ROW_NUMBER VARCHAR CHAR DECIMAL NUMERIC \
    TIMESTAMP TIMESTAMP_LTZ";

/// The constructs, as the object of a sentence; `None` if the results cannot change.
pub(super) fn of(sql: &str) -> Option<String> {
    let tokens = tokens::read(sql);
    let obstacle = plain::check(&tokens).err()?;
    let mut named = Vec::new();
    for construct in (0..tokens.len()).filter_map(|at| construct(&tokens, at)) {
        if named.len() < NAMED_MAX && !named.contains(&construct) {
            named.push(construct);
        }
    }
    Some(match named.split_last() {
        None => obstacle,
        Some((only, [])) => only.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
    })
}

fn construct(tokens: &[Token<'_>], at: usize) -> Option<String> {
    let token = tokens[at];
    let follows = |words| at > 0 && tokens[at - 1].is(words);
    let precedes = |words| tokens.get(at + 1).is_some_and(|next| next.is(words));
    let is_call = precedes("(") && !token.is(NO_FUNCTIONS) && !follows("TABLE INTO EXISTS VIEW )");
    Some(match token {
        _ if token.is("WATERMARK") => "event times in the future".to_owned(),
        _ if token.is("TUMBLE HOP SESSION JOIN OVER CASE LIKE BETWEEN UNION") => {
            token.text().to_uppercase()
        }
        Token::Word(name) if is_call => format!("the function {}", name.to_uppercase()),
        Token::Number(number) if number.contains('.') => format!("the literal {number}"),
        Token::Symbol(operator) if token.is("+ / % ||") => format!("the operator {operator}"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::of;

    fn script(options: &str, select: &str) -> String {
        format!(
            "-- AVG(n) isn't used
             CREATE TABLE IF NOT EXISTS a (n INT NOT NULL, `from` STRING, ok BOOLEAN, d DOUBLE,
               r ROW<x INT, y DECIMAL(5, 2)>, ts TIMESTAMP(3), k STRING METADATA FROM 'key')
               WITH ('connector' = 'topic', 'topic' = 'in/#'{options});
             create table b (n BIGINT, s STRING) with ('connector' = 'queue', 'queue' = 'b');
             CREATE TABLE c (n INT) WITH ('connector' = 'topic', 'topic' = 'in/c');
             CREATE TABLE e (n INT) WITH ('connector' = 'topic', 'topic' = 'out');
             INSERT INTO {select}; /* 1 / 2 */"
        )
    }

    #[test]
    fn copies_and_filters_of_integers_texts_and_booleans_do_not_change() {
        for select in [
            "b SELECT n, `from` AS s FROM a",
            "b (s) SELECT n FROM a WHERE NOT (n >= -5 AND k <> 'it''s') OR ok",
            "e SELECT n FROM a WHERE k IS NOT NULL AND ok = TRUE",
        ] {
            assert_eq!(of(&script(", 'format' = 'json'", select)), None, "{select}");
        }
    }

    #[test]
    fn anything_else_is_named() {
        let copy = "e SELECT n FROM a";
        for (options, select, named) in [
            (", 'format' = 'CSV'", copy, "empty fields in CSV"),
            (", 'format' = 'raw'", copy, "KPL aggregates in the format 'raw'"),
            (", 'scan.bounded.mode' = 'latest-offset'", copy, "a bounded table"),
            ("", "c SELECT n FROM a", "a possible feedback loop"),
            ("", "e SELECT n FROM a WHERE d > 1", "the DOUBLE column `d`"),
            ("", "b SELECT n, ts FROM a", "the TIMESTAMP column `ts`"),
            ("", "b SELECT * FROM a", "the DOUBLE column `d`"),
            ("", "b SELECT n, ok FROM a", "the conversion to column `s`"),
            ("", "e SELECT n FROM a WHERE k = 1", "a comparison of different types"),
            ("", "e SELECT n * 2 FROM a", "the SQL at `*`"),
            ("", "e SELECT n FROM a WHERE n IN (1)", "the SQL at `IN`"),
            ("", "e SELECT n FROM a WHERE n > 0.5", "the literal 0.5"),
            ("", "e SELECT n FROM a WHERE k = 'open", "the SQL at `'`"),
            (
                "",
                "e SELECT avg(n) / 2 FROM TABLE(TUMBLE(TABLE a, DESCRIPTOR(ts), INTERVAL '1' DAY))",
                "the function AVG, the operator / and TUMBLE",
            ),
        ] {
            assert_eq!(of(&script(options, select)).as_deref(), Some(named), "{select}");
        }
    }

    #[test]
    fn no_prefix_of_a_script_panics() {
        let sql = script("", "b (s) SELECT é FROM a WHERE (n >= -5 AND k <> 'it''s') ≠");
        let changed = sql.char_indices().filter(|(at, _)| of(&sql[..*at]).is_some());
        assert!(changed.count() > sql.len() / 2);
    }
}
