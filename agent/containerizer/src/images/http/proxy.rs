//! Selects the proxy for a URL from `http_proxy`, `https_proxy`, `all_proxy` and `no_proxy`. See curl(1).

use std::collections::BTreeMap;
use std::net::IpAddr;

use url::Url;

use super::RequestError;

/// The non-empty proxy variables, by their lowercase names. The default has no proxy.
#[derive(Default)]
pub(crate) struct Proxies(BTreeMap<String, String>);

impl Proxies {
    /// A lowercase variable takes precedence over an uppercase one.
    pub(crate) fn new(variables: impl IntoIterator<Item = (String, String)>) -> Proxies {
        let sorted: BTreeMap<_, _> = variables.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let lowercase = sorted.into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value));
        Proxies(lowercase.filter(|(name, _)| name.ends_with("_proxy")).collect())
    }

    pub(crate) fn from_environment() -> Proxies {
        Proxies::new(crate::host::environment::of_this_process())
    }

    /// Connects to loopback addresses directly, as Docker does.
    pub(crate) fn except_loopback(mut self) -> Proxies {
        self.0.entry("no_proxy".to_owned()).or_default().push_str(",localhost,127.0.0.0/8,::1");
        self
    }

    pub(super) fn select(&self, url: &Url) -> Result<Option<Url>, RequestError> {
        if self.0.get("no_proxy").is_some_and(|list| list.split([',', ' ']).any(|it| is_excluded(url, it))) {
            return Ok(None);
        }
        let variable = self.0.get_key_value(&format!("{}_proxy", url.scheme()));
        let Some((name, value)) = variable.or_else(|| self.0.get_key_value("all_proxy")) else {
            return Ok(None);
        };
        let scheme = if value.contains("://") { "" } else { "http://" };
        match Url::parse(&format!("{scheme}{value}")) {
            Ok(proxy) if matches!(proxy.scheme(), "http" | "https") => Ok(Some(proxy)),
            _ => Err(RequestError::ProxyVariable(name.clone())),
        }
    }
}

/// Matches an entry of `no_proxy`: `*`, a CIDR block, or an address or domain with an optional port.
fn is_excluded(url: &Url, entry: &str) -> bool {
    if entry == "*" {
        return true;
    }
    let port = format!(":{}", url.port_or_known_default().unwrap_or_default());
    let entry =
        entry.strip_suffix(&port).unwrap_or(entry).trim_matches(['*', '.', '[', ']']).to_ascii_lowercase();
    let host = url.host_str().unwrap_or_default().trim_matches(['.', '[', ']']);
    let Ok(address) = host.parse::<IpAddr>() else {
        return host == entry || host.ends_with(&format!(".{entry}"));
    };
    let Some((network, prefix)) = entry.split_once('/') else { return entry.parse() == Ok(address) };
    let n_equal_bits = match (address, network.parse()) {
        (IpAddr::V4(address), Ok(IpAddr::V4(network))) => {
            (address.to_bits() ^ network.to_bits()).leading_zeros()
        }
        (IpAddr::V6(address), Ok(IpAddr::V6(network))) => {
            (address.to_bits() ^ network.to_bits()).leading_zeros()
        }
        _ => return false,
    };
    prefix.parse().is_ok_and(|prefix: u32| n_equal_bits >= prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_and_no_proxy_select_the_proxy() {
        let variables = [
            ("http_proxy", "lower:1"),
            ("HTTP_PROXY", "upper:1"),
            ("HTTPS_PROXY", "socks5://tls"),
            ("NO_PROXY", "Corp.test, .lab.test,,10.0.0.0/8,one.test:81,2.3.4"),
        ];
        let proxies = Proxies::new(variables.map(|(name, value)| (name.to_owned(), value.to_owned())))
            .except_loopback();
        let select = |url: String| proxies.select(&Url::parse(&url).unwrap());
        for host in
            ["corp.test", "a.corp.test:8", "lab.test", "10.9.9.9", "one.test:81", "[::1]", "127.0.0.2"]
        {
            assert_eq!(select(format!("http://{host}")).unwrap(), None, "{host}");
        }
        for host in ["mycorp.test", "11.0.0.1", "one.test", "1.2.3.4"] {
            assert_eq!(select(format!("http://{host}")).unwrap().unwrap().as_str(), "http://lower:1/");
        }
        assert!(matches!(select("https://a.test".into()), Err(RequestError::ProxyVariable(_))));
    }
}
