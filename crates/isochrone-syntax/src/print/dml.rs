//! Changes of rows as SQL.

use std::fmt::{self, Display, Formatter};

use super::{clause, commas, either, enclosed, separated};
use crate::ast::{
    Assignment, ConflictAction, ConflictTarget, Delete, Dml, ExprKind, IndexKey, Insert, Merge, MergeAction,
    MergeCase, OnConflict, Overriding, Returning, Target, TargetColumn, Update,
};
use crate::quote_literal;
use crate::spellings::{MERGE_CASES, OVERRIDINGS, spelling};

impl Display for Dml {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Dml::Query(query) => query.fmt(f),
            Dml::Insert(insert) => insert.fmt(f),
            Dml::Update(update) => update.fmt(f),
            Dml::Delete(delete) => delete.fmt(f),
            Dml::Merge(merge) => merge.fmt(f),
            Dml::Call(call) => write!(f, "CALL {call}"),
        }
    }
}

impl Display for Target {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", self.relation, clause(" AS ", &self.alias))
    }
}

impl Display for TargetColumn {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", self.name, separated(&self.steps, ""))
    }
}

impl Display for Overriding {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(spelling(&OVERRIDINGS, *self))
    }
}

impl Display for Insert {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}INSERT INTO {}", enclosed("", &self.with, " "), self.target)?;
        write!(f, "{}{} ", enclosed(" (", &self.columns, ")"), clause(" ", self.overriding))?;
        match &self.source {
            Some(query) => query.fmt(f)?,
            None => f.write_str("DEFAULT VALUES")?,
        }
        write!(f, "{}{}", clause(" ", &self.on_conflict), self.returning)
    }
}

impl Display for Returning {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        if self.items.is_empty() {
            return Ok(());
        }
        let names = ["OLD", "NEW"].into_iter().zip(&self.names);
        let names = names.filter_map(|(row, name)| Some(format!("{row} AS {}", name.as_ref()?)));
        write!(f, " RETURNING {}{}", enclosed("WITH (", names, ") "), commas(&self.items))
    }
}

impl Display for OnConflict {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str("ON CONFLICT")?;
        match &self.target {
            Some(ConflictTarget::Index { keys, predicate }) => {
                write!(f, " ({}){}", commas(keys), clause(" WHERE ", predicate))?
            }
            Some(ConflictTarget::Constraint(name)) => write!(f, " ON CONSTRAINT {name}")?,
            None => {}
        }
        match &self.action {
            ConflictAction::Nothing => f.write_str(" DO NOTHING"),
            ConflictAction::Update { assignments, filter } => {
                write!(f, " DO UPDATE SET {}{}", commas(assignments), clause(" WHERE ", filter))
            }
        }
    }
}

impl Display for IndexKey {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match &self.expr.kind {
            ExprKind::Column(parts) if parts.len() == 1 => self.expr.fmt(f)?,
            _ => write!(f, "({})", self.expr)?,
        }
        write!(f, "{}{}", clause(" COLLATE ", &self.collation), clause(" ", &self.opclass))?;
        let parameters = self
            .parameters
            .iter()
            .map(|(name, value)| format!("{name}{}", clause(" = ", value.as_deref().map(quote_literal))));
        write!(f, "{}{}", enclosed(" (", parameters, ")"), either(self.descending, " DESC", " ASC"))?;
        f.write_str(either(self.nulls_first, " NULLS FIRST", " NULLS LAST"))
    }
}

impl Display for Assignment {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Assignment::Column(column, value) => write!(f, "{column} = {value}"),
            Assignment::Row(columns, value) => write!(f, "({}) = {value}", commas(columns)),
        }
    }
}

impl Display for Update {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(
            f,
            "{}UPDATE {} SET {}",
            enclosed("", &self.with, " "),
            self.target,
            commas(&self.assignments)
        )?;
        write!(f, "{}{}", clause(" FROM ", &self.from), clause(" WHERE ", &self.filter))?;
        self.returning.fmt(f)
    }
}

impl Display for Delete {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}DELETE FROM {}", enclosed("", &self.with, " "), self.target)?;
        write!(f, "{}{}", clause(" USING ", &self.using), clause(" WHERE ", &self.filter))?;
        self.returning.fmt(f)
    }
}

impl Display for Merge {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(
            f,
            "{}MERGE INTO {} USING {} ON {}",
            enclosed("", &self.with, " "),
            self.target,
            self.source,
            self.on
        )?;
        self.clauses.iter().try_for_each(|case| {
            let sides = match case.case {
                MergeCase::NotMatchedByTarget => "NOT MATCHED",
                other => spelling(&MERGE_CASES, other),
            };
            write!(f, " WHEN {sides}{} THEN {}", clause(" AND ", &case.condition), case.action)
        })?;
        self.returning.fmt(f)
    }
}

impl Display for MergeAction {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            MergeAction::Nothing => f.write_str("DO NOTHING"),
            MergeAction::Update(assignments) => write!(f, "UPDATE SET {}", commas(assignments)),
            MergeAction::Delete => f.write_str("DELETE"),
            MergeAction::Insert { values, .. } if values.is_empty() => f.write_str("INSERT DEFAULT VALUES"),
            MergeAction::Insert { columns, overriding, values } => {
                write!(
                    f,
                    "INSERT{}{} VALUES ({})",
                    enclosed(" (", columns, ")"),
                    clause(" ", overriding),
                    commas(values)
                )
            }
        }
    }
}
