//! Prints the comparisons of `citext` that have no place for an operator's schema, such as `NULLIF`.
//!
//! PostgreSQL loads a dump with an empty search path, and would compare their operands as `text`. So the
//! printed text is bound once more to learn their types, and they become forms that need no path.
//!
//! Failure: 0A000 for the few that have no such form.

use isochrone_catalog::{Names, SessionView};
use isochrone_syntax::ast::{
    Call, Direction, Expr, ExprKind, FromItem, Ident, IsTest, JoinCondition, Literal, Operator, Over,
    PG_CATALOG, Query, QueryBody, Select, SelectItem, SortKey, Source, Step, TypeName,
};
use isochrone_syntax::builder::{cast, qualified};
use isochrone_syntax::compile;
use isochrone_syntax::name::Name;
use isochrone_syntax::stack::Tree;
use isochrone_syntax::visit::{Visitor, Walk};
use isochrone_types::function::extension_of_operator;
use isochrone_types::{Error, Settings, Type, common_type};

use super::spelling::with_operators;
use super::{Binds, Node, Site};
use crate::bind::operands::{Operands, Sources};

/// The extension and its type.
const CITEXT: &str = "citext";
/// The alias of a subquery whose columns are compared in lower case.
const COMPARED: &str = "compared";

/// Has the text one of those forms, for a reader who does not find the operators of `citext`?
pub(super) fn may_be_implied(tree: &mut Node, names: &Names) -> bool {
    names.extension_qualifier(CITEXT).is_some() && Survey::of(tree).has_form
}

/// The tree of a printed text with those forms replaced; `None` if none of them compares `citext`.
pub(super) fn spell_out(
    sql: &str,
    site: Site,
    names: &Names,
    settings: &Settings,
) -> Result<Option<Tree<Node>>, Error> {
    let Some(schema) = names.extension_qualifier(CITEXT) else { return Ok(None) };
    let binds = Binds { catalog: &SessionView::detached(names), settings, site, old: None };
    let mut tree = Node::parse(site, sql)?;
    // A definition that has lost what it names is still shown.
    let Ok(found) = binds.pass(&tree, sql) else { return settings.interrupt.check().map(|()| None) };
    let operands = &found.notes.operands;
    let has_join = operands.joins.values().flatten().any(|[(_, l), (_, r)]| is_citext(*l, *r));
    let depth = tree.depth();
    let rewrite = || {
        let is_possible = !has_join || !Survey::of(&mut *tree).relies_on_using;
        let mut speller = Speller { operands, schema, has_join, is_changed: has_join, is_possible };
        tree.walk(&mut speller);
        Ok((speller.is_possible, speller.is_changed.then(|| Node::to_string(&tree))))
    };
    let refusal = || {
        Error::unsupported(
            "printing this comparison of citext values under a search path without their operators",
        )
        .with_hint("Write the operator in the definition, as with ON in place of USING.")
    };
    let sql = match depth.run(|| compile::bounded(sql, settings, rewrite))? {
        (false, _) => return Err(refusal()),
        (_, None) => return Ok(None),
        (_, Some(sql)) => sql,
    };
    let tree = Node::parse(site, &sql)?;
    match binds.pass(&tree, &sql) {
        Ok(_) => Ok(Some(tree)),
        Err(error) => settings.interrupt.check().and(Err(refusal().with_detail(&error.message))),
    }
}

fn is_citext(left: Type, right: Type) -> bool {
    extension_of_operator("=", Some(left), right) == Some(CITEXT)
}

#[derive(Default)]
struct Survey {
    has_form: bool,
    /// It has a `*` or an alias of a join, whose columns would be others with ON.
    relies_on_using: bool,
    has_column: bool,
}

impl Survey {
    fn of(node: &mut impl Walk) -> Survey {
        let mut survey = Survey::default();
        node.walk(&mut survey);
        survey
    }
}

impl Visitor for Survey {
    fn query(&mut self, query: &mut Query) {
        self.has_form |= query_keys(query).any(|key| plain_direction(key).is_some());
    }

    fn table(&mut self, item: &mut FromItem) {
        if let Source::Join(join) = &item.source {
            self.has_form |= matches!(join.condition, JoinCondition::Using { .. });
            self.relies_on_using |=
                item.alias.is_some() || matches!(join.condition, JoinCondition::Using { alias: Some(_), .. });
        }
    }

    fn expr(&mut self, expr: &mut Expr) {
        match &expr.kind {
            ExprKind::Case { operand: Some(_), .. }
            | ExprKind::Distinct { .. }
            | ExprKind::Between { .. }
            | ExprKind::InList { .. }
            | ExprKind::Row { .. } => self.has_form = true,
            ExprKind::Star(table) => self.relies_on_using |= table.is_empty(),
            ExprKind::Column(_) => self.has_column = true,
            _ => {}
        }
    }

    fn call(&mut self, call: &mut Call) {
        self.has_form |= is_null_if(call) || call_keys(call).any(|key| plain_direction(key).is_some());
    }
}

fn is_null_if(call: &Call) -> bool {
    call.special && call.name.name == "nullif"
}

fn query_keys(query: &mut Query) -> impl Iterator<Item = &mut SortKey> {
    let windows =
        if let QueryBody::Select(select) = &mut query.body { &mut select.windows[..] } else { &mut [] };
    query.order_by.iter_mut().chain(windows.iter_mut().flat_map(|(_, window)| &mut window.order_by))
}

fn call_keys(call: &mut Call) -> impl Iterator<Item = &mut SortKey> {
    let over =
        if let Some(Over::Window(window)) = &mut call.over { &mut window.order_by[..] } else { &mut [] };
    call.order_by.iter_mut().chain(&mut call.within_group).chain(over)
}

/// What `USING <` or `USING >` stands for.
fn plain_direction(key: &SortKey) -> Option<Direction> {
    match &key.direction {
        Direction::Using(op) if op.symbol == "<" => Some(Direction::Ascending),
        Direction::Using(op) if op.symbol == ">" => Some(Direction::Descending),
        _ => None,
    }
}

fn copy(expr: &Expr) -> Expr {
    compile::build(expr.span.range().len());
    expr.clone()
}

fn fields(expr: &Expr) -> Option<&[Expr]> {
    if let ExprKind::Row { items, .. } = &expr.kind { Some(items) } else { None }
}

/// Can it be written twice, and have the same value?
fn is_repeatable(expr: &Expr) -> bool {
    matches!(expr.kind, ExprKind::Column(_) | ExprKind::Parameter(_))
}

fn function(name: &str, args: Vec<Expr>) -> Expr {
    ExprKind::Call(Box::new(Call::new(qualified(PG_CATALOG, name), args))).into()
}

fn coalesce(args: Vec<Expr>) -> Expr {
    ExprKind::Call(Box::new(Call { special: true, ..Call::new(Name::bare("coalesce").into(), args) })).into()
}

/// The text by which a `citext` value is tested for equality.
fn lower_case(value: &mut Expr) {
    let text = cast(std::mem::replace(value, ExprKind::Default.into()), TypeName::built_in("text"));
    let collated = ExprKind::Collate(Box::new(text), Box::new(Name::bare("default").into()));
    *value = function("lower", vec![collated.into()]);
}

fn column(table: &str, name: &str) -> Expr {
    ExprKind::Column(vec![Ident::new(table), Ident::new(name)]).into()
}

struct Speller<'a> {
    operands: &'a Operands,
    /// That of the extension.
    schema: &'a str,
    /// A join by USING compares `citext`. Then all get ON, since one may use the merged columns of another.
    has_join: bool,
    is_changed: bool,
    is_possible: bool,
}

impl Speller<'_> {
    fn type_of(&self, expr: &Expr) -> Option<Type> {
        self.operands.strings.get(&(expr.span.start, expr.span.end)).copied()
    }

    fn compares(&self, left: &Expr, right: &Expr) -> bool {
        self.type_of(left).zip(self.type_of(right)).is_some_and(|(l, r)| is_citext(l, r))
    }

    fn compares_fields(&self, left: &Expr, right: &Expr) -> bool {
        fields(left)
            .zip(fields(right))
            .is_some_and(|(l, r)| l.iter().zip(r).any(|(l, r)| self.compares(l, r)))
    }

    fn binary(&self, left: Expr, symbol: &str, right: Expr, is_citext: bool) -> Expr {
        let op = Operator { schema: is_citext.then(|| self.schema.to_owned()), ..Operator::new(symbol) };
        ExprKind::Binary(Box::new(left), Box::new(op), Box::new(right)).into()
    }

    /// Compares two values. A row among them compares as one value.
    fn compare(&self, left: &Expr, symbol: &str, right: &Expr) -> Expr {
        let first = if fields(left).is_some() { coalesce(vec![copy(left)]) } else { copy(left) };
        self.binary(first, symbol, copy(right), self.compares(left, right))
    }

    /// Compares two rows field by field.
    fn rows(&self, left: &[Expr], symbol: &str, right: &[Expr]) -> Option<ExprKind> {
        let each = || left.iter().zip(right).map(|(l, r)| self.compare(l, symbol, r)).collect();
        let ((last_left, left), (last_right, right)) = match symbol {
            "=" => return Some(ExprKind::And(each())),
            "<>" | "!=" => return Some(ExprKind::Or(each())),
            _ => left.split_last().zip(right.split_last())?,
        };
        // The first pair that is not equal decides.
        let when = |(l, r)| {
            let differ =
                ExprKind::Is { expr: Box::new(self.compare(l, "=", r)), negated: true, test: IsTest::True };
            (differ.into(), self.compare(l, symbol, r))
        };
        let (whens, last) =
            (Vec::from_iter(left.iter().zip(right).map(when)), self.compare(last_left, symbol, last_right));
        Some(if whens.is_empty() {
            last.kind
        } else {
            ExprKind::Case { operand: None, whens, otherwise: Some(Box::new(last)) }
        })
    }

    /// The alternatives of IN. Its constants stay a list if they are compared as another type.
    fn among(&self, left: &Expr, list: &mut [Expr]) -> Option<Vec<Expr>> {
        if fields(left).is_some() {
            let each = list.iter().map(|row| self.binary(copy(left), "=", copy(row), false));
            return list.iter().any(|row| self.compares_fields(left, row)).then(|| each.collect());
        }
        let own = self.type_of(left).filter(|ty| *ty != Type::Unknown)?;
        let (mut single, mut constants) = (Vec::new(), Vec::new());
        for item in list {
            if Survey::of(item).has_column { single.push(&*item) } else { constants.push(&*item) }
        }
        let types = Vec::from_iter([own].into_iter().chain(constants.iter().filter_map(|e| self.type_of(e))));
        if constants.len() == 1 || common_type(&types, "IN").is_ok_and(|ty| is_citext(ty, ty)) {
            single.append(&mut constants);
        }
        let rest = (!constants.is_empty()).then(|| {
            let list = constants.into_iter().map(copy).collect();
            ExprKind::InList { expr: Box::new(copy(left)), negated: false, list }.into()
        });
        let each = single.iter().map(|item| self.compare(left, "=", item));
        single.iter().any(|item| self.compares(left, item)).then(|| each.chain(rest).collect())
    }

    fn null_if(&self, value: &Expr, other: &Expr) -> ExprKind {
        if is_repeatable(value) {
            let whens = vec![(self.compare(value, "=", other), ExprKind::Literal(Literal::Null).into())];
            return ExprKind::Case { operand: None, whens, otherwise: Some(Box::new(copy(value))) };
        }
        // The functions of arrays find the equality of their elements without a name.
        let [value, other] =
            [value, other].map(|e| cast(copy(e), TypeName::new(qualified(self.schema, CITEXT))));
        let rest = function("array_remove", vec![ExprKind::Array(vec![value]).into(), other]);
        let first = ExprKind::Literal(Literal::Number("1".to_owned())).into();
        ExprKind::Indirection(Box::new(rest), vec![Step::Index(first)])
    }

    fn case(&mut self, operand: &mut Option<Box<Expr>>, whens: &mut [(Expr, Expr)]) {
        let Some(value) = operand else { return };
        let count = whens.iter().filter(|(when, _)| self.compares(value, when)).count();
        self.is_changed |= count > 0;
        if count == whens.len() && !is_repeatable(value) {
            lower_case(value);
            whens.iter_mut().for_each(|(when, _)| lower_case(when));
        } else if count > 0 {
            whens.iter_mut().for_each(|(when, _)| *when = self.compare(value, "=", when));
            *operand = None;
        }
    }

    fn distinct(&mut self, left: &mut Expr, right: &mut Expr) {
        let pairs = match (&mut *left, &mut *right) {
            (
                Expr { kind: ExprKind::Row { items: l, .. }, .. },
                Expr { kind: ExprKind::Row { items: r, .. }, .. },
            ) => l.iter_mut().zip(r.iter_mut()),
            (l, r) => std::slice::from_mut(l).iter_mut().zip(std::slice::from_mut(r).iter_mut()),
        };
        for (l, r) in pairs {
            if self.compares(l, r) {
                self.is_changed = true;
                [l, r].into_iter().for_each(lower_case);
            }
        }
    }

    /// Compares the fields of a row with the columns of a subquery in lower case.
    fn row_with_query(&mut self, row: &mut Expr, symbol: &str, query: &mut Query) {
        let types = self.operands.outputs.get(&(query.span.start, query.span.end));
        let (ExprKind::Row { items: fields, .. }, Some(types)) = (&mut row.kind, types) else { return };
        let columns = Vec::from_iter((1..=types.len()).map(|n| Ident::new(format!("c{n}"))));
        let (mut items, mut is_changed) = (Vec::new(), false);
        for ((field, ty), name) in fields.iter_mut().zip(types).zip(&columns) {
            let mut expr = column(COMPARED, name);
            if self.type_of(field).is_some_and(|own| is_citext(own, *ty)) {
                is_changed = true;
                [field, &mut expr].into_iter().for_each(lower_case);
            }
            items.push(SelectItem { expr, alias: None });
        }
        if is_changed {
            // An order would need the collation of the operands.
            self.is_possible &= matches!(symbol, "=" | "<>" | "!=");
            self.is_changed = true;
            let source =
                Source::Query(Box::new(std::mem::replace(query, QueryBody::Values(Vec::new()).into())));
            let from = vec![FromItem { alias: Some(Ident::new(COMPARED)), columns, ..source.into() }];
            *query = QueryBody::Select(Box::new(Select { items, from, ..Select::default() })).into();
        }
    }

    /// The value of a column of USING, or of one of its sides.
    fn merged(&mut self, sources: &Sources) -> Expr {
        self.is_possible &= sources.is_some();
        let mut columns = Vec::from_iter(sources.iter().flatten().map(|c| column(&c.table, &c.name)));
        compile::build(columns.len());
        if columns.len() == 1 { columns.remove(0) } else { coalesce(columns) }
    }

    fn sort_key(&mut self, key: &mut SortKey) {
        if let Some(direction) = plain_direction(key) {
            (key.direction, self.is_changed) = (direction, true);
        }
    }

    /// What takes the place of an expression, unless it stays or is changed where it stands.
    fn replacement(&mut self, expr: &mut Expr) -> Option<ExprKind> {
        match &mut expr.kind {
            ExprKind::Column(parts) if self.has_join && parts.len() == 1 => {
                let operands = self.operands;
                return Some(self.merged(operands.uses.get(&parts[0].span.start)?).kind);
            }
            ExprKind::Call(call) if is_null_if(call) => {
                let [a, b] = &call.args[..] else { return None };
                return self.compares(&a.value, &b.value).then(|| self.null_if(&a.value, &b.value));
            }
            ExprKind::InList { expr, negated, list } => {
                let any = ExprKind::Or(self.among(expr, list)?);
                return Some(if *negated { ExprKind::Not(Box::new(any.into())) } else { any });
            }
            ExprKind::Between { expr: value, low, high, .. } => {
                let is_meant = self.compares(value, low)
                    || self.compares(value, high)
                    || self.compares_fields(value, low)
                    || self.compares_fields(value, high);
                return is_meant.then(|| with_operators(expr, None))?;
            }
            ExprKind::Case { operand, whens, .. } => self.case(operand, whens),
            ExprKind::Distinct { left, right, .. } => self.distinct(left, right),
            ExprKind::InQuery { expr, query, .. } => self.row_with_query(expr, "=", query),
            ExprKind::Binary(left, op, right) | ExprKind::Quantified { left, op, right, .. }
                if op.schema.is_none() =>
            {
                if let ExprKind::Subquery(query) = &mut right.kind
                    && fields(left).is_some()
                {
                    self.row_with_query(left, &op.symbol, query);
                } else if self.compares_fields(left, right) {
                    return self.rows(fields(left)?, &op.symbol, fields(right)?);
                } else if !op.span.is_known() && self.compares(left, right) {
                    // It comes from BETWEEN.
                    op.schema = Some(self.schema.to_owned());
                }
            }
            _ => {}
        }
        None
    }
}

impl Visitor for Speller<'_> {
    fn query(&mut self, query: &mut Query) {
        query_keys(query).for_each(|key| self.sort_key(key));
    }

    fn call(&mut self, call: &mut Call) {
        call_keys(call).for_each(|key| self.sort_key(key));
    }

    fn items(&mut self, items: &mut Vec<SelectItem>) {
        for SelectItem { expr, alias } in items.iter_mut().filter(|item| item.alias.is_none()) {
            *alias = expr.as_ident().cloned();
        }
    }

    fn table(&mut self, item: &mut FromItem) {
        let operands = self.operands;
        if let (Source::Join(join), true) = (&mut item.source, self.has_join)
            && let Some(pairs) = operands.joins.get(&join.right.span.start)
        {
            let equal = |[(left, l), (right, r)]: &[(Sources, Type); 2]| {
                let (left, right) = (self.merged(left), self.merged(right));
                self.binary(left, "=", right, is_citext(*l, *r))
            };
            join.condition = JoinCondition::On(ExprKind::And(pairs.iter().map(equal).collect()).into());
        }
    }

    fn expr(&mut self, expr: &mut Expr) {
        if let Some(kind) = self.replacement(expr) {
            (expr.kind, self.is_changed) = (kind, true);
        }
    }
}
