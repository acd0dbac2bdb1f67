//! `isthmus users`

mod generate;

use std::collections::{BTreeMap, HashSet};
use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use isthmus_api::field;
use isthmus_api::users::{OwnedObject, PutUser, SetPermission, SetUserTags, SetUserTeam, User};

use super::access::permission;
use super::table::{printable, properties, table};
use super::user_import::{ImportArgs, import};
use super::{Broker, ManageError, Target, complain, say};
use crate::api_client::{ApiError, password_from_file, password_from_terminal, segment};
use crate::conditions::exists;
use crate::confirm::{agrees, counted};

/// How many of a user's objects a warning lists.
const OWNED_LISTED_MAX: usize = 20;

const NEW_PASSWORD_VARIABLE: &str = "ISTHMUS_NEW_PASSWORD";

const ADMINISTRATOR: &str = "administrator";

/// The tags that grant something. Others are allowed, as labels.
const ROLES: &[&str] = &[
    ADMINISTRATOR,
    "monitoring",
    "policymaker",
    "management",
    "message-browser",
    "impersonator",
    "sql-worker",
];

/// The roles that have an argument.
const ROLE_PREFIXES: [&str; 2] = ["certificate:", "message-browser:"];

#[derive(Debug, Args)]
pub struct UsersArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<UsersCommand>,
}

#[derive(Debug, Subcommand)]
enum UsersCommand {
    /// List users; this is the default
    List,
    /// Show a user
    Show {
        /// The user name
        name: String,
    },
    /// Create users; existing ones are not changed. The password is read from ISTHMUS_NEW_PASSWORD or
    /// --new-password-file, prompted for, or generated
    Create(CreateArgs),
    /// Update a user's password, tags or team, and keep the rest
    Update {
        /// The user name
        name: String,
        /// Change the password; it is read from ISTHMUS_NEW_PASSWORD, or prompted for
        #[arg(long)]
        new_password: bool,
        /// Change the password to the one in this file, which must not be world-readable
        #[arg(long, value_name = "FILE")]
        new_password_file: Option<PathBuf>,
        /// Change the password to a random one, and print it
        #[arg(long, conflicts_with_all = ["new_password", "new_password_file"])]
        generate_password: bool,
        /// Replace the tags, such as administrator or monitoring, separated by commas; "" for none
        #[arg(long, value_name = "TAGS")]
        tags: Option<String>,
        /// Let the policymakers of this virtual host manage the user; "" for none
        #[arg(long, value_name = "VHOST")]
        team: Option<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Import users from a password file of Mosquitto, Artemis or ActiveMQ
    Import(ImportArgs),
    /// Delete a user and close its connections
    Delete {
        /// The user name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// The user names. Those that a policymaker creates begin with its virtual host and ~, as in
    /// shop~billing
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// A file with additional names, one per line
    #[arg(long = "names", value_name = "FILE")]
    file: Option<PathBuf>,
    /// Tags like administrator or monitoring, separated by commas
    #[arg(long, value_name = "TAGS")]
    tags: Option<String>,
    /// Create the users without a password, for certificate logins and anonymous clients
    #[arg(long, visible_alias = "no-password")]
    certificate: bool,
    /// A file containing the password; must not be world-readable
    #[arg(long, value_name = "FILE", conflicts_with = "certificate")]
    new_password_file: Option<PathBuf>,
    /// Give each user its own random password, and print them. Logins with these need almost no
    /// CPU, which suits large fleets
    #[arg(long, conflicts_with_all = ["certificate", "new_password_file"])]
    generate_password: bool,
    /// Grant the users full permissions in this virtual host
    #[arg(long, value_name = "NAME")]
    full_access: Option<String>,
    /// Hand over the sessions, subscriptions, bridges and queries of deleted users with these names
    #[arg(long)]
    adopt: bool,
}

impl CreateArgs {
    /// They are sent with each user, so that none is created if they are refused.
    fn permissions(&self) -> BTreeMap<String, SetPermission> {
        self.full_access.iter().map(|vhost| (vhost.clone(), SetPermission::all())).collect()
    }

    fn path(&self, name: &str) -> String {
        path(name) + "?if_absent=true" + if self.adopt { "&adopt=true" } else { "" }
    }
}

#[derive(Debug, Args)]
struct Confirmation {
    /// Do not ask before removing the last administrator, or a user whose objects would stop
    #[arg(short, long)]
    yes: bool,
}

pub(super) fn run(broker: &Broker, args: &UsersArgs) -> Result<(), ManageError> {
    match &args.command {
        None | Some(UsersCommand::List) => {
            let list = broker.get::<Vec<User>>("/api/users")?;
            let text = table!(list, |user| {
                "name" => user.name,
                "tags" => user.tags,
                "this machine only" => user.loopback_only,
                "team" => user.team,
            });
            broker.show(&list, &text);
        }
        Some(UsersCommand::Create(args)) => create(broker, args)?,
        Some(UsersCommand::Show { name }) => {
            let user = broker.get::<User>(&path(name))?;
            let mut shown = user.json.clone();
            shown[field!(User, password_hash)].take();
            broker.show(&user, &properties(&shown));
        }
        Some(UsersCommand::Update {
            name,
            new_password,
            new_password_file,
            generate_password,
            tags,
            team,
            confirmation,
        }) => {
            let tags = tags.as_ref().map(|tags| new_tags(broker, name, tags, confirmation));
            let tags = tags.transpose()?;
            if let Some(team) = team.clone() {
                broker.put(&format!("{}/team", path(name)), &SetUserTeam { team })?;
            }
            if *generate_password {
                existing(broker, name)?;
                return generate::update(broker, name, tags.as_deref());
            }
            match (*new_password || new_password_file.is_some(), tags) {
                (true, tags) => set_password(broker, name, new_password_file.as_ref(), tags)?,
                (false, Some(tags)) => set_tags(broker, name, tags)?,
                (false, None) if team.is_some() => {}
                (false, None) => return Err(ManageError::NoChange("users")),
            }
            say(&format!("user {name} updated"));
        }
        Some(UsersCommand::Import(args)) => import(broker, args)?,
        Some(UsersCommand::Delete { name, confirmation }) => {
            confirmation.before_removing(broker, &find(broker, name)?)?;
            confirmation.before_stopping(broker, name)?;
            broker.delete(&path(name))?;
            say(&format!("user {name} deleted"));
        }
    }
    Ok(())
}

/// The tags for an existing user, once their effect is confirmed.
fn new_tags(
    broker: &Broker,
    name: &str,
    tags: &str,
    confirmation: &Confirmation,
) -> Result<Vec<String>, ManageError> {
    let (user, tags) = (existing(broker, name)?, parse_tags(tags));
    if !is_administrator(&tags) {
        confirmation.before_removing(broker, [&user])?;
    }
    Ok(tags)
}

fn set_tags(broker: &Broker, name: &str, tags: Vec<String>) -> Result<(), ManageError> {
    broker.put(&format!("{}/tags", path(name)), &SetUserTags { tags })
}

/// Sets `tags` in the same request, because either change may end the caller's own access.
fn set_password(
    broker: &Broker,
    name: &str,
    file: Option<&PathBuf>,
    tags: Option<Vec<String>>,
) -> Result<(), ManageError> {
    existing(broker, name)?;
    let password = new_password(file, "")?;
    if password.is_empty() {
        return Err(ManageError::Usage("the new password is empty".to_owned()));
    }
    broker.update(&path(name), &PutUser { password: Some(password), tags, ..PutUser::default() })
}

fn create(broker: &Broker, args: &CreateArgs) -> Result<(), ManageError> {
    let mut names = args.names.clone();
    if let Some(file) = &args.file {
        let text = crate::json_file::read_text(file)?;
        let lines = text.lines().map(str::trim);
        names.extend(lines.filter(|line| !line.is_empty()).map(str::to_owned));
    }
    if names.is_empty() {
        return Err(ManageError::Usage("specify at least one user".to_owned()));
    }
    let skipped = remove_existing(broker, &mut names)?;
    if args.generate_password {
        return generate::create(broker, args, &names, skipped);
    }
    let mut body = PutUser { permissions: args.permissions(), ..PutUser::default() };
    if args.certificate {
        body.password_hash = Some(String::new());
    } else {
        let file = args.new_password_file.as_ref();
        body.password = Some(new_password(file, ", or use --certificate or --generate-password")?);
    }
    body.tags = args.tags.as_deref().map(parse_tags);
    for name in &names {
        broker.put(&args.path(name), &body)?;
        grant_full_access(broker, args, name)?;
    }
    say(&summary(&names, skipped));
    Ok(())
}

/// Release 0.5 ignores the permissions that are sent with a user.
fn grant_full_access(broker: &Broker, args: &CreateArgs, name: &str) -> Result<(), ManageError> {
    let Some(vhost) = &args.full_access else { return Ok(()) };
    broker.put(&permission(vhost, name), &SetPermission::all())
}

/// Leaves each new name once, and returns the number of existing users. Fails if all exist.
fn remove_existing(broker: &Broker, names: &mut Vec<String>) -> Result<usize, ManageError> {
    let mut seen = HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    let users = match &names[..] {
        [name] => Vec::from_iter(find(broker, name)?),
        _ => broker.get::<Vec<User>>("/api/users")?.body,
    };
    let taken = HashSet::<String>::from_iter(users.into_iter().map(|user| user.name));
    let skipped = Vec::from_iter(names.extract_if(.., |name| taken.contains(name)));
    match &skipped[..] {
        _ if !names.is_empty() => Ok(skipped.len()),
        [name] => Err(exists(&path(name), "users")),
        all => Err(ManageError::Usage(format!(
            "all {} users already exist; change them with `isthmus users update`",
            all.len()
        ))),
    }
}

fn summary(added: &[String], skipped: usize) -> String {
    let added = match added {
        [name] => format!("user {name} added"),
        names => format!("{} users added", names.len()),
    };
    match skipped {
        0 => added,
        _ => format!("{added}; {} not changed", counted(skipped as u64, "existing user")),
    }
}

impl Confirmation {
    /// Lists what stops without the user `name`, and asks for confirmation on a terminal.
    fn before_stopping(&self, broker: &Broker, name: &str) -> Result<(), ManageError> {
        let owned: Vec<OwnedObject> = match broker.get(&format!("{}/owned", path(name))) {
            // The deletion reports an unknown user.
            Err(ManageError::Api(ApiError::Refused { status: 404, .. })) => Vec::new(),
            found => found?.body,
        };
        if owned.is_empty() {
            return Ok(());
        }
        complain(&"warning: these objects of the user stop until another user takes them over:");
        for OwnedObject { kind, vhost, name } in owned.iter().take(OWNED_LISTED_MAX) {
            let place =
                if vhost.is_empty() { String::new() } else { format!(" in vhost '{vhost}'") };
            complain(&printable(&format!("  {kind} '{name}'{place}")));
        }
        if owned.len() > OWNED_LISTED_MAX {
            complain(&format!("  and {} more", owned.len() - OWNED_LISTED_MAX));
        }
        let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
        if self.yes || !is_interactive || agrees("Continue?") {
            return Ok(());
        }
        Err(ManageError::Usage("cancelled; nothing was deleted".to_owned()))
    }

    /// Requires confirmation if no administrator with a password is left without `users`.
    fn before_removing<'u>(
        &self,
        broker: &Broker,
        users: impl IntoIterator<Item = &'u User>,
    ) -> Result<(), ManageError> {
        let removed: Vec<&String> = users
            .into_iter()
            .filter(|user| is_administrator(&user.tags))
            .map(|user| &user.name)
            .collect();
        if removed.is_empty() {
            return Ok(());
        }
        let remains = |user: &User| {
            is_administrator(&user.tags)
                && !user.password_hash.is_empty()
                && !removed.contains(&&user.name)
        };
        if broker.get::<Vec<User>>("/api/users")?.iter().any(remains) {
            return Ok(());
        }
        complain(
            &"warning: this removes the last administrator. No local user will be able to manage \
              users and permissions, and only the local credential on a node's machine can create \
              another.",
        );
        // Scripts delete `guest` where the administrators come from LDAP or another backend.
        if self.yes || !io::stdin().is_terminal() || agrees("Continue?") {
            return Ok(());
        }
        Err(ManageError::Usage(
            "nothing was changed; create another administrator first, or add --yes".to_owned(),
        ))
    }
}

fn is_administrator(tags: &[String]) -> bool {
    tags.iter().any(|tag| tag == ADMINISTRATOR)
}

/// Warns about tags that may be misspelt roles.
fn parse_tags(tags: &str) -> Vec<String> {
    let tags = tags.split(',').map(str::trim).filter(|tag| !tag.is_empty());
    let is_role = |tag: &str| {
        ROLES.contains(&tag) || ROLE_PREFIXES.iter().any(|prefix| tag.starts_with(prefix))
    };
    for tag in tags.clone().filter(|tag| !is_role(tag)) {
        let (tag, roles) = (printable(tag), ROLES.join(", "));
        complain(&format!("warning: the tag '{tag}' grants no access; the roles are {roles}"));
    }
    let prefixes = tags.clone().filter_map(|tag| tag.strip_prefix("message-browser:"));
    for prefix in prefixes.filter(|prefix| prefix.contains(['*', '^', '$', '#'])).map(printable) {
        complain(&format!("warning: '{prefix}' is matched as a literal prefix, not as a pattern"));
    }
    tags.map(str::to_owned).collect()
}

fn path(name: &str) -> String {
    format!("/api/users/{}", segment(name))
}

fn find(broker: &Broker, name: &str) -> Result<Option<User>, ManageError> {
    match broker.get(&path(name)) {
        Err(ManageError::Api(ApiError::Refused { status: 404, .. })) => Ok(None),
        found => Ok(Some(found?.body)),
    }
}

fn existing(broker: &Broker, name: &str) -> Result<User, ManageError> {
    find(broker, name)?.ok_or_else(|| {
        ManageError::Usage(format!(
            "there is no user '{name}'; create it with `isthmus users create`"
        ))
    })
}

/// `alternative` ends the advice if there is no password.
fn new_password(file: Option<&PathBuf>, alternative: &str) -> Result<String, ManageError> {
    if let Some(file) = file {
        return Ok(password_from_file(file)?);
    }
    if let Ok(password) = std::env::var(NEW_PASSWORD_VARIABLE) {
        return Ok(password);
    }
    password_from_terminal("New password").map_err(|error| {
        ManageError::Usage(format!(
            "no password: set {NEW_PASSWORD_VARIABLE} or --new-password-file{alternative} ({error})"
        ))
    })
}
