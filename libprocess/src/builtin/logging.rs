//! `/logging/toggle`: temporarily changes the log verbosity.

use std::sync::OnceLock;

use parking_lot::Mutex;

use super::{duration, read_only};
use crate::actor::context::Context;
use crate::actor::process::Process;
use crate::base::quoted::quoted;
use crate::http::{Realm, Request, Response, StatusCode};

type Toggler = Box<dyn Fn(u32) + Send + Sync>;

static TOGGLER: OnceLock<Toggler> = OnceLock::new();

/// Registers the function that `/logging/toggle` calls to change the log verbosity. Level 0 is the startup
/// verbosity, 1 is more verbose, and 2 logs everything.
///
/// Only the first call has an effect. Until then, the endpoint responds with 501.
pub fn set_toggler(toggler: impl Fn(u32) + Send + Sync + 'static) {
    let _ = TOGGLER.set(Box::new(toggler));
}

/// The current level, and a counter of changes.
static CURRENT: Mutex<(u32, u64)> = Mutex::new((0, 0));

/// Returns the current log verbosity level. See [`set_log_toggler`](set_toggler).
pub fn level() -> u32 {
    CURRENT.lock().0
}

/// A handle for undoing a change of the log verbosity.
#[derive(Debug)]
pub struct LogChange(u64);

impl LogChange {
    /// Restores the startup verbosity, unless the level has changed again since.
    pub fn undo(&self) {
        let mut now = CURRENT.lock();
        if now.1 == self.0
            && let Some(toggler) = TOGGLER.get()
        {
            toggler(0);
            now.0 = 0;
        }
    }
}

/// Sets the log verbosity level. Returns `None` if no toggler is registered.
pub fn set_level(level: u32) -> Option<LogChange> {
    let toggler = TOGGLER.get()?;
    let mut now = CURRENT.lock();
    toggler(level);
    *now = (level, now.1 + 1);
    Some(LogChange(now.1))
}

pub(super) struct Logging;

impl Logging {
    fn toggle(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        let bad = |text: String| Response::text(StatusCode::BAD_REQUEST, text);
        let (level, for_) = match (request.query.get("level"), request.query.get("duration")) {
            (None, None) => return Response::text(StatusCode::OK, format!("{}\n", self::level())),
            (Some(_), Some(_)) if is_from_browser(&request) => {
                let text = "Browsers cannot change the log, because any page could make them do it. Use a program such as curl.\n";
                return Response::text(StatusCode::FORBIDDEN, text);
            }
            (Some(level), Some(for_)) => (level, for_),
            (None, Some(_)) => return bad("Expecting 'level=value' in query.\n".to_owned()),
            (Some(_), None) => return bad("Expecting 'duration=value' in query.\n".to_owned()),
        };
        let level = match level.parse::<i64>().map(u32::try_from) {
            Ok(Ok(level)) => level,
            Ok(Err(_)) => {
                return bad(format!("Invalid level '{}': it must not be negative.\n", quoted(level)));
            }
            Err(_) => return bad(format!("Invalid level '{}': expected a whole number.\n", quoted(level))),
        };
        let for_ = match duration::parse(for_) {
            Ok(for_) => for_,
            Err(error) => return bad(format!("Invalid duration: {error}.\n")),
        };
        let Some(change) = set_level(level) else {
            let text = "The log of this program cannot be changed while it runs.";
            return Response::text(StatusCode::NOT_IMPLEMENTED, text);
        };
        ctx.delay(for_, move |_, _| change.undo());
        Response::ok()
    }
}

/// Returns whether the request comes from a browser. Any page can trigger a cross-site GET without an
/// `Origin` header, but it cannot change the `User-Agent`, which begins with `Mozilla/` in every browser.
fn is_from_browser(request: &Request) -> bool {
    request.header("Origin").is_some()
        || request.header("User-Agent").is_some_and(|name| name.starts_with("Mozilla/"))
}

impl Process for Logging {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let mut toggle = read_only("Sets the log's verbosity for a limited time.").realm(Realm::ReadWrite);
        toggle.methods.push(crate::http::Method::POST);
        toggle.description = "`level=VALUE`: 0 is the verbosity at the start, 1 is more, 2 is everything. \
             `duration=VALUE`: for how long, for example `5mins`. Without both, shows the current level."
            .to_owned();
        ctx.route_with("/toggle", toggle, Self::toggle);
    }
}
