//! Who may change apps at a scheduler that does not run beside a master.

use std::net::IpAddr;

use auth::Gate;
use libprocess::Future;
use libprocess::http::{Method, Request, Response, StatusCode};

use super::{Admit, message};

/// Accepts changes from accounts and from the addresses for which `may_change` is true, but never from another site's page. The
/// node has to have the guard of `gate`.
pub fn by_account_or_address(gate: Gate, may_change: impl Fn(IpAddr) -> bool + Send + 'static) -> Admit {
    Box::new(move |request| {
        let is_read = matches!(request.method, Method::GET | Method::HEAD);
        let checked = if is_read { Ok(()) } else { check(&request, &may_change) };
        let rights = gate.rights(request.principal.clone());
        Future::ready(checked.map(|()| (request, rights)))
    })
}

fn check(request: &Request, may_change: impl Fn(IpAddr) -> bool) -> Result<(), Response> {
    let refused = |why: &str| Err(message(StatusCode::FORBIDDEN, why));
    if request.principal.is_none() && request.peer.is_some_and(|peer| !may_change(peer.ip())) {
        return refused(
            "changes are accepted only from the machine of the scheduler, or from those in --allow_changes_from",
        );
    }
    let host = request.header("Host").unwrap_or_default();
    let origin = request.headers.get("Origin").map(|origin| origin.to_str().unwrap_or_default());
    // The owner of any name can point it at this machine, so equal names are not enough.
    let is_own = |origin: &str| {
        let at = origin.split("://").nth(1).filter(|at| *at == host);
        let at = at.and_then(|at| at.parse::<detector::HostPort>().ok());
        at.is_some_and(|at| at.address().is_some() || at.host().eq_ignore_ascii_case("localhost"))
    };
    if origin.is_some_and(|origin| !is_own(origin)) {
        return refused("web pages of other sites may not change anything here");
    }
    Ok(())
}
