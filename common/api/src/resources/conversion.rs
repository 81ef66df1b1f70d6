//! The effect of an offer operation on resources.

use super::{Entry, ResourceError, Resources};
use crate::v1::offer::{Operation, operation};
use crate::v1::{Resource, value};

/// The effect of an operation, which replaces some resources with others.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conversion {
    /// The resources that the operation removes.
    pub consumed: Resources,
    /// The resources that the operation adds.
    pub converted: Resources,
}

/// Why an operation cannot be turned into a [`Conversion`].
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum ConversionError {
    #[error("The operation is of type {} but has no '{}'", .kind.as_str_name(), .kind.as_str_name().to_ascii_lowercase())]
    MissingField { kind: operation::Type },
    #[error("{} operations are not supported", .kind.as_str_name())]
    Unsupported { kind: operation::Type },
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

impl Conversion {
    /// Computes the effect of an operation, without checking whether it is allowed.
    ///
    /// # Errors
    ///
    /// Fails if the operation is malformed or is not a reservation or volume operation.
    pub fn of(operation: &Operation) -> Result<Conversion, ConversionError> {
        use operation::Type;
        let kind = operation.r#type();
        let missing = || ConversionError::MissingField { kind };
        match kind {
            Type::Reserve => {
                let reserve = operation.reserve.as_ref().ok_or_else(missing)?;
                if reserve.source.is_empty() {
                    return producing(&reserve.resources, Entry::unreserved);
                }
                let (consumed, converted) = (read(&reserve.source)?, read(&reserve.resources)?);
                Ok(Conversion {
                    consumed: consumed.into_iter().collect(),
                    converted: converted.into_iter().collect(),
                })
            }
            Type::Unreserve => {
                let unreserve = operation.unreserve.as_ref().ok_or_else(missing)?;
                Ok(producing(&unreserve.resources, Entry::unreserved)?.inverse())
            }
            Type::Create => {
                producing(&operation.create.as_ref().ok_or_else(missing)?.volumes, Entry::without_volume)
            }
            Type::Destroy => {
                let destroy = operation.destroy.as_ref().ok_or_else(missing)?;
                Ok(producing(&destroy.volumes, Entry::without_volume)?.inverse())
            }
            Type::GrowVolume => {
                let grow = operation.grow_volume.as_ref().ok_or_else(missing)?;
                let (volume, addition) = (to_entry(&grow.volume)?, to_entry(&grow.addition)?);
                let grown = resized(&volume, amount(&grow.volume) + amount(&grow.addition))?;
                Ok(Conversion {
                    consumed: [volume, addition].into_iter().collect(),
                    converted: [grown].into_iter().collect(),
                })
            }
            Type::ShrinkVolume => {
                let shrink = operation.shrink_volume.as_ref().ok_or_else(missing)?;
                let volume = to_entry(&shrink.volume)?;
                let (size, less) = (amount(&shrink.volume), shrink.subtract.value);
                let parts =
                    [resized(&volume, size - less)?, resized(&volume.clone().without_volume(), less)?];
                Ok(Conversion {
                    consumed: [volume].into_iter().collect(),
                    converted: parts.into_iter().collect(),
                })
            }
            _ => Err(ConversionError::Unsupported { kind }),
        }
    }

    fn inverse(self) -> Conversion {
        Conversion { consumed: self.converted, converted: self.consumed }
    }

    /// Returns the conversion without allocation roles, as it applies to an agent's total.
    pub fn unallocated(&self) -> Conversion {
        Conversion {
            consumed: self.consumed.clone().unallocated(),
            converted: self.converted.clone().unallocated(),
        }
    }

    /// Returns the conversion restricted to shared resources.
    pub fn shared(&self) -> Conversion {
        Conversion { consumed: self.consumed.shared(), converted: self.converted.shared() }
    }

    /// Returns the conversion restricted to resources that an agent must checkpoint.
    pub fn checkpointed(&self) -> Conversion {
        Conversion { consumed: self.consumed.checkpointed(), converted: self.converted.checkpointed() }
    }

    /// Applies the conversion to `resources`.
    ///
    /// # Errors
    ///
    /// If `resources` does not contain all consumed resources, returns the consumed resources and changes
    /// nothing.
    pub fn apply(&self, resources: &mut Resources) -> Result<(), Resources> {
        if !resources.contains(&self.consumed) {
            return Err(self.consumed.clone());
        }
        *resources -= &self.consumed;
        *resources += &self.converted;
        Ok(())
    }
}

/// Builds the conversion that produces `resources`. `plain` maps each entry to the entry that it is made
/// from.
fn producing(resources: &[Resource], plain: impl Fn(Entry) -> Entry) -> Result<Conversion, ConversionError> {
    let entries = read(resources)?;
    let consumed = entries.iter().cloned().map(plain).collect();
    Ok(Conversion { consumed, converted: entries.into_iter().collect() })
}

fn read(resources: &[Resource]) -> Result<Vec<Entry>, ConversionError> {
    resources.iter().map(to_entry).collect()
}

fn to_entry(resource: &Resource) -> Result<Entry, ConversionError> {
    Entry::try_from(resource).map_err(ConversionError::from)
}

/// Returns the amount of a scalar resource, or zero for other types.
pub fn amount(resource: &Resource) -> f64 {
    resource.scalar.as_ref().map_or(0.0, |scalar| scalar.value)
}

/// Returns a copy of `entry` with a different amount.
///
/// # Errors
///
/// Fails if the amount is invalid.
pub fn resized(entry: &Entry, amount: f64) -> Result<Entry, ConversionError> {
    let scalar = Some(value::Scalar { value: amount });
    let resource = Resource { scalar, ..Resource::from(entry) };
    Entry::try_from(&resource).map_err(ConversionError::from)
}
