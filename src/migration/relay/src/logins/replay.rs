//! Finds out what a login would mean here, by replaying it to a session that has no connection.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_contract::model::Time;
use isthmus_contract::{
    Command, CommandError, Credentials, Event, Input, LoginTarget, Reply, Session,
};

/// More than any protocol needs to reach its virtual host.
const ROUNDS_MAX: usize = 8;

/// What a session asks the broker for.
pub(super) struct Claim {
    pub(super) credentials: Credentials,
    pub(super) target: Option<LoginTarget>,
    /// The virtual host that it asks for first, and the one that it is left with.
    pub(super) requested_vhost: Arc<str>,
    pub(super) vhost: Arc<str>,
    pub(super) client_name: Option<String>,
    /// How many of the bytes belong to the login.
    pub(super) len: usize,
}

/// The name that a client gives; empty if it gives none.
pub(super) fn claimed_name(credentials: &Credentials) -> &str {
    match credentials {
        Credentials::Password { user, .. } => user,
        Credentials::Certificate | Credentials::Anonymous => "",
    }
}

/// # Errors
/// Why the session refuses the client before its credentials are checked.
pub(super) fn replay(
    mut session: Box<dyn Session>,
    bytes: &[u8],
    vhosts: &BTreeSet<Arc<str>>,
) -> Result<Claim, String> {
    let (now, mut input) = (Time(0), Input::new());
    input.extend(bytes);
    let (mut login, mut entered) = (None, Vec::new());
    for _ in 0..ROUNDS_MAX {
        if entered.is_empty() {
            session.handle_bytes(now, &mut input);
        }
        let (token, result) = match session.poll_command() {
            Some(Command::Authenticate { token, credentials }) => {
                let user = claimed_name(&credentials).into();
                login = Some((credentials, session.login_target()));
                (token, Ok(Reply::Authenticated { user, impersonates: false }))
            }
            Some(Command::Enter { token, vhost }) => {
                let exists = vhosts.contains(&vhost);
                entered.push(vhost);
                if exists {
                    break;
                }
                // STOMP then tries its default virtual host.
                (token, Err(CommandError::NotFound(String::new())))
            }
            _ => continue,
        };
        session.handle_event(now, Event::Done { token, result });
    }
    let Some(((credentials, target), (first, last))) =
        login.zip(entered.first().zip(entered.last()))
    else {
        return Err(session.close_reason().unwrap_or(super::UNREADABLE).to_owned());
    };
    Ok(Claim {
        credentials,
        target,
        requested_vhost: Arc::clone(first),
        vhost: Arc::clone(last),
        client_name: session.describe().client_name,
        len: bytes.len() - input.len(),
    })
}
