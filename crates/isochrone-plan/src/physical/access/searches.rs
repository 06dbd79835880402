//! What one condition says of one key of an inverted index.

use isochrone_types::Type;
use isochrone_types::search::inverted::{KeyKind, Strategy, commutator};

use super::terms::{Term, is_value};
use crate::bind::letter_case::unfolded;
use crate::expr::{ColId, Comparison, Expr, Function, Kind, QuantOp};
use crate::node::{Operands, Search};
use crate::writes::references::alike;

/// A key of an inverted index.
pub(super) struct SearchKey<'k> {
    pub position: usize,
    pub kind: KeyKind,
    pub expr: &'k Expr,
    /// The columns of its table.
    pub cols: &'k [ColId],
}

/// A routine of a user may have the name of an operator's function, and do anything.
fn built_in_name(function: &Function) -> Option<&str> {
    (!matches!(function, Function::Routine(_))).then(|| function.name())
}

impl SearchKey<'_> {
    /// The search for a condition, with operands that are not yet physical.
    pub fn search(&self, condition: &Expr) -> Option<Search> {
        let one = std::slice::from_ref;
        let (operator, left, right) = match &condition.kind {
            _ if let Some(search) = self.as_in_ordered_index(condition) => return Some(search),
            Kind::Compare(op, two) => (op.symbol(), &two[0], &two[1]),
            Kind::Call(function, args) if args.len() == 2 => (built_in_name(function)?, &args[0], &args[1]),
            Kind::Quantified(QuantOp::Call(function), false, two) if !self.kind.is_single() => {
                let fits = self.is_key(&two[0]) && is_value(&two[1], self.cols);
                return self.of(built_in_name(function).filter(|_| fits)?, Operands::Elements, one(&two[1]));
            }
            _ => return None,
        };
        let (operator, operand) = match operator {
            _ if self.is_key(left) => (operator, right),
            _ if !self.is_key(right) => return None,
            "~" | "?" if self.kind == KeyKind::Paths => (operator, left),
            _ => (commutator(operator)?, left),
        };
        let is_usable = self.takes(operand.ty) && is_value(operand, self.cols);
        self.of(is_usable.then_some(operator)?, Operands::Values, one(operand))
    }

    /// The conditions that are no operator between the key and one value.
    fn as_in_ordered_index(&self, condition: &Expr) -> Option<Search> {
        match Term::of(condition, self.expr, self.cols)? {
            Term::Null if self.kind.is_single() => {
                Some(Search { strategy: Strategy::IsNull, ..self.of("=", Operands::Values, &[])? })
            }
            Term::Is(truth) => self.of("=", Operands::Values, &[Expr::bool(truth)]),
            Term::List(values) => self.of("=", Operands::Values, values),
            Term::Set(set, ty) => {
                let values = set.values.iter().map(|value| Expr::constant(value.clone(), ty));
                self.of("=", Operands::Values, &Vec::from_iter(values))
            }
            Term::Array(array) => self.of("=", Operands::Elements, std::slice::from_ref(array)),
            Term::Converted(op, moment) if op != Comparison::Eq => {
                self.of(op.symbol(), Operands::Converted, std::slice::from_ref(moment))
            }
            _ => None,
        }
    }

    fn of(&self, operator: &str, form: Operands, operands: &[Expr]) -> Option<Search> {
        let strategy = self.kind.strategy(self.expr.ty, operator)?;
        Some(Search { key: self.position, strategy, form, operands: operands.to_vec() })
    }

    /// Is it the key, or something with the same terms?
    fn is_key(&self, e: &Expr) -> bool {
        let has_trigrams = matches!(self.kind, KeyKind::WordTrigrams | KeyKind::TextTrigrams);
        let e = unfolded(e).filter(|_| has_trigrams && !e.is_same(self.expr)).unwrap_or(e);
        let keeps_terms =
            e.ty == Type::Inet && self.expr.ty == Type::Cidr || has_trigrams && e.ty == Type::Text;
        e.is_same(self.expr)
            || matches!(&e.kind, Kind::Cast(inner, _) if keeps_terms && inner.is_same(self.expr))
    }

    /// Can the terms of an operand of this type be compared with those of the key?
    fn takes(&self, ty: Type) -> bool {
        let own = self.expr.ty;
        match self.kind {
            _ if matches!(own, Type::Inet | Type::Cidr) => matches!(ty, Type::Inet | Type::Cidr),
            KeyKind::Scalar | KeyKind::Elements => alike(own, ty),
            KeyKind::Interval => {
                own.subtype().map_or(own == ty, |sub| sub.same_base(ty) || ty.subtype() == Some(sub))
            }
            _ => true,
        }
    }
}
