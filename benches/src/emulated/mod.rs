//! A cluster of three real masters, with agents and frameworks emulated in this process. Tasks only sleep.

mod frameworks;
mod masters;
mod racks;

pub use frameworks::{Frameworks, Load};
pub use masters::Group;
pub use racks::Racks;
