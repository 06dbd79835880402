//! [`Backpressure`] as a number that keeps its order, so that Raft loops read it without a lock.

use std::time::Duration;

use isochrone_base::Backpressure;

pub(super) fn encode(backpressure: Backpressure) -> u64 {
    match backpressure {
        Backpressure::None => 0,
        Backpressure::Delay(delay) => delay.as_micros().max(1) as u64,
        Backpressure::Stop => u64::MAX,
    }
}

pub(super) fn decode(number: u64) -> Backpressure {
    match number {
        0 => Backpressure::None,
        u64::MAX => Backpressure::Stop,
        micros => Backpressure::Delay(Duration::from_micros(micros)),
    }
}
