//! Fills in `${variable}` in texts.

use crate::error::ConfigError;

/// The values of the variables.
#[derive(Debug, Clone, Default)]
pub(crate) struct Values<'a> {
    pub(crate) username: &'a str,
    pub(crate) user_dn: &'a str,
    pub(crate) vhost: &'a str,
    pub(crate) resource: &'a str,
    pub(crate) name: &'a str,
    pub(crate) permission: &'a str,
    pub(crate) routing_key: &'a str,
    pub(crate) client_id: &'a str,
}

const NAMES: [&str; 10] = [
    "username",
    "user_dn",
    "vhost",
    "resource",
    "name",
    "permission",
    "routing_key",
    "client_id",
    "ad_domain",
    "ad_user",
];

impl<'a> Values<'a> {
    pub(crate) fn get(&self, name: &str) -> Option<&'a str> {
        let windows_name = || self.username.split_once('\\');
        Some(match name {
            "username" => self.username,
            "user_dn" => self.user_dn,
            "vhost" => self.vhost,
            "resource" => self.resource,
            "name" => self.name,
            "permission" => self.permission,
            "routing_key" => self.routing_key,
            "client_id" => self.client_id,
            // `DOMAIN\user`, as Active Directory has it.
            "ad_domain" => windows_name().map_or("", |(domain, _)| domain),
            "ad_user" => windows_name().map_or(self.username, |(_, user)| user),
            _ => return None,
        })
    }
}

/// How values are escaped, which depends on where the text is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Escape {
    /// For a distinguished name: as in RFC 4514, except `user_dn`, which already is one.
    Dn,
    /// For a regular expression: values match literally.
    Regex,
    /// For plain text: not at all.
    Plain,
}

/// Fills in the variables, in one pass: a value that looks like a variable is not replaced again.
pub(crate) fn fill(template: &str, values: &Values<'_>, escape: Escape) -> String {
    let mut filled = String::with_capacity(template.len() + 32);
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("${") {
        filled.push_str(before);
        // `check` has made sure of the closing brace.
        let Some((name, after)) = after.split_once('}') else { break };
        let value = values.get(name).unwrap_or_default();
        match escape {
            Escape::Dn if name == "user_dn" => filled.push_str(value),
            Escape::Dn => filled.push_str(&ldap3::dn_escape(value)),
            Escape::Regex => filled.push_str(&regex::escape(value)),
            Escape::Plain => filled.push_str(value),
        }
        rest = after;
    }
    filled.push_str(rest);
    filled
}

/// Checks that every variable is known.
pub(crate) fn check(template: &str) -> Result<(), ConfigError> {
    for after in template.split("${").skip(1) {
        if !after.split_once('}').is_some_and(|(name, _)| NAMES.contains(&name)) {
            return Err(ConfigError::Placeholder(template.to_owned()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(username: &str) -> Values<'_> {
        Values { username, user_dn: "uid=ann,dc=x", vhost: "/", ..Values::default() }
    }

    #[test]
    fn values_in_names_are_escaped() {
        let fill = |username| fill("uid=${username},dc=x", &values(username), Escape::Dn);
        assert_eq!(fill("ann"), "uid=ann,dc=x");
        assert_eq!(fill("ann,ou=admins"), "uid=ann\\2cou\\3dadmins,dc=x");
        assert_eq!(fill(" a+b\0\""), "uid=\\20a\\2bb\\00\\22,dc=x");
        assert_eq!(fill("${user_dn}"), "uid=${user_dn},dc=x", "filled in once");
    }

    #[test]
    fn values_in_regular_expressions_match_literally() {
        assert_eq!(fill("^${username}-.*$", &values("a.*"), Escape::Regex), "^a\\.\\*-.*$");
        assert_eq!(fill("${username} of ${vhost}", &values("a.*"), Escape::Plain), "a.* of /");
        assert_eq!(fill("${user_dn}", &values("a"), Escape::Dn), "uid=ann,dc=x");
    }

    #[test]
    fn windows_user_names_are_split() {
        let fill = |username| fill("${ad_user}@${ad_domain}", &values(username), Escape::Plain);
        assert_eq!(fill("CORP\\ann"), "ann@CORP");
        assert_eq!(fill("ann"), "ann@");
    }

    #[test]
    fn unknown_variables_are_found_early() {
        assert!(check("cn=${vhost}-${permission}").is_ok());
        for wrong in ["${user}", "${vhost", "${}"] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }
}
