//! `isthmus topic-permissions`

use clap::{Args, Subcommand};
use isthmus_api::users::{SetTopicPatterns, TopicPermission};

use crate::api_client::segment;
use crate::table::table;
use crate::{Broker, ManageError, Target, say};

#[derive(Debug, Args)]
pub struct TopicPermissionsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for lists, and to "/" otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List topic permissions; this is the default
    List,
    /// Create or replace a user's permission for an exchange; omitted access is denied
    Create {
        #[command(flatten)]
        subject: Subject,
        /// A regular expression for the routing keys that the user may publish with
        #[arg(long, value_name = "REGEX", default_value = "")]
        write: String,
        /// A regular expression for the routing keys that the user may bind with
        #[arg(long, value_name = "REGEX", default_value = "")]
        read: String,
    },
    /// Delete a topic permission, so that the user may use all routing keys at the exchange
    Delete(Subject),
}

#[derive(Debug, Args)]
struct Subject {
    /// The user name
    user: String,
    /// The topic exchange
    #[arg(long, value_name = "NAME", default_value = "amq.topic")]
    exchange: String,
}

pub(super) fn run(broker: &Broker, args: &TopicPermissionsArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |Subject { user, exchange }: &Subject| {
        format!("/api/topic-permissions/{vhost}/{}/{}", segment(user), segment(exchange))
    };
    match &args.command {
        None | Some(Command::List) => {
            let within =
                if args.vhost.is_some() { format!("/vhosts/{vhost}") } else { String::new() };
            let list =
                broker.get::<Vec<TopicPermission>>(&format!("/api{within}/topic-permissions"))?;
            let text = table!(list, |permission| {
                "user" => permission.user,
                "vhost" => permission.vhost,
                "exchange" => permission.exchange,
                "write" => permission.write,
                "read" => permission.read,
            });
            broker.show(&list, &text);
        }
        Some(Command::Create { subject, write, read }) => {
            broker.put(
                &path(subject),
                &SetTopicPatterns { write: write.clone(), read: read.clone() },
            )?;
            say(&format!("topic permission of {} for {} set", subject.user, subject.exchange));
        }
        Some(Command::Delete(subject)) => {
            broker.delete(&path(subject))?;
            say(&format!("topic permission of {} for {} deleted", subject.user, subject.exchange));
        }
    }
    Ok(())
}
