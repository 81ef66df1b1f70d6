//! Protection against cross-site request forgery (CSRF) and DNS rebinding.

use std::net::IpAddr;

use super::{AccessPolicy, Denied};
use crate::base::quoted::quoted;
use crate::http::{HeaderMap, header};

/// Top-level domains that nobody can register: `localhost` (RFC 6761), ICANN's `internal`, and the domain of Mesos-DNS.
const PRIVATE_DOMAINS: [&str; 3] = ["localhost", "internal", "mesos"];

impl AccessPolicy {
    /// Checks the `Host` header against DNS rebinding. An attacker can point a public name at this node, so
    /// that browsers treat the node as part of the attacker's origin. Only this header reveals that.
    pub(crate) fn check_host(&self, headers: &HeaderMap) -> Result<(), Denied> {
        // Browsers always send the header.
        let (Some(known), Some(authority)) = (&self.hosts, headers.get(header::HOST)) else { return Ok(()) };
        let authority = String::from_utf8_lossy(authority.as_bytes());
        let host = host_of(&authority);
        let is_private = host
            .rsplit_once('.')
            .is_none_or(|(_, domain)| PRIVATE_DOMAINS.iter().any(|it| it.eq_ignore_ascii_case(domain)));
        let is_known = || {
            let mut names = known.iter().chain(&self.origins).chain(&self.group_origins);
            names.any(|name| host_of(name).eq_ignore_ascii_case(host))
        };
        match host.parse::<IpAddr>().is_ok() || is_private || is_known() {
            true => Ok(()),
            false => Err(Denied::Host(quoted(host).to_string())),
        }
    }

    /// Rejects cross-site requests, based on `Origin` (RFC 6454) and the Fetch Metadata headers. A different
    /// port counts as a different site, because tasks serve pages on the same machines.
    pub(crate) fn check_origin(&self, headers: &HeaderMap) -> Result<(), Denied> {
        let text = |name: &str| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let Some(origin) = text("origin") else {
            // `<script>` and `<img>` send no `Origin`. A link from another site is harmless: that site cannot read the page.
            let is_embedded = text("sec-fetch-site")
                .is_some_and(|site| site == "cross-site" || site == "same-site")
                && text("sec-fetch-dest").is_none_or(|destination| destination != "document");
            return match is_embedded && !self.jsonp {
                true => Err(Denied::Origin("an embedded resource".to_owned())),
                false => Ok(()),
            };
        };
        let host = text("host");
        let mut own =
            self.origins.iter().chain(&self.group_origins).map(String::as_str).chain(host.as_deref());
        match origin.split_once("://").is_some_and(|(_, site)| own.any(|it| it.eq_ignore_ascii_case(site))) {
            true => Ok(()),
            false => Err(Denied::Origin(quoted(&origin).to_string())),
        }
    }

    /// Returns whether a response needs `Cross-Origin-Resource-Policy`. Browsers send no Fetch Metadata to
    /// remote hosts over plain HTTP, so only that header stops a page from loading a sandbox file as a
    /// script.
    pub(crate) fn forbids_embedding(&self, headers: &HeaderMap) -> bool {
        !self.jsonp
            && headers.get(header::USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"Mozilla/"))
    }
}

/// Extracts the host from `host`, `host:port` or `[address]:port`, and strips the trailing dot of an FQDN.
fn host_of(authority: &str) -> &str {
    let host = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => authority.split_once(':').map_or(authority, |(host, _)| host),
    };
    host.strip_suffix('.').unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::{HeaderName, HeaderValue};

    fn headers(headers: &[(&str, &str)]) -> HeaderMap {
        let of = |(name, value): &(&str, &str)| {
            (HeaderName::try_from(*name).unwrap(), HeaderValue::try_from(*value).unwrap())
        };
        headers.iter().map(of).collect()
    }

    fn policy() -> AccessPolicy {
        AccessPolicy {
            hosts: Some(vec!["m1.corp.example".to_owned()]),
            origins: vec!["proxy.corp.example".to_owned()],
            group_origins: vec!["m2.corp.example:5050".to_owned()],
            ..AccessPolicy::this_machine()
        }
    }

    #[test]
    fn unknown_public_host_header_is_rejected() {
        for (host, allowed) in [
            ("127.0.0.1:5050", true),
            ("[::1]:5050", true),
            ("[::ffff:10.0.0.1]:5050", true),
            ("localhost:5050", true),
            ("m1", true),
            ("", true),
            ("leader.mesos:5050", true),
            ("M1.corp.example.:8080", true),
            ("m2.corp.example:5050", true),
            ("proxy.corp.example", true),
            ("page.example:5050", false),
            ("page.example.:5050", false),
            ("page.example..", false),
            ("m1.corp.example.page.example", false),
            ("localhost.page.example", false),
            ("127.0.0.1.page.example", false),
        ] {
            assert_eq!(policy().check_host(&headers(&[("Host", host)])).is_ok(), allowed, "{host}");
        }
    }

    #[test]
    fn the_origin_must_be_this_server_or_a_listed_site() {
        for (origin, allowed) in [
            ("http://10.0.0.1:5050", true),
            ("https://proxy.corp.example", true),
            ("http://M2.corp.example:5050", true),
            ("http://10.0.0.1:31000", false),
            ("http://m2.corp.example:31000", false),
            ("http://page.example", false),
            ("null", false),
            ("", false),
        ] {
            let headers = headers(&[("Host", "10.0.0.1:5050"), ("Origin", origin)]);
            assert_eq!(policy().check_origin(&headers).is_ok(), allowed, "{origin}");
        }
    }

    #[test]
    fn other_sites_may_link_to_a_page_but_not_embed_it() {
        for (site, destination, jsonp, allowed) in [
            ("cross-site", "document", false, true),
            ("same-origin", "script", false, true),
            ("cross-site", "script", false, false),
            ("same-site", "iframe", false, false),
            ("cross-site", "script", true, true),
        ] {
            let headers = headers(&[("Sec-Fetch-Site", site), ("Sec-Fetch-Dest", destination)]);
            let checked = AccessPolicy { jsonp, ..policy() }.check_origin(&headers);
            assert_eq!(checked.is_ok(), allowed, "{site} {destination} {jsonp}");
        }
    }
}
