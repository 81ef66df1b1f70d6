//! A cluster of three real masters, with agents and frameworks that this process emulates. Tasks only sleep.

mod frameworks;
mod masters;
mod racks;

pub use frameworks::{Frameworks, Load};
pub use masters::Group;
pub use racks::Racks;
