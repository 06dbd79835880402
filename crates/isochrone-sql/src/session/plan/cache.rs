//! Prepared statements, and the node's bounded cache of them.
//!
//! A plan holds for one snapshot of the catalog (its stamp) and for settings that mean the same (their fingerprint);
//! both are part of its key, so that a change of the catalog makes old plans unreachable, and they go as the least
//! recently used.
//!
//! What statements take in memory is estimated from their texts ([`statement_bytes`]), counted against the node's budget for
//! as long as they live, and the cache has a small part of that.

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use isochrone_base::memory::{Account, Budget, OutOfMemory};
use isochrone_base::sync::{read, write};
use isochrone_syntax::ast::Utility;
use isochrone_syntax::lexer::{Lexer, Token};
use isochrone_types::Type;
use isochrone_types::output::OutputColumn;
use rustc_hash::{FxHashMap, FxHasher};

use crate::session::execute::Planned;
use crate::session::utility::Statement;

/// Plans a node keeps; past it, or past its part of the memory, the least recently used go.
pub const PLANS_MAX: usize = 32_768;
/// About so many go at once at most: other statements wait meanwhile.
const EVICTED_MAX: usize = 512;
/// Longer statements (bulk inserts) are not worth keeping.
pub const CACHED_TEXT_BYTES_MAX: usize = 16 << 10;

/// Nor are plans with more bytes of folded constants and copied expressions.
const CACHED_EXTRA_BYTES_MAX: usize = 512 << 10;
/// A plan may have so many more for each partition or child that it uses.
const MEMBER_BYTES_MAX: usize = 16 << 10;
/// The cache has one part in so many of the memory that clients' work may take.
const CACHE_PART: usize = 16;
/// About what a token takes in the parser's list, in the tree and in the plan.
const TOKEN_BYTES: usize = 320;
/// The same for the word that begins a query block or a join.
const BLOCK_BYTES: usize = 4 << 10;
/// What any statement takes.
const STATEMENT_BYTES_MIN: usize = 2 << 10;

/// About how much memory a statement of this text takes while it is parsed, kept or run, in bytes.
pub fn statement_bytes(text: &str) -> usize {
    let token = |token: Token| if token.is("select") || token.is("join") { BLOCK_BYTES } else { TOKEN_BYTES };
    STATEMENT_BYTES_MIN + 3 * text.len() + Lexer::new(text).map(token).sum::<usize>()
}

/// An account that holds what a statement of this text takes, with its plan. It is no session's: others may use the statement.
pub fn account(text: &str, plan: Option<&PlanRef>, budget: &Arc<Budget>) -> Result<Account, OutOfMemory> {
    let mut account = budget.account();
    account.grow(statement_bytes(text) + plan.map_or(0, |p| p.plan.extra_bytes))?;
    Ok(account)
}

/// A plan and what it holds for.
#[derive(Clone)]
pub struct PlanRef {
    /// The plan.
    pub plan: Arc<Planned>,
    /// Stamp of the catalog.
    pub stamp: u64,
    /// Fingerprint of the settings.
    pub fingerprint: u128,
}

/// A prepared statement. Never changes: a new plan makes a new one.
pub struct Prepared {
    /// Its text.
    pub text: Arc<str>,
    /// What it is; `None`: nothing at all.
    pub statement: Option<Arc<Statement>>,
    /// The text is that of a statement around it, and so cannot find its plan in the cache.
    pub is_inner: bool,
    /// Types the client gave its parameters.
    pub declared: Vec<Option<Type>>,
    /// Types of its parameters.
    pub params: Vec<Type>,
    /// Columns of its result, if it has rows.
    pub columns: Option<Vec<OutputColumn>>,
    /// The plan of a query.
    pub plan: Option<PlanRef>,
    /// What it takes.
    pub memory: Account,
    /// Made when it first runs.
    pub fingerprint: std::sync::OnceLock<isochrone_syntax::fingerprint::Fingerprint>,
}

impl Prepared {
    /// Its tree, if the session runs it by itself.
    pub fn utility(&self) -> Option<&Utility> {
        self.statement.as_deref()?.utility()
    }

    /// The types of its parameters.
    pub fn params(&self) -> &[Type] {
        &self.params
    }

    /// The columns of its result; `None` when it has no rows.
    pub fn columns(&self) -> Option<&[OutputColumn]> {
        self.columns.as_deref()
    }
}

struct Entry {
    prepared: Arc<Prepared>,
    used: AtomicU64,
}

/// See the file's head.
#[derive(Default)]
pub struct PlanCache {
    entries: RwLock<Entries>,
    clock: AtomicU64,
}

#[derive(Default)]
struct Entries {
    map: FxHashMap<u64, Entry>,
    /// Sum of what they take.
    bytes: usize,
}

impl Entries {
    /// The least recently used eighth goes, up to [`EVICTED_MAX`], and at least one.
    fn evict(&mut self) {
        let mut ages: Vec<u64> = self.map.values().map(|e| e.used.load(Ordering::Relaxed)).collect();
        if ages.is_empty() {
            return;
        }
        let at = EVICTED_MAX.min(ages.len() / 8);
        let limit = *ages.select_nth_unstable(at).1;
        for (_, evicted) in self.map.extract_if(|_, e| *e.used.get_mut() <= limit) {
            self.bytes -= evicted.prepared.memory.held();
        }
    }
}

fn key(text: &str, declared: &[Option<Type>], stamp: u64, fingerprint: u128) -> u64 {
    let mut h = FxHasher::default();
    (text, stamp, fingerprint).hash(&mut h);
    declared.iter().for_each(|t| h.write_u32(t.map_or(0, Type::oid)));
    h.finish()
}

impl PlanCache {
    /// The statement with this text, planned for this catalog and these settings.
    pub fn get(
        &self,
        text: &str,
        declared: &[Option<Type>],
        stamp: u64,
        fingerprint: u128,
    ) -> Option<Arc<Prepared>> {
        if text.len() > CACHED_TEXT_BYTES_MAX {
            return None;
        }
        let key = key(text, declared, stamp, fingerprint);
        let entries = read(&self.entries);
        let entry = entries.map.get(&key)?;
        let p = &entry.prepared;
        let same = *p.text == *text
            && p.declared == declared
            && p.plan.as_ref().is_some_and(|r| r.stamp == stamp && r.fingerprint == fingerprint);
        if !same {
            return None;
        }
        entry.used.store(self.clock.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
        Some(entry.prepared.clone())
    }

    /// Keeps a statement.
    pub fn put(&self, prepared: &Arc<Prepared>) {
        let Some(plan) = &prepared.plan else { return };
        let extra_bytes_max = CACHED_EXTRA_BYTES_MAX + MEMBER_BYTES_MAX * plan.plan.members.all().count();
        if prepared.text.len() > CACHED_TEXT_BYTES_MAX || plan.plan.extra_bytes > extra_bytes_max {
            return;
        }
        let key = key(&prepared.text, &prepared.declared, plan.stamp, plan.fingerprint);
        let used = AtomicU64::new(self.clock.fetch_add(1, Ordering::Relaxed));
        let mut entries = write(&self.entries);
        let own = prepared.memory.held();
        let most = prepared.memory.budget().limit() / CACHE_PART;
        if own > most {
            return;
        }
        while entries.map.len() >= PLANS_MAX || entries.bytes + own > most {
            entries.evict();
        }
        entries.bytes += own;
        if let Some(old) = entries.map.insert(key, Entry { prepared: prepared.clone(), used }) {
            entries.bytes -= old.prepared.memory.held();
        }
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        read(&self.entries).map.len()
    }

    /// None at all?
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// DISCARD PLANS.
    pub fn clear(&self) {
        *write(&self.entries) = Entries::default();
    }
}
