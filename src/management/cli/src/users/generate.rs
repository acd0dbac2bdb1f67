//! `--generate-password`: gives each user its own random password, and prints it once.

use std::io::{self, Write};

use isthmus_api::overview::CurrentUser;
use isthmus_api::users::{
    GeneratePasswords, GeneratedPassword, GeneratedPasswords, Permission, PutUser,
};
use serde_json::{Map, Value};

use super::{CreateArgs, grant_full_access, is_administrator, parse_tags, path, summary};
use crate::user_import::{require_vhost, store};
use crate::{Broker, ManageError, complain};

/// The passwords that were stored, by user name.
type Stored = Vec<(String, String)>;

pub(super) fn create(
    broker: &Broker,
    args: &CreateArgs,
    names: &[String],
    skipped: usize,
) -> Result<(), ManageError> {
    require_vhost(broker, args.full_access.as_deref())?;
    let tags = args.tags.as_deref().map(parse_tags).unwrap_or_default();
    // An import is much faster than a request per user, but cannot adopt, and needs an administrator.
    let imports = names.len() > 1
        && !args.adopt
        && is_administrator(&broker.get::<CurrentUser>("/api/whoami")?.tags);
    let mut stored = Stored::new();
    let result = names.chunks(GeneratePasswords::COUNT_MAX).try_for_each(|names| {
        let passwords = generate(broker, names.len())?;
        let users = names.iter().zip(passwords).map(|(name, generated)| {
            (name.clone(), body(&generated, Some(&tags)), generated.password)
        });
        if imports {
            import(broker, args, users.collect(), &mut stored)
        } else {
            put(broker, args, users.collect(), &mut stored)
        }
    });
    // Also after an error: these users already have their new passwords.
    print(broker, stored)?;
    result?;
    complain(&format!("{}; passwords are not shown again", summary(names, skipped)));
    Ok(())
}

pub(super) fn update(
    broker: &Broker,
    name: &str,
    tags: Option<&[String]>,
) -> Result<(), ManageError> {
    let mut stored = Stored::new();
    for generated in generate(broker, 1)? {
        broker.update(&path(name), &body(&generated, tags))?;
        stored.push((name.to_owned(), generated.password));
    }
    print(broker, stored)
}

fn generate(broker: &Broker, count: usize) -> Result<Vec<GeneratedPassword>, ManageError> {
    let request = GeneratePasswords { count: Some(count) };
    Ok(broker.post_for::<GeneratedPasswords>("/api/generated-passwords", &request)?.body.passwords)
}

fn body(generated: &GeneratedPassword, tags: Option<&[String]>) -> PutUser {
    PutUser {
        password_hash: Some(generated.password_hash.clone()),
        hashing_algorithm: Some(generated.hashing_algorithm.clone()),
        tags: tags.map(<[_]>::to_vec),
        ..PutUser::default()
    }
}

fn put(
    broker: &Broker,
    args: &CreateArgs,
    users: Vec<(String, PutUser, String)>,
    stored: &mut Stored,
) -> Result<(), ManageError> {
    for (name, body, password) in users {
        broker.put(&args.path(&name), &PutUser { permissions: args.permissions(), ..body })?;
        stored.push((name.clone(), password));
        grant_full_access(broker, args, &name)?;
    }
    Ok(())
}

fn import(
    broker: &Broker,
    args: &CreateArgs,
    all: Vec<(String, PutUser, String)>,
    stored: &mut Stored,
) -> Result<(), ManageError> {
    let (mut users, mut permissions, mut passwords) = (Vec::new(), Vec::new(), Stored::new());
    for (name, body, password) in all {
        if let Some(vhost) = args.full_access.clone() {
            let [configure, write, read] = [".*"; 3].map(str::to_owned);
            permissions.push(Permission {
                user: name.clone(),
                vhost,
                configure,
                write,
                read,
                ..Permission::default()
            });
        }
        users.push(PutUser { name: Some(name.clone()), ..body });
        passwords.push((name, password));
    }
    let refused = store(broker, &users, &permissions)?;
    stored.extend(passwords.into_iter().filter(|(name, _)| !refused.contains(name)));
    refused.message(users.len()).map_or(Ok(()), |text| Err(ManageError::Usage(text)))
}

/// Unlike other output, this cannot be requested again, so a failed write is an error.
fn print(broker: &Broker, stored: Stored) -> Result<(), ManageError> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    let written = if broker.json {
        let by_name = stored.into_iter().map(|(name, password)| (name, Value::String(password)));
        writeln!(out, "{:#}", Value::Object(by_name.collect::<Map<_, _>>()))
    } else {
        stored.iter().try_for_each(|(name, password)| writeln!(out, "{name}\t{password}"))
    };
    written.and_then(|()| out.flush()).map_err(|error| ManageError::File {
        path: "standard output".to_owned(),
        what: format!(
            "{error}; the new passwords are lost, so set others with `isthmus users update`"
        ),
    })
}
