//! Exact numbers, rounded as by Java's `BigDecimal`.

use std::cmp::Ordering;
use std::sync::LazyLock;

use arrow::datatypes::{DataType, i256};
use datafusion_common::{Result, exec_datafusion_err};

use super::float_text;

/// `unscaled` divided by 10 to the power of `scale`. It can hold the product of two `DECIMAL`s.
#[derive(Clone, Copy)]
pub struct Decimal {
    pub unscaled: i256,
    pub scale: i32,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Rounding {
    HalfUp,
    Down,
    Floor,
    Ceiling,
}

/// A result's type. Beyond 38 digits, it loses decimal places, but keeps 6.
pub fn kind(precision: i32, scale: i32) -> DataType {
    let scale = (scale - (precision - 38).max(0)).max(scale.min(6));
    DataType::Decimal128(precision.clamp(1, 38) as u8, scale as i8)
}

fn power(exponent: i32) -> Option<i256> {
    static POWERS: LazyLock<Vec<i256>> = LazyLock::new(|| {
        std::iter::successors(Some(i256::ONE), |it| it.checked_mul(10.into())).collect()
    });
    POWERS.get(exponent as usize).copied()
}

/// The integer that `text` is exactly, such as `200.0` or `2e2`.
pub fn whole_number(text: &str) -> Option<i128> {
    let number = Decimal::of_text(text)?;
    number.at(0).filter(|_| !number.has_places_beyond(0))?.to_i128()
}

impl Decimal {
    pub fn new(unscaled: impl Into<i128>, scale: i32) -> Decimal {
        Decimal { unscaled: i256::from_i128(unscaled.into()), scale }
    }

    pub fn parse(text: &str) -> Option<Decimal> {
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = number.strip_prefix(['-', '+']).unwrap_or(number);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let unscaled =
            whole.chars().chain(fraction.chars()).try_fold(i256::ZERO, |sum, digit| {
                sum.checked_mul(10.into())?.checked_add(i64::from(digit.to_digit(10)?).into())
            })?;
        let unscaled = if number.starts_with('-') { -unscaled } else { unscaled };
        let scale = fraction.len() as i32 - i32::from(exponent.parse::<i16>().ok()?);
        (!unsigned.is_empty()).then_some(Decimal { unscaled, scale })
    }

    /// Unlike a cast, this does not read a lone point as 0.
    pub fn of_text(text: &str) -> Option<Decimal> {
        let text = text.trim_ascii();
        let has_digit = text.split(['e', 'E']).next()?.contains(|it: char| it.is_ascii_digit());
        Decimal::parse(text).filter(|_| has_digit)
    }

    fn has_places_beyond(self, scale: i32) -> bool {
        self.round(scale, Rounding::Floor).unscaled != self.round(scale, Rounding::Ceiling).unscaled
    }

    /// By the shortest digits that identify `value`, so that 1.005 is rounded up.
    pub fn of_double(value: f64) -> Result<Decimal> {
        Decimal::parse(&format!("{value:e}")).ok_or_else(|| {
            exec_datafusion_err!("{} cannot be rounded or cast to DECIMAL", float_text(value))
        })
    }

    pub fn double(self) -> f64 {
        match self.unscaled.to_i128() {
            // Both operands are exact, so the quotient is the nearest value.
            Some(small) if small.unsigned_abs() < 1 << 53 && (0..19).contains(&self.scale) => {
                small as i64 as f64 / 10_i64.pow(self.scale as u32) as f64
            }
            _ => format!("{}e{}", self.unscaled, -self.scale).parse().unwrap_or(f64::NAN),
        }
    }

    /// Keeps at most `scale` decimal places.
    pub fn round(self, scale: i32, rounding: Rounding) -> Decimal {
        if scale >= self.scale {
            return self;
        }
        let divisor = power(self.scale - scale).unwrap_or(i256::MAX);
        let (quotient, rest) = (self.unscaled / divisor, self.unscaled % divisor);
        let is_away_from_zero = match rounding {
            Rounding::HalfUp => rest.wrapping_abs() >= divisor - rest.wrapping_abs(),
            Rounding::Down => false,
            Rounding::Floor => rest.is_negative(),
            Rounding::Ceiling => rest.is_positive(),
        };
        Decimal {
            unscaled: if is_away_from_zero { quotient + rest.signum() } else { quotient },
            scale,
        }
    }

    /// The unscaled value with `scale` decimal places.
    pub fn at(self, scale: i32) -> Option<i256> {
        let rounded = self.round(scale, Rounding::HalfUp);
        if rounded.scale == scale || rounded.unscaled == i256::ZERO {
            return Some(rounded.unscaled);
        }
        rounded.unscaled.checked_mul(power(scale - rounded.scale)?)
    }

    /// The value in a column of this precision and scale, unless it overflows.
    pub fn fit(self, (precision, scale): (i32, i32)) -> Option<i128> {
        self.at(scale).filter(|it| Some(it.wrapping_abs()) < power(precision))?.to_i128()
    }

    pub fn compare(self, other: Decimal) -> Ordering {
        let scale = self.scale.max(other.scale);
        // Only the one with fewer places is scaled up. If that overflows, it is further from 0.
        match (self.at(scale), other.at(scale)) {
            (Some(a), Some(b)) => a.cmp(&b),
            (None, _) => self.unscaled.cmp(&i256::ZERO),
            (_, None) => i256::ZERO.cmp(&other.unscaled),
        }
    }

    /// As `BigDecimal.toString`.
    pub fn text(self) -> String {
        let sign = if self.unscaled.is_negative() { "-" } else { "" };
        let digits = self.unscaled.wrapping_abs().to_string();
        let exponent = digits.len() as i32 - 1 - self.scale;
        let (places, suffix) = match usize::try_from(self.scale) {
            Ok(places) if exponent >= -6 => (places, String::new()),
            _ => (digits.len() - 1, format!("E{exponent:+}")),
        };
        let digits = format!("{digits:0>width$}", width = places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);
        format!("{sign}{whole}{}{fraction}{suffix}", if places > 0 { "." } else { "" })
    }
}
