//! Objects that a list of attributes defines, such as operators and aggregates; casts and statistics objects.

use isochrone_types::Error;

use crate::ast::{
    AlterMapping, AttributeValue, CastMethod, CastUse, CreateAggregate, CreateCast, CreateStatistics, Ddl,
    Define, DefinedAttribute, Expr, ExprKind, MappingChange, ObjectKind, ObjectRef, ParameterMode,
    RoutineName, RoutineParameter, TypeName,
};
use crate::keywords::Category;
use crate::lexer::Kind;
use crate::name::Name;
use crate::parser::{Parser, Result};

impl Parser<'_> {
    /// `(name = value, ..)`.
    pub(super) fn defined_attributes(&mut self) -> Result<Vec<DefinedAttribute>> {
        self.bracketed(|p| {
            p.short_list(|p| {
                Ok(DefinedAttribute { name: p.label()?.value, value: p.after("=", Self::attribute_value)? })
            })
        })
    }

    fn attribute_value(&mut self) -> Result<AttributeValue> {
        let is_sign = self.is_number() && self.peek_at(1).kind == Kind::Number;
        Ok(match self.peek().kind {
            Kind::String => AttributeValue::String(self.string()?),
            Kind::Operator if !is_sign => AttributeValue::Operator(self.operator()?),
            Kind::Number | Kind::Operator => AttributeValue::Number(self.number()?),
            _ if self.is("operator (") => AttributeValue::Operator(self.operator()?),
            _ if self.key() == "none" || self.category_at(0) == Some(Category::Reserved) => {
                AttributeValue::Word(self.label()?.value)
            }
            _ if self.eat("setof") => AttributeValue::SetOf(Box::new(self.type_name()?)),
            _ => AttributeValue::Name(Box::new(self.type_name()?)),
        })
    }

    /// What follows CREATE and one of [`ObjectKind::DEFINED`].
    pub(super) fn create_defined(&mut self, kind: ObjectKind) -> Result<Ddl> {
        let if_not_exists =
            matches!(kind, ObjectKind::Collation | ObjectKind::Statistics) && self.eat("if not exists");
        let name = match kind {
            ObjectKind::Cast => return self.create_cast(),
            ObjectKind::Statistics => return self.create_statistics(if_not_exists),
            ObjectKind::Operator => self.operator_name()?,
            _ => self.qualified()?,
        };
        let attributes = if kind == ObjectKind::Collation && self.eat("from") {
            let value = Some(AttributeValue::Name(Box::new(TypeName::new(self.object_name()?))));
            vec![DefinedAttribute { name: "from".to_owned(), value }]
        } else {
            self.defined_attributes()?
        };
        Ok(Ddl::Define(Define { kind, if_not_exists, name, attributes }))
    }

    /// What follows ALTER TEXT SEARCH CONFIGURATION and the name.
    pub(super) fn alter_mapping(&mut self, configuration: Name) -> Result<Ddl> {
        let verb = self.expect_any(&["add", "alter", "drop"])?;
        self.expect("mapping")?;
        let if_exists = verb == "drop" && self.eat("if exists");
        let token_types = self.list_after("for", Self::word)?;
        let change = match verb {
            "alter" if self.eat("replace") => {
                MappingChange::Replace { old: self.qualified()?, new: self.qualified_after("with")? }
            }
            _ if token_types.is_empty() => return Err(self.unexpected()),
            "drop" => MappingChange::Drop { if_exists },
            _ => {
                self.expect("with")?;
                let all = self.short_list(Self::qualified)?;
                if verb == "add" { MappingChange::Add(all) } else { MappingChange::Set(all) }
            }
        };
        Ok(Ddl::AlterMapping(Box::new(AlterMapping { configuration, token_types, change })))
    }

    /// `[schema.]symbol`.
    pub fn operator_name(&mut self) -> Result<Name> {
        let mut parts = Vec::new();
        while self.is_ident() && parts.len() < 2 {
            parts.push(self.word()?);
            self.expect(".")?;
        }
        let start = self.index();
        self.value(Kind::Operator)?;
        // The lexer divides `!=-` and its like.
        while self.peek().kind == Kind::Operator && self.peek().start == self.span_from(start).end {
            self.advance();
        }
        parts.push(if self.source_from(start) == "!=" { "<>" } else { self.source_from(start) }.to_owned());
        Name::from_parts(parts)
    }

    /// `symbol (left, right)`.
    pub fn operator_signature(&mut self) -> Result<ObjectRef> {
        let name = self.operator_name()?;
        let operands = self.bracketed(|p| {
            let left = if p.eat("none") { None } else { Some(p.type_name()?) };
            p.expect(",")?;
            let right = if left.is_some() && p.eat("none") { None } else { Some(p.type_name()?) };
            Ok([left, right])
        })?;
        Ok(ObjectRef::Typed(ObjectKind::Operator, name, Box::new(operands)))
    }

    /// `(source AS target)`.
    pub(super) fn cast_signature(&mut self) -> Result<[TypeName; 2]> {
        self.bracketed(|p| Ok([p.type_name()?, p.expect("as").and_then(|()| p.type_name())?]))
    }

    fn create_cast(&mut self) -> Result<Ddl> {
        let [source, target] = self.cast_signature()?;
        let method = match self.expect_any(&["with function", "with inout", "without function"])? {
            "with function" => CastMethod::Function(self.routine_name()?),
            "with inout" => CastMethod::InOut,
            _ => CastMethod::Binary,
        };
        let context =
            self.choose(&[("as implicit", CastUse::Implicit), ("as assignment", CastUse::Assignment)]);
        let context = context.unwrap_or(CastUse::Explicit);
        Ok(Ddl::CreateCast(Box::new(CreateCast { source, target, method, context })))
    }

    fn create_statistics(&mut self, if_not_exists: bool) -> Result<Ddl> {
        let has_name = if_not_exists || !matches!(self.key(), "(" | "on");
        let (name, kinds) = (has_name.then(|| self.qualified()).transpose()?, self.optional_words()?);
        self.expect("on")?;
        let keys = self.short_list(Self::statistics_key)?;
        self.expect("from")?;
        let table = (self.key() != "(").then(|| self.qualified()).transpose()?;
        let Some(table) = table.filter(|_| self.is_statement_end()) else {
            return self
                .refuse(self.index(), Error::unsupported("CREATE STATISTICS on anything but one table"));
        };
        Ok(Ddl::CreateStatistics(Box::new(CreateStatistics { if_not_exists, name, kinds, keys, table })))
    }

    fn statistics_key(&mut self) -> Result<Expr> {
        if self.key() == "(" {
            return self.bracketed(Self::expr);
        }
        let key = self.operand()?;
        let is_call = matches!(key.kind, ExprKind::Call(_) | ExprKind::Cast(..));
        if is_call || key.as_ident().is_some() { Ok(key) } else { Err(self.unexpected()) }
    }

    pub(super) fn statistics_target(&mut self, name: Name, if_exists: bool) -> Result<Ddl> {
        self.expect("set statistics")?;
        Ok(Ddl::StatisticsTarget { name, if_exists, target: self.target_or_default()? })
    }

    /// `(*)`, `(a, b)` or `(a ORDER BY b)`: all parameters, and how many stand before ORDER BY.
    fn aggregate_parameters(&mut self) -> Result<(Vec<RoutineParameter>, Option<usize>)> {
        let parameter = |p: &mut Self| match (p.index(), p.routine_parameter(false)?) {
            (_, input) if matches!(input.mode, ParameterMode::In | ParameterMode::Variadic) => Ok(input),
            (start, _) => p.refuse(start, Error::unsupported("an output parameter of an aggregate")),
        };
        if self.eat("( * )") {
            return Ok((Vec::new(), None));
        }
        self.bracketed(|p| {
            let mut all = if p.is("order by") { Vec::new() } else { p.short_list(parameter)? };
            let direct = p.is("order by").then_some(all.len());
            all.extend(p.list_after("order by", parameter)?);
            Ok((all, direct))
        })
    }

    pub(super) fn aggregate_signature(&mut self) -> Result<RoutineName> {
        Ok(RoutineName { name: self.function_name()?, parameters: Some(self.aggregate_parameters()?.0) })
    }

    pub(super) fn create_aggregate(&mut self, replace: bool) -> Result<Ddl> {
        self.expect("aggregate")?;
        let name = self.function_name()?.parts;
        let (parameters, direct) = match self.key_at(2) {
            "=" => (None, None),
            _ => self.aggregate_parameters().map(|(all, direct)| (Some(all), direct))?,
        };
        let attributes = self.defined_attributes()?;
        Ok(Ddl::CreateAggregate(Box::new(CreateAggregate { replace, name, parameters, direct, attributes })))
    }
}
