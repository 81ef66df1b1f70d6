//! The Process Management Interface: a key-value store that the ranks fill before a barrier, and read after it.
//!
//! A rank inherits a socket, and chooses the version with its first line. Flux's RFC 13 specifies version 1, which MPICH speaks.
//! Version 2 is in "PMI v2 Wire Protocol" of MPICH's developer documentation, and Slurm's `libpmi2` speaks it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;

use super::member::Member;

const KEY_BYTES_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 1024;
const REQUEST_BYTES_MAX: u64 = 64 << 10;

/// In version 2, a message begins with its length in so many characters.
const LENGTH_DIGITS: usize = 6;

/// The key that tells MPICH which ranks share a node.
const MAPPING_KEY: &str = "PMI_process_mapping";

type Fields = BTreeMap<String, String>;

/// What the ranks of one node share.
pub(super) struct Store {
    member: Arc<Member>,
    n_local_ranks: usize,
    contents: watch::Sender<Contents>,
}

#[derive(Default)]
struct Contents {
    values: Fields,
    /// Put on this node since the last barrier.
    unshared: Fields,
    node_attributes: Fields,
    n_waiting: usize,
    n_barriers: u64,
}

impl Store {
    pub(super) fn new(member: Arc<Member>) -> Store {
        let world = &member.world;
        let mut values = Fields::from([("universeSize".to_owned(), world.node_of_rank.len().to_string())]);
        // Without it, MPICH compares hostnames.
        let mapping = Some(process_mapping(&world.node_of_rank)).filter(|text| text.len() < VALUE_BYTES_MAX);
        values.extend(mapping.map(|text| (MAPPING_KEY.to_owned(), text)));
        let n_local_ranks = world.ranks_on(world.node).count();
        Store {
            member,
            n_local_ranks,
            contents: watch::Sender::new(Contents { values, ..Contents::default() }),
        }
    }

    fn put(&self, key: &str, value: &str) {
        self.contents.send_if_modified(|contents| {
            contents.values.insert(key.to_owned(), value.to_owned());
            contents.unshared.insert(key.to_owned(), value.to_owned());
            // Nobody waits for a value.
            false
        });
    }

    fn get(&self, key: &str) -> Option<String> {
        self.contents.borrow().values.get(key).cloned()
    }

    /// Returns once all ranks of all nodes have called it, and their values are here.
    async fn barrier(self: &Arc<Store>) {
        let (mut n_before, mut to_share) = (0, None);
        self.contents.send_if_modified(|contents| {
            n_before = contents.n_barriers;
            contents.n_waiting = (contents.n_waiting + 1) % self.n_local_ranks;
            to_share = (contents.n_waiting == 0).then(|| std::mem::take(&mut contents.unshared));
            false
        });
        if let Some(values) = to_share {
            let (store, nodes) = (Arc::downgrade(self), (0..self.member.world.hosts.len()).collect());
            let complete = move |parts: bytes::Bytes| {
                store.upgrade().iter().for_each(|store| store.complete_barrier(&parts))
            };
            self.member.fence("pmi".to_owned(), nodes, mesos_api::json::to_vec(&values), Box::new(complete));
        }
        self.wait_until(|contents| contents.n_barriers > n_before).await;
    }

    fn complete_barrier(&self, parts: &[u8]) {
        self.contents.send_modify(|contents| {
            contents.values.extend(
                serde_json::Deserializer::from_slice(parts).into_iter::<Fields>().flatten().flatten(),
            );
            contents.n_barriers += 1;
        });
    }

    async fn wait_until(&self, condition: impl FnMut(&Contents) -> bool) {
        // The store has the sender, so the channel stays open.
        let _ = self.contents.subscribe().wait_for(condition).await;
    }
}

/// Describes the node of each rank by blocks of the form (first node, nodes, ranks on each).
fn process_mapping(node_of_rank: &[usize]) -> String {
    let mut blocks: Vec<(usize, usize, usize)> = Vec::new();
    for ranks in node_of_rank.chunk_by(|one, next| one == next) {
        match blocks.last_mut() {
            Some((first, n_nodes, each)) if *first + *n_nodes == ranks[0] && *each == ranks.len() => {
                *n_nodes += 1
            }
            _ => blocks.push((ranks[0], 1, ranks.len())),
        }
    }
    let blocks: String =
        blocks.iter().map(|(first, n_nodes, each)| format!(",({first},{n_nodes},{each})")).collect();
    format!("(vector{blocks})")
}

/// Answers one rank until it closes its socket. A request that cannot be answered aborts the program, which would otherwise hang.
pub(super) async fn serve(store: Arc<Store>, rank: u32, socket: UnixStream) {
    let mut connection = Connection { store, rank, socket: BufReader::new(socket) };
    if let Err(error) = connection.serve().await
        && error.kind() == io::ErrorKind::InvalidData
    {
        connection.store.member.abort(rank, 1, error.to_string());
    }
}

struct Connection {
    store: Arc<Store>,
    rank: u32,
    socket: BufReader<UnixStream>,
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn unsupported(request: &str) -> io::Error {
    invalid(format!(
        "srun does not support the PMI request `{:.64}`; start this program with mpirun",
        request.escape_debug().to_string()
    ))
}

fn field<'a>(request: &'a Fields, name: &str) -> &'a str {
    request.get(name).map_or("", String::as_str)
}

impl Connection {
    async fn serve(&mut self) -> io::Result<()> {
        loop {
            let mut line = String::new();
            if (&mut self.socket).take(REQUEST_BYTES_MAX).read_line(&mut line).await? == 0 {
                return Ok(());
            }
            let request = parse_line(&line);
            let Some(reply) = self.answer_version_1(&request).await else {
                return Err(unsupported(line.trim_end()));
            };
            self.socket.write_all(reply.as_bytes()).await?;
            if field(&request, "pmi_version") == "2" {
                self.serve_version_2().await?;
            }
        }
    }

    async fn answer_version_1(&self, request: &Fields) -> Option<String> {
        let (store, member) = (&self.store, &self.store.member);
        let reply = match field(request, "cmd") {
            "init" => {
                member.joined(self.rank);
                let (version, subversion) =
                    if field(request, "pmi_version") == "2" { (2, 0) } else { (1, 1) };
                format!("response_to_init rc=0 pmi_version={version} pmi_subversion={subversion}")
            }
            "get_maxes" => format!(
                "maxes rc=0 kvsname_max={KEY_BYTES_MAX} keylen_max={KEY_BYTES_MAX} vallen_max={VALUE_BYTES_MAX}"
            ),
            "get_appnum" => "appnum rc=0 appnum=0".to_owned(),
            "get_my_kvsname" => format!("my_kvsname rc=0 kvsname={}", member.world.name),
            "get_universe_size" => format!("universe_size rc=0 size={}", member.world.node_of_rank.len()),
            "put" => {
                store.put(field(request, "key"), field(request, "value"));
                "put_result rc=0".to_owned()
            }
            "get" => match store.get(field(request, "key")) {
                Some(value) => format!("get_result rc=0 value={value}"),
                None => "get_result rc=-1 msg=key_not_found".to_owned(),
            },
            "barrier_in" => {
                store.barrier().await;
                "barrier_out rc=0".to_owned()
            }
            "finalize" => {
                member.finalized(self.rank);
                "finalize_ack rc=0".to_owned()
            }
            "abort" => {
                let code = field(request, "exitcode").parse().unwrap_or(1);
                member.abort(self.rank, code, format!("error code {code}"));
                return Some(String::new());
            }
            _ => return None,
        };
        Some(format!("cmd={reply}\n"))
    }

    /// Returns when the rank has finalized. Its next program may speak either version.
    async fn serve_version_2(&mut self) -> io::Result<()> {
        loop {
            let request = parse_message(&self.read_message().await?);
            let command = field(&request, "cmd");
            if command == "abort" {
                self.store.member.abort(self.rank, 1, field(&request, "msg").to_owned());
                continue;
            }
            let mut fields = self.answer_version_2(&request).await.ok_or_else(|| unsupported(command))?;
            fields.extend(request.get("thrid").map(|thread| ("thrid", thread.clone())));
            let fields: String =
                fields.iter().map(|(name, value)| format!("{name}={};", value.replace(';', ";;"))).collect();
            let reply = format!("cmd={command}-response;rc=0;{fields}");
            self.socket.write_all(format!("{:<LENGTH_DIGITS$}{reply}", reply.len()).as_bytes()).await?;
            if command == "finalize" {
                return Ok(());
            }
        }
    }

    async fn read_message(&mut self) -> io::Result<String> {
        let mut digits = [0; LENGTH_DIGITS];
        self.socket.read_exact(&mut digits).await?;
        let digits = String::from_utf8_lossy(&digits);
        let mut message = vec![0; digits.trim().parse().map_err(|_| unsupported(&digits))?];
        self.socket.read_exact(&mut message).await?;
        String::from_utf8(message).map_err(|error| invalid(error.to_string()))
    }

    async fn answer_version_2(&self, request: &Fields) -> Option<Vec<(&'static str, String)>> {
        let (store, world, key) = (&self.store, &self.store.member.world, field(request, "key"));
        let found = |value: Option<String>| match value {
            Some(value) => vec![("found", "TRUE".to_owned()), ("value", value)],
            None => vec![("found", "FALSE".to_owned())],
        };
        match field(request, "cmd") {
            "fullinit" => {
                let fixed = [
                    ("pmi-version", "2"),
                    ("pmi-subversion", "0"),
                    ("appnum", "0"),
                    ("debugged", "FALSE"),
                    ("pmiverbose", "FALSE"),
                ];
                let place = [("rank", self.rank.to_string()), ("size", world.node_of_rank.len().to_string())];
                return Some(
                    fixed.map(|(name, value)| (name, value.to_owned())).into_iter().chain(place).collect(),
                );
            }
            "job-getid" => return Some(vec![("jobid", world.name.clone())]),
            "kvs-get" | "info-getjobattr" => return Some(found(store.get(key))),
            "info-getnodeattr" => {
                let waits = field(request, "wait").eq_ignore_ascii_case("true");
                store.wait_until(|contents| !waits || contents.node_attributes.contains_key(key)).await;
                return Some(found(store.contents.borrow().node_attributes.get(key).cloned()));
            }
            "info-putnodeattr" => {
                let value = field(request, "value").to_owned();
                store
                    .contents
                    .send_modify(|contents| _ = contents.node_attributes.insert(key.to_owned(), value));
            }
            "kvs-put" => store.put(key, field(request, "value")),
            "kvs-fence" => store.barrier().await,
            "finalize" => store.member.finalized(self.rank),
            _ => return None,
        }
        Some(Vec::new())
    }
}

/// Parses `cmd=put key=a value=b c`. The value comes last, and may contain spaces.
fn parse_line(line: &str) -> Fields {
    let line = line.trim_end_matches('\n');
    let (words, value) =
        line.split_once(" value=").map_or((line, None), |(words, value)| (words, Some(value)));
    let pairs = words.split_whitespace().filter_map(|word| word.split_once('='));
    pairs
        .chain(value.map(|value| ("value", value)))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Parses `cmd=kvs-put;key=a;value=b;;c;`, in which two semicolons stand for one.
fn parse_message(message: &str) -> Fields {
    let escaped = message.replace(";;", "\0");
    let pairs = escaped.split(';').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.replace('\0', ";"), value.replace('\0', ";"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mapping_has_a_block_for_each_run_of_equal_nodes() {
        assert_eq!(process_mapping(&[0, 0, 1, 1, 2]), "(vector,(0,2,2),(2,1,1))");
        assert_eq!(process_mapping(&[0, 1, 0, 1]), "(vector,(0,2,1),(0,2,1))");
    }

    #[test]
    fn a_value_may_contain_the_separator() {
        assert_eq!(parse_line("cmd=put kvsname=x key=a value=b c=d\n")["value"], "b c=d");
        assert_eq!(parse_message("cmd=kvs-put;value=b;;c;;;key=a;")["value"], "b;c;");
    }
}
