//! Accepts the services' traffic in iptables, where Docker and ufw drop packets by default. An `accept` in one table
//! does not override a `drop` in another, so the cluster's own rules still apply.

use std::collections::BTreeMap;

use super::devices::{ClusterId, TUNNEL_PORT};
use super::plan::Plan;
use crate::network::cni::bridge::BridgeError;
use crate::network::cni::bridge::firewall::{iptables_rules, is_filtering, run};

/// Returns the chain and the matches of each rule by its comment. iptables prints matches in a form of its own.
fn wanted(cluster: ClusterId, plan: &Plan) -> BTreeMap<String, (&'static str, String)> {
    let mut rules = BTreeMap::new();
    for port in plan.ports.keys() {
        let matches =
            format!("-p {} -m conntrack --ctstate DNAT --ctorigdstport {}", port.protocol, port.port);
        rules.insert(format!("{cluster}:{port}"), ("FORWARD", matches));
    }
    if let Some(subnet) = plan.subnet {
        rules.insert(format!("{cluster}:from:{subnet}"), ("FORWARD", format!("-s {subnet}")));
        rules.insert(format!("{cluster}:to:{subnet}"), ("FORWARD", format!("-d {subnet}")));
        rules.insert(format!("{cluster}:resolver:{subnet}"), ("INPUT", format!("-d {}", subnet.network())));
    }
    if !plan.peers.is_empty() {
        rules.insert(format!("{cluster}:tunnel"), ("INPUT", format!("-p udp --dport {TUNNEL_PORT}")));
    }
    rules
}

/// Adds the rules that `plan` needs to the chains that filter anything, and deletes the cluster's other rules.
pub(super) fn sync(cluster: ClusterId, plan: &Plan) -> Result<(), BridgeError> {
    let (wanted, prefix) = (wanted(cluster, plan), cluster.to_string());
    for (program, rules) in iptables_rules() {
        let rules = rules.replace('"', "");
        for rule in rules.lines().filter_map(|it| it.strip_prefix("-A ")) {
            let is_stale =
                rule.split(' ').any(|word| word.starts_with(&prefix) && !wanted.contains_key(word));
            if is_stale && let Err(error) = run(program, &format!("-w 5 -D {rule}"), "") {
                tracing::debug!(%error, "cannot delete a rule; another agent of this machine may have deleted it");
            }
        }
        for (comment, (chain, matches)) in &wanted {
            if is_filtering(&rules, chain) && !rules.contains(comment) {
                run(
                    program,
                    &format!("-w 5 -I {chain} {matches} -m comment --comment {comment} -j ACCEPT"),
                    "",
                )?;
            }
        }
    }
    Ok(())
}
