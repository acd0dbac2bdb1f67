//! STS: who the caller is, and temporary credentials.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use isthmus_iam::{Key, Kind, Policy, Principal, Role, is_account, is_name};
use jiff::Timestamp;

use crate::common::access::{Target, unsigned};
use crate::common::answer::{Answer, XmlStyle};
use crate::common::call::Call;
use crate::common::connection::ANY_KEY;
use crate::common::error::{Code, Error};
use crate::common::protocol::Protocol;
use crate::common::service::{Operation, Service, invalid_action};
use crate::common::session::{Assumed, Grant, Session};
use crate::common::value::Fields;

/// STS's row in the table of services.
pub(crate) static SERVICE: Service = Service {
    signing_scope: "sts",
    protocols: &[Protocol::Query],
    target_prefix: None,
    version: None,
    xml: XmlStyle { namespace: "https://sts.amazonaws.com/doc/2011-06-15/", wraps_lists: true },
    operations: &[
        Operation::new("AssumeRole", |call, fields| Box::pin(assume_role(call, fields))),
        Operation::new("GetCallerIdentity", |call, fields| Box::pin(identity(call, fields))),
        Operation::new("GetSessionToken", |call, fields| Box::pin(session_token(call, fields))),
    ],
    unknown_operation: invalid_action,
};

const HOUR_S: i64 = 3_600;

/// The largest session policy, as at AWS. It travels in the token, with each request.
const POLICY_BYTES_MAX: usize = 2_048;

/// Parameters that a caller may rely on to restrict a session, and that would not.
const NOT_SUPPORTED: [&str; 6] =
    ["PolicyArns", "ProvidedContexts", "SerialNumber", "SourceIdentity", "Tags", "TokenCode"];

/// The checks that all operations share.
fn check_request(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<(), Error> {
    if call.caller.is_anonymous() {
        return Err(unsigned());
    }
    // SDKs send an empty list as an empty text.
    let is_absent = |name| fields.text(name).is_ok_and(|text| text.is_none_or(|t| t.is_empty()));
    if let Some(name) = NOT_SUPPORTED.into_iter().find(|name| !is_absent(*name)) {
        return Err(invalid(format!("This broker does not support {name}; leave it out.")));
    }
    Ok(())
}

async fn session_token(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    check_request(call, fields)?;
    if call.caller.session.is_some() {
        let text = "Cannot call GetSessionToken with session credentials";
        return Err(Error::new(Code::AccessDenied, text));
    }
    issue(call, duration_s(fields, 12 * HOUR_S, 36 * HOUR_S)?, None)
}

fn invalid(text: impl Into<Cow<'static, str>>) -> Error {
    Error::new(Code::ValidationError, text)
}

async fn identity(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    check_request(call, fields)?;
    let actor = call.actor().await?;
    let id = call.caller.assumed().map(Assumed::id);
    let mut answer = Answer::new(call.protocol, SERVICE.xml, call.operation, 256);
    answer.text("Arn", &actor.principal().to_string());
    answer.text("UserId", id.as_deref().unwrap_or(call.caller.user.name()));
    answer.text("Account", &actor.account);
    Ok(answer)
}

/// AWS's least duration is 900 seconds. Shorter ones harm nobody, and let tests see an expiry.
fn duration_s(fields: Fields<'_, '_>, default: i64, max: i64) -> Result<i64, Error> {
    let seconds = fields.number("DurationSeconds")?.unwrap_or(default.min(max));
    if (1..=max).contains(&seconds) {
        return Ok(seconds);
    }
    Err(invalid(format!("DurationSeconds must be from 1 to {max} for this session.")))
}

/// Begins an answer with new credentials.
fn issue(call: &Call<'_>, duration_s: i64, assumed: Option<Assumed>) -> Result<Answer, Error> {
    let ((key, revision), issued_s) = (call.caller.permanent_key(), call.env().now_s());
    let expires_s = issued_s + duration_s;
    let via = if call.caller.role.as_ref().is_some_and(|role| role.user.is_some()) {
        call.caller.assumed().map(|earlier| Assumed { policy: None, ..earlier.clone() })
    } else {
        call.caller.session.as_ref().and_then(|session| session.grant.via.clone())
    };
    let grant = Grant { key: key.to_owned(), revision, issued_s, expires_s, assumed, via };
    let session = Session::issue(&*call.connection.shared.keys, grant)
        .ok_or_else(|| Error::new(Code::InternalFailure, "Cannot generate random numbers."))?;
    let expiration = Timestamp::from_second(expires_s).unwrap_or_default().to_string();
    let mut answer = Answer::new(call.protocol, SERVICE.xml, call.operation, 1_024);
    answer.object("Credentials", |answer| {
        answer.text("AccessKeyId", &session.id);
        answer.text("SecretAccessKey", &session.secret.0);
        answer.text("SessionToken", &session.token);
        answer.text("Expiration", &expiration);
    });
    Ok(answer)
}

/// The account and the name in `arn:aws:iam::ACCOUNT:role/PATH/NAME`.
fn role_of(arn: &str) -> Option<(&str, &str)> {
    let (account, path) = arn.strip_prefix("arn:aws:iam::")?.split_once(":role/")?;
    let name = path.rsplit('/').next()?;
    (is_account(account) && is_name(name)).then_some((account, name))
}

fn session_policy(fields: Fields<'_, '_>) -> Result<Option<String>, Error> {
    let Some(text) = fields.text("Policy")? else { return Ok(None) };
    if text.len() > POLICY_BYTES_MAX {
        return Err(invalid(format!("Policy must not be longer than {POLICY_BYTES_MAX} bytes.")));
    }
    match Policy::parse(&text, Kind::Identity) {
        Ok(_) => Ok(Some(text.into_owned())),
        Err(error) => Err(Error::new(Code::MalformedPolicyDocument, error.to_string())),
    }
}

/// The role with its virtual host, if the caller may assume it. The refusal is the same whether the
/// role exists or not.
async fn trusting_role(
    call: &Call<'_>,
    (account, name): (&str, &str),
    keys: &[(Key, &str)],
) -> Result<(Arc<str>, Arc<Role>), Error> {
    let shared = &call.connection.shared;
    let found = match shared.accounts.vhost(&shared.broker, account).await {
        Ok(vhost) => shared.keys.role(&vhost, name).map(|role| (vhost, role)),
        Err(error) if error.code == Code::QueueDoesNotExist => None,
        Err(error) => return Err(error),
    };
    let (actor, resource) = (call.actor().await?, format!("role/{name}"));
    let trusted = found.filter(|(_, role)| {
        let (policy, tags) = (Some(&role.trust), Some(&role.tags));
        let target = Target { policy, tags, keys, ..Target::named(account, &resource) };
        actor.check("sts", "AssumeRole", "", &target).is_ok()
    });
    trusted.ok_or_else(|| {
        let text = format!(
            "User: {} is not authorized to perform: sts:AssumeRole on resource: \
             arn:aws:iam::{account}:{resource}",
            actor.principal()
        );
        Error::new(Code::AccessDenied, text)
    })
}

async fn assume_role(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    check_request(call, fields)?;
    let (arn, session) = (fields.required("RoleArn")?, fields.required("RoleSessionName")?);
    let (account, name) = role_of(&arn)
        .ok_or_else(|| invalid("RoleArn must be like arn:aws:iam::123456789012:role/NAME."))?;
    if !is_name(&session) {
        return Err(invalid("RoleSessionName must be 1 to 64 letters, digits and _+=,.@-"));
    }
    let external_id = fields.text("ExternalId")?;
    if external_id.as_ref().is_some_and(|id| id.len() > 1_224) {
        return Err(invalid("ExternalId must not be longer than 1224 bytes."));
    }
    let policy = session_policy(fields)?;
    let mut keys = vec![(Key::RoleSessionName, &*session)];
    keys.extend(external_id.as_deref().map(|id| (Key::ExternalId, id)));
    let arn = Principal::Role { account, name, session: &session };
    if policy.is_none() && is_placeholder(call, account, name).await {
        let answer = issue(call, duration_s(fields, HOUR_S, 12 * HOUR_S)?, None)?;
        return Ok(with_role(answer, &isthmus_iam::session_id(0, &session), &arn));
    }
    let (vhost, role) = trusting_role(call, (account, name), &keys).await?;
    // As at AWS, a role that assumes another one gets an hour at most.
    let chained_s = if call.caller.role.is_some() { HOUR_S } else { i64::MAX };
    let duration_s = duration_s(fields, HOUR_S, role.session_s_max.min(chained_s))?;
    let assumed = Assumed {
        vhost: vhost.to_string(),
        role: name.to_owned(),
        created_ms: role.created_ms,
        session: session.to_string(),
        by: call.caller.user.name().to_string(),
        policy,
        parsed: OnceLock::new(),
    };
    let id = assumed.id();
    let answer = issue(call, duration_s, Some(assumed))?;
    tracing::info!(user = &*call.caller.signer, session = %arn, duration_s, "role assumed");
    Ok(with_role(answer, &id, &arn))
}

/// In test mode, a role that does not exist gives the caller's own permissions, as with emulators.
async fn is_placeholder(call: &Call<'_>, account: &str, name: &str) -> bool {
    let shared = &call.connection.shared;
    if call.caller.permanent_key().0 != ANY_KEY || call.caller.role.is_some() {
        return false;
    }
    let vhost = shared.accounts.vhost(&shared.broker, account).await;
    vhost.ok().and_then(|vhost| shared.keys.role(&vhost, name)).is_none()
}

fn with_role(mut answer: Answer, id: &str, arn: &Principal<'_>) -> Answer {
    answer.object("AssumedRoleUser", |answer| {
        answer.text("AssumedRoleId", id);
        answer.text("Arn", &arn.to_string());
    });
    answer
}
