//! Expressions as SQL.

use std::fmt::{self, Display, Formatter, from_fn};

use super::{clause, commas, either, enclosed, json, separated, when};
use crate::ast::{
    Argument, Call, Direction, Exclusion, Expr, ExprKind, FORMAT_JSON, Frame, FrameBound, IsTest, JsonKind,
    Literal, Operator, Over, Precedence, SortKey, Step, Window,
};
use crate::spellings::{EXCLUSIONS, FRAME_UNITS, IS_TESTS, JSON_KINDS, LIKE_KINDS, TRIM_SIDES, spelling};
use crate::{compile, quote_ident, quote_literal, quoted};

/// An expression in a place where operators that are words need brackets, such as after DEFAULT.
pub struct Restricted<'e>(pub &'e Expr);

impl Display for Restricted<'_> {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        bracketed_if(has_word_operator(self.0), self.0).fmt(f)
    }
}

/// Whether the text may have an operator that is a word outside of brackets.
fn has_word_operator(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Binary(left, ..) if precedence(expr) <= Precedence::Pattern || has_word_operator(left) => {
            true
        }
        ExprKind::Binary(.., operand) | ExprKind::Prefix(_, operand) | ExprKind::Cast(operand, _) => {
            has_word_operator(operand)
        }
        _ => precedence(expr) < Precedence::Sign,
    }
}

/// How tightly the outermost operator of the text binds.
fn precedence(expr: &Expr) -> Precedence {
    match &expr.kind {
        ExprKind::Or(_) => Precedence::Or,
        ExprKind::And(_) => Precedence::And,
        ExprKind::Not(_) => Precedence::Not,
        ExprKind::Is { .. } | ExprKind::Distinct { .. } => Precedence::Is,
        ExprKind::Between { .. }
        | ExprKind::Like { .. }
        | ExprKind::InList { .. }
        | ExprKind::InQuery { .. } => Precedence::Pattern,
        ExprKind::Binary(_, op, _) => op.precedence(),
        ExprKind::Quantified { .. } => Precedence::Comparison,
        ExprKind::Prefix(op, _) => op.prefix_precedence(),
        ExprKind::Literal(Literal::Number(n)) if n.starts_with('-') => Precedence::Sign,
        ExprKind::Collate(..) => Precedence::Collate,
        ExprKind::Cast(..) => Precedence::Cast,
        ExprKind::Call(call) if call.special => match &*call.name.name {
            "timezone" => Precedence::TimeZone,
            "is_normalized" | "overlaps" => Precedence::Is,
            _ => Precedence::Operand,
        },
        _ => Precedence::Operand,
    }
}

fn bracketed_if(needs_brackets: bool, expr: &Expr) -> impl Display {
    from_fn(move |f| if needs_brackets { write!(f, "({expr})") } else { expr.fmt(f) })
}

/// An operand that must bind tighter than its operator.
fn above(level: Precedence, expr: &Expr) -> impl Display {
    bracketed_if(precedence(expr) <= level, expr)
}

/// The left operand of an operator, which may be of the same level if the two group from the left.
fn left_of(level: Precedence, expr: &Expr) -> impl Display {
    let groups = level > Precedence::Pattern
        || matches!(expr.kind, ExprKind::Is { .. } | ExprKind::InList { .. } | ExprKind::InQuery { .. });
    bracketed_if(precedence(expr) < level || precedence(expr) == level && !groups, expr)
}

impl Display for Expr {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        compile::step();
        let level = precedence(self);
        let not = |negated: &bool| when(*negated, "NOT ");
        match &self.kind {
            ExprKind::Literal(literal) => literal.fmt(f),
            ExprKind::Parameter(number) => write!(f, "${number}"),
            ExprKind::Column(parts) => separated(parts, ".").fmt(f),
            ExprKind::Star(parts) => write!(f, "{}{}*", separated(parts, "."), when(!parts.is_empty(), ".")),
            ExprKind::Default => f.write_str("DEFAULT"),
            ExprKind::CurrentOf(cursor) => write!(f, "CURRENT OF {cursor}"),
            ExprKind::Indirection(base, steps) => {
                let is_bare = matches!(base.kind, ExprKind::Column(_) | ExprKind::Parameter(_))
                    && matches!(steps.first(), Some(Step::Index(_) | Step::Slice(..)));
                write!(f, "{}{}", bracketed_if(!is_bare, base), separated(steps, ""))
            }
            ExprKind::Prefix(op, operand) => {
                let is_run = matches!(operand.kind, ExprKind::Prefix(..)) && precedence(operand) == level;
                let operand = bracketed_if(precedence(operand) <= level && !is_run, operand);
                match op.precedence() {
                    Precedence::Sum | Precedence::Other => write!(f, "{op} {operand}"),
                    _ => write!(f, "OPERATOR({op}) {operand}"),
                }
            }
            ExprKind::Binary(left, op, right) => {
                write!(f, "{} {op} {}", left_of(level, left), above(level, right))
            }
            ExprKind::And(items) => separated(items.iter().map(|item| above(level, item)), " AND ").fmt(f),
            ExprKind::Or(items) => separated(items.iter().map(|item| above(level, item)), " OR ").fmt(f),
            ExprKind::Not(operand) => write!(f, "NOT {}", above(Precedence::And, operand)),
            ExprKind::Is { expr, negated, test: IsTest::Json { kind, has_unique_keys } } => {
                let kind = (*kind != JsonKind::Value).then(|| spelling(&JSON_KINDS, *kind));
                write!(f, "{} IS {}JSON{}", left_of(level, expr), not(negated), clause(" ", kind))?;
                f.write_str(when(*has_unique_keys, " WITH UNIQUE KEYS"))
            }
            ExprKind::Is { expr, negated, test } => {
                write!(f, "{} IS {}{}", left_of(level, expr), not(negated), spelling(&IS_TESTS, *test))
            }
            ExprKind::Distinct { left, negated, right } => {
                write!(f, "{} IS {}DISTINCT FROM {}", left_of(level, left), not(negated), above(level, right))
            }
            ExprKind::Between { expr, negated, symmetric, low, high } => {
                write!(
                    f,
                    "{} {}BETWEEN {}",
                    left_of(level, expr),
                    not(negated),
                    when(*symmetric, "SYMMETRIC ")
                )?;
                write!(f, "{} AND {}", Restricted(low), above(level, high))
            }
            ExprKind::Like { expr, negated, kind, pattern, escape } => {
                write!(f, "{} {}{} ", left_of(level, expr), not(negated), spelling(&LIKE_KINDS, *kind))?;
                write!(
                    f,
                    "{}{}",
                    above(level, pattern),
                    clause(" ESCAPE ", escape.iter().map(|e| above(level, e)))
                )
            }
            ExprKind::InList { expr, negated, list } => {
                write!(f, "{} {}IN ({})", left_of(level, expr), not(negated), commas(list))
            }
            ExprKind::InQuery { expr, negated, query } => {
                write!(f, "{} {}IN ({query})", left_of(level, expr), not(negated))
            }
            ExprKind::Quantified { left, op, all, right } => {
                let right = bracketed_if(!matches!(right.kind, ExprKind::Subquery(_)), right);
                write!(
                    f,
                    "{} {op} {} {right}",
                    left_of(op.precedence(), left),
                    if *all { "ALL" } else { "ANY" }
                )
            }
            ExprKind::Cast(expr, ty) => write!(f, "{}::{ty}", left_of(level, expr)),
            ExprKind::Collate(expr, name) => write!(f, "{} COLLATE {name}", left_of(level, expr)),
            ExprKind::Call(call) => call.fmt(f),
            ExprKind::Case { operand, whens, otherwise } => {
                write!(f, "CASE{}", clause(" ", operand))?;
                whens
                    .iter()
                    .try_for_each(|(condition, result)| write!(f, " WHEN {condition} THEN {result}"))?;
                write!(f, "{} END", clause(" ELSE ", otherwise))
            }
            ExprKind::Subquery(query) => write!(f, "({query})"),
            ExprKind::Exists(query) => write!(f, "EXISTS ({query})"),
            ExprKind::ArrayQuery(query) => write!(f, "ARRAY({query})"),
            ExprKind::Array(items) => write!(f, "ARRAY[{}]", commas(items)),
            ExprKind::Row { items, explicit } => write!(f, "{}({})", when(*explicit, "ROW"), commas(items)),
            ExprKind::Unsupported(unsupported) => unsupported.fmt(f),
        }
    }
}

impl Display for Literal {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Literal::Null => f.write_str("NULL"),
            Literal::Boolean(value) => value.fmt(f),
            Literal::Number(digits) => f.write_str(digits),
            Literal::String(text) => f.write_str(&quote_literal(text)),
            Literal::Typed(typed) => f.write_str(&quote_literal(&typed.text)),
            Literal::BitString(text) => {
                write!(f, "{}{}", text[..1].to_ascii_uppercase(), quote_literal(&text[1..]))
            }
        }
    }
}

impl Display for Operator {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match &self.schema {
            Some(schema) => write!(f, "OPERATOR({}.{})", quote_ident(schema), self.symbol),
            None => f.write_str(&self.symbol),
        }
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Step::Field(name) => write!(f, ".{name}"),
            Step::AllFields => f.write_str(".*"),
            Step::Index(index) => write!(f, "[{index}]"),
            Step::Slice(lower, upper) => write!(f, "[{}:{}]", commas(lower), commas(upper)),
        }
    }
}

impl Display for Call {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        if let Some(clauses) = &self.json {
            json::call(f, self, clauses)?;
        } else if self.special {
            return special(f, &self.name.name, &self.args);
        } else {
            write!(f, "{}({}{}", self.name, when(self.star, "*"), when(self.distinct, "DISTINCT "))?;
            if let Some((last, others)) = self.args.split_last() {
                write!(f, "{}{}{last}", enclosed("", others, ", "), when(self.variadic, "VARIADIC "))?;
            }
            write!(f, "{})", clause(" ORDER BY ", &self.order_by))?;
        }
        enclosed(" WITHIN GROUP (ORDER BY ", &self.within_group, ")").fmt(f)?;
        enclosed(" FILTER (WHERE ", &self.filter, ")").fmt(f)?;
        match &self.over {
            Some(Over::Named(name)) => write!(f, " OVER {name}"),
            Some(Over::Window(window)) => write!(f, " OVER {window}"),
            None => Ok(()),
        }
    }
}

/// An argument that the grammar takes as a word, such as the field of EXTRACT.
fn word(argument: &Argument, is_plain: fn(&str) -> bool) -> impl Display {
    from_fn(move |f| match &argument.value.kind {
        ExprKind::Literal(Literal::String(text)) if is_plain(text) => f.write_str(text),
        _ => argument.fmt(f),
    })
}

/// See [`Call::special`].
fn special(f: &mut Formatter, name: &str, args: &[Argument]) -> fmt::Result {
    let form = |form| word(form, |text| matches!(text, "NFC" | "NFD" | "NFKC" | "NFKD"));
    match (name, args) {
        ("extract", [field, source]) => {
            write!(f, "EXTRACT({} FROM {source})", word(field, |text| quote_ident(text) == crate::fold(text)))
        }
        ("position", [text, part]) => {
            write!(f, "POSITION({} IN {})", Restricted(&part.value), Restricted(&text.value))
        }
        ("substring", [text, from, length @ ..]) => {
            write!(f, "SUBSTRING({text} FROM {from}{})", clause(" FOR ", length))
        }
        ("overlay", [text, part, from, length @ ..]) => {
            write!(f, "OVERLAY({text} PLACING {part} FROM {from}{})", clause(" FOR ", length))
        }
        ("btrim" | "ltrim" | "rtrim", [text, characters]) => {
            write!(f, "TRIM({} {characters} FROM {text})", spelling(&TRIM_SIDES, name))
        }
        ("btrim" | "ltrim" | "rtrim", _) => {
            write!(f, "TRIM({} FROM {})", spelling(&TRIM_SIDES, name), commas(args))
        }
        ("timezone", [zone, time]) => {
            let level = Precedence::TimeZone;
            write!(f, "{} AT TIME ZONE {}", left_of(level, &time.value), above(level, &zone.value))
        }
        ("timezone", [time]) => write!(f, "{} AT LOCAL", left_of(Precedence::TimeZone, &time.value)),
        (FORMAT_JSON, [value, encoding @ ..]) => {
            write!(f, "{value}{}", json::format(encoding.first().and_then(|name| name.value.as_string())))
        }
        ("normalize", [text, rest @ ..]) => {
            write!(f, "NORMALIZE({text}{})", clause(", ", rest.iter().map(form)))
        }
        ("is_normalized", [text, rest @ ..]) => {
            write!(
                f,
                "{} IS{} NORMALIZED",
                left_of(Precedence::Is, &text.value),
                clause(" ", rest.iter().map(form))
            )
        }
        ("overlaps", [a, b, c, d]) => write!(f, "({a}, {b}) OVERLAPS ({c}, {d})"),
        ("pg_collation_for", [text]) => write!(f, "COLLATION FOR ({text})"),
        _ => write!(f, "{}{}", name.to_ascii_uppercase(), enclosed("(", args, ")")),
    }
}

impl Display for Argument {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", enclosed("", &self.name, " => "), self.value)
    }
}

impl Display for SortKey {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match &self.direction {
            Direction::Ascending => self.expr.fmt(f)?,
            Direction::Descending => write!(f, "{} DESC", self.expr)?,
            Direction::Using(op) => write!(f, "{} USING {op}", self.expr)?,
        }
        f.write_str(either(self.nulls_first, " NULLS FIRST", " NULLS LAST"))
    }
}

impl Display for Window {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let base = self.base.iter().map(|name| match &**name {
            "partition" | "rows" | "range" | "groups" => quoted(name),
            _ => name.to_string(),
        });
        let parts: [(bool, &dyn Display); 4] = [
            (self.base.is_some(), &commas(base)),
            (!self.partition_by.is_empty(), &clause("PARTITION BY ", &self.partition_by)),
            (!self.order_by.is_empty(), &clause("ORDER BY ", &self.order_by)),
            (self.frame.is_some(), &commas(&self.frame)),
        ];
        write!(
            f,
            "({})",
            separated(parts.iter().filter(|(is_there, _)| *is_there).map(|(_, part)| part), " ")
        )
    }
}

impl Display for Frame {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{} BETWEEN {} AND {}", spelling(&FRAME_UNITS, self.units), self.start, self.end)?;
        match self.exclusion {
            Exclusion::NoOthers => Ok(()),
            exclusion => write!(f, " EXCLUDE {}", spelling(&EXCLUSIONS, exclusion)),
        }
    }
}

impl Display for FrameBound {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let (offset, side) = match self {
            FrameBound::CurrentRow => return f.write_str("CURRENT ROW"),
            FrameBound::Preceding(offset) => (offset, "PRECEDING"),
            FrameBound::Following(offset) => (offset, "FOLLOWING"),
        };
        match offset {
            // A variable may be called `unbounded`.
            Some(offset) => {
                write!(f, "{} {side}", bracketed_if(matches!(offset.kind, ExprKind::Column(_)), offset))
            }
            None => write!(f, "UNBOUNDED {side}"),
        }
    }
}
