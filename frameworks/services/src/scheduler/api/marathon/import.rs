//! The definitions that `mesos deploy` sends to the stacks API.

use std::collections::BTreeMap;

use mesos_services_api::marathon::groups::GroupReader;
use serde_json::{Map, Value};

use super::definition::{self, RequestBudget, refuse_ignored};
use super::{ApiError, Call, Group, GroupEdits, id_in};
use crate::access;
use crate::core::{Request, SERVICES_MAX};
use crate::spec::{Invalid, PathId};
use crate::stacks::Cause;

impl Call<'_, '_> {
    /// See [`Change::Import`](crate::stacks::Change::Import).
    pub(in crate::scheduler::api) fn import(
        &self,
        apps: Vec<Map<String, Value>>,
        groups: &[Map<String, Value>],
        prune: Option<PathId>,
    ) -> Result<(Request, GroupEdits), ApiError> {
        let (mut request, edits) = (
            Request { cause: Cause::Deploy, prunes: true, ..Request::default() },
            self.import_groups(groups)?,
        );
        let mut budget = RequestBudget::default();
        for app in apps {
            let id = id_in(&app, &PathId::root())?;
            self.check_change(&id)?;
            let read = definition::read_within(app, &PathId::root(), &mut budget);
            let (_, spec) = read.map_err(|invalid| invalid.within(&format!("{id}: ")))?;
            if request.services.insert(id.clone(), Some(spec)).is_some() {
                return Err(Invalid::value("/id", format!("`{id}` is listed twice")).into());
            }
        }
        refuse_ignored(budget.ignored)?;
        let is_stack = |group: &PathId| {
            *group != PathId::root() && !access::is_team(&self.permissions, &group.joined("/"))
        };
        let mut sizes = BTreeMap::<_, usize>::new();
        request.services.keys().for_each(|id| *sizes.entry(id.parent()).or_default() += 1);
        request.new_stacks = sizes
            .into_iter()
            .filter(|(id, n)| is_stack(id) && *n <= SERVICES_MAX)
            .map(|(id, _)| id)
            .collect();
        if let Some(group) = prune {
            let existing: Vec<_> = self
                .scheduler
                .services
                .visible_within(&group, &self.permissions)
                .map(|(id, _)| id.clone())
                .collect();
            if existing.is_empty() && !request.services.keys().any(|id| id.is_within(&group)) {
                return Err(ApiError::new(
                    404,
                    format!("--prune: the group {group} has no apps, here or in the files"),
                ));
            }
            existing.into_iter().for_each(|id| _ = request.services.entry(id).or_insert(None));
        }
        Ok((request, edits))
    }

    /// Returns the settings that differ from the current settings.
    fn import_groups(&self, groups: &[Map<String, Value>]) -> Result<GroupEdits, ApiError> {
        let old = &self.scheduler.adapter.groups;
        let has_no_apps =
            |_: &PathId, _: &mut Map<String, Value>| Err(Invalid::value("/groups", "must have no apps"));
        let mut reader = GroupReader::new(&old.settings, &has_no_apps);
        for group in groups {
            reader.read(group, &id_in(group, &PathId::root())?)?;
        }
        let mut edits = reader.finish().groups;
        edits.retain(|id, new| Group::effect(new.as_ref()) != Group::effect(old.settings.get(id)));
        Ok(edits)
    }
}
