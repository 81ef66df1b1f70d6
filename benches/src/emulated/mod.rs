//! A cluster of three real masters, with agents and frameworks emulated in this process. Tasks only sleep.

mod frameworks;
mod racks;

pub use frameworks::{Frameworks, Load};
pub use racks::Racks;
