//! Overlaps calls that mostly wait, for a server or a disk.

/// Each thread may open a connection.
const THREADS_MAX: usize = 32;

/// Calls `work` for each item on several threads, and returns the results in the order of the items.
pub(crate) fn map<T: Send, R: Send>(items: &mut [T], work: impl Fn(&mut T) -> R + Sync) -> Vec<R> {
    if items.len() <= 1 {
        return items.iter_mut().map(work).collect();
    }
    let part_length = items.len().div_ceil(THREADS_MAX);
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for part in items.chunks_mut(part_length) {
            threads.push(scope.spawn(|| Vec::from_iter(part.iter_mut().map(&work))));
        }
        let mut results = Vec::new();
        for thread in threads {
            results.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn calls_overlap_and_results_keep_their_order() {
        let barrier = Barrier::new(THREADS_MAX);
        let mut numbers = Vec::from_iter(0..2 * THREADS_MAX);
        let doubled = map(&mut numbers, |number| {
            barrier.wait();
            2 * *number
        });
        assert_eq!(doubled, Vec::from_iter((0..4 * THREADS_MAX).step_by(2)));
    }
}
