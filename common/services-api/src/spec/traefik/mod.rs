//! Reads the routes of a stack's service from its Traefik labels. See "Docker provider" in Traefik's routing reference.
//!
//! One Traefik serves all teams, and rejects its whole configuration for one unknown field. So:
//!
//! 1. A label is in `FIELDS` and has a value of its type, or the spec is refused.
//! 2. Every name gets the stack as a prefix, so a label can refer only to its own stack, or to the admin's `@file` middlewares.
//! 3. A rule matches only the hosts that it names, and a host belongs to one team.
//! 4. A middleware is complete, adds a bounded amount to a request, and is no nested chain, so that Traefik builds each router, and in bounded memory.
//! 5. In a stack, a name has one definition, and every reference has one.

mod regex;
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
    /// A list of IP addresses and CIDR ranges.
    Ranges,
    /// A list of lines of htpasswd(1).
    Users,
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
    ("middlewares", "", "stripprefix.prefixes chain.middlewares", Type::List),
    ("middlewares", "", "ipallowlist.sourcerange", Type::Ranges),
    (
        "middlewares",
        "",
        "basicauth.removeheader redirectscheme.permanent redirectregex.permanent",
        Type::Flag,
    ),
    ("middlewares", "", "basicauth.users", Type::Users),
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

/// The field without which a type of middleware means nothing. Traefik panics for some of those.
const REQUIRED: [(&str, &str); 13] = [
    ("addprefix", "prefix"),
    ("basicauth", "users"),
    ("buffering", "maxrequestbodybytes"),
    ("chain", "middlewares"),
    ("inflightreq", "amount"),
    ("ipallowlist", "sourcerange"),
    ("ratelimit", "average"),
    ("redirectregex", "regex"),
    ("redirectscheme", "scheme"),
    ("replacepath", "path"),
    ("replacepathregex", "regex"),
    ("retry", "attempts"),
    ("stripprefix", "prefixes"),
];
/// The length of a router's or a chain's list of middlewares.
const MIDDLEWARES_MAX: usize = 16;
/// The length of a [`Type::Text`], in bytes.
const TEXT_MAX: usize = 4096;

/// The labels that tell Traefik where to find a container, which the cluster knows.
const NEEDLESS: [&str; 4] = ["enable", "docker.network", "swarm.network", "constraint-label"];

/// Why the Traefik labels of a service are refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum LabelError {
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
    #[error("the middleware `{0}` must have exactly one type")]
    SeveralTypes(String),
    #[error("`traefik.http.middlewares.{0}` is missing, empty or zero")]
    Missing(String),
    #[error(
        "a chain can have only `NAME@file`, and this service's middlewares that are no chains, unlike `{0}`"
    )]
    ChainMember(String),
    #[error("a router or a chain can have at most {MIDDLEWARES_MAX} middlewares")]
    TooManyMiddlewares,
    #[error(
        "the regex of the middleware `{0}` must be valid and start with `^`, and its replacement can have each group once, as `${{N}}`, and no group within another"
    )]
    Regex(String),
    #[error("two services of the stack define `traefik.http.{0}.{1}`; give them different names")]
    Duplicate(&'static str, String),
    #[error("a router needs `traefik.http.{0}.{1}`, which no service of the stack would define")]
    Undefined(&'static str, String),
    #[error("the port is unknown; add `traefik.http.services.{0}.loadbalancer.server.port`")]
    NoPort(String),
    #[error("`traefik.enable` needs a router, such as traefik.http.routers.web.rule=Host(`example.com`)")]
    NoRouter,
}

/// What the labels of a service ask of an ingress.
#[derive(Debug, Default, PartialEq)]
pub struct IngressRoutes {
    /// Its routers, services and middlewares.
    pub routes: Routes,
    /// The host names in its rules.
    pub hosts: BTreeSet<String>,
    /// The scheme and the port of each of `routes.services`.
    pub upstreams: BTreeMap<String, (String, u16)>,
}

type Sections = BTreeMap<&'static str, BTreeMap<String, Value>>;

impl ServiceSpec {
    /// Returns whether its labels ask for routes. Outside a stack, they are for a Traefik with Marathon's provider.
    pub fn has_ingress_routes(&self) -> bool {
        let labels = &self.template.labels;
        let has_router = || labels.keys().any(|it| it.starts_with("traefik.http.routers."));
        let is_enabled =
            labels.get("traefik.enable").map_or_else(has_router, |it| !it.eq_ignore_ascii_case("false"));
        self.template.network.stack && is_enabled
    }

    /// Returns the routes of the service `id`, if it has any.
    pub fn ingress_routes(&self, id: &PathId) -> Result<Option<IngressRoutes>, LabelError> {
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
            check_complete(&name, &middleware)?;
            middleware.get_mut("chain").into_iter().try_for_each(|it| names.qualify_middlewares(it))?;
            found.routes.middlewares.insert(names.own(&name)?, middleware);
        }
        check_chains(&found.routes.middlewares)?;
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

/// The inverse of [`Names::own`].
fn local(name: &str) -> String {
    name.rsplit('~').next().unwrap_or(name).to_owned()
}

/// Rule 5, for all services of some stacks.
pub fn check_together(all: impl Iterator<Item = IngressRoutes>) -> Result<(), LabelError> {
    let mut defined = BTreeMap::new();
    for Routes { routers, middlewares, services } in all.map(|it| it.routes) {
        for (section, entries) in [("routers", routers), ("middlewares", middlewares), ("services", services)]
        {
            for (name, entry) in entries {
                // Equal load balancers still have different servers.
                if defined
                    .insert((section, name.clone()), entry.clone())
                    .is_some_and(|it| it != entry || section == "services")
                {
                    return Err(LabelError::Duplicate(section, local(&name)));
                }
            }
        }
    }
    for (_, router) in defined.iter().filter(|((section, _), _)| *section == "routers") {
        let middlewares =
            router["middlewares"].as_array().into_iter().flatten().map(|it| ("middlewares", it));
        for (section, name) in middlewares.chain([("services", &router["service"])]) {
            let name = name.as_str().unwrap_or_default();
            if !name.contains('@') && !defined.contains_key(&(section, name.to_owned())) {
                return Err(LabelError::Undefined(section, local(name)));
            }
        }
    }
    Ok(())
}

/// Rule 4.
fn check_complete(name: &str, middleware: &Value) -> Result<(), LabelError> {
    if middleware.as_object().is_none_or(|it| it.len() != 1) {
        return Err(LabelError::SeveralTypes(name.to_owned()));
    }
    if let Some(fields) = middleware.get("redirectregex").or(middleware.get("replacepathregex"))
        && let [Some(text), replacement] = ["regex", "replacement"].map(|it| fields[it].as_str())
        && !regex::parse(text).is_some_and(|it| regex::is_linear(&it, replacement.unwrap_or_default()))
    {
        return Err(LabelError::Regex(name.to_owned()));
    }
    let is_unset = |it: &Value| it.is_null() || *it == false || *it == 0 || *it == "";
    if middleware["headers"].as_object().is_some_and(|it| it.values().all(is_unset)) {
        return Err(LabelError::Missing(format!("{name}.headers")));
    }
    match REQUIRED.iter().find(|(kind, field)| middleware.get(kind).is_some_and(|it| is_unset(&it[field]))) {
        Some((kind, field)) => Err(LabelError::Missing(format!("{name}.{kind}.{field}"))),
        None => Ok(()),
    }
}

/// Rule 4. The names are qualified.
fn check_chains(middlewares: &BTreeMap<String, Value>) -> Result<(), LabelError> {
    let members = middlewares.values().filter_map(|it| it["chain"]["middlewares"].as_array()).flatten();
    let is_plain = |name: &str| {
        name.ends_with("@file") || middlewares.get(name).is_some_and(|it| it.get("chain").is_none())
    };
    match members.filter_map(Value::as_str).find(|name| !is_plain(name)) {
        Some(name) => Err(LabelError::ChainMember(local(name))),
        None => Ok(()),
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
    let value = parse(kind, label, value)?;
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

/// Returns null for a disabled section.
fn parse(kind: Type, label: &str, text: &str) -> Result<Value, LabelError> {
    let expected = |expected| LabelError::Value { label: label.to_owned(), expected };
    // Traefik reads JSON as YAML, which forbids some other characters.
    if !text.bytes().all(|it| (b' '..=b'~').contains(&it)) {
        return Err(expected("printable ASCII"));
    }
    let flag = || text.to_ascii_lowercase().parse::<bool>().map_err(|_| expected("true or false"));
    match kind {
        Type::Text if text.len() > TEXT_MAX => Err(expected("at most 4096 bytes")),
        Type::Text => Ok(text.into()),
        Type::List if text.split(',').any(|it| it.trim().is_empty()) => {
            Err(expected("a list without empty items"))
        }
        Type::Users if text.split(',').any(|it| !is_user(it)) => {
            Err(expected("a list of NAME:HASH, with a bcrypt cost of at most 12"))
        }
        Type::Ranges if !text.split(',').all(is_range) => {
            Err(expected("a list of IP addresses or ranges such as 10.0.0.0/8"))
        }
        Type::List | Type::Ranges | Type::Users => Ok(text.split(',').map(str::trim).collect()),
        Type::Flag => flag().map(Value::from),
        Type::Count => text.parse::<u32>().map(Value::from).map_err(|_| expected("a number")),
        Type::Duration => {
            let number = ["ms", "s", "m", "h", ""]
                .iter()
                .find_map(|unit| text.strip_suffix(unit)?.parse::<u16>().ok());
            number.map(|_| text.into()).ok_or_else(|| expected("a duration such as 10s"))
        }
        Type::Section => Ok(if flag()? { json!({}) } else { Value::Null }),
    }
}

/// Each request with a password costs the shared Traefik two to the power of bcrypt's cost.
fn is_user(line: &str) -> bool {
    let is_cheap = |hash: &str| {
        !hash.starts_with("$2")
            || hash.split('$').nth(2).and_then(|it| it.parse().ok()).is_some_and(|cost: u8| cost <= 12)
    };
    line.split_once(':').is_some_and(|(_, hash)| !hash.contains(':') && is_cheap(hash))
}

fn is_range(text: &str) -> bool {
    let (address, prefix) = text.trim().split_once('/').unwrap_or((text.trim(), "0"));
    let parsed = address.parse::<std::net::IpAddr>().ok().zip(prefix.parse::<u8>().ok());
    parsed.is_some_and(|(address, prefix)| prefix <= if address.is_ipv4() { 32 } else { 128 })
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
        let Some(references) = owner.get_mut("middlewares").and_then(Value::as_array_mut) else {
            return Ok(());
        };
        if references.len() > MIDDLEWARES_MAX {
            return Err(LabelError::TooManyMiddlewares);
        }
        for reference in references {
            let text = reference.as_str().unwrap_or_default();
            if !text.strip_suffix("@file").is_some_and(is_word) {
                *reference = self.own(text)?.into();
            }
        }
        Ok(())
    }
}
