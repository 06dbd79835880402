//! CREATE and ALTER of types and domains.

use crate::ast::{
    AttributeChange, CreateDomain, Ddl, DefinitionValue, DomainChange, LabelChange, LabelPosition,
    TypeChange, TypeDefinition, TypedColumn,
};
use crate::compile;
use crate::parser::{Parser, Result};

impl Parser<'_> {
    pub(super) fn type_definition(&mut self) -> Result<TypeDefinition> {
        Ok(match self.eat_any(&["enum", "range"]) {
            Some("enum") => TypeDefinition::Enum(self.bracketed_items(Self::string)?),
            Some(_) => TypeDefinition::Range(self.bracketed(|p| p.short_list(Self::definition_item))?),
            None => TypeDefinition::Composite(self.bracketed_items(Self::typed_column)?),
        })
    }

    fn definition_item(&mut self) -> Result<(String, DefinitionValue)> {
        let name = self.label()?.value;
        self.expect("=")?;
        let value = match self.is_ident() || self.is_function_ident() {
            true => DefinitionValue::Type(self.type_name()?),
            false => DefinitionValue::Text(self.option_value()?),
        };
        Ok((name, value))
    }

    pub(super) fn type_change(&mut self) -> Result<TypeChange> {
        Ok(TypeChange::Label(match self.eat_any(&["add value", "rename value"]) {
            Some("add value") => LabelChange::Add {
                if_not_exists: self.eat("if not exists"),
                label: self.string()?,
                position: match self.eat_any(&["before", "after"]) {
                    Some("before") => Some(LabelPosition::Before(self.string()?)),
                    Some(_) => Some(LabelPosition::After(self.string()?)),
                    None => None,
                },
            },
            Some(_) => LabelChange::Rename(self.string()?, self.expect("to").and_then(|()| self.string())?),
            None => return self.short_list(Self::attribute_change).map(TypeChange::Attributes),
        }))
    }

    fn attribute_change(&mut self) -> Result<AttributeChange> {
        let verb = self.expect_any(&["add", "drop", "rename", "alter"])?;
        self.expect("attribute")?;
        let change = match verb {
            "add" => AttributeChange::Add(self.typed_column()?),
            "drop" => AttributeChange::Drop { if_exists: self.eat("if exists"), name: self.word()? },
            "rename" => AttributeChange::Rename(self.word()?, self.word_after("to")?),
            _ => AttributeChange::Retype(TypedColumn {
                name: self.ident()?,
                ty: self.expect_any(&["type", "set data type"]).and_then(|_| self.type_name())?,
                collation: self.after("collate", Self::collation)?,
            }),
        };
        self.cascade();
        Ok(change)
    }

    pub(super) fn create_domain(&mut self) -> Result<Ddl> {
        let name = self.qualified()?;
        self.eat("as");
        let mut domain =
            CreateDomain { name, base: self.type_name()?, collation: None, constraints: Vec::new() };
        self.column_clauses(&mut domain.collation, &mut domain.constraints)?;
        compile::check_list(domain.constraints.len())?;
        Ok(Ddl::CreateDomain(Box::new(domain)))
    }

    pub(super) fn domain_change(&mut self) -> Result<DomainChange> {
        let forms = [
            "set default",
            "drop default",
            "set not null",
            "drop not null",
            "add",
            "drop constraint",
            "rename constraint",
            "validate constraint",
        ];
        Ok(match self.expect_any(&forms)? {
            "set default" => DomainChange::Default(Some(self.expr()?)),
            "drop default" => DomainChange::Default(None),
            "set not null" => DomainChange::NotNull(true),
            "drop not null" => DomainChange::NotNull(false),
            "add" if self.is_at(if self.key() == "constraint" { 2 } else { 0 }, "not null") => {
                let name = self.after("constraint", Self::word)?;
                self.expect("not null").map(|()| DomainChange::AddNotNull(name))?
            }
            "add" => DomainChange::AddConstraint(self.table_constraint()?),
            "drop constraint" => {
                let change =
                    DomainChange::DropConstraint { if_exists: self.eat("if exists"), name: self.word()? };
                self.cascade();
                change
            }
            "rename constraint" => DomainChange::RenameConstraint(self.word()?, self.word_after("to")?),
            _ => DomainChange::ValidateConstraint(self.word()?),
        })
    }
}
