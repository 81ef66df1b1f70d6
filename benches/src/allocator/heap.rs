//! Tracks current and peak heap usage in bytes.
//!
//! Resident set size would include memory that earlier workloads have freed.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

static IN_USE: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

/// A counting wrapper around the system allocator. For single-threaded programs only: to keep them cheap,
/// counter updates are not atomic.
#[derive(Debug)]
pub struct Counting;

fn add(bytes: usize) {
    let in_use = IN_USE.load(Ordering::Relaxed) + bytes;
    IN_USE.store(in_use, Ordering::Relaxed);
    if in_use > PEAK.load(Ordering::Relaxed) {
        PEAK.store(in_use, Ordering::Relaxed);
    }
}

fn remove(bytes: usize) {
    IN_USE.store(IN_USE.load(Ordering::Relaxed).saturating_sub(bytes), Ordering::Relaxed);
}

// SAFETY: every call is forwarded unchanged to `System`, which upholds the `GlobalAlloc` contract.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        add(layout.size());
        // SAFETY: the caller promises what `System` requires of `layout`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        remove(layout.size());
        // SAFETY: the caller promises that `at` came from `System` with this `layout`.
        unsafe { System.dealloc(at, layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        add(layout.size());
        // SAFETY: as for `alloc`.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        remove(layout.size());
        add(size);
        // SAFETY: as for `dealloc`; the caller promises that `size` is valid.
        unsafe { System.realloc(at, layout, size) }
    }
}

/// Returns the peak heap usage in bytes since the last [`restart_peak`].
pub fn peak_bytes() -> usize {
    PEAK.load(Ordering::Relaxed)
}

/// Resets the peak to the current usage.
pub fn restart_peak() {
    PEAK.store(IN_USE.load(Ordering::Relaxed), Ordering::Relaxed);
}
