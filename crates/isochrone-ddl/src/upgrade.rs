//! DDL before an upgrade is finished. Older releases must read all that it stores (V1), so a definition is
//! either refused or stored as they would have stored it. It also takes the locks that they rely on.

use isochrone_base::version::{
    CATALOG, CONCURRENCY, DEFINITION_DETAILS, GUARDS, POSTGRES_18, TIME_PRECISION,
};
use isochrone_catalog::codec;
use isochrone_catalog::collations::Collation;
use isochrone_catalog::descriptor::{
    ColumnDescriptor, Generated, KeyOptions, SequenceDescriptor, TableDescriptor,
};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::roles::SUPERUSER;
use isochrone_catalog::routines::{BodyNames, Routine};
use isochrone_catalog::rows::check_forms;
use isochrone_gateway::locks::Mode;
use isochrone_types::{Error, Type, upgrade};

use crate::DdlContext;
use crate::types::lock_users;

impl DdlContext<'_> {
    /// May the entries of a new index hold its INCLUDE columns?
    pub(crate) fn can_store_included(&self) -> bool {
        self.store().has_version(isochrone_base::version::INCLUDED_COLUMNS)
    }

    /// Refuses `what` unless the cluster has this version.
    pub(crate) fn require_version(&self, version: u32, what: &str) -> Result<(), Error> {
        upgrade::require(&**self.store(), version, what)
    }

    /// Refuses a type that older releases lack. The message names it after `what`.
    pub(crate) fn require_type_version(&self, what: &str, ty: Type) -> Result<(), Error> {
        if self.store().has_version(ty.since()) {
            Ok(())
        } else {
            Err(upgrade::refusal(&format!("{what} {ty}")))
        }
    }

    /// Brings a table into a form of the cluster's version, or refuses it.
    pub(crate) fn fit_table(&self, table: &mut TableDescriptor) -> Result<(), Error> {
        let precise = |t: Type| {
            matches!(
                t,
                Type::Time(Some(_))
                    | Type::Timestamp(Some(_))
                    | Type::Timestamptz(Some(_))
                    | Type::Interval(Some(_))
            )
        };
        if let Some(c) = table.columns.iter().find(|c| precise(c.ty))
            && !self.store().has_version(TIME_PRECISION)
        {
            return Err(upgrade::unsupported(&format!("a column of type {}", c.ty)));
        }
        table.columns.iter().try_for_each(|c| check_forms(c.missing.as_slice(), &**self.store()))?;
        if !self.store().has_version(CATALOG) {
            forget_parameters(table);
        }
        if !self.store().has_version(DEFINITION_DETAILS) {
            forget_tuning(table);
        }
        if !self.store().has_version(POSTGRES_18) {
            // Earlier releases accepted and discarded these names.
            table.columns.iter_mut().for_each(|column| column.not_null_constraint.name = None);
            table.columns.iter_mut().for_each(|column| column.not_null_constraint.is_inherited = false);
            feature_of_postgres_18(table).map_or(Ok(()), |what| self.require_version(POSTGRES_18, what))?;
        }
        if codec::has_records(table) {
            self.require_version(CATALOG, "this definition of a table")?;
        }
        Ok(())
    }

    /// The same for a sequence.
    pub(crate) fn fit_sequence(&self, sequence: &mut SequenceDescriptor) -> Result<(), Error> {
        if !self.store().has_version(DEFINITION_DETAILS) {
            (sequence.ty, sequence.logged) = (sequence.implied_type(), None);
        }
        if sequence.cycle {
            self.require_version(CATALOG, "a sequence with CYCLE")?;
        }
        Ok(())
    }

    /// The same for a routine.
    pub(crate) fn fit_routine(&self, routine: &mut Routine) -> Result<(), Error> {
        // Cluster version 2 cannot store the kind of a body.
        if !self.store().has_version(GUARDS) && !self.is_temporary(routine.schema) {
            if routine.names == BodyNames::Restricted && routine.implied_names() == BodyNames::Quoted {
                return Err(upgrade::refusal("this change of a routine"));
            }
            routine.names = routine.implied_names();
        }
        Ok(())
    }

    /// Older releases know a new counter only by a new oid.
    pub(crate) fn fit_new_counter(&mut self, sequence: &mut SequenceDescriptor) -> Result<(), Error> {
        if !self.store().has_version(CATALOG) {
            self.remove_sequence_row(sequence.oid)?;
            sequence.oid = sequence.counter;
        }
        Ok(())
    }

    /// Older releases store an identity as a serial column.
    pub(crate) fn fit_identity(&self, column: &mut ColumnDescriptor) {
        if !self.store().has_version(CATALOG) {
            column.generated = Generated::Never;
        }
    }

    /// Whether the transaction locks single objects, and not the whole catalog.
    pub(crate) fn locks_objects(&self) -> bool {
        !self.state.catalog_locked && self.store().has_version(CONCURRENCY)
    }

    /// Whether the role may take the catalog lock at its first statement (CL2).
    pub(crate) fn may_hold_lock(&self) -> bool {
        let (root, [_, role]) = (self.root(), self.query.roles);
        if root.roles.has(role, "createrole") || root.roles.has(role, "createdb") {
            return true;
        }
        let catalog = root.of(self.database.oid);
        let roles = catalog.effective_roles(role);
        roles.contains(&SUPERUSER)
            || root.everywhere().any(|other| roles.contains(&other.owner(other.database)))
            || catalog.grants.values().filter(|grants| grants.defaults_in.is_none()).any(|grants| {
                roles.contains(&grants.owner)
                    || matches!(grants.kind, Kind::Schema | Kind::Database)
                        && catalog.allows(role, grants.oid, grants.kind, "C")
            })
    }

    /// Statements at older gateways do not learn of new labels (NL1), so the enum's tables are locked.
    pub(crate) async fn lock_enum_for_older_gateways(&mut self, oid: u32) -> Result<(), Error> {
        if !self.store().has_version(CONCURRENCY) {
            lock_users(self, Type::Enum(oid), Mode::AccessExclusive).await?;
        }
        Ok(())
    }
}

/// A part of the table that needs cluster version [`POSTGRES_18`].
fn feature_of_postgres_18(table: &TableDescriptor) -> Option<&'static str> {
    let (columns, indexes, keys) = (&table.columns, &table.indexes, &table.foreign_keys);
    let features = [
        (columns.iter().any(|c| c.not_null_constraint != Default::default()), "this NOT NULL constraint"),
        (columns.iter().any(|c| c.is_virtual()), "a virtual generated column"),
        (indexes.iter().any(|i| i.without_overlaps), "WITHOUT OVERLAPS"),
        (table.checks.iter().any(|c| c.not_enforced) || keys.iter().any(|k| k.not_enforced), "NOT ENFORCED"),
        (
            table.is_partitioned()
                && (indexes.iter().any(|i| i.is_exclusion()) || keys.iter().any(|k| k.not_valid)),
            "this constraint on a partitioned table",
        ),
    ];
    features.into_iter().find(|(has, _)| *has).map(|(_, what)| what)
}

/// Drops what changes no answer, and what cluster version 1 accepted and cannot read.
fn forget_parameters(table: &mut TableDescriptor) {
    let plain =
        |collation: &mut Option<Collation>| _ = collation.take_if(|c| c.locale().collator().is_none());
    table.parameters.clear();
    table.columns.iter_mut().for_each(|c| plain(&mut c.collation));
    for index in table.named_indexes_mut() {
        index.parameters.clear();
        index.keys.values_mut().for_each(|key| plain(&mut key.collation));
        index.keys.retain(|_, key| *key != KeyOptions::default());
    }
}

/// Drops what only cluster version 3 can store. Earlier releases accepted and discarded these clauses.
fn forget_tuning(table: &mut TableDescriptor) {
    table.columns.iter_mut().for_each(|column| column.tuning = Default::default());
    table.checks.iter_mut().for_each(|check| check.no_inherit = false);
    table.named_indexes_mut().for_each(|index| (index.clustered, index.statistics) = Default::default());
}
