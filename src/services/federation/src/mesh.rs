//! `[mesh]`: the members, and what they share.

use std::collections::BTreeMap;
use std::fmt;

use isthmus_bridge::remote::{AmqpUri, Trust};
use isthmus_model::QueueDef;
use isthmus_pattern::Pattern;

/// Links grow with the square of this.
const MEMBERS_MAX: usize = 64;

/// The section `[mesh]`.
#[derive(Clone, PartialEq)]
pub struct MeshConfig {
    /// This member's name. It becomes the cluster's name.
    pub name: String,
    /// The URIs of each member, this one included.
    pub members: BTreeMap<String, Vec<String>>,
    /// The virtual hosts that are linked, each to the one of the same name.
    pub vhosts: Vec<String>,
    /// A regular expression for the queues that are shared; `None` for none.
    pub queues: Option<String>,
    /// The same for exchanges.
    pub exchanges: Option<String>,
    /// Unacknowledged messages per link.
    pub prefetch: u16,
    /// The size of the queue in which another member keeps an exchange's messages for this one.
    pub buffer_bytes: u64,
    /// Whether that queue drops its oldest messages when it is full, instead of refusing publishers.
    pub drops_oldest: bool,
}

/// URIs may contain passwords.
impl fmt::Debug for MeshConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MeshConfig").field("name", &self.name).finish_non_exhaustive()
    }
}

impl MeshConfig {
    /// Every problem, with the key that has it. `bridges` has the secrets.
    pub fn check(&self, bridges: &isthmus_bridge::Config) -> Vec<(&'static str, String)> {
        let mut problems = Vec::new();
        if !self.members.contains_key(&self.name) {
            let names = self.members.keys().cloned().collect::<Vec<_>>().join(", ");
            problems.push((
                "mesh.name",
                format!("'{}' must be one of mesh.members ({names})", self.name),
            ));
        }
        if self.members.len() > MEMBERS_MAX {
            problems.push(("mesh.members", format!("a mesh has at most {MEMBERS_MAX} members")));
        }
        for (name, uris) in &self.members {
            let problem = self.check_member(name, uris, bridges).err();
            problems.extend(problem.map(|problem| ("mesh.members", format!("{name}: {problem}"))));
        }
        for (key, pattern) in [("mesh.queues", &self.queues), ("mesh.exchanges", &self.exchanges)] {
            let error = pattern.as_deref().and_then(|pattern| Pattern::new(pattern).err());
            problems.extend(error.map(|error| (key, error.to_string())));
        }
        if self.queues.is_none() && self.exchanges.is_none() {
            problems
                .push(("mesh", "nothing is shared; set mesh.queues or mesh.exchanges".to_owned()));
        }
        if self.vhosts.is_empty() {
            problems.push(("mesh.vhosts", "must name at least one virtual host".to_owned()));
        }
        problems
    }

    fn check_member(
        &self,
        name: &str,
        uris: &[String],
        bridges: &isthmus_bridge::Config,
    ) -> Result<(), String> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
        if !(1..=64).contains(&name.len()) || !name.chars().all(is_plain) {
            return Err("a name has 1 to 64 letters, digits, '-', '_', '.' and '@'".to_owned());
        }
        if uris.is_empty() {
            return Err("needs at least one URI".to_owned());
        }
        for uri in uris {
            if uri.contains("${") && !uri.contains("${secret.") {
                return Err("a URI has '${'; a secret is written ${secret.NAME}".to_owned());
            }
            let uri = AmqpUri::parse(uri).map_err(|problem| format!("a URI {problem}"))?;
            if uri.vhost().is_some_and(|vhost| vhost != "/") {
                return Err(format!("{uri} names a virtual host; list it in mesh.vhosts instead"));
            }
            // A member never connects to itself, so it need not have that secret.
            for vhost in self.vhosts.iter().filter(|_| name != self.name) {
                bridges.allow_amqp(vhost, Trust::File, &uri)?;
            }
        }
        Ok(())
    }

    /// The other members.
    pub fn peers(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        self.members.iter().filter(|(name, _)| **name != self.name)
    }
}

/// Whether a queue is one of those whose links work. Only their bindings are copied to other members.
pub(crate) fn can_be_shared(def: &QueueDef) -> bool {
    let is_fifo = def.name.ends_with(".fifo");
    !def.auto_delete && !def.options.single_active_consumer && !is_fifo && def.name.len() <= 255
}
