//! Seeds and lengths of randomised tests: fixed and short in the gate, fresh and long in the soak.

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}

/// The seed of a test's random choices. It is printed, so that a failure can be replayed.
pub fn seed() -> u64 {
    let seed = number("ISOCHRONE_REAL_SEED").or_else(|| number("ISOCHRONE_SEED")).unwrap_or(1);
    println!("ISOCHRONE_SEED={seed}");
    seed
}

/// The value of an environment variable, or a default.
pub fn knob(name: &str, default: u64) -> u64 {
    number(name).unwrap_or(default)
}

/// A [`knob`] whose default is `gate`, or in the soak `soak` times the factor in `ISOCHRONE_SOAK`.
pub fn length(name: &str, gate: u64, soak: u64) -> u64 {
    knob(name, number("ISOCHRONE_SOAK").map_or(gate, |factor| factor * soak))
}
