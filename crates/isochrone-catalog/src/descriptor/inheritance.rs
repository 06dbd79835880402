//! A table's place among parents and children, by INHERITS or as a partition.
//!
//! A child is an ordinary table with its own keys and column ids; its columns match its parents' by name. It
//! names its parents, and [`crate::hierarchy`] finds the children.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_types::{Datum, Type};

/// See the module. All of it is empty for a table that is neither partitioned nor a child.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Inheritance {
    /// The oids of its parents, in the order of INHERITS. A partition has one.
    pub parents: Vec<u32>,
    /// PARTITION BY. Such a table stores no rows.
    pub key: Option<Arc<PartitionKey>>,
    /// FOR VALUES or DEFAULT, if it is a partition.
    pub bound: Option<Arc<PartitionBound>>,
    /// The ids of the columns that it has only because a parent has them.
    pub columns: BTreeSet<u32>,
    /// The names of the checks that it has only because a parent has them.
    pub checks: BTreeSet<String>,
    /// The id of the parent's index that each of its own is attached to, by the id of its own.
    pub indexes: BTreeMap<u32, u32>,
    /// The ids of its indexes that some partition still lacks, after CREATE INDEX ON ONLY.
    pub invalid_indexes: BTreeSet<u32>,
    /// The oid of the parent's foreign key or trigger that each of its own is a clone of, by its own oid.
    pub clones: BTreeMap<u32, u32>,
}

/// How rows are divided among partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartitionStrategy {
    /// By ranges of the key.
    Range,
    /// By listed values of a key with one part.
    List,
    /// By the remainder of the key's hash.
    Hash,
}

impl PartitionStrategy {
    /// By their stored numbers.
    pub const ALL: [PartitionStrategy; 3] = [Self::Range, Self::List, Self::Hash];

    /// Its word in lower case. The first letter is `partstrat`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::List => "list",
            Self::Hash => "hash",
        }
    }
}

/// PARTITION BY.
#[derive(Clone, PartialEq, Debug)]
pub struct PartitionKey {
    /// See [`PartitionStrategy`].
    pub strategy: PartitionStrategy,
    /// At least one.
    pub parts: Vec<PartitionKeyPart>,
}

/// A column or an expression of a partition key.
#[derive(Clone, PartialEq, Debug)]
pub struct PartitionKeyPart {
    /// The id of a column of the partitioned table, or 0 for an expression.
    pub column: u32,
    /// The stored text of an expression over the partitioned table's row.
    pub expression: Option<String>,
    /// The type of its values and of the bounds. It is never a domain.
    pub ty: Type,
    /// The collation that it is compared under, be it written or its column's, unless that is the default.
    pub collation: Option<crate::collations::Collation>,
    /// Its operator class, unless that is the type's default.
    pub class: Option<String>,
}

/// One value of the end of a range.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RangeValue {
    /// MINVALUE.
    Min,
    /// Never NULL.
    Value(Datum),
    /// MAXVALUE.
    Max,
}

/// The keys that a partition takes.
#[derive(Clone, PartialEq, Debug)]
pub enum PartitionBound {
    /// Those that no other partition takes.
    Default,
    /// These, which may include NULL.
    List(Vec<Datum>),
    /// Those without a NULL between two ends, compared part by part.
    Range {
        /// The lower end, which is included.
        from: Vec<RangeValue>,
        /// The upper end, which is not.
        to: Vec<RangeValue>,
    },
    /// Those whose hash leaves a remainder.
    Hash {
        /// Above 0.
        modulus: u32,
        /// Below the modulus.
        remainder: u32,
    },
}
