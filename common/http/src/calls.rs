//! The `/api/v1` operator calls that the master and the agent handle identically.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::http::StatusCode;
use libprocess::metrics::Snapshot;
use libprocess::{Context, Future, Process, log_level, set_log_level};
use mesos_api::v1::{DurationInfo, FileInfo, Flag, Metric, VersionInfo};

use crate::files::{self, Readable};
use crate::version::API_LEVEL;

/// An operator call common to the master and the agent.
#[allow(missing_docs)] // They are named as in the API.
#[derive(Debug, Clone, PartialEq)]
pub enum CommonCall {
    Health,
    Flags,
    Version,
    Metrics(Option<DurationInfo>),
    LoggingLevel,
    SetLoggingLevel { level: u32, duration: DurationInfo },
    ListFiles { path: String },
    ReadFile { path: String, offset: u64, length: Option<u64> },
}

/// The response to a `CommonCall`.
#[allow(missing_docs)]
#[derive(Debug, Clone, PartialEq)]
pub enum CommonResponse {
    Health,
    Flags(Vec<Flag>),
    Version(VersionInfo),
    Metrics(Vec<Metric>),
    LoggingLevel(u32),
    Done,
    Files(Vec<FileInfo>),
    File { size: u64, data: Vec<u8> },
}

/// Handles a call. `flags` holds the values shown at `/flags`. A failure resolves to an HTTP status and a
/// message.
pub fn answer<P: Process>(
    asked: CommonCall,
    flags: &BTreeMap<String, String>,
    readable: &Readable,
    ctx: &mut Context<P>,
) -> Future<Result<CommonResponse, (StatusCode, String)>> {
    let time = |it: DurationInfo| Duration::from_nanos(u64::try_from(it.nanoseconds).unwrap_or(0));
    let readable = readable.clone();
    Future::ready(Ok(match asked {
        CommonCall::Health => CommonResponse::Health,
        CommonCall::Flags => CommonResponse::Flags(flags.iter().map(flag).collect()),
        CommonCall::Version => CommonResponse::Version(VersionInfo {
            version: API_LEVEL.to_owned(),
            build_date: Some(String::new()),
            build_time: Some(0.0),
            build_user: Some(String::new()),
            ..Default::default()
        }),
        CommonCall::Metrics(timeout) => {
            return ctx
                .metrics()
                .snapshot_for(readable.client.as_ref(), timeout.map(time))
                .map(|taken| Ok(CommonResponse::Metrics(metrics(&taken))));
        }
        CommonCall::LoggingLevel => CommonResponse::LoggingLevel(log_level()),
        CommonCall::SetLoggingLevel { level, duration } => match set_log_level(level) {
            Some(change) => {
                ctx.delay(time(duration), move |_, _| change.undo());
                CommonResponse::Done
            }
            None => {
                let why = "The log of this program cannot be changed while it runs";
                return Future::ready(Err((StatusCode::NOT_IMPLEMENTED, why.to_owned())));
            }
        },
        CommonCall::ListFiles { path } => {
            return ctx.try_blocking(move || {
                let listed = files::browse(&readable, &path);
                listed.map(CommonResponse::Files).map_err(|error| (error.status(), error.to_string()))
            });
        }
        CommonCall::ReadFile { path, offset, length } => {
            return ctx.try_blocking(move || {
                let read = files::read(&readable, &path, offset, length);
                let told = read.map(|(size, data)| CommonResponse::File { size, data });
                told.map_err(|error| (error.status(), error.to_string()))
            });
        }
    }))
}

fn flag((name, value): (&String, &String)) -> Flag {
    Flag { name: name.clone(), value: Some(value.clone()) }
}

fn metrics(snapshot: &Snapshot) -> Vec<Metric> {
    let samples = snapshot.samples().iter().filter(|sample| sample.value.is_finite());
    samples.map(|sample| Metric { name: sample.name.to_string(), value: Some(sample.value) }).collect()
}

/// A call lacks the field that its type requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Expecting '{name}' to be present")]
pub struct MissingField {
    /// The field's name in the protobuf message, such as `read_file`.
    pub name: &'static str,
}

/// Generates conversions between the common calls and the messages of `api::v1::master` or `api::v1::agent`,
/// which differ only in their types.
///
/// Defines two functions in a module `common`. `parse_call` extracts a common call; its error is the name of
/// the missing field. `to_response` builds the response message, or returns `None` if the call has no
/// response body.
#[macro_export]
macro_rules! common_calls {
    ($module:path) => {
        mod common {
            use $crate::calls::{CommonCall, CommonResponse, MissingField};
            use $module::{Call, Response, call, response};

            pub(super) fn parse_call(call: &Call) -> Option<Result<CommonCall, MissingField>> {
                Some(match call.r#type() {
                    call::Type::GetHealth => Ok(CommonCall::Health),
                    call::Type::GetFlags => Ok(CommonCall::Flags),
                    call::Type::GetVersion => Ok(CommonCall::Version),
                    call::Type::GetMetrics => call
                        .get_metrics
                        .as_ref()
                        .map(|it| CommonCall::Metrics(it.timeout))
                        .ok_or(MissingField { name: "get_metrics" }),
                    call::Type::GetLoggingLevel => Ok(CommonCall::LoggingLevel),
                    call::Type::SetLoggingLevel => {
                        let it = call.set_logging_level.as_ref();
                        it.map(|it| CommonCall::SetLoggingLevel { level: it.level, duration: it.duration })
                            .ok_or(MissingField { name: "set_logging_level" })
                    }
                    call::Type::ListFiles => {
                        let it = call.list_files.as_ref();
                        it.map(|it| CommonCall::ListFiles { path: it.path.clone() })
                            .ok_or(MissingField { name: "list_files" })
                    }
                    call::Type::ReadFile => {
                        let it = call.read_file.as_ref();
                        it.map(|it| CommonCall::ReadFile {
                            path: it.path.clone(),
                            offset: it.offset,
                            length: it.length,
                        })
                        .ok_or(MissingField { name: "read_file" })
                    }
                    _ => return None,
                })
            }

            pub(super) fn to_response(told: CommonResponse) -> Option<Response> {
                let mut said = Response::default();
                let kind = match told {
                    CommonResponse::Done => return None,
                    CommonResponse::Health => {
                        said.get_health = Some(response::GetHealth { healthy: true });
                        response::Type::GetHealth
                    }
                    CommonResponse::Flags(flags) => {
                        said.get_flags = Some(response::GetFlags { flags });
                        response::Type::GetFlags
                    }
                    CommonResponse::Version(version_info) => {
                        said.get_version = Some(response::GetVersion { version_info });
                        response::Type::GetVersion
                    }
                    CommonResponse::Metrics(metrics) => {
                        said.get_metrics = Some(response::GetMetrics { metrics });
                        response::Type::GetMetrics
                    }
                    CommonResponse::LoggingLevel(level) => {
                        said.get_logging_level = Some(response::GetLoggingLevel { level });
                        response::Type::GetLoggingLevel
                    }
                    CommonResponse::Files(file_infos) => {
                        said.list_files = Some(response::ListFiles { file_infos });
                        response::Type::ListFiles
                    }
                    CommonResponse::File { size, data } => {
                        said.read_file = Some(response::ReadFile { size, data });
                        response::Type::ReadFile
                    }
                };
                said.r#type = Some(kind as i32);
                Some(said)
            }
        }
    };
}
