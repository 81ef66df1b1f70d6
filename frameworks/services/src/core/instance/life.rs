//! The life of an instance.
//!
//! ```text
//!  launch ──► Active ──► Withdrawn ──► Killing ──► Waiting ──► launch
//!              ▲  │                                (only with volumes; any other instance is removed)
//!              │  ▼
//!           Unreachable ──► Replaced
//! ```
//!
//! A kill or the end of the task can come in any state but `Waiting`, and a replaced instance may return too.

use mesos_api::Timestamp;
use serde::{Deserialize, Serialize};

/// What the scheduler has done about an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredLife", into = "StoredLife")]
pub(crate) enum Life {
    /// Launched and reachable.
    #[default]
    Active,
    /// It gets no new traffic, and runs until the routers and their clients have moved on.
    Withdrawn { kill_at: Timestamp },
    /// `since` is the latest kill request.
    Killing { since: Timestamp },
    /// It still holds its place in the service.
    Unreachable { since: Timestamp },
    /// Unreachable for long enough to get a replacement.
    Replaced { unreachable_since: Timestamp },
    /// Terminated, with its volumes kept for the next launch.
    Waiting,
}

impl Life {
    /// Returns since when the instance has been unreachable, with or without a replacement.
    pub(crate) fn unreachable_since(self) -> Option<Timestamp> {
        match self {
            Life::Unreachable { since } | Life::Replaced { unreachable_since: since } => Some(since),
            _ => None,
        }
    }

    /// Returns when a withdrawn instance is killed.
    pub(crate) fn kill_at(self) -> Option<Timestamp> {
        match self {
            Life::Withdrawn { kill_at } => Some(kill_at),
            _ => None,
        }
    }

    /// Returns the time that this state's timeout refers to.
    pub(crate) fn time_mut(&mut self) -> Option<&mut Timestamp> {
        match self {
            Life::Withdrawn { kill_at: time }
            | Life::Killing { since: time }
            | Life::Unreachable { since: time }
            | Life::Replaced { unreachable_since: time } => Some(time),
            Life::Active | Life::Waiting => None,
        }
    }
}

/// How far the latest launch has proved itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "bool", into = "bool")]
pub(crate) enum Trial {
    /// Not ready, or on an agent that could not report a crash.
    #[default]
    Pending,
    /// Ready without interruption. This is not stored, so a new scheduler begins the trial again.
    Running { since: Timestamp },
    /// It has stayed ready for the minimum time: it is *stable*. Only the next launch changes that.
    Passed,
}

/// What becomes of an instance's own volumes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredData", into = "StoredData")]
pub(crate) enum Data {
    /// They outlive its tasks.
    #[default]
    Kept,
    /// Their agent was marked gone. The instance waits until they return, or are abandoned.
    Lost,
    /// They are destroyed when the task has terminated: on request, or because its command has never run.
    Discarded,
}

// These types keep the storage format of 1.0.0, because other masters may still run that release during an upgrade.

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredLife {
    phase: StoredPhase,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stop_at: Option<Timestamp>,
}

#[derive(Serialize, Deserialize)]
enum StoredPhase {
    Active,
    Leaving(Timestamp),
    Away(Timestamp),
    Inactive(Timestamp),
    Waiting,
}

impl From<StoredLife> for Life {
    fn from(stored: StoredLife) -> Life {
        match (stored.phase, stored.stop_at) {
            (StoredPhase::Active, None) => Life::Active,
            (StoredPhase::Active, Some(kill_at)) => Life::Withdrawn { kill_at },
            (StoredPhase::Leaving(since), _) => Life::Killing { since },
            (StoredPhase::Away(since), _) => Life::Unreachable { since },
            (StoredPhase::Inactive(unreachable_since), _) => Life::Replaced { unreachable_since },
            (StoredPhase::Waiting, _) => Life::Waiting,
        }
    }
}

impl From<Life> for StoredLife {
    fn from(life: Life) -> StoredLife {
        let phase = match life {
            Life::Active | Life::Withdrawn { .. } => StoredPhase::Active,
            Life::Killing { since } => StoredPhase::Leaving(since),
            Life::Unreachable { since } => StoredPhase::Away(since),
            Life::Replaced { unreachable_since } => StoredPhase::Inactive(unreachable_since),
            Life::Waiting => StoredPhase::Waiting,
        };
        StoredLife { phase, stop_at: life.kill_at() }
    }
}

impl From<bool> for Trial {
    fn from(is_stable: bool) -> Trial {
        if is_stable { Trial::Passed } else { Trial::Pending }
    }
}

impl From<Trial> for bool {
    fn from(trial: Trial) -> bool {
        trial == Trial::Passed
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredData {
    is_wiped: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_lost: bool,
}

impl From<StoredData> for Data {
    fn from(stored: StoredData) -> Data {
        if stored.is_wiped {
            Data::Discarded
        } else if stored.is_lost {
            Data::Lost
        } else {
            Data::Kept
        }
    }
}

impl From<Data> for StoredData {
    fn from(data: Data) -> StoredData {
        StoredData { is_wiped: data == Data::Discarded, is_lost: data == Data::Lost }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::Instance;
    use super::*;

    #[test]
    fn each_state_has_the_stored_form_of_the_first_release() {
        let time = Timestamp(1_000);
        let lives = [
            (Life::Active, json!({"phase": "Active"})),
            (Life::Withdrawn { kill_at: time }, json!({"phase": "Active", "stopAt": time})),
            (Life::Killing { since: time }, json!({"phase": {"Leaving": time}})),
            (Life::Unreachable { since: time }, json!({"phase": {"Away": time}})),
            (Life::Replaced { unreachable_since: time }, json!({"phase": {"Inactive": time}})),
            (Life::Waiting, json!({"phase": "Waiting"})),
        ];
        for (life, fields) in lives {
            let mut stored = json!({
                "id": "web.instance-1", "launches": 1, "agentId": "a", "host": "a", "role": "*", "version": time, "templateId": time,
                "stagedAt": time, "sequence": 1, "task": null, "isWiped": false, "isLost": true, "isStable": true, "isEvicted": true,
            });
            stored.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            let instance: Instance = serde_json::from_str(&stored.to_string()).unwrap();
            assert_eq!((instance.life, instance.trial, instance.data), (life, Trial::Passed, Data::Lost));
            assert_eq!(
                serde_json::from_str::<Value>(&serde_json::to_string(&instance).unwrap()).unwrap(),
                stored
            );
        }
    }
}
