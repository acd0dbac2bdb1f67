//! What a function's response says about its batch.

use std::collections::HashSet;

use serde_json::Value;

use crate::definition::Reports;

const FAILURES: &str = "batchItemFailures";

/// Whether a response is read with [`failed_items`].
pub(crate) fn is_report(body: &[u8], reports: Reports) -> bool {
    match reports {
        Reports::Always => true,
        Reports::Never => false,
        Reports::IfPresent => {
            serde_json::from_slice::<Value>(body).is_ok_and(|it| it.get(FAILURES).is_some())
        }
    }
}

/// The ids in `batchItemFailures`. As at AWS, an invalid report fails the whole batch.
pub(crate) fn failed_items(body: &[u8], ids: &HashSet<&str>) -> Result<HashSet<String>, String> {
    let invalid = |problem: &str| format!("invalid partial batch response: {problem}");
    if body.trim_ascii().is_empty() {
        return Ok(HashSet::new());
    }
    let response: Value = serde_json::from_slice(body).map_err(|_| invalid("it is not JSON"))?;
    if !(response.is_object() || response.is_null() || response == "") {
        return Err(invalid("it is not an object"));
    }
    let items = match &response[FAILURES] {
        Value::Null => &[],
        Value::Array(items) => items.as_slice(),
        _ => return Err(invalid("batchItemFailures is not a list")),
    };
    let id = |item: &Value| match item["itemIdentifier"].as_str() {
        Some(id) if ids.contains(id) => Ok(id.to_owned()),
        None | Some("") => Err(invalid("an itemIdentifier is missing, null or empty")),
        Some(_) => {
            Err(invalid("an itemIdentifier is not a messageId or sequenceNumber of the batch"))
        }
    };
    items.iter().map(id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_only_a_response_with_the_field_is_a_report() {
        for other in ["", "ok", r#""ok""#, "[1]", "7", r#"{"statusCode":200}"#] {
            assert!(!is_report(other.as_bytes(), Reports::IfPresent), "{other}");
        }
        for report in [r#"{"batchItemFailures":[]}"#, r#"{"batchItemFailures":1}"#] {
            assert!(is_report(report.as_bytes(), Reports::IfPresent), "{report}");
            assert!(!is_report(report.as_bytes(), Reports::Never), "{report}");
        }
    }

    #[test]
    fn reports_are_read_by_the_rules_of_aws() {
        let list = |items: &str| format!(r#"{{"batchItemFailures":{items}}}"#);
        let count = |body: &str| {
            failed_items(body.as_bytes(), &HashSet::from(["a", "b"])).ok().map(|ids| ids.len())
        };
        for success in ["", "null", "{}", r#"{"statusCode":500}"#, &list("[]"), &list("null")] {
            assert_eq!(count(success), Some(0), "{success}");
        }
        assert_eq!(count(&list(r#"[{"itemIdentifier":"a"},{"itemIdentifier":"a"}]"#)), Some(1));
        for failure in [
            "{",
            "[]",
            &list("1"),
            &list(r#"["a"]"#),
            &list(r#"[{"itemIdentifier":""}]"#),
            &list(r#"[{"itemIdentifier":null}]"#),
            &list(r#"[{"ItemIdentifier":"a"}]"#),
            &list(r#"[{"itemIdentifier":"a"},{"itemIdentifier":"c"}]"#),
        ] {
            assert_eq!(count(failure), None, "{failure}");
        }
    }
}
