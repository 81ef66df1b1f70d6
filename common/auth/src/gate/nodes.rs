//! Authenticates the HTTP requests of a managed cluster's nodes, and grants.

use libprocess::access::{PeerPolicy, refusal};
use libprocess::http::{Principal, RequestInfo, Response, header};

use crate::Managed;
use crate::directory::nodes::{NodeRole, REMOVED_HEADER};
use crate::grant::Grant;
use crate::peers::is_master;
use crate::token::{InvalidToken, unverified_subject};

/// Returns `None` if the request must be authenticated in another way.
pub(super) fn authenticate(own: &Managed, request: &RequestInfo<'_>) -> Result<Option<Principal>, Response> {
    if request.certificate.is_some_and(|name| own.is_revoked(name)) {
        let why =
            "This node was removed from the cluster. To join again, run `mesos admin nodes leave` first.";
        return Err(refusal(why).header(REMOVED_HEADER, "true"));
    }
    // A master that acts for a client sends this header, and must not lend its own identity to that client.
    let Some(authorization) = request.headers.get(header::AUTHORIZATION) else {
        return match request.certificate.and_then(NodeRole::of) {
            Some(NodeRole::Master) => {
                Ok(Some(Principal { name: request.certificate.map(str::to_owned), ..Principal::default() }))
            }
            Some(NodeRole::Agent) => {
                Err(refusal("An agent's certificate is not an account. Use `mesos login`."))
            }
            None => Ok(None),
        };
    };
    let token = authorization.to_str().ok().and_then(|it| it.split_once(' ')).map_or("", |(_, it)| it.trim());
    if unverified_subject(token).is_some_and(|name| NodeRole::of(&name).is_some()) {
        return Err(refusal("Nodes authenticate with certificates, not with tokens."));
    }
    let Some(keys) = own.agent_keys() else { return Ok(None) };
    // A master that relays a request checks the client for as long as the request lasts. Ignoring the expiry time
    // keeps logs readable on an agent whose clock is wrong.
    let now = (!is_master(request.certificate)).then_some(request.wall_time);
    match Grant::verify(&keys.authority(), &own.name, token, now) {
        Ok(client) if Grant::of(Some(&client)).is_some_and(|it| it.covers_route(request.path)) => {
            Ok(Some(client))
        }
        Ok(_) => Err(refusal("The token is not valid for this endpoint.")),
        Err(InvalidToken::Expired) => Err(refusal("The token has expired. Ask the master for a new token.")),
        Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use libprocess::Time;
    use libprocess::http::{HeaderMap, Method, Realm};

    use super::*;
    use crate::grant::LIFETIME;
    use crate::keyring::ClusterKeys;
    use crate::peers::tests::node;

    fn is_accepted(by: &str, certificate: Option<&str>, token: Option<&str>, path: &str, now: Time) -> bool {
        let mut headers = HeaderMap::new();
        if let Some(token) = token {
            headers.insert(header::AUTHORIZATION, format!("Bearer {token}").try_into().unwrap());
        }
        let request = RequestInfo {
            is_authorized_by_route: true,
            realm: Some(Realm::ReadOnly),
            method: &Method::GET,
            path,
            headers: &headers,
            peer: None,
            now,
            wall_time: now,
            certificate,
            untrusted: None,
            recheck: false,
        };
        matches!(authenticate(&node(by), &request), Ok(Some(_)))
    }

    #[test]
    fn only_a_master_that_acts_for_itself_is_authenticated_by_its_certificate() {
        let check = |name, token| is_accepted("master:1", Some(name), token, "/master/state", Time::EPOCH);
        assert!(check("master:2", None));
        assert!(!check("master:2", Some("wrong")));
        assert!(!check("master:revoked", None));
        assert!(!check("agent:1", None));
    }

    #[test]
    fn a_grant_is_for_one_agent_and_purpose_and_expires() {
        let (now, later) = (Time::EPOCH, Time::EPOCH + LIFETIME * 2);
        let sign = |keys: &ClusterKeys| Grant::Log.sign(&keys.authority, "agent:1", now).unwrap();
        let of_other_ca = sign(&crate::keyring::tests::keys());
        assert!(!is_accepted("agent:1", None, Some(&of_other_ca), "/files/read", now));
        let token = sign(&node("master:1").keyring().unwrap().get());
        let token = Some(token.as_str());
        assert!(is_accepted("agent:1", None, token, "/files/read", now));
        assert!(!is_accepted("agent:2", None, token, "/files/read", now));
        assert!(!is_accepted("agent:1", None, token, "/files/read", later));
        assert!(is_accepted("agent:1", Some("master:1"), token, "/files/read", later));
        assert!(!is_accepted("agent:1", Some("master:1"), token, "/slave(1)/exec", now));
    }
}
