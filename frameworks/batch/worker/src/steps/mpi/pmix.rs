//! Hosts a PMIx server. It is started for a worker's first step, and each step is a *namespace* of it.
//!
//! The library calls the functions of [`MODULE`] on a thread of its own. They only pass requests on, and never block.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::{io, ptr, slice};

use bytes::Bytes;
use nix::libc;
use nix::unistd::{getegid, geteuid};
use parking_lot::Mutex;

use super::member::{Member, OnData};
use super::pmix_library::{
    ERR_NOT_FOUND, ERR_NOT_SUPPORTED, Generate, Info, Infos, Library, Module, OPERATION_SUCCEEDED, OnDone,
    OnModex, Proc, RANK_WILDCARD, SUCCESS, Status, Value,
};
use super::{ToExchange, World};

static SERVER: OnceLock<Result<Library, Arc<io::Error>>> = OnceLock::new();

/// The running steps, by namespace.
static MEMBERS: Mutex<BTreeMap<String, Arc<Member>>> = Mutex::new(BTreeMap::new());

static MODULE: Module =
    Module { client_connected, client_finalized, abort, fence, direct_modex, unsupported: [0; 64] };

fn check(what: &str, status: Status) -> io::Result<()> {
    match status {
        SUCCESS | OPERATION_SUCCEEDED => Ok(()),
        _ => Err(io::Error::other(format!("libpmix cannot {what}: its status is {status}"))),
    }
}

fn start_server(directory: &Path) -> io::Result<Library> {
    let library = Library::load().map_err(io::Error::other)?;
    std::fs::create_dir_all(directory)?;
    let directory = || Value::Text(directory.display().to_string());
    let infos = Infos::new(vec![("pmix.srvr.tmpdir", directory()), ("pmix.sys.tmpdir", directory())])?;
    // SAFETY: the module is static, and the library copies the attributes.
    check("start", unsafe { (library.init)(&MODULE, infos.list.as_ptr(), infos.list.len()) })?;
    Ok(library)
}

/// The ranks of one step, as the library knows them.
pub(super) struct Namespace {
    library: &'static Library,
    member: Arc<Member>,
}

impl Namespace {
    /// Blocks. The first call starts the server, with its files in `directory`.
    pub(super) fn register(member: &Arc<Member>, directory: &Path) -> io::Result<Namespace> {
        let server = SERVER.get_or_init(|| start_server(directory).map_err(Arc::new));
        let (library, world) = (server.as_ref().map_err(|why| io::Error::other(why.clone()))?, &member.world);
        let infos = Infos::new(attributes(library, world)?)?;
        let (name, n_local) =
            (Proc::new(&world.name, 0).namespace, world.ranks_on(world.node).count() as c_int);
        // SAFETY: the call blocks, so the attributes outlive it.
        let status = unsafe {
            (library.register_nspace)(
                &name,
                n_local,
                infos.list.as_ptr(),
                infos.list.len(),
                None,
                ptr::null_mut(),
            )
        };
        check("register the step", status)?;
        MEMBERS.lock().insert(world.name.clone(), member.clone());
        let namespace = Namespace { library, member: member.clone() };
        for rank in world.ranks_on(world.node) {
            let (process, none) = (Proc::new(&world.name, rank), ptr::null_mut());
            // SAFETY: the call blocks.
            let status = unsafe {
                (library.register_client)(&process, geteuid().as_raw(), getegid().as_raw(), none, None, none)
            };
            check("register a task", status)?;
        }
        Ok(namespace)
    }

    /// Returns the variables by which a rank finds the server.
    pub(super) fn admit(&self, rank: u32) -> io::Result<Vec<(String, String)>> {
        let (mut list, mut variables) = (ptr::null_mut(), Vec::new());
        // SAFETY: the library sets `list` to an array of C strings that ends with a null pointer. All are from malloc(3).
        unsafe {
            check(
                "prepare a task",
                (self.library.setup_fork)(&Proc::new(&self.member.world.name, rank), &mut list),
            )?;
            let mut entry = list;
            while !entry.is_null() && !(*entry).is_null() {
                variables.extend(
                    take_text(*entry)
                        .split_once('=')
                        .map(|(name, value)| (name.to_owned(), value.to_owned())),
                );
                entry = entry.add(1);
            }
            libc::free(list.cast());
        }
        Ok(variables)
    }

    /// Answers the request `id` of another node, once `rank` has published its data.
    pub(super) fn look_up(&self, rank: u32, id: u64, node: usize) {
        let request: *mut Lookup =
            Box::into_raw(Box::new((self.member.clone(), ToExchange::Fetched { id, node })));
        // SAFETY: `looked_up` gets the request exactly once: from the library, or here if the library refuses.
        unsafe {
            let status = (self.library.dmodex_request)(
                &Proc::new(&self.member.world.name, rank),
                looked_up,
                request.cast(),
            );
            if status != SUCCESS {
                looked_up(status, ptr::null(), 0, request.cast());
            }
        }
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        unsafe extern "C" fn ignore(_: Status, _: *mut c_void) {}

        let name = &self.member.world.name;
        MEMBERS.lock().remove(name);
        // SAFETY: the library copies the name. With a callback, the call does not block.
        unsafe {
            (self.library.deregister_nspace)(&Proc::new(name, 0).namespace, Some(ignore), ptr::null_mut())
        };
    }
}

/// Returns what the standard requires of a host for each job, node and process.
fn attributes(library: &Library, world: &World) -> io::Result<Vec<(&'static str, Value)>> {
    let list = |node| Vec::from_iter(world.ranks_on(node).map(|rank| rank.to_string())).join(",");
    let ranks_by_node = Vec::from_iter((0..world.hosts.len()).map(list));
    let (n_ranks, n_local) = (world.node_of_rank.len() as u32, world.ranks_on(world.node).count() as u32);
    let mut all = vec![
        ("pmix.jobid", Value::Text(world.name.clone())),
        ("pmix.univ.size", Value::Uint32(n_ranks)),
        ("pmix.job.size", Value::Uint32(n_ranks)),
        ("pmix.max.size", Value::Uint32(n_ranks)),
        ("pmix.app.size", Value::Uint32(n_ranks)),
        ("pmix.job.napps", Value::Uint32(1)),
        ("pmix.appnum", Value::Uint32(0)),
        ("pmix.nodeid", Value::Uint32(world.node as u32)),
        ("pmix.local.size", Value::Uint32(n_local)),
        ("pmix.node.size", Value::Uint32(n_local)),
        ("pmix.lpeers", Value::Text(list(world.node))),
        ("pmix.lldr", Value::Rank(world.ranks_on(world.node).next().unwrap_or(0))),
        ("pmix.nmap", Value::Text(generate(library.generate_regex, world.hosts.join(","))?)),
        ("pmix.pmap", Value::Text(generate(library.generate_ppn, ranks_by_node.join(";"))?)),
    ];
    let mut n_seen = vec![0; world.hosts.len()];
    for (rank, &node) in (0..).zip(&world.node_of_rank) {
        let of_process = vec![
            ("pmix.rank", Value::Rank(rank)),
            ("pmix.grank", Value::Rank(rank)),
            ("pmix.apprank", Value::Rank(rank)),
            ("pmix.appnum", Value::Uint32(0)),
            ("pmix.lrank", Value::Uint16(n_seen[node])),
            ("pmix.nrank", Value::Uint16(n_seen[node])),
            ("pmix.nodeid", Value::Uint32(node as u32)),
            ("pmix.hname", Value::Text(world.hosts[node].clone())),
        ];
        all.push(("pmix.pdata", Value::Attributes(of_process)));
        n_seen[node] += 1;
    }
    Ok(all)
}

/// Converts a list to the library's compact form.
fn generate(function: Generate, list: String) -> io::Result<String> {
    let (list, mut compact) = (CString::new(list)?, ptr::null_mut());
    // SAFETY: on success, the library sets `compact` to a C string from malloc(3).
    unsafe {
        check("describe the nodes", function(list.as_ptr(), &mut compact))?;
        Ok(take_text(compact))
    }
}

/// # Safety
///
/// `text` must be a C string from malloc(3), which this function frees.
unsafe fn take_text(text: *mut c_char) -> String {
    // SAFETY: see above.
    unsafe {
        let copy = CStr::from_ptr(text).to_string_lossy().into_owned();
        libc::free(text.cast());
        copy
    }
}

/// # Safety
///
/// `items` must be null, or point to `length` items.
unsafe fn items_of<'a, T>(items: *const T, length: usize) -> &'a [T] {
    // SAFETY: see above.
    if items.is_null() { &[] } else { unsafe { slice::from_raw_parts(items, length) } }
}

fn member_of(process: &Proc) -> Option<Arc<Member>> {
    MEMBERS.lock().get(process.namespace()).cloned()
}

/// Returns what passes data to a callback of the library.
fn reply_to(callback: OnModex, context: *mut c_void, status_without_data: Status) -> OnData {
    unsafe extern "C" fn release(data: *mut c_void) {
        // SAFETY: the library passes back the box below, once.
        drop(unsafe { Box::from_raw(data.cast::<Bytes>()) });
    }

    let context = context.expose_provenance();
    Box::new(move |data: Bytes| {
        let status = if data.is_empty() { status_without_data } else { SUCCESS };
        let (start, length) = (if data.is_empty() { ptr::null() } else { data.as_ptr() }, data.len());
        let owner = Box::into_raw(Box::new(data));
        // SAFETY: the callback may be called on any thread, and the data lives until it is released.
        unsafe {
            callback(status, start, length, ptr::with_exposed_provenance_mut(context), release, owner.cast())
        };
    })
}

unsafe extern "C" fn client_connected(process: &Proc, _: *mut c_void, _: OnDone, _: *mut c_void) -> Status {
    if let Some(member) = member_of(process) {
        member.joined(process.rank);
    }
    OPERATION_SUCCEEDED
}

unsafe extern "C" fn client_finalized(process: &Proc, _: *mut c_void, _: OnDone, _: *mut c_void) -> Status {
    if let Some(member) = member_of(process) {
        member.finalized(process.rank);
    }
    OPERATION_SUCCEEDED
}

/// The rank waits for an answer until it is killed with the others.
unsafe extern "C" fn abort(
    process: &Proc,
    _: *mut c_void,
    code: c_int,
    _: *const c_char,
    _: *const Proc,
    _: usize,
    _: OnDone,
    _: *mut c_void,
) -> Status {
    let Some(member) = member_of(process) else { return ERR_NOT_FOUND };
    member.abort(process.rank, code, format!("error code {code}"));
    SUCCESS
}

unsafe extern "C" fn fence(
    processes: *const Proc,
    n_processes: usize,
    _: *const Info,
    _: usize,
    data: *mut u8,
    n_bytes: usize,
    callback: OnModex,
    context: *mut c_void,
) -> Status {
    // SAFETY: the library passes arrays of these lengths.
    let (processes, data) = unsafe { (items_of(processes, n_processes), items_of(data, n_bytes).to_vec()) };
    let Some(member) = processes.first().and_then(member_of) else { return ERR_NOT_FOUND };
    let world = &member.world;
    if processes.iter().any(|process| process.namespace() != world.name) {
        return ERR_NOT_SUPPORTED;
    }
    let ranks = BTreeSet::from_iter(processes.iter().map(|process| process.rank));
    let nodes: BTreeSet<usize> = if ranks.contains(&RANK_WILDCARD) {
        (0..world.hosts.len()).collect()
    } else {
        ranks.iter().filter_map(|rank| world.node_of_rank.get(*rank as usize).copied()).collect()
    };
    member.fence(
        format!("pmix {ranks:?}"),
        nodes.into_iter().collect(),
        data,
        reply_to(callback, context, SUCCESS),
    );
    SUCCESS
}

unsafe extern "C" fn direct_modex(
    process: &Proc,
    _: *const Info,
    _: usize,
    callback: OnModex,
    context: *mut c_void,
) -> Status {
    let is_rank = |member: &Arc<Member>| (process.rank as usize) < member.world.node_of_rank.len();
    let Some(member) = member_of(process).filter(is_rank) else { return ERR_NOT_FOUND };
    member.fetch(process.rank, reply_to(callback, context, ERR_NOT_FOUND));
    SUCCESS
}

/// Where the data of a local rank goes.
type Lookup = (Arc<Member>, ToExchange);

unsafe extern "C" fn looked_up(status: Status, data: *const u8, n_bytes: usize, request: *mut c_void) {
    // SAFETY: `request` is the box from `look_up`, and the data has this length.
    let ((member, answer), data) =
        unsafe { (*Box::from_raw(request.cast::<Lookup>()), items_of(data, n_bytes)) };
    member.send(answer, if status == SUCCESS { data.to_vec() } else { Vec::new() });
}
