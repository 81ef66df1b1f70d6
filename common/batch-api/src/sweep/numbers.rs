//! A task is known by its values and keeps its index, so that a sweep can grow.

use std::collections::{BTreeMap, VecDeque};

use super::Sweep;
use crate::IndexSet;

impl Sweep {
    /// Returns the indices of all combinations.
    pub fn indices(&self) -> IndexSet {
        if self.positions.is_empty() {
            return (1..=self.n_combinations().unwrap_or(u32::MAX)).into();
        }
        (1..).zip(&self.positions).filter(|(_, position)| **position != 0).map(|(index, _)| index).collect()
    }

    /// Gives each combination the index that it has had in the `earlier` versions of the sweep, and the others the next free indices.
    /// Equal combinations keep their order.
    pub fn number_after(&mut self, earlier: &[Sweep]) {
        self.positions = Vec::new();
        let Some(latest) = earlier.last() else { return };
        if latest.parameters == self.parameters {
            return self.positions.clone_from(&latest.positions);
        }
        let mut by_index = BTreeMap::new();
        for sweep in earlier {
            by_index.extend(sweep.indices().iter().map(|index| (index, sweep.values(index))));
        }
        let mut positions = vec![0; by_index.keys().next_back().map_or(0, |index| *index as usize)];
        let mut by_values = BTreeMap::<_, VecDeque<u32>>::new();
        for (index, values) in by_index {
            by_values.entry(values).or_default().push_back(index);
        }
        for position in 1..=self.n_combinations().unwrap_or(0) {
            match by_values.get_mut(&self.combination(position)).and_then(VecDeque::pop_front) {
                Some(index) => positions[index as usize - 1] = position,
                None => positions.push(position),
            }
        }
        if !(1..).zip(&positions).all(|(index, position)| index == *position) {
            self.positions = positions;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::parameter;
    use super::*;

    #[test]
    fn a_task_keeps_its_index_and_no_index_gets_other_values() {
        let mut versions = Vec::new();
        let mut submit = |lines: &[&str]| {
            let mut sweep = Sweep { parameters: vec![parameter("", lines)], ..Sweep::default() };
            sweep.number_after(&versions);
            let tasks = Vec::from_iter(sweep.indices().iter().map(|index| sweep.path("{#}{}", index)));
            versions.push(sweep);
            tasks.join(" ")
        };
        assert_eq!(submit(&["a", "b"]), "1a 2b");
        assert_eq!(submit(&["a", "b", "c"]), "1a 2b 3c");
        assert_eq!(submit(&["d", "b", "b"]), "2b 4d 5b");
        assert_eq!(submit(&["d", "b", "b"]), "2b 4d 5b");
        assert_eq!(submit(&["c", "e", "a"]), "1a 3c 6e");
    }
}
