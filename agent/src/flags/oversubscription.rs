//! Oversubscription flags.

use clap::{ArgAction, Args};
use mesos_api::flag::Duration;
use serde::Serialize;

/// See [`Flags::oversubscription`](super::Flags::oversubscription).
#[derive(Clone, Debug, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct OversubscriptionFlags {
    /// Estimator for the revocable resources to offer (docs/allocator.md). `fixed:resources=cpus:4`
    /// offers a fixed amount. `measured:margin=0.2,window=5mins` offers the CPUs that tasks left unused for 5
    /// minutes, minus 20% of their allocation.
    #[arg(long, value_name = "NAME:KEY=VALUE,…", default_value = "none")]
    pub resource_estimator: String,
    /// Interval between estimates of revocable resources.
    #[arg(long, default_value = "15secs")]
    pub oversubscribed_resources_interval: Duration,
    /// QoS controller that preempts tasks on revocable resources.
    /// `load:load_threshold_5min=6,load_threshold_15min=4` kills them all when a load average exceeds its
    /// threshold. `pressure:cpu=80,memory=10,io=50` kills them one at a time while pressure stall (PSI)
    /// percentages exceed these values.
    #[arg(long, value_name = "NAME:KEY=VALUE,…", default_value = "none")]
    pub qos_controller: String,
    /// Interval between QoS checks. They run at most once per second.
    #[arg(long, default_value = "0secs")]
    pub qos_correction_interval_min: Duration,
    /// With cgroups/cpu: run tasks on revocable CPUs at low priority, so they get only idle CPU time.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub revocable_cpu_low_priority: bool,
}
