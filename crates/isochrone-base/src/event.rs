//! Waits for a change of state in this process, without polling.

use tokio::sync::Notify;

/// Wakes the tasks that wait for some state. It needs no runtime, and wakes them in the order in which they
/// began to wait, so a simulation stays a function of its seed.
#[derive(Default, Debug)]
pub struct Event(Notify);

impl Event {
    /// Nobody waits yet.
    pub const fn new() -> Event {
        Event(Notify::const_new())
    }

    /// To be called after the change, or under the lock that guards the state. It takes a mutex.
    pub fn notify(&self) {
        self.0.notify_waiters();
    }

    /// Resolves at the first notification after this call. Call it before looking at the state.
    pub fn listen(&self) -> impl Future<Output = ()> + Send + '_ {
        self.0.notified()
    }

    /// Resolves as soon as the condition holds.
    pub async fn until(&self, mut holds: impl FnMut() -> bool) {
        loop {
            let changed = self.listen();
            if holds() {
                return;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_change_between_the_look_and_the_wait_is_not_lost() {
        let (event, looks, mut context) = (Event::new(), Cell::new(0), Context::from_waker(Waker::noop()));
        let mut waiting = pin!(event.until(|| {
            if looks.replace(looks.get() + 1) == 0 {
                event.notify();
            }
            looks.get() == 3
        }));
        assert!(waiting.as_mut().poll(&mut context).is_pending());
        assert_eq!(looks.get(), 2);
        event.notify();
        assert!(waiting.poll(&mut context).is_ready());
    }
}
