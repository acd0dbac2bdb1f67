//! Reads `advanced.config` and `rabbitmq.config` into the keys of `rabbitmq.conf`.

use super::erlang::{self, Kind, Term};
use super::keys::KEYS;
use super::shovels;
use super::source::Source;
use crate::conf::Entry;
use crate::conf::placeholders::Syntax;
use crate::{Error, Files, Plan, SourceFile};

/// Applications, and the prefix of their keys.
const PREFIXES: [(&str, &str); 14] = [
    ("rabbit", ""),
    ("rabbitmq_amqp1_0", "amqp1_0."),
    ("rabbitmq_auth_backend_cache", "auth_cache."),
    ("rabbitmq_auth_backend_http", "auth_http."),
    ("rabbitmq_auth_backend_ldap", "auth_ldap."),
    ("rabbitmq_auth_backend_oauth2", "auth_oauth2."),
    ("rabbitmq_management", "management."),
    ("rabbitmq_mqtt", "mqtt."),
    ("rabbitmq_prometheus", "prometheus."),
    ("rabbitmq_stomp", "stomp."),
    ("rabbitmq_stream", "stream."),
    ("rabbitmq_trust_store", "trust_store."),
    ("rabbitmq_web_mqtt", "web_mqtt."),
    ("rabbitmq_web_stomp", "web_stomp."),
];

/// Names that differ in `rabbitmq.conf`. An empty one is left out of the key.
const RENAMED: [(&str, &str); 19] = [
    ("tcp_listeners", "listeners.tcp"),
    ("ssl_listeners", "listeners.ssl"),
    ("tcp_config", "tcp"),
    ("ssl_config", "ssl"),
    ("num_tcp_acceptors", "num_acceptors.tcp"),
    ("num_ssl_acceptors", "num_acceptors.ssl"),
    ("cluster_nodes", "cluster_formation.classic_config.nodes.all"),
    ("local_path", "local.path"),
    ("extra_scopes_source", "additional_scopes_key"),
    ("peer_verification", "https.peer_verification"),
    ("vhost_access_query", "queries.vhost_access"),
    ("resource_access_query", "queries.resource_access"),
    ("topic_access_query", "queries.topic_access"),
    ("tag_queries", "queries.tags"),
    ("pool_size", "connection_pool_size"),
    ("cors_allow_origins", "cors.allow_origins"),
    ("key_config", ""),
    ("categories", ""),
    ("log_levels", "log.levels"),
];

struct Reader<'a> {
    /// With its placeholders filled in.
    file: &'a SourceFile,
    entries: Vec<Entry>,
}

/// Fills in the placeholders of a file of Erlang terms.
pub(super) fn filled(file: &SourceFile, files: &Files<'_>) -> SourceFile {
    let quote = |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    SourceFile::new(file.path.clone(), &Syntax::Bracketed.fill(&file.text, files, quote))
}

/// The list that such a file consists of.
pub(super) fn members(file: &SourceFile) -> Result<Vec<Term<'_>>, Error> {
    let term =
        erlang::parse(&file.text).map_err(|error| Error::new(file.at(error.offset), error.what))?;
    let origin = file.at(term.offset(&file.text));
    match term.kind {
        Kind::List(members) => Ok(members),
        _ => Err(Error::new(origin, "expected a list")),
    }
}

pub(super) fn read(
    file: &SourceFile,
    files: &Files<'_>,
    source: &mut Source,
    plan: &mut Plan,
) -> Result<(), Error> {
    let file = &filled(file, files);
    let broken = |term: &Term<'_>, what| Error::new(file.at(term.offset(&file.text)), what);
    let (mut reader, mut replaced) = (Reader { file, entries: Vec::new() }, Vec::new());
    for application in &members(file)? {
        let pair = application.pair().and_then(|(name, settings)| Some((name, settings.list()?)));
        let (name, settings) =
            pair.ok_or_else(|| broken(application, "expected {APPLICATION, [SETTINGS]}"))?;
        let prefix = PREFIXES.iter().find(|(known, _)| *known == name);
        let prefix = prefix.map_or_else(|| format!("{name}."), |(_, prefix)| (*prefix).to_owned());
        for setting in settings {
            let (key, value) =
                setting.pair().ok_or_else(|| broken(setting, "expected {KEY, VALUE}"))?;
            if (name, key) == ("rabbitmq_shovel", "shovels") {
                shovels::read(value, file, &mut source.objects, plan);
                continue;
            }
            let key = join(&prefix, key);
            reader.flatten(&key, value);
            // A setting replaces all of its parts in `rabbitmq.conf`.
            if key != prefix.trim_end_matches('.') {
                replaced.push(key);
            }
        }
    }
    source.replace(&replaced, file);
    source.entries.append(&mut reader.entries);
    Ok(())
}

fn join(parent: &str, name: &str) -> String {
    let name = RENAMED.iter().find(|(old, _)| *old == name).map_or(name, |(_, new)| new);
    let parts = [parent.trim_end_matches('.'), name];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(".")
}

/// An IP address, which may be a tuple of numbers.
fn host(term: &Term<'_>) -> Option<String> {
    let numbers = || term.tuple().iter().map(|part| part.text()?.parse::<u16>().ok());
    let join = |parts: Option<Vec<String>>, separator| Some(parts?.join(separator));
    match term.tuple().len() {
        4 => join(numbers().map(|number| Some(number?.to_string())).collect(), "."),
        8 => join(numbers().map(|number| Some(format!("{:x}", number?))).collect(), ":"),
        _ => term.text().map(str::to_owned),
    }
}

impl Reader<'_> {
    fn push(&mut self, key: &str, value: &str, term: &Term<'_>) -> &mut Entry {
        let origin = self.file.at(term.offset(&self.file.text));
        let mut entry = Entry::new(key, value, origin, Syntax::Bracketed);
        KEYS.check(&mut entry);
        self.entries.push_mut(entry)
    }

    fn flatten(&mut self, key: &str, term: &Term<'_>) {
        let below = |name: &str| format!("{key}.{name}");
        match (key, &term.kind, term.pair()) {
            (_, _, Some(("encrypted", _))) => {
                let problem = "is encrypted; decrypt it with `rabbitmqctl decode` and plan again";
                self.push(key, term.source, term).problem = Some(problem.to_owned());
            }
            ("vm_memory_high_watermark", _, Some((_, size))) => {
                self.flatten(&below("absolute"), size)
            }
            ("vm_memory_high_watermark", ..) => self.flatten(&below("relative"), term),
            ("disk_free_limit", _, Some((_, ratio))) => self.flatten(&below("relative"), ratio),
            ("disk_free_limit", ..) => self.flatten(&below("absolute"), term),
            ("auth_ldap.other_bind" | "auth_ldap.dn_lookup_bind", _, Some((dn, password))) => {
                self.push(&below("user_dn"), dn, term);
                self.flatten(&below("password"), password);
            }
            ("prometheus.tcp", Kind::List(options), _) if options.is_empty() => {
                self.push(&below("listener"), "none", term);
            }
            ("stomp.default_user.login", ..) => self.value("stomp.default_user", term),
            ("stomp.default_user.passcode", ..) => self.flatten("stomp.default_pass", term),
            ("auth_oauth2.cacertfile", ..) => self.value("auth_oauth2.https.cacertfile", term),
            _ if key.starts_with("auth_ldap.queries.") => self.value(key, term),
            (_, Kind::List(members) | Kind::Map(members), _) => self.list(key, members, term),
            _ => self.value(key, term),
        }
    }

    fn value(&mut self, key: &str, term: &Term<'_>) {
        let text = if key.ends_with(".ip") { host(term) } else { term.text().map(str::to_owned) };
        self.push(key, text.as_deref().unwrap_or(term.source), term);
    }

    fn list(&mut self, key: &str, members: &[Term<'_>], whole: &Term<'_>) {
        let is_set = ["loopback_users", "default_user_tags"].contains(&key);
        if is_set || members.is_empty() {
            // An empty list is `none` in `rabbitmq.conf`, where that exists.
            let entry = self.push(key, "none", whole);
            if members.is_empty() && entry.problem.take().is_some() {
                entry.key = "empty".to_owned();
            }
        }
        for (member, number) in members.iter().zip(1_usize..) {
            let numbered = format!("{key}.{number}");
            match (key, member.text(), member.tuple()) {
                (_, Some(name), _) if is_set => {
                    self.push(&format!("{key}.{name}"), "true", member);
                }
                ("default_permissions", ..) if number <= 3 => {
                    self.value(
                        &format!("{key}.{}", ["configure", "read", "write"][number - 1]),
                        member,
                    );
                }
                ("auth_backends", _, [authn, authz]) => {
                    self.value(&format!("{numbered}.authn"), authn);
                    self.value(&format!("{numbered}.authz"), authz);
                }
                (_, _, [ip, port, ..]) if key.contains("listeners.") => {
                    let (ip, port) =
                        (host(ip).unwrap_or_default(), port.text().unwrap_or_default());
                    self.push(&numbered, &format!("{ip}:{port}"), member);
                }
                _ => match member.pair() {
                    Some((name, value)) => self.flatten(&join(key, name), value),
                    None => self.value(&numbered, member),
                },
            }
        }
    }
}
