//! The kinds of problems, each with its section in `docs/runbooks.md`.
//!
//! Every kind also has a metric.

use mesos_api::problems::Condition;

/// Defines [`Kind`] from one table, so that a new kind cannot escape the test of the runbooks.
macro_rules! kinds {
    (cluster { $($kind:ident: $name:literal, $anchor:literal;)+ } workloads { $($condition:ident: $section:literal;)+ }) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Kind {
            $($kind,)+
            Workload(Condition),
        }

        impl Kind {
            pub(super) const ALL: &[Kind] = &[$(Kind::$kind,)+ $(Kind::Workload(Condition::$condition),)+];

            /// The name in filters and in JSON. Alerts depend on it.
            pub(super) fn name(self) -> &'static str {
                match self {
                    $(Kind::$kind => $name,)+
                    Kind::Workload(condition) => condition.name(),
                }
            }

            pub(super) fn runbook(self) -> &'static str {
                match self {
                    $(Kind::$kind => concat!("runbooks.md#", $anchor),)+
                    $(Kind::Workload(Condition::$condition) => concat!("runbooks.md#", $section),)+
                }
            }
        }
    };
}

kinds! {
    cluster {
        AgentDisconnected: "agent_disconnected", "an-agent-is-disconnected";
        AgentUnreachable: "agent_unreachable", "an-agent-is-unreachable";
        AgentMissing: "agent_missing", "an-agent-is-missing-since-the-master-failover";
        AgentUnhealthy: "agent_unhealthy", "an-agent-is-unhealthy";
        AgentDefect: "agent_defect", "something-does-not-work-on-a-machine";
        VolumeStorage: "volume_storage", "a-volume-is-full-or-missing";
        AgentDuplicate: "agent_duplicate", "another-machine-claims-to-be-an-agent";
        ReservationShortfall: "reservation_shortfall", "the-reservations-on-an-agent-no-longer-fit";
        DrainStalled: "drain_stalled", "a-drain-is-stalled";
        MachineDown: "machine_down", "a-machine-is-down-for-maintenance";
        ClockSkew: "clock_skew", "a-clock-is-ahead-or-behind";
        MasterSilent: "master_silent", "a-master-is-not-responding";
        MasterBehind: "master_behind", "a-master-is-behind";
        MasterDiskFull: "master_disk_full", "the-disk-of-a-master-is-full";
        MasterLog: "master_log", "the-log-of-a-master-is-corrupt";
        MasterKeys: "master_keys", "the-keys-of-a-master-are-wrong";
        MasterSettings: "master_settings", "a-master-may-not-restart-with-its-settings";
        EvenMasters: "even_masters", "the-number-of-masters-is-even";
        NoBackups: "no_backups", "no-backups-are-scheduled";
        Expiring: "expiring", "a-credential-expires-soon";
        LeaderUnannounced: "leader_unannounced", "the-leader-is-not-announced-in-zookeeper";
        RestorePending: "restore_pending", "a-restore-awaits-your-review";
        AuditFailing: "audit_failing", "the-audit-log-is-failing";
        BackupFailing: "backup_failing", "scheduled-backups-are-failing";
        ExtensionFailing: "extension_failing", "an-extension-keeps-failing";
        OldLineage: "old_lineage", "a-master-has-an-older-lineage";
        LineageRefused: "lineage_refused", "agents-refuse-these-masters";
        TasksFailed: "tasks_failed", "tasks-of-a-framework-failed";
        ActorStuck: "actor_stuck", "an-actor-is-stuck";
        FrameworkDisconnected: "framework_disconnected", "a-framework-is-disconnected";
        NoOffers: "no_offers", "a-framework-gets-no-offers";
        OffersHeld: "offers_held", "a-framework-does-not-answer-its-offers";
        UnderGuarantee: "under_guarantee", "a-role-is-under-its-guarantee";
        SchedulerAbsent: "scheduler_absent", "a-scheduler-is-absent";
        ReportTruncated: "report_truncated", "a-scheduler-has-more-problems-than-are-listed";
    }
    workloads {
        Crashing: "a-service-crashes";
        CrashedLately: "a-service-crashes";
        CheckFailing: "a-service-fails-a-check";
        Waiting: "a-service-cannot-be-placed";
        AgentAbsent: "a-service-is-on-an-absent-agent";
        Degraded: "a-service-has-too-few-instances";
        DeploymentStuck: "a-deployment-is-stuck";
        AddressFailing: "an-address-of-a-service-does-not-work";
        DataLost: "a-service-lost-its-data";
        AtRisk: "a-service-would-not-survive-the-loss-of-its-machine";
        VolumeDetached: "a-service-has-a-detached-volume";
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_a_runbook() {
        let page =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/runbooks.md")).unwrap();
        let link = |title: &str| {
            format!("runbooks.md#{}", title.to_lowercase().replace(' ', "-").replace(['\'', ','], ""))
        };
        for kind in Kind::ALL {
            let mut sections = page.split("\n### ").filter_map(|section| section.split_once('\n'));
            let text = sections.find(|(title, _)| link(title) == kind.runbook()).map_or("", |(_, text)| text);
            for part in [&format!("`{}`", kind.name()), "**Check:**", "**Repair:**"] {
                assert!(text.contains(part), "{} lacks {part}", kind.runbook());
            }
        }
    }
}
