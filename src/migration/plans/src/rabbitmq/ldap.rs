//! The LDAP backend and its queries.

use toml::{Table, Value};

use super::backends::{check_resolved, copy, timeout};
use super::erlang::{self, Term};
use super::source::Source;
use crate::conf::{self, Entry};
use crate::{Outcome, Plan};

pub(super) fn plan(source: &Source, plan: &mut Plan) -> Result<(), &'static str> {
    check_resolved(source, "auth_ldap")?;
    let get = |key: &str| source.get(&format!("auth_ldap.{key}"));
    let text = |key: &str| get(key).and_then(Entry::text).filter(|text| *text != "none");
    let names = "user_dn_pattern dn_lookup_attribute dn_lookup_base group_lookup_base ssl_options.cacertfile=ca_file";
    copy(source, "auth_ldap", "auth.ldap", names, plan);
    timeout(source, "auth_ldap.timeout", "auth.ldap.timeout", plan);
    let has_base = text("group_lookup_base").or(text("dn_lookup_base")).is_some();
    queries(source, has_base, plan);
    binds(source, plan)?;
    let is_on = |key| get(key).is_some_and(|entry| entry.flag() != Some(false));
    let scheme = if is_on("use_ssl") { "ldaps" } else { "ldap" };
    if let Some(entry) = get("use_starttls") {
        entry.set(plan, "auth.ldap.starttls", is_on("use_starttls") && !is_on("use_ssl"));
    }
    let hosts = source.below("auth_ldap.servers");
    let server = |entry: &Entry| {
        Some(format!("{scheme}://{}", conf::address(entry.text()?, text("port").unwrap_or("389"))?))
    };
    let servers: Option<Vec<String>> = hosts.iter().map(|(_, entry)| server(entry)).collect();
    let servers = servers.filter(|all| !all.is_empty()).ok_or("it has no valid server")?;
    for entry in hosts.iter().map(|(_, entry)| *entry).chain(get("port")).chain(get("use_ssl")) {
        entry.set(plan, "auth.ldap.servers", servers.clone());
    }
    let has_user =
        |pattern: &str| pattern.contains("${username}") || pattern.contains("${ad_user}");
    if !text("user_dn_pattern").is_none_or(has_user) || text("user_bind_pattern").is_some() {
        return Err("set auth.ldap.user_dn_pattern, with ${username}");
    }
    if text("dn_lookup_attribute").is_some() && text("dn_lookup_base").is_none() {
        return Err("dn_lookup_attribute needs dn_lookup_base");
    }
    Ok(())
}

fn binds(source: &Source, plan: &mut Plan) -> Result<(), &'static str> {
    let mut account = None;
    for bind in ["dn_lookup_bind", "other_bind"] {
        let (key, setting) = (format!("auth_ldap.{bind}"), format!("auth.ldap.{bind}"));
        let text = |name| source.text(&format!("{key}.{name}")).filter(|text| !text.is_empty());
        if let Some(own) = text("user_dn").zip(text("password")) {
            if *account.get_or_insert(own) != own {
                return Err("it binds as two accounts, and Isthmus has one");
            }
            plan.set(&setting, "account");
            copy(source, &key, "auth.ldap", "user_dn=account_dn password=account_password", plan);
        } else if let Some(entry) = source.get(&key) {
            entry.set(
                plan,
                &setting,
                if entry.text() == Some("anon") { "anonymous" } else { "as_user" },
            );
        }
    }
    Ok(())
}

fn queries(source: &Source, has_base: bool, plan: &mut Plan) {
    // RabbitMQ's defaults, which the source's own queries replace.
    for name in ["vhost", "resource", "topic"] {
        plan.set(&format!("auth.ldap.{name}_access_query"), table([("constant", true.into())]));
    }
    for (name, entry) in source.below("auth_ldap.queries") {
        let term = entry.text().and_then(|text| erlang::parse(text).ok());
        let (setting, translated, refusal) = match name {
            "tags" => {
                let tag = |term: &Term<'_>| {
                    term.pair().and_then(|(tag, q)| Some((tag.to_owned(), query(q, has_base)?)))
                };
                let tags: Option<Table> =
                    term.and_then(|term| term.list()?.iter().map(tag).collect());
                ("auth.ldap.tag_queries".to_owned(), tags.map(Value::Table), Table::new().into())
            }
            "vhost_access" | "resource_access" | "topic_access" => {
                let translated = term.and_then(|term| query(&term, has_base));
                (format!("auth.ldap.{name}_query"), translated, table([("constant", false.into())]))
            }
            _ => continue,
        };
        if translated.is_none() {
            entry.say(
                Outcome::Manual,
                format!("cannot be translated, and grants nothing; write {setting}"),
            );
        }
        entry.set(plan, &setting, translated.unwrap_or(refusal));
    }
}

fn table<const N: usize>(fields: [(&str, Value); N]) -> Value {
    Value::Table(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// `has_base` says whether nested groups can be searched.
fn query(term: &Term<'_>, has_base: bool) -> Option<Value> {
    if let Some(constant) = term.text() {
        return Some(table([("constant", constant.parse::<bool>().ok()?.into())]));
    }
    let (name, arguments) = term.tuple().split_first()?;
    let text = |term: &Term<'_>| term.text().map(Value::from);
    let each = |list: &Term<'_>, translate: &dyn Fn(&Term<'_>) -> Option<Value>| {
        list.list()?.iter().map(translate).collect::<Option<Vec<_>>>().map(Value::Array)
    };
    let case = |case: &Term<'_>| {
        let [variable, value, inner] = case.tuple() else { return None };
        Some(table([
            ("variable", text(variable)?),
            ("value", text(value)?),
            ("query", query(inner, has_base)?),
        ]))
    };
    let value = match (name.text()?, arguments) {
        ("constant", [constant]) => constant.text()?.parse::<bool>().ok()?.into(),
        ("in_group_nested", _) if !has_base => return None,
        ("exists" | "in_group" | "in_group_nested", [dn]) => text(dn)?,
        ("in_group" | "in_group_nested", [dn, attribute, scope @ ..])
            if scope.iter().all(|s| s.text() == Some("subtree")) =>
        {
            table([("dn", text(dn)?), ("attribute", text(attribute)?)])
        }
        ("equals" | "match", [a, b]) => vec![operand(a)?, operand(b)?].into(),
        ("not", [inner]) => query(inner, has_base)?,
        ("and" | "or", [list]) => each(list, &|inner| query(inner, has_base))?,
        ("for", [cases]) => each(cases, &case)?,
        _ => return None,
    };
    Some(table([(name.text()?, value)]))
}

fn operand(term: &Term<'_>) -> Option<Value> {
    match term.tuple() {
        [kind, text] if kind.text() == Some("string") => Some(text.text()?.into()),
        [kind, dn, name] if kind.text() == Some("attribute") => {
            Some(table([("dn", dn.text()?.into()), ("attribute", name.text()?.into())]))
        }
        _ => Some(term.text()?.into()),
    }
}
