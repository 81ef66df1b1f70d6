//! Reads IP addresses and DNS settings from plugin results of any CNI version.

use std::net::IpAddr;

use serde_json::Value;

/// Returns the IP addresses in a result.
pub(super) fn addresses(result: &Value) -> Vec<IpAddr> {
    let ips = result["ips"].as_array().into_iter().flatten().map(|ip| &ip["address"]);
    // The format before CNI 0.3.
    let old = [&result["ip4"]["ip"], &result["ip6"]["ip"]];
    let texts = ips.chain(old).filter_map(Value::as_str);
    texts.filter_map(|text| text.split('/').next()?.parse().ok()).collect()
}

/// Returns the container's network files: `hostname`, `hosts` and `resolv.conf`.
pub(super) fn files(results: &[&Value], hostname: &str) -> Vec<(&'static str, String)> {
    let first = results.iter().flat_map(|result| addresses(result)).find(IpAddr::is_ipv4);
    let own = first.map_or(String::new(), |address| format!("{address} {hostname}\n"));
    let mut files = vec![
        ("hostname", format!("{hostname}\n")),
        ("hosts", format!("127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n{own}")),
    ];
    let mut resolv = String::new();
    for dns in results.iter().map(|result| &result["dns"]) {
        let texts = |key: &str| dns[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        let search: Vec<_> = texts("search").collect();
        resolv.extend(dns["domain"].as_str().map(|domain| format!("domain {domain}\n")));
        resolv.extend((!search.is_empty()).then(|| format!("search {}\n", search.join(" "))));
        resolv.extend(texts("options").map(|option| format!("options {option}\n")));
        resolv.extend(texts("nameservers").map(|server| format!("nameserver {server}\n")));
    }
    // Fall back to the host's `resolv.conf` if no result has a name server.
    if !resolv.contains("nameserver") {
        let has_ipv6 = results.iter().flat_map(|result| addresses(result)).any(|it| it.is_ipv6());
        resolv = crate::network::dns::host_resolv_conf(has_ipv6);
    }
    files.push(("resolv.conf", resolv));
    files
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn all_versions_of_results_are_read() {
        let new = json!({ "cniVersion": "1.0.0", "ips": [{ "address": "10.1.0.5/16" }, { "address": "fd00::5/64" }],
                          "dns": { "nameservers": ["10.1.0.1"], "search": ["a", "b"] } });
        let old = json!({ "ip4": { "ip": "10.2.0.5/16" } });
        let texts = |result: &Value| addresses(result).iter().map(IpAddr::to_string).collect::<Vec<_>>();
        assert_eq!(texts(&new), ["10.1.0.5", "fd00::5"]);
        assert_eq!(texts(&old), ["10.2.0.5"]);
        let files: Vec<_> = files(&[&old, &new], "web");
        assert_eq!(files[0], ("hostname", "web\n".to_owned()));
        assert!(files[1].1.ends_with("\n10.2.0.5 web\n"), "{files:?}");
        assert_eq!(files[2], ("resolv.conf", "search a b\nnameserver 10.1.0.1\n".to_owned()));
    }
}
