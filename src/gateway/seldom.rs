//! Spares a busy task the polling of a future that is seldom ready.
//!
//! A connection is polled several times for each request, and every poll of a cancellation token takes two locks.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
};

/// Polls its future only after that future has asked for it, or has moved to another task.
pub(crate) struct Seldom<F> {
    future: Pin<Box<F>>,
    /// Set while the future is pending.
    alarm: Option<Arc<Alarm>>,
}

struct Alarm {
    has_rung: AtomicBool,
    task: Waker,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, SeqCst);
        self.task.wake_by_ref();
    }
}

impl<F> Seldom<F> {
    pub(crate) fn new(future: F) -> Self {
        Self { future: Box::pin(future), alarm: None }
    }
}

impl<F: Future> Future for Seldom<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let is_set = |alarm: &Alarm| !alarm.has_rung.load(SeqCst) && alarm.task.will_wake(cx.waker());
        if self.alarm.as_deref().is_some_and(is_set) {
            return Poll::Pending;
        }
        let alarm = Arc::new(Alarm { has_rung: false.into(), task: cx.waker().clone() });
        let waker = Waker::from(alarm.clone());
        let polled = self.future.as_mut().poll(&mut Context::from_waker(&waker));
        self.alarm = polled.is_pending().then_some(alarm);
        polled
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, future::poll_fn};

    use futures::FutureExt as _;

    use super::*;

    fn task() -> (Arc<Alarm>, Waker) {
        let alarm = Arc::new(Alarm { has_rung: false.into(), task: Waker::noop().clone() });
        (alarm.clone(), alarm.into())
    }

    #[test]
    fn the_future_is_polled_only_after_a_wake_up_or_a_move_to_another_task() {
        let wakers = RefCell::new(Vec::new());
        let mut seldom = Seldom::new(poll_fn(|cx| {
            wakers.borrow_mut().push(cx.waker().clone());
            Poll::<()>::Pending
        }));
        let mut polls_after = |task: &Waker| {
            assert!(seldom.poll_unpin(&mut Context::from_waker(task)).is_pending());
            wakers.borrow().len()
        };
        let (_, first) = task();
        let (woken, second) = task();
        // A clone may have another vtable than its original, and `will_wake` compares those.
        let [first, second] = [&first, &second].map(Waker::clone);
        assert_eq!([&first, &first, &second, &second].map(&mut polls_after), [1, 1, 2, 2]);
        wakers.borrow()[1].wake_by_ref();
        assert!(woken.has_rung.load(SeqCst));
        assert_eq!([&second, &second].map(&mut polls_after), [3, 3]);
    }
}
