//! DROP, COMMENT and the forms of ALTER that all objects share; and databases, extensions and publications.

use isochrone_types::Error;

use crate::ast::{
    CreateExtension, DatabaseAction, DatabaseOption, Ddl, DropObjects, ObjectChange, ObjectKind, ObjectRef,
    PublicationAction, PublicationMember,
};
use crate::name::Name;
use crate::parser::{Parser, Result};

impl Parser<'_> {
    pub(super) fn kind_among(&mut self, kinds: &[ObjectKind]) -> Option<ObjectKind> {
        kinds.iter().copied().find(|kind| self.eat(kind.word()))
    }

    /// The word after ALTER or DROP.
    pub(super) fn object_kind(&mut self) -> Result<ObjectKind> {
        use ObjectKind::*;
        self.kind_among(&[
            Table,
            View,
            MaterializedView,
            Index,
            Sequence,
            Type,
            Domain,
            Function,
            Procedure,
            Routine,
        ])
        .or_else(|| self.kind_among(&[Schema, Database, Extension, Publication, Trigger, Policy]))
        .or_else(|| self.kind_among(&[Aggregate, LargeObject, Topic, ConsumerGroup, TransactionalId]))
        .or_else(|| self.kind_among(&ObjectKind::DEFINED))
        .ok_or_else(|| self.unexpected())
    }

    pub(super) fn object(&mut self, kind: ObjectKind) -> Result<ObjectRef> {
        use ObjectKind::*;
        Ok(match kind {
            Function | Procedure | Routine => ObjectRef::Routine(kind, self.routine_name()?),
            Schema | Database | Extension | Publication => ObjectRef::Named(kind, Name::bare(self.word()?)),
            Trigger | Policy | Constraint | DomainConstraint => {
                let name = self.word()?;
                self.expect("on")?;
                let of_domain =
                    kind == Constraint && !matches!(self.key_at(1), "is" | ".") && self.eat("domain");
                ObjectRef::Part(if of_domain { DomainConstraint } else { kind }, self.qualified()?, name)
            }
            Topic => ObjectRef::Named(kind, self.topic_name()?),
            ConsumerGroup | TransactionalId => ObjectRef::Named(
                kind,
                Name::bare(if self.is_string() { self.string()? } else { self.word()? }),
            ),
            Aggregate => ObjectRef::Routine(kind, self.aggregate_signature()?),
            Operator => self.operator_signature()?,
            Cast => ObjectRef::Typed(kind, Name::default(), Box::new(self.cast_signature()?.map(Some))),
            LargeObject => ObjectRef::Named(kind, Name::bare(self.number()?)),
            Column => {
                let mut parts = self.dotted_words()?;
                let column = parts.pop().filter(|_| !parts.is_empty());
                let column = column.ok_or_else(|| Error::syntax("column name must be qualified"))?;
                ObjectRef::Part(kind, Name::from_parts(parts)?, column)
            }
            _ => ObjectRef::Named(kind, self.qualified()?),
        })
    }

    /// DROP and COMMENT spell a type as a cast does.
    fn object_or_type(&mut self, kind: ObjectKind) -> Result<ObjectRef> {
        if !matches!(kind, ObjectKind::Type | ObjectKind::Domain) {
            return self.object(kind);
        }
        let mut ty = self.type_name()?;
        if ty.is_array {
            ty.name.parts.name = crate::truncated(format!("_{}", ty.name.name));
        }
        Ok(ObjectRef::Named(kind, ty.name.parts))
    }

    pub(super) fn object_change(&mut self, kind: ObjectKind) -> Result<Option<ObjectChange>> {
        use ObjectKind::*;
        if kind == Cast || kind == Operator && self.is("rename") || kind == LargeObject && !self.is("owner") {
            return Ok(None);
        }
        let has_schema = !matches!(kind, Schema | Database | Publication | Trigger | Policy | Index);
        let may_depend = kind.is_routine() || matches!(kind, Trigger | Index | MaterializedView);
        let is_setting = (kind.is_routine() || kind == Database) && self.category_at(2).is_none();
        Ok(Some(if self.eat("rename to") {
            ObjectChange::Rename(self.word()?)
        } else if has_schema && !is_setting && self.eat("set schema") {
            ObjectChange::SetSchema(self.word()?)
        } else if !matches!(kind, Trigger | Policy) && self.eat("owner to") {
            ObjectChange::Owner(self.role()?)
        } else if may_depend && let Some(depends) = self.choose(&[("depends", true), ("no depends", false)]) {
            ObjectChange::Depends(depends, self.word_after("on extension")?)
        } else {
            return Ok(None);
        }))
    }

    pub(super) fn drop_objects(&mut self) -> Result<DropObjects> {
        let kind = self.object_kind()?;
        let concurrently = kind == ObjectKind::Index && self.eat("concurrently");
        let if_exists = self.eat("if exists");
        let objects = match kind {
            ObjectKind::LargeObject => return Err(self.unexpected()),
            ObjectKind::Trigger | ObjectKind::Policy | ObjectKind::Cast => vec![self.object(kind)?],
            ObjectKind::Type | ObjectKind::Domain => self.short_list(|p| p.object_or_type(kind))?,
            _ => self.list(|p| p.object(kind))?,
        };
        if self.is_lenient() && kind == ObjectKind::Index {
            self.after("on", Self::qualified)?;
        }
        Ok(DropObjects { kind, concurrently, if_exists, objects, cascade: self.cascade() })
    }

    pub(super) fn comment(&mut self) -> Result<Ddl> {
        let kind = self.kind_among(&[ObjectKind::Column, ObjectKind::Constraint]);
        let kind = kind.map_or_else(|| self.object_kind(), Ok)?;
        let object = self.object_or_type(kind)?;
        self.expect("is")?;
        Ok(Ddl::Comment(object, if self.eat("null") { None } else { Some(self.string()?) }))
    }

    pub(super) fn create_extension(&mut self) -> Result<Ddl> {
        let (if_not_exists, name) = (self.eat("if not exists"), self.word()?);
        let mut create = CreateExtension { if_not_exists, name, schema: None, version: None, cascade: false };
        self.eat("with");
        while let (start, Some(option)) =
            (self.index(), self.eat_any(&["schema", "version", "cascade", "from"]))
        {
            let is_repeated = match option {
                "schema" => create.schema.replace(self.word()?).is_some(),
                "version" => create.version.replace(self.word_or_text()?).is_some(),
                "cascade" => std::mem::replace(&mut create.cascade, true),
                _ => return self.refuse(start, Error::unsupported("CREATE EXTENSION .. FROM")),
            };
            if is_repeated {
                return self.refuse(start, Error::syntax("conflicting or redundant options"));
            }
        }
        Ok(Ddl::CreateExtension(create))
    }

    pub(super) fn create_database(&mut self) -> Result<Ddl> {
        Ok(Ddl::Database(self.word()?, DatabaseAction::Create(self.database_options()?)))
    }

    fn database_options(&mut self) -> Result<Vec<DatabaseOption>> {
        self.eat("with");
        let clauses = self.repeated(|p| {
            if let Some(options) = p.region_options()? {
                return Ok(Some(options));
            } else if !p.is_ident() {
                return Ok(None);
            }
            let name = if p.eat("connection limit") { "connection_limit".to_owned() } else { p.word()? };
            p.eat("=");
            let value = if p.eat("default") { None } else { Some(p.option_value()?) };
            Ok(Some(vec![DatabaseOption { name, value }]))
        })?;
        Ok(clauses.concat())
    }

    pub(super) fn database_change(&mut self) -> Result<DatabaseAction> {
        Ok(match self.key() {
            _ if let Some(change) = self.region_change()? => DatabaseAction::Regions(change),
            "set" if !matches!(self.key_at(2), "to" | "=" | ".") && self.eat("set tablespace") => {
                DatabaseAction::Options(vec![DatabaseOption {
                    name: "tablespace".to_owned(),
                    value: Some(self.word()?),
                }])
            }
            "set" | "reset" => DatabaseAction::Setting(self.setting_change()?),
            "refresh" => {
                self.expect("refresh collation version").map(|()| DatabaseAction::RefreshCollation)?
            }
            _ => DatabaseAction::Options(self.database_options()?),
        })
    }

    pub(super) fn drop_database(&mut self) -> Result<Ddl> {
        let (if_exists, name) = (self.eat("if exists"), self.word()?);
        let force = self.eat("with") || self.key() == "(";
        if force {
            self.bracketed_list(|p| p.expect("force"))?;
        }
        Ok(Ddl::Database(name, DatabaseAction::Drop { if_exists, force }))
    }

    pub(super) fn create_publication(&mut self) -> Result<Ddl> {
        let (name, all_tables) = (self.word()?, self.eat("for all tables"));
        let members = if !all_tables && self.eat("for") { self.publication_members()? } else { Vec::new() };
        let parameters = self.bracketed_after("with", Self::parameter)?;
        Ok(Ddl::Publication(name, PublicationAction::Create { all_tables, members, parameters }))
    }

    pub(super) fn publication_change(&mut self) -> Result<PublicationAction> {
        Ok(match self.expect_any(&["add", "drop", "set"])? {
            "add" => PublicationAction::Add(self.publication_members()?),
            "drop" => PublicationAction::Drop(self.publication_members()?),
            _ if self.key() == "(" => PublicationAction::Parameters(self.bracketed_list(Self::parameter)?),
            _ => PublicationAction::Set(self.publication_members()?),
        })
    }

    /// An item without TABLE or TABLES IN SCHEMA is of the same kind as the one before it.
    fn publication_members(&mut self) -> Result<Vec<PublicationMember>> {
        let mut is_table = None;
        self.short_list(|p| {
            is_table = p.choose(&[("table", true), ("tables in schema", false)]).or(is_table);
            Ok(match is_table.ok_or_else(|| p.unexpected())? {
                true if p.key() == "current_schema" => return Err(p.unexpected()),
                true => {
                    PublicationMember::Table(p.relation()?, p.optional_words()?, p.condition_after("where")?)
                }
                false if p.eat("current_schema") => PublicationMember::Schema(None),
                false => PublicationMember::Schema(Some(p.word()?)),
            })
        })
    }
}
