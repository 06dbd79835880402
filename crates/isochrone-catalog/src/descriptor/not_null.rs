//! NOT NULL constraints. Each is kept by its column.

use std::collections::BTreeSet;

use isochrone_syntax::name::made_name;

use super::{ColumnDescriptor, TableDescriptor};

/// What [`ColumnDescriptor::not_null`] does not say. For most columns all of it is empty.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct NotNullConstraint {
    /// Without one, the name follows from those of the table and the column.
    pub name: Option<String>,
    /// New rows are checked, but older ones may have a NULL.
    pub not_valid: bool,
    /// NO INHERIT: children do not get it.
    pub no_inherit: bool,
    /// The table has it only because a parent has it. Only a constraint with a name records that.
    pub is_inherited: bool,
    /// COMMENT ON CONSTRAINT.
    pub comment: Option<String>,
}

impl ColumnDescriptor {
    /// Has it a NOT NULL constraint, valid or not?
    pub fn rejects_null(&self) -> bool {
        self.not_null || self.not_null_constraint.not_valid
    }

    /// Has it one that children inherit?
    pub fn hands_down_not_null(&self) -> bool {
        self.rejects_null() && !self.not_null_constraint.no_inherit
    }
}

impl TableDescriptor {
    /// The names of its NOT NULL constraints, each with the position of its column.
    pub fn not_null_names(&self) -> Vec<(usize, String)> {
        // The parts of a type have no schema.
        if self.view.is_some() || self.topic.is_some() || self.schema.is_empty() {
            return Vec::new();
        }
        let stored = self.columns.iter().filter_map(|column| column.not_null_constraint.name.as_ref());
        let mut taken = BTreeSet::from_iter(self.constraint_names().chain(stored).cloned());
        let mut name_of = |column: &ColumnDescriptor| {
            column.not_null_constraint.name.clone().unwrap_or_else(|| {
                let (mut name, mut number) = (made_name(&self.name, &column.name, "not_null"), 0);
                while !taken.insert(name.clone()) {
                    number += 1;
                    name = made_name(&self.name, &column.name, &format!("not_null{number}"));
                }
                name
            })
        };
        let required = self.visible_positions().filter(|at| self.columns[*at].rejects_null());
        required.map(|at| (at, name_of(&self.columns[at]))).collect()
    }

    /// The name of the NOT NULL constraint of the column at this position.
    pub fn not_null_name(&self, at: usize) -> Option<String> {
        self.not_null_names().into_iter().find(|(own, _)| *own == at).map(|(_, name)| name)
    }

    /// The position of the column whose NOT NULL constraint has this name.
    pub fn not_null_at(&self, name: &str) -> Option<usize> {
        self.not_null_names().into_iter().find(|(_, own)| own == name).map(|(at, _)| at)
    }

    /// Whether a column would be NOT NULL without the parents that hand that down.
    pub fn is_not_null_local(&self, column: &ColumnDescriptor) -> bool {
        match column.not_null_constraint.name {
            _ if self.partition_of().is_some() => false,
            Some(_) => !column.not_null_constraint.is_inherited,
            None => !self.inheritance.columns.contains(&column.id),
        }
    }
}
