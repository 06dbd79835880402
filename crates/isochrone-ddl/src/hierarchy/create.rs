//! INHERITS, PARTITION OF and PARTITION BY in CREATE TABLE.
//!
//! The parents' columns are merged with the table's own before it is made. Then it is linked to them.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::bound::is_bound;
use isochrone_catalog::descriptor::{ColumnDescriptor, ColumnTuning, Generated, TableDescriptor};
use isochrone_catalog::schemas::is_temporary;
use isochrone_plan::definition::Site;
use isochrone_syntax::ast::{ColumnDefinition, ConstraintKind, CreateTable, PartitionBy, TableElement};
use isochrone_types::{Error, SqlState, Type};

use super::relatives::{Table, check_alike, column_named, invalid_object, mismatch};
use super::{attach, clones, inherit, keys, not_null};
use crate::DdlContext;
use crate::tables::column::column_at;
use crate::tables::create_table::{Parts, check_columns, duplicate_column};
use crate::tables::keys::WantedKey;

/// The parents of a new table. It may have none.
pub(crate) struct Lineage<'a> {
    create: &'a CreateTable,
    parents: Vec<Table>,
    /// The columns that the statement itself defines.
    own_columns: BTreeSet<String>,
}

/// What a child takes of a column, apart from its default. An identity is not inherited.
pub(super) fn inherited_column(
    ctx: &DdlContext<'_>,
    parent: &TableDescriptor,
    column: &ColumnDescriptor,
) -> ColumnDescriptor {
    let ColumnTuning { storage, compression, .. } = column.tuning;
    ColumnDescriptor {
        not_null: column.hands_down_not_null(),
        not_null_constraint: not_null::inherited(ctx, parent, column),
        default: None,
        missing: None,
        comment: None,
        generated: if column.is_identity() { Generated::Never } else { column.generated },
        tuning: ColumnTuning { storage, compression, ..ColumnTuning::default() },
        ..column.clone()
    }
}

/// A table of these columns, with the ids that a new table gives them.
fn shape_of(columns: &[ColumnDescriptor]) -> Table {
    let columns = columns.iter().zip(1..).map(|(c, id)| ColumnDescriptor { id, ..c.clone() }).collect();
    Arc::new(TableDescriptor { columns, ..TableDescriptor::default() })
}

fn invalid_column(name: &str, why: &str) -> Error {
    Error::new(SqlState::INVALID_COLUMN_DEFINITION, format!("column \"{name}\" {why}"))
}

/// Adds another definition of a column to the first, apart from its default.
fn merge(first: &mut ColumnDescriptor, other: &ColumnDescriptor) -> Result<(), Error> {
    check_alike(first, other)?;
    if first.not_null && other.not_null_constraint.no_inherit {
        let message =
            format!("cannot define not-null constraint with NO INHERIT on column \"{}\"", other.name);
        return Err(mismatch(message).with_detail("The column has an inherited not-null constraint."));
    }
    // The name of the first parent wins over those of the others, and the table's own over all.
    if other.not_null && !(first.not_null && other.not_null_constraint.is_inherited) {
        (first.not_null, first.not_null_constraint) = (true, other.not_null_constraint.clone());
    }
    let (ours, theirs) = (&mut first.tuning, &other.tuning);
    for (ours, theirs) in [(&mut ours.storage, theirs.storage), (&mut ours.compression, theirs.compression)] {
        if theirs.is_some_and(|theirs| *ours.get_or_insert(theirs) != theirs) {
            return Err(mismatch(format!("column \"{}\" has two kinds of storage", other.name)));
        }
    }
    Ok(())
}

impl<'a> Lineage<'a> {
    /// Finds and locks the parents of a table that is to be made in this schema.
    pub async fn new(ctx: &mut DdlContext<'_>, create: &'a CreateTable, schema: &str) -> Result<Self, Error> {
        if matches!(create.partition_by, Some(PartitionBy::Key { .. })) {
            ctx.require_hierarchies()?;
            if !create.inherits.is_empty() {
                return Err(invalid_object("a partitioned table cannot have INHERITS"));
            }
        }
        let mut names = Vec::from_iter(&create.inherits);
        names.extend(create.partition_of.as_ref().map(|(name, _)| name));
        let mut parents = Vec::<Table>::new();
        for name in names {
            ctx.require_hierarchies()?;
            let parent = ctx.owned_table(name)?;
            if create.partition_of.is_none() {
                inherit::check_parent(&parent, parents.iter().any(|other| other.oid == parent.oid))?;
            } else if !parent.is_partitioned() {
                return Err(keys::not_partitioned(&parent.name));
            }
            ctx.check_persistence(&parent, is_temporary(schema))?;
            ctx.reserve_parent(parent.oid).await?;
            parents.push(parent);
        }
        Ok(Lineage { create, parents, own_columns: BTreeSet::new() })
    }

    /// Takes the constraints that PARTITION OF lists for one of the parent's columns.
    pub fn column_options(
        &self,
        ctx: &DdlContext<'_>,
        def: &ColumnDefinition,
        parts: &mut Parts,
    ) -> Result<(), Error> {
        let parent = self.parents.first().ok_or_else(|| Error::internal("a column has no type"))?;
        if parts.columns.iter().any(|column| column.name == def.name) {
            return Err(duplicate_column(&def.name));
        }
        let mut column = inherited_column(ctx, parent, &parent.columns[column_at(parent, &def.name)?]);
        (column.generated, column.not_null, column.not_null_constraint) =
            (Generated::Never, false, Default::default());
        for constraint in &def.constraints {
            if matches!(constraint.kind, ConstraintKind::Identity(_)) {
                return Err(Error::unsupported("an identity for the column of a partition"));
            }
            parts.column_constraint(ctx, &mut column, constraint)?;
        }
        parts.columns.push(column);
        Ok(())
    }

    /// Puts the parents' columns in front of the table's own, and merges those of one name (HI1).
    pub fn merge_columns(&mut self, ctx: &mut DdlContext<'_>, parts: &mut Parts) -> Result<(), Error> {
        if self.parents.is_empty() {
            return Ok(());
        }
        let (own, mut all) = (shape_of(&parts.columns), self.parents_columns(ctx)?);
        self.own_columns = own.columns.iter().map(|column| column.name.clone()).collect();
        for column in &own.columns {
            let Some(first) = all.iter_mut().find(|first| first.name == column.name) else {
                all.push(column.clone());
                continue;
            };
            if self.create.partition_of.is_none() {
                ctx.notice("00000", format!("merging column \"{}\" with inherited definition", column.name));
            }
            merge(first, column)?;
            if column.is_generated() {
                // Earlier releases refused a generated column in a partition.
                let is_refused = !first.is_generated() && self.create.partition_of.is_some();
                if is_refused || inherit::check_generation(ctx, column, first).is_err() {
                    let why = if first.is_generated() {
                        "of another kind in the parent"
                    } else {
                        "not generated in the parent"
                    };
                    return Err(invalid_column(&column.name, &format!("is {why}")));
                }
            }
            if column.is_generated() || !first.is_generated() {
                (first.generated, first.default) = (column.generated, column.default.clone());
            } else if self.has_own_default(parts, column) {
                return Err(invalid_column(&column.name, "is generated in the parent, and takes no default"));
            }
            first.comment.clone_from(&column.comment);
        }
        let shape = shape_of(&all);
        // What LIKE has copied is bound to the positions that the columns had.
        let defaults = all.iter_mut().filter_map(|column| column.default.as_mut());
        for text in defaults.chain(parts.checks.iter_mut().map(|c| &mut c.sql)).filter(|text| is_bound(text))
        {
            *text = ctx.translate(Site::Row(&own, Type::Bool), text, &shape)?;
        }
        for column in all.iter_mut().filter(|column| !self.has_own_default(parts, column)) {
            column.default = self.inherited_default(ctx, column, &shape)?;
        }
        parts.columns = all;
        // With the primary key from the start, the partition need not be rewritten for it.
        if let Some(parent) = self.parents.first().filter(|p| p.is_partitioned() && !p.has_row_id()) {
            parts.keys.insert(0, WantedKey { comment: None, ..WantedKey::of(parent, &parent.primary) });
        }
        Ok(())
    }

    fn parents_columns(&self, ctx: &mut DdlContext<'_>) -> Result<Vec<ColumnDescriptor>, Error> {
        let mut all = Vec::<ColumnDescriptor>::new();
        let visible =
            self.parents.iter().flat_map(|parent| parent.visible_positions().map(move |at| (parent, at)));
        for (parent, at) in visible {
            let column = inherited_column(ctx, parent, &parent.columns[at]);
            let Some(first) = all.iter_mut().find(|first| first.name == column.name) else {
                all.push(column);
                check_columns(all.len())?;
                continue;
            };
            ctx.notice(
                "00000",
                format!("merging multiple inherited definitions of column \"{}\"", first.name),
            );
            merge(first, &column)?;
            if first.generated != column.generated {
                return Err(mismatch(format!("column \"{}\" is generated in only some parents", first.name)));
            }
        }
        Ok(all)
    }

    /// DEFAULT NULL and SERIAL count, although the column has no text for them.
    fn has_own_default(&self, parts: &Parts, column: &ColumnDescriptor) -> bool {
        let says_default = |element: &TableElement| {
            matches!(element, TableElement::Column(def) if def.name == column.name
                && def.constraints.iter().any(|c| matches!(c.kind, ConstraintKind::Default(_))))
        };
        column.default.is_some()
            || parts.sequences.iter().any(|(name, _)| *name == column.name)
            || self.create.elements.iter().any(says_default)
    }

    /// The default that the parents agree on, for a table of this shape.
    fn inherited_default(
        &self,
        ctx: &DdlContext<'_>,
        column: &ColumnDescriptor,
        shape: &Table,
    ) -> Result<Option<String>, Error> {
        let mut defaults = self.parents.iter().filter_map(|parent| {
            let theirs = column_named(parent, &column.name).filter(|theirs| !theirs.is_identity())?;
            Some((parent, theirs.default.as_deref()?))
        });
        let Some(first) = defaults.next() else { return Ok(None) };
        if defaults.any(|other| !ctx.is_same_expression([first, other], column.ty)) {
            return Err(invalid_column(&column.name, "has different defaults in its parents")
                .with_hint("Give it a default of its own."));
        }
        ctx.translate(Site::Row(first.0, column.ty), first.1, shape).map(Some)
    }

    /// Gives the new table its partition key, and makes it a child of its parents.
    pub async fn finish(self, ctx: &mut DdlContext<'_>, oid: u32) -> Result<(), Error> {
        let table = ctx.table(oid)?;
        if let Some(PartitionBy::Key { strategy, keys }) = &self.create.partition_by {
            let key = keys::key(ctx, &table, strategy, keys)?;
            ctx.edit_table(oid, |table| table.inheritance.key = Some(key.into()))?;
        }
        for parent in &self.parents {
            ctx.check_new_parent(&table, parent)?;
            for check in parent.checks.iter().filter(|check| !check.no_inherit) {
                clones::inherit_check(ctx, parent, check, oid, false).await?;
            }
            if let Some((_, bound)) = &self.create.partition_of {
                return attach::add_partition(ctx, parent.oid, oid, bound, true).await;
            }
            ctx.share_parent(parent.oid).await?;
            let inherited = table.columns.iter().filter(|c| !c.hidden && !self.own_columns.contains(&c.name));
            ctx.edit_table(oid, |next| {
                next.inheritance.parents.push(parent.oid);
                next.inheritance.columns = inherited.map(|column| column.id).collect();
            })?;
        }
        Ok(())
    }
}
