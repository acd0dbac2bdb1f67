//! `[mesh]`

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use isthmus_federation::MeshConfig;

use super::ByteSize;
use super::checks::vhost_name;
use super::declare::settings;
use super::structured::given;
use super::value::{Setting, Value, read_word};

settings! {
    /// Independent brokers that share queues and exchanges (docs/guides/mesh.md). Only `name`
    /// differs between the members.
    struct Mesh in "mesh" {
        /// This broker's name in `members`. It becomes the cluster name. Empty for no mesh.
        name: String = "";
        /// Every member, including this one, with a URI or a list of URIs, like
        ///   { east = "amqps://mesh:${secret.mesh}@east.example", west = ["amqps://…", "amqps://…"] }
        members: Members = {};
        /// The virtual hosts that are linked, each to the one of the same name.
        vhosts: Vec<String> = ["/"],
            check(|names| names.iter().try_for_each(|name| vhost_name(name)));
        /// A regular expression for the shared queues. Empty shares none.
        queues: String = "";
        /// The same for exchanges.
        exchanges: String = "";
        /// Unacknowledged messages per link.
        prefetch: u32 = 1000, range(1..=65_535);
        /// The size limit of each queue in which another member buffers an exchange's messages for
        /// this one.
        buffer_bytes: ByteSize = "1 GiB", range("1 KiB"..="1024 TiB");
        /// What a full buffer does: "reject-publish" rejects publishers, "drop-head" drops the
        /// oldest messages.
        overflow: Overflow = "reject-publish";
    }
}

impl Mesh {
    /// The settings of the mesh, if this broker is a member of one.
    pub(crate) fn settings(&self) -> Option<MeshConfig> {
        let pattern = |text: &String| (!text.is_empty()).then(|| text.clone());
        (!self.name.is_empty()).then(|| MeshConfig {
            name: self.name.clone(),
            members: self.members.0.clone(),
            vhosts: self.vhosts.clone(),
            queues: pattern(&self.queues),
            exchanges: pattern(&self.exchanges),
            prefetch: u16::try_from(self.prefetch).unwrap_or(u16::MAX),
            buffer_bytes: self.buffer_bytes.0,
            drops_oldest: self.overflow == Overflow::DropHead,
        })
    }

    /// Every problem, with the key that has it.
    pub(super) fn check(&self, bridges: &isthmus_bridge::Config) -> Vec<(&'static str, String)> {
        match self.settings() {
            Some(_) if self.members.0.is_empty() => {
                vec![("mesh.members", "must list every member, including this one".to_owned())]
            }
            Some(mesh) => mesh.check(bridges),
            None if *self == Self::default() => Vec::new(),
            None => vec![("mesh.name", "must be set to this broker's name in mesh.members".into())],
        }
    }
}

/// The URIs of each member.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Members(BTreeMap<String, Vec<String>>);

/// URIs may contain passwords.
impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl Setting for Members {
    fn read(value: &Value) -> Result<Self, String> {
        let entries = match value {
            Value::Given(text) => return Self::read(&given(text)?),
            Value::Table(entries) => entries,
            other => {
                let example = "{ east = \"amqps://east.example\" }";
                return Err(format!("must be a table like {example}, not {}", other.kind()));
            }
        };
        let member = |(name, uris): &(String, Value)| {
            let uris = match uris {
                Value::Text(uri) => Ok(vec![uri.clone()]),
                other => Vec::<String>::read(other),
            };
            let uris = uris.map_err(|_| format!("{name}: must be a URI or a list of URIs"))?;
            Ok((name.clone(), uris))
        };
        entries.iter().map(member).collect::<Result<_, String>>().map(Self)
    }
}

/// What a full buffer does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overflow {
    RejectPublish,
    DropHead,
}

impl FromStr for Overflow {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "reject-publish" => Ok(Self::RejectPublish),
            "drop-head" => Ok(Self::DropHead),
            _ => Err(()),
        }
    }
}

impl Setting for Overflow {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"reject-publish\" or \"drop-head\"")
    }
}
