//! The steps of an attempt and the resources that they hold. The job's first worker keeps the ledger.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_batch_api::{Exit, NodeShare, State, StepRow};

use super::messages::StepResult;
use super::placement::Free;
use super::{Grant, PlacementError, StepNode, StepRequest};

/// The rows are part of every report to the queue, so only the latest are kept.
const ROWS_MAX: usize = 256;
const NAME_CHARS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Ledger {
    next_id: u32,
    held: BTreeMap<u32, Vec<StepNode>>,
    rows: Vec<StepRow>,
}

impl Ledger {
    /// Returns `None` while other steps hold the resources.
    pub(super) fn create(
        &mut self,
        request: &StepRequest,
        job: &[NodeShare],
        now: Timestamp,
    ) -> Result<Option<Grant>, PlacementError> {
        let Some(nodes) = request.place(job, &self.free(job))? else { return Ok(None) };
        let id = self.next_id;
        self.next_id += 1;
        if !request.overlaps {
            let mut held = nodes.clone();
            if request.gpus.is_none() {
                held.iter_mut().for_each(|node| node.gpus.clear());
            }
            self.held.insert(id, held);
        }
        if self.rows.len() == ROWS_MAX {
            self.rows.remove(self.rows.iter().position(|row| row.state.is_terminal()).unwrap_or(0));
        }
        self.rows.push(StepRow {
            id,
            name: request.name.chars().take(NAME_CHARS_MAX).collect(),
            state: State::Running,
            hosts: nodes.iter().map(|node| job[node.index].host.clone()).collect(),
            tasks: nodes.iter().map(|node| node.tasks).sum(),
            cpus: nodes.iter().map(|node| node.millicpus).sum::<u64>() as f64 / 1000.0,
            started_at: now,
            ..Default::default()
        });
        Ok(Some(Grant { id, nodes }))
    }

    fn free(&self, job: &[NodeShare]) -> Vec<Free> {
        let mut free: Vec<Free> = job.iter().map(Free::all_of).collect();
        for node in self.held.values().flatten() {
            free[node.index].millicpus -= node.millicpus;
            free[node.index].gpus.retain(|gpu| !node.gpus.contains(gpu));
        }
        free
    }

    /// Frees a step's resources. Without a result, its client has gone and its ranks are killed.
    pub(super) fn finish(&mut self, id: u32, result: Option<StepResult>, now: Timestamp) {
        self.held.remove(&id);
        if let Some(row) = self.rows.iter_mut().find(|row| row.id == id) {
            close(row, result, now);
        }
    }

    pub(super) fn rows(&self) -> &[StepRow] {
        &self.rows
    }

    /// Returns the rows of an attempt that has ended.
    pub(super) fn into_rows(mut self, now: Timestamp) -> Vec<StepRow> {
        self.rows.iter_mut().filter(|row| !row.state.is_terminal()).for_each(|row| close(row, None, now));
        self.rows
    }
}

fn close(row: &mut StepRow, result: Option<StepResult>, now: Timestamp) {
    let StepResult { exit, usage, state } = result.unwrap_or_else(StepResult::killed);
    row.state = state.unwrap_or(match exit {
        Exit { code: 0, signal: 0 } => State::Completed,
        Exit { signal: 0, .. } => State::Failed,
        _ => State::Cancelled,
    });
    (row.exit, row.usage, row.ended_at) = (exit, usage, Some(now));
}

#[cfg(test)]
mod tests {
    use mesos_batch_api::Gpus;

    use super::*;

    fn create(ledger: &mut Ledger, edit: impl Fn(&mut StepRequest)) -> Result<Option<Grant>, PlacementError> {
        let job = ["a", "b"].map(|host| NodeShare {
            host: host.into(),
            tasks: 2,
            cpus: 4.0,
            gpus: 2,
            ..Default::default()
        });
        let mut request = StepRequest::default();
        edit(&mut request);
        ledger.create(&request, &job, Timestamp(1))
    }

    /// Returns the index and the number of ranks of each node.
    fn layout(edit: impl Fn(&mut StepRequest)) -> Vec<(usize, u32)> {
        let grant = create(&mut Ledger::default(), edit).unwrap().unwrap();
        grant.nodes.iter().map(|node| (node.index, node.tasks)).collect()
    }

    #[test]
    fn ranks_are_spread_over_the_nodes() {
        assert_eq!(layout(|_| ()), [(0, 2), (1, 2)]);
        assert_eq!(layout(|it| it.tasks = Some(1)), [(0, 1)]);
        assert_eq!(layout(|it| it.tasks = Some(3)), [(0, 2), (1, 1)]);
        assert_eq!(layout(|it| it.tasks = Some(6)), [(0, 3), (1, 3)]);
        assert_eq!(layout(|it| it.tasks_per_node = Some(1)), [(0, 1), (1, 1)]);
        assert_eq!(layout(|it| (it.tasks, it.tasks_per_node) = (Some(4), Some(1))), [(0, 2), (1, 2)]);
        assert_eq!(layout(|it| it.cpus_per_task = Some(1.0)), [(0, 4), (1, 4)]);
        assert_eq!(layout(|it| it.required_nodes = vec!["b".into()]), [(1, 2)]);
        assert_eq!(layout(|it| it.excluded_nodes = vec!["a".into()]), [(1, 2)]);
    }

    #[test]
    fn a_step_that_can_never_fit_is_refused() {
        let refusal = |edit: fn(&mut StepRequest)| create(&mut Ledger::default(), edit).unwrap_err();
        assert_eq!(
            refusal(|it| it.nodes = Some(3)),
            PlacementError::TooManyNodes { wanted: 3, available: 2 }
        );
        assert_eq!(
            refusal(|it| it.required_nodes = vec!["c".into()]),
            PlacementError::UnknownNode("c".into())
        );
        let too_large = PlacementError::TooLarge { cpus: 8.0, gpus: 4, nodes: 2 };
        assert_eq!(refusal(|it| it.tasks = Some(u32::MAX)), too_large);
        assert_eq!(refusal(|it| it.cpus_per_task = Some(5.0)), too_large);
        assert_eq!(refusal(|it| it.gpus = Some(Gpus::Total(5))), too_large);
    }

    #[test]
    fn a_step_holds_whole_nodes_unless_it_overlaps() {
        let ledger = &mut Ledger::default();
        let next = |ledger: &mut Ledger| {
            create(ledger, |it| it.tasks = Some(1)).unwrap().map(|it| it.nodes[0].index)
        };
        assert_eq!([next(ledger), next(ledger), next(ledger)], [Some(0), Some(1), None]);
        assert!(create(ledger, |it| it.overlaps = true).unwrap().is_some());
        ledger.finish(1, None, Timestamp(2));
        assert_eq!(next(ledger), Some(1));
    }

    #[test]
    fn exact_steps_get_distinct_gpus() {
        let ledger = &mut Ledger::default();
        let one =
            |it: &mut StepRequest| (it.tasks, it.is_exact, it.gpus) = (Some(1), true, Some(Gpus::PerTask(1)));
        let grants = std::iter::from_fn(|| create(ledger, one).unwrap());
        let gpus: Vec<_> = grants.map(|it| (it.nodes[0].index, it.nodes[0].gpus[0])).collect();
        assert_eq!(gpus, [(0, 0), (0, 1), (1, 0), (1, 1)]);
    }

    #[test]
    fn the_oldest_ended_rows_are_dropped() {
        let mut ledger = Ledger::default();
        create(&mut ledger, |it| it.overlaps = true).unwrap();
        for id in 1..1000 {
            create(&mut ledger, |_| ()).unwrap();
            ledger.finish(id, Some(StepResult::default()), Timestamp(2));
        }
        let rows = ledger.into_rows(Timestamp(3));
        assert_eq!((rows.len(), rows[0].id, rows[0].state), (ROWS_MAX, 0, State::Cancelled));
    }
}
