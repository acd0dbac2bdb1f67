//! The plugins for authentication and authorization.

use std::collections::{BTreeSet, HashMap};

use isthmus_auth::FilePassword;

use crate::jms::jaas::{Realm, UserFiles};
use crate::jms::listeners::ClientAuth;
use crate::jms::permissions::{self, Grant, Rights};
use crate::jms::placeholders::is_unresolved;
use crate::jms::users::{self, Login, User};
use crate::jms::wildcard::Wildcard;
use crate::jms::xml::Node;
use crate::jms::{list, load};
use crate::{Error, Files, Outcome, Plan};

const USER_FILES: [&str; 2] = ["users.properties", "groups.properties"];

const AUTHENTICATION: &str = "simpleAuthenticationPlugin jaasAuthenticationPlugin \
    jaasCertificateAuthenticationPlugin jaasDualAuthenticationPlugin";

/// The other plugins that are known not to restrict clients.
const UNRESTRICTING: &str = "redeliveryPlugin statisticsBrokerPlugin loggingBrokerPlugin \
    timeStampingBrokerPlugin discardingDLQBrokerPlugin forcePersistencyModeBrokerPlugin \
    traceBrokerPathPlugin destinationDotFilePlugin connectionDotFilePlugin \
    destinationPathSeparatorPlugin multicastTraceBrokerPlugin udpTraceBrokerPlugin \
    runtimeConfigurationPlugin destinationsPlugin virtualSelectorCacheBrokerPlugin";

pub(super) struct Security {
    pub(super) users: Vec<User>,
    pub(super) has_authorization: bool,
}

fn is_in(names: &str, node: &Node) -> bool {
    names.split_whitespace().any(|name| name == node.name)
}

pub(super) fn plan(
    broker: &Node,
    is_amazon: bool,
    files: &Files<'_>,
    plan: &mut Plan,
) -> Result<Security, Error> {
    let plugins: Vec<_> = broker.all(&["plugins"]).into_iter().flat_map(Node::elements).collect();
    let authorization = broker.all(&["plugins", "authorizationPlugin"]);
    let unknown = unknown_restriction(broker, &plugins).or(authorization.get(1).copied());

    // The last plugin is the outermost, so it decides.
    let users = match plugins.iter().rfind(|plugin| is_in(AUTHENTICATION, plugin)) {
        Some(plugin) => users_of(plugin.read(), files, plan)?,
        None if is_amazon => amazon_users(broker, files, plan)?,
        None if unknown.is_some() || !authorization.is_empty() => Vec::new(),
        None => vec![users::without_authentication(plan, broker.origin())],
    };
    let users = users::define(plan, users);

    let origin = authorization.first().unwrap_or(&broker).origin();
    let mut acl = Acl::default();
    for plugin in &authorization {
        acl.read(plugin, plan);
    }
    if let Some(node) = unknown {
        let detail = format!(
            "<{}> may restrict clients in a way that the plan cannot read, so no permissions were \
             granted. Grant them by hand, or plan a copy of the file without it.",
            node.name
        );
        node.note(plan, Outcome::Manual, "permissions", detail);
    } else if authorization.is_empty() {
        permissions::define(plan, files, &origin, &users, |_| Rights::all());
    } else {
        permissions::define(plan, files, &origin, &users, |groups| acl.rights(groups));
    }
    Ok(Security { users, has_authorization: !authorization.is_empty() })
}

/// Something that may check logins or permissions, and that the plan does not understand.
fn unknown_restriction<'a>(broker: &'a Node, plugins: &[&'a Node]) -> Option<&'a Node> {
    let is_plugin = |node: &Node| is_in(AUTHENTICATION, node) || node.name == "authorizationPlugin";
    let unknown_plugin = plugins.iter().find(|it| !is_plugin(it) && !is_in(UNRESTRICTING, it));
    let is_suspect = |child: &&Node| {
        let is_like_plugins = strsim::osa_distance(&child.name, "plugins") <= 2;
        let is_plugins = child.name == "plugins" && !child.is_attribute;
        let has_plugin = || child.descendants().into_iter().any(is_plugin);
        !is_plugins && (is_like_plugins || child.name == "property" || has_plugin())
            || child.name == "include" && load::is_incomplete(child)
    };
    let policy =
        || broker.descendants().into_iter().find(|it| it.name == "messageAuthorizationPolicy");
    unknown_plugin.copied().or_else(|| broker.children.iter().find(is_suspect)).or_else(policy)
}

fn users_of(plugin: &Node, files: &Files<'_>, plan: &mut Plan) -> Result<Vec<User>, Error> {
    plugin.note(plan, Outcome::Same, &plugin.name, "Logins are checked against the plan's users.");
    if plugin.name == "simpleAuthenticationPlugin" {
        return Ok(simple_users(plugin));
    }
    let realm = |name, accepts_passwords: bool| Realm {
        node: plugin,
        name,
        accepts_passwords,
        accepts_certificates: !accepts_passwords,
        default_files: USER_FILES,
    };
    let name = plugin.value("configuration").unwrap_or("activemq-domain");
    let accepts_passwords = plugin.name != "jaasCertificateAuthenticationPlugin";
    let mut users = realm(name, accepts_passwords).users(files, plan)?;
    if plugin.name == "jaasDualAuthenticationPlugin" {
        let name = plugin.value("sslConfiguration").unwrap_or("activemq-ssl-domain");
        users.iter_mut().for_each(|user| user.refused_from = Some(ClientAuth::Off));
        users.extend(realm(name, false).users(files, plan)?);
    }
    Ok(users)
}

fn simple_users(plugin: &Node) -> Vec<User> {
    let mut users = Vec::new();
    for node in plugin.all(&["users", "authenticationUser"]) {
        let login = match node.value("password").unwrap_or_default() {
            _ if node.peek("password").is_none() => Login::Unknown("none is set".into()),
            text if is_unresolved(text) => Login::Unknown("its placeholder has no value".into()),
            text if text.trim().starts_with("ENC(") => Login::Unknown("it is encrypted".into()),
            text => Login::Password(FilePassword::Plain(text.to_owned())),
        };
        let [name, groups] = ["username", "groups"].map(|key| node.value(key).unwrap_or_default());
        users.push(User::new(name, login, groups, node.origin()));
    }
    let [name, group] =
        ["anonymousUser", "anonymousGroup"].map(|key| plugin.value(key).unwrap_or("anonymous"));
    if plugin.flag("anonymousAccessAllowed") == Some(true) {
        let mut user = User::new(name, Login::Anonymous, "", plugin.origin());
        user.groups.insert(group.to_owned());
        users.push(user);
    }
    users
}

/// Amazon MQ keeps users outside the configuration, so the operator may list them beside it.
fn amazon_users(broker: &Node, files: &Files<'_>, plan: &mut Plan) -> Result<Vec<User>, Error> {
    if files.find(USER_FILES[0], &broker.file).is_none() {
        let detail = "Amazon MQ does not export passwords. Write users.properties (NAME=PASSWORD) \
                      and groups.properties (GROUP=NAME,NAME) beside this file, and plan again.";
        broker.note(plan, Outcome::Manual, "users", detail);
        return Ok(Vec::new());
    }
    let (from, origin) = (&*broker.file, broker.origin());
    UserFiles { from, origin, files, are_subjects: false }.read(USER_FILES, plan)
}

#[derive(Clone, Copy)]
enum Right {
    CreateQueue,
    WriteQueue,
    ReadQueue,
    WriteTopic,
    ReadTopic,
}

/// The entries of an authorization map. All that match a destination add up.
#[derive(Default)]
struct Acl<'a> {
    by_group: HashMap<&'a str, Vec<(Right, Wildcard)>>,
    /// The groups that may create, write and read temporary destinations. Without it, everyone may.
    temporary: Option<[&'a str; 3]>,
}

/// Whether the names in an entry are those of groups.
fn has_default_class(node: &Node) -> bool {
    node.value("groupClass").is_none_or(|class| class == "org.apache.activemq.jaas.GroupPrincipal")
}

fn groups_of(entry: &Node) -> [&str; 3] {
    ["admin", "write", "read"].map(|key| entry.value(key).unwrap_or_default())
}

impl<'a> Acl<'a> {
    fn read(&mut self, plugin: &'a Node, plan: &mut Plan) {
        let maps = plugin.all(&["map", "authorizationMap"]);
        let has_temporary_entry = |map: &&Node| {
            let is_similar = |node: &Node| node.name.to_lowercase().starts_with("tempdest");
            map.children.iter().any(is_similar) || load::is_incomplete(map)
        };
        if maps.is_empty() || maps.iter().any(has_temporary_entry) {
            self.temporary = Some([""; 3]);
        }
        for map in maps {
            let has_groups = has_default_class(map);
            let is_usable = |entry| has_default_class(entry) && has_groups;
            let entries = [
                (map.all(&["authorizationEntries", "authorizationEntry"]), false),
                (map.all(&["authorizationEntry"]), false),
                (map.all(&["defaultEntry", "authorizationEntry"]), true),
            ];
            for (entries, is_default) in entries {
                for entry in entries {
                    self.read_entry(entry, is_default, is_usable(entry), plan);
                }
            }
            let name = "tempDestinationAuthorizationEntry";
            for entry in map.all(&[name, name]) {
                let groups = groups_of(entry);
                self.temporary = Some(if is_usable(entry) { groups } else { [""; 3] });
                let detail = "It limits sending to temporary destinations, and reading temporary \
                              topics. Every user can create and read its own temporary queues.";
                entry.note(plan, Outcome::Changed, name, detail);
            }
        }
    }

    fn read_entry(&mut self, entry: &'a Node, is_default: bool, is_usable: bool, plan: &mut Plan) {
        use Right::{CreateQueue, ReadQueue, ReadTopic, WriteQueue, WriteTopic};
        let groups = groups_of(entry);
        let kinds = [
            ("queue", [Some(CreateQueue), Some(WriteQueue), Some(ReadQueue)]),
            ("topic", [None, Some(WriteTopic), Some(ReadTopic)]),
        ];
        let named = kinds.map(|(kind, _)| if is_default { Some(">") } else { entry.value(kind) });
        if !is_default && named.iter().flatten().count() != 1 {
            let detail = "It needs either a queue or a topic, and was not imported.";
            entry.note(plan, Outcome::Manual, "authorizationEntry", detail);
            return;
        }
        for ((kind, rights), names) in kinds.into_iter().zip(named) {
            for name in list(names.unwrap_or_default()) {
                let (outcome, detail) = match Wildcard::classic(name) {
                    _ if !is_usable => {
                        (Outcome::Manual, "It has another groupClass, and was not imported.")
                    }
                    None => {
                        (Outcome::Manual, "Its name cannot be expressed, so it was not imported.")
                    }
                    Some(wildcard) => {
                        for (right, groups) in rights.into_iter().zip(groups) {
                            for group in list(groups) {
                                let granted = right.map(|right| (right, wildcard.clone()));
                                self.by_group.entry(group).or_default().extend(granted);
                            }
                        }
                        (Outcome::Same, "It is in the permissions of its groups' members.")
                    }
                };
                entry.note(plan, outcome, format!("authorizationEntry {kind} {name}"), detail);
            }
        }
    }

    fn rights(&self, groups: &BTreeSet<String>) -> Rights<'_> {
        let is_member = |names| list(names).any(|name| name == "*" || groups.contains(name));
        let [creates, writes, reads] = self.temporary.map_or([true; 3], |it| it.map(is_member));
        let mut rights = Rights {
            writes_temporary: writes,
            reads_temporary: creates && reads,
            subscribes_durably: true,
            ..Rights::default()
        };
        let own = groups.iter().map(String::as_str).chain(["*"]);
        for (right, names) in own.filter_map(|group| self.by_group.get(group)).flatten() {
            let grants = match right {
                Right::CreateQueue => &mut rights.create_queues,
                Right::WriteQueue => &mut rights.write_queues,
                Right::ReadQueue => &mut rights.read_queues,
                Right::WriteTopic => &mut rights.write_topics,
                Right::ReadTopic => &mut rights.read_topics,
            };
            grants.push(Grant::new(names));
        }
        rights
    }
}
