//! A routine as it runs: a flat list of steps with jumps, so that nothing recurses over its blocks; and the cache of these.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use isochrone_base::memory::Account;
use isochrone_catalog::Names;
use isochrone_catalog::call::Call;
use isochrone_catalog::collations::Collation;
use isochrone_catalog::variables::Conflict;
use isochrone_syntax::ast::Fetch;
use isochrone_types::{Error, Settings, SqlState, Type};

use super::statements::Compiled;
use crate::session::utility::Statement;

/// What a cache keeps, in bytes; past it, it begins anew.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// A statement, or the query for an expression.
pub(crate) struct Sql {
    pub text: String,
    /// Its tree, or the error that it gives when it is reached.
    pub statement: Result<Statement, Error>,
    /// The innermost name in sight.
    pub scope: Option<usize>,
    pub compiled: Mutex<Option<Arc<Compiled>>>,
}

/// A name for a slot.
pub(crate) struct Binding {
    pub name: String,
    /// Of its block.
    pub label: String,
    pub slot: usize,
    /// The next name in sight.
    pub outer: Option<usize>,
}

/// A variable. Parameters come first.
pub(crate) struct Slot {
    pub name: String,
    /// `unknown`: that of whatever is assigned.
    pub ty: Type,
    pub constant: bool,
    pub not_null: bool,
    pub collation: Option<Collation>,
    /// Of a bound cursor: the query, and the slots of its arguments.
    pub cursor: Option<(Query, Vec<usize>)>,
}

/// What is assigned to.
pub(crate) struct Target {
    pub slot: usize,
    pub path: Vec<Part<Sql>>,
}

impl From<usize> for Target {
    fn from(slot: usize) -> Target {
        Target { slot, path: Vec::new() }
    }
}

pub(crate) enum Part<T> {
    Field(String),
    Subscripts(Vec<T>),
    /// The bounds, as [`isochrone_types::containers::assign::Step::Slice`] takes them.
    Slice(Vec<T>),
}

pub(crate) enum Query {
    Static(Sql),
    /// EXECUTE and USING.
    Dynamic(Sql, Vec<Sql>),
    /// That of the cursor in this slot.
    Bound(usize),
}

/// What a loop goes over.
pub(crate) enum Source {
    Range {
        from: Sql,
        to: Sql,
        by: Option<Sql>,
        reverse: bool,
    },
    Rows(Query),
    /// With the dimensions of SLICE.
    Array(Sql, usize),
}

pub(crate) struct Handler {
    /// `None`: OTHERS.
    pub conditions: Vec<Option<SqlState>>,
    pub start: usize,
}

pub(crate) struct Raise {
    pub severity: &'static str,
    pub code: Option<SqlState>,
    /// The text before, between and after the arguments; empty without a format.
    pub format: Vec<String>,
    pub arguments: Vec<Sql>,
    pub options: Vec<(&'static str, Sql)>,
}

/// Places are positions in [`Program::steps`]. A loop is known by the place of its `Begin`, an error that was caught by the
/// slot of its SQLSTATE.
pub(crate) enum Op {
    /// `None` assigns NULL.
    Assign(Target, Option<Sql>),
    /// A bound cursor gets its own name.
    NameCursor(usize),
    Jump(usize),
    Unless(Sql, usize),
    Begin(Source),
    /// Follows its `Begin`; jumps when nothing is left.
    Next(Vec<Target>, usize),
    End(usize),
    /// The steps from the next one up to `end` are a subtransaction.
    Try {
        end: usize,
        handlers: Vec<Handler>,
        caught: usize,
    },
    Perform(Query),
    Run {
        query: Query,
        into: Vec<Target>,
        strict: bool,
    },
    Return(Option<Sql>),
    ReturnNext(Option<Sql>),
    /// Also the last statement of an SQL routine.
    ReturnQuery(Query),
    Raise(Raise),
    Reraise(usize),
    Fail(Error),
    Assert(Sql, Option<Sql>),
    Diagnostics(Target, &'static str, Option<usize>),
    /// COMMIT, or else ROLLBACK.
    Finish {
        commit: bool,
        chain: bool,
    },
    Open(usize, Query),
    Close(usize),
    /// FETCH, or without targets MOVE.
    Fetch {
        slot: usize,
        /// Where it goes for a count, which is 1 if none is given.
        direction: fn(i64) -> Fetch,
        count: Option<Sql>,
        into: Vec<Target>,
    },
}

pub(crate) struct Step {
    pub op: Op,
    /// For the context of errors, as is the next.
    pub line: usize,
    pub what: &'static str,
}

pub(crate) struct Program {
    pub steps: Vec<Step>,
    pub slots: Vec<Slot>,
    pub bindings: Vec<Binding>,
    /// Positions of the bindings that DECLARE has made.
    pub declarations: Vec<usize>,
    pub conflict: Conflict,
    /// `#print_strict_params`, which overrides the setting.
    pub prints_strict_params: Option<bool>,
    /// The slot of FOUND.
    pub found: usize,
    /// Pays for it, and for the trees of its statements.
    pub memory: Account,
}

impl Program {
    /// The names in sight, innermost first.
    pub fn visible(&self, scope: Option<usize>) -> impl Iterator<Item = &Binding> {
        std::iter::successors(scope.map(|at| &self.bindings[at]), |b| b.outer.map(|at| &self.bindings[at]))
    }
}

/// Programs that were made under one catalog.
#[derive(Default)]
pub(crate) struct Programs(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    stamp: u64,
    bytes: usize,
    /// By the oids of the routine and of its call's collation, and by its types.
    programs: BTreeMap<([u32; 2], Vec<Type>, Type), Arc<Program>>,
}

impl Programs {
    pub(super) fn get(&self, call: &Call, names: &Names, settings: &Settings) -> Result<Arc<Program>, Error> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let oids = [call.routine.oid, call.collation.as_ref().map_or(0, Collation::oid)];
        let (key, stamp) = ((oids, call.types.clone(), call.result), call.names.snapshot.stamp);
        if let Some(program) =
            Some(lock()).filter(|c| c.stamp == stamp).and_then(|c| c.programs.get(&key).cloned())
        {
            return Ok(program);
        }
        let program = Arc::new(super::plpgsql::compile(call, call.routine.oid == 0, names, settings)?);
        if call.routine.oid != 0 {
            let mut cache = lock();
            if cache.stamp != stamp || cache.bytes > CACHE_BYTES_MAX {
                *cache = Cache { stamp, ..Cache::default() };
            }
            cache.bytes += program.memory.held();
            cache.programs.insert(key, program.clone());
        }
        Ok(program)
    }
}
