//! Calls the custom authorizers, and counts the panics that have left something out of a client's view.

use std::collections::BTreeMap;

use mesos_api::parts::Extensions;
use parking_lot::Mutex;

use super::Action::{self, *};
use crate::extend::Authorizer;

/// The actions that filter a response. A denial of any other action is reported to the client as such.
const FILTERS: &[Action] = &[
    ViewRole,
    ViewFramework,
    ViewTask,
    ViewExecutor,
    ViewContainer,
    ViewStandalone,
    ViewProvider,
    ViewFlags,
    GetQuota,
    GetSchedule,
    GetMaintenance,
];

/// The custom authorizers of one daemon.
#[derive(Debug)]
pub(crate) struct CustomAuthorizers {
    all: Extensions<dyn Authorizer>,
    /// By principal. Only authenticated clients have a name, which bounds the size.
    view_panics: Mutex<BTreeMap<Option<String>, u64>>,
}

impl CustomAuthorizers {
    pub(super) fn new(all: Extensions<dyn Authorizer>) -> CustomAuthorizers {
        CustomAuthorizers { all, view_panics: Mutex::default() }
    }

    /// Returns the first decision, or `None` if all authorizers defer. A panic is a denial.
    pub(super) fn decide(&self, client: Option<&str>, action: Action, object: Option<&str>) -> Option<bool> {
        self.all.ask(|it| it.allows(client, action, object)).find_map(|answer| {
            answer.unwrap_or_else(|| {
                tracing::error!(
                    client,
                    action = action.name(),
                    object,
                    "denied, because an authorizer panicked"
                );
                if FILTERS.contains(&action) {
                    *self.view_panics.lock().entry(client.map(str::to_owned)).or_default() += 1;
                }
                Some(false)
            })
        })
    }

    /// Returns how often an authorizer has panicked while it decided what `client` may view.
    pub(crate) fn view_panics(&self, client: Option<&str>) -> u64 {
        self.view_panics.lock().get(&client.map(str::to_owned)).copied().unwrap_or_default()
    }
}

impl PartialEq for CustomAuthorizers {
    fn eq(&self, other: &CustomAuthorizers) -> bool {
        self.all == other.all
    }
}
