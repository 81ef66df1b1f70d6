//! A value that can be lent to a future, and stored together with that future.
//!
//! An async handler borrows its process, and a host keeps both in one slot. The compiler cannot check such a pair, so this module
//! erases the lifetime of the borrow, and enforces the same rules at run time:
//!
//! 1. The value stays at one address.
//! 2. While the future exists, nothing else reaches the value.
//! 3. The future is dropped before the value.
//! 4. The future need not be `Send`, so only the thread that has created it polls or drops it.

use std::future::Future;
use std::pin::Pin;
use std::ptr::NonNull;
use std::task::{Context, Poll};
use std::thread::{self, ThreadId};

use super::outcome::HandlerResult;
use super::panic::discard;

/// A future that borrows a value.
pub(crate) type Borrower<'a> = Pin<Box<dyn Future<Output = HandlerResult> + 'a>>;

thread_local! {
    /// `thread::current` would count a reference for each loan.
    static THIS_THREAD: ThreadId = thread::current().id();
}

struct Loan {
    borrower: Borrower<'static>,
    thread: ThreadId,
}

impl Loan {
    #[inline]
    fn is_on_this_thread(&self) -> bool {
        THIS_THREAD.with(|this| *this == self.thread)
    }
}

pub(crate) struct Lendable<T: ?Sized + 'static> {
    /// Not a `Box`, because moving a box asserts that nothing borrows from it.
    value: NonNull<T>,
    loan: Option<Loan>,
}

// SAFETY: the value is owned and `Send`. The borrower is touched only on its own thread (rule 4).
unsafe impl<T: ?Sized + Send> Send for Lendable<T> {}

impl<T: ?Sized> Lendable<T> {
    pub(crate) fn new(value: Box<T>) -> Lendable<T> {
        Lendable { value: NonNull::from(Box::leak(value)), loan: None }
    }

    #[inline]
    pub(crate) fn is_lent(&self) -> bool {
        self.loan.is_some()
    }

    /// Returns the value, unless it is lent.
    #[inline]
    pub(crate) fn get(&mut self) -> Option<&mut T> {
        if self.is_lent() {
            return None;
        }
        // SAFETY: the pointer is valid until `self` is dropped, there is no borrower, and the result borrows `self` exclusively.
        Some(unsafe { self.value.as_mut() })
    }

    /// Calls `start` with the value, unless it is lent. If `start` returns a future, the value is lent to that future.
    #[inline(always)]
    pub(crate) fn lend(&mut self, start: impl for<'a> FnOnce(&'a mut T) -> Option<Borrower<'a>>) {
        let Some(borrower) = self.get().and_then(start) else { return };
        // SAFETY: `start` works for every lifetime, so the future borrows nothing but the value. `get` and `drop` uphold rules 2
        // and 3, and the future never leaves this type.
        let borrower = unsafe { std::mem::transmute::<Borrower<'_>, Borrower<'static>>(borrower) };
        self.loan = Some(Loan { borrower, thread: THIS_THREAD.with(|this| *this) });
    }

    /// Polls the borrower, if there is one. The loan ends when it is ready.
    ///
    /// # Panics
    ///
    /// Panics on another thread than the one that has called [`lend`](Self::lend).
    #[inline(always)]
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<HandlerResult> {
        let Some(loan) = &mut self.loan else { return Poll::Ready(Ok(())) };
        assert!(
            loan.is_on_this_thread(),
            "a simulation cannot move to another thread while a handler awaits"
        );
        let result = std::task::ready!(loan.borrower.as_mut().poll(cx));
        self.loan = None;
        Poll::Ready(result)
    }

    /// Ends the loan by dropping the borrower. On another thread, the value stays lent.
    pub(crate) fn recall(&mut self) {
        if let Some(loan) = self.loan.take_if(|loan| loan.is_on_this_thread()) {
            discard(loan);
        }
    }
}

impl<T: ?Sized> Drop for Lendable<T> {
    fn drop(&mut self) {
        self.recall();
        match self.loan.take() {
            // Only a simulation that was moved to another thread gets here. Both the borrower and the value are leaked.
            Some(loan) => std::mem::forget(loan),
            // SAFETY: the pointer comes from the box in `new`, and nothing borrows from it any more.
            None => drop(unsafe { Box::from_raw(self.value.as_ptr()) }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::Waker;

    use super::*;

    struct Named(&'static str, mpsc::Sender<&'static str>);

    impl Drop for Named {
        fn drop(&mut self) {
            self.1.send(self.0).unwrap();
        }
    }

    fn lent_for_ever() -> (Lendable<Named>, mpsc::Receiver<&'static str>) {
        let (events, dropped) = mpsc::channel();
        let mut lendable = Lendable::new(Box::new(Named("value", events)));
        lendable.lend(|value| {
            Some(Box::pin(async move {
                let _local = Named("borrower", value.1.clone());
                value.0 = "changed value";
                std::future::pending().await
            }))
        });
        assert!(lendable.poll(&mut Context::from_waker(Waker::noop())).is_pending());
        (lendable, dropped)
    }

    #[test]
    fn a_lent_value_is_out_of_reach_and_outlives_its_borrower() {
        let (mut lendable, dropped) = lent_for_ever();
        assert!(lendable.get().is_none());
        drop(lendable);
        assert_eq!(Vec::from_iter(dropped.try_iter()), ["borrower", "changed value"]);
    }

    #[test]
    fn another_thread_never_touches_the_borrower() {
        let (mut lendable, dropped) = lent_for_ever();
        let elsewhere = thread::spawn(move || {
            lendable.recall();
            lendable.is_lent()
        });
        assert!(elsewhere.join().unwrap());
        assert_eq!(dropped.try_iter().count(), 0);
    }
}
