//! The definitions of tables, indexes and views as SQL.

use std::fmt::{self, Display, Formatter};

use super::clauses::{columns, idents, named, path, spaced, with};
use crate::ast::{
    ColumnDefinition, Constraint, ConstraintAttributes, ConstraintKind, CreateIndex, CreateTable,
    CreateTableAs, CreateView, Expr, ForeignKey, Identity, IndexStorage, ListPartitions, Locality,
    NewRelation, PartitionBound, PartitionBy, Refresh, Reindex, TableElement, TableSource, TableStorage,
    Truncate,
};
use crate::print::{Restricted, clause, commas, either, enclosed, separated, when};
use crate::spellings::ddl::{IDENTITY_KINDS, LIKE_OPTIONS, ON_COMMIT, REFERENTIAL_ACTIONS};
use crate::spellings::spelling;
use crate::{IDENTIFIER_BYTES_MAX, quote_ident, quote_literal};

/// Without its persistence, which stands before the kind of the relation.
impl Display for NewRelation {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", when(self.if_not_exists, "IF NOT EXISTS "), path(&self.name))
    }
}

impl Display for TableStorage {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", named(" USING ", &self.method), with(&self.parameters))?;
        clause(" ON COMMIT ", self.on_commit.map(|action| spelling(&ON_COMMIT, action))).fmt(f)?;
        named(" TABLESPACE ", &self.tablespace).fmt(f)
    }
}

impl Display for CreateTable {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE {}TABLE {}", self.relation.persistence, self.relation)?;
        let elements = enclosed(" (", &self.elements, ")");
        match (&self.of_type, &self.partition_of) {
            (Some(ty), _) => write!(f, " OF {}{elements}", path(ty))?,
            (_, Some((parent, bound))) => write!(f, " PARTITION OF {}{elements} {bound}", path(parent))?,
            _ => write!(f, " ({})", commas(&self.elements))?,
        }
        enclosed(" INHERITS (", self.inherits.iter().map(path), ")").fmt(f)?;
        write!(f, "{}{}", clause(" PARTITION BY ", &self.partition_by), self.storage)?;
        clause(" LOCALITY ", &self.locality).fmt(f)
    }
}

impl Display for Locality {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Global => f.write_str("GLOBAL"),
            Self::InRegion(None) => f.write_str("REGIONAL BY TABLE IN PRIMARY REGION"),
            Self::InRegion(Some(region)) if !(1..=IDENTIFIER_BYTES_MAX).contains(&region.len()) => {
                write!(f, "REGIONAL BY TABLE IN {}", quote_literal(region))
            }
            Self::InRegion(Some(region)) => write!(f, "REGIONAL BY TABLE IN {}", quote_ident(region)),
            Self::ByRow(None) => f.write_str("REGIONAL BY ROW"),
            Self::ByRow(Some(column)) => write!(f, "REGIONAL BY ROW AS {}", quote_ident(column)),
        }
    }
}

impl Display for TableElement {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Column(column) => column.fmt(f),
            Self::Constraint(constraint) => constraint.fmt(f),
            Self::Like(source, options) => {
                write!(f, "LIKE {}", path(source))?;
                options.iter().try_for_each(|&(option, is_included)| {
                    let verb = if is_included { "INCLUDING" } else { "EXCLUDING" };
                    write!(f, " {verb} {}", spelling(&LIKE_OPTIONS, option))
                })
            }
        }
    }
}

impl Display for ColumnDefinition {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(
            f,
            "{}{}{}",
            quote_ident(&self.name),
            clause(" ", &self.ty),
            named(" STORAGE ", &self.storage)
        )?;
        write!(f, "{}{}", named(" COMPRESSION ", &self.compression), clause(" ", &self.options))?;
        write!(f, "{}{}", clause(" COLLATE ", &self.collation), spaced(&self.constraints))
    }
}

impl Display for Constraint {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        enclosed("CONSTRAINT ", idents(self.name.as_slice()), " ").fmt(f)?;
        write!(f, "{}{}", self.kind, self.attributes)
    }
}

impl Display for ConstraintAttributes {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(when(self.no_inherit, " NO INHERIT"))?;
        f.write_str(either(self.deferrable, " DEFERRABLE", " NOT DEFERRABLE"))?;
        f.write_str(either(self.deferred, " INITIALLY DEFERRED", " INITIALLY IMMEDIATE"))?;
        f.write_str(either(self.enforced, " ENFORCED", " NOT ENFORCED"))?;
        f.write_str(when(self.not_valid, " NOT VALID"))
    }
}

impl Display for ConstraintKind {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let key = |primary: bool| if primary { "PRIMARY KEY" } else { "UNIQUE" };
        match self {
            Self::Null => f.write_str("NULL"),
            Self::NotNull => f.write_str("NOT NULL"),
            Self::NotNullColumn(name) => write!(f, "NOT NULL {}", quote_ident(name)),
            Self::Default(value) => write!(f, "DEFAULT {}", Restricted(value)),
            Self::Generated { value, is_virtual } => {
                write!(f, "GENERATED ALWAYS AS ({value}) {}", if *is_virtual { "VIRTUAL" } else { "STORED" })
            }
            Self::Identity(identity) => identity.fmt(f),
            Self::Check(condition) => write!(f, "CHECK ({condition})"),
            Self::Key { primary, nulls_equal, columns: names, without_overlaps, index } => {
                let nulls = when(*nulls_equal, " NULLS NOT DISTINCT");
                let names =
                    enclosed(" (", idents(names), if *without_overlaps { " WITHOUT OVERLAPS)" } else { ")" });
                write!(f, "{}{nulls}{names}{index}", key(*primary))
            }
            Self::UsingIndex { primary, index } => {
                write!(f, "{} USING INDEX {}", key(*primary), quote_ident(index))
            }
            Self::Exclude { method, keys, index, predicate } => {
                let keys = commas(keys.iter().map(|(key, operator)| format!("{key} WITH {operator}")));
                write!(f, "EXCLUDE{} ({keys}){index}", named(" USING ", method))?;
                enclosed(" WHERE (", predicate, ")").fmt(f)
            }
            Self::ForeignKey(key) => key.fmt(f),
        }
    }
}

impl Display for Identity {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{} AS IDENTITY", spelling(&IDENTITY_KINDS, self.always))?;
        if self.options.is_empty() { Ok(()) } else { write!(f, " ({})", separated(&self.options, " ")) }
    }
}

impl Display for IndexStorage {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", enclosed(" INCLUDE (", idents(&self.include), ")"), with(&self.parameters))?;
        named(" USING INDEX TABLESPACE ", &self.tablespace).fmt(f)
    }
}

impl Display for ForeignKey {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let action = |action| spelling(&REFERENTIAL_ACTIONS, action);
        let listed = |names: &[String], has_period: bool| {
            let name = |(n, name): (usize, &String)| {
                format!("{}{}", when(has_period && n + 1 == names.len(), "PERIOD "), quote_ident(name))
            };
            Vec::from_iter(names.iter().enumerate().map(name))
        };
        enclosed("FOREIGN KEY (", &listed(&self.columns, self.period[0]), ") ").fmt(f)?;
        write!(f, "REFERENCES {}", path(&self.parent))?;
        enclosed(" (", &listed(&self.parent_columns, self.period[1]), ")").fmt(f)?;
        f.write_str(when(self.match_full, " MATCH FULL"))?;
        clause(" ON UPDATE ", self.on_update.map(action)).fmt(f)?;
        write!(f, "{}{}", clause(" ON DELETE ", self.on_delete.map(action)), columns(&self.delete_sets))
    }
}

impl Display for PartitionBy {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Key { strategy, keys } => write!(f, "{} ({})", quote_ident(strategy), commas(keys)),
            Self::List(partitions) => partitions.fmt(f),
        }
    }
}

impl Display for ListPartitions {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        if self.columns.is_empty() {
            return f.write_str("NOTHING");
        }
        let value = |row: &Vec<Expr>| {
            if row.is_empty() { "DEFAULT".to_owned() } else { format!("({})", commas(row)) }
        };
        let partitions = self.partitions.iter().map(|(name, values)| {
            format!("PARTITION {} VALUES IN ({})", quote_ident(name), commas(values.iter().map(value)))
        });
        write!(f, "LIST{} ({})", columns(&self.columns), commas(partitions))
    }
}

impl Display for PartitionBound {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Default => f.write_str("DEFAULT"),
            Self::List(values) => write!(f, "FOR VALUES IN ({})", commas(values)),
            Self::Range { from, to } => write!(f, "FOR VALUES FROM ({}) TO ({})", commas(from), commas(to)),
            Self::Hash { modulus, remainder } => {
                write!(f, "FOR VALUES WITH (MODULUS {modulus}, REMAINDER {remainder})")
            }
        }
    }
}

impl Display for CreateTableAs {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE {}TABLE {}{}", self.relation.persistence, self.relation, columns(&self.columns))?;
        write!(f, "{} AS {}{}", self.storage, self.source, when(self.no_data, " WITH NO DATA"))
    }
}

impl Display for TableSource {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Query(query) => query.fmt(f),
            Self::Execute(execute) => execute.fmt(f),
        }
    }
}

impl Display for CreateIndex {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(
            f,
            "CREATE {}INDEX{}",
            when(self.unique, "UNIQUE "),
            when(self.concurrently, " CONCURRENTLY")
        )?;
        f.write_str(when(self.if_not_exists, " IF NOT EXISTS"))?;
        write!(f, "{} ON {}", clause(" ", self.name.iter().map(path)), self.table)?;
        write!(f, "{} ({})", named(" USING ", &self.method), commas(&self.keys))?;
        enclosed(" INCLUDE (", &self.include, ")").fmt(f)?;
        write!(f, "{}{}", when(self.nulls_equal, " NULLS NOT DISTINCT"), with(&self.parameters))?;
        write!(f, "{}{}", named(" TABLESPACE ", &self.tablespace), clause(" WHERE ", &self.predicate))
    }
}

impl Display for CreateView {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE {}{}", when(self.replace, "OR REPLACE "), self.relation.persistence)?;
        write!(f, "{}{}", when(self.recursive, "RECURSIVE "), when(self.materialized, "MATERIALIZED "))?;
        write!(f, "VIEW {}{}{}", self.relation, columns(&self.columns), self.storage)?;
        write!(f, " AS {}{}", self.query, when(self.no_data, " WITH NO DATA"))
    }
}

impl Display for Refresh {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "REFRESH MATERIALIZED VIEW {}", when(self.concurrently, "CONCURRENTLY "))?;
        write!(f, "{}{}", path(&self.name), when(self.no_data, " WITH NO DATA"))
    }
}

impl Display for Truncate {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "TRUNCATE {}{}", when(self.if_exists, "IF EXISTS "), commas(&self.tables))?;
        write!(f, "{}{}", when(self.restart_identity, " RESTART IDENTITY"), when(self.cascade, " CASCADE"))
    }
}

impl Display for Reindex {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let kind: &dyn Display = if self.system { &"SYSTEM" } else { &self.kind };
        write!(f, "REINDEX {}{kind}", enclosed("(", &self.options, ") "))?;
        write!(f, "{}", when(self.concurrently, " CONCURRENTLY"))?;
        if self.name.name.is_empty() { Ok(()) } else { write!(f, " {}", path(&self.name)) }
    }
}
