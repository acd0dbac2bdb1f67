//! Which Lambda function a subscription reaches.
//!
//! Functions are invoked with the operator's credentials, so each needs a permission of its own.
//! `lambda.NAME` means the operator's account in the configured region; any other function needs a
//! permission on its ARN.

use isthmus_broker::Access;
use isthmus_model::Action;
use isthmus_notify::outbound::aws::FunctionArn;

use super::invalid;
use crate::common::call::may;
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;

/// The function for the endpoint `arn` of a topic in `vhost`, if `access` allows it.
pub(super) async fn resolve<'a>(
    shared: &'a Shared,
    access: &mut dyn Access,
    vhost: &str,
    arn: &'a str,
) -> Result<FunctionArn<'a>, Error> {
    let function = FunctionArn::parse(arn).ok_or_else(|| invalid("Lambda endpoint ARN"))?;
    let region = shared.sns().options.lambda.as_ref().map_or(function.region, |own| own.region());
    let is_own = *shared.accounts.of(vhost) == *function.account;
    let is_configured = shared.options.accounts.iter().any(|(id, _)| id == function.account);
    // The numbers that the broker makes up do not exist at AWS.
    let is_placeholder = is_own && !is_configured || function.account == "000000000000";
    if !is_placeholder && may(access, Action::Write, function.unqualified).await {
        return Ok(function);
    }
    let (name, is_near) =
        (format!("lambda.{}", function.name), is_own && function.region == region);
    if (is_placeholder || is_near) && may(access, Action::Write, &name).await {
        let by_name = FunctionArn { region, ..function.by_name() };
        return Ok(if is_placeholder { by_name } else { function });
    }
    let needed = if is_placeholder || is_near { &name } else { function.unqualified };
    let text = format!("the subscriber needs write permission on '{needed}'");
    Err(Error::new(Code::AccessDenied, text))
}
