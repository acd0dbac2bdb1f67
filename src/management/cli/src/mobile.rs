//! SMS, mobile push, and the messages that `aws.sns.capture` has kept.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use isthmus_api::field;
use isthmus_api::mobile::{
    CapturedMessages, CursorPage, PlatformApplication, PlatformEndpoint, PutPlatformApplication,
    SetEndpoint, SetSmsAttributes, SetSmsOptOut, SmsOptOut, SmsStatus,
};
use isthmus_api::sns::CreatedArn;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::table::{cell, table};
use super::topics::Attributes;
use super::{Broker, ManageError, Target, say};
use crate::api_client::{Reply, segment};
use crate::confirm::Confirm;
use crate::trash::Deletion;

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

#[derive(Debug, Args)]
pub struct Settings {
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
}

#[derive(Debug, Subcommand)]
pub enum PushCommand {
    /// List platform applications; this is the default
    List,
    /// Show a platform application
    Show(Application),
    /// Create a platform application, or set its attributes
    Create(Settings),
    /// Update a platform application's credentials and attributes
    Update(Settings),
    /// Delete a platform application with its endpoints
    Delete {
        #[command(flatten)]
        of: Application,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// List the endpoints of an application
    Endpoints(Application),
    /// Register a device token, and print the ARN of its endpoint
    CreateEndpoint {
        #[command(flatten)]
        of: Application,
        /// The device token
        token: String,
        #[command(flatten)]
        with: Attributes,
    },
    /// Set attributes of an endpoint, such as Enabled=true
    UpdateEndpoint {
        #[command(flatten)]
        of: Application,
        /// The endpoint's ID
        id: String,
        #[command(flatten)]
        with: Attributes,
    },
    /// Delete an endpoint
    DeleteEndpoint {
        #[command(flatten)]
        of: Application,
        /// The endpoint's ID
        id: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum SmsCommand {
    /// Show the SMS attributes, rate limit and backlog; this is the default
    Show,
    /// Set SMS attributes, such as DefaultSenderID; an empty value removes one
    Update(Attributes),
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
    /// List the captured messages; this is the default
    List,
    /// Delete the captured messages
    Purge(Confirm),
}

/// The items of all pages of a list.
fn all_pages<T: DeserializeOwned>(
    broker: &Broker,
    path: &str,
) -> Result<Reply<Vec<T>>, ManageError> {
    let (mut items, mut page) = (Vec::new(), broker.get::<CursorPage<Value>>(path)?.body);
    loop {
        items.append(&mut page.items);
        let Some(next) = page.next else { return Ok(Reply::decode(path, items.into())?) };
        page = broker.get(&format!("{path}?from={}", segment(&next)))?.body;
    }
}

fn read(file: &Path) -> Result<String, ManageError> {
    let text = isthmus_text::read_secret(file).map(|text| text.trim().to_owned());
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
        None | Some(PushCommand::List) => {
            let applications = all_pages::<PlatformApplication>(broker, &all)?;
            let text = table!(applications, |application| {
                "platform" => application.platform,
                "name" => application.name,
                "waiting" => application.waiting,
                "problem" => application.problem,
                "arn" => application.arn,
            });
            broker.show(&applications, &text);
        }
        Some(PushCommand::Show(of)) => broker.describe(&one(of))?,
        Some(PushCommand::Create(given) | PushCommand::Update(given)) => {
            let Settings { of, credential_file, principal_file, region, with } = given;
            let is_update = matches!(args.command, Some(PushCommand::Update(_)));
            let mut attributes = with.texts();
            for (name, file) in
                [("PlatformCredential", credential_file), ("PlatformPrincipal", principal_file)]
            {
                if let Some(file) = file {
                    attributes.insert(name.to_owned(), read(file)?.into());
                }
            }
            let body = PutPlatformApplication { region: region.clone(), attributes };
            broker.store(is_update, &one(of), &body, "push")?;
            say(&format!(
                "platform application {} {}",
                of.name,
                if is_update { "updated" } else { "declared" }
            ));
        }
        Some(PushCommand::Delete { of, deletion }) => {
            let name = &of.name;
            deletion.confirm.ask(
                broker,
                &format!("Delete application '{name}' with its endpoints and backlog"),
            )?;

            broker.delete(&deletion.permanent.path(&one(of)))?;
            say(&format!("platform application {} deleted", of.name));
        }
        Some(PushCommand::Endpoints(of)) => {
            let found = all_pages::<PlatformEndpoint>(broker, &endpoints(of))?;
            let text = table!(found, |endpoint| {
                "id" => endpoint.id,
                "enabled" => endpoint.attributes.get("Enabled"),
                "user_data" => endpoint.attributes.get("CustomUserData"),
                "token" => endpoint.attributes.get("Token"),
            });
            broker.show(&found, &text);
        }
        Some(PushCommand::CreateEndpoint { of, token, with }) => {
            let mut attributes = with.texts();
            attributes.insert("Token".to_owned(), token.as_str().into());
            let created =
                broker.post_for::<CreatedArn>(&endpoints(of), &SetEndpoint { attributes })?;
            broker.show(&created, &cell(&created.arn));
        }
        Some(PushCommand::UpdateEndpoint { of, id, with }) => {
            let path = format!("{}/{}", endpoints(of), segment(id));
            broker.put(&path, &SetEndpoint { attributes: with.texts() })?;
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
        None | Some(SmsCommand::Show) => {
            let Reply { body, json } = broker.get::<SmsStatus>(&settings)?;
            let rows = Reply { body: [body], json: vec![json].into() };
            let text = table!(rows, |sms| {
                "messages_per_minute" => sms.messages_per_minute,
                "waiting" => sms.waiting,
                "attributes" => sms.attributes,
            });
            broker.show(&rows, &text);
        }
        Some(SmsCommand::Update(with)) => {
            broker.put(&settings, &SetSmsAttributes { attributes: with.texts() })?;
            say("SMS attributes set");
        }
        Some(SmsCommand::OptOuts) => {
            let all = all_pages::<SmsOptOut>(broker, &opt_outs)?;
            broker.show(&all, &table!(all, |one| { "phone_number" => one.phone_number }));
        }
        Some(command @ (SmsCommand::OptOut { number } | SmsCommand::OptIn { number })) => {
            let opted_out = matches!(command, SmsCommand::OptOut { .. });
            broker.post(&opt_outs, &SetSmsOptOut { phone_number: number.clone(), opted_out })?;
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
        None | Some(CapturedCommand::List) => {
            let Reply { body, mut json } = broker.get::<CapturedMessages>(&path)?;
            let messages =
                Reply { body: body.items, json: json[field!(CapturedMessages, items)].take() };
            let text = table!(messages, |message| {
                "channel" => message.channel,
                "to" => message.to,
                "text" => message.text,
            });
            broker.show(&messages, &text);
        }
        Some(CapturedCommand::Purge(confirm)) => {
            confirm.ask(broker, "Delete all captured messages")?;
            broker.delete(&path)?;
            say("captured messages deleted");
        }
    }
    Ok(())
}
