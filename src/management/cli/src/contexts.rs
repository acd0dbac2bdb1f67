//! `isthmus contexts`: saved connection options. A context holds paths, never a secret.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::access::failed;
use crate::address::{ApiUrl, urls};
use crate::api_client::{TlsFiles, http_client, password_from_file};
use crate::table::{properties, table};
use crate::{ManageError, complain, say};

#[derive(Debug, Args)]
pub struct ContextsArgs {
    /// Print contexts as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Option<ContextsCommand>,
}

#[derive(Debug, Subcommand)]
enum ContextsCommand {
    /// List contexts; this is the default
    List,
    /// Show a context
    Show(Named),
    /// Save a broker's URL and connection options under a name
    #[command(mut_arg("url", |url| url.required(true)))]
    Create(Change),
    /// Update a context. A new URL keeps none of the other options
    Update(Change),
    /// Delete a context
    Delete(Named),
    /// Select the default context, for commands without --context or --url
    Use {
        /// The context name
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Use the local broker again
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
}

#[derive(Debug, Args)]
struct Named {
    /// The context name
    name: String,
}

#[derive(Debug, Args)]
struct Change {
    /// The context name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// The URL of the broker's management API, without a password; or several, with commas between
    #[arg(long, value_name = "URL")]
    url: Option<ApiUrl>,
    /// The user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// A file containing the user's password; only its path is saved
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// For https: the CA of the broker's certificate, in PEM; by default the system's CAs
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// For https: a client certificate in PEM
    #[arg(long, value_name = "FILE")]
    client_cert: Option<PathBuf>,
    /// The private key of --client-cert, unless it is in the same file
    #[arg(long, value_name = "FILE")]
    client_key: Option<PathBuf>,
}

/// The saved values of the connection options.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "each field is the option of that name")]
pub struct Context {
    pub url: String,
    pub user: Option<String>,
    pub password_file: Option<PathBuf>,
    pub ca: Option<PathBuf>,
    pub client_cert: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
}

/// The contexts of the user who runs the command.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Contexts {
    /// The name that `contexts use` has selected.
    pub default: Option<String>,
    contexts: BTreeMap<String, Context>,
}

const FILE: &str = "contexts.toml";

fn directory() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|it| it.is_absolute());
    let base = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    Some(base?.join("isthmus"))
}

impl Contexts {
    /// Reads the file. Without one, or without access to its directory, there are no contexts.
    ///
    /// # Errors
    /// If the file is invalid, or other users can change it.
    pub fn load() -> Result<Contexts, ManageError> {
        let Some(path) = directory().map(|dir| dir.join(FILE)).filter(|path| path.exists()) else {
            return Ok(Contexts::default());
        };
        let read = || {
            // Whoever can change a URL receives its password.
            if fs::metadata(&path)?.permissions().mode() & 0o022 != 0 {
                return Err(io::Error::other("other users can change it; run chmod 600 on it"));
            }
            toml::from_str(&isthmus_text::read_text(&path)?).map_err(|error| {
                io::Error::other(format!("{}; fix or delete the file", error.message()))
            })
        };
        read().map_err(|error| failed(&path, &error))
    }

    /// Removes a context from this copy.
    ///
    /// # Errors
    /// If there is none with this name.
    pub fn take(&mut self, name: &str) -> Result<Context, ManageError> {
        self.contexts.remove(name).ok_or_else(|| {
            let text = format!("context '{name}' was not found; see `isthmus contexts list`");
            ManageError::Usage(text)
        })
    }

    fn save(&self, dir: &Path) -> io::Result<()> {
        // It has mode 0600.
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        file.write_all(toml::to_string(self).map_err(io::Error::other)?.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(dir.join(FILE))?;
        Ok(())
    }

    fn is_default(&self, name: &str) -> bool {
        self.default.as_deref() == Some(name)
    }

    fn describe(&self, name: &str, context: &Context) -> Value {
        let mut fields = json!(context);
        fields["name"] = name.into();
        fields["default"] = self.is_default(name).into();
        fields
    }
}

/// Changes the file under a lock, so that concurrent commands lose nothing.
fn edit(change: impl FnOnce(&mut Contexts) -> Result<(), ManageError>) -> Result<(), ManageError> {
    let no_home = || ManageError::Usage("set HOME or XDG_CONFIG_HOME to save contexts".to_owned());
    let dir = directory().ok_or_else(no_home)?;
    let lock = || {
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let handle = File::open(&dir)?;
        handle.lock().map(|()| handle)
    };
    let _lock = lock().map_err(|error| failed(&dir, &error))?;
    let mut all = Contexts::load()?;
    change(&mut all)?;
    all.save(&dir).map_err(|error| failed(&dir.join(FILE), &error))
}

impl Change {
    fn apply(&self, mut context: Context) -> Result<Context, ManageError> {
        let usage = |text: &str| Err(ManageError::Usage(text.to_owned()));
        if let Some(url) = &self.url {
            if url.password.is_some() || url.base.contains('@') {
                return usage("contexts do not store passwords; use --password-file");
            }
            let url = url.base.trim_end_matches('/');
            if url != context.url {
                if !context.url.is_empty() {
                    complain(&"note: the credentials and CA of the previous URL are not kept");
                }
                context = Context { url: url.to_owned(), ..Context::default() };
            }
        }
        let user = self.user.clone().or_else(|| self.url.as_ref()?.user.clone());
        if user.is_some() && user != context.user {
            (context.user, context.password_file) = (user, None);
        }
        if self.client_cert.is_some() {
            context.client_key = None;
        }
        for (given, saved) in [
            (&self.password_file, &mut context.password_file),
            (&self.ca, &mut context.ca),
            (&self.client_cert, &mut context.client_cert),
            (&self.client_key, &mut context.client_key),
        ] {
            if let Some(path) = given {
                *saved = Some(std::path::absolute(path).map_err(|error| failed(path, &error))?);
            }
        }
        if let Some(file) = &context.password_file {
            if context.user.is_none() {
                return usage("--password-file needs --user");
            }
            password_from_file(file)?;
        }
        let [ca, certificate, key] =
            [&context.ca, &context.client_cert, &context.client_key].map(Option::as_deref);
        for url in urls(&context.url).chain(urls(&context.url).next().is_none().then_some("")) {
            http_client(url, TlsFiles { ca, certificate, key })?;
        }
        Ok(context)
    }
}

pub(super) fn run(args: &ContextsArgs) -> Result<(), ManageError> {
    let print = |json: &Value, text: String| if args.json { format!("{json:#}") } else { text };
    let output = match args.command.as_ref().unwrap_or(&ContextsCommand::List) {
        ContextsCommand::List => {
            let all = Contexts::load()?;
            let text = table!(all.contexts, |(name, context)| {
                "name" => name,
                "default" => all.is_default(name),
                "url" => context.url,
                "user" => context.user,
            });
            print(&all.contexts.iter().map(|(name, one)| all.describe(name, one)).collect(), text)
        }
        ContextsCommand::Show(Named { name }) => {
            let mut all = Contexts::load()?;
            let context = all.take(name)?;
            let fields = all.describe(name, &context);
            print(&fields, properties(&fields))
        }
        ContextsCommand::Create(change @ Change { name, .. }) => {
            edit(|all| {
                let new = change.apply(Context::default())?;
                if all.contexts.get(name).is_some_and(|old| json!(old) != json!(new)) {
                    return Err(ManageError::Usage(format!(
                        "context '{name}' already exists; change it with `isthmus contexts update`"
                    )));
                }
                all.contexts.insert(name.clone(), new);
                Ok(())
            })?;
            format!("context {name} saved")
        }
        ContextsCommand::Update(change @ Change { name, .. }) => {
            edit(|all| {
                let context = change.apply(all.take(name)?)?;
                all.contexts.insert(name.clone(), context);
                Ok(())
            })?;
            format!("context {name} updated")
        }
        ContextsCommand::Delete(Named { name }) => {
            edit(|all| {
                all.default.take_if(|default| default == name);
                all.take(name).map(drop)
            })?;
            format!("context {name} deleted")
        }
        ContextsCommand::Use { name, .. } => {
            edit(|all| {
                if let Some(name) = name {
                    let context = all.take(name)?;
                    all.contexts.insert(name.clone(), context);
                }
                all.default.clone_from(name);
                Ok(())
            })?;
            for variable in ["ISTHMUS_URL", "ISTHMUS_CONFIG"] {
                if std::env::var_os(variable).is_some() {
                    complain(&format!(
                        "warning: {variable} is set, and overrides the default context"
                    ));
                }
            }
            match name {
                Some(name) => format!("the default context is {name}"),
                None => "there is no default context".to_owned(),
            }
        }
    };
    say(output.trim_end());
    Ok(())
}
