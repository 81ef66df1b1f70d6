//! Reads the routes of a stack's service from its Traefik labels. See "Docker provider" in Traefik's routing reference.
//!
//! One Traefik serves all teams, and rejects its whole configuration for one unknown field. So:
//!
//! 1. A label is in [`FIELDS`] and has a value of its type, or the spec is refused.
//! 2. Every name gets the stack as a prefix, so a label can refer only to its own stack, or to the admin's `@file` middlewares.
//! 3. A rule matches only the hosts that it names, and a host belongs to one team.

mod rule;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use libprocess::quoted;
use mesos_discovery::Routes;
use serde_json::{Value, json};

use self::rule::{Rule, RuleError};
use super::{PathId, ServiceSpec};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Type {
    Text,
    /// Comma-separated.
    List,
    Flag,
    Count,
    /// Such as `10s`.
    Duration,
    /// `true` enables a section with its defaults.
    Section,
}

/// The fields that a label can set: their section, their path's prefix, their names and their type. `*` is a header's name.
/// None of them reads a file, or has Traefik connect to an address of the label's choice.
const FIELDS: &[(&str, &str, &str, Type)] = &[
    ("routers", "", "rule service tls.certresolver", Type::Text),
    ("routers", "", "entrypoints middlewares", Type::List),
    ("routers", "", "priority", Type::Count),
    ("routers", "", "tls", Type::Section),
    ("services", "loadbalancer.", "server.scheme sticky.cookie.name sticky.cookie.samesite", Type::Text),
    ("services", "loadbalancer.", "server.port", Type::Count),
    ("services", "loadbalancer.", "passhostheader sticky.cookie.secure sticky.cookie.httponly", Type::Flag),
    ("services", "loadbalancer.", "sticky.cookie", Type::Section),
    (
        "middlewares",
        "",
        "addprefix.prefix replacepath.path basicauth.realm basicauth.headerfield",
        Type::Text,
    ),
    (
        "middlewares",
        "",
        "stripprefix.prefixes basicauth.users chain.middlewares ipallowlist.sourcerange",
        Type::List,
    ),
    (
        "middlewares",
        "",
        "basicauth.removeheader redirectscheme.permanent redirectregex.permanent",
        Type::Flag,
    ),
    ("middlewares", "", "compress", Type::Section),
    ("middlewares", "", "retry.attempts ratelimit.average ratelimit.burst inflightreq.amount", Type::Count),
    ("middlewares", "", "retry.initialinterval ratelimit.period", Type::Duration),
    ("middlewares", "redirectscheme.", "scheme port", Type::Text),
    ("middlewares", "redirectregex.", "regex replacement", Type::Text),
    ("middlewares", "replacepathregex.", "regex replacement", Type::Text),
    ("middlewares", "buffering.", "maxrequestbodybytes", Type::Count),
    (
        "middlewares",
        "headers.",
        "customrequestheaders.* customresponseheaders.* customframeoptionsvalue",
        Type::Text,
    ),
    ("middlewares", "headers.", "contentsecuritypolicy permissionspolicy referrerpolicy", Type::Text),
    ("middlewares", "headers.", "browserxssfilter contenttypenosniff framedeny addvaryheader", Type::Flag),
    (
        "middlewares",
        "headers.",
        "forcestsheader stsincludesubdomains stspreload accesscontrolallowcredentials",
        Type::Flag,
    ),
    ("middlewares", "headers.", "stsseconds accesscontrolmaxage", Type::Count),
    (
        "middlewares",
        "headers.",
        "accesscontrolallowheaders accesscontrolallowmethods accesscontrolalloworiginlist",
        Type::List,
    ),
];

/// The labels that tell Traefik where to find a container, which the cluster knows.
const NEEDLESS: [&str; 4] = ["enable", "docker.network", "swarm.network", "constraint-label"];

/// Why the Traefik labels of a service are refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LabelError {
    #[error("`{}` is not among the Traefik labels that teams can share; see docs/https.md", quoted(.0))]
    Unsupported(String),
    #[error("`{}` must be {expected}", quoted(label))]
    Value { label: String, expected: &'static str },
    #[error("the rule of the router `{0}` {1}")]
    Rule(String, RuleError),
    #[error("`{}` is not a name in this stack; only a middleware can be `NAME@file`", quoted(.0))]
    Reference(String),
    #[error("the router `{0}` needs `traefik.http.routers.{0}.service`, because there are several services")]
    AmbiguousService(String),
    #[error("the port is unknown; add `traefik.http.services.{0}.loadbalancer.server.port`")]
    NoPort(String),
    #[error("`traefik.enable` needs a router, such as traefik.http.routers.web.rule=Host(`example.com`)")]
    NoRouter,
}

/// What the labels of a service ask of an ingress.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct IngressRoutes {
    pub(crate) routes: Routes,
    /// The host names in its rules.
    pub(crate) hosts: BTreeSet<String>,
    /// The scheme and the port of each of `routes.services`.
    pub(crate) upstreams: BTreeMap<String, (String, u16)>,
}

type Sections = BTreeMap<&'static str, BTreeMap<String, Value>>;

impl ServiceSpec {
    /// Returns whether its labels ask for routes. Outside a stack, they are for a Traefik with Marathon's provider.
    pub(crate) fn has_ingress_routes(&self) -> bool {
        let labels = &self.template.labels;
        let has_router = || labels.keys().any(|it| it.starts_with("traefik.http.routers."));
        let is_enabled =
            labels.get("traefik.enable").map_or_else(has_router, |it| !it.eq_ignore_ascii_case("false"));
        self.template.network.stack && is_enabled
    }

    /// Returns the routes of the service `id`, if it has any.
    pub(crate) fn ingress_routes(&self, id: &PathId) -> Result<Option<IngressRoutes>, LabelError> {
        if !self.has_ingress_routes() {
            return Ok(None);
        }
        let mut sections = Sections::new();
        for (label, value) in &self.template.labels {
            let lowercase = label.to_ascii_lowercase();
            if let Some(key) = lowercase.strip_prefix("traefik.").filter(|it| !NEEDLESS.contains(it)) {
                set(&mut sections, label, key, value)?;
            }
        }
        let [routers, middlewares, mut services] =
            ["routers", "middlewares", "services"].map(|it| sections.remove(it).unwrap_or_default());
        if routers.is_empty() && middlewares.is_empty() {
            return Err(LabelError::NoRouter);
        }
        if services.is_empty() && routers.values().any(|it| it.get("service").is_none()) {
            services.insert(id.parts().next_back().unwrap_or_default().to_owned(), json!({}));
        }
        let names = Names { stack: id.parent(), is_ingress: self.template.network.ingress };
        let mut found = IngressRoutes::default();
        for (name, mut router) in routers {
            let rule = Rule::parse(router["rule"].as_str().unwrap_or_default());
            let Rule { text, hosts } = rule.map_err(|error| LabelError::Rule(name.clone(), error))?;
            let only = services.keys().next().filter(|_| services.len() == 1).map(String::as_str);
            let service = router["service"]
                .as_str()
                .or(only)
                .ok_or_else(|| LabelError::AmbiguousService(name.clone()))?;
            (router["service"], router["rule"]) = (names.service(service)?.into(), text.into());
            names.qualify_middlewares(&mut router)?;
            found.hosts.extend(hosts);
            found.routes.routers.insert(names.own(&name)?, router);
        }
        for (name, mut middleware) in middlewares {
            middleware.get_mut("chain").into_iter().try_for_each(|it| names.qualify_middlewares(it))?;
            found.routes.middlewares.insert(names.own(&name)?, middleware);
        }
        for (name, service) in services {
            let mut balancer = service["loadbalancer"].as_object().cloned().unwrap_or_default();
            let upstream = self.upstream(&name, &balancer.remove("server").unwrap_or_default())?;
            found.upstreams.insert(names.own(&name)?, upstream);
            found.routes.services.insert(names.own(&name)?, balancer.into());
        }
        Ok(Some(found))
    }

    /// Returns the scheme and the port of a load balancer's `server`.
    fn upstream(&self, name: &str, server: &Value) -> Result<(String, u16), LabelError> {
        let first = self.template.network.ports.first().map(|it| it.target.into());
        let port =
            server["port"].as_u64().or(first).and_then(|it| u16::try_from(it).ok()).filter(|it| *it > 0);
        let scheme = server["scheme"].as_str().unwrap_or("http");
        if !["http", "https", "h2c"].contains(&scheme) {
            let label = format!("traefik.http.services.{name}.loadbalancer.server.scheme");
            return Err(LabelError::Value { label, expected: "http, https or h2c" });
        }
        Ok((scheme.to_owned(), port.ok_or_else(|| LabelError::NoPort(name.to_owned()))?))
    }
}

/// Rule 1. `key` is `label` in lowercase, without `traefik.`.
fn set(sections: &mut Sections, label: &str, key: &str, value: &str) -> Result<(), LabelError> {
    let unsupported = || LabelError::Unsupported(label.to_owned());
    let ["http", section, name, path] = key.splitn(4, '.').collect::<Vec<_>>()[..] else {
        return Err(unsupported());
    };
    let matches = |field: &str, rest: &str| match field.strip_suffix('*') {
        Some(prefix) => rest.strip_prefix(prefix).is_some_and(is_word),
        None => field == rest,
    };
    let &(section, .., kind) = FIELDS
        .iter()
        .find(|(of, prefix, fields, _)| {
            *of == section
                && path.strip_prefix(prefix).is_some_and(|rest| fields.split(' ').any(|it| matches(it, rest)))
        })
        .ok_or_else(unsupported)?;
    let value =
        parse(kind, value).map_err(|expected| LabelError::Value { label: label.to_owned(), expected })?;
    if value.is_null() {
        return Ok(());
    }
    let entry = sections.entry(section).or_default().entry(name.to_owned()).or_default();
    let field = path.split('.').fold(entry, |parent, part| &mut parent[part]);
    // A section keeps the fields that other labels have set.
    if !field.is_object() {
        *field = value;
    }
    Ok(())
}

/// Returns null for a disabled section. The error says what was expected.
fn parse(kind: Type, text: &str) -> Result<Value, &'static str> {
    // Traefik reads JSON as YAML, which forbids some other characters.
    if !text.bytes().all(|it| (b' '..=b'~').contains(&it)) {
        return Err("printable ASCII");
    }
    let flag = || text.to_ascii_lowercase().parse::<bool>().map_err(|_| "true or false");
    match kind {
        Type::Text => Ok(text.into()),
        Type::List if text.split(',').any(|it| it.trim().is_empty()) => Err("a list without empty items"),
        Type::List => Ok(text.split(',').map(str::trim).collect()),
        Type::Flag => flag().map(Value::from),
        Type::Count => text.parse::<u32>().map(Value::from).map_err(|_| "a number"),
        Type::Duration => {
            let number = ["ms", "s", "m", "h", ""]
                .iter()
                .find_map(|unit| text.strip_suffix(unit)?.parse::<u16>().ok());
            number.map(|_| text.into()).ok_or("a duration such as 10s")
        }
        Type::Section => Ok(if flag()? { json!({}) } else { Value::Null }),
    }
}

fn is_word(text: &str) -> bool {
    (1..=63).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
}

/// Rule 2.
struct Names {
    stack: PathId,
    /// The ingress may route to Traefik's dashboard.
    is_ingress: bool,
}

impl Names {
    /// No ID has `_` or `~`, so two stacks never share a name.
    fn own(&self, reference: &str) -> Result<String, LabelError> {
        let name = reference.trim_end_matches("@docker").trim_end_matches("@swarm").to_ascii_lowercase();
        if !is_word(&name) {
            return Err(LabelError::Reference(reference.to_owned()));
        }
        Ok(format!("{}~{name}", self.stack.joined("_")))
    }

    fn service(&self, reference: &str) -> Result<String, LabelError> {
        if reference == "noop@internal" || self.is_ingress && reference == "api@internal" {
            return Ok(reference.to_owned());
        }
        self.own(reference)
    }

    fn qualify_middlewares(&self, owner: &mut Value) -> Result<(), LabelError> {
        for reference in owner.get_mut("middlewares").and_then(Value::as_array_mut).into_iter().flatten() {
            let text = reference.as_str().unwrap_or_default();
            if !text.strip_suffix("@file").is_some_and(is_word) {
                *reference = self.own(text)?.into();
            }
        }
        Ok(())
    }
}
