//! The calls of `/api/v1` that master and agent answer alike.

use std::collections::BTreeMap;
use std::time::Duration;

use api::v1::{DurationInfo, FileInfo, Flag, Metric, VersionInfo};
use libprocess::http::StatusCode;
use libprocess::metrics::Snapshot;
use libprocess::{Context, Future, Process, log_level, set_log_level};

use crate::files::{self, Readable};
use crate::version::API_LEVEL;

/// One of these calls.
#[allow(missing_docs)] // They are named as in the API.
#[derive(Debug, Clone, PartialEq)]
pub enum Asked {
    Health,
    Flags,
    Version,
    Metrics(Option<DurationInfo>),
    LoggingLevel,
    SetLoggingLevel { level: u32, duration: DurationInfo },
    ListFiles { path: String },
    ReadFile { path: String, offset: u64, length: Option<u64> },
}

/// The answer.
#[allow(missing_docs)]
#[derive(Debug, Clone, PartialEq)]
pub enum Told {
    Health,
    Flags(Vec<Flag>),
    Version(VersionInfo),
    Metrics(Vec<Metric>),
    LoggingLevel(u32),
    Done,
    Files(Vec<FileInfo>),
    File { size: u64, data: Vec<u8> },
}

/// Answers a call. `flags` are those of `/flags`.
pub fn answer<P: Process>(
    asked: Asked,
    flags: &BTreeMap<String, String>,
    readable: &Readable,
    ctx: &mut Context<P>,
) -> Future<Result<Told, (StatusCode, String)>> {
    let time = |it: DurationInfo| Duration::from_nanos(u64::try_from(it.nanoseconds).unwrap_or(0));
    let readable = readable.clone();
    Future::ready(Ok(match asked {
        Asked::Health => Told::Health,
        Asked::Flags => Told::Flags(flags.iter().map(flag).collect()),
        Asked::Version => Told::Version(VersionInfo {
            version: API_LEVEL.to_owned(),
            build_date: Some(String::new()),
            build_time: Some(0.0),
            build_user: Some(String::new()),
            ..Default::default()
        }),
        Asked::Metrics(timeout) => {
            return ctx.metrics().snapshot(timeout.map(time)).map(|taken| Ok(Told::Metrics(metrics(&taken))));
        }
        Asked::LoggingLevel => Told::LoggingLevel(log_level()),
        Asked::SetLoggingLevel { level, duration } => match set_log_level(level) {
            Some(change) => {
                ctx.delay(time(duration), move |_, _| change.undo());
                Told::Done
            }
            None => {
                let why = "The log of this program cannot be changed while it runs";
                return Future::ready(Err((StatusCode::NOT_IMPLEMENTED, why.to_owned())));
            }
        },
        Asked::ListFiles { path } => {
            return ctx.blocking(move || {
                let listed = files::browse(&readable, &path);
                listed.map(Told::Files).map_err(|error| (error.status(), error.to_string()))
            });
        }
        Asked::ReadFile { path, offset, length } => {
            return ctx.blocking(move || {
                let read = files::read(&readable, &path, offset, length);
                let told = read.map(|(size, data)| Told::File { size, data });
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

/// Translates these calls from and to the messages of `api::v1::master` or `api::v1::agent`, which differ only in their
/// types. Defines two functions: `asked` finds the call, with the name of its missing part as the error, and `said` makes
/// the response; `None` if the call has none.
#[macro_export]
macro_rules! common_calls {
    ($module:path) => {
        mod common {
            use $crate::calls::{Asked, Told};
            use $module::{Call, Response, call, response};

            pub(super) fn asked(call: &Call) -> Option<Result<Asked, &'static str>> {
                Some(match call.r#type() {
                    call::Type::GetHealth => Ok(Asked::Health),
                    call::Type::GetFlags => Ok(Asked::Flags),
                    call::Type::GetVersion => Ok(Asked::Version),
                    call::Type::GetMetrics => {
                        call.get_metrics.as_ref().map(|it| Asked::Metrics(it.timeout)).ok_or("get_metrics")
                    }
                    call::Type::GetLoggingLevel => Ok(Asked::LoggingLevel),
                    call::Type::SetLoggingLevel => {
                        let it = call.set_logging_level.as_ref();
                        it.map(|it| Asked::SetLoggingLevel { level: it.level, duration: it.duration })
                            .ok_or("set_logging_level")
                    }
                    call::Type::ListFiles => {
                        let it = call.list_files.as_ref();
                        it.map(|it| Asked::ListFiles { path: it.path.clone() }).ok_or("list_files")
                    }
                    call::Type::ReadFile => {
                        let it = call.read_file.as_ref();
                        it.map(|it| Asked::ReadFile {
                            path: it.path.clone(),
                            offset: it.offset,
                            length: it.length,
                        })
                        .ok_or("read_file")
                    }
                    _ => return None,
                })
            }

            pub(super) fn said(told: Told) -> Option<Response> {
                let mut said = Response::default();
                let kind = match told {
                    Told::Done => return None,
                    Told::Health => {
                        said.get_health = Some(response::GetHealth { healthy: true });
                        response::Type::GetHealth
                    }
                    Told::Flags(flags) => {
                        said.get_flags = Some(response::GetFlags { flags });
                        response::Type::GetFlags
                    }
                    Told::Version(version_info) => {
                        said.get_version = Some(response::GetVersion { version_info });
                        response::Type::GetVersion
                    }
                    Told::Metrics(metrics) => {
                        said.get_metrics = Some(response::GetMetrics { metrics });
                        response::Type::GetMetrics
                    }
                    Told::LoggingLevel(level) => {
                        said.get_logging_level = Some(response::GetLoggingLevel { level });
                        response::Type::GetLoggingLevel
                    }
                    Told::Files(file_infos) => {
                        said.list_files = Some(response::ListFiles { file_infos });
                        response::Type::ListFiles
                    }
                    Told::File { size, data } => {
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
