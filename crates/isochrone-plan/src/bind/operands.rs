//! What the binder notes of the operands of comparisons that name no operator, such as `NULLIF` and `USING`.
//! [`crate::definition`] needs that to print them with one.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_syntax::Span;
use isochrone_syntax::ast::{Join, JoinKind};
use isochrone_types::Type;

use super::{Binder, Entry};
use crate::expr::ColId;
use crate::rel::OutCol;

/// A column of an item of FROM.
#[derive(Clone)]
pub(crate) struct Qualified {
    pub table: Arc<str>,
    pub name: Arc<str>,
    col: ColId,
}

/// A value as the first of these columns that is not NULL. It is `None` if one of them cannot be named.
pub(crate) type Sources = Option<Vec<Qualified>>;

/// See the module.
#[derive(Default)]
pub(crate) struct Operands {
    /// By their start and end: the types of the expressions that are strings.
    pub strings: BTreeMap<(u32, u32), Type>,
    /// Likewise the types of the columns of a subquery that is compared.
    pub outputs: BTreeMap<(u32, u32), Vec<Type>>,
    /// By the start of the right side of a join: the two sides of each column of its USING.
    pub joins: BTreeMap<u32, Vec<[(Sources, Type); 2]>>,
    /// By the start of a name that means a column of USING.
    pub uses: BTreeMap<u32, Sources>,
    merged: BTreeMap<ColId, Sources>,
}

impl Operands {
    /// Adds the notes of another statement of the same text.
    pub fn extend(&mut self, more: Operands) {
        self.strings.extend(more.strings);
        self.outputs.extend(more.outputs);
        self.joins.extend(more.joins);
        self.uses.extend(more.uses);
    }

    /// What one side of a join has for a column of USING.
    fn sources(&self, entries: &[Entry], name: &str, col: ColId) -> Sources {
        let entry = entries.iter().find(|e| e.bare && e.visible && *e.name == *name)?;
        match entry.qualifier.clone() {
            Some(table) => Some(vec![Qualified { table, name: entry.name.clone(), col }]),
            None => self.merged.get(&col)?.clone(),
        }
    }
}

impl Binder<'_> {
    pub(super) fn note_operand(&self, span: Span, ty: Type) {
        let is_string = ty.is_string() || ty == Type::Unknown;
        if let Some(mut notes) = self.notes().filter(|_| is_string && span.is_known()) {
            notes.operands.strings.insert((span.start, span.end), ty);
        }
    }

    pub(super) fn note_outputs(&self, query: Span, out: &[OutCol]) {
        if let Some(mut notes) = self.notes() {
            notes.operands.outputs.insert((query.start, query.end), out.iter().map(|o| o.ty).collect());
        }
    }

    /// Notes a column of USING, which is `merged` of a column on each side.
    pub(super) fn note_merged(&self, join: &Join, name: &str, sides: [(&[Entry], ColId); 2], merged: ColId) {
        let Some(mut notes) = self.notes() else { return };
        let operands = &mut notes.operands;
        let both =
            sides.map(|(entries, col)| (operands.sources(entries, name, col), self.cols[col as usize].ty));
        let [left, right] = both.clone().map(|(sources, _)| sources);
        let sources = match sides.iter().position(|(_, col)| *col == merged) {
            Some(at) => both[at].0.clone(),
            None if join.kind == JoinKind::Right => right.zip(left).map(|(a, b)| [a, b].concat()),
            None => left.zip(right).map(|(a, b)| [a, b].concat()),
        };
        operands.merged.insert(merged, sources);
        operands.joins.entry(join.right.span.start).or_default().push(both);
    }

    /// Notes a name that was found to be this entry, if that is a column of USING.
    pub(super) fn note_merged_use(&self, name: Span, entry: &Entry) {
        let is_found =
            |c: &Qualified| self.resolve(None, Some(&c.table), &c.name).is_ok_and(|col| col == c.col);
        if let Some(mut notes) = self.notes().filter(|_| entry.qualifier.is_none())
            && let Some(sources) = notes.operands.merged.get(&entry.col).cloned()
        {
            notes.operands.uses.insert(name.start, sources.filter(|all| all.iter().all(is_found)));
        }
    }
}
