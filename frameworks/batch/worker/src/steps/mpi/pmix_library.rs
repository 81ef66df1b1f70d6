//! Loads the system's `libpmix`, and declares the parts of its server interface that are used. See "The PMIx Standard", version 4,
//! and its ABI headers.
//!
//! PMIx specifies no wire protocol, so only that library can talk to the ranks. Slurm and Flux load it too.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::{io, ptr};

use nix::libc;

const SONAME: &CStr = c"libpmix.so.2";

/// Why `libpmix` cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error("the static binary cannot load libpmix; install the .deb or .rpm package")]
    StaticBinary,
    #[error("the worker has the C library of its node, and cannot load libpmix from an image")]
    InImage,
    #[error("this node has no libpmix.so.2; install it, as with `apt-get install libpmix-dev`")]
    NotInstalled,
    #[error("libpmix lacks {0}")]
    MissingFunction(String),
}

pub(super) type Status = c_int;

pub(super) const SUCCESS: Status = 0;
pub(super) const ERR_NOT_FOUND: Status = -46;
pub(super) const ERR_NOT_SUPPORTED: Status = -47;

/// Success, without a call of the callback.
pub(super) const OPERATION_SUCCEEDED: Status = -157;

/// All ranks of a namespace.
pub(super) const RANK_WILDCARD: u32 = u32::MAX - 1;

/// Returns `text` as a C string in an array. Cuts off what does not fit.
fn fixed<const N: usize>(text: &str) -> [u8; N] {
    let (mut array, length) = ([0; N], text.len().min(N - 1));
    array[..length].copy_from_slice(&text.as_bytes()[..length]);
    array
}

/// `pmix_proc_t`
#[repr(C)]
pub(super) struct Proc {
    pub(super) namespace: [u8; 256],
    pub(super) rank: u32,
}

impl Proc {
    pub(super) fn new(namespace: &str, rank: u32) -> Proc {
        Proc { namespace: fixed(namespace), rank }
    }

    pub(super) fn namespace(&self) -> &str {
        CStr::from_bytes_until_nul(&self.namespace)
            .ok()
            .and_then(|name| name.to_str().ok())
            .unwrap_or_default()
    }
}

/// `pmix_info_t`. It borrows what its value points to.
#[repr(C)]
pub(super) struct Info {
    key: [u8; 512],
    flags: u32,
    value: RawValue,
}

/// `pmix_value_t`
#[repr(C)]
struct RawValue {
    data_type: u16,
    data: Data,
}

#[repr(C)]
union Data {
    uint16: u16,
    uint32: u32,
    pointer: *const c_void,
    /// The size of the largest member, `pmix_envar_t`.
    words: [usize; 3],
}

/// `pmix_data_array_t`
#[repr(C)]
struct DataArray {
    data_type: u16,
    length: usize,
    items: *const Info,
}

/// The value of an attribute.
pub(super) enum Value {
    Text(String),
    Uint16(u16),
    Uint32(u32),
    Rank(u32),
    Attributes(Vec<(&'static str, Value)>),
}

/// Attributes in the form of C, with everything that they point to.
#[derive(Default)]
pub(super) struct Infos {
    pub(super) list: Vec<Info>,
    texts: Vec<CString>,
    #[expect(clippy::vec_box, reason = "C points to each, so it must not move when the list grows")]
    arrays: Vec<Box<(DataArray, Infos)>>,
}

impl Infos {
    pub(super) fn new(attributes: Vec<(&str, Value)>) -> io::Result<Infos> {
        const STRING: u16 = 3;
        const UINT16: u16 = 13;
        const UINT32: u16 = 14;
        const INFO: u16 = 24;
        const DATA_ARRAY: u16 = 39;
        const PROC_RANK: u16 = 40;

        let mut infos = Infos::default();
        for (key, value) in attributes {
            let mut data = Data { words: [0; 3] };
            let data_type = match value {
                Value::Text(text) => {
                    data.pointer = infos.texts.push_mut(CString::new(text)?).as_ptr().cast();
                    STRING
                }
                Value::Uint16(number) => {
                    data.uint16 = number;
                    UINT16
                }
                Value::Uint32(number) => {
                    data.uint32 = number;
                    UINT32
                }
                Value::Rank(rank) => {
                    data.uint32 = rank;
                    PROC_RANK
                }
                Value::Attributes(attributes) => {
                    let inner = Infos::new(attributes)?;
                    let array =
                        DataArray { data_type: INFO, length: inner.list.len(), items: inner.list.as_ptr() };
                    data.pointer = ptr::from_ref(&infos.arrays.push_mut(Box::new((array, inner))).0).cast();
                    DATA_ARRAY
                }
            };
            infos.list.push(Info { key: fixed(key), flags: 0, value: RawValue { data_type, data } });
        }
        Ok(infos)
    }
}

/// `pmix_op_cbfunc_t`
pub(super) type OnDone = Option<unsafe extern "C" fn(Status, *mut c_void)>;

/// `pmix_release_cbfunc_t`
pub(super) type Release = unsafe extern "C" fn(*mut c_void);

/// `pmix_modex_cbfunc_t`
pub(super) type OnModex = unsafe extern "C" fn(Status, *const u8, usize, *mut c_void, Release, *mut c_void);

/// `pmix_dmodex_response_fn_t`
pub(super) type OnLookup = unsafe extern "C" fn(Status, *const u8, usize, *mut c_void);

/// `pmix_server_module_t`: what the library asks of its host.
#[repr(C)]
pub(super) struct Module {
    pub(super) client_connected: unsafe extern "C" fn(&Proc, *mut c_void, OnDone, *mut c_void) -> Status,
    pub(super) client_finalized: unsafe extern "C" fn(&Proc, *mut c_void, OnDone, *mut c_void) -> Status,
    pub(super) abort: unsafe extern "C" fn(
        &Proc,
        *mut c_void,
        c_int,
        *const c_char,
        *const Proc,
        usize,
        OnDone,
        *mut c_void,
    ) -> Status,
    pub(super) fence: unsafe extern "C" fn(
        *const Proc,
        usize,
        *const Info,
        usize,
        *mut u8,
        usize,
        OnModex,
        *mut c_void,
    ) -> Status,
    pub(super) direct_modex: unsafe extern "C" fn(&Proc, *const Info, usize, OnModex, *mut c_void) -> Status,
    /// Null pointers for the unsupported callbacks, including the callbacks that later versions add.
    pub(super) unsupported: [usize; 64],
}

/// The functions `PMIx_server_*` and `PMIx_generate_*`. Those with an [`OnDone`] block if it is `None`.
pub(super) struct Library {
    pub(super) init: unsafe extern "C" fn(&Module, *const Info, usize) -> Status,
    pub(super) register_nspace:
        unsafe extern "C" fn(&[u8; 256], c_int, *const Info, usize, OnDone, *mut c_void) -> Status,
    pub(super) deregister_nspace: unsafe extern "C" fn(&[u8; 256], OnDone, *mut c_void),
    pub(super) register_client:
        unsafe extern "C" fn(&Proc, libc::uid_t, libc::gid_t, *mut c_void, OnDone, *mut c_void) -> Status,
    pub(super) setup_fork: unsafe extern "C" fn(&Proc, &mut *mut *mut c_char) -> Status,
    pub(super) dmodex_request: unsafe extern "C" fn(&Proc, OnLookup, *mut c_void) -> Status,
    pub(super) generate_regex: Generate,
    pub(super) generate_ppn: Generate,
}

pub(super) type Generate = unsafe extern "C" fn(*const c_char, &mut *mut c_char) -> Status;

impl Library {
    /// Returns why it cannot be loaded as the error.
    pub(super) fn load() -> Result<Library, LoadError> {
        if mesos_process_tree::is_static() {
            return Err(LoadError::StaticBinary);
        }
        if std::env::var_os(mesos_api::built_in::DIGEST_VARIABLE).is_some() {
            return Err(LoadError::InImage);
        }
        // SAFETY: the name is a C string. The library's plugins need its symbols to be global.
        let handle = unsafe { libc::dlopen(SONAME.as_ptr(), libc::RTLD_NOW | libc::RTLD_GLOBAL) };
        if handle.is_null() {
            return Err(LoadError::NotInstalled);
        }
        // SAFETY: each field has the type that the standard gives its function, and the library is never unloaded.
        unsafe {
            Ok(Library {
                init: function(handle, c"PMIx_server_init")?,
                register_nspace: function(handle, c"PMIx_server_register_nspace")?,
                deregister_nspace: function(handle, c"PMIx_server_deregister_nspace")?,
                register_client: function(handle, c"PMIx_server_register_client")?,
                setup_fork: function(handle, c"PMIx_server_setup_fork")?,
                dmodex_request: function(handle, c"PMIx_server_dmodex_request")?,
                generate_regex: function(handle, c"PMIx_generate_regex")?,
                generate_ppn: function(handle, c"PMIx_generate_ppn")?,
            })
        }
    }
}

/// # Safety
///
/// `handle` must be from dlopen(3), and `F` must be the type of a pointer to the function.
unsafe fn function<F>(handle: *mut c_void, name: &CStr) -> Result<F, LoadError> {
    // SAFETY: see above.
    let address = unsafe { libc::dlsym(handle, name.as_ptr()) };
    if address.is_null() {
        return Err(LoadError::MissingFunction(name.to_string_lossy().into_owned()));
    }
    // SAFETY: see above.
    Ok(unsafe { std::mem::transmute_copy(&address) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_structures_have_the_sizes_of_the_abi() {
        assert_eq!([size_of::<Proc>(), size_of::<RawValue>(), size_of::<Info>()], [260, 32, 552]);
    }
}
