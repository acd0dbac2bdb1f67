//! Jolokia's operations: `version`, `read`, `search` and `list`.

use serde_json::{Map, Value, json};

use super::Failure;
use super::beans::{Bean, Registry};
use crate::jolokia_syntax::{ObjectName, split_path};

/// Processing parameters: those of a request's `config`, or else those of the URL.
#[derive(Clone, Copy)]
pub(super) struct Options {
    ignore_errors: bool,
    canonical: bool,
    /// How deep a list is nested.
    depth_max: usize,
}

impl Options {
    pub(super) fn new(query: &Map<String, Value>, request: &Value) -> Options {
        let get = |name: &str| {
            let value = request["config"].get(name).or_else(|| query.get(name))?;
            Some(value.as_str().map_or_else(|| value.to_string(), str::to_ascii_lowercase))
        };
        let depth = get("maxDepth").and_then(|depth| depth.parse().ok());
        Options {
            ignore_errors: get("ignoreErrors").is_some_and(|value| value == "true"),
            canonical: get("canonicalNaming").is_none_or(|value| value != "false"),
            depth_max: depth.filter(|depth| *depth > 0).unwrap_or(usize::MAX),
        }
    }
}

pub(super) async fn execute(
    registry: &mut Registry,
    request: &Value,
    options: Options,
) -> Result<Value, Failure> {
    if request.get("target").is_some_and(|target| !target.is_null()) {
        return Err(Failure::invalid("proxy mode is not supported: leave out 'target'"));
    }
    let path = split_path(request["path"].as_str().unwrap_or_default());
    let name = || object_name(request["mbean"].as_str().unwrap_or_default());
    match &*request["type"].as_str().unwrap_or_default().to_ascii_lowercase() {
        "version" => {
            let version = registry.api.status.version();
            let info = json!({ "product": "isthmus", "vendor": "Isthmus", "version": version });
            Ok(json!({ "agent": version, "protocol": "7.2", "config": {}, "info": info }))
        }
        "read" => {
            let name = name()?;
            let beans = registry.find(&name).await?;
            descend(read(&name, beans, &request["attribute"], options)?, &path)
        }
        "search" => {
            let beans = registry.find(&name()?).await?;
            Ok(beans.iter().map(|bean| bean.name.text(options.canonical)).collect())
        }
        "list" => list(registry, &path, options).await,
        kind @ ("write" | "exec" | "notification") => Err(Failure::forbidden(format!(
            "'{kind}' is not allowed: this agent is read-only. Use the management API at /api, or \
             the isthmus command"
        ))),
        kind => Err(Failure::invalid(format!(
            "unknown request type '{kind}': use read, search, list or version"
        ))),
    }
}

fn object_name(text: &str) -> Result<ObjectName, Failure> {
    ObjectName::parse(text).map_err(|why| Failure::invalid(format!("invalid object name: {why}")))
}

fn no_bean(name: &ObjectName) -> Failure {
    Failure::Jmx(404, "javax.management.InstanceNotFoundException", name.text(false))
}

fn no_attribute(why: String) -> Failure {
    Failure::Jmx(404, "javax.management.AttributeNotFoundException", why)
}

fn read(
    name: &ObjectName,
    mut beans: Vec<Bean>,
    asked: &Value,
    options: Options,
) -> Result<Value, Failure> {
    let wanted: Vec<&str> = match asked {
        Value::Array(names) => names.iter().filter_map(Value::as_str).collect(),
        one => one.as_str().into_iter().collect(),
    };
    if name.is_pattern() && !beans.is_empty() {
        let mut found = Map::new();
        for Bean { name, mut attributes } in beans {
            attributes.retain(|key, _| wanted.is_empty() || wanted.contains(&key.as_str()));
            if !attributes.is_empty() {
                found.insert(name.text(options.canonical), attributes.into());
            }
        }
        if found.is_empty() {
            let why = format!("no MBean of {} has the attributes {wanted:?}", name.text(false));
            return Err(Failure::invalid(why));
        }
        return Ok(found.into());
    }
    let Bean { attributes, .. } = beans.pop().ok_or_else(|| no_bean(name))?;
    let get = |key: &str| match attributes.get(key) {
        Some(value) => Ok(value.clone()),
        None if options.ignore_errors && asked.is_array() => {
            Ok(format!("ERROR: No such attribute: {key}").into())
        }
        None => {
            let known: Vec<&str> = attributes.keys().map(String::as_str).collect();
            Err(no_attribute(format!("No such attribute: {key}. There are {}", known.join(", "))))
        }
    };
    match asked {
        Value::String(key) => get(key),
        _ if wanted.is_empty() => Ok(attributes.into()),
        _ => {
            let unique: std::collections::BTreeSet<&str> = wanted.into_iter().collect();
            unique.into_iter().map(|key| Ok((key, get(key)?))).collect()
        }
    }
}

/// The part of `value` at `path`. A `*` keeps its level, with all entries that have the rest.
fn descend(mut value: Value, path: &[String]) -> Result<Value, Failure> {
    let Some((first, rest)) = path.split_first() else { return Ok(value) };
    let inner = match &mut value {
        Value::Object(all) if first == "*" => {
            let each = std::mem::take(all).into_iter();
            return Ok(each
                .filter_map(|(key, one)| Some((key, descend(one, rest).ok()?)))
                .collect());
        }
        Value::Array(all) if first == "*" => {
            return Ok(all.drain(..).filter_map(|one| descend(one, rest).ok()).collect());
        }
        Value::Object(all) => all.get_mut(first),
        Value::Array(all) => first.parse().ok().and_then(|at: usize| all.get_mut(at)),
        _ => None,
    };
    descend(inner.ok_or_else(|| no_attribute(format!("the value has no '{first}'")))?.take(), rest)
}

/// The descriptions of MBeans by domain and properties, from `path` on.
async fn list(
    registry: &mut Registry,
    path: &[String],
    options: Options,
) -> Result<Value, Failure> {
    let part = |at: usize| path.get(at).map_or("*", String::as_str);
    let name = object_name(&format!("{}:{}", part(0), part(1)))?;
    let beans = registry.find(&name).await?;
    if beans.is_empty() && !path.is_empty() {
        return Err(no_bean(&name));
    }
    let mut all = json!({});
    for Bean { name, attributes } in beans {
        let attributes = attributes.iter().map(|(key, value)| {
            let class = match value {
                Value::Bool(_) => "boolean",
                Value::Number(_) => "long",
                Value::Array(_) => "java.util.List",
                _ => "java.lang.String",
            };
            (key, json!({ "type": class, "desc": key, "rw": false }))
        });
        let info = json!({ "desc": "Read-only statistics", "attr": attributes.collect::<Value>() });
        match path.len() {
            0 => all[&name.domain][name.property_list(options.canonical)] = info,
            1 => all[name.property_list(options.canonical)] = info,
            _ => all = info,
        }
    }
    let mut found = descend(all, path.get(2..).unwrap_or_default())?;
    truncate(&mut found, options.depth_max);
    Ok(found)
}

/// Replaces objects below `depth` by 1, as Jolokia does.
fn truncate(value: &mut Value, depth: usize) {
    match value {
        Value::Object(_) if depth == 0 => *value = 1.into(),
        Value::Object(all) => all.values_mut().for_each(|one| truncate(one, depth - 1)),
        _ => {}
    }
}
