//! Translates files of the [Compose specification](https://compose-spec.io) into the specs of services.
//! It runs in the client, and reads only local files.
//!
//! | module | contents |
//! | --- | --- |
//! | `load` | YAML, variables, the specification's keys, and merging. The result is one tree |
//! | `node` | that tree, which records the keys that were read |
//! | `translate` | turns each service into a spec |
//! | `budget` | the limit on what a project expands to |
//! | `diagnostic` | errors and warnings, with their files and lines |
//!
//! Every key that the translation did not read is refused or becomes a warning, unless it is known to have no effect.
//!
//! ```
//! use mesos_compose::{File, Options, Project, Target};
//!
//! let text = "services: {web: {image: 'nginx:${TAG:-1}', ports: ['80:80']}}".to_owned();
//! let project = Project::load(&[File { path: "shop/compose.yaml".into(), text }], &Options::default())?;
//! assert_eq!(project.name(), "shop");
//! let stack = project.translate(&Target { group: "/shop".to_owned(), ..Target::default() })?;
//! let (id, web) = stack.services.first_key_value().unwrap();
//! assert_eq!((id.as_str(), &*web.template.image.as_ref().unwrap().name), ("/shop/web", "nginx:1"));
//! # Ok::<(), mesos_compose::Error>(())
//! ```

mod budget;
mod diagnostic;
mod id;
mod load;
mod node;
#[cfg(test)]
mod tests;
mod translate;

pub use diagnostic::{Diagnostic, Error};
pub use load::{File, Options, Project};
pub use translate::{Build, SecretStore, Stack, StackNetwork, Target};
