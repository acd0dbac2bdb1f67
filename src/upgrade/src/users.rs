//! Finds users who are named after a certificate's subject in the spelling of the first releases.
//!
//! They are not renamed: the name may also be used with a password, in topic permissions and in
//! resource policies, and it owns sessions and bridges.

use isthmus_model::SettingKind;

use crate::{Action, Conversion, Notice};

/// The old name of each attribute, and its name in RFC 4514's format.
const ATTRIBUTES: [(&str, &str); 16] = [
    ("CN", "CN"),
    ("C", "C"),
    ("L", "L"),
    ("ST", "ST"),
    ("O", "O"),
    ("OU", "OU"),
    ("DC", "DC"),
    ("Email", "EMAILADDRESS"),
    ("uid", "UID"),
    ("surname", "SN"),
    ("serialNumber", "SERIALNUMBER"),
    ("streetAddress", "STREET"),
    ("title", "TITLE"),
    ("givenName", "GIVENNAME"),
    ("initials", "INITIALS"),
    ("generationQualifier", "GENERATIONQUALIFIER"),
];

pub(crate) fn convert(conversion: &mut Conversion) {
    for (key, _) in conversion.settings(SettingKind::User) {
        let Some(new_name) = new_name(&key.name) else { continue };
        let detail = format!(
            "Its name is a distinguished name in an old spelling, which no longer matches a client \
             certificate. If it logs in with one, first create the user {new_name} with the same \
             permissions, and delete the old user's persistent sessions."
        );
        let object = format!("user '{}'", key.name);
        conversion.notify(Notice { action: Action::Review, object, detail });
    }
}

/// What to call the user instead, if `name` is like `O=Works, CN=a`.
fn new_name(name: &str) -> Option<String> {
    let (mut parts, mut known, mut unknown) = (Vec::new(), 0, 0);
    for part in name.rsplit(", ") {
        let mut attributes = Vec::new();
        for attribute in part.split(" + ") {
            let (kind, value) = attribute.split_once('=')?;
            // The old spelling was not accepted for values that need an escape.
            if value.contains(['"', '+', ',', ';', '<', '>', '\\']) {
                return None;
            }
            match ATTRIBUTES.iter().find(|(old, _)| *old == kind) {
                Some((_, new)) => {
                    known += 1;
                    attributes.push(format!("{new}={value}"));
                }
                None => unknown += 1,
            }
        }
        parts.push(attributes.join("+"));
    }
    match (known, unknown) {
        (0, _) => None,
        (_, 0) => Some(parts.join(",")).filter(|new| new != name).map(|new| format!("'{new}'")),
        _ => Some("whose name is the subject in RFC 4514's format".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_model::SettingKey;

    use super::*;
    use crate::conversion::Origin;

    #[test]
    fn only_names_in_the_old_spelling_get_a_new_one() {
        for (old, new) in [
            ("O=Works, CN=device-7", "'CN=device-7,O=Works'"),
            ("O=A, OU=B + CN=c", "'OU=B+CN=c,O=A'"),
            ("Email=a@example.com", "'EMAILADDRESS=a@example.com'"),
            ("postalCode=1, CN=a", "whose name is the subject in RFC 4514's format"),
        ] {
            assert_eq!(new_name(old).as_deref(), Some(new));
        }
        for name in ["anna", "CN=a", "CN=a,O=Works", "O=Works\\, CN=a", "cn=a, dc=b", "Doe, J"] {
            assert_eq!(new_name(name), None, "{name}");
        }
    }

    #[test]
    fn affected_users_are_named_and_stay_unchanged() {
        let mut conversion = Conversion::new(Origin::Stored, Vec::new());
        for name in ["anna", "O=Works, CN=a"] {
            conversion.add_setting(SettingKey::global(SettingKind::User, name), Arc::default());
        }
        convert(&mut conversion);
        let [notice] = conversion.notices() else { panic!("{:?}", conversion.notices()) };
        assert_eq!((notice.action, &*notice.object), (Action::Review, "user 'O=Works, CN=a'"));
        assert_eq!(conversion.changes().count(), 0);
    }
}
