//! The registry of Apache's masters: from the answer of the one that leads, or from the log of a stopped one.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use api::internal::Registry as RegistryProto;
use api::resources::upgrade_all;
use prost::Message;
use rusty_leveldb::{DB, LdbIterator, Options};

use super::restore::{RestoreError, found};
use crate::registry::raft::Stored;
use crate::registry::state::{AGENT_DRAINING, QUOTA_V2, Registry};

/// Why the registry of Apache's masters was not read.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A file of the log cannot be read.
    #[error("cannot read the log in `{path}`: {what}")]
    Log {
        /// The directory of the log.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// It does not describe a registry.
    #[error("this is no registry of Apache Mesos: {0}")]
    Invalid(String),
    /// A newer master wrote it.
    #[error("a master needs the capability `{0}` to use this registry, and this version does not have it")]
    Capability(String),
    /// A standby has answered, or a master without agents.
    #[error("the registry is empty; ask the master that leads")]
    Empty,
    /// The new registry cannot be written.
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

/// The kinds of [`Record`] and [`Action`] that matter here.
const ACTION: i32 = 2;
const METADATA: i32 = 3;
const VOTING: i32 = 1;
const APPEND: i32 = 2;
const TRUNCATE: i32 = 3;
const SNAPSHOT: i32 = 1;
const EXPUNGE: i32 = 2;
const DIFF: i32 = 3;

/// A value in Apache's log.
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

/// A position of the log.
#[derive(Clone, PartialEq, Message)]
struct Action {
    #[prost(uint64, tag = "1")]
    position: u64,
    /// Whether a majority has it.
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

/// What an append does to the variables that the log keeps.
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

/// Writes the registry that Apache's leader has answered at `/registrar(1)/registry`, as that of a new group whose only
/// member is the master at `own`. Blocks.
pub fn import_answer(answer: &[u8], registry: &Path, own: &str) -> Result<Registry, ImportError> {
    let proto = api::json::from_slice(answer).map_err(|error| ImportError::Invalid(error.to_string()))?;
    import(proto, registry, own)
}

/// The same from a directory `<work_dir>/replicated_log` of Apache's last leader, which has ended. Does not change it.
pub fn import_log(log: &Path, registry: &Path, own: &str) -> Result<Registry, ImportError> {
    // Opening a LevelDB changes its files.
    let mut copy = registry.as_os_str().to_owned();
    copy.push(".importing");
    let copy = PathBuf::from(copy);
    let read = copy_files(log, &copy).map_err(|error| error.to_string()).and_then(|()| records(&copy));
    let _ = fs::remove_dir_all(&copy);
    let records = read.map_err(|what| ImportError::Log { path: log.into(), what })?;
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
        // Apache's masters keep them in the form of Mesos before 1.4.
        upgrade_all(&mut slave.info.resources).map_err(|error| ImportError::Invalid(error.to_string()))?;
    }
    let new: Vec<_> = proto.quota_configs.iter().map(|config| config.role.clone()).collect();
    proto.quotas.retain(|quota| !new.iter().any(|role| role == quota.info.role()));
    let mut stored = Stored::default();
    stored.snapshot.image.registry = proto.encode_to_vec().into();
    Ok(found(&stored, "the imported registry".as_ref(), registry, own, uuid::Uuid::new_v4().as_u64_pair())?)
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
fn records(log: &Path) -> Result<Vec<Record>, String> {
    let options = Options { create_if_missing: false, ..Options::default() };
    let mut database = DB::open(log, options).map_err(|error| error.to_string())?;
    let mut iterator = database.new_iter().map_err(|error| error.to_string())?;
    let mut records = Vec::new();
    while let Some((key, value)) = iterator.next() {
        let record = Record::decode(&*value).map_err(|error| {
            format!("the record `{}` is malformed ({error})", String::from_utf8_lossy(&key))
        })?;
        records.push(record);
    }
    Ok(records)
}

/// The registry after the last change that a majority had.
fn last_registry(records: Vec<Record>) -> Result<RegistryProto, ImportError> {
    let invalid = |what: &str| ImportError::Invalid(what.to_owned());
    let metadata = records.iter().rev().find(|record| record.r#type == METADATA);
    if metadata.and_then(|record| record.metadata.as_ref()).is_none_or(|it| it.status != VOTING) {
        return Err(invalid("the master of this log had no vote; take the log of the one that led last"));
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
            (DIFF, ..) => return Err(invalid("it holds differences, which masters of Mesos never write")),
            _ => {}
        }
    }
    let registry = registry.ok_or(ImportError::Empty)?;
    RegistryProto::decode(&*registry).map_err(|error| invalid(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answer of a leader of Mesos 1.11, shortened.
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
    fn an_answer_becomes_a_registry() {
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

    /// Writes a log as Apache's master does: the keys are positions, the first record is its state.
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
    fn the_last_registry_of_a_log_that_a_majority_had_is_imported() {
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
        let proto: RegistryProto = api::json::from_slice(ANSWER.as_bytes()).unwrap();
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
    fn a_log_without_a_vote_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let (log, registry) = (directory.path().join("replicated_log"), directory.path().join("registry"));
        write_log(&log, 2, Vec::new());
        let error = import_log(&log, &registry, "m1:5050").unwrap_err().to_string();
        assert!(error.contains("led last"), "{error}");
        let error = import_log(directory.path(), &registry, "m1:5050").unwrap_err();
        assert!(matches!(error, ImportError::Log { .. }), "{error}");
    }
}
