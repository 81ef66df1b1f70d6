//! Finds the volume that an `external` volume means. The specification says that such a volume is never created.

use super::Service;
use crate::diagnostic::Result;
use crate::id::id_segment;
use crate::node::Node;

/// How a name fits the path of a volume, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    /// The stack's own volume has the name.
    Own,
    /// The name says which stack has the volume: `shop/data` or Docker's `shop_data` for `data`, or a volume of `shop` that is itself
    /// called `shop_data`.
    WithStack,
    /// Another stack's volume has the name. That is only suggested: any stack can get a volume of this name later.
    Bare,
}

/// `group` is the ID of the stack that uses `name`.
fn fit(name: &str, path: &str, group: &str) -> Option<Fit> {
    let (stack, volume) = path.rsplit_once('/')?;
    let stack_name = stack.rsplit('/').next()?;
    if name == volume {
        let has_stack_name = id_segment(name).starts_with(&format!("{stack_name}-"));
        return Some(match (stack == group, has_stack_name) {
            (true, _) => Fit::Own,
            (false, true) => Fit::WithStack,
            (false, false) => Fit::Bare,
        });
    }
    let project = name.strip_suffix(volume)?.strip_suffix(['_', '/'])?;
    let is_of_stack = project == stack || stack_name == id_segment(project);
    is_of_stack.then_some(Fit::WithStack)
}

impl Service<'_> {
    /// Under Docker, projects that give their volumes the same `name` share one volume.
    pub(super) fn check_name_is_free(&self, name: &str, node: &Node) {
        let is_other =
            |path: &&String| fit(name, path, &self.target.group).is_some_and(|fit| fit != Fit::Own);
        if let Some(other) = self.target.volumes.iter().find(is_other) {
            self.warn(
                node,
                format!(
                    "this stack has its own volume `{name}`; add `external: true` to mount {other} instead"
                ),
            );
        }
    }

    /// Returns the name that a mount of the spec has for the external volume `name`, which `node` declares.
    pub(super) fn external_volume(&mut self, name: &str, node: &Node) -> Result<String> {
        let group = &self.target.group;
        let fits = Vec::from_iter(
            self.target.volumes.iter().filter_map(|path| Some((fit(name, path, group)?, path))),
        );
        let best = fits.iter().map(|(fit, _)| *fit).min();
        let paths =
            Vec::from_iter(fits.iter().filter(|(fit, _)| Some(*fit) == best).map(|(_, path)| path.as_str()));
        match paths[..] {
            [] => {
                self.unmet.push(node.diagnostic(format!(
                    "the team has no volume `{name}`; `mesos volumes` lists them. Remove `external` to let this stack create it"
                )));
                // For the plan of a dry run.
                Ok(name.rsplit('/').next().unwrap_or(name).to_owned())
            }
            [path] if best != Some(Fit::Bare) => {
                let own_name =
                    path.rsplit_once('/').filter(|(stack, _)| stack == group).map(|(_, name)| name);
                Ok(own_name.unwrap_or(path).to_owned())
            }
            _ => Err(node
                .diagnostic(format!("`{name}` could be {}; put the path into `name`", paths.join(" or ")))),
        }
    }
}
