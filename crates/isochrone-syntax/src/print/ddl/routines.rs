//! Routines and triggers as SQL.

use std::fmt::{self, Display, Formatter};

use super::clauses::{idents, path, spaced};
use crate::ast::{
    BodyStatement, CreateRoutine, CreateTrigger, DeclaredType, ParameterMode, Returns, RoutineName,
    RoutineOption, RoutineParameter, StandardBody, Transition, TriggerEvent,
};
use crate::print::{clause, commas, enclosed, separated, when};
use crate::spellings::ddl::{PARAMETER_MODES, TRIGGER_EVENTS, TRIGGER_TIMINGS, VOLATILITIES};
use crate::spellings::spelling;
use crate::{quote_ident, quote_literal};

impl Display for RoutineName {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        self.name.fmt(f)?;
        self.parameters.iter().try_for_each(|parameters| write!(f, "({})", commas(parameters)))
    }
}

impl Display for RoutineParameter {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        if self.mode != ParameterMode::In {
            write!(f, "{} ", spelling(&PARAMETER_MODES, self.mode))?;
        }
        write!(f, "{}{}{}", enclosed("", &self.name, " "), self.ty, clause(" DEFAULT ", &self.default))
    }
}

impl Display for DeclaredType {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Named(ty) => ty.fmt(f),
            Self::OfColumn(parts) => write!(f, "{}%TYPE", separated(parts, ".")),
        }
    }
}

impl Display for CreateRoutine {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE {}{} {}", when(self.replace, "OR REPLACE "), self.kind, self.head)?;
        write!(f, "{}{}", clause(" RETURNS ", &self.returns), spaced(&self.options))?;
        clause(" ", &self.body).fmt(f)
    }
}

impl Display for Returns {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Value(ty) => ty.fmt(f),
            Self::SetOf(ty) => write!(f, "SETOF {ty}"),
            Self::Table(columns) => {
                write!(f, "TABLE ({})", commas(columns.iter().map(|(name, ty)| format!("{name} {ty}"))))
            }
        }
    }
}

impl Display for RoutineOption {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Language(name) => write!(f, "LANGUAGE {}", quote_literal(name)),
            Self::As(body, symbol) => {
                write!(f, "AS {}{}", quote_literal(body), clause(", ", symbol.as_deref().map(quote_literal)))
            }
            Self::Volatility(volatility) => f.write_str(spelling(&VOLATILITIES, *volatility)),
            Self::Strict(on) => f.write_str(if *on { "STRICT" } else { "CALLED ON NULL INPUT" }),
            Self::Definer(on) => f.write_str(if *on { "SECURITY DEFINER" } else { "SECURITY INVOKER" }),
            Self::Leakproof(on) => write!(f, "{}LEAKPROOF", when(!on, "NOT ")),
            Self::Parallel(safety) => write!(f, "PARALLEL {}", quote_ident(safety)),
            Self::Cost(cost) => write!(f, "COST {cost}"),
            Self::Rows(rows) => write!(f, "ROWS {rows}"),
            Self::Setting(change) => change.fmt(f),
            Self::Unsupported(option) => option.fmt(f),
        }
    }
}

impl Display for StandardBody {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Return(value) => write!(f, "RETURN {value}"),
            Self::Atomic(statements) => write!(f, "BEGIN ATOMIC{} END", spaced(statements)),
        }
    }
}

impl Display for BodyStatement {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Return(value) => write!(f, "RETURN {value};"),
            Self::Statement(statement, _) => write!(f, "{statement};"),
        }
    }
}

impl Display for CreateTrigger {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let events = self.events.iter().map(|event| match event {
            TriggerEvent::Update => format!("UPDATE{}", clause(" OF ", idents(&self.columns))),
            _ => spelling(&TRIGGER_EVENTS, *event).to_owned(),
        });
        write!(f, "CREATE {}{}", when(self.replace, "OR REPLACE "), when(self.constraint, "CONSTRAINT "))?;
        write!(f, "TRIGGER {} {} ", quote_ident(&self.name), spelling(&TRIGGER_TIMINGS, self.timing))?;
        write!(f, "{} ON {}", separated(events, " OR "), path(&self.table))?;
        write!(f, "{}{}", clause(" FROM ", self.from.iter().map(path)), self.attributes)?;
        write!(f, "{}{}", when(!self.transitions.is_empty(), " REFERENCING"), spaced(&self.transitions))?;
        write!(f, "{}{}", when(self.for_each_row, " FOR EACH ROW"), enclosed(" WHEN (", &self.when, ")"))?;
        let arguments = self.arguments.iter().map(|text| quote_literal(text));
        write!(f, " EXECUTE FUNCTION {}({})", self.function, commas(arguments))
    }
}

impl Display for Transition {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(if self.is_new { "NEW" } else { "OLD" })?;
        write!(f, " {} AS {}", if self.is_table { "TABLE" } else { "ROW" }, quote_ident(&self.name))
    }
}
