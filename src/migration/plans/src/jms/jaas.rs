//! Users from a JAAS `login.config`, and from the properties files of its modules.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::LazyLock;

use isthmus_auth::PasswordFile;
use regex::Regex;

use super::load::{self, Property};
use super::users::{Login, User};
use super::xml::Node;
use crate::{Error, Files, Origin, Outcome, Plan, SourceFile};

const PASSWORDS: &str = "PropertiesLoginModule";
const CERTIFICATES: &str = "TextFileCertificateLoginModule";
const GUESTS: &str = "GuestLoginModule";

/// A comment, a quoted string, a punctuation mark or a word.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"//.*|/\*(?s:.*?)\*/|"(?:[^"\\]|\\.)*"|[{};=]|[^\s{};="]+"#).expect("is valid")
});

/// What a broker's logins are checked against.
pub(crate) struct Realm<'a> {
    /// The element that selects it.
    pub(crate) node: &'a Node,
    /// The entry in `login.config`.
    pub(crate) name: &'a str,
    pub(crate) accepts_passwords: bool,
    pub(crate) accepts_certificates: bool,
    /// The vendor's files of users and of groups, for a folder without `login.config`.
    pub(crate) default_files: [&'static str; 2],
}

struct Module {
    /// Without the package.
    class: String,
    /// Whether a login fails if this module refuses it.
    is_required: bool,
    /// Whether later modules are skipped if this one accepts a login.
    is_sufficient: bool,
    options: BTreeMap<String, String>,
    origin: Origin,
}

impl Module {
    /// The brokers' options differ in their prefixes.
    fn option(&self, endings: &[&str]) -> Option<&str> {
        let mut options = self.options.iter();
        let found = options.find(|(key, _)| endings.iter().any(|ending| key.ends_with(ending)));
        found.map(|(_, value)| value.as_str())
    }
}

/// The modules of the entry `name`.
fn modules(file: &SourceFile, name: &str) -> Result<Vec<Module>, Error> {
    let tokens = TOKEN.find_iter(&file.text).map(|token| (token.start(), token.as_str()));
    let (mut entry, mut statement, mut modules) = ("", Vec::<(usize, &str)>::new(), Vec::new());
    for (offset, token) in tokens.filter(|(_, t)| !t.starts_with("//") && !t.starts_with("/*")) {
        match (token, statement.as_slice()) {
            ("{", [(_, name)]) => entry = name,
            ("}" | ";", []) => {}
            (";", [(start, class), (_, flag), options @ ..])
                if options.chunks(3).all(|option| matches!(option, [_, (_, "="), _])) =>
            {
                let options = options.chunks(3).map(|it| (it[0].1.to_owned(), it[2].1.to_owned()));
                modules.extend((entry == name).then(|| Module {
                    class: class.rsplit('.').next().unwrap_or_default().to_owned(),
                    is_required: !["sufficient", "optional"].contains(&&*flag.to_lowercase()),
                    is_sufficient: flag.eq_ignore_ascii_case("sufficient"),
                    options: options.collect(),
                    origin: file.at(*start),
                }));
            }
            ("{" | "}" | ";", _) => {
                let what = "expected NAME { CLASS FLAG OPTION=VALUE …; };";
                return Err(Error::new(file.at(offset), what));
            }
            _ => {
                statement.push((offset, token.trim_matches('"')));
                continue;
            }
        }
        statement.clear();
    }
    match statement.first() {
        Some((offset, _)) => Err(Error::new(file.at(*offset), "the last entry is incomplete")),
        None => Ok(modules),
    }
}

impl Realm<'_> {
    pub(crate) fn users(&self, files: &Files<'_>, plan: &mut Plan) -> Result<Vec<User>, Error> {
        let Some(path) = files.find("login.config", &self.node.file) else {
            let [users, groups] = self.default_files;
            let detail = format!(
                "The file was not found, so the plan assumes that logins are checked against \
                 {users} and {groups}. Copy it beside this one, and plan again."
            );
            self.node.note(plan, Outcome::Manual, "login.config", detail);
            let (origin, are_subjects) = (self.node.origin(), !self.accepts_passwords);
            let reader = UserFiles { from: &self.node.file, origin, files, are_subjects };
            let users = reader.read(self.default_files, plan)?.into_iter();
            return Ok(users.map(|user| User { is_assumed: true, ..user }).collect());
        };
        let file = files.read(&path)?;
        let mut modules = modules(&file, self.name)?;
        // It only writes the audit log.
        modules.retain(|module| module.class != "AuditLoginModule");
        if modules.is_empty() {
            let detail = format!("It has no entry {}, so no users were imported.", self.name);
            plan.note(Outcome::Manual, file.origin(), "login.config", detail);
        }
        let required = modules.iter().filter(|module| module.is_required).count();
        let mut users = Vec::new();
        let mut is_reached = true;
        for module in &modules {
            let is_enough = required == usize::from(module.is_required);
            let (outcome, detail) = match module.class.as_str() {
                _ if !is_reached => (
                    Outcome::Manual,
                    "An earlier module logs every client in as a guest, so this one was not imported.",
                ),
                PASSWORDS | CERTIFICATES | GUESTS if !is_enough => (
                    Outcome::Manual,
                    "Another module must also accept each login, so these users were not imported.",
                ),
                PASSWORDS if self.accepts_passwords => {
                    users.extend(self.users_of(module, &file, files, plan)?);
                    (Outcome::Same, "Its users become internal users.")
                }
                CERTIFICATES if self.accepts_certificates => {
                    users.extend(self.users_of(module, &file, files, plan)?);
                    (Outcome::Changed, "Its users are named after their certificates' subjects.")
                }
                GUESTS if self.accepts_passwords => {
                    let name = module.option(&["guest.user"]).unwrap_or("guest");
                    let group = module.option(&["guest.group", "guest.role"]).unwrap_or("guests");
                    let declines = module.option(&["credentialsInvalidate"]);
                    let user = User::new(name, Login::Anonymous, group, module.origin.clone());
                    // Its value may be a placeholder.
                    let accepts_any = declines.is_none_or(|it| it.eq_ignore_ascii_case("false"));
                    users.push(User { accepts_any_credentials: accepts_any, ..user });
                    is_reached = !module.is_sufficient
                        || declines.is_some_and(|value| value.eq_ignore_ascii_case("true"));
                    let detail = match accepts_any {
                        true => {
                            "With auth.anonymous_fallback, clients without valid credentials are guests."
                        }
                        false => "Only clients without credentials are guests.",
                    };
                    (Outcome::Changed, detail)
                }
                PASSWORDS | CERTIFICATES | GUESTS => {
                    (Outcome::Same, "The broker does not use it for this kind of login.")
                }
                "LDAPLoginModule" => (
                    Outcome::Manual,
                    "Configure [auth.ldap], with queries for the permissions: see \
                     docs/guides/auth-backends.md.",
                ),
                _ => (
                    Outcome::Manual,
                    "Isthmus cannot run login modules. Create its users, or use a backend from \
                     docs/guides/auth-backends.md.",
                ),
            };
            plan.note(outcome, module.origin.clone(), &module.class, detail);
        }
        Ok(users)
    }

    fn users_of(
        &self,
        module: &Module,
        from: &SourceFile,
        files: &Files<'_>,
        plan: &mut Plan,
    ) -> Result<Vec<User>, Error> {
        let users = module.option(&[".user"]).unwrap_or(self.default_files[0]);
        let groups = module.option(&[".group", ".role"]).unwrap_or(self.default_files[1]);
        let [users, groups] = [users, groups].map(|name| match module.option(&["baseDir"]) {
            Some(directory) => format!("{directory}/{name}"),
            None => name.to_owned(),
        });
        let (origin, are_subjects) = (module.origin.clone(), module.class == CERTIFICATES);
        UserFiles { from, origin, files, are_subjects }.read([&users, &groups], plan)
    }
}

/// A file of users and one of groups.
pub(crate) struct UserFiles<'a> {
    /// The file that names them, and the line.
    pub(crate) from: &'a SourceFile,
    pub(crate) origin: Origin,
    pub(crate) files: &'a Files<'a>,
    /// Whether the values are subjects of certificates instead of passwords.
    pub(crate) are_subjects: bool,
}

impl UserFiles<'_> {
    fn open(&self, name: &str, plan: &mut Plan) -> Result<Option<SourceFile>, Error> {
        let path = load::find(name, self.from, self.files);
        if path.is_none() {
            let detail = "The file was not found. Put it beside this one, and plan again.";
            plan.note(Outcome::Manual, self.origin.clone(), load::file_name(name), detail);
        }
        path.map(|path| self.files.read_properties(&path)).transpose()
    }

    pub(crate) fn read(&self, names: [&str; 2], plan: &mut Plan) -> Result<Vec<User>, Error> {
        let (users, groups) = (self.open(names[0], plan)?, self.open(names[1], plan)?);
        let mut groups_of: HashMap<String, BTreeSet<String>> = HashMap::new();
        if let Some(file) = groups {
            // A repeated key replaces the earlier one.
            let groups: BTreeMap<_, _> =
                load::properties(&file)?.into_iter().map(|each| (each.key.clone(), each)).collect();
            for Property { line, key, value } in groups.into_values() {
                for member in value.split(',') {
                    groups_of.entry(member.to_owned()).or_default().insert(key.clone());
                }
                let is_padded = |member: &str| ![member, ""].contains(&member.trim());
                let (outcome, detail) = match value.split(',').any(is_padded) {
                    true => (
                        Outcome::Manual,
                        "As in the old broker, a name with a space before or after it is not a \
                         member. Remove the space if it should be.",
                    ),
                    false => (
                        Outcome::Changed,
                        "Isthmus has no groups: each member gets the group's permissions.",
                    ),
                };
                plan.note(outcome, file.line(line), format!("group {key}"), detail);
            }
        }
        let Some(file) = users else { return Ok(Vec::new()) };
        let (lines, entries) = (Vec::from_iter(file.text.lines()), load::properties(&file)?);
        let mut users = Vec::new();
        for (at, Property { line, key, value }) in entries.iter().enumerate() {
            let mut user = User::new(key, Login::Certificate, "", file.line(*line));
            user.groups = groups_of.get(key).cloned().unwrap_or_default();
            if !self.are_subjects {
                // One entry at a time, so that an encrypted password does not fail the others.
                let end = entries.get(at + 1).map_or(lines.len(), |next| next.line - 1);
                user.login = password(&lines.get(line - 1..end).unwrap_or_default().join("\n"));
            } else if !value.contains(['=', '/', '$']) {
                // Neither a subject, a pattern nor a placeholder: usually a leftover password.
                let detail = "No certificate has this subject, so the entry was not imported.";
                plan.note(Outcome::Changed, user.origin, format!("user {key}"), detail);
                continue;
            } else if value.trim_start().starts_with('/') || !value.to_uppercase().contains("CN=") {
                let detail = "Its value is not a certificate's subject, so it was not imported.";
                plan.note(Outcome::Manual, user.origin, format!("user {key}"), detail);
                continue;
            } else {
                user.name = rfc_4514(value);
            }
            users.push(user);
        }
        Ok(users)
    }
}

fn password(entry: &str) -> Login {
    match PasswordFile::Properties.read(entry).map(|mut users| users.pop()) {
        Ok(Some((_, password))) => Login::Password(password),
        Ok(None) => Login::Unknown("the password is missing".to_owned()),
        Err(errors) => Login::Unknown(errors.into_iter().map(|error| error.what).collect()),
    }
}

/// Java writes a subject in the same order, with a space after each separating comma.
fn rfc_4514(subject: &str) -> String {
    let mut name = String::new();
    for part in subject.trim().split(',') {
        let is_escaped = name.ends_with('\\');
        if !name.is_empty() {
            name.push(',');
        }
        name.push_str(if is_escaped { part } else { part.trim_start() });
    }
    name
}
