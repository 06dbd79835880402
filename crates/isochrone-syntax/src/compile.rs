//! Bounds on parsing, binding and planning: they can be cancelled, take turns, and build trees of a bounded size.
//!
//! A short text can cost exponential work: BETWEEN, NULLIF or a pushed-down predicate copy their operands.
//! That work happens in walks that cannot fail, such as `Clone`. So these call [`step`] or [`build`], which
//! find their statement in a thread-local and leave by unwinding to [`bounded`]. Compiling changes no shared
//! state and holds no lock across such a call, so nothing is left half done.
//!
//! Failure: 57014 when interrupted, 54001 past the bound on nodes, 53200 when folded constants pass a statement's share of
//! memory. Outside of [`bounded`], and in a program built with `panic = "abort"`, the calls do nothing.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use isochrone_base::memory::{Bound, OutOfMemory};
use isochrone_types::{Error, Interrupt, Settings, SqlState};

/// Nodes that any statement may build, and how many more for each byte of its text.
const NODES_MIN: usize = 1 << 20;
const NODES_PER_BYTE: usize = 16;
/// What a node takes in memory, about.
const NODE_BYTES: usize = 64;

struct Work {
    interrupt: Interrupt,
    nodes: usize,
    nodes_max: usize,
    constant_bytes: usize,
    constant_bytes_max: usize,
}

thread_local! {
    static WORK: RefCell<Option<Work>> = const { RefCell::new(None) };
}

/// Compiles `text` by calling `compile`, within the bounds.
pub fn bounded<R>(
    text: &str,
    settings: &Settings,
    compile: impl FnOnce() -> Result<R, Error>,
) -> Result<R, Error> {
    let outer = WORK.replace(cfg!(panic = "unwind").then(|| Work {
        interrupt: settings.interrupt.clone(),
        nodes: 0,
        nodes_max: NODES_MIN + NODES_PER_BYTE * text.len(),
        constant_bytes: 0,
        constant_bytes_max: settings.memory.share(),
    }));
    let result = catch_unwind(AssertUnwindSafe(compile));
    WORK.set(outer);
    result.unwrap_or_else(|payload| match payload.downcast::<Error>() {
        Ok(error) => Err(*error),
        Err(panic) => resume_unwind(panic),
    })
}

#[inline]
fn check(f: impl FnOnce(&mut Work) -> Result<(), Error>) {
    if let Some(Err(error)) = WORK.with_borrow_mut(|work| work.as_mut().map(f)) {
        resume_unwind(Box::new(error));
    }
}

/// One step of a walk.
pub fn step() {
    check(|work| work.interrupt.check());
}

/// So many nodes are about to be built.
pub fn build(nodes: usize) {
    check(|work| {
        work.nodes += nodes;
        if work.nodes > work.nodes_max {
            let text = format!("statement is too complex: it expands to more than {} nodes", work.nodes_max);
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, text));
        }
        work.interrupt.check()
    });
}

/// Constants of `from` bytes were folded into one of `to` bytes.
pub fn folded(from: usize, to: usize) {
    check(|work| {
        work.constant_bytes = (work.constant_bytes + to).saturating_sub(from);
        if work.constant_bytes > work.constant_bytes_max {
            return Err(OutOfMemory { asked: to, limit: work.constant_bytes_max, of: Bound::Share }.into());
        }
        Ok(())
    });
}

/// Bytes of the nodes and constants so far: what a plan may take beyond the estimate from its text.
pub fn bytes() -> usize {
    WORK.with_borrow(|work| work.as_ref().map_or(0, |w| w.nodes * NODE_BYTES + w.constant_bytes))
}

/// Columns of a select list, of a row, of GROUP BY and of ORDER BY, as in PostgreSQL; more are 54011.
pub const TARGETS_MAX: usize = 1_664;

/// Refuses lists that are longer than PostgreSQL's lists of targets.
pub fn check_list(length: usize) -> Result<(), Error> {
    if length > TARGETS_MAX {
        let message = format!("target lists can have at most {TARGETS_MAX} entries");
        return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    Ok(())
}
