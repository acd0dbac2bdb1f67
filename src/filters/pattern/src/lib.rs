//! Regular expressions for names: of policies, permissions and LDAP queries.
//!
//! Operators write them for RabbitMQ, which reads them as PCRE does. Nearly all can be matched in
//! time that grows only with the name. Those with look-around, back-references or atomic groups,
//! such as `^(?!amq\.).*`, need backtracking, which can take for ever; so its steps are limited.

mod coverage;
mod expansion;
mod literals;
mod names;
mod pcre;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use fancy_regex::Expr;
use regex::{Regex, RegexBuilder};
use thiserror::Error;

pub use self::coverage::NameSet;
pub use self::literals::Literals;
pub use self::names::Names;
pub use regex::escape;

/// The largest compiled pattern in bytes, so that a mistake in a pattern cannot exhaust the memory.
const BYTES_MAX: usize = 1 << 20;

/// Steps of backtracking for one name: about a millisecond. A pattern such as `.*(?<!\.tmp)$` takes
/// up to half the square of the name's length, which is 32,000 for the longest names.
const STEPS_MAX: usize = 100_000;

/// The longest name that a pattern is compared with by backtracking: one step can read all of it. Clients
/// of MQTT may send topics of 64 KiB.
const NAME_BYTES_MAX: usize = 4096;

/// The most instructions of a pattern that backtracks. Each takes about 100 bytes.
const INSTRUCTIONS_MAX: usize = 10_000;

/// The longest pattern that may be taken for a simple one.
const SIMPLE_BYTES_MAX: usize = 255;

/// How many patterns that ran out of steps are logged one by one.
const LOGGED_MAX: u64 = 100;

/// The text is not a regular expression, or one that becomes too large.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct PatternError(String);

/// Matching took too many steps: whether the name matches is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the pattern needs too many steps for this name")]
pub struct TooManySteps;

/// A compiled pattern. It may match anywhere in a name unless it is anchored. Clones share it.
#[derive(Clone, Debug)]
pub struct Pattern {
    engine: Engine,
    /// The pattern as it was written, if the engine got a translation.
    original: Option<Arc<str>>,
}

#[derive(Clone, Debug)]
enum Engine {
    Linear(Regex),
    Backtracking(Arc<Backtracking>),
}

#[derive(Debug)]
struct Backtracking {
    regex: fancy_regex::Regex,
    /// Whether the log says already that this pattern ran out of steps.
    is_reported: AtomicBool,
}

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// [`PatternError`]
    pub fn new(pattern: &str) -> Result<Pattern, PatternError> {
        Pattern::with_size_limit(pattern, BYTES_MAX)
    }

    /// Compiles a pattern that may take at most `bytes_max` bytes.
    ///
    /// # Errors
    /// [`PatternError`]
    pub fn with_size_limit(pattern: &str, bytes_max: usize) -> Result<Pattern, PatternError> {
        // A pattern that compiles as it is keeps its meaning.
        let error = match Pattern::compile(pattern, bytes_max) {
            Ok(engine) => return Ok(Pattern { engine, original: None }),
            Err(error) => error,
        };
        let translated = Some(pcre::translate(pattern)).filter(|text| text != pattern);
        let engine = translated.and_then(|text| Pattern::compile(&text, bytes_max).ok());
        Ok(Pattern { engine: engine.ok_or(error)?, original: Some(pattern.into()) })
    }

    fn compile(pattern: &str, bytes_max: usize) -> Result<Engine, PatternError> {
        let linear =
            RegexBuilder::new(pattern).size_limit(bytes_max).dfa_size_limit(bytes_max).build();
        let error = match linear {
            Ok(regex) => return Ok(Engine::Linear(regex)),
            Err(regex::Error::Syntax(text)) => text,
            Err(error) => return Err(PatternError(error.to_string())),
        };
        if calls_impossible_group(pattern) {
            return Err(PatternError("it calls a group that does not exist".to_owned()));
        }
        let backtracking = fancy_regex::RegexBuilder::new(pattern)
            .backtrack_limit(STEPS_MAX)
            .delegate_size_limit(bytes_max)
            .delegate_dfa_size_limit(bytes_max)
            .max_prog_size(INSTRUCTIONS_MAX)
            .build();
        match backtracking {
            Ok(_) if repeats_too_often(pattern) => Err(PatternError(format!(
                "its repetitions and calls take more than {STEPS_MAX} steps; use smaller counts"
            ))),
            Ok(regex) => {
                let is_reported = AtomicBool::new(false);
                Ok(Engine::Backtracking(Arc::new(Backtracking { regex, is_reported })))
            }
            // The first engine points at the mistake, unless it only says what it cannot do.
            Err(other) if error.contains("not supported") => Err(PatternError(other.to_string())),
            Err(_) => Err(PatternError(error)),
        }
    }

    /// Checks that `pattern` can be compiled. For most patterns that is far cheaper than to compile
    /// them.
    ///
    /// # Errors
    /// [`PatternError`]
    pub fn check(pattern: &str) -> Result<(), PatternError> {
        // Without repetitions by number and classes by name, it cannot become too large.
        let is_simple = pattern.len() <= SIMPLE_BYTES_MAX
            && !pattern.contains(['{', '['])
            && !pattern
                .as_bytes()
                .windows(2)
                .any(|two| two[0] == b'\\' && two[1].is_ascii_alphanumeric());
        if is_simple && regex_syntax::parse(pattern).is_ok() {
            return Ok(());
        }
        Pattern::new(pattern).map(drop)
    }

    /// Whether it has look-around, back-references or the like, which only backtracking can match: then
    /// one name can take about a millisecond, and otherwise next to no time.
    pub fn backtracks(&self) -> bool {
        matches!(self.engine, Engine::Backtracking(_))
    }

    /// The pattern as it was written.
    pub fn as_str(&self) -> &str {
        match (&self.original, &self.engine) {
            (Some(original), _) => original,
            (None, Engine::Linear(regex)) => regex.as_str(),
            (None, Engine::Backtracking(backtracking)) => backtracking.regex.as_str(),
        }
    }

    /// Whether `name` matches.
    ///
    /// # Errors
    /// [`TooManySteps`]
    pub fn try_match(&self, name: &str) -> Result<bool, TooManySteps> {
        match &self.engine {
            Engine::Linear(regex) => Ok(regex.is_match(name)),
            Engine::Backtracking(_) if name.len() > NAME_BYTES_MAX => Err(TooManySteps),
            Engine::Backtracking(backtracking) => {
                backtracking.regex.is_match(name).map_err(|_| TooManySteps)
            }
        }
    }

    /// Where the first match from the byte `start` on lies, and each of its groups. `None` if there
    /// is none, or if the pattern [backtracks](Pattern::backtracks).
    pub fn groups_from(&self, text: &str, start: usize) -> Option<Vec<Option<Range<usize>>>> {
        let Engine::Linear(regex) = &self.engine else { return None };
        Some(regex.captures_at(text, start)?.iter().map(|group| Some(group?.range())).collect())
    }

    /// Whether `name` matches. If that takes too many steps, it does not, and the log says so once
    /// for each pattern.
    pub fn matches(&self, name: &str) -> bool {
        self.try_match(name).unwrap_or_else(|TooManySteps| {
            self.report(name);
            false
        })
    }

    fn report(&self, name: &str) {
        /// Patterns that ran out of steps since the start.
        static REPORTED: AtomicU64 = AtomicU64::new(0);
        let Engine::Backtracking(backtracking) = &self.engine else { return };
        if backtracking.is_reported.swap(true, Ordering::Relaxed) {
            return;
        }
        let total = REPORTED.fetch_add(1, Ordering::Relaxed) + 1;
        if total <= LOGGED_MAX || total.is_power_of_two() {
            tracing::warn!(
                pattern = self.as_str(),
                name,
                total,
                "pattern needs too many steps, so this name does not match; simplify the pattern"
            );
        }
    }
}

/// fancy-regex allocates a bit for each group up to the called one, before it checks the number.
fn calls_impossible_group(pattern: &str) -> bool {
    let is_impossible =
        |expr: &Expr| matches!(expr, Expr::SubroutineCall(group) if *group > pattern.len());
    Expr::parse_tree(pattern).is_ok_and(|tree| tree.expr.has_descendant_or_self(is_impossible))
}

fn repeats_too_often(pattern: &str) -> bool {
    // The elements that are written out already are limited by the size.
    let max = STEPS_MAX + 2 * pattern.len();
    Expr::parse_tree(pattern).is_ok_and(|tree| expansion::exceeds(&tree.expr, max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(pattern: &str, matching: &[&str], others: &[&str]) {
        let pattern = Pattern::new(pattern).expect("a pattern");
        for name in matching {
            assert!(pattern.matches(name), "{name:?} matches {}", pattern.as_str());
        }
        for name in others {
            assert!(!pattern.matches(name), "{name:?} does not match {}", pattern.as_str());
        }
    }

    #[test]
    fn patterns_are_read_as_pcre_reads_them() {
        check("jobs", &["my-jobs-2"], &["job"]);
        check("^(?!amq\\.).*", &["jobs", "", "my.amq.x"], &["amq.gen-1"]);
        check("^(?!(amq\\.|tmp)).*$", &["jobs"], &["amq.gen-1", "tmp-1"]);
        check("^.*(?<!\\.dead)$", &["jobs"], &["jobs.dead"]);
        check("^(?=.*eu)(?=.*orders)", &["eu.orders", "orders.eu"], &["eu", "orders"]);
        check("^(\\w+)\\.\\1$", &["a.a"], &["a.b"]);
        check("^(?>a+)b", &["aab"], &["aa"]);
        check("^(?i)Jobs$", &["jOBS"], &["jobs2"]);
    }

    #[test]
    fn classes_and_quotes_follow_pcre() {
        for pattern in [r"^[\w-.]+$", r"^(?!amq)[\pL-.]+$", r"^[\p{Ll}-.]+$"] {
            check(pattern, &["a", "-", "a.b"], &["/", ",", "["]);
            let compiled = Pattern::new(pattern).expect("a pattern");
            assert_eq!(compiled.as_str(), pattern);
        }
        check(r"^[\w-.-0]+$", &["a-./0"], &[","]);
        check(r"^[^]\d-z]$", &["a"], &["]", "1", "-", "z"]);
        check(r"^[\d-[:upper:]&&~a-c-]+$", &["1-A&~b"], &["d", ":"]);
        check(r"^[a[b]+$", &["a[b"], &["]"]);
        check(r"^\Qa.[b\E\[$", &["a.[b["], &["ax[b["]);
        for invalid in [r"[.-\w]", r"[\w-.", r"[\w-.]\", r"[\w-.][a-", r"[\w-.]\p{"] {
            assert!(Pattern::new(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_huge_group_number_is_refused() {
        for form in [r"\gN", r"(a\gN+)", r"\g<N>", r"\g<+N>", "(?N)", r"\N", r"\k<N>", "(?(N)a|b)"]
        {
            let pattern = form.replace('N', "2888888888888888");
            assert!(Pattern::new(&pattern).is_err(), "{pattern}");
        }
        check(r"^(a|b)\g<1>$", &["ab"], &["a"]);
    }

    #[test]
    fn mistakes_are_explained() {
        for (pattern, expected) in [
            ("a(", "unclosed group"),
            ("^(?!a", "parenthesis"),
            ("\\1", "reference"),
            (&"\\pL{100}".repeat(200), "size limit"),
        ] {
            let error = Pattern::new(pattern).expect_err(pattern).to_string();
            assert_eq!(Pattern::check(pattern).map_err(|e| e.to_string()), Err(error.clone()));
            assert!(error.contains(expected), "{pattern}: {error}");
        }
    }

    #[test]
    fn endless_repetitions_are_refused() {
        // Each level calls the next one twice.
        let calls: String = (2..41).map(|next| format!(r"(\g<{next}>\g<{next}>)")).collect();
        for pattern in [&format!("(?!b){calls}()"), r"(?:(?:(?:(?=a)()){1000}){1000}){1000}\1"] {
            let error = Pattern::new(pattern).expect_err(pattern).to_string();
            assert!(error.contains("smaller counts"), "{pattern}: {error}");
        }
        check(r"^(?!b)(a{2}){100}\g<1>$", &[&"a".repeat(202)], &["aa"]);
        check(r"^(<\g<1>*>)$", &["<<><>>"], &["<<>"]);
    }

    #[test]
    fn whatever_passes_the_check_can_be_compiled() {
        let long = ["(.*|", &".".repeat(250), ")"].concat();
        for pattern in ["", "^(a|b-|orders\\.)", "^(?!a)", "[a-z]{3}", &long, "ä.*", "\\pL+"] {
            assert_eq!(Pattern::check(pattern), Ok(()), "{pattern}");
            assert!(Pattern::new(pattern).is_ok(), "{pattern}");
        }
    }

    #[test]
    fn endless_matching_stops() {
        let pattern = Pattern::new("^(a|aa)+(?!.)(?<=b)$").expect("a pattern");
        let name = "a".repeat(200);
        let started = std::time::Instant::now();
        assert_eq!(pattern.try_match(&name), Err(TooManySteps));
        assert!(!pattern.matches(&name), "what is not known is not a match");
        assert!(started.elapsed().as_secs() < 5);
        assert_eq!(pattern.try_match("b"), Ok(false));
        // Few steps, each of which reads the whole name.
        let pattern = Pattern::new("(?=.*a)(?=.*b)").expect("a pattern");
        assert_eq!(pattern.try_match(&"a".repeat(60_000)), Err(TooManySteps));
        assert_eq!(pattern.try_match(&"a".repeat(100)), Ok(false));
    }
}
