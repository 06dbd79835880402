//! Binding of window functions, their windows and frames. What is misplaced or contradicts itself is 42P20.

use std::sync::Arc;

use isochrone_catalog::routines::Routine;
use isochrone_syntax::ast::{self, Exclusion, FrameUnits};
use isochrone_syntax::compile::check_list;
use isochrone_types::{
    CastContext, Datum, Error, SqlState, Type, aggregate, can_cast, common_type, function, resolve_operator,
    text,
};

use super::Binder;
use super::collation::{Need, keyed_result, unkeyed};
use super::function::no_function;
use crate::expr::{ColId, Expr};
use crate::physical::window::{Frame, FrameBound, Window, WindowCall, WindowFunction};
use crate::rel::SortKey;
use crate::scalar::collated::sort_key;

/// The windows of one query level.
#[derive(Default)]
pub(crate) struct Windows {
    /// May a window function stand in what is being bound?
    allowed: bool,
    named: Vec<(String, Specification)>,
    used: Vec<Window>,
}

#[derive(Clone, Default)]
struct Specification {
    partition: Vec<Expr>,
    order: Vec<SortKey>,
    frame: Option<Frame>,
}

impl Windows {
    /// The columns of all calls.
    pub fn cols(&self) -> Vec<ColId> {
        self.used.iter().flat_map(Window::cols).collect()
    }

    /// The windows that have calls, those with more keys first: their order may serve the others.
    pub fn take(&mut self) -> Vec<Window> {
        self.used.sort_by_key(|w| std::cmp::Reverse(w.partition.len() + w.order.len()));
        std::mem::take(self).used
    }
}

/// A function that needs OVER, and how many arguments it takes.
fn by_name(name: &str) -> Option<(WindowFunction, std::ops::RangeInclusive<usize>)> {
    Some(match name {
        "row_number" => (WindowFunction::RowNumber, 0..=0),
        "rank" => (WindowFunction::Rank, 0..=0),
        "dense_rank" => (WindowFunction::DenseRank, 0..=0),
        "percent_rank" => (WindowFunction::PercentRank, 0..=0),
        "cume_dist" => (WindowFunction::CumeDist, 0..=0),
        "ntile" => (WindowFunction::Ntile, 1..=1),
        "lag" => (WindowFunction::Shift(-1), 1..=3),
        "lead" => (WindowFunction::Shift(1), 1..=3),
        "first_value" => (WindowFunction::NthValue, 1..=1),
        "nth_value" => (WindowFunction::NthValue, 2..=2),
        "last_value" => (WindowFunction::LastValue, 1..=1),
        _ => return None,
    })
}

pub(super) fn is_window_function(name: &str) -> bool {
    by_name(name).is_some()
}

fn windowing(message: impl Into<String>) -> Error {
    Error::new(SqlState::WINDOWING_ERROR, message.into())
}

fn current_row() -> FrameBound {
    FrameBound {
        offset: Expr::constant(Datum::Int8(0), Type::Int8),
        following: false,
        zero: Datum::Int8(0),
        step: None,
    }
}

/// A `timetz` moved by the time of an interval. It may pass midnight, since a frame does not wrap around.
fn shifted(args: &[Datum], sign: i64) -> Datum {
    // Far more than two times can differ by.
    const MICROS_MAX: i64 = 1 << 50;
    match args {
        [Datum::Timetz(time, east), Datum::Interval(by)] => {
            Datum::Timetz(time + sign * by.micros.clamp(-MICROS_MAX, MICROS_MAX), *east)
        }
        _ => Datum::Null,
    }
}

impl Binder<'_> {
    /// Binds the WINDOW clause; window functions may be called from here on.
    pub(super) fn window_clause(&mut self, definitions: &[(ast::Ident, ast::Window)]) -> Result<(), Error> {
        check_list(definitions.len())?;
        for (name, definition) in definitions {
            let name = name.value.clone();
            if self.scope().windows.named.iter().any(|(other, _)| *other == name) {
                return Err(windowing(format!("window \"{name}\" is already defined")));
            }
            let window = self.specification(definition).map_err(|e| self.at(e, definition.span))?;
            self.scope().windows.named.push((name, window));
        }
        self.scope().windows.allowed = true;
        Ok(())
    }

    /// Whether the frame of a named window can begin after the first row of its partition.
    pub(super) fn has_moving_start(&mut self, name: &str) -> bool {
        self.named_window(name)
            .is_ok_and(|window| window.frame.is_some_and(|frame| frame.bounds[0].is_some()))
    }

    /// `defined` is the user's aggregate that the call means, if it means one.
    pub(super) fn window_call(
        &mut self,
        name: &str,
        call: &ast::Call,
        over: &ast::Over,
        defined: Option<&Arc<Routine>>,
    ) -> Result<Expr, Error> {
        if call.distinct || !call.order_by.is_empty() {
            return Err(Error::unsupported("DISTINCT or ORDER BY in the arguments of a window function"));
        }
        let scope = self.scope();
        if scope.in_aggregate {
            return Err(Error::new(
                SqlState::GROUPING_ERROR,
                "aggregate function calls cannot contain window function calls",
            ));
        }
        if !scope.windows.allowed || scope.no_aggregates.is_some() {
            let place = scope.no_aggregates.unwrap_or("HAVING, window definitions or other window functions");
            return Err(windowing(format!("window functions are not allowed in {place}")));
        }
        (scope.windows.allowed, scope.set_functions_allowed) = (false, false);
        let mut keyed = None;
        let (function, args, filter, ty) = if defined.is_some() || aggregate::is_aggregate(name) {
            let a = match defined {
                Some(routine) => self.defined_parts(routine, call)?,
                None => self.aggregate_parts(name, call)?,
            };
            let ty = a.spec.result;
            keyed = keyed_result(&a);
            (a.fold.map_or(WindowFunction::Aggregate(a.spec), WindowFunction::Defined), a.args, a.filter, ty)
        } else if call.filter.is_some() {
            return Err(Error::unsupported("FILTER of a window function that is no aggregate"));
        } else {
            let (function, args, ty) = self.window_function(name, call)?;
            (function, args, None, ty)
        };
        self.scope().set_functions_allowed = true;
        let Specification { partition, order, frame } = match over {
            ast::Over::Window(s) => {
                self.collated_apart(|b| b.specification(s)).map_err(|e| self.at(e, s.span))?
            }
            ast::Over::Named(name) => self.named_window(name).map_err(|e| self.at(e, name.span))?,
        };
        self.scope().windows.allowed = true;
        let frame = frame.unwrap_or(Frame {
            rows: false,
            bounds: [None, Some(current_row())],
            exclusion: Exclusion::NoOthers,
        });

        let mut used = std::mem::take(&mut self.scope().windows.used);
        let at = used.iter().position(|w| w.partition == partition && w.order == order).unwrap_or(used.len());
        if at == used.len() {
            self.one_more_join()?;
            used.push(Window { partition, order, calls: Vec::new() });
        }
        let calls = &mut used[at].calls;
        let oid = |f: &WindowFunction| if let WindowFunction::Defined(fold) = f { fold.oid } else { 0 };
        let own_oid = oid(&function);
        let same = |c: &&WindowCall| {
            *self.cols[c.col as usize].name == *name
                && oid(&c.function) == own_oid
                && c.args == args
                && c.filter == filter
                && c.frame == frame
        };
        let col = calls.iter().find(same).map(|c| c.col).unwrap_or_else(|| {
            let col = self.new_col(name, ty);
            if own_oid == 0 {
                self.note_result_domain(col, name, args.get(..call.args.len()).unwrap_or(&args));
            }
            calls.push(WindowCall { col, function, args, filter, frame });
            col
        });
        check_list(calls.len())?;
        self.scope().windows.used = used;
        Ok(unkeyed(Expr::col(col, ty), keyed))
    }

    fn window_function(
        &mut self,
        name: &str,
        call: &ast::Call,
    ) -> Result<(WindowFunction, Vec<Expr>, Type), Error> {
        use WindowFunction::{CumeDist, DenseRank, Ntile, PercentRank, Rank, RowNumber, Shift};
        let mut args = self.unnamed_arguments(call)?;
        if function::function_exists(name) || function::sets::is_set_function(name) {
            let message =
                format!("OVER specified, but {name} is not a window function nor an aggregate function");
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        let Some((function, _)) = by_name(name).filter(|(_, takes)| takes.contains(&args.len())) else {
            return Err(no_function(name, &args));
        };
        self.share_domain(name, &mut args)?;
        let ty = match function {
            RowNumber | Rank | DenseRank => Type::Int8,
            PercentRank | CumeDist => Type::Float8,
            Ntile => Type::Int4,
            _ => {
                let values: Vec<Type> = args.iter().step_by(2).map(|a| a.ty).collect();
                common_type(&values, name).map_err(|_| no_function(name, &args))?.base()
            }
        };
        let types = [ty, Type::Int4, ty];
        if !args.iter().zip(&types).all(|(a, ty)| can_cast(&a.ty, ty, CastContext::Implicit)) {
            return Err(no_function(name, &args));
        }
        if let Shift(_) = function {
            let defaults = [Expr::constant(Datum::Int4(1), Type::Int4), Expr::constant(Datum::Null, ty)];
            args.extend(defaults.into_iter().skip(args.len() - 1));
        }
        let args = args.into_iter().zip(types).map(|(a, ty)| self.coerce(a, ty)).collect::<Result<_, _>>()?;
        Ok((function, args, ty))
    }

    fn named_window(&mut self, name: &str) -> Result<Specification, Error> {
        let Some((_, window)) = self.scope().windows.named.iter().find(|(n, _)| n == name).cloned() else {
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("window \"{name}\" does not exist")));
        };
        Ok(window)
    }

    fn specification(&mut self, s: &ast::Window) -> Result<Specification, Error> {
        let mut window = Specification::default();
        if let Some(name) = s.base.as_deref() {
            window = self.named_window(name)?;
            let ordered_twice = !s.order_by.is_empty() && !window.order.is_empty();
            for (overridden, clause) in [
                (!s.partition_by.is_empty(), "PARTITION BY"),
                (ordered_twice, "ORDER BY"),
                (window.frame.is_some(), "frame"),
            ] {
                if overridden {
                    return Err(windowing(format!("cannot override {clause} clause of window \"{name}\"")));
                }
            }
        }
        check_list(s.partition_by.len())?;
        for e in &s.partition_by {
            let (e, collation) = self.with_collation(|b| b.expr(e));
            let e = self.known(e?)?;
            let order = self.order(collation.as_ref(), e.ty, Need::Equality)?;
            window.partition.push(sort_key(e, order.as_ref()));
        }
        window.order.extend(self.sort_keys(&s.order_by)?);
        let Some(frame) = &s.frame else { return Ok(window) };
        let (start, end, exclusion) = (&frame.start, &frame.end, frame.exclusion);
        use ast::FrameBound::{CurrentRow, Following, Preceding};
        match (start, end) {
            (Following(None), _) => return Err(windowing("frame start cannot be UNBOUNDED FOLLOWING")),
            (_, Preceding(None)) => return Err(windowing("frame end cannot be UNBOUNDED PRECEDING")),
            (CurrentRow, Preceding(_)) | (Following(_), Preceding(_) | CurrentRow) => {
                return Err(windowing("frame cannot end before its start"));
            }
            _ if frame.units == FrameUnits::Groups && window.order.is_empty() => {
                return Err(windowing("GROUPS mode requires an ORDER BY clause"));
            }
            _ => {}
        }
        let bounds = [
            self.frame_bound(start, frame.units, &window.order)?,
            self.frame_bound(end, frame.units, &window.order)?,
        ];
        window.frame = Some(Frame { rows: frame.units == FrameUnits::Rows, bounds, exclusion });
        Ok(window)
    }

    fn frame_bound(
        &mut self,
        bound: &ast::FrameBound,
        units: FrameUnits,
        order: &[SortKey],
    ) -> Result<Option<FrameBound>, Error> {
        let (offset, following) = match bound {
            ast::FrameBound::CurrentRow => return Ok(Some(current_row())),
            ast::FrameBound::Preceding(offset) => (offset, false),
            ast::FrameBound::Following(offset) => (offset, true),
        };
        let Some(offset) = offset else { return Ok(None) };
        self.scopes.push(super::Scope { no_aggregates: Some("a window frame"), ..Default::default() });
        let offset = self.expr(offset);
        self.scopes.pop();
        let (offset, scope) = (offset?, self.scope());
        let own: Vec<ColId> =
            scope.entries.iter().map(|e| e.col).chain(scope.aggregates.iter().map(|a| a.0)).collect();
        if units != FrameUnits::Range || offset.refers_to(&own) {
            let clause = match units {
                FrameUnits::Rows => "ROWS",
                FrameUnits::Range => "RANGE",
                FrameUnits::Groups => "GROUPS",
            };
            let offset = self.coerce_limit(offset, clause, &own)?;
            return Ok(Some(FrameBound { offset, following, ..current_row() }));
        }
        let [key] = order else {
            return Err(windowing(
                "RANGE with offset PRECEDING/FOLLOWING requires exactly one ORDER BY column",
            ));
        };
        let unsupported = || {
            Error::unsupported(format!(
                "RANGE over type {} with an offset of type {}",
                key.expr.ty, offset.ty
            ))
        };
        // The type in which bounds are computed, and that of the offset.
        let interval = Type::Interval(None);
        let (ty, distance) = match key.expr.ty.base() {
            ty if ty.is_integer() => (Type::Int8, Type::Int8),
            Type::Float4 | Type::Float8 => (Type::Float8, Type::Float8),
            ty @ Type::Numeric(_) => (ty, ty),
            Type::Date | Type::Timestamp(_) => (Type::Timestamp(None), interval),
            ty @ (Type::Timestamptz(_) | Type::Timetz(_)) => (ty, interval),
            Type::Time(_) | Type::Interval(_) => (interval, interval),
            _ => return Err(unsupported()),
        };
        if !can_cast(&offset.ty, &distance, CastContext::Implicit) {
            return Err(unsupported());
        }
        let mut step = resolve_operator(if following == key.desc { "-" } else { "+" }, Some(&ty), &distance)?;
        if let Type::Timetz(_) = ty {
            self.require_postgres_18("RANGE with an offset over time with time zone")?;
            step.func = if step.name == "+" { |a, _| Ok(shifted(a, 1)) } else { |a, _| Ok(shifted(a, -1)) };
        }
        let zero = text::parse_text(&distance, "0", self.settings)?;
        Ok(Some(FrameBound { offset: self.coerce(offset, distance)?, following, zero, step: Some(step) }))
    }
}
