//! SMS, mobile push, and the messages that `aws.sns.capture` has kept.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::table::cell;
use super::topics::Attributes;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

#[derive(Debug, Args)]
pub struct MobileArgs<C: Subcommand> {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host
    #[arg(long, value_name = "NAME", default_value = "/", global = true)]
    vhost: String,
    #[command(subcommand)]
    command: Option<C>,
}

impl<C: Subcommand> MobileArgs<C> {
    fn path(&self, rest: &str) -> String {
        format!("/api/sns/{}/{rest}", segment(&self.vhost))
    }
}

#[derive(Debug, Args)]
pub struct Application {
    /// GCM, ADM, APNS, APNS_VOIP or MACOS; the last three also with _SANDBOX
    platform: String,
    /// The application's name
    name: String,
}

#[derive(Debug, Subcommand)]
pub enum PushCommand {
    /// Create a platform application, or set its attributes
    Declare {
        #[command(flatten)]
        of: Application,
        /// A file with the PlatformCredential: a service account's key file, a private key, or a
        /// client secret
        #[arg(long, value_name = "FILE")]
        credential_file: Option<PathBuf>,
        /// A file with the PlatformPrincipal, such as a certificate
        #[arg(long, value_name = "FILE")]
        principal_file: Option<PathBuf>,
        /// The region in its ARN; us-east-1 if not given
        #[arg(long)]
        region: Option<String>,
        #[command(flatten)]
        with: Attributes,
    },
    /// Delete a platform application with its endpoints
    Delete(Application),
    /// List the endpoints of an application
    Endpoints(Application),
    /// Register a device token, and print the ARN of its endpoint
    AddEndpoint {
        #[command(flatten)]
        of: Application,
        /// The device token
        token: String,
        #[command(flatten)]
        with: Attributes,
    },
    /// Set attributes of an endpoint, such as Enabled=true
    ChangeEndpoint {
        #[command(flatten)]
        of: Application,
        /// The endpoint's id
        id: String,
        #[command(flatten)]
        with: Attributes,
    },
    /// Delete an endpoint
    DeleteEndpoint {
        #[command(flatten)]
        of: Application,
        /// The endpoint's id
        id: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum SmsCommand {
    /// Set SMS attributes, such as DefaultSenderID; an empty value removes one
    Set(Attributes),
    /// List the phone numbers that have opted out
    OptOuts,
    /// Opt a phone number out of SMS
    OptOut {
        /// The number, like +15555550123
        number: String,
    },
    /// Remove an opt-out
    OptIn {
        /// The number, like +15555550123
        number: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum CapturedCommand {
    /// Delete the captured messages
    Purge,
}

/// The items of all pages of a list.
fn all_pages(broker: &Broker, path: &str) -> Result<Value, ManageError> {
    let (mut items, mut page) = (Vec::new(), broker.old_get(path)?);
    loop {
        items.extend(page["items"].as_array().into_iter().flatten().cloned());
        let Some(next) = page["next"].as_str() else { return Ok(items.into()) };
        page = broker.old_get(&format!("{path}?from={}", segment(next)))?;
    }
}

fn read(file: &Path) -> Result<String, ManageError> {
    let text = std::fs::read_to_string(file).map(|text| text.trim().to_owned());
    text.map_err(|error| ManageError::File {
        path: file.display().to_string(),
        what: error.to_string(),
    })
}

pub(super) fn push(broker: &Broker, args: &MobileArgs<PushCommand>) -> Result<(), ManageError> {
    let all = args.path("applications");
    let one = |of: &Application| format!("{all}/{}/{}", segment(&of.platform), segment(&of.name));
    let endpoints = |of| format!("{}/endpoints", one(of));
    match &args.command {
        None => {
            let columns = ["platform", "name", "waiting", "problem", "arn"];
            broker.old_show(&all_pages(broker, &all)?, &columns.map(|name| (name, name)));
        }
        Some(PushCommand::Declare { of, credential_file, principal_file, region, with }) => {
            let mut attributes = with.texts();
            for (name, file) in
                [("PlatformCredential", credential_file), ("PlatformPrincipal", principal_file)]
            {
                if let Some(file) = file {
                    attributes.insert(name.to_owned(), read(file)?.into());
                }
            }
            broker.old_put(&one(of), &json!({ "region": region, "attributes": attributes }))?;
            say(&format!("platform application {} declared", of.name));
        }
        Some(PushCommand::Delete(of)) => {
            broker.delete(&one(of))?;
            say(&format!("platform application {} deleted", of.name));
        }
        Some(PushCommand::Endpoints(of)) => {
            let columns = [
                ("id", "id"),
                ("enabled", "attributes.Enabled"),
                ("user_data", "attributes.CustomUserData"),
                ("token", "attributes.Token"),
            ];
            broker.old_show(&all_pages(broker, &endpoints(of))?, &columns);
        }
        Some(PushCommand::AddEndpoint { of, token, with }) => {
            let mut attributes = with.texts();
            attributes.insert("Token".to_owned(), token.as_str().into());
            let created = broker.old_post(&endpoints(of), &json!({ "attributes": attributes }))?;
            say(&if broker.json { format!("{created:#}") } else { cell(&created["arn"]) });
        }
        Some(PushCommand::ChangeEndpoint { of, id, with }) => {
            let path = format!("{}/{}", endpoints(of), segment(id));
            broker.old_put(&path, &json!({ "attributes": with.texts() }))?;
            say(&format!("endpoint {id} changed"));
        }
        Some(PushCommand::DeleteEndpoint { of, id }) => {
            broker.delete(&format!("{}/{}", endpoints(of), segment(id)))?;
            say(&format!("endpoint {id} deleted"));
        }
    }
    Ok(())
}

pub(super) fn sms(broker: &Broker, args: &MobileArgs<SmsCommand>) -> Result<(), ManageError> {
    let (settings, opt_outs) = (args.path("sms"), args.path("sms/opt-outs"));
    match &args.command {
        None => {
            let columns = ["messages_per_minute", "waiting", "attributes"];
            broker
                .old_show(&json!([broker.old_get(&settings)?]), &columns.map(|name| (name, name)));
        }
        Some(SmsCommand::Set(with)) => {
            broker.old_put(&settings, &json!({ "attributes": with.texts() }))?;
            say("SMS attributes set");
        }
        Some(SmsCommand::OptOuts) => {
            broker.old_show(&all_pages(broker, &opt_outs)?, &[("phone_number", "phone_number")]);
        }
        Some(command @ (SmsCommand::OptOut { number } | SmsCommand::OptIn { number })) => {
            let opted_out = matches!(command, SmsCommand::OptOut { .. });
            broker
                .old_post(&opt_outs, &json!({ "phone_number": number, "opted_out": opted_out }))?;
            let stored = isthmus_notify::sms::PhoneNumber::parse(number);
            let number = stored.as_ref().map_or(&**number, |stored| stored.reveal());
            say(&format!("{number} is opted {}", if opted_out { "out" } else { "in" }));
        }
    }
    Ok(())
}

pub(super) fn captured(
    broker: &Broker,
    args: &MobileArgs<CapturedCommand>,
) -> Result<(), ManageError> {
    let path = args.path("captured");
    match &args.command {
        None => {
            let columns = ["channel", "to", "text"].map(|name| (name, name));
            broker.old_show(&broker.old_get(&path)?["items"], &columns);
        }
        Some(CapturedCommand::Purge) => {
            broker.delete(&path)?;
            say("captured messages deleted");
        }
    }
    Ok(())
}
