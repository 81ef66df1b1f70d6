//! An insertion-ordered map keyed by agent ID.

use std::fmt;

use imbl::OrdMap;
use mesos_api::v1::AgentId;

/// A persistent map from agent IDs to values, in insertion order. Updates take logarithmic time, and clones
/// share their structure.
#[derive(Clone)]
pub struct ByAge<V> {
    by_id: OrdMap<AgentId, (u64, V)>,
    by_age: OrdMap<u64, AgentId>,
    next: u64,
}

impl<V> Default for ByAge<V> {
    fn default() -> Self {
        ByAge { by_id: OrdMap::new(), by_age: OrdMap::new(), next: 0 }
    }
}

impl<V: Clone> ByAge<V> {
    /// Inserts an agent as the newest entry, even if it is already present.
    pub fn insert(&mut self, id: AgentId, value: V) {
        if let Some((age, _)) = self.by_id.insert(id.clone(), (self.next, value)) {
            self.by_age.remove(&age);
        }
        self.by_age.insert(self.next, id);
        self.next += 1;
    }

    /// Removes an agent and returns its value, if it is present.
    pub fn remove(&mut self, id: &AgentId) -> Option<V> {
        let (age, value) = self.by_id.remove(id)?;
        self.by_age.remove(&age);
        Some(value)
    }

    /// Removes the oldest agent.
    pub fn pop(&mut self) -> Option<(AgentId, V)> {
        let id = self.by_age.get_min()?.1.clone();
        self.remove(&id).map(|value| (id, value))
    }

    /// The value of an agent, if it is present.
    pub fn get(&self, id: &AgentId) -> Option<&V> {
        self.by_id.get(id).map(|(_, value)| value)
    }

    /// Does not change the agent's position.
    pub fn get_mut(&mut self, id: &AgentId) -> Option<&mut V> {
        self.by_id.get_mut(id).map(|(_, value)| value)
    }

    /// Whether the agent is present.
    pub fn contains_key(&self, id: &AgentId) -> bool {
        self.by_id.contains_key(id)
    }

    /// The number of agents.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there are no agents.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (&AgentId, &V)> {
        self.by_age.values().filter_map(|id| Some((id, self.get(id)?)))
    }

    /// Oldest first.
    pub fn keys(&self) -> impl Iterator<Item = &AgentId> {
        self.by_age.values()
    }

    /// Oldest first.
    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

/// Equal if the entries and their order are equal.
impl<V: Clone + PartialEq> PartialEq for ByAge<V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<V: Clone + fmt::Debug> fmt::Debug for ByAge<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<V: Clone> FromIterator<(AgentId, V)> for ByAge<V> {
    fn from_iter<I: IntoIterator<Item = (AgentId, V)>>(all: I) -> Self {
        let mut map = ByAge::default();
        for (id, value) in all {
            map.insert(id, value);
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_are_ordered_by_insertion() {
        let mut map: ByAge<u8> =
            [("b", 1), ("a", 2), ("c", 3), ("b", 4)].map(|(id, n)| (id.into(), n)).into_iter().collect();
        if let Some(n) = map.get_mut(&"a".into()) {
            *n = 9;
        }
        assert_eq!(map.iter().map(|(id, _)| id.value.as_str()).collect::<Vec<_>>(), ["a", "c", "b"]);
        assert_eq!(map.values().copied().collect::<Vec<_>>(), [9, 3, 4]);
        let same: ByAge<u8> = map.iter().map(|(id, n)| (id.clone(), *n)).collect();
        assert_eq!(map, same, "removed agents make no difference");
        assert_eq!(map.remove(&"c".into()), Some(3));
        assert_ne!(map, same);
        assert_eq!(map.pop(), Some(("a".into(), 9)));
        assert_eq!((map.len(), map.pop(), map.pop()), (1, Some(("b".into(), 4)), None));
    }
}
