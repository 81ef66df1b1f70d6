//! Imports the registry of Apache Mesos, from the leader's HTTP response or from the replicated log of a
//! stopped master.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mesos_api::internal::Registry as RegistryProto;
use mesos_api::resources::upgrade_all;
use prost::Message;
use rusty_leveldb::{DB, LdbIterator, Options};

use super::restore::{RestoreError, bootstrap_from};
use crate::raft::StateMachine;
use crate::state::{AGENT_DRAINING, QUOTA_V2, Registry};

/// Why the LevelDB files of Apache's replicated log cannot be read.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("the record `{key}` is malformed ({error})")]
    MalformedRecord {
        key: String,
        #[source]
        error: prost::DecodeError,
    },
    #[error(transparent)]
    Copy(#[from] io::Error),
    #[error(transparent)]
    LevelDb(#[from] rusty_leveldb::Status),
}

/// An error importing the registry of Apache Mesos.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A file of the log cannot be read.
    #[error("cannot read the log in `{path}`: {what}")]
    Log {
        /// The directory of the log.
        path: PathBuf,
        /// The cause.
        what: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The input is not a valid registry.
    #[error("not a valid Apache Mesos registry: {0}")]
    Invalid(String),
    /// The registry requires a master capability that this version lacks.
    #[error(
        "a master needs the capability `{0}` to use this registry, and the import does not support it. If the source is not Apache Mesos, use `mesos admin masters backup` and `mesos admin masters restore`"
    )]
    Capability(String),
    /// The registry is empty, for example because the response came from a standby.
    #[error("the registry is empty; query the leading master")]
    Empty,
    /// The new registry cannot be written.
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

/// The protobuf enum values used by [`Record`], [`Action`] and `Operation`.
const ACTION: i32 = 2;
const METADATA: i32 = 3;
const VOTING: i32 = 1;
const APPEND: i32 = 2;
const TRUNCATE: i32 = 3;
const SNAPSHOT: i32 = 1;
const EXPUNGE: i32 = 2;
const DIFF: i32 = 3;

/// A LevelDB value in Apache's replicated log. See its `src/messages/log.proto`.
#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(int32, tag = "1")]
    r#type: i32,
    #[prost(message, optional, tag = "3")]
    action: Option<Action>,
    #[prost(message, optional, tag = "4")]
    metadata: Option<Metadata>,
}

#[derive(Clone, PartialEq, Message)]
struct Metadata {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// The action at one log position.
#[derive(Clone, PartialEq, Message)]
struct Action {
    #[prost(uint64, tag = "1")]
    position: u64,
    /// Whether the action is committed (learned, in Paxos terms).
    #[prost(bool, optional, tag = "4")]
    learned: Option<bool>,
    #[prost(int32, optional, tag = "5")]
    r#type: Option<i32>,
    #[prost(message, optional, tag = "7")]
    append: Option<Append>,
    #[prost(message, optional, tag = "8")]
    truncate: Option<Truncate>,
}

#[derive(Clone, PartialEq, Message)]
struct Append {
    #[prost(bytes = "vec", tag = "1")]
    bytes: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct Truncate {
    #[prost(uint64, tag = "1")]
    to: u64,
}

/// An appended operation on the log's state variables. See Apache's `src/messages/state.proto`.
#[derive(Clone, PartialEq, Message)]
struct Operation {
    #[prost(int32, tag = "1")]
    r#type: i32,
    #[prost(message, optional, tag = "2")]
    snapshot: Option<Snapshot>,
    #[prost(message, optional, tag = "3")]
    expunge: Option<Expunge>,
}

#[derive(Clone, PartialEq, Message)]
struct Snapshot {
    #[prost(message, required, tag = "1")]
    entry: Entry,
}

#[derive(Clone, PartialEq, Message)]
struct Expunge {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "vec", tag = "3")]
    value: Vec<u8>,
}

/// Imports the JSON that the Apache Mesos leader serves at `/registrar(1)/registry`. Creates the directory
/// `registry` for a new Raft group whose only member is the master at `own`. Blocks.
///
/// # Errors
///
/// Fails if the JSON is invalid, the registry is empty or requires an unsupported capability, or `registry`
/// exists or cannot be written.
pub fn import_answer(answer: &[u8], registry: &Path, own: &str) -> Result<Registry, ImportError> {
    let proto =
        mesos_api::json::from_slice(answer).map_err(|error| ImportError::Invalid(error.to_string()))?;
    import(proto, registry, own)
}

/// Like `import_answer`, but reads `<work_dir>/replicated_log` of the last Apache Mesos leader, which must be
/// stopped. Does not modify `log`.
///
/// # Errors
///
/// Fails as `import_answer` does, and with `ImportError::Log` if the log cannot be copied or read.
pub fn import_log(log: &Path, registry: &Path, own: &str) -> Result<Registry, ImportError> {
    // Work on a copy, because opening a LevelDB modifies its files.
    let mut copy = registry.as_os_str().to_owned();
    copy.push(".importing");
    let copy = PathBuf::from(copy);
    let read = copy_files(log, &copy).map_err(ReadError::from).and_then(|()| records(&copy));
    let _ = fs::remove_dir_all(&copy);
    let records = read.map_err(|what| ImportError::Log { path: log.into(), what: what.into() })?;
    import(last_registry(records)?, registry, own)
}

fn import(mut proto: RegistryProto, registry: &Path, own: &str) -> Result<Registry, ImportError> {
    for minimum in &proto.minimum_capabilities {
        if ![AGENT_DRAINING, QUOTA_V2].contains(&minimum.capability.as_str()) {
            return Err(ImportError::Capability(minimum.capability.clone()));
        }
    }
    if proto.master.take().is_none() {
        return Err(ImportError::Empty);
    }
    proto.resource_provider_registry = None;
    for slave in proto.slaves.iter_mut().flat_map(|slaves| &mut slaves.slaves) {
        // Apache's masters store resources in the pre-reservation-refinement format (before Mesos 1.4).
        upgrade_all(&mut slave.info.resources).map_err(|error| ImportError::Invalid(error.to_string()))?;
    }
    let new: Vec<_> = proto.quota_configs.iter().map(|config| config.role.clone()).collect();
    proto.quotas.retain(|quota| !new.iter().any(|role| role == quota.info.role()));
    let imported = Registry::from_proto(proto).map_err(|error| ImportError::Invalid(error.to_string()))?;
    let state = StateMachine { registry: imported, ..StateMachine::default() };
    Ok(bootstrap_from(state, 0, registry, own, uuid::Uuid::new_v4().as_u64_pair())?)
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    match fs::remove_dir_all(to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => fs::create_dir_all(to)?,
    }
    for file in fs::read_dir(from)? {
        let file = file?;
        if file.file_type()?.is_file() {
            fs::copy(file.path(), to.join(file.file_name()))?;
        }
    }
    Ok(())
}

/// All records, in the order of their positions.
fn records(log: &Path) -> Result<Vec<Record>, ReadError> {
    let options = Options { create_if_missing: false, ..Options::default() };
    let mut database = DB::open(log, options)?;
    let mut iterator = database.new_iter()?;
    let mut records = Vec::new();
    while let Some((key, value)) = iterator.next() {
        let record = Record::decode(&*value).map_err(|error| ReadError::MalformedRecord {
            key: String::from_utf8_lossy(&key).to_string(),
            error,
        })?;
        records.push(record);
    }
    Ok(records)
}

/// The registry as of the last learned action.
fn last_registry(records: Vec<Record>) -> Result<RegistryProto, ImportError> {
    let invalid = |what: &str| ImportError::Invalid(what.to_owned());
    let metadata = records.iter().rev().find(|record| record.r#type == METADATA);
    if metadata.and_then(|record| record.metadata.as_ref()).is_none_or(|it| it.status != VOTING) {
        return Err(invalid("this replica was not voting; use the log of the last leader"));
    }
    let actions = records.into_iter().filter(|record| record.r#type == ACTION);
    let learned = actions.filter_map(|record| record.action).filter(|action| action.learned());
    let actions: BTreeMap<_, _> = learned.map(|action| (action.position, action)).collect();
    let truncated = actions.values().rev().find(|action| action.r#type == Some(TRUNCATE));
    let begin = truncated.and_then(|action| action.truncate.as_ref()).map_or(0, |truncate| truncate.to);
    let mut registry = None;
    for append in actions
        .range(begin..)
        .filter_map(|(_, action)| action.append.as_ref().filter(|_| action.r#type == Some(APPEND)))
    {
        let operation = Operation::decode(&*append.bytes).map_err(|error| invalid(&error.to_string()))?;
        match (operation.r#type, operation.snapshot, operation.expunge) {
            (SNAPSHOT, Some(Snapshot { entry }), _) if entry.name == "registry" => {
                registry = Some(entry.value)
            }
            (EXPUNGE, _, Some(expunge)) if expunge.name == "registry" => registry = None,
            (DIFF, ..) => {
                return Err(invalid("it contains DIFF operations, which Mesos masters never write"));
            }
            _ => {}
        }
    }
    let registry = registry.ok_or(ImportError::Empty)?;
    RegistryProto::decode(&*registry).map_err(|error| invalid(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An abridged response from a Mesos 1.11 leader.
    const ANSWER: &str = r#"{"master":{"info":{"id":"m","ip":16777343,"port":5050}},
        "slaves":{"slaves":[{"info":{"hostname":"a1","port":5051,"id":{"value":"old-S0"},"resources":[
            {"name":"cpus","type":"SCALAR","scalar":{"value":4.0},"role":"*"},
            {"name":"mem","type":"SCALAR","scalar":{"value":64.0},"role":"eng"}]}}]},
        "quotas":[{"info":{"role":"eng","guarantee":[{"name":"cpus","type":"SCALAR","scalar":{"value":1.0}}]}}],
        "quota_configs":[{"role":"eng","guarantees":{"cpus":{"value":2.0}},"limits":{}}],
        "weights":[{"info":{"role":"eng","weight":2.0}}],
        "minimum_capabilities":[{"capability":"QUOTA_V2"}]}"#;

    fn check(registry: &Registry) {
        let (id, agent) = registry.admitted().next().unwrap();
        assert_eq!((id.to_string().as_str(), agent.hostname.as_str()), ("old-S0", "a1"));
        assert_eq!(agent.resources[1].reservations[0].role(), "eng");
        assert!(agent.resources[0].reservations.is_empty());
        let quotas = registry.quotas().unwrap();
        assert_eq!(quotas["eng"].guarantees.iter().map(|(_, cpus)| cpus.to_f64()).collect::<Vec<_>>(), [2.0]);
        assert_eq!(registry.weights().unwrap()[0].weight, 2.0);
        assert!(registry.master().is_none(), "no master of ours has led");
    }

    #[test]
    fn an_http_response_is_imported() {
        let directory = tempfile::tempdir().unwrap();
        let registry = directory.path().join("registry");
        check(&import_answer(ANSWER.as_bytes(), &registry, "m1:5050").unwrap());
        let again = import_answer(ANSWER.as_bytes(), &registry, "m1:5050");
        assert!(matches!(again, Err(ImportError::Restore(RestoreError::Occupied(_)))));
        let other = directory.path().join("other");
        assert!(matches!(import_answer(b"{}", &other, "m1:5050"), Err(ImportError::Empty)));
        let newer = ANSWER.replace("QUOTA_V2", "QUOTA_V3");
        assert!(matches!(
            import_answer(newer.as_bytes(), &other, "m1:5050"),
            Err(ImportError::Capability(_))
        ));
    }

    fn snapshot(name: &str, value: Vec<u8>) -> Operation {
        let entry = Entry { name: name.into(), value };
        Operation { r#type: SNAPSHOT, snapshot: Some(Snapshot { entry }), expunge: None }
    }

    /// Writes a log as Apache's master does: keys are positions, and the first record is the replica's
    /// metadata.
    fn write_log(path: &Path, status: i32, actions: Vec<Action>) {
        let mut database = DB::open(path, Options::default()).unwrap();
        let metadata = Record { r#type: METADATA, metadata: Some(Metadata { status }), action: None };
        database.put(b"0000000000", &metadata.encode_to_vec()).unwrap();
        for action in actions {
            let key = format!("{:010}", action.position + 1);
            let record = Record { r#type: ACTION, action: Some(action), metadata: None };
            database.put(key.as_bytes(), &record.encode_to_vec()).unwrap();
        }
        database.close().unwrap();
    }

    #[test]
    fn the_last_learned_registry_is_imported() {
        let directory = tempfile::tempdir().unwrap();
        let (log, registry) = (directory.path().join("replicated_log"), directory.path().join("registry"));
        let append = |position, learned, operation: Operation| Action {
            position,
            learned: Some(learned),
            r#type: Some(APPEND),
            append: Some(Append { bytes: operation.encode_to_vec() }),
            truncate: None,
        };
        let truncate = |position, to| Action {
            position,
            learned: Some(true),
            r#type: Some(TRUNCATE),
            append: None,
            truncate: Some(Truncate { to }),
        };
        let proto: RegistryProto = mesos_api::json::from_slice(ANSWER.as_bytes()).unwrap();
        let later = RegistryProto { weights: Vec::new(), ..proto.clone() };
        let actions = vec![
            append(1, true, snapshot("registry", b"overwritten".to_vec())),
            append(2, true, snapshot("registry", proto.encode_to_vec())),
            truncate(3, 2),
            append(4, true, snapshot("another", b"x".to_vec())),
            append(5, false, snapshot("registry", later.encode_to_vec())),
        ];
        write_log(&log, VOTING, actions);
        let files = || {
            let mut files: Vec<_> = fs::read_dir(&log).unwrap().map(|it| it.unwrap().file_name()).collect();
            files.sort();
            files
        };
        let before = files();
        check(&import_log(&log, &registry, "m1:5050").unwrap());
        assert_eq!(files(), before, "the log is not changed");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2, "no copy is left");
    }

    #[test]
    fn a_non_voting_replica_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let (log, registry) = (directory.path().join("replicated_log"), directory.path().join("registry"));
        write_log(&log, 2, Vec::new());
        let error = import_log(&log, &registry, "m1:5050").unwrap_err().to_string();
        assert!(error.contains("last leader"), "{error}");
        let error = import_log(directory.path(), &registry, "m1:5050").unwrap_err();
        assert!(matches!(error, ImportError::Log { .. }), "{error}");
    }
}
