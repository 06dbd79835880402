//! Queries as SQL.

use std::fmt::{self, Display, Formatter, from_fn};

use super::{clause, commas, either, enclosed, separated, when};
use crate::ast::{
    Cte, Expr, ExprKind, FromItem, Grouping, Join, JoinCondition, JoinKind, LockStrength, LockWait,
    LockingClause, Persistence, Query, QueryBody, Relation, Select, SelectItem, SetOperator, Source,
    TableFunction, With,
};
use crate::spellings::{JOIN_KINDS, LOCK_STRENGTHS, SET_OPERATORS, spelling};

/// The words of a clause after a blank, or with `{:#}` on a new line with this indentation.
fn line(f: &Formatter, indentation: usize, words: &str) -> String {
    if f.alternate() { format!("\n{:indentation$}{words}", "") } else { format!(" {words}") }
}

impl Display for Query {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        enclosed("", &self.with, &line(f, 1, "")).fmt(f)?;
        self.body.fmt(f)?;
        clause(&line(f, 2, "ORDER BY "), &self.order_by).fmt(f)?;
        let offset = clause(" OFFSET ", &self.offset);
        if self.with_ties {
            write!(f, "{offset} FETCH FIRST ({}) ROWS WITH TIES", commas(&self.limit))?;
        } else {
            write!(f, "{}{offset}", clause(" LIMIT ", &self.limit))?;
        }
        self.locks.iter().try_for_each(|lock| write!(f, " {lock}"))
    }
}

impl Display for QueryBody {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            QueryBody::Select(select) => select.fmt(f),
            QueryBody::Values(rows) => {
                write!(f, "VALUES {}", commas(rows.iter().map(|row| enclosed("(", row, ")"))))
            }
            QueryBody::SetOperation { op, all, left, right } => {
                let level = |op: &SetOperator| u8::from(*op == SetOperator::Intersect);
                let side = |f: &mut Formatter, query: &Query, level_min| {
                    let is_looser =
                        matches!(&query.body, QueryBody::SetOperation { op, .. } if level(op) < level_min);
                    if is_looser || !query.is_bare() { write!(f, "({query})") } else { query.fmt(f) }
                };
                side(f, left, level(op))?;
                write!(f, "{}{op}{}{}", line(f, 0, ""), when(*all, " ALL"), line(f, 1, ""))?;
                side(f, right, level(op) + 1)
            }
            QueryBody::Nested(query) => write!(f, "({query})"),
        }
    }
}

impl Display for SetOperator {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(spelling(&SET_OPERATORS, *self))
    }
}

impl Display for Select {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str("SELECT")?;
        if let Some(on) = &self.distinct {
            write!(f, " DISTINCT{}", enclosed(" ON (", on, ")"))?;
        }
        let comma = format!(",{}", line(f, 4, ""));
        write!(f, "{}{}", when(!self.items.is_empty(), " "), separated(&self.items, &comma))?;
        if let Some(into) = &self.into {
            write!(f, " INTO {}TABLE {}", into.persistence, into.name)?;
        }
        let from = line(f, 3, "FROM ");
        for (n, item) in self.from.iter().enumerate() {
            f.write_str(if n == 0 { &from } else { &comma })?;
            item.fmt(f)?;
        }
        clause(" AS OF SYSTEM TIME ", &self.as_of).fmt(f)?;
        clause(&line(f, 2, "WHERE "), &self.filter).fmt(f)?;
        clause(&(line(f, 2, "GROUP BY ") + when(self.group_distinct, "DISTINCT ")), &self.group_by).fmt(f)?;
        clause(&line(f, 1, "HAVING "), &self.having).fmt(f)?;
        let windows =
            self.windows.iter().map(|(name, window)| from_fn(move |f| write!(f, "{name} AS {window}")));
        clause(&line(f, 2, "WINDOW "), windows).fmt(f)
    }
}

/// The word with a blank after it, or nothing.
impl Display for Persistence {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(match self {
            Persistence::Permanent => "",
            Persistence::Unlogged => "UNLOGGED ",
            Persistence::Temporary => "TEMPORARY ",
        })
    }
}

impl Display for SelectItem {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", self.expr, clause(" AS ", &self.alias))
    }
}

impl Display for Grouping {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Grouping::Expr(expr) => expr.fmt(f),
            Grouping::Empty => f.write_str("()"),
            Grouping::Rollup(keys) => write!(f, "ROLLUP({})", commas(keys)),
            Grouping::Cube(keys) => write!(f, "CUBE({})", commas(keys)),
            Grouping::Sets(sets) => write!(f, "GROUPING SETS ({})", commas(sets)),
        }
    }
}

impl Display for Relation {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", when(self.only, "ONLY "), self.name)
    }
}

impl Display for FromItem {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(when(self.lateral, "LATERAL "))?;
        match &self.source {
            Source::Table(relation, _) => relation.fmt(f)?,
            Source::Query(query) => write!(f, "({query})")?,
            Source::Functions { functions, ordinality } => {
                match &functions[..] {
                    [only] if only.columns.is_empty() => only.fmt(f)?,
                    [TableFunction { call, columns }] if !ordinality && self.columns.is_empty() => {
                        return write!(
                            f,
                            "{} AS {}({})",
                            as_call(call),
                            commas(&self.alias),
                            commas(columns)
                        );
                    }
                    _ => write!(f, "ROWS FROM ({})", commas(functions))?,
                }
                f.write_str(when(*ordinality, " WITH ORDINALITY"))?;
            }
            Source::JsonTable(table) => table.fmt(f)?,
            Source::Join(join) if self.alias.is_some() => write!(f, "({join})")?,
            Source::Join(join) => join.fmt(f)?,
            Source::Unsupported(unsupported) => unsupported.fmt(f)?,
        }
        enclosed(" FOR SYSTEM_TIME AS OF (", &self.system_time, ")").fmt(f)?;
        write!(f, "{}{}", clause(" ", &self.alias), enclosed("(", &self.columns, ")"))?;
        if let Source::Table(_, Some(sample)) = &self.source {
            write!(f, " TABLESAMPLE {} ({})", sample.method, commas(&sample.args))?;
            enclosed(" REPEATABLE (", &sample.seed, ")").fmt(f)?;
        }
        Ok(())
    }
}

fn as_call(call: &Expr) -> impl Display {
    from_fn(move |f| match &call.kind {
        ExprKind::Cast(expr, ty) => write!(f, "CAST({expr} AS {ty})"),
        _ => call.fmt(f),
    })
}

impl Display for TableFunction {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", as_call(&self.call), enclosed(" AS (", &self.columns, ")"))
    }
}

impl Display for Join {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let implied = match self.condition {
            JoinCondition::Cross => "CROSS ",
            JoinCondition::Natural => "NATURAL ",
            _ => "",
        };
        let kind = (self.kind != JoinKind::Inner).then(|| spelling(&JOIN_KINDS, self.kind));
        self.left.fmt(f)?;
        write!(f, "{}{}JOIN ", line(f, 5, implied), enclosed("", kind, " "))?;
        match &self.right {
            right @ FromItem { source: Source::Join(_), alias: None, .. } => write!(f, "({right})")?,
            right => right.fmt(f)?,
        }
        match &self.condition {
            JoinCondition::On(condition) => write!(f, " ON {condition}"),
            JoinCondition::Using { columns, alias } => {
                write!(f, " USING ({}){}", commas(columns), clause(" AS ", alias))
            }
            JoinCondition::Cross | JoinCondition::Natural => Ok(()),
        }
    }
}

impl Display for With {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "WITH {}{}", when(self.recursive, "RECURSIVE "), commas(&self.queries))
    }
}

impl Display for Cte {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let materialized = either(self.materialized, "MATERIALIZED ", "NOT MATERIALIZED ");
        write!(
            f,
            "{}{} AS {materialized}({})",
            self.name,
            enclosed("(", &self.columns, ")"),
            self.statement
        )?;
        if let Some(search) = &self.search {
            let order = if search.breadth_first { "BREADTH" } else { "DEPTH" };
            write!(f, " SEARCH {order} FIRST BY {} SET {}", commas(&search.by), search.set)?;
        }
        if let Some(cycle) = &self.cycle {
            write!(f, " CYCLE {} SET {}", commas(&cycle.columns), cycle.set)?;
            if let Some((to, default)) = &cycle.marks {
                write!(f, " TO {} DEFAULT {}", as_constant(to), as_constant(default))?;
            }
            write!(f, " USING {}", cycle.using)?;
        }
        Ok(())
    }
}

/// PostgreSQL takes no cast as the mark of a cycle, but it takes a type in front of a string.
fn as_constant(mark: &Expr) -> impl Display {
    from_fn(move |f| match &mark.kind {
        ExprKind::Cast(text, ty) if text.as_string().is_some() && !ty.is_array && ty.fields.is_none() => {
            write!(f, "{ty} {text}")
        }
        _ => mark.fmt(f),
    })
}

impl Display for LockStrength {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(spelling(&LOCK_STRENGTHS, *self))
    }
}

impl Display for LockingClause {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let wait = match self.wait {
            LockWait::Wait => "",
            LockWait::SkipLocked => " SKIP LOCKED",
            LockWait::NoWait => " NOWAIT",
        };
        write!(f, "{}{}{wait}", self.strength, clause(" OF ", &self.of))
    }
}
