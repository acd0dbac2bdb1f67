//! The identity of a profile: a chain of roles, or credentials of its own.

use reqsign_aws_core::Credential;

use super::{Files, Result, Search, Section, metadata, of_variables, process};

impl Search<'_> {
    /// `None` if the profile names no identity. `with_variables` lets the environment's web identity
    /// take its place in the order.
    pub(super) async fn profile(
        &self,
        files: &Files,
        name: &str,
        profile: Section,
        with_variables: bool,
    ) -> Result<Option<Credential>> {
        if !is_role(&profile) {
            return self.own(files, name, &profile, with_variables).await;
        }
        let (roles, base) = chain(files, name, profile)?;
        let found = match &base {
            Base::Profile(name, profile) => self.own(files, name, profile, false).await?,
            Base::Environment => of_variables(self.network)?,
            Base::Container => metadata::container(self.network).await?,
            Base::Instance => Some(metadata::instance(&self.environment).await?),
        };
        let (first, _) = roles.last().expect("it has the profile itself");
        let key = if let Base::Profile(..) = base { "source_profile" } else { "credential_source" };
        let mut credential =
            found.ok_or_else(|| within(first)(format!("its {key} has no credentials")))?;
        for (name, role) in roles.iter().rev() {
            credential = self.assume_role(role, &credential).await.map_err(within(name))?;
        }
        Ok(Some(credential))
    }

    /// What a profile has without assuming a role from another identity.
    async fn own(
        &self,
        files: &Files,
        name: &str,
        profile: &Section,
        with_variables: bool,
    ) -> Result<Option<Credential>> {
        if let Some(found) = self.web_identity(profile, with_variables).await? {
            return Ok(Some(found));
        }
        let [config, credentials] = files.parts(name);
        let is_sso =
            profile.contains_key("sso_account_id") || profile.contains_key("sso_role_name");
        let found = if is_sso {
            self.sso(files, profile).await
        } else if let Some(found) = credentials.and_then(keys) {
            found
        } else if profile.contains_key("login_session") {
            Err("login_session is not supported; use another profile with `credential_process = \
                 aws configure export-credentials --profile NAME`"
                .to_owned())
        } else if let Some(command) = profile.get("credential_process") {
            process::run(command).await
        } else if let Some(found) = config.and_then(keys) {
            found
        } else {
            return Ok(None);
        };
        found.map(Some).map_err(within(name))
    }
}

/// Whose credentials assume the first role of a chain.
enum Base {
    Profile(String, Section),
    Environment,
    Container,
    Instance,
}

/// The role profiles from `name` down, and what they rest on.
fn chain(files: &Files, name: &str, profile: Section) -> Result<(Vec<(String, Section)>, Base)> {
    let mut roles = vec![(name.to_owned(), profile)];
    loop {
        let (name, role) = roles.last().expect("it is never empty");
        let refused = |why: &str| Err(within(name)(why.to_owned()));
        if role.contains_key("mfa_serial") {
            return refused("mfa_serial is not supported, because nobody can enter the code");
        }
        let source = match (role.get("source_profile"), role.get("credential_source")) {
            (Some(source), None) => source,
            (None, Some(source)) => match source.as_str() {
                "Environment" => return Ok((roles, Base::Environment)),
                "EcsContainer" => return Ok((roles, Base::Container)),
                "Ec2InstanceMetadata" => return Ok((roles, Base::Instance)),
                _ => {
                    return refused(
                        "credential_source must be Environment, EcsContainer or Ec2InstanceMetadata",
                    );
                }
            },
            _ => return refused("role_arn needs either source_profile or credential_source"),
        };
        let next = files.existing_profile(source).map_err(within(name))?;
        let has_keys =
            next.contains_key("aws_access_key_id") || next.contains_key("aws_secret_access_key");
        // A profile with keys may be its own source.
        if roles.iter().any(|(seen, _)| seen == source) && !(source == name && has_keys) {
            return refused(&format!("source_profile '{source}' forms a loop"));
        }
        let source = source.clone();
        if has_keys || !is_role(&next) {
            return Ok((roles, Base::Profile(source, next)));
        }
        roles.push((source, next));
    }
}

fn is_role(profile: &Section) -> bool {
    profile.contains_key("role_arn") && !profile.contains_key("web_identity_token_file")
}

/// The access key in one file's part of a profile.
fn keys(part: &Section) -> Option<Result<Credential>> {
    let access_key_id = part.get("aws_access_key_id")?.clone();
    let Some(secret_access_key) = part.get("aws_secret_access_key").cloned() else {
        return Some(Err("aws_access_key_id is set without aws_secret_access_key".to_owned()));
    };
    let token = part.get("aws_security_token").or(part.get("aws_session_token"));
    let session_token = token.filter(|token| !token.is_empty()).cloned();
    Some(Ok(Credential { access_key_id, secret_access_key, session_token, expires_in: None }))
}

fn within(profile: &str) -> impl Fn(String) -> String {
    move |why| format!("profile '{profile}': {why}")
}
