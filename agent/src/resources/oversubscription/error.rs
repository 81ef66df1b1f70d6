//! Errors in the values of `--resource_estimator` and `--qos_controller`.

use mesos_api::resources::ParseError;

/// Why an estimator or a controller cannot be created. The message includes the cause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("unknown estimator `{0}`; valid values are none, fixed and measured")]
    UnknownEstimator(String),
    #[error("unknown controller `{0}`; valid values are none, load and pressure")]
    UnknownController(String),
    #[error("`{item}` has to be KEY=VALUE")]
    NotKeyValue { item: String },
    #[error("`{key}` is specified twice")]
    DuplicateParameter { key: String },
    #[error("`{name}` has no parameter `{key}`")]
    UnknownParameter { name: String, key: String },
    #[error("`{key}={value}` is invalid: {source}")]
    InvalidValue { key: &'static str, value: String, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("`{key}={number}` is invalid: it has to be from {least} to {most}")]
    OutOfRange { key: &'static str, number: f64, least: f64, most: f64 },
    #[error("it needs the resources to offer: fixed:resources=cpus:4;mem:1024")]
    MissingResources,
    #[error("`resources={text}`: {source}")]
    InvalidResources { text: String, source: ParseError },
    #[error("`resources={text}`: revocable resources cannot be reserved")]
    ReservedResources { text: String },
    #[error("`resources={text}`: only one task can have each of the {name}")]
    ExclusiveResource { text: String, name: String },
    #[error("it needs a limit: load:load_threshold_5min=6,load_threshold_15min=4")]
    MissingLoadLimit,
    #[error("it needs a limit, in percent of the time: pressure:cpu=80,memory=10,io=50")]
    MissingPressureLimit,
    #[error("this machine has no /proc/pressure. That needs a kernel with CONFIG_PSI, started with psi=1")]
    PressureUnavailable,
}
