//! UPDATE_FRAMEWORK: atomically replaces a framework's info and options.

use mesos_api::v1::{FrameworkId, FrameworkInfo};

use crate::cluster::authorization::AuthorizationError;
use crate::cluster::records::framework::OfferOptions;
use crate::cluster::validation::framework::FrameworkError;
use crate::cluster::{Cluster, ClusterChange, audit, validation};

/// Why an update was refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UpdateRefused {
    #[error("Framework cannot be found")]
    UnknownFramework,
    #[error("'UpdateFramework.framework_info' is not valid: {0}")]
    Invalid(#[from] FrameworkError),
    /// The framework is not authorized for one of the roles.
    #[error(transparent)]
    Unauthorized(#[from] AuthorizationError),
}

impl Cluster {
    pub(crate) fn update_framework(
        &mut self,
        id: &FrameworkId,
        info: FrameworkInfo,
        options: OfferOptions,
    ) -> Result<(), UpdateRefused> {
        self.count_call(id, mesos_api::v1::scheduler::call::Type::UpdateFramework);
        let result = self.try_update_framework(id, info, options);
        let outcome = audit::outcome(&result, |it| matches!(it, UpdateRefused::Unauthorized(_)));
        self.audit(id, "UPDATE_FRAMEWORK", format_args!(""), outcome);
        result
    }

    fn try_update_framework(
        &mut self,
        id: &FrameworkId,
        info: FrameworkInfo,
        options: OfferOptions,
    ) -> Result<(), UpdateRefused> {
        let old = &self.frameworks.get(id).ok_or(UpdateRefused::UnknownFramework)?.info;
        validation::framework::info(&info, &self.config)?;
        validation::framework::update(old, &info)?;
        self.authorize_roles(&info)?;
        // Validate this last, because compiling regular expressions is expensive.
        validation::framework::options(&info, &options, &self.config)?;
        if self.change_framework(id, info, options) {
            self.broadcast_framework(id);
            self.framework_changed(id, ClusterChange::FrameworkUpdated);
        }
        Ok(())
    }
}
