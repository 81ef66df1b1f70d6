//! Validation rules for `extensions.update`.

use super::Validator;
use crate::definition::extensions::update::UpdatePolicy;

impl Validator {
    pub(super) fn update_policy(&mut self, policy: Option<UpdatePolicy>, has_volumes: bool) {
        let Some(policy) = policy else { return };
        let path = |name: &str| format!("/extensions/update/{name}");
        for (name, seconds) in [
            ("minHealthySeconds", policy.min_healthy_seconds),
            ("shutdownDelaySeconds", policy.shutdown_delay_seconds),
            ("deadlineSeconds", policy.deadline_seconds),
        ] {
            let is_wrong = !(0.0..=UpdatePolicy::SECONDS_MAX).contains(&seconds);
            self.reject_if(
                is_wrong,
                path(name),
                format_args!("must be between 0 and {}", UpdatePolicy::SECONDS_MAX),
            );
        }
        self.reject_if(
            policy.deadline_seconds <= policy.min_healthy_seconds,
            path("deadlineSeconds"),
            format_args!("must be longer than the minimum healthy time of {} s", policy.min_healthy_seconds),
        );
        self.instances(policy.parallelism, &path("parallelism"));
        self.instances(policy.canaries, &path("canaries"));
        self.reject_if(policy.auto_promote && policy.canaries == 0, path("autoPromote"), "needs canaries");
        self.reject_if(
            has_volumes && policy.canaries > 0,
            path("canaries"),
            "must be 0 with persistent volumes, because an extra instance would have no data",
        );
    }
}
