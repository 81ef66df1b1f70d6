//! Parses the short and long syntax of `ports`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use mesos_services_api::spec::{LONG_LIST_MAX, Protocols};

use crate::diagnostic::Result;
use crate::node::Node;

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Port<'a> {
    /// 0 is a port that the cluster assigns.
    pub(super) target: u16,
    /// `None` requests a dynamic port on the instance's own agent.
    pub(super) published: Option<u16>,
    pub(super) protocol: Protocols,
    pub(super) loopback_only: bool,
    /// `mode: host`
    pub(super) local_only: bool,
    pub(super) name: Option<&'a str>,
}

/// Returns the ports of one item, which may be a range.
pub(super) fn parse(node: &Node) -> Result<Vec<Port<'_>>> {
    let (address, published, target, protocol) = if node.is_map() {
        let text = |key| node.optional(key, Node::text).map(Option::unwrap_or_default);
        (text("host_ip")?, text("published")?, node.required("target")?.text()?, text("protocol")?)
    } else {
        let text = node.text()?;
        let (rest, protocol) = text.split_once('/').unwrap_or((text, ""));
        let (rest, target) = rest.rsplit_once(':').unwrap_or(("", rest));
        let (address, published) = rest.rsplit_once(':').unwrap_or(("", rest));
        (address, published, target, protocol)
    };
    let invalid = || node.expected("[IP:][PUBLISHED:]TARGET[/tcp|/udp], with ports up to 65535");
    let protocol = match &*protocol.to_lowercase() {
        "" | "tcp" => Protocols::Tcp,
        "udp" => Protocols::Udp,
        _ => return Err(invalid()),
    };
    let loopback_only = match address.trim_matches(['[', ']']).parse::<IpAddr>() {
        _ if address.is_empty() => false,
        Ok(ip) if ip.is_loopback() || ip.is_unspecified() => ip.is_loopback(),
        Ok(ip) => {
            return Err(
                node.diagnostic(format!("a port is published on every agent; remove {ip}, or use 127.0.0.1"))
            );
        }
        Err(_) => return Err(invalid()),
    };
    let targets = range(target).ok_or_else(invalid)?;
    let published =
        if matches!(published, "" | "0") { None } else { Some(range(published).ok_or_else(invalid)?) };
    if targets.len() > LONG_LIST_MAX {
        return Err(
            node.diagnostic(format!("a service can have {LONG_LIST_MAX} ports; use `network_mode: host`"))
        );
    }
    if published.as_ref().is_some_and(|it| targets.len() > 1 && it.len() != targets.len()) {
        return Err(node.expected("two ranges of the same length"));
    }
    if loopback_only && published.is_none() {
        return Err(
            node.diagnostic("a dynamic port answers on all addresses of its agent; choose a port to publish")
        );
    }
    let local_only =
        node.optional("mode", |it| it.one_of(&[("ingress", false), ("host", true)]))? == Some(true);
    let (name, mut published) = (node.optional("name", Node::text)?, published.into_iter().flatten());
    Ok(targets
        .map(|target| Port { target, published: published.next(), protocol, loopback_only, local_only, name })
        .collect())
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|it| !it.is_empty())
}
