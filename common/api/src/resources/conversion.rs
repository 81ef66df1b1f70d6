//! What an operation on resources replaces.

use super::{Entry, ResourceError, Resources};
use crate::v1::offer::{Operation, operation};
use crate::v1::{Resource, value};

/// An operation: replaces some resources by others.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conversion {
    /// The resources that it removes.
    pub consumed: Resources,
    /// The resources that it adds instead.
    pub converted: Resources,
}

impl Conversion {
    /// What an operation does, whether it is allowed or not.
    ///
    /// # Errors
    /// If it is not about reservations and volumes, or is malformed.
    pub fn of(operation: &Operation) -> Result<Conversion, String> {
        use operation::Type;
        let kind = operation.r#type();
        let missing = || {
            let name = kind.as_str_name();
            format!("The operation is of type {name} but has no '{}'", name.to_ascii_lowercase())
        };
        match kind {
            Type::Reserve => {
                let reserve = operation.reserve.as_ref().ok_or_else(missing)?;
                if reserve.source.is_empty() {
                    return made(&reserve.resources, Entry::unreserved);
                }
                let (consumed, converted) = (read(&reserve.source)?, read(&reserve.resources)?);
                Ok(Conversion {
                    consumed: consumed.into_iter().collect(),
                    converted: converted.into_iter().collect(),
                })
            }
            Type::Unreserve => {
                let unreserve = operation.unreserve.as_ref().ok_or_else(missing)?;
                Ok(made(&unreserve.resources, Entry::unreserved)?.undone())
            }
            Type::Create => {
                made(&operation.create.as_ref().ok_or_else(missing)?.volumes, Entry::without_volume)
            }
            Type::Destroy => {
                let destroy = operation.destroy.as_ref().ok_or_else(missing)?;
                Ok(made(&destroy.volumes, Entry::without_volume)?.undone())
            }
            Type::GrowVolume => {
                let grow = operation.grow_volume.as_ref().ok_or_else(missing)?;
                let (volume, addition) = (one(&grow.volume)?, one(&grow.addition)?);
                let grown = resized(&volume, amount(&grow.volume) + amount(&grow.addition))?;
                Ok(Conversion {
                    consumed: [volume, addition].into_iter().collect(),
                    converted: [grown].into_iter().collect(),
                })
            }
            Type::ShrinkVolume => {
                let shrink = operation.shrink_volume.as_ref().ok_or_else(missing)?;
                let volume = one(&shrink.volume)?;
                let (size, less) = (amount(&shrink.volume), shrink.subtract.value);
                let parts =
                    [resized(&volume, size - less)?, resized(&volume.clone().without_volume(), less)?];
                Ok(Conversion {
                    consumed: [volume].into_iter().collect(),
                    converted: parts.into_iter().collect(),
                })
            }
            _ => Err(format!("{} operations are not supported", kind.as_str_name())),
        }
    }

    fn undone(self) -> Conversion {
        Conversion { consumed: self.converted, converted: self.consumed }
    }

    /// The same for resources that belong to an agent, not to a role that they are allocated to.
    pub fn unallocated(&self) -> Conversion {
        Conversion {
            consumed: self.consumed.clone().unallocated(),
            converted: self.converted.clone().unallocated(),
        }
    }

    /// Its shared resources.
    pub fn shared(&self) -> Conversion {
        Conversion { consumed: self.consumed.shared(), converted: self.converted.shared() }
    }

    /// What an agent has to checkpoint of it.
    pub fn checkpointed(&self) -> Conversion {
        Conversion { consumed: self.consumed.checkpointed(), converted: self.converted.checkpointed() }
    }

    /// Changes `resources`.
    ///
    /// # Errors
    /// The resources that are missing there. Then nothing changes.
    pub fn apply(&self, resources: &mut Resources) -> Result<(), Resources> {
        if !resources.contains(&self.consumed) {
            return Err(self.consumed.clone());
        }
        *resources -= &self.consumed;
        *resources += &self.converted;
        Ok(())
    }
}

/// These resources are made of what `plain` returns for them.
fn made(resources: &[Resource], plain: impl Fn(Entry) -> Entry) -> Result<Conversion, String> {
    let entries = read(resources)?;
    let consumed = entries.iter().cloned().map(plain).collect();
    Ok(Conversion { consumed, converted: entries.into_iter().collect() })
}

fn read(resources: &[Resource]) -> Result<Vec<Entry>, String> {
    resources.iter().map(one).collect()
}

fn one(resource: &Resource) -> Result<Entry, String> {
    Entry::try_from(resource).map_err(|error| error.to_string())
}

/// The amount of a scalar.
pub fn amount(resource: &Resource) -> f64 {
    resource.scalar.as_ref().map_or(0.0, |scalar| scalar.value)
}

/// The same entry with another amount.
///
/// # Errors
/// If the amount is invalid.
pub fn resized(entry: &Entry, amount: f64) -> Result<Entry, String> {
    let scalar = Some(value::Scalar { value: amount });
    let resource = Resource { scalar, ..Resource::from(entry) };
    Entry::try_from(&resource).map_err(|error: ResourceError| error.to_string())
}
