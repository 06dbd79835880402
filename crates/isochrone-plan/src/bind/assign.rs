//! Targets that are a part of a column: `SET a[1] = ..`, `SET c.f = ..`, `INSERT INTO t (a[1:2])`.
//!
//! A part is bound as one more column of a copy of the table, so its value is bound like any other. Then the parts of each
//! column are put together in one call, from left to right.

use std::sync::Arc;

use isochrone_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use isochrone_syntax::ast;
use isochrone_syntax::compile::check_list;
use isochrone_types::containers::assign::{STEPS_MAX, Step, assign};
use isochrone_types::{CastContext, Datum, Error, SqlState, Type};

use super::rows::computed;
use super::{Binder, too_many};
use crate::expr::{ColId, Expr};
use crate::rel::Rel;

/// The way to a part of a value.
pub(crate) struct Path {
    steps: Vec<Step>,
    subscripts: Vec<Expr>,
    /// The type of the part.
    pub ty: Type,
}

/// The parts that a statement assigns to.
pub(super) struct Parts {
    /// The table, with a column of id 0 behind its own for each part.
    pub table: Arc<TableDescriptor>,
    /// The position of each part's column, and the way from there.
    paths: Vec<(usize, Path)>,
}

impl Parts {
    pub fn of(table: &Arc<TableDescriptor>) -> Parts {
        Parts { table: table.clone(), paths: Vec::new() }
    }
}

impl Binder<'_> {
    /// The position of a target in [`Parts::table`].
    pub(super) fn target_position(
        &mut self,
        parts: &mut Parts,
        ast::TargetColumn { name, steps }: &ast::TargetColumn,
    ) -> Result<usize, Error> {
        let at = self.position(&parts.table, name)?;
        if steps.is_empty() {
            return Ok(at);
        }
        check_list(parts.paths.len())?;
        let path = self.part_path(parts.table.columns[at].ty, steps).map_err(|e| self.at(e, name.span))?;
        let columns = &mut Arc::make_mut(&mut parts.table).columns;
        columns.push(ColumnDescriptor { id: 0, ty: path.ty, domain: None, ..columns[at].clone() });
        parts.paths.push((at, path));
        Ok(columns.len() - 1)
    }

    /// Binds fields and subscripts behind a target of this type.
    pub(crate) fn part_path(&mut self, ty: Type, chain: &[ast::Step]) -> Result<Path, Error> {
        if chain.len() > STEPS_MAX {
            return Err(too_many(format!("a target can have at most {STEPS_MAX} fields and subscripts")));
        }
        let mut path = Path { steps: Vec::new(), subscripts: Vec::new(), ty: self.plain(ty)? };
        for run in super::containers::runs(chain) {
            let (step, ty) = match (&run[0], path.ty) {
                (ast::Step::AllFields, _) => {
                    return Err(Error::unsupported("row expansion via \"*\" in a target"));
                }
                (ast::Step::Field(field @ ast::Ident { value: name, .. }), Type::Composite(_)) => {
                    self.note_field(path.ty, field);
                    let fields = self.settings.catalog.fields(path.ty)?;
                    let at = fields.iter().position(|f| *f.0 == **name).ok_or_else(|| {
                        let why = format!("there is no such column in data type {}", self.type_name(path.ty));
                        Error::new(
                            SqlState::UNDEFINED_COLUMN,
                            format!("cannot assign to field \"{name}\" because {why}"),
                        )
                    })?;
                    (Step::Field(at), self.plain(fields[at].1)?)
                }
                (ast::Step::Field(ast::Ident { value: name, .. }), ty) => {
                    return Err(Error::new(
                        SqlState::DATATYPE_MISMATCH,
                        format!(
                            "cannot assign to field \"{name}\" because type {} is not a composite type",
                            self.type_name(ty)
                        ),
                    ));
                }
                (_, Type::Packed(isochrone_types::Packed::Hstore)) => {
                    path.subscripts.push(self.hstore_key(run)?);
                    (Step::Member, Type::Text)
                }
                (ast::Step::Index(_), Type::Packed(isochrone_types::Packed::Point)) if run.len() == 1 => {
                    self.require_postgres_18("an assignment to a coordinate")?;
                    path.subscripts.extend(self.array_subscripts(run)?.1);
                    (Step::Element(1), Type::Float8)
                }
                (_, Type::Jsonb) => {
                    path.subscripts.extend(self.jsonb_path(run)?);
                    (Step::Member, Type::Jsonb)
                }
                (_, ty) => {
                    let element = ty.element().ok_or_else(|| self.no_subscripts(ty))?;
                    let (sliced, subscripts) = self.array_subscripts(run)?;
                    path.subscripts.extend(subscripts);
                    if sliced { (Step::Slice, ty) } else { (Step::Element(run.len()), element) }
                }
            };
            path.steps.push(step);
            path.ty = ty;
        }
        Ok(path)
    }

    /// `whole`, of the declared type `ty`, with other values in place of its parts.
    pub(crate) fn with_parts(
        &mut self,
        whole: Expr,
        ty: Type,
        parts: Vec<(Path, Expr)>,
    ) -> Result<Expr, Error> {
        let (mut args, mut changes) = (vec![whole], Vec::new());
        for (path, value) in parts {
            changes.push((path.steps, args.len()..args.len() + path.subscripts.len()));
            args.extend(path.subscripts.into_iter().chain([value]));
        }
        let changed = computed("assign", args, self.plain(ty)?, move |a, c| {
            changes.iter().try_fold(a[0].clone(), |whole, (steps, at)| {
                assign(&whole, ty, steps, &a[at.clone()], &a[at.end], c.settings)
            })
        });
        self.cast_to(changed, ty, CastContext::Assignment)
    }

    /// Turns values of parts into values of their columns. `old` is the row that is changed; without one the rest is NULL.
    pub(super) fn join_parts(
        &mut self,
        parts: Parts,
        mut set: Vec<(usize, Expr)>,
        old: Option<&[ColId]>,
    ) -> Result<Vec<(usize, Expr)>, Error> {
        let mut by_column = std::collections::BTreeMap::<_, Vec<_>>::new();
        let first = parts.table.columns.len() - parts.paths.len();
        for ((at, path), (_, value)) in
            parts.paths.into_iter().zip(set.extract_if(.., |(at, _)| *at >= first))
        {
            by_column.entry(at).or_default().push((path, value));
        }
        for (at, changes) in by_column {
            let column = &parts.table.columns[at];
            if set.iter().any(|(other, _)| *other == at) {
                let state = if old.is_some() { SqlState::SYNTAX_ERROR } else { SqlState::DUPLICATE_COLUMN };
                return Err(Error::new(
                    state,
                    format!("multiple assignments to same column \"{}\"", column.name),
                ));
            }
            let whole = old.map_or(Expr::constant(Datum::Null, column.ty), |cols| self.col_expr(cols[at]));
            set.push((at, self.with_parts(whole, column.declared(), changes)?));
        }
        Ok(set)
    }

    /// The same for the rows of an INSERT, whose columns go to these targets.
    pub(super) fn join_inserted(
        &mut self,
        parts: Parts,
        source: Rel,
        cols: &mut Vec<ColId>,
        targets: &mut Vec<usize>,
    ) -> Result<Rel, Error> {
        if parts.paths.is_empty() {
            return Ok(source);
        }
        let (given, mut exprs) =
            (targets.drain(..).zip(cols.drain(..).map(|col| self.col_expr(col))).collect(), Vec::new());
        for (at, value) in self.join_parts(parts, given, None)? {
            targets.push(at);
            exprs.push((self.new_col("value", value.ty), value));
        }
        cols.extend(exprs.iter().map(|(col, _)| *col));
        Ok(Rel::Project { input: Box::new(source), exprs })
    }
}
