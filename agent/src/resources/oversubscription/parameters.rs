//! The values of `--resource_estimator` and `--qos_controller`: `NAME:KEY=VALUE,KEY=VALUE`.

use std::collections::BTreeMap;
use std::error::Error;
use std::str::FromStr;

use super::ConfigError;

/// The parameters that have not been consumed yet.
pub(super) struct Parameters<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Parameters<'a> {
    /// Splits a flag value into its name and parameters.
    pub(super) fn parse(text: &'a str) -> Result<(&'a str, Parameters<'a>), ConfigError> {
        let (name, rest) = text.split_once(':').unwrap_or((text, ""));
        let mut parameters = BTreeMap::new();
        for item in rest.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let (key, value) =
                item.split_once('=').ok_or_else(|| ConfigError::NotKeyValue { item: item.to_owned() })?;
            if parameters.insert(key.trim(), value.trim()).is_some() {
                return Err(ConfigError::DuplicateParameter { key: key.to_owned() });
            }
        }
        Ok((name.trim(), Parameters(parameters)))
    }

    pub(super) fn take<T: FromStr<Err: Error + Send + Sync + 'static>>(
        &mut self,
        key: &'static str,
    ) -> Result<Option<T>, ConfigError> {
        let parsed = self.0.remove(key).map(|value| {
            value.parse().map_err(|error: T::Err| ConfigError::InvalidValue {
                key,
                value: value.to_owned(),
                source: Box::new(error),
            })
        });
        parsed.transpose()
    }

    /// Consumes a numeric parameter in the range `least..=most`.
    pub(super) fn number(
        &mut self,
        key: &'static str,
        least: f64,
        most: f64,
    ) -> Result<Option<f64>, ConfigError> {
        let number = self.take::<f64>(key)?;
        match number {
            Some(number) if !(least..=most).contains(&number) => {
                Err(ConfigError::OutOfRange { key, number, least, most })
            }
            _ => Ok(number),
        }
    }

    /// Fails if any parameter was not consumed.
    pub(super) fn finish(self, name: &str) -> Result<(), ConfigError> {
        match self.0.keys().next() {
            Some(key) => Err(ConfigError::UnknownParameter { name: name.to_owned(), key: (*key).to_owned() }),
            None => Ok(()),
        }
    }
}
