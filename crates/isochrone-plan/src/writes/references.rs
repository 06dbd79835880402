//! Foreign keys: how rows of a child and a parent table find each other, and what keeps them together.
//!
//! Invariant
//!   FK1  At every commit timestamp, each child row that was written or validated under a foreign key has its parent.
//!
//! Only two transactions can break it: C gives a child the key k, and P takes k from the parent. Each reads the other's
//! table and *pins* something that the other one writes. A pin is validated at commit at every isolation level (T6), so
//! the one with the later commit timestamp has seen the other, or fails with 40001.
//!
//!   FK2  P deletes the *guard* of k: a key next to k that never has a value. C finds k and pins the guard. So C writes
//!        nothing in the parent, and conflicts neither with other children nor with updates that keep k.
//!   FK3  P finds no child of k and pins where a new one would leave a trace. That is the span of k in an index of the
//!        child. Without such an index it is the *marks* of k: keys that never have a value, one of which C deletes. So
//!        P never conflicts with the children of other parents.
//!   FK4  From their checks on, C and P hold shared locks on both tables, so they agree on the foreign keys and
//!        indexes that there are.
//!
//! C also locks the parent row FOR KEY SHARE. That makes one wait for the other, as in PostgreSQL, and saves retries;
//! nothing above relies on it.
//!
//! * `exec::constraints::checks` the checks, now or deferred; `exec::constraints::cascade` what statements
//!   note, and the actions; `ddl::tables::foreign_key`
//!
//! Failure: 23503 names the key.

use std::borrow::Cow;
use std::sync::Arc;

use isochrone_base::Key;
use isochrone_base::hash::Fnv64;
use isochrone_base::keyspace::index_prefix;
use isochrone_base::limits::KEY_BYTES_MAX;
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::{ForeignKeyDescriptor, IndexDescriptor, IndexState, TableDescriptor};
use isochrone_catalog::rows::{RowCodec, narrow};
use isochrone_types::containers::record::{keyed, unkeyed};
use isochrone_types::key::encode_key;
use isochrone_types::strings::collation::Collator;
use isochrone_types::{CastContext, Datum, Error, Settings, SqlState, Type, cast, text};

/// In place of an index id, in the keys of marks (FK3) and in those of [`crate::writes::exclusion`].
pub(crate) const MARKS: u32 = u32::MAX;

/// A key, in the order of the foreign key's columns. Those of child and parent compare equal when they match,
/// so a text with a nondeterministic collation is [`keyed`].
pub type Values = Vec<Datum>;

/// What a key costs where it is kept, in bytes, about.
pub fn weight(values: &[Datum]) -> usize {
    2 * crate::batch::ROW_BYTES + values.iter().map(Datum::memory_bytes).sum::<usize>()
}

/// Do values of these types compare without a conversion?
pub fn alike(a: Type, b: Type) -> bool {
    let text = |t: Type| matches!(t, Type::Text | Type::Varchar(_));
    a.same_base(b) || a.is_integer() && b.is_integer() || text(a) && text(b)
}

/// The guard of a parent's key (FK2). Key encodings are free of prefixes, so it is no row's key. The longest keys have no
/// room for one, and are their own.
pub fn guard(key: &Key) -> Key {
    let mut guard = key.clone();
    if guard.len() < KEY_BYTES_MAX {
        guard.push(0);
    }
    guard
}

/// An index whose first columns are those of a foreign key. In a table that is regional by row, its keys are
/// bare ([`TableDescriptor::in_all_regions`]).
#[derive(Clone, Debug)]
pub struct Lookup {
    table_id: u32,
    /// The index's id; 0 is the primary key.
    pub index_id: u32,
    /// Position in [`Values`], type, descending.
    columns: Vec<(usize, Type, bool)>,
    /// The index, if it has sort keys.
    collated: Option<Box<IndexDescriptor>>,
}

impl Lookup {
    /// `None` if the index cannot find rows by the columns with these ids.
    pub fn new(table: &TableDescriptor, index: &IndexDescriptor, ids: &[u32]) -> Option<Lookup> {
        let declared = index.declared();
        let index = &*declared;
        let first = index.columns.get(..ids.len())?;
        let column = |(id, descending): &(u32, bool)| {
            Some((ids.iter().position(|i| i == id)?, table.column(*id)?.ty, *descending))
        };
        let columns: Vec<_> = first.iter().map(column).collect::<Option<_>>()?;
        let whole = (0..ids.len()).all(|n| columns.iter().any(|c| c.0 == n));
        (whole && index.method.is_ordered() && index.predicate.is_none()).then_some(Lookup {
            table_id: table.table_id,
            index_id: index.id,
            columns,
            collated: index.sort_keys.as_ref().map(|_| Box::new(index.clone())),
        })
    }

    /// What the keys of these values begin with; `None`: no row can have them.
    pub fn prefix(&self, values: &[Datum]) -> Result<Option<Key>, Error> {
        let mut key = index_prefix(self.table_id, self.index_id);
        for (at, (n, ty, descending)) in self.columns.iter().enumerate() {
            let Some(value) = narrow(unkeyed(&values[*n]).clone(), *ty) else { return Ok(None) };
            match &self.collated {
                Some(index) => index.encode_key(at, &value, ty, &mut key)?,
                None => encode_key(&value, ty, *descending, &mut key)?,
            }
        }
        Ok((key.len() <= KEY_BYTES_MAX).then_some(key))
    }

    /// What decides the equality of the n-th of the [`Values`], unless its code points do.
    fn equality(&self, n: usize) -> Option<&Collator> {
        self.collated.as_ref()?.nondeterministic_collator(self.columns.iter().position(|c| c.0 == n)?)
    }

    /// Makes values compare as the index finds them equal.
    fn comparable(&self, mut values: Values) -> Values {
        for (n, value) in values.iter_mut().enumerate() {
            if let Some(collator) = self.equality(n).filter(|_| !value.is_null())
                && let Ok(pair) = collator.key(value).and_then(|key| keyed(key, value.clone()))
            {
                *value = pair;
            }
        }
        values
    }

    /// The key of the row of an entry.
    pub fn row(&self, key: &[u8], value: &[u8]) -> Key {
        if self.index_id == 0 {
            key.to_vec()
        } else {
            isochrone_base::entry::row_key(&index_prefix(self.table_id, 0), value)
        }
    }
}

/// A foreign key with its two tables.
#[derive(Clone, Debug)]
pub struct Link {
    /// The constraint.
    pub key: ForeignKeyDescriptor,
    /// The referencing table.
    pub child: Arc<TableDescriptor>,
    /// The referenced table.
    pub parent: Arc<TableDescriptor>,
    /// Positions of the columns in the child.
    pub child_at: Vec<usize>,
    /// And in the parent.
    pub parent_at: Vec<usize>,
    /// Decodes the child's rows.
    pub child_rows: RowCodec,
    /// The parent's unique index.
    parents: Lookup,
    /// If the parent is partitioned: the catalog that has its partitions.
    pub partitions: Option<Arc<CatalogSnapshot>>,
    /// The positions of the columns in the rows that lose keys, which may be those of a partition.
    losing_at: Vec<usize>,
    /// The child's index on the key, if it has one.
    pub children: Option<Lookup>,
    /// With PERIOD there is none. This one finds the children of a group ([`super::periods`]).
    pub group_children: Option<Lookup>,
}

pub(super) fn incomplete(key: &ForeignKeyDescriptor) -> Error {
    Error::internal(format!("a part of foreign key \"{}\" is missing", key.name))
}

impl Link {
    /// For a foreign key of `child`.
    pub fn new(
        catalog: &Arc<CatalogSnapshot>,
        child: &Arc<TableDescriptor>,
        key: &ForeignKeyDescriptor,
    ) -> Result<Arc<Link>, Error> {
        let parent = &catalog.table_by_oid(key.parent).ok_or_else(|| incomplete(key))?.table;
        Link::between(child, parent, key, parent.is_partitioned().then(|| catalog.clone()))
    }

    /// The same, with the table that it refers to.
    pub fn between(
        child: &Arc<TableDescriptor>,
        parent: &Arc<TableDescriptor>,
        key: &ForeignKeyDescriptor,
        partitions: Option<Arc<CatalogSnapshot>>,
    ) -> Result<Arc<Link>, Error> {
        let child_rows = RowCodec::new(child)?;
        let link = || {
            let (child_ids, parent_ids): (Vec<u32>, Vec<u32>) = key.columns.iter().copied().unzip();
            let child_at: Vec<usize> =
                child_ids.iter().map(|id| child.position(*id)).collect::<Option<_>>()?;
            let parent_at: Vec<usize> =
                parent_ids.iter().map(|id| parent.position(*id)).collect::<Option<_>>()?;
            let unconverted = child_at
                .iter()
                .zip(&parent_at)
                .all(|(c, p)| alike(child.columns[*c].ty, parent.columns[*p].ty));
            let mut indexes = child.named_indexes().filter(|i| unconverted && i.state == IndexState::Public);
            let unique = parent.named_indexes().find(|i| i.id == key.parent_index)?;
            let parents = match key.has_period {
                true => Lookup {
                    table_id: parent.table_id,
                    index_id: unique.id,
                    columns: Vec::new(),
                    collated: None,
                },
                false => Lookup::new(parent, unique, &parent_ids)?,
            };
            let equal_ids = &child_ids[..child_ids.len() - usize::from(key.has_period)];
            let agrees = |own: &Lookup| (0..child_ids.len()).all(|n| own.equality(n) == parents.equality(n));
            let index = indexes.find_map(|i| Lookup::new(child, i, equal_ids).filter(agrees));
            let (children, group_children) =
                if key.has_period { (None, index.filter(|_| !child.is_by_row())) } else { (index, None) };
            Some(Link {
                children,
                group_children,
                parents,
                key: key.clone(),
                child: child.clone(),
                parent: parent.clone(),
                partitions,
                losing_at: parent_at.clone(),
                child_at,
                parent_at,
                child_rows,
            })
        };
        link().map(Arc::new).ok_or_else(|| incomplete(key))
    }

    /// The key that a child row refers to; `None`: its NULLs say that it refers to none.
    pub fn of_child(&self, row: &[Datum], settings: &Settings) -> Result<Option<Values>, Error> {
        let nulls = self.child_at.iter().filter(|at| row[**at].is_null()).count();
        if nulls == self.child_at.len() || nulls > 0 && !self.key.match_full {
            return Ok(None);
        }
        let value = |(c, p): (&usize, &usize)| {
            let (from, to) = (self.child.columns[*c].ty, self.parent.columns[*p].ty.base());
            if alike(from, to) {
                Ok(row[*c].clone())
            } else {
                cast(row[*c].clone(), &from, &to, CastContext::Implicit, settings)
            }
        };
        let values = self.child_at.iter().zip(&self.parent_at).map(value).collect::<Result<_, _>>()?;
        Ok(Some(self.parents.comparable(values)))
    }

    /// The link for a writer of the parent, or of one of its partitions.
    pub(crate) fn for_rows_of(mut self: Arc<Link>, table: &TableDescriptor) -> Arc<Link> {
        let names = self.parent_at.iter().map(|at| &self.parent.columns[*at].name);
        let positions = names.filter_map(|name| table.position_of(name)).collect();
        Arc::make_mut(&mut self).losing_at = positions;
        self
    }

    /// The partition of the parent that would store a key. `None`: there is none.
    pub fn partition(&self, values: &[Datum]) -> Result<Option<&Arc<TableDescriptor>>, Error> {
        let Some(catalog) = &self.partitions else { return Ok(None) };
        crate::hierarchy::partition_with(catalog, self.parent.oid, |name| {
            let n = self.parent_at.iter().position(|at| self.parent.columns[*at].name == name)?;
            Some(unkeyed(&values[n]).clone())
        })
    }

    /// The parent, or that partition. `None`: these values match no row.
    pub(super) fn table_for(&self, values: &[Datum]) -> Result<Option<&Arc<TableDescriptor>>, Error> {
        match &self.partitions {
            _ if values.iter().any(Datum::is_null) => Ok(None),
            Some(_) => self.partition(values),
            None => Ok(Some(&self.parent)),
        }
    }

    /// The unique index that would have these values, and their key in it. `None`: they match no row.
    pub fn parent_entry(&self, values: &[Datum]) -> Result<Option<(Cow<'_, Lookup>, Key)>, Error> {
        let index = match (&self.partitions, self.partition(values)?) {
            _ if values.iter().any(Datum::is_null) => return Ok(None),
            (None, _) => Cow::Borrowed(&self.parents),
            (Some(_), None) => return Ok(None),
            (Some(catalog), Some(table)) => {
                let ids = self.key.columns.iter().filter_map(|(_, id)| table.column_like(&self.parent, *id));
                let index = catalog.index_below(self.parent.oid, self.key.parent_index, table);
                let lookup = index.and_then(|index| Lookup::new(table, index, &Vec::from_iter(ids)));
                Cow::Owned(lookup.ok_or_else(|| incomplete(&self.key))?)
            }
        };
        Ok(index.prefix(values)?.map(|key| (index, key)))
    }

    /// The key of a parent row.
    pub fn of_parent(&self, row: &[Datum]) -> Values {
        self.parents.comparable(self.losing_at.iter().map(|at| row[*at].clone()).collect())
    }

    /// Where the parent's unique index has these values; `None`: they match no row.
    pub fn parent_key(&self, values: &[Datum]) -> Result<Option<Key>, Error> {
        if self.key.has_period {
            return self
                .table_for(values)?
                .map_or(Ok(None), |table| super::periods::parent_key(self, table, values));
        }
        Ok(self.parent_entry(values)?.map(|(_, key)| key))
    }

    /// Are children found by reading their whole table?
    pub fn is_unindexed(&self) -> bool {
        self.children.is_none()
    }

    /// What the marks of a parent's key begin with (FK3). Keys with one hash cost each other a retry at most.
    /// Both keys are bare: a child that is regional by row has marks in each region.
    pub fn marks(&self, parent_key: &Key) -> Key {
        let mut hash = Fnv64::default();
        hash.update(parent_key);
        let index = if self.child.is_by_row() { isochrone_base::keyspace::REGIONAL_MARKS } else { MARKS };
        [&index_prefix(self.child.table_id, index), &hash.finish().to_be_bytes()[..]].concat()
    }

    /// 23503, in the words for the side that was changed.
    pub fn violation(&self, side: Side, values: &[Datum], settings: &Settings) -> Error {
        let (name, child, parent) = (&self.key.name, &self.child.name, &self.parent.name);
        let shown = |table: &TableDescriptor, at: &[usize]| {
            let names: Vec<&str> = at.iter().map(|at| table.columns[*at].name.as_str()).collect();
            let values: Vec<String> = values
                .iter()
                .zip(&self.parent_at)
                .map(|(v, at)| text::to_text(unkeyed(v), &self.parent.columns[*at].ty, settings))
                .collect();
            format!("Key ({})=({})", names.join(", "), values.join(", "))
        };
        let violates = format!("violates foreign key constraint \"{name}\"");
        let message = match side {
            Side::Child => format!("insert or update on table \"{child}\" {violates}"),
            Side::Parent => format!("update or delete on table \"{parent}\" {violates} on table \"{child}\""),
        };
        let detail = match side {
            _ if values.iter().any(Datum::is_null) => {
                "MATCH FULL does not allow mixing of null and nonnull key values.".to_string()
            }
            Side::Child => {
                format!("{} is not present in table \"{parent}\".", shown(&self.child, &self.child_at))
            }
            Side::Parent => format!(
                "{} is still referenced from table \"{child}\".",
                shown(&self.parent, &self.parent_at)
            ),
        };
        Error::new(SqlState::FOREIGN_KEY_VIOLATION, message)
            .with_detail(settings.catalog.row_detail(&[self.child.oid, self.parent.oid], detail))
            .with_table(self.child.schema.clone(), child.clone())
            .with_constraint(name.clone())
    }
}

/// Which table's change asks for a check.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Side {
    /// A key was taken away.
    Parent,
    /// A row was given a key.
    Child,
}
