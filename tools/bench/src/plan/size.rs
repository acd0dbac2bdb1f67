//! Message sizes: one, a range, or several with weights.

/// A repeating sequence of message sizes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sizes {
    text: String,
    cycle: Vec<usize>,
}

/// The largest message, in bytes.
const MAX: usize = 512 * 1024 * 1024;

/// The length of the sequence for a range.
const CYCLE: usize = 1009;

impl Sizes {
    /// Reads `1024`, `16k`, `100-4k` (evenly) or `16:80,1k:15,64k:5` (sizes and weights).
    pub(crate) fn parse(text: &str) -> Result<Sizes, String> {
        let cycle = if text.contains(':') {
            mix(text)?
        } else if let Some((from, to)) = text.split_once('-') {
            let (from, to) = (bytes(from)?, bytes(to)?);
            if from > to {
                return Err(format!("the range {text} has its larger size first"));
            }
            // 389 and the cycle's length are coprime, so this visits every size once, in a mixed
            // order.
            let at = |n: usize| n * 389 % CYCLE;
            (0..CYCLE).map(|n| from + (to - from) * at(n) / (CYCLE - 1)).collect()
        } else {
            vec![bytes(text)?]
        };
        Ok(Sizes { text: text.to_owned(), cycle })
    }

    /// The size of message `n`.
    pub(crate) fn of(&self, n: u64) -> usize {
        match self.cycle.as_slice() {
            [only] => *only,
            all => all[(n % all.len() as u64) as usize],
        }
    }

    /// The sizes of one cycle.
    pub(crate) fn cycle(&self) -> &[usize] {
        &self.cycle
    }

    pub(crate) fn min(&self) -> usize {
        self.cycle.iter().copied().min().unwrap_or(0)
    }

    pub(crate) fn max(&self) -> usize {
        self.cycle.iter().copied().max().unwrap_or(0)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }
}

fn mix(text: &str) -> Result<Vec<usize>, String> {
    let mut parts = Vec::new();
    for part in text.split(',') {
        let Some((size, weight)) = part.split_once(':') else {
            return Err(format!("'{part}' has no weight; write SIZE:WEIGHT"));
        };
        let weight: usize =
            weight.parse().ok().filter(|weight| (1..=1000).contains(weight)).ok_or_else(|| {
                format!("invalid weight '{weight}'; write a number from 1 to 1000")
            })?;
        parts.push((bytes(size)?, weight));
    }
    let total: usize = parts.iter().map(|(_, weight)| weight).sum();
    // Spreads the sizes evenly: next is always the one that is furthest behind its share.
    let mut given = vec![0_usize; parts.len()];
    let mut cycle = Vec::with_capacity(total);
    for n in 1..=total {
        let lag = |i: usize| (parts[i].1 * n) as i64 - (given[i] * total) as i64;
        let next = (0..parts.len()).max_by_key(|&i| lag(i)).unwrap_or(0);
        given[next] += 1;
        cycle.push(parts[next].0);
    }
    Ok(cycle)
}

fn bytes(text: &str) -> Result<usize, String> {
    let (digits, unit) = match text.as_bytes().last().map(u8::to_ascii_lowercase) {
        Some(b'k') => (&text[..text.len() - 1], 1024),
        Some(b'm') => (&text[..text.len() - 1], 1024 * 1024),
        _ => (text, 1),
    };
    let number: Option<usize> = digits.trim().parse().ok();
    match number.and_then(|number| number.checked_mul(unit)) {
        Some(size) if size <= MAX => Ok(size),
        Some(_) => Err(format!("the size {text} is above the limit of 512m")),
        None => Err(format!("invalid size '{text}'; write bytes, or 16k, or 2m")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_size() {
        let sizes = Sizes::parse("16k").expect("read");
        assert_eq!((sizes.of(0), sizes.of(12345)), (16384, 16384));
    }

    #[test]
    fn ranges_are_uniform() {
        let sizes = Sizes::parse("100-1100").expect("read");
        assert_eq!((sizes.min(), sizes.max()), (100, 1100));
        let sum: usize = sizes.cycle().iter().sum();
        assert!((595..=605).contains(&(sum / sizes.cycle().len())));
        assert_ne!(sizes.of(0).abs_diff(sizes.of(1)), 1, "not in order");
    }

    #[test]
    fn weights_are_respected() {
        let sizes = Sizes::parse("16:80,1k:15,64k:5").expect("read");
        let count = |size| sizes.cycle().iter().filter(|&&each| each == size).count();
        assert_eq!((count(16), count(1024), count(65536)), (80, 15, 5));
        assert!(sizes.cycle()[..20].contains(&1024), "spread, not in blocks");
    }

    #[test]
    fn errors_say_how_to_write_sizes() {
        for (text, part) in [
            ("", "write bytes"),
            ("5-1", "larger size first"),
            ("1x", "'1x'"),
            ("1g", "write bytes"),
            ("600m", "limit of 512m"),
            ("16:0", "weight '0'"),
            ("16:1,5", "SIZE:WEIGHT"),
            ("99999999999999999999", "invalid size"),
        ] {
            let error = Sizes::parse(text).expect_err(text);
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
