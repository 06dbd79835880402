//! `LIKE source [INCLUDING ..]` in CREATE TABLE. Columns and checks join the new table's own; indexes follow when it is
//! there, under new names. Foreign keys and triggers are never copied.

use std::sync::Arc;

use isochrone_catalog::bound::{Address, Binding, OWN_TABLE};
use isochrone_catalog::descriptor::{
    ColumnDescriptor, ColumnTuning, CommentDescriptor, Generated, IndexDescriptor, IndexState,
    NotNullConstraint, TableDescriptor,
};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::objects::{Definition, ExtendedStatistics};
use isochrone_plan::definition::{Site, bound};
use isochrone_syntax::ast::LikeOption;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, Type};

use crate::DdlContext;
use crate::hierarchy::identity;
use crate::indexes::{index, index_keys};
use crate::sequence::SequenceChange;
use crate::tables::create_table::{Parts, WantedCheck, check_columns, duplicate_column};
use crate::tables::keys::WantedKey;
use crate::tables::{expressions, not_null};

/// One such clause.
pub(crate) struct Like {
    source: std::sync::Arc<TableDescriptor>,
    /// Each option, and whether it is included.
    options: Vec<(LikeOption, bool)>,
}

impl Like {
    pub fn new(ctx: &DdlContext<'_>, name: &Name, options: &[(LikeOption, bool)]) -> Result<Like, Error> {
        let names = ctx.names();
        if let Some(ty) = names.composite_named(name).and_then(|oid| names.composite_at(oid))
            && let Some(source) = names.parts_of(ty)
        {
            names.require_type(ty)?;
            return Ok(Like { source: source.clone(), options: options.to_vec() });
        }
        let table = ctx.named(name)?;
        ctx.names().require(table.oid, Kind::Table, "r")?;
        Ok(Like { source: table, options: options.to_vec() })
    }

    fn includes(&self, option: LikeOption) -> bool {
        self.options
            .iter()
            .rfind(|(o, _)| *o == option || *o == LikeOption::All)
            .is_some_and(|(_, included)| *included)
    }

    /// One of the source's expressions, for a table that has so many columns in front of the source's.
    fn copy(&self, ctx: &DdlContext<'_>, stored: &str, ty: Type, before: usize) -> Result<String, Error> {
        let mut text = bound(&ctx.names(), Site::Row(&self.source, ty), stored)?;
        for binding in text.bindings.values_mut() {
            let Binding::Column(Address { oid: OWN_TABLE, column }) = binding else { continue };
            let at = self.source.columns.iter().filter(|c| !c.hidden).position(|c| c.id == *column);
            *column = (before
                + 1
                + at.ok_or_else(|| Error::unsupported("LIKE for an expression over the whole row"))?)
                as u32;
        }
        Ok(text.encode())
    }

    fn comment(&self, comment: &Option<String>) -> Option<String> {
        comment.clone().filter(|_| self.includes(LikeOption::Comments))
    }

    fn indexes(&self) -> impl Iterator<Item = &IndexDescriptor> {
        self.source
            .named_indexes()
            .filter(|i| i.state == IndexState::Public && self.includes(LikeOption::Indexes))
    }

    /// Adds columns and constraints.
    pub fn add_parts(&self, ctx: &DdlContext<'_>, parts: &mut Parts) -> Result<(), Error> {
        let before = parts.columns.len();
        for old in self.source.columns.iter().filter(|c| !c.hidden) {
            if parts.columns.iter().any(|c| c.name == old.name) {
                return Err(duplicate_column(&old.name));
            }
            let mut new =
                ColumnDescriptor { missing: None, comment: self.comment(&old.comment), ..old.clone() };
            new.not_null = old.rejects_null();
            new.not_null_constraint = NotNullConstraint {
                name: not_null::copied_name(ctx, &self.source, old),
                no_inherit: old.not_null_constraint.no_inherit,
                comment: self.comment(&old.not_null_constraint.comment),
                ..NotNullConstraint::default()
            };
            new.tuning = ColumnTuning {
                storage: old.tuning.storage.filter(|_| self.includes(LikeOption::Storage)),
                compression: old.tuning.compression.filter(|_| self.includes(LikeOption::Compression)),
                ..ColumnTuning::default()
            };
            let option = match old.generated {
                Generated::Never => LikeOption::Defaults,
                Generated::Stored | Generated::Virtual => LikeOption::Generated,
                Generated::ByDefault | Generated::Always => LikeOption::Identity,
            };
            if !self.includes(option) {
                (new.default, new.generated) = (None, Generated::Never);
            } else if old.is_identity()
                && let Some(oid) = identity::sequence_of(ctx, &self.source, &old.name)
                && let Some(s) = ctx.catalog().sequence_by_oid(oid)
            {
                let options = SequenceChange {
                    increment: Some(s.increment),
                    min: Some(Some(s.min)),
                    max: Some(Some(s.max)),
                    start: Some(s.start),
                    cache: Some(s.cache.into()),
                    cycle: Some(s.cycle),
                    ..SequenceChange::default()
                };
                parts.sequences.push((old.name.clone(), options));
            }
            let default = new.default.filter(|_| !old.is_identity());
            new.default = default.map(|text| self.copy(ctx, &text, old.ty, before)).transpose()?;
            parts.columns.push(new);
        }
        for check in self.source.checks.iter().filter(|_| self.includes(LikeOption::Constraints)) {
            let (name, sql) = (Some(check.name.clone()), self.copy(ctx, &check.expr, Type::Bool, before)?);
            parts.checks.push(WantedCheck {
                name,
                sql,
                no_inherit: check.no_inherit,
                not_enforced: check.not_enforced,
            });
        }
        for index in self.indexes().filter(|i| i.is_key()) {
            let comment = self.comment(&index.comment);
            parts.keys.push(WantedKey { comment, ..WantedKey::of(&self.source, index) });
        }
        check_columns(parts.columns.len())
    }

    async fn add_statistics(&self, ctx: &mut DdlContext<'_>, oid: u32) -> Result<(), Error> {
        let (catalog, table) = (ctx.catalog(), ctx.table(oid)?);
        let before = self.source.columns.first().and_then(|c| table.position_of(&c.name)).unwrap_or(0);
        for object in catalog.objects.all() {
            let Definition::Statistics(old) = &object.definition else { continue };
            if old.table != self.source.oid {
                continue;
            }
            let column =
                |id: &u32| Some(table.columns[table.position_of(&self.source.column(*id)?.name)?].id);
            let copy = ExtendedStatistics {
                table: oid,
                columns: old.columns.iter().filter_map(column).collect(),
                expressions: old
                    .expressions
                    .iter()
                    .map(|text| self.copy(ctx, text, Type::Text, before))
                    .collect::<Result<_, _>>()?,
                kinds: old.kinds.clone(),
                target: None,
            };
            let oid = crate::objects::statistics::add_copy(ctx, copy).await?;
            let comment = catalog.comments().get(&object.oid).filter(|_| self.includes(LikeOption::Comments));
            ctx.put_comment(
                oid,
                comment.map(|old| CommentDescriptor { oid, ..CommentDescriptor::clone(old) }),
            )?;
        }
        Ok(())
    }

    /// Adds the other indexes, statistics objects, and the comments on checks, to the new table.
    pub async fn finish(&self, ctx: &mut DdlContext<'_>, oid: u32) -> Result<(), Error> {
        if self.includes(LikeOption::Statistics) {
            self.add_statistics(ctx, oid).await?;
        }
        for old in self.indexes().filter(|i| !i.is_key()) {
            let table = ctx.table(oid)?;
            let mut new = IndexDescriptor {
                comment: self.comment(&old.comment),
                partitions: Default::default(),
                constraint_comment: None,
                clustered: false,
                statistics: Default::default(),
                ..old.declared().into_owned()
            };
            for id in new.columns.iter_mut().map(|c| &mut c.0).chain(&mut new.include) {
                if let Some(column) = self.source.column(*id) {
                    *id = index_keys::column(&table, &column.name)?.0;
                }
            }
            expressions::define_index(ctx, &table, &mut new, |text, ty| {
                ctx.translate(Site::Row(&self.source, ty), text, &table).map(Some)
            })?;
            crate::tables::exclusion::check(&table, &new)?;
            new.name = index_keys::made_index_name(ctx, &table, &new)?;
            index::add(ctx, &table, new).await?;
        }
        let mut table = Arc::unwrap_or_clone(ctx.table(oid)?);
        for check in self.source.checks.iter().filter(|_| self.includes(LikeOption::Constraints)) {
            table
                .constraint_mut(&check.name)
                .into_iter()
                .for_each(|(_, comment)| *comment = self.comment(&check.comment));
        }
        ctx.put_table(table)
    }
}
