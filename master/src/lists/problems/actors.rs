//! The actors that a program has placed with `mesos-actors`. Those of a team are services, and have the problems of services.

use mesos_api::inspection;
use mesos_api::v1::TaskState;

use super::{Kind, Problem, ViewSnapshot};

/// An actor's executor reports its task as unhealthy while the actor makes no progress on one message.
pub(super) fn stuck(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let programs =
        seen.snapshot.frameworks.values().filter(|framework| inspection::is_supported_by(&framework.info));
    programs.flat_map(|program| {
        let running = program.tasks.values().filter(|task| task.state() == TaskState::TaskRunning);
        running.filter_map(|task| {
            let brief = task.brief();
            Some(Problem {
                key: format!("stuck {} {}", program.id, task.task_id),
                what: format!("The actor {} of {} is stuck", brief.name, program.info.name),
                detail: brief.symptom.as_deref()?.to_owned(),
                link: format!("#/frameworks/{}", program.id),
                see: "Framework",
                command: format!("mesos frameworks id:{}", program.id),
                ..Problem::new(Kind::ActorStuck)
            })
        })
    })
}
