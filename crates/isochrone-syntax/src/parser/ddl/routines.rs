//! Signatures, and the definitions of functions, procedures and triggers.

use isochrone_types::Error;

use crate::ast::{
    BodyStatement, ConstraintAttributes, CreateRoutine, CreateTrigger, Ddl, DeclaredType, Expr, ExprKind,
    ObjectKind, ParameterMode, Returns, RoutineName, RoutineOption, RoutineParameter, StandardBody,
    Transition, TriggerEvent, TriggerTiming,
};
use crate::compile;
use crate::parser::{LEVEL_BYTES, Parser, Result};
use crate::spellings::ddl::{PARAMETER_MODES, TRIGGER_EVENTS, TRIGGER_TIMINGS, VOLATILITIES};

impl Parser<'_> {
    /// The name of an existing routine, with its parameters if they are listed.
    pub fn routine_name(&mut self) -> Result<RoutineName> {
        let name = if self.is_ident() && self.key_at(1) != "(" {
            self.object_name()?
        } else {
            self.function_name()?
        };
        let parameters =
            (self.key() == "(").then(|| self.bracketed_items(|p| p.routine_parameter(p.is_lenient())));
        Ok(RoutineName { name, parameters: parameters.transpose()? })
    }

    pub(super) fn routine_parameter(&mut self, may_have_default: bool) -> Result<RoutineParameter> {
        let mode = self.choose(&PARAMETER_MODES);
        let name = self.is_parameter_name().then(|| self.function_ident()).transpose()?;
        Ok(RoutineParameter {
            mode: mode.or_else(|| self.choose(&PARAMETER_MODES)).unwrap_or(ParameterMode::In),
            name,
            ty: self.declared_type()?,
            default: (may_have_default && self.eat_any(&["default", "="]).is_some())
                .then(|| self.expr())
                .transpose()?,
        })
    }

    /// Whether the next word names a parameter, rather than beginning its type.
    fn is_parameter_name(&self) -> bool {
        let ends_type = matches!(self.key_at(1), "precision" | "with" | "array" | "default" | "order");
        let may_be_name = self.is_function_ident()
            || self.is_lenient()
                && !matches!(self.key(), "interval" | "setof")
                && !self.is_any(&["national char", "national character"])
                && !matches!(self.key_at(1), "varying" | "without");
        may_be_name && self.category_at(1).is_some() && !ends_type
    }

    /// The type of a parameter or a result.
    pub fn declared_type(&mut self) -> Result<DeclaredType> {
        if self.key_at(1) != "." || !self.is_at(self.name_tokens(), "% type") {
            let ty = self.type_name()?;
            self.eat_lenient("% rowtype");
            return Ok(DeclaredType::Named(ty));
        }
        let mut parts = vec![self.function_ident()?];
        parts.extend(self.repeated(|p| p.after(".", Self::label))?);
        self.expect("% type").map(|()| DeclaredType::OfColumn(parts))
    }

    pub(super) fn create_routine(&mut self, replace: bool) -> Result<Ddl> {
        let (kind, name) = (self.object_kind()?, self.function_name()?);
        let head =
            RoutineName { name, parameters: Some(self.bracketed_items(|p| p.routine_parameter(true))?) };
        let has_result = kind == ObjectKind::Function && !self.is("returns null") && self.eat("returns");
        let returns = has_result.then(|| self.returns()).transpose()?;
        let mut options = self.repeated(|p| p.routine_option(true))?;
        let body = match self.eat_any(&["return", "begin atomic"]) {
            Some("return") => Some(self.return_body()?),
            Some(_) => Some(StandardBody::Atomic(self.nested(LEVEL_BYTES, Self::atomic_body)?)),
            None => None,
        };
        if self.is_lenient() {
            options.extend(self.repeated(|p| p.routine_option(true))?);
        }
        Ok(Ddl::CreateRoutine(Box::new(CreateRoutine { replace, kind, head, returns, options, body })))
    }

    fn returns(&mut self) -> Result<Returns> {
        Ok(match self.eat_any(&["table", "setof"]) {
            Some("table") => Returns::Table(
                self.bracketed(|p| p.short_list(|p| Ok((p.function_ident()?, p.declared_type()?))))?,
            ),
            Some(_) => Returns::SetOf(self.declared_type()?),
            None => Returns::Value(self.declared_type()?),
        })
    }

    /// The lenient mode takes `RETURN a FROM t`, which is stored as a block with that SELECT.
    fn return_body(&mut self) -> Result<StandardBody> {
        let (start, value) = (self.index(), self.expr()?);
        if !(self.is_lenient() && self.key() == "from") {
            return Ok(StandardBody::Return(value));
        }
        self.seek(start);
        let kind = ExprKind::Subquery(self.nested(LEVEL_BYTES, Self::implied_select)?);
        Ok(StandardBody::Atomic(vec![BodyStatement::Return(Expr { kind, span: self.span_from(start) })]))
    }

    fn atomic_body(&mut self) -> Result<Vec<BodyStatement>> {
        let mut statements = Vec::new();
        while !self.eat("end") {
            compile::step();
            let start = self.index();
            if self.eat("return") {
                statements.push(BodyStatement::Return(self.expr()?));
            } else if self.key() != ";" {
                statements.push(BodyStatement::Statement(self.statement()?, self.span_from(start)));
            }
            self.expect(";")?;
        }
        Ok(statements)
    }

    pub(super) fn alter_routine(&mut self, kind: ObjectKind, routine: RoutineName) -> Result<Ddl> {
        let options = self.repeated(|p| p.routine_option(false))?;
        if options.is_empty() {
            return Err(self.unexpected());
        }
        self.eat("restrict");
        Ok(Ddl::AlterRoutine(kind, routine, options))
    }

    fn routine_option(&mut self, is_new: bool) -> Result<Option<RoutineOption>> {
        let start = self.index();
        let words = ["parallel", "cost", "rows", "security", "external security", "support"];
        let word = self
            .eat_any(&words)
            .or_else(|| self.eat_any(if is_new { &["language", "as", "window", "transform"] } else { &[] }));
        Ok(Some(match word {
            Some("parallel") => RoutineOption::Parallel(self.word()?),
            Some("cost") => RoutineOption::Cost(self.number()?),
            Some("rows") => RoutineOption::Rows(self.number()?),
            Some("security" | "external security") => {
                RoutineOption::Definer(self.expect_any(&["definer", "invoker"])? == "definer")
            }
            Some("language") => RoutineOption::Language(self.word_or_text()?),
            Some("as") => RoutineOption::As(self.string()?, self.after(",", Self::string)?),
            Some(word) => {
                if word == "support" {
                    self.object_name()?;
                } else if word == "transform" {
                    self.list(|p| p.expect("for type").and_then(|()| p.type_name()))?;
                }
                let feature = format!("{} in the definition of a routine", word.to_ascii_uppercase());
                RoutineOption::Unsupported(self.unsupported_from(start, feature))
            }
            None if matches!(self.key(), "set" | "reset") => RoutineOption::Setting(self.setting_change()?),
            None if let Some(volatility) = self.choose(&VOLATILITIES) => {
                RoutineOption::Volatility(volatility)
            }
            None => {
                return Ok(self.choose(&[
                    ("strict", RoutineOption::Strict(true)),
                    ("returns null on null input", RoutineOption::Strict(true)),
                    ("called on null input", RoutineOption::Strict(false)),
                    ("leakproof", RoutineOption::Leakproof(true)),
                    ("not leakproof", RoutineOption::Leakproof(false)),
                ]));
            }
        }))
    }

    pub(super) fn create_trigger(&mut self, replace: bool) -> Result<Ddl> {
        let (constraint, name) = (self.eat("constraint"), self.word_after("trigger")?);
        let timing = self.expect_choice(if constraint {
            &[("after", TriggerTiming::After)]
        } else {
            &TRIGGER_TIMINGS
        })?;
        let (mut events, mut columns) = (Vec::new(), Vec::new());
        while events.is_empty() || self.eat("or") {
            let event = self.expect_choice(&TRIGGER_EVENTS)?;
            if event == TriggerEvent::Update {
                columns = self.after("of", |p| p.short_list(Self::word))?.unwrap_or_default();
            }
            if events.contains(&event) {
                return self.refuse(self.index(), Error::syntax("duplicate trigger events specified"));
            }
            events.push(event);
        }
        let table = self.qualified_after("on")?;
        let (mut from, mut attributes, mut transitions) = (None, ConstraintAttributes::default(), Vec::new());
        if constraint {
            from = self.after("from", Self::qualified)?;
            self.constraint_attributes(&mut attributes, true)?;
            self.expect("for each row")?;
        } else if self.eat("referencing") {
            transitions = self.repeated(Self::transition)?;
            transitions.first().ok_or_else(|| self.unexpected())?;
        }
        let for_each_row = constraint
            || self.eat_any(&["for each", "for"]).is_some()
                && self.expect_any(&["row", "statement"])? == "row";
        let when = self.condition_after("when")?;
        self.expect_any(&["execute function", "execute procedure"])?;
        let (function, arguments) = (self.function_name()?, self.bracketed_items(Self::option_value)?);
        Ok(Ddl::CreateTrigger(Box::new(CreateTrigger {
            replace,
            constraint,
            name,
            timing,
            events,
            columns,
            table,
            from,
            attributes,
            transitions,
            for_each_row,
            when,
            function,
            arguments,
        })))
    }

    fn transition(&mut self) -> Result<Option<Transition>> {
        let Some(is_new) = self.choose(&[("old", false), ("new", true)]) else { return Ok(None) };
        let is_table = self.expect_any(&["table", "row"])? == "table";
        self.eat("as");
        Ok(Some(Transition { is_new, is_table, name: self.word()? }))
    }
}
