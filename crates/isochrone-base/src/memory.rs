//! Memory that clients' work holds, counted against one budget a node.
//!
//!     Budget (a node)  ◀── Account (a statement, a transaction's writes, a connection's messages ..)
//!         │
//!         └──▶ Process (what the operating system says that this process really holds)
//!
//! Who keeps bytes for a client asks its account first and gives them back when they are gone; an account that is dropped
//! gives back everything. Who makes a large value that lives for a moment only asks [`Budget::admit`].
//!
//! Invariants
//!   MEM1  The sum of what all accounts hold never passes the budget's limit.
//!   MEM2  No account holds more than its share, so that one statement cannot take everything.
//!   MEM3  The last eighth of the limit is for sessions that hold at most [`SMALL_BYTES`], and the last quarter of that for
//!         those that hold at most [`GRAIN_BYTES`]: small statements go on beside large ones.
//!   MEM4  Where the process can be asked, nothing large begins while it holds more than its own limit: that covers what
//!         nobody counts, such as copies on their way to the log and what the allocator keeps. Values that other threads
//!         were admitted to build count as held.
//!
//! Failure: [`OutOfMemory`], and nothing is taken. Whoever asked gives up its work (53200), never the process.
//! What is counted is what callers say: about the bytes, not the allocator's view of them.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Accounts take from the budget in steps of so many bytes, and in smaller ones until they hold that: so most calls cost no
/// atomic operation.
pub const GRAIN_BYTES: usize = 64 << 10;
/// An account that holds at most this is a small one (MEM3), and nobody asks the process for it.
pub const SMALL_BYTES: usize = 1 << 20;

/// An account that holds more than this is bulk work.
const BULK_BYTES: usize = 16 << 20;

/// What the operating system knows of this process.
pub trait Process: Send + Sync {
    /// Bytes that it holds now.
    fn bytes(&self) -> usize;
    /// Gives back what is free inside of it, if that was not tried just before; the bytes that it holds then.
    fn trim(&self) -> usize;
}

/// What a node may hold for its clients. See the module.
pub struct Budget {
    limit: usize,
    share: usize,
    used: AtomicUsize,
    /// MEM4, with its limit.
    process: Option<(Box<dyn Process>, usize)>,
    /// The sum of [`ADMITTED`] over all threads.
    admitted: AtomicUsize,
    /// See [`Budget::had_large_work`].
    large_work: AtomicBool,
    bulk_accounts: AtomicUsize,
}

thread_local! {
    /// Bytes of the value that this thread was last admitted to build. Only the one budget of the process uses it.
    static ADMITTED: Cell<usize> = const { Cell::new(0) };
}

impl Budget {
    /// `limit`: bytes of all accounts together. `share`: bytes of one.
    pub fn new(limit: usize, share: usize) -> Arc<Budget> {
        Budget::with(limit, share, None)
    }

    fn with(limit: usize, share: usize, process: Option<(Box<dyn Process>, usize)>) -> Arc<Budget> {
        let (used, admitted, large_work, bulk_accounts) = Default::default();
        Arc::new(Budget {
            limit,
            share: share.min(limit),
            used,
            process,
            admitted,
            large_work,
            bulk_accounts,
        })
    }

    /// As [`Budget::new`], for a process that may hold `process_max` bytes in all.
    pub fn of_process(
        limit: usize,
        share: usize,
        process: Box<dyn Process>,
        process_max: usize,
    ) -> Arc<Budget> {
        Budget::with(limit, share, Some((process, process_max)))
    }

    /// One that refuses nothing.
    pub fn unlimited() -> Arc<Budget> {
        Budget::new(usize::MAX, usize::MAX)
    }

    /// Bytes that all accounts may hold together.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Bytes that one account may hold.
    pub fn share(&self) -> usize {
        self.share
    }

    /// Bytes that are held now.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// An account that holds nothing yet.
    pub fn account(self: &Arc<Budget>) -> Account {
        Account { budget: self.clone(), share: self.share, held: 0, taken: 0, gauge: None }
    }

    /// As [`Budget::account`]; what it holds is also seen in `gauge`, which several may share.
    pub fn account_in(self: &Arc<Budget>, gauge: &Arc<AtomicUsize>) -> Account {
        Account { budget: self.clone(), share: self.share, held: 0, taken: 0, gauge: Some(gauge.clone()) }
    }

    /// Is there room for a value of so many bytes that nobody keeps? The process keeps that room for this thread until its
    /// next call, or until [`Budget::settle`].
    pub fn admit(&self, bytes: usize) -> Result<(), OutOfMemory> {
        let limit = self.limit_for_large();
        if self.used().checked_add(bytes).is_none_or(|n| n > limit) {
            return Err(OutOfMemory { asked: bytes, limit, of: Bound::Node });
        }
        if self.process.is_none() {
            return Ok(());
        }
        self.settle();
        ADMITTED.set(bytes);
        self.admitted.fetch_add(bytes, Ordering::SeqCst);
        self.ask_process(bytes).inspect_err(|_| self.settle())
    }

    /// May a session that keeps so many prepared statements keep one more? Each is small, but many of them must stay out of the
    /// room for small statements (MEM3).
    pub fn admit_another(&self, kept: usize) -> Result<(), OutOfMemory> {
        const FEW: usize = 16;
        let limit = self.limit - self.limit / 16;
        if kept >= FEW && self.used() > limit {
            return Err(OutOfMemory { asked: GRAIN_BYTES, limit, of: Bound::Node });
        }
        Ok(())
    }

    /// What this thread was admitted to build is built, or given up.
    #[inline]
    pub fn settle(&self) {
        if ADMITTED.get() > 0 && self.process.is_some() {
            self.admitted.fetch_sub(ADMITTED.take(), Ordering::SeqCst);
        }
    }

    /// The bytes that the process holds above its limit, if it does.
    pub fn overrun(&self) -> Option<OutOfMemory> {
        let (process, limit) = self.process.as_ref()?;
        let asked = process.bytes().checked_sub(*limit)?;
        self.large_work.store(true, Ordering::Relaxed);
        Some(OutOfMemory { asked, limit: *limit, of: Bound::Process })
    }

    /// Has anybody asked for more than [`SMALL_BYTES`] since the last call, or is bulk work still going on?
    pub fn had_large_work(&self) -> bool {
        self.large_work.swap(false, Ordering::Relaxed) || self.bulk_accounts.load(Ordering::Relaxed) > 0
    }

    /// Returns freed memory to the operating system. Blocks for milliseconds.
    pub fn trim(&self) {
        if let Some((process, _)) = &self.process {
            process.trim();
        }
    }

    /// MEM3.
    fn limit_for_large(&self) -> usize {
        self.limit - self.limit / 8
    }

    /// MEM4.
    fn ask_process(&self, bytes: usize) -> Result<(), OutOfMemory> {
        let Some((process, limit)) = &self.process else { return Ok(()) };
        self.large_work.store(true, Ordering::Relaxed);
        let others = self.admitted.load(Ordering::SeqCst).saturating_sub(ADMITTED.get());
        let fits = |held: usize| (held + others).saturating_add(bytes) <= *limit;
        if fits(process.bytes()) || fits(process.trim()) {
            return Ok(());
        }
        Err(OutOfMemory { asked: bytes, limit: *limit, of: Bound::Process })
    }

    fn take(&self, bytes: usize, held: usize) -> Result<(), OutOfMemory> {
        let limit = if held <= GRAIN_BYTES {
            self.limit
        } else if held <= SMALL_BYTES {
            // In whole grains, as accounts take them.
            self.limit - self.limit / 32 / GRAIN_BYTES * GRAIN_BYTES
        } else {
            // Asking takes a system call. A session that holds much still opens many small accounts.
            if bytes >= GRAIN_BYTES {
                self.ask_process(bytes)?;
            }
            self.limit_for_large()
        };
        let free = |used: usize| used.checked_add(bytes).filter(|n| *n <= limit);
        match self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, free) {
            Ok(_) => Ok(()),
            Err(_) => Err(OutOfMemory { asked: bytes, limit, of: Bound::Node }),
        }
    }

    fn give(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl fmt::Debug for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Budget { limit, share, used, process, .. } = self;
        let process_max = process.as_ref().map(|(_, max)| max);
        f.debug_struct("Budget")
            .field("limit", limit)
            .field("share", share)
            .field("used", used)
            .field("process_max", &process_max)
            .finish()
    }
}

/// Which bound would have been passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bound {
    /// That of one account: a statement, or the writes of a transaction.
    Share,
    /// That of all accounts of the node.
    Node,
    /// That of the process.
    Process,
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Bound::Share => "one statement or transaction may hold, a part of --memory",
            Bound::Node => "all statements of this node may hold together, a part of --memory",
            Bound::Process => "this node's process may hold, which follows from --memory",
        })
    }
}

/// There is no room for so many more bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{} more would pass the {} that {of}", Size(*.asked), Size(*.limit))]
pub struct OutOfMemory {
    /// Bytes that were asked for.
    pub asked: usize,
    /// The bound that would have been passed.
    pub limit: usize,
    /// Whose bound that is.
    pub of: Bound,
}

impl OutOfMemory {
    /// What clients are told to do about it.
    pub const HINT: &str = "Work in smaller steps, or give the node more memory with --memory.";
}

/// Bytes for people.
struct Size(usize);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            n if n < 10 << 10 => write!(f, "{n} bytes"),
            n if n < 10 << 20 => write!(f, "{} KiB", n >> 10),
            n => write!(f, "{} MiB", n >> 20),
        }
    }
}

/// What one piece of work holds. See the module.
#[derive(Debug)]
pub struct Account {
    budget: Arc<Budget>,
    share: usize,
    held: usize,
    /// Of the budget: `held`, rounded up.
    taken: usize,
    /// Where others see what is taken.
    gauge: Option<Arc<AtomicUsize>>,
}

impl Account {
    /// The same account with a share of at most so many bytes.
    pub fn limited_to(mut self, bytes: usize) -> Account {
        self.share = self.share.min(bytes);
        self
    }

    /// Bytes that it may hold.
    pub fn share(&self) -> usize {
        self.share
    }

    /// Holds so many bytes more.
    #[inline]
    pub fn grow(&mut self, bytes: usize) -> Result<(), OutOfMemory> {
        let held = self.held.saturating_add(bytes);
        if held > self.taken {
            self.take(held, bytes)?;
        }
        self.held = held;
        Ok(())
    }

    #[cold]
    fn take(&mut self, held: usize, asked: usize) -> Result<(), OutOfMemory> {
        if held > self.share {
            return Err(OutOfMemory { asked, limit: self.share, of: Bound::Share });
        }
        // What holds little takes little: there may be very many such accounts.
        let taken = match held {
            0..GRAIN_BYTES => held.next_multiple_of((held.next_power_of_two() / 8).max(1 << 10)),
            _ => held.div_ceil(GRAIN_BYTES) * GRAIN_BYTES,
        };
        let beside = self.gauge.as_ref().map_or(0, |g| g.load(Ordering::Relaxed).saturating_sub(self.taken));
        self.budget.take(taken - self.taken, held.saturating_add(beside))?;
        self.set_taken(taken);
        Ok(())
    }

    fn set_taken(&mut self, taken: usize) {
        if let Some(gauge) = &self.gauge {
            // Modulo 2^64, so that the sum is right in whatever order.
            gauge.fetch_add(taken.wrapping_sub(self.taken), Ordering::Relaxed);
        }
        match (self.taken > BULK_BYTES, taken > BULK_BYTES) {
            (false, true) => _ = self.budget.bulk_accounts.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = self.budget.bulk_accounts.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
        self.taken = taken;
    }

    /// Holds so many bytes now, whatever it held before.
    pub fn set(&mut self, bytes: usize) -> Result<(), OutOfMemory> {
        match bytes.checked_sub(self.held) {
            Some(more) => self.grow(more),
            None => {
                self.shrink(self.held - bytes);
                Ok(())
            }
        }
    }

    /// Gives so many bytes back; more than it holds counts as all.
    #[inline]
    pub fn shrink(&mut self, bytes: usize) {
        self.held = self.held.saturating_sub(bytes);
        // A step is kept, so that who grows and shrinks in turn does not go to the budget each time.
        if self.taken - self.held > 2 * GRAIN_BYTES {
            let taken = (self.held / GRAIN_BYTES + 1) * GRAIN_BYTES;
            self.budget.give(self.taken - taken);
            self.set_taken(taken);
        }
    }

    /// Bytes that it holds.
    pub fn held(&self) -> usize {
        self.held
    }

    /// The budget it belongs to.
    pub fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.budget.give(self.taken);
        self.set_taken(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mem1_all_accounts_fit_the_budget() {
        let budget = Budget::new(10 * GRAIN_BYTES, 10 * GRAIN_BYTES);
        let (mut a, mut b) = (budget.account(), budget.account());
        a.grow(6 * GRAIN_BYTES).unwrap();
        b.grow(4 * GRAIN_BYTES).unwrap();
        let refused = b.grow(1).unwrap_err();
        assert!(refused.of == Bound::Node && refused.limit == budget.limit());
        assert_eq!((b.held(), budget.used()), (4 * GRAIN_BYTES, 10 * GRAIN_BYTES));
        drop(a);
        b.grow(1).unwrap();
        drop(b);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn mem2_one_account_gets_its_share_only() {
        let budget = Budget::new(100 * GRAIN_BYTES, 2 * GRAIN_BYTES);
        let mut a = budget.account();
        a.grow(2 * GRAIN_BYTES).unwrap();
        assert_eq!(a.grow(1).unwrap_err().of, Bound::Share);
        assert!(a.grow(usize::MAX).is_err());
        a.shrink(usize::MAX);
        a.grow(1).unwrap();
    }

    #[test]
    fn mem3_small_accounts_have_room_beside_large_ones() {
        let budget = Budget::new(16 * SMALL_BYTES, 16 * SMALL_BYTES);
        let mut large = budget.account();
        large.grow(14 * SMALL_BYTES).unwrap();
        let refused = large.grow(1).unwrap_err();
        assert_eq!((refused.of, refused.limit), (Bound::Node, 14 * SMALL_BYTES));
        assert!(budget.admit(1).is_err());
        let mut small = budget.account();
        small.grow(SMALL_BYTES).unwrap();
        assert!(small.grow(1).is_err());
    }

    #[test]
    fn mem3_many_small_accounts_of_one_session_are_large() {
        let budget = Budget::new(16 * SMALL_BYTES, 16 * SMALL_BYTES);
        let gauge = Arc::default();
        let accounts = std::iter::repeat_with(|| budget.account_in(&gauge));
        let _held: Vec<_> = accounts.map_while(|mut a| a.grow(GRAIN_BYTES).ok().map(|()| a)).collect();
        assert_eq!(budget.used(), 14 * SMALL_BYTES);
    }

    #[test]
    fn mem4_two_threads_are_not_admitted_to_the_same_room() {
        let budget = Budget::of_process(
            1 << 30,
            1 << 30,
            Box::new(Grown(Arc::new(AtomicUsize::new(30 << 20)))),
            100 << 20,
        );
        let elsewhere = || std::thread::scope(|s| s.spawn(|| budget.admit(60 << 20)).join().unwrap());
        budget.admit(60 << 20).unwrap();
        budget.admit(60 << 20).unwrap();
        assert_eq!(elsewhere().unwrap_err().of, Bound::Process);
        budget.settle();
        elsewhere().unwrap();
    }

    struct Grown(Arc<AtomicUsize>);

    impl Process for Grown {
        fn bytes(&self) -> usize {
            self.0.load(Ordering::Relaxed)
        }
        fn trim(&self) -> usize {
            self.0.fetch_sub(1, Ordering::Relaxed) - 1
        }
    }

    #[test]
    fn mem4_nothing_large_begins_in_a_process_that_is_full() {
        let held = Arc::new(AtomicUsize::new(0));
        let process = Box::new(Grown(held.clone()));
        let budget = Budget::of_process(usize::MAX, usize::MAX, process, 100 * SMALL_BYTES);
        let mut a = budget.account();
        a.grow(2 * SMALL_BYTES).unwrap();
        held.store(100 * SMALL_BYTES + 1, Ordering::Relaxed);
        // What can be given back is given back.
        budget.admit(0).unwrap();
        held.store(101 * SMALL_BYTES, Ordering::Relaxed);
        assert_eq!(budget.admit(1).unwrap_err().of, Bound::Process);
        assert_eq!(a.grow(SMALL_BYTES).unwrap_err().limit, 100 * SMALL_BYTES);
        budget.account().grow(SMALL_BYTES).unwrap();
    }

    #[test]
    fn the_process_is_not_asked_for_the_small_accounts_of_a_large_session() {
        let (held, gauge) = (Arc::new(AtomicUsize::new(0)), Arc::default());
        let budget =
            Budget::of_process(usize::MAX, usize::MAX, Box::new(Grown(held.clone())), 9 * SMALL_BYTES);
        let mut large = budget.account_in(&gauge);
        large.grow(2 * SMALL_BYTES).unwrap();
        held.store(10 * SMALL_BYTES, Ordering::Relaxed);
        budget.account_in(&gauge).grow(100).unwrap();
        assert_eq!(budget.account_in(&gauge).grow(GRAIN_BYTES).unwrap_err().of, Bound::Process);
    }

    #[test]
    fn a_gauge_shows_what_several_accounts_hold() {
        let (budget, gauge) = (Budget::unlimited(), Arc::new(AtomicUsize::new(0)));
        let (mut a, mut b) = (budget.account_in(&gauge), budget.account_in(&gauge));
        a.set(5 * GRAIN_BYTES).unwrap();
        b.set(GRAIN_BYTES).unwrap();
        assert_eq!(gauge.load(Ordering::Relaxed), 6 * GRAIN_BYTES);
        a.set(0).unwrap();
        drop(b);
        assert!(gauge.load(Ordering::Relaxed) <= GRAIN_BYTES);
        drop(a);
        assert_eq!((gauge.load(Ordering::Relaxed), budget.used()), (0, 0));
    }

    #[test]
    fn a_refusal_names_the_limit() {
        let refused = Budget::new(64 << 20, 32 << 20).account().grow(40 << 20).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "40 MiB more would pass the 32 MiB that one statement or transaction may hold, a part of --memory"
        );
    }

    #[test]
    fn what_is_taken_covers_what_is_held() {
        let budget = Budget::new(usize::MAX, usize::MAX);
        let mut a = budget.account();
        let mut held = 0usize;
        for step in [1, 70_000, 3, 1_000_000, 65_536, 5] {
            a.grow(step).unwrap();
            held += step;
            assert!(a.held() == held && budget.used() >= held && budget.used() - held <= 3 * GRAIN_BYTES);
        }
        for step in [1_000_000, 2, 65_536, 70_000] {
            a.shrink(step);
            held -= step;
            assert!(a.held() == held && budget.used() >= held && budget.used() - held <= 3 * GRAIN_BYTES);
        }
    }
}
