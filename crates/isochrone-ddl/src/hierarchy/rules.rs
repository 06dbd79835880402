//! What the descriptor of a partitioned table or of a child may hold, whichever statement writes it.

use std::collections::BTreeSet;

use isochrone_catalog::descriptor::{IndexDescriptor, PartitionKey, PartitionKeyPart, TableDescriptor};
use isochrone_types::{Error, SqlState};

use super::relatives::{invalid_table, wrong_object};
use crate::tables::expressions;

/// Refuses what a table in a hierarchy cannot have.
pub(crate) fn check(table: &TableDescriptor) -> Result<(), Error> {
    let has_row_transitions = || table.triggers.list.iter().any(|t| t.row && t.transitions != [None, None]);
    if (table.is_partitioned() || !table.inheritance.parents.is_empty()) && has_row_transitions() {
        return Err(Error::unsupported(
            "a row trigger with transition tables on a partitioned table or a child",
        ));
    }
    let Some(key) = table.partition_key() else { return Ok(()) };
    let cannot_have = |what: &str| format!("partitioned table \"{}\" cannot have {what}", table.name);
    if table.checks.iter().any(|check| check.no_inherit) {
        return Err(invalid_table(cannot_have("a NO INHERIT constraint")));
    }
    if table.columns.iter().any(|column| column.not_null_constraint.no_inherit) {
        let message = "not-null constraints on partitioned tables cannot be NO INHERIT";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if !table.parameters.is_empty() {
        return Err(Error::invalid_parameter(cannot_have("storage parameters")));
    }
    if table.named_indexes().any(|index| index.partitions.columns > 0) {
        return Err(wrong_object(cannot_have("partitions of an index")));
    }
    let mut enforced = table.named_indexes().filter(|index| index.unique || index.is_exclusion());
    enforced.try_for_each(|index| check_unique(table, key, index))
}

/// Each partition enforces a unique index or an exclusion constraint alone, so rivals must be in the same one (HI3).
fn check_unique(table: &TableDescriptor, key: &PartitionKey, index: &IndexDescriptor) -> Result<(), Error> {
    let contains = |part: &PartitionKeyPart| {
        let Some(column) = table.column(part.column) else { return false };
        index.columns.iter().enumerate().any(|(n, (id, _))| {
            let written = index.keys.get(&n).and_then(|key| key.collation.as_ref());
            *id == column.id
                && index.exclusion.get(n).is_none_or(|operator| operator == "=")
                && written.or(column.collation.as_ref()) == part.collation.as_ref()
        })
    };
    let Some(part) = key.parts.iter().find(|part| !contains(part)) else { return Ok(()) };
    let detail = match table.column(part.column) {
        Some(column) => format!("Index \"{}\" lacks column \"{}\".", index.name, column.name),
        None => "The partition key has an expression.".to_owned(),
    };
    let message = match index.is_exclusion() {
        true => format!(
            "an exclusion constraint of \"{}\" must compare all columns of its partition key with =",
            table.name
        ),
        false => {
            format!("a unique index of \"{}\" must contain all columns of its partition key", table.name)
        }
    };
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail))
}

/// Whether the partition key uses the column of this name.
pub(crate) fn is_in_key(table: &TableDescriptor, name: &str) -> Result<bool, Error> {
    let Some((key, at)) = table.partition_key().zip(table.position_of(name)) else { return Ok(false) };
    key.parts.iter().try_fold(false, |is_used, part| match &part.expression {
        Some(text) => Ok(is_used || expressions::uses(table, text, at)?),
        None => Ok(is_used || part.column == table.columns[at].id),
    })
}

/// Forgets what was recorded of the parts that a table no longer has.
pub(crate) fn forget_dropped(table: &mut TableDescriptor) {
    if table.inheritance == Default::default() {
        return;
    }
    let indexes = BTreeSet::from_iter(table.named_indexes().map(|index| index.id));
    let triggers = table.triggers.list.iter().map(|trigger| trigger.oid);
    let oids = BTreeSet::from_iter(table.foreign_keys.iter().map(|key| key.oid).chain(triggers));
    let record = &mut table.inheritance;
    record.columns.retain(|id| table.columns.iter().any(|column| column.id == *id));
    record.checks.retain(|name| table.checks.iter().any(|check| check.name == *name));
    record.indexes.retain(|id, _| indexes.contains(id));
    record.invalid_indexes.retain(|id| indexes.contains(id));
    record.clones.retain(|oid, _| oids.contains(oid));
}
