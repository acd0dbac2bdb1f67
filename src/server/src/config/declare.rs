//! The declaration of settings: field, type, default, allowed values and description in one place.
//!
//! This is not derived deserialization, so that the file, the environment and the command line
//! share one parser, and every problem is reported with its key, not only the first.

use std::fmt::Display;
use std::ops::RangeInclusive;

use super::structured::given;
use super::value::{Setting, Value};
use super::volume::AutoSize;
use super::{ByteSize, Config};

/// Declares a struct whose fields are the keys of a section. Run `make generate` after a change:
/// the doc comments become the text of `config/isthmus.toml` and `docs/reference/settings.md`.
///
/// | field | meaning |
/// |---|---|
/// | `cache: TimeSpan = "30s";` | a key with its default in TOML; the type is a [`Setting`] |
/// | `cache: TimeSpan = "30s", range("0s"..="1d");` | the same with a [`Rule`] |
/// | `mail_from as "mail.from": String = "";` | a key that is not named like its field |
/// | `ldap: Ldap = section;` | the keys of another such struct |
/// | `is_set: bool;` or `is_set: bool = (true);` | a field without a key |
///
/// `impl` instead of `struct` declares the keys of a struct of another crate.
macro_rules! settings {
    ($(#[doc = $about:literal])* $kind:ident $name:ident in $section:literal {$(
        $(#[doc = $doc:literal])*
        $field:ident $(as $key:literal)?: $type:ty
            $(= $default:tt $(, $rule:ident $args:tt)*)?;
    )*}) => {
        settings!(@$kind $(#[doc = $about])* $name {
            $($(#[doc = $doc])* pub(crate) $field: $type,)*
        });

        const _: () = {
            use $crate::config::declare::*;

            impl Section for $name {
                const NAME: &str = $section;
                const DESCRIPTION: &[&str] = &[$($about),*];

                fn defaults() -> Self {
                    Self { $($field: settings!(@default $($default $($rule)*)?),)* }
                }

                fn declare(
                    keys: &mut Vec<Key>,
                    this: impl Fn(&mut $crate::config::Config) -> &mut Self + Copy + 'static,
                ) {
                    $(settings!(
                        @declare keys, $type, move |config| &mut this(config).$field,
                        settings!(@name $field $($key)?), &[$($doc),*];
                        $($default $($rule $args)*)?
                    );)*
                }
            }
        };
    };

    (@impl $($rest:tt)*) => {};
    (@struct $(#[$about:meta])* $name:ident $fields:tt) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq)]
        #[allow(rustdoc::broken_intra_doc_links, rustdoc::bare_urls, reason = "plain text")]
        pub(crate) struct $name $fields

        impl Default for $name {
            fn default() -> Self {
                $crate::config::declare::Section::defaults()
            }
        }
    };

    (@name $field:ident) => { stringify!($field) };
    (@name $field:ident $key:literal) => { $key };

    (@default section) => { Section::defaults() };
    (@default ($value:expr)) => { $value };
    (@default $($toml:tt custom)?) => { Default::default() };
    (@default $toml:tt $($rule:ident)*) => { default_value(stringify!($toml)) };

    (@declare $keys:ident, $type:ty, $field:expr, $name:expr, $doc:expr; $(($value:expr))?) => {};
    (@declare $keys:ident, $type:ty, $field:expr, $name:expr, $doc:expr; section) => {
        <$type>::declare($keys, $field)
    };
    (@declare $keys:ident, $type:ty, $field:expr, $name:expr, $doc:expr; $toml:tt) => {
        settings!(@declare $keys, $type, $field, $name, $doc; $toml check(|_| Ok(())))
    };
    (@declare $keys:ident, $type:ty, $field:expr, $name:expr, $doc:expr;
        $toml:tt $($rule:ident $args:tt)+
    ) => {
        $keys.push(Rule::<$type>::$($rule $args).+.key::<Self>(
            $name, stringify!($toml), $doc, Box::new($field),
        ))
    };
}
pub(super) use settings;

/// A struct of settings, implemented by [`settings!`].
pub(super) trait Section: 'static {
    /// The path of its TOML table; empty at the top level.
    const NAME: &str;
    /// The lines of its doc comment.
    const DESCRIPTION: &[&str];

    fn defaults() -> Self;

    /// Appends its keys. `this` finds the struct in the configuration.
    fn declare(keys: &mut Vec<Key>, this: impl Fn(&mut Config) -> &mut Self + Copy + 'static);
}

type Reader<T> = Box<dyn Fn(&mut Config, &Value) -> Result<T, String>>;
type Field<T> = Box<dyn Fn(&mut Config) -> &mut T>;

/// A key of the configuration.
pub(super) struct Key {
    /// Its section and name, separated by dots.
    pub(super) path: String,
    /// In TOML.
    pub(super) default: String,
    /// The allowed values; empty if the description says it all.
    pub(super) range: String,
    pub(super) description: String,
    pub(super) section_description: String,
    /// Reads a value into the key's field.
    pub(super) apply: Reader<()>,
}

impl Key {
    // Otherwise it is compiled again for each key.
    #[inline(never)]
    fn new(
        (section, section_description): (&str, &[&str]),
        name: &str,
        default: &str,
        range: String,
        description: &[&str],
        apply: Reader<()>,
    ) -> Self {
        let is_in_subsection = name.contains('.');
        Self {
            path: if section.is_empty() { name.to_owned() } else { format!("{section}.{name}") },
            // `stringify!` wraps long lists.
            default: default.replace('\n', " "),
            range,
            description: doc_text(description),
            section_description: doc_text(if is_in_subsection { &[] } else { section_description }),
            apply,
        }
    }

    /// Its section and its name.
    pub(super) fn split(&self) -> (&str, &str) {
        self.path.rsplit_once('.').unwrap_or(("", &self.path))
    }
}

/// The values that a key accepts.
pub(super) struct Rule<T> {
    read: Reader<T>,
    range: String,
}

impl<T: 'static> Rule<T> {
    /// For a value that depends on the rest of the configuration. Its default must be that of `T`.
    pub(super) fn custom(
        read: impl Fn(&mut Config, &Value) -> Result<T, String> + 'static,
    ) -> Self {
        Self { read: Box::new(read), range: String::new() }
    }

    /// Documents what the preceding rule accepts.
    pub(super) fn described(self, range: &str) -> Self {
        Self { range: range.to_owned(), ..self }
    }

    pub(super) fn key<S: Section>(
        self,
        name: &str,
        default: &str,
        description: &[&str],
        field: Field<T>,
    ) -> Key {
        let apply = Box::new(move |config: &mut Config, value: &Value| {
            *field(config) = (self.read)(config, value)?;
            Ok(())
        });
        Key::new((S::NAME, S::DESCRIPTION), name, default, self.range, description, apply)
    }
}

impl<T: Setting + 'static> Rule<T> {
    /// Values that pass `check`.
    pub(super) fn check(check: fn(&T) -> Result<(), String>) -> Self {
        Self::custom(move |_, value| T::read(value).and_then(|value| check(&value).map(|()| value)))
    }

    /// Documents a range that the type enforces itself.
    pub(super) fn accepts(range: &str) -> Self {
        Self::check(|_| Ok(())).described(range)
    }

    /// Values within `range`, whose bounds are written as on the command line.
    pub(super) fn range(range: RangeInclusive<impl Display>) -> Self
    where
        T: PartialOrd + Display,
    {
        let (range, text) = bounds(range);
        Self::custom(move |_, value| within(&range, T::read(value)?)).described(&text)
    }
}

impl Rule<AutoSize> {
    /// `"auto"`, or a size within `range`.
    pub(super) fn auto_or(range: RangeInclusive<&str>) -> Self {
        let (range, text) = bounds::<ByteSize>(range);
        let rule = Self::custom(move |_, value| {
            AutoSize::read(value)?.0.map(|size| within(&range, size)).transpose().map(AutoSize)
        });
        rule.described(&text)
    }
}

/// Parses the bounds of a range, and describes it.
fn bounds<T: Setting + Display>(
    range: RangeInclusive<impl Display>,
) -> (RangeInclusive<T>, String) {
    let (min, max) = range.into_inner();
    let [min, max] = [min, max].map(|bound| {
        T::read(&Value::Given(bound.to_string())).expect("the tests parse every bound")
    });
    let text = format!("{min} to {max}");
    (min..=max, text)
}

pub(super) fn within<T: PartialOrd + Display>(
    range: &RangeInclusive<T>,
    value: T,
) -> Result<T, String> {
    if range.contains(&value) {
        Ok(value)
    } else {
        Err(format!("must be from {} to {}, not {value}", range.start(), range.end()))
    }
}

pub(super) fn default_value<T: Setting>(toml: &str) -> T {
    given(toml)
        .and_then(|value| T::read(&value))
        .unwrap_or_else(|error| panic!("the default {toml} is invalid: {error}"))
}

pub(super) fn doc_text(lines: &[&str]) -> String {
    Vec::from_iter(lines.iter().map(|line| line.strip_prefix(' ').unwrap_or(line))).join("\n")
}
