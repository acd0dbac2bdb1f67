//! Users, roles, and whether they are checked.

use super::Syntax;
use super::acl::Acl;
use super::addresses::Addresses;
use super::settings::Settings;
use crate::jms::jaas::Realm;
use crate::jms::listeners::ClientAuth;
use crate::jms::load;
use crate::jms::permissions::{self, Rights};
use crate::jms::users::{self, User};
use crate::jms::xml::{self, Node};
use crate::{Error, Files, Outcome, Plan};

pub(super) fn plan(
    core: &Node,
    syntax: &Syntax<'_>,
    addresses: &Addresses<'_>,
    settings: &Settings,
    files: &Files<'_>,
    plan: &mut Plan,
) -> Result<Vec<User>, Error> {
    let is_overridden = is_overridden(core, files, plan)? | has_custom_code(core, plan);
    let is_off = core.flag("security-enabled") == Some(false) && !is_overridden;
    let switch = core.peek("security-enabled");
    if is_off {
        for node in core.all(&["security-settings"]) {
            node.cover().note(
                plan,
                Outcome::Same,
                &node.name,
                "They have no effect: security is off.",
            );
        }
        let origin = switch.unwrap_or(core).origin();
        let user = users::without_authentication(plan, origin.clone());
        let users = users::define(plan, vec![user]);
        permissions::define(plan, files, &origin, &users, |_| Rights::all());
        return Ok(users);
    }
    if let Some(node) = switch {
        node.note(plan, Outcome::Same, &node.name, "Isthmus always checks logins and permissions.");
    }
    let users = read_users(core, files, plan)?;
    let users = users::define(plan, users);
    let acl = Acl::read(core, syntax, addresses, settings, plan);
    let origin = core.peek("security-settings").unwrap_or(core).origin();
    if !is_overridden {
        permissions::define(plan, files, &origin, &users, |roles| acl.rights(roles));
    }
    Ok(users)
}

/// Reports plugins and interceptors that may restrict clients. Artemis's own only log and notify.
fn has_custom_code(core: &Node, plan: &mut Plan) -> bool {
    const LISTS: [&str; 3] =
        ["broker-plugins", "remoting-incoming-interceptors", "remoting-outgoing-interceptors"];
    let is_custom = |node: &&Node| {
        let class = node.peek("class-name").map_or("", |class| &class.text);
        !class.starts_with("org.apache.activemq.artemis.core.server.plugin.impl.")
    };
    let lists = core.elements().filter(|node| LISTS.contains(&&*node.name));
    let Some(node) = lists.flat_map(Node::elements).find(is_custom) else { return false };
    let detail = "This Java class may restrict clients, so no permissions were granted. Grant them \
                  by hand, or plan a copy of the file without it.";
    plan.note(Outcome::Manual, node.origin(), "permissions", detail);
    true
}

/// Reports the entries of `broker.properties`, and returns whether one of them concerns security.
fn is_overridden(core: &Node, files: &Files<'_>, plan: &mut Plan) -> Result<bool, Error> {
    let Some(path) = files.find("broker.properties", &core.file) else { return Ok(false) };
    let file = files.read_properties(&path)?;
    let mut is_overridden = false;
    for property in load::properties(&file)? {
        let mut detail = "It was not imported. Move it to broker.xml, and plan again.".to_owned();
        if ["security", "acceptor", "jaas"].iter().any(|it| property.key.starts_with(it)) {
            detail += " Until then, no permissions are granted.";
            is_overridden = true;
        }
        plan.note(Outcome::Manual, file.line(property.line), property.key, detail);
    }
    Ok(is_overridden)
}

fn read_users(core: &Node, files: &Files<'_>, plan: &mut Plan) -> Result<Vec<User>, Error> {
    let realm = |name, accepts_passwords| Realm {
        node: core,
        name,
        accepts_passwords,
        accepts_certificates: true,
        default_files: ["artemis-users.properties", "artemis-roles.properties"],
    };
    let Some(path) = files.find("bootstrap.xml", &core.file) else {
        return realm("activemq", true).users(files, plan);
    };
    let bootstrap = xml::parse(files.read(&path)?)?;
    let Some(jaas) = bootstrap.peek("jaas-security") else {
        let detail = "It does not use JAAS, so no users were imported. Create them by hand.";
        bootstrap.note(plan, Outcome::Manual, "bootstrap.xml", detail);
        return Ok(Vec::new());
    };
    let mut users = realm(jaas.value("domain").unwrap_or("activemq"), true).users(files, plan)?;
    if let Some(name) = jaas.value("certificate-domain") {
        users.iter_mut().for_each(|user| user.refused_from = Some(ClientAuth::Required));
        users.extend(realm(name, false).users(files, plan)?);
    }
    Ok(users)
}
