//! How a watch waits through an outage (ET5).

use std::time::Duration;

use isochrone_base::bank;
use isochrone_env::Timer;

use crate::error::{Code, Error, Result};

/// How often a stream without events looks whether it may go on.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Pause before a step that has met an outage is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// What a stream puts up with.
pub(super) struct Patience<'a> {
    pub(super) timer: &'a dyn Timer,
    /// The client would rather get an error, and turn to another node.
    pub(super) needs_leader: bool,
}

impl Patience<'_> {
    /// Runs one step of a stream. `None`: it has met an outage, and is to be repeated. That goes on until the
    /// client leaves, or `check` gives a reason to end the stream.
    pub(super) async fn attempt<T>(
        &self,
        step: impl Future<Output = Result<T>>,
        check: impl Fn() -> Result<()>,
    ) -> Result<Option<T>> {
        let ended = async {
            loop {
                self.timer.sleep(CHECK_EVERY).await;
                if let Err(error) = check() {
                    return error;
                }
            }
        };
        let error = tokio::select! {
            biased;
            done = step => match done {
                Ok(done) => return Ok(Some(done)),
                Err(error) => error,
            },
            error = ended => return Err(error),
        };
        check()?;
        let is_passing = error.code == Code::UNAVAILABLE || error == Error::TOO_MANY_REQUESTS;
        if !is_passing || self.needs_leader || bank::has("outage-ends-a-watch") {
            return Err(error);
        }
        self.timer.sleep(RETRY_PAUSE).await;
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use isochrone_env::fake::NoWait;

    use super::*;

    fn attempt(
        needs_leader: bool,
        step: impl Future<Output = Result<u8>>,
        check: Result<()>,
    ) -> Result<Option<u8>> {
        let patience = Patience { timer: &NoWait, needs_leader };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(patience.attempt(step, || check.clone()))
    }

    #[test]
    fn et5_an_outage_ends_only_a_stream_that_requires_a_leader() {
        bank::assert_finds("outage-ends-a-watch", || {
            assert_eq!(attempt(false, ready(Err(Error::TIMEOUT)), Ok(())), Ok(None));
            assert_eq!(attempt(true, ready(Err(Error::TIMEOUT)), Ok(())), Err(Error::TIMEOUT));
            assert_eq!(attempt(true, ready(Ok(1)), Ok(())), Ok(Some(1)));
        });
    }

    #[test]
    fn a_refusal_and_a_shutdown_end_every_stream() {
        assert_eq!(attempt(false, ready(Err(Error::INVALID_TOKEN)), Ok(())), Err(Error::INVALID_TOKEN));
        assert_eq!(attempt(false, ready(Err(Error::TIMEOUT)), Err(Error::STOPPED)), Err(Error::STOPPED));
        assert_eq!(attempt(false, pending(), Err(Error::STOPPED)), Err(Error::STOPPED));
    }
}
