//! UPDATE_FRAMEWORK: replaces the info and options of a framework, or changes nothing.

use api::v1::{FrameworkId, FrameworkInfo};

use crate::cluster::effect::OfferOptions;
use crate::cluster::validation;
use crate::cluster::{Change, Cluster};

/// Why an update was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UpdateRefused {
    pub why: String,
    /// The framework may not have one of the roles.
    pub unauthorized: bool,
}

impl Cluster {
    pub(crate) fn update_framework(
        &mut self,
        id: &FrameworkId,
        info: FrameworkInfo,
        options: OfferOptions,
    ) -> Result<(), UpdateRefused> {
        self.count_call(id, api::v1::scheduler::call::Type::UpdateFramework);
        let refused = |why: String, unauthorized| UpdateRefused { why, unauthorized };
        let old = match self.frameworks.get(id) {
            Some(framework) => framework.info.clone(),
            None => return Err(refused("Framework cannot be found".into(), false)),
        };
        let invalid = |why| refused(format!("'UpdateFramework.framework_info' is not valid: {why}"), false);
        validation::framework::info(&info, &self.rules)
            .and_then(|()| validation::framework::update(&old, &info))
            .map_err(invalid)?;
        self.authorize_roles(&info).map_err(|why| refused(why, true))?;
        // Last, because it compiles regular expressions.
        validation::framework::options(&info, &options, &self.rules).map_err(invalid)?;
        if self.change_framework(id, info, options) {
            self.broadcast_framework(id);
            self.framework_changed(id, Change::FrameworkUpdated);
        }
        Ok(())
    }
}
