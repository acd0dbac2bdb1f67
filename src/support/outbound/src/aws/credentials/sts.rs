//! Roles, assumed with other credentials or with a web identity token.

use hyper::Request;
use hyper::header::CONTENT_TYPE;
use reqsign_aws_core::Credential;
use reqsign_core::time::Timestamp;
use serde::Deserialize;

use super::{Issued, Result, Search, Section, encoded, read_token, refusal};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Response {
    #[serde(alias = "AssumeRoleWithWebIdentityResult")]
    assume_role_result: Assumed,
    error: Refused,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Assumed {
    credentials: Issued,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Refused {
    code: String,
    message: String,
}

impl Search<'_> {
    /// Assumes the role of a profile that has `role_arn`.
    pub(super) async fn assume_role(&self, role: &Section, by: &Credential) -> Result<Credential> {
        let get = |key: &str| role.get(key).map(String::as_str);
        let seconds = get("duration_seconds").filter(|text| text.parse::<u32>().is_ok());
        let fields = [
            ("RoleSessionName", get("role_session_name")),
            ("ExternalId", get("external_id")),
            ("DurationSeconds", seconds),
        ];
        let arn = get("role_arn").unwrap_or_default();
        self.sts("AssumeRole", arn, &fields, Some(by), by.session_token.as_deref()).await
    }

    /// `None` if no token file is set. A variable wins over the profile's key.
    pub(super) async fn web_identity(
        &self,
        profile: &Section,
        with_variables: bool,
    ) -> Result<Option<Credential>> {
        let get = |key: &str| {
            let variable = self.network.variable(&format!("AWS_{}", key.to_ascii_uppercase()));
            let own = profile.get(key).map(String::as_str).filter(|value| !value.is_empty());
            variable.filter(|_| with_variables).or(own)
        };
        let Some(path) = get("web_identity_token_file") else { return Ok(None) };
        let arn = get("role_arn").ok_or("a web identity token needs AWS_ROLE_ARN or role_arn")?;
        let token = read_token(path)?;
        let fields =
            [("RoleSessionName", get("role_session_name")), ("WebIdentityToken", Some(&*token))];
        self.sts("AssumeRoleWithWebIdentity", arn, &fields, None, Some(&token)).await.map(Some)
    }

    async fn sts(
        &self,
        action: &str,
        arn: &str,
        optional: &[(&str, Option<&str>)],
        signed_by: Option<&Credential>,
        secret: Option<&str>,
    ) -> Result<Credential> {
        let session = format!("isthmus-{}", Timestamp::now().as_second());
        let mut fields = vec![("Action", action), ("Version", "2011-06-15"), ("RoleArn", arn)];
        for (name, value) in optional {
            let default = (*name == "RoleSessionName").then_some(&*session);
            fields.extend(value.or(default).map(|value| (*name, value)));
        }
        let head = Request::post("/").header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let assuming = async {
            let response =
                self.call(("sts", self.region), signed_by, head, encoded(&fields)).await?;
            let xml = String::from_utf8_lossy(response.body());
            let Response { assume_role_result, error } =
                quick_xml::de::from_str(&xml).unwrap_or_default();
            if response.status().is_success() {
                return assume_role_result.credentials.checked();
            }
            Err(refusal(response.status(), &format!("{} {}", error.code, error.message), secret))
        };
        assuming.await.map_err(|why| format!("{action} for {arn} failed: {why}"))
    }
}
