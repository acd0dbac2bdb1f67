//! What can be wrong with a message attribute, in the words of SQS and of SNS.

use isthmus_aws_mapping::NAME_BYTES_MAX;

use crate::common::error::{Code, Error};

/// The service whose rules and wording apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rules {
    Sqs,
    Sns,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Mistake<'m> {
    Name,
    NoType,
    UnknownType,
    LongType,
    /// No value for this base type.
    Empty(&'m str),
    /// The value is not in the field of this base type.
    OtherField(&'m str),
    NotNumber,
    NotBase64,
    Characters,
}

impl Rules {
    /// The error for a mistake in the attribute `name`.
    #[cold]
    pub(super) fn error(self, name: &str, mistake: Mistake<'_>) -> Error {
        match (self, mistake) {
            (Rules::Sqs, _) => Error::new(Code::InvalidParameterValue, of_sqs(name, mistake)),
            (Rules::Sns, Mistake::NoType) => {
                let text = format!(
                    "1 validation error detected: Value null at \
                     'messageAttributes.{name}.member.dataType' failed to satisfy constraint: \
                     Member must not be null"
                );
                Error::new(Code::ValidationError, text)
            }
            (Rules::Sns, _) => Error::new(Code::PARAMETER_VALUE_INVALID, of_sns(name, mistake)),
        }
    }
}

fn of_sqs(name: &str, mistake: Mistake<'_>) -> String {
    match mistake {
        Mistake::Name => format!(
            "The message attribute name '{name}' is invalid. Attribute name can contain A-Z, a-z, \
             0-9, underscore (_), hyphen (-), and period (.) characters, must not begin or end \
             with a period or have two in a row, and must not begin with AWS. or Amazon."
        ),
        Mistake::NoType | Mistake::UnknownType => format!(
            "The type of message (user) attribute '{name}' is invalid. You must use only the \
             following supported type prefixes: Binary, Number, String."
        ),
        Mistake::LongType => "Message (user) attribute type must be shorter than 256 bytes.".into(),
        Mistake::Empty(base) | Mistake::OtherField(base) => format!(
            "Message (user) attribute '{name}' must contain a non-empty value of type '{base}'."
        ),
        Mistake::NotNumber => {
            format!("Can't cast the value of message (user) attribute '{name}' to a number.")
        }
        Mistake::NotBase64 => format!("Message (user) attribute '{name}' is not valid base64."),
        Mistake::Characters => {
            format!("Message (user) attribute '{name}' contains characters that are not allowed.")
        }
    }
}

fn of_sns(name: &str, mistake: Mistake<'_>) -> String {
    match mistake {
        Mistake::Name => name_of_sns(name),
        Mistake::NoType | Mistake::UnknownType => format!(
            "The message attribute '{name}' has an invalid message attribute type, the set of \
             supported type prefixes is Binary, Number, and String."
        ),
        Mistake::LongType => "Length of message attribute type must be less than 256 bytes.".into(),
        Mistake::Empty(base) => format!(
            "The message attribute '{name}' must contain non-empty message attribute value for \
             message attribute type '{base}'."
        ),
        Mistake::OtherField(base) => {
            let field = if base == "Binary" { base } else { "String" };
            format!("The message attribute '{name}' with type '{base}' must use field '{field}'.")
        }
        Mistake::NotNumber => format!("Could not cast message attribute '{name}' value to number."),
        Mistake::NotBase64 => format!("The message attribute '{name}' is not valid base64."),
        Mistake::Characters => {
            format!("The message attribute '{name}' contains characters that are not allowed.")
        }
    }
}

fn name_of_sns(name: &str) -> String {
    if let Some(other) = name.chars().find(|c| !c.is_alphanumeric() && !"_-.".contains(*c)) {
        return format!(
            "Invalid non-alphanumeric character '#x{:X}' was found in the message attribute name. \
             Can only include alphanumeric characters, hyphens, underscores, or dots.",
            u32::from(other)
        );
    }
    let text = if name.len() > NAME_BYTES_MAX {
        "Length of message attribute name must be less than 256 bytes."
    } else if name.starts_with('.') {
        "Invalid message attribute name starting with character '.' was found."
    } else if name.ends_with('.') {
        "Invalid message attribute name ending with character '.' was found."
    } else if name.contains("..") {
        "Message attribute name can not have successive '.' character."
    } else {
        "Message attribute names starting with 'AWS.' or 'Amazon.' are reserved."
    };
    text.to_owned()
}
