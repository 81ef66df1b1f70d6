//! `--publish`: ports that answer on every agent.

use std::num::NonZeroU16;
use std::str::FromStr;

use serde_json::{Map, Value, json};

use super::define::object;
use crate::error::CommandError;

/// A value in the syntax of `docker run --publish`.
#[derive(Debug, Clone, Copy)]
pub(super) struct PublishFlag {
    loopback_only: bool,
    published: u16,
    target: Option<u16>,
    protocol: &'static str,
}

#[derive(Debug, thiserror::Error)]
#[error("expected [127.0.0.1:]PORT[:TARGET][/udp], such as 8000 or 8000:80")]
pub(super) struct InvalidPublishFlag;

impl FromStr for PublishFlag {
    type Err = InvalidPublishFlag;

    fn from_str(text: &str) -> Result<PublishFlag, InvalidPublishFlag> {
        let (address, protocol) = match text.split_once('/').unwrap_or((text, "tcp")) {
            (address, "tcp") => (address, "tcp"),
            (address, "udp") => (address, "udp"),
            _ => return Err(InvalidPublishFlag),
        };
        let on_loopback = address.strip_prefix("127.0.0.1:");
        let ports = on_loopback.or_else(|| address.strip_prefix("0.0.0.0:")).unwrap_or(address);
        let port = |text: &str| text.parse().map(NonZeroU16::get).or(Err(InvalidPublishFlag));
        let (published, target) = match ports.split_once(':') {
            Some((published, target)) => (port(published)?, Some(port(target)?)),
            None => (port(ports)?, None),
        };
        Ok(PublishFlag { loopback_only: on_loopback.is_some(), published, target, protocol })
    }
}

/// Replaces the published ports of an app, and declares the targets that the app lacks. Without a target, the nth flag
/// publishes the app's nth port.
pub(super) fn publish(
    flags: &[PublishFlag],
    app: &mut Map<String, Value>,
    is_host: bool,
) -> anyhow::Result<()> {
    let (parent, list, number) = match is_host {
        true => (&mut *app, "portDefinitions", "port"),
        false => (object(app, "container")?, "portMappings", "containerPort"),
    };
    let mut ports = parent.get(list).and_then(Value::as_array).cloned().unwrap_or_default();
    let mut all = Vec::new();
    for (n, &PublishFlag { loopback_only, published, target, protocol }) in flags.iter().enumerate() {
        if is_host && let Some(target) = target {
            return Err(CommandError::Usage(format!(
                "on the host network, an app listens on $PORT{n} and not on {target}; pass --publish={published}, or --network=bridge"
            ))
            .into());
        }
        let is_target = |(index, port): (usize, &Value)| {
            port["protocol"] == protocol && target.map_or(index == n, |target| port[number] == target)
        };
        let index = ports.iter().enumerate().position(is_target).unwrap_or_else(|| {
            let port = if is_host { 0 } else { target.unwrap_or(published) };
            ports.push(json!({number: port, "protocol": protocol}));
            ports.len() - 1
        });
        all.push(json!({"published": published, "portIndex": index, "loopbackOnly": loopback_only}));
    }
    parent.insert(list.to_owned(), ports.into());
    set_published(app, all)
}

/// Sets `extensions.network.ports`.
pub(super) fn set_published(app: &mut Map<String, Value>, ports: Vec<Value>) -> anyhow::Result<()> {
    object(object(app, "extensions")?, "network")?.insert("ports".to_owned(), ports.into());
    Ok(())
}
