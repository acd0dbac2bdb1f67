//! The credential chain. The first source that is configured decides, and its failure ends the
//! search. reqsign's own chain continues after a failure, and so signs as another identity.

use reqsign_aws_core::{
    AssumeRoleWithWebIdentityCredentialProvider, Credential, DefaultCredentialProvider,
    ECSCredentialProvider, EnvCredentialProvider, IMDSv2CredentialProvider,
    ProcessCredentialProvider, SharedConfig,
};
use reqsign_core::{Context, Error, ProvideCredential, Result};

/// Settings by which a profile names an identity, beside `credential_process`.
const IDENTITY_KEYS: [&str; 6] = [
    "aws_access_key_id",
    "aws_secret_access_key",
    "role_arn",
    "sso_account_id",
    "sso_role_name",
    "web_identity_token_file",
];

/// The credentials of one profile of the shared files; `None` if it names no identity.
#[derive(Debug)]
pub(super) struct Profile(pub(super) String);

impl ProvideCredential for Profile {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        let profile = SharedConfig::new().with_profile(&self.0).load(context).await?;
        let found = if IDENTITY_KEYS.iter().any(|key| profile.get(key).is_some()) {
            let files = DefaultCredentialProvider::builder().no_env().no_web_identity();
            let files = files.no_process().no_ecs().no_imds().with_profile(&self.0).build();
            files.provide_credential(context).await?
        } else if let Some(command) = profile.get("credential_process") {
            ProcessCredentialProvider::new()
                .with_command(command)
                .provide_credential(context)
                .await?
        } else {
            return Ok(None);
        };
        required(found, &format!("profile '{}' is incomplete", self.0))
    }
}

/// Environment, profile, web identity, container and instance, in this order.
#[derive(Debug)]
pub(super) struct Chain(pub(super) AssumeRoleWithWebIdentityCredentialProvider);

impl ProvideCredential for Chain {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        let variable = |name: &str| context.env_var(name).filter(|value| !value.is_empty());
        if variable("AWS_ACCESS_KEY_ID").is_some() {
            let found = EnvCredentialProvider::new().provide_credential(context).await?;
            return required(found, "AWS_ACCESS_KEY_ID is set without AWS_SECRET_ACCESS_KEY");
        }
        let name = variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE"));
        let profile = Profile(name.unwrap_or_else(|| "default".to_owned()));
        if let Some(found) = profile.provide_credential(context).await? {
            return Ok(Some(found));
        }
        if profile.0 != "default" && !profile.exists(context).await {
            return required(None, &format!("profile '{}' does not exist", profile.0));
        }
        if variable("AWS_WEB_IDENTITY_TOKEN_FILE").is_some() {
            let found = self.0.provide_credential(context).await?;
            return required(found, "AWS_WEB_IDENTITY_TOKEN_FILE is set without AWS_ROLE_ARN");
        }
        if variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").is_some()
            || variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").is_some()
        {
            let found = ECSCredentialProvider::new().provide_credential(context).await?;
            return required(found, "the container's credentials URI is invalid");
        }
        IMDSv2CredentialProvider::new().provide_credential(context).await
    }
}

impl Profile {
    /// reqsign does not tell a missing profile from one that only sets a region.
    async fn exists(&self, context: &Context) -> bool {
        for (variable, default, section) in [
            ("AWS_CONFIG_FILE", "~/.aws/config", format!("[profile {}]", self.0)),
            ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials", format!("[{}]", self.0)),
        ] {
            let path = context.env_var(variable).unwrap_or_else(|| default.to_owned());
            let path = context.expand_home_dir(&path).unwrap_or(path);
            let file = context.file_read(&path).await.unwrap_or_default();
            if String::from_utf8_lossy(&file).lines().any(|line| line.trim().starts_with(&section))
            {
                return true;
            }
        }
        false
    }
}

fn required(found: Option<Credential>, problem: &str) -> Result<Option<Credential>> {
    found.map(Some).ok_or_else(|| Error::config_invalid(problem.to_owned()))
}
