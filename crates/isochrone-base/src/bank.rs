//! The bug bank: mistakes that were made, here or elsewhere, and can be injected to see that the simulator's
//! checkers find them (`isochrone sim --bug NAME`).
//!
//! A site asks [`has`]. In a build without debug assertions, so in every release, that is `false` at compile
//! time and there is nothing to switch on ([`IN_THIS_BUILD`]); one development build serves all bugs. The
//! switch belongs to a thread: a simulated world runs on one.
//!
//! A crate lists the bugs of its sites in its module `bugs`, so a new one rebuilds nothing below it. A bug
//! with sites in several crates belongs to the lowest. `isochrone-tidy` compares the lists with the sites.
//!
//! Each bug names the invariant whose checker must find it; those of the commit protocol are T1 to T13, those
//! of the simulator stand in the opening comment of `isochrone-sim`.

use std::cell::Cell;

/// Can bugs be injected in this build?
pub const IN_THIS_BUILD: bool = cfg!(debug_assertions);

/// A bug of the bank.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bug {
    /// What `--bug` is given.
    pub name: &'static str,
    /// What the code does wrong.
    pub what: &'static str,
    /// Ids of the invariants, one of which must be found broken.
    pub found_by: &'static [&'static str],
}

/// Defines a crate's `BUGS`. Each has its name, the invariants that find it, and what it does wrong.
#[macro_export]
macro_rules! bugs {
    ($($name:literal [$($id:ident)+] $what:literal;)+) => {
        /// The bugs that can be injected into this crate.
        pub const BUGS: &[$crate::bank::Bug] =
            &[$($crate::bank::Bug { name: $name, what: $what, found_by: &[$(stringify!($id)),+] }),+];
    };
}

thread_local! {
    static ON: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Is this bug injected on this thread?
#[inline]
pub fn has(name: &'static str) -> bool {
    if !IN_THIS_BUILD {
        return false;
    }
    let Some(on) = ON.get() else { return false };
    on == name
}

/// The bug of this thread, for one that it starts.
pub fn injected() -> Option<&'static str> {
    ON.get()
}

/// For the tests of what the simulator cannot run: `test` must pass, and must panic with this bug injected.
/// A build that cannot inject bugs runs only the first half.
pub fn assert_finds(name: &'static str, test: impl Fn() + std::panic::RefUnwindSafe) {
    test();
    inject(Some(name));
    let is_found = !IN_THIS_BUILD || std::panic::catch_unwind(&test).is_err();
    inject(None);
    assert!(is_found, "the bug {name} is not found");
}

/// Injects a bug on this thread, or none. No effect in a build without debug assertions.
pub fn inject(name: Option<&'static str>) {
    if IN_THIS_BUILD {
        ON.set(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_is_of_one_thread() {
        assert!(!has("one"));
        inject(Some("one"));
        assert_eq!((has("one"), has("another")), (IN_THIS_BUILD, false));
        std::thread::scope(|s| s.spawn(|| assert!(!has("one"))).join().expect("no panic"));
        inject(None);
        assert!(!has("one"));
    }
}
