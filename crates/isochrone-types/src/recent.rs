//! What a thread has parsed last. A statement passes the same pattern, path or query with each of its rows, and
//! parsing that costs several times as much as using it.

use std::cell::RefCell;
use std::thread::LocalKey;

use crate::Result;

/// At most `MAX` entries. The one that was not used for longest goes first.
pub(crate) struct Recent<T, const MAX: usize>(RefCell<Vec<T>>);

impl<T, const MAX: usize> Recent<T, MAX> {
    pub const fn new() -> Self {
        Recent(RefCell::new(Vec::new()))
    }

    /// Calls `work` with the entry that is wanted, or with a new one. The entry is out of the cache meanwhile,
    /// because other work may come by on this thread. It is put back if it `is_small`.
    pub fn with<R>(
        cache: &'static LocalKey<Self>,
        is_wanted: impl Fn(&T) -> bool,
        make: impl FnOnce() -> Result<T>,
        is_small: impl FnOnce(&T) -> bool,
        work: impl FnOnce(&T) -> Result<R>,
    ) -> Result<R> {
        let known = cache.with(|cache| {
            let mut entries = cache.0.borrow_mut();
            entries.iter().rposition(is_wanted).map(|at| entries.remove(at))
        });
        let entry = known.map_or_else(make, Ok)?;
        let result = work(&entry);
        if is_small(&entry) {
            cache.with(|cache| {
                let mut entries = cache.0.borrow_mut();
                if entries.len() == MAX {
                    entries.remove(0);
                }
                entries.push(entry);
            });
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static NUMBERS: Recent<u32, 2> = const { Recent::new() };
    }

    #[test]
    fn the_small_entries_that_were_used_last_are_kept() {
        let mut made = Vec::new();
        for n in [1, 2, 1, 3, 1, 2, 10, 10, 1] {
            let make = || {
                made.push(n);
                Ok(n)
            };
            assert_eq!(Recent::with(&NUMBERS, |kept| *kept == n, make, |n| *n < 10, |n| Ok(*n)).unwrap(), n);
        }
        assert_eq!(made, [1, 2, 3, 2, 10, 10]);
    }
}
