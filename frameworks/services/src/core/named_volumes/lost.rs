//! Volumes whose agent was marked gone.
//!
//! 1. The name of a lost volume gets no empty one. Its services wait until it returns, is imported, or is abandoned. An instance with
//!    volumes of its own is not replaced until then.
//! 2. Only its owner abandons it, through a service of its own stack. Outside teams that is the admin, who has done so by marking the agent gone.
//! 3. The one-off services that mount it, or need a service that does, then run again, because their results were in it.

use std::collections::BTreeSet;

use super::{NamedVolume, NamedVolumes, mounted};
use crate::core::instance::Data;
use crate::core::{Instance, Request, Services, Timestamp};
use crate::spec::{Invalid, PathId, ServiceSpec};
use crate::stacks::Cause;

impl NamedVolumes {
    /// Returns the lost volume that the services of `path` wait for.
    pub(super) fn awaited_at(&self, path: &str) -> Option<&NamedVolume> {
        let has_other = self.attached.contains_key(path) || self.detached_at(path).next().is_some();
        self.lost.get(path).filter(|it| !it.is_abandoned && !has_other)
    }

    /// Returns the paths of the lost volumes that the service `id` waits for.
    fn awaited_by(&self, id: &PathId, service: &ServiceSpec) -> Vec<String> {
        mounted(id, service).into_iter().filter(|path| self.awaited_at(path).is_some()).collect()
    }
}

/// Returns whether `service` mounts the volume `path` as an external one.
fn is_borrowed(service: &ServiceSpec, path: &str) -> bool {
    service.template.volumes.values().any(|mount| mount.is_external() && mount.name == path)
}

impl Services {
    fn lost_instances(&self, id: &PathId) -> impl Iterator<Item = &Instance> {
        self.all
            .get(id)
            .into_iter()
            .flat_map(|it| it.instances.values())
            .filter(|instance| instance.data == Data::Lost && instance.spare_since.is_none())
    }

    /// Says which lost volume the service `id` waits for, and how to go on.
    pub(in crate::core) fn describe_loss(&self, id: &PathId, service: &ServiceSpec) -> Option<String> {
        let abandon = format!("an empty one with `mesos volumes abandon {id}`");
        let Some(path) = self.named_volumes.awaited_by(id, service).into_iter().next() else {
            let host = &self.lost_instances(id).next()?.host;
            return Some(format!("the volume of an instance was lost with {host}. Replace it by {abandon}"));
        };
        let host = &self.named_volumes.awaited_at(&path)?.host;
        let restore =
            format!("the volume {path} was lost with {host}. Restore it with `mesos volumes import {path}`");
        if is_borrowed(service, &path) {
            return Some(format!("{restore}, or abandon it in its own stack"));
        }
        Some(format!("{restore}, or start on {abandon}"))
    }

    /// Refuses a change that could only wait for a lost volume. A new service waits, because only a service can abandon one.
    pub(in crate::core) fn check_lost_volumes(&self, request: &Request) -> Result<(), Invalid> {
        if !matches!(request.cause, Cause::Deploy | Cause::Update | Cause::Restart)
            || !request.abandoned.is_empty()
        {
            return Ok(());
        }
        for (id, service) in &request.services {
            if let Some(service) = service
                && service.instances > 0
                && self.has_service(id)
                && let Some(why) = self.describe_loss(id, service)
            {
                return Err(Invalid::value("/template/volumes", why));
            }
        }
        Ok(())
    }

    /// Returns the request that starts the service `id` on empty volumes. `None` if it waits for no lost volume.
    pub(crate) fn abandon_request(&self, id: &PathId) -> Option<Request> {
        let (managed, stack, spec) = (self.all.get(id)?, self.stack_of(id)?, self.spec(id)?);
        let mut request = Request { cause: Cause::Restart, ..Request::default() };
        for service in [managed.target_spec(), &spec.effective(id)] {
            let awaited = self.named_volumes.awaited_by(id, service);
            request.abandoned.extend(awaited.into_iter().filter(|path| !is_borrowed(service, path)));
        }
        request.abandoned.extend(self.lost_instances(id).map(|instance| instance.id.to_string()));
        if request.abandoned.is_empty() {
            return None;
        }
        let users = self.users_of(id, &request.abandoned);
        for (other, spec) in stack.specs_of(stack.latest()).filter(|(other, _)| users.contains(other)) {
            if spec.written.mode.is_once() && spec.written.instances > 0 {
                request.services.insert(other.clone(), Some(ServiceSpec::clone(&spec.written)));
            }
        }
        request.services.insert(id.clone(), Some(spec.written.with_instances(spec.written.instances.max(1))));
        Some(request)
    }

    /// Returns the services in the stack of `id` that have one of the volumes or instances in `paths`, or need such a service, directly or not.
    fn users_of(&self, id: &PathId, paths: &BTreeSet<String>) -> BTreeSet<&PathId> {
        let mut users = BTreeSet::new();
        let Some(stack) = self.stack_of(id) else { return users };
        loop {
            let n_before = users.len();
            for (id, spec) in stack.specs_of(stack.latest()) {
                let mounts = self.all.get(id).is_some_and(|it| {
                    paths.iter().any(|path| it.mounts(id, path) || it.instances.contains_key(path.as_str()))
                });
                if mounts || spec.written.needs.keys().any(|need| users.contains(need)) {
                    users.insert(id);
                }
            }
            if users.len() == n_before {
                return users;
            }
        }
    }

    /// Rule 2: abandons the lost volumes that services outside teams wait for. `has_team` takes a role.
    pub(crate) fn abandon_outside_teams(&mut self, has_team: impl Fn(&str) -> bool, now: Timestamp) {
        for id in Vec::from_iter(self.queued.iter().cloned()) {
            let Some(service) = self.all.get(&id).map(|it| it.target_spec()) else { continue };
            if service.role().is_some_and(&has_team) {
                continue;
            }
            // A copy or a one-off command must not succeed on an empty volume.
            let may_start_empty = !service.is_volume_holder() && !service.mode.is_once();
            let request = self.abandon_request(&id).filter(|_| may_start_empty);
            for instance in Vec::from_iter(self.lost_instances(&id).map(|it| it.id.clone())) {
                self.abandon_instance(&instance, now);
            }
            let Some(mut request) = request else { continue };
            // A restart would acknowledge the loss, which nobody may have seen yet.
            request.services.remove(&id);
            if let Err(error) = self.update(&request, &format!("abandon-{}", now.0), now) {
                tracing::warn!(service = %id, %error, "cannot abandon a lost volume");
            }
        }
    }

    /// Lets `path` get an empty volume. Nothing is destroyed: if the lost volume returns, it is detached.
    pub(in crate::core) fn abandon_named_volume(&mut self, path: &str) {
        if let Some(volume) = self.named_volumes.lost.get_mut(path) {
            volume.is_abandoned = true;
            self.dirty.volumes = true;
        }
    }
}
