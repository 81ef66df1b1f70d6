//! Sends generated requests to the APIs of services and the batch queue, for the `services` fuzz target.
//!
//! Each request must complete within a fixed stack size, and within CPU time and memory limits that are
//! linear in the size of the request and the stored state. Afterwards a restarted scheduler must load that
//! state and respond with JSON that a standard parser accepts.

mod api;
mod queue;
mod requests;
#[cfg(test)]
mod tests;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::time::Duration;

use libprocess::http::Method;
use libprocess::quoted;
use nix::time::{ClockId, clock_gettime};

use self::api::Api;
use self::requests::{Generator, READS};

/// Half the stack of the thread that runs a scheduler.
const STACK_BYTES: usize = 1 << 20;
/// The CPU time budget per request, and per byte of request and state. Sufficient for an unoptimized build.
const TIME: Duration = Duration::from_secs(1);
const TIME_PER_BYTE: Duration = Duration::from_micros(20);
/// The peak memory budget in bytes, per request and per byte of request and state.
const MEMORY: usize = 16 << 20;
const MEMORY_PER_BYTE: usize = 300;
/// The maximum number of requests per input.
const REQUESTS_MAX: usize = 12;

thread_local! {
    /// Current and peak bytes allocated by this thread since the request started.
    static ALLOCATED: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

/// Install this as the `#[global_allocator]` to enforce the memory limit.
pub struct CountingAllocator;

// SAFETY: every call is forwarded to `System` unchanged. The counter neither allocates nor has a destructor.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (now, peak) = ALLOCATED.get();
        let now = now.saturating_add(layout.size());
        ALLOCATED.set((now, peak.max(now)));
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        let (now, peak) = ALLOCATED.get();
        ALLOCATED.set((now.saturating_sub(layout.size()), peak));
        // SAFETY: `System` allocated `pointer` with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Runs the requests that `input` encodes.
///
/// # Panics
///
/// Panics if a request exceeds a limit, or gets a 5xx or malformed response. A stack overflow aborts the
/// process.
pub fn services_and_jobs(input: &[u8]) {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        thread.spawn_scoped(scope, || run(input)).expect("a thread starts");
    });
}

fn run(input: &[u8]) {
    let mut api = Api::new();
    let mut generator = Generator::new(input);
    for (method, path, body) in std::iter::from_fn(|| generator.request()).take(REQUESTS_MAX) {
        measure(&mut api, method, &path, body);
    }
    api.restart();
    for path in READS {
        assert_eq!(measure(&mut api, Method::GET, path, String::new()), 200, "GET {path}");
    }
    assert_eq!(measure(&mut api, Method::POST, "/queue/query", queue::query_all().to_string()), 200);
}

/// Sends a request, asserts that it stays within the limits, and returns the status code.
fn measure(api: &mut Api, method: Method, path: &str, body: String) -> u16 {
    let cpu_time =
        || Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("the clock exists"));
    let request = format!("{method} {} {}", quoted(path), quoted(&body));
    let (length, stored, started) = (path.len() + body.len(), api.stored_bytes(), cpu_time());
    ALLOCATED.set((0, 0));
    let (status, answer) = api.send(method, path, body);
    let (time, (_, memory)) = (cpu_time() - started, ALLOCATED.get());
    let size = length + stored.max(api.stored_bytes());
    assert!(status < 500, "{request}: {status} {}", quoted(&answer));
    assert!(time < TIME + TIME_PER_BYTE.mul_f64(size as f64), "{request}: {time:?} for {size} bytes");
    assert!(memory < MEMORY + MEMORY_PER_BYTE * size, "{request}: {memory} bytes of memory for {size} bytes");
    if answer.starts_with(['{', '[']) {
        let parsed = serde_json::from_str::<serde_json::Value>(&answer);
        assert!(parsed.is_ok(), "{request}: {parsed:?}");
    }
    status
}
