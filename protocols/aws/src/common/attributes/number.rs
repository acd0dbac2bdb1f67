//! Values of the type `Number`, as SQS treats them.

use std::borrow::Cow;

use isthmus_aws_mapping::Attribute;

/// Significant digits that SQS accepts.
const DIGITS_MAX: usize = 38;

pub(super) fn is_too_precise(text: &str) -> bool {
    if text.len() <= DIGITS_MAX {
        return false;
    }
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let significant = mantissa.trim_matches(|char| !matches!(char, '1'..='9'));
    significant.bytes().filter(u8::is_ascii_digit).count() > DIGITS_MAX
}

/// Removes leading and trailing zeros from numbers, as SQS does for receivers. Returns whether any
/// has changed.
pub(crate) fn trim_numbers(attributes: &mut [Attribute<'_>]) -> bool {
    let mut has_changed = false;
    for attribute in attributes.iter_mut().filter(|each| each.kind.starts_with("Number")) {
        if let Some(text) = attribute.text().and_then(trimmed) {
            attribute.value = Cow::Owned(text.into_bytes());
            has_changed = true;
        }
    }
    has_changed
}

/// `None` if the number stays as it is, which includes all with an exponent.
fn trimmed(text: &str) -> Option<String> {
    let may_end_with_zeros = text.ends_with(['0', '.']) && text.contains('.');
    if !(may_end_with_zeros || text.starts_with(['0', '.', '-'])) {
        return None;
    }
    let (sign, digits) = text.strip_prefix('-').map_or(("", text), |digits| ("-", digits));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let short = match (whole.trim_start_matches('0'), fraction.trim_end_matches('0')) {
        ("", "") => "0".to_owned(),
        (whole, "") => format!("{sign}{whole}"),
        ("", fraction) => format!("{sign}0.{fraction}"),
        (whole, fraction) => format!("{sign}{whole}.{fraction}"),
    };
    (short != text).then_some(short)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_are_trimmed() {
        for (sent, received) in
            [("1.50", "1.5"), ("3.0", "3"), ("-0.50", "-0.5"), ("0.000", "0"), (".5", "0.5")]
        {
            assert_eq!(trimmed(sent).as_deref(), Some(received));
        }
        for same in ["100", "0", "-7", "0.5", "1.0e10"] {
            assert_eq!(trimmed(same), None, "{same}");
        }
    }

    #[test]
    fn only_significant_digits_count() {
        assert!(!is_too_precise(&format!("-0.00{}00e12", "1".repeat(38))));
        assert!(is_too_precise(&format!("1.{}1", "0".repeat(37))));
    }
}
