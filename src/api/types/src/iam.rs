//! IAM policies of users, and roles.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::common::Object;

pub type IamTags = BTreeMap<String, String>;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct IamUser {
    pub name: String,
    pub vhost: Option<String>,
    /// Policy documents by name.
    pub policies: Object,
    #[serde(default, skip_serializing_if = "IamTags::is_empty")]
    pub tags: IamTags,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct IamRole {
    pub name: String,
    pub vhost: String,
    pub trust_policy: Value,
    /// Policy documents by name.
    pub policies: Object,
    /// The user whose permissions its sessions have.
    pub user: Option<String>,
    /// In seconds.
    pub max_session_duration: Option<i64>,
    #[serde(default, skip_serializing_if = "IamTags::is_empty")]
    pub tags: IamTags,
}

#[derive(Serialize, JsonSchema)]
#[schemars(example = json!({ "policies": { "send": example_policy() } }))]
pub struct PutIamUser {
    /// Policy documents by name.
    #[schemars(default)]
    pub policies: Object,
    /// The virtual host that they apply to.
    pub vhost: Option<String>,
    /// For `aws:PrincipalTag`.
    #[serde(default, skip_serializing_if = "IamTags::is_empty")]
    pub tags: IamTags,
}

#[derive(Serialize, JsonSchema)]
#[schemars(example = json!({
    "trust_policy": {
        "Version": "2012-10-17",
        "Statement": [{
            "Effect": "Allow",
            "Principal": { "AWS": "arn:aws:iam::000000000000:user/billing" },
            "Action": "sts:AssumeRole",
        }],
    },
    "policies": { "send": example_policy() },
}))]
pub struct PutIamRole {
    /// Who may assume the role.
    pub trust_policy: Value,
    /// Policy documents by name.
    #[schemars(default)]
    pub policies: Object,
    /// The user whose permissions its sessions have.
    pub user: Option<String>,
    /// In seconds.
    #[schemars(range(min = 900, max = 43_200))]
    pub max_session_duration: Option<i64>,
    #[serde(default, skip_serializing_if = "IamTags::is_empty")]
    pub tags: IamTags,
}

/// A policy document. A string with its text is accepted too.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", example = example_policy())]
pub struct IamPolicy {
    /// 2012-10-17
    pub version: Option<String>,
    /// One or more statements.
    pub statement: Value,
}

fn example_policy() -> Value {
    json!({
        "Version": "2012-10-17",
        "Statement": [{ "Effect": "Allow", "Action": "sqs:SendMessage", "Resource": "*" }],
    })
}
