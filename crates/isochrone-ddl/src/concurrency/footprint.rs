//! What a change of the catalog touches: the objects that it writes, those that it relies on, and the names
//! that it takes. Each is a key with the strength of a row lock.
//!
//! | Strength | Taken on |
//! |---|---|
//! | `KeyShare` | an object that a written descriptor refers to |
//! | `Share` | the parent of a new foreign key, which must keep its rows too |
//! | `NoKeyUpdate` | an object that changes in a way that cannot break what refers to it |
//! | `Exclusive` | an object that is dropped, renamed or changes its shape; a name that is taken |
//!
//! Invariant
//!   FP1  Two changes of one catalog whose footprints do not conflict can both be applied to it. In the
//!        result names are unique, and every descriptor finds what it refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_base::Key;
use isochrone_catalog::descriptor::{IndexState, TableDescriptor, ViewSource};
use isochrone_catalog::grants::Grants;
use isochrone_catalog::oids::FIRST_USER_OID;
use isochrone_catalog::roles::SUPERUSER;
use isochrone_catalog::routines::Routine;
use isochrone_catalog::snapshot::delta::{CLUSTER, Change, Delta, Item};
use isochrone_catalog::store::object_lock_key;
use isochrone_catalog::type_names::extension_of;
use isochrone_catalog::{CatalogSnapshot, Names};
use isochrone_gateway::database::Database;
use isochrone_gateway::locks::{Mode, Relation};
use isochrone_kv::Lock;
use isochrone_types::Type;

/// What a key stands for. The discriminants are part of the keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub(crate) enum Class {
    Object = b'o',
    Comment = b'c',
    Grants = b'g',
    /// Relations and types share the names of a schema.
    Name = b'n',
    Signature = b'f',
    /// The kind, name and operands of a small named object.
    ObjectName = b'j',
    DefaultPrivileges = b'a',
    SchemaName = b's',
    ExtensionName = b'x',
    PublicationName = b'p',
    RoleName = b'r',
    DatabaseName = b'd',
    /// The defaults of settings in the first database.
    Settings = b'v',
}

/// An object, a part of it, or a name in it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Target {
    database: u32,
    oid: u32,
    class: Class,
    name: String,
}

impl Target {
    pub(crate) fn new(class: Class, database: u32, oid: u32) -> Target {
        Target { database, oid, class, name: String::new() }
    }

    pub(crate) fn key(&self) -> Key {
        object_lock_key(self.database, self.oid, &[&[self.class as u8], self.name.as_bytes()].concat())
    }

    /// Whether other transactions can know its object, given the committed catalog.
    pub(crate) fn is_public(&self, root: &Arc<CatalogSnapshot>) -> bool {
        let catalog = root.of(self.database);
        match self.database {
            CLUSTER => {
                self.oid < FIRST_USER_OID
                    || root.roles.0.contains_key(&self.oid)
                    || root.of(self.oid).database == self.oid
            }
            database if catalog.database != database => false,
            database => {
                self.oid < FIRST_USER_OID
                    || self.oid == database
                    || has_object(&catalog, self.oid)
                    || catalog.grants.get(&self.oid).is_some()
            }
        }
    }
}

fn has_object(catalog: &CatalogSnapshot, oid: u32) -> bool {
    is_relation(catalog, oid)
        || catalog.types.contains_key(&oid)
        || catalog.enums.contains_key(&oid)
        || catalog.routines.get(oid).is_some()
        || catalog.objects.get(oid).is_some()
        || catalog.publications.contains_key(&oid)
        || catalog.schemas().any(|(_, schema)| schema == oid)
        || catalog.extensions().any(|extension| extension.oid == oid)
}

pub(crate) fn is_relation(catalog: &CatalogSnapshot, oid: u32) -> bool {
    catalog.table_by_oid(oid).is_some() || catalog.sequence_by_oid(oid).is_some()
}

/// See the module.
#[derive(Default, Debug)]
pub(crate) struct Footprint {
    pub targets: BTreeMap<Target, Lock>,
    /// The table locks that come before those, so that waits for a relation form one queue.
    pub relations: BTreeMap<Relation, Mode>,
}

impl Footprint {
    /// Of the changes that lead to the root catalog `after`.
    pub(crate) fn of(db: &Arc<Database>, delta: &Delta, after: &Arc<CatalogSnapshot>) -> Footprint {
        let mut footprint = Footprint::default();
        for change in &delta.0 {
            let name =
                after.databases().find(|(_, oid)| *oid == change.database).map(|(name, _)| name.clone());
            let names = Names {
                db: db.clone(),
                snapshot: after.of(change.database),
                database: name.unwrap_or_else(|| db.name().into()),
                path: Arc::from([]),
                role: SUPERUSER,
                origin: None,
                alias: None,
                dialect: Default::default(),
            };
            Tracer { footprint: &mut footprint, change, names }.trace();
        }
        footprint
    }

    pub(crate) fn conflicts_with(&self, other: &Footprint) -> bool {
        self.targets.iter().any(|(target, ours)| {
            let theirs = other.targets.get(target).and_then(|lock| lock.mode());
            theirs.zip(ours.mode()).is_some_and(|(theirs, ours)| theirs.blocks(ours))
        })
    }
}

/// Adds one change to a footprint.
struct Tracer<'a> {
    footprint: &'a mut Footprint,
    change: &'a Change,
    /// The catalog after the change.
    names: Names,
}

impl Tracer<'_> {
    fn add(&mut self, target: Target, lock: Lock) {
        let strongest = self.footprint.targets.entry(target).or_default();
        *strongest = lock.max(*strongest);
    }

    fn add_here(&mut self, class: Class, oid: u32, lock: Lock) {
        self.add(Target::new(class, self.change.database, oid), lock);
    }

    fn lock_relation(&mut self, oid: u32, mode: Mode) {
        let relation = Relation { database: self.change.database, oid };
        let strongest = self.footprint.relations.entry(relation).or_insert(mode);
        *strongest = mode.max(*strongest);
    }

    /// The oids of a table and of its partitions.
    fn with_partitions(&self, oid: u32) -> Vec<u32> {
        let below = self.names.snapshot.subtree(oid).into_iter().filter(|t| t.partition_of().is_some());
        below.map(|table| table.oid).chain([oid]).collect()
    }

    fn trace(&mut self) {
        let Change { database, oid, before, after } = self.change;
        let keeps_shape = before.as_ref().zip(after.as_ref()).is_some_and(|(old, new)| keeps_shape(old, new));
        let class = match after.as_ref().or(before.as_ref()) {
            Some(Item::Comment(_)) => Class::Comment,
            Some(Item::Grants(_)) => Class::Grants,
            _ => Class::Object,
        };
        self.add_here(class, *oid, if keeps_shape { Lock::NoKeyUpdate } else { Lock::Exclusive });
        if let Some(Item::Table(_) | Item::Sequence(_)) = before {
            self.lock_relation(
                *oid,
                if after.is_some() { Mode::ShareUpdateExclusive } else { Mode::AccessExclusive },
            );
        }
        if let Some(Item::Table(old)) = before {
            self.trace_foreign_keys(old, if let Some(Item::Table(new)) = after { Some(new) } else { None });
        }
        if *database != CLUSTER {
            self.add(Target::new(Class::Object, CLUSTER, *database), Lock::KeyShare);
        }
        let Some(item) = after else { return };
        let had = before.iter().flat_map(|old| self.names_of(old)).collect::<BTreeSet<_>>();
        for name in self.names_of(item).into_iter().filter(|name| !had.contains(name)) {
            self.add(name, Lock::Exclusive);
        }
        self.trace_uses(item);
    }

    /// Writers lock the other table of a foreign key only when they check it (FK4). So dropping the key, or
    /// changing the type of one of its columns, waits for them at their own table, as in PostgreSQL.
    fn trace_foreign_keys(&mut self, old: &TableDescriptor, new: Option<&TableDescriptor>) {
        let keeps = |id| old.column(id).map(|c| c.ty) == new.and_then(|new| new.column(id)).map(|c| c.ty);
        for key in &old.foreign_keys {
            let stays = new.is_some_and(|new| new.foreign_keys.iter().any(|k| k.oid == key.oid));
            if !stays || !key.columns.iter().all(|(id, _)| keeps(*id)) {
                for referenced in self.with_partitions(key.parent) {
                    self.lock_relation(referenced, Mode::AccessExclusive);
                }
            }
        }
        let catalog = self.names.snapshot.clone();
        for (child, key) in catalog.referring(old.oid) {
            if !key.columns.iter().all(|(_, id)| keeps(*id)) {
                self.lock_relation(child.oid, Mode::AccessExclusive);
            }
        }
    }

    /// The names that an object takes.
    fn names_of(&self, item: &Item) -> Vec<Target> {
        let name =
            |class, oid, name: &str| Target { database: self.change.database, oid, class, name: name.into() };
        let schema = |name: &str| self.names.snapshot.schema_oid(name).unwrap_or_default();
        match item {
            Item::Database(database) => vec![name(Class::DatabaseName, 0, database)],
            Item::Role(role) => vec![name(Class::RoleName, 0, &role.name)],
            Item::Schema(schema) => vec![name(Class::SchemaName, 0, schema)],
            Item::Extension(extension) => vec![name(Class::ExtensionName, 0, &extension.name)],
            Item::Publication(publication) => vec![name(Class::PublicationName, 0, &publication.name)],
            Item::Table(table) => {
                let all = table.named_indexes().map(|index| &index.name).chain([&table.name]);
                all.map(|n| name(Class::Name, schema(&table.schema), n)).collect()
            }
            Item::Sequence(sequence) => vec![name(Class::Name, schema(&sequence.schema), &sequence.name)],
            Item::Type(ty) => vec![name(Class::Name, ty.schema, &ty.name)],
            Item::Enum(ty) => vec![name(Class::Name, ty.schema, &ty.name)],
            Item::Routine(routine) => {
                let inputs: String = routine.inputs().map(|ty| format!(" {}", ty.oid())).collect();
                vec![name(Class::Signature, routine.schema, &format!("{}{inputs}", routine.name))]
            }
            Item::Grants(grants) => {
                let of = format!("{} {}", grants.kind.letter(), grants.owner);
                Vec::from_iter(grants.defaults_in.map(|schema| name(Class::DefaultPrivileges, schema, &of)))
            }
            Item::Object(object) => {
                let (class, [first, second]) = (object.definition.class(), object.definition.operands());
                let identity = format!("{class} {first} {second} {}", object.name);
                vec![name(Class::ObjectName, object.schema, &identity)]
            }
            Item::Comment(_) => Vec::new(),
        }
    }

    fn trace_uses(&mut self, item: &Item) {
        let before = self.change.before.as_ref();
        match item {
            Item::Database(_) | Item::Schema(_) => {}
            Item::Role(role) => {
                let databases = role.settings.keys().map(|(database, _)| database);
                role.member_of.keys().chain(databases).for_each(|oid| self.use_in_cluster(*oid));
            }
            Item::Extension(extension) => self.use_schema(&extension.schema),
            Item::Table(table) => {
                self.use_schema(&table.schema);
                self.trace_table(table, if let Some(Item::Table(old)) = before { Some(old) } else { None });
            }
            Item::Sequence(sequence) => {
                self.use_schema(&sequence.schema);
                if let Some((table, _)) = sequence.owned_by {
                    self.use_object(table);
                    // It has the owner of its table.
                    self.add_here(Class::Grants, table, Lock::KeyShare);
                }
            }
            Item::Type(ty) => {
                self.use_object(ty.schema);
                let old = if let Some(Item::Type(old)) = before { Some(&*old.parts) } else { None };
                self.trace_table(&ty.parts, old);
            }
            Item::Enum(ty) => self.use_object(ty.schema),
            Item::Routine(routine) => self.trace_routine(routine),
            Item::Object(object) => {
                self.use_object(object.schema);
                object.definition.uses().iter().for_each(|used| self.use_object(used.oid));
            }
            Item::Publication(publication) => {
                self.use_in_cluster(publication.owner);
                publication.schemas.iter().for_each(|schema| self.use_object(*schema));
            }
            Item::Comment(comment) => self.refer_to(comment.oid),
            Item::Grants(grants) => self.trace_grants(grants),
        }
    }

    /// Only what is new in a table counts: what was there before is known to whoever would drop it.
    fn trace_table(&mut self, table: &TableDescriptor, old: Option<&TableDescriptor>) {
        let none = TableDescriptor::default();
        let old = old.unwrap_or(&none);
        let had: BTreeSet<&String> = texts(old).collect();
        let new_texts: Vec<&String> = texts(table).filter(|text| !had.contains(text)).collect();
        new_texts.iter().for_each(|text| self.use_text(text));
        for column in table.columns.iter().filter(|c| old.column(c.id) != Some(c)) {
            self.use_type(column.declared());
        }
        let known = BTreeSet::from_iter(old.collations().map(|c| c.oid()));
        for collation in
            table.collations().filter(|c| c.built_in_name().is_none() && !known.contains(&c.oid()))
        {
            self.refer_to(collation.oid());
        }
        for key in &table.foreign_keys {
            if old.foreign_keys.iter().any(|k| k.oid == key.oid && k.not_enforced == key.not_enforced) {
                continue;
            }
            for referenced in self.with_partitions(key.parent) {
                self.add_here(Class::Object, referenced, Lock::Share);
            }
        }
        for trigger in table.triggers.list.iter().filter(|trigger| !old.triggers.list.contains(trigger)) {
            self.use_object(trigger.function);
        }
        for policy in table.row_security.policies.iter().filter(|p| !old.row_security.policies.contains(p)) {
            policy.roles.iter().for_each(|role| self.use_in_cluster(*role));
            policy.conditions.iter().flatten().for_each(|condition| self.use_sources(&condition.sources));
        }
        table.topic_source().into_iter().for_each(|source| self.use_object(source));
        if table.sources() != old.sources() {
            self.use_sources(table.sources());
        }
        let listings = table.replication.listings.keys();
        listings
            .filter(|oid| !old.replication.listings.contains_key(oid))
            .for_each(|oid| self.use_object(*oid));
    }

    fn trace_routine(&mut self, routine: &Routine) {
        self.use_object(routine.schema);
        routine.types().for_each(|ty| self.use_type(ty.or(Type::Void)));
        routine.parameters.iter().flat_map(|p| &p.default).for_each(|text| self.use_text(text));
        routine.aggregate.iter().flat_map(|aggregate| aggregate.uses()).for_each(|oid| self.use_object(oid));
        self.use_text(&routine.body);
        self.use_sources(routine.sources());
    }

    fn trace_grants(&mut self, grants: &Grants) {
        self.refer_to(grants.defaults_in.unwrap_or(grants.oid));
        let grantees = grants.acls.values().flat_map(|acl| &acl.0).flat_map(|item| [item[0], item[3]]);
        grantees.chain([grants.owner]).for_each(|role| self.use_in_cluster(role));
    }

    fn use_sources(&mut self, sources: &[ViewSource]) {
        sources.iter().for_each(|source| self.use_object(source.oid));
    }

    fn use_text(&mut self, text: &str) {
        for oid in isochrone_catalog::bound::objects_in(text) {
            // A composite type has its fields as a relation.
            let is_composite =
                self.names.snapshot.table_or_parts(oid).is_some() && !is_relation(&self.names.snapshot, oid);
            self.use_object(if is_composite { Type::row_of(oid).oid() } else { oid });
        }
    }

    /// A type, and the types that it is made of.
    fn use_type(&mut self, ty: Type) {
        let (mut todo, mut seen) = (vec![ty], BTreeSet::new());
        while let Some(ty) = todo.pop() {
            let ty = ty.element().unwrap_or(ty);
            if !seen.insert(ty.oid()) {
                continue;
            }
            let extension = extension_of(&self.names, ty).map(|extension| extension.oid);
            extension.into_iter().for_each(|oid| self.refer_to(oid));
            if ty.is_user_defined() {
                let relation = ty.relation().filter(|oid| is_relation(&self.names.snapshot, *oid));
                relation.into_iter().for_each(|oid| self.lock_relation(oid, Mode::AccessShare));
                self.refer_to(relation.unwrap_or(ty.oid()));
                todo.extend(self.names.parts_of(ty).iter().flat_map(|t| &t.columns).map(|c| c.declared()));
            }
        }
    }

    fn use_schema(&mut self, name: &str) {
        if let Some(oid) = self.names.snapshot.schema_oid(name) {
            self.refer_to(oid);
        }
    }

    fn use_object(&mut self, oid: u32) {
        if is_relation(&self.names.snapshot, oid) {
            self.lock_relation(oid, Mode::AccessShare);
        } else if let Some(ty) = Type::from_oid(oid).filter(|ty| self.names.type_place(*ty).is_some()) {
            self.use_type(ty);
        }
        self.refer_to(oid);
    }

    /// The object must stay. Its table lock is not needed, so that REVOKE waits for no LOCK or TRUNCATE.
    fn refer_to(&mut self, oid: u32) {
        if has_object(&self.names.snapshot, oid) {
            self.add_here(Class::Object, oid, Lock::KeyShare);
        } else if self.names.snapshot.roles.0.contains_key(&oid) {
            self.use_in_cluster(oid);
        }
    }

    /// A role or a database. Those that every cluster has cannot be dropped.
    fn use_in_cluster(&mut self, oid: u32) {
        if oid >= FIRST_USER_OID {
            self.add(Target::new(Class::Object, CLUSTER, oid), Lock::KeyShare);
        }
    }
}

/// The stored definitions of a table.
fn texts(table: &TableDescriptor) -> impl Iterator<Item = &String> {
    let policies = table.row_security.policies.iter().flat_map(|policy| policy.conditions.iter().flatten());
    let defaults = table.columns.iter().flat_map(|column| &column.default);
    defaults
        .chain(table.checks.iter().map(|check| &check.expr))
        .chain(table.inheritance.key.iter().flat_map(|key| &key.parts).flat_map(|part| &part.expression))
        .chain(table.indexes.iter().flat_map(|index| index.texts()))
        .chain(table.triggers.list.iter().flat_map(|trigger| &trigger.when))
        .chain(table.replication.listings.values().flat_map(|listing| &listing.filter))
        .chain(policies.chain(&table.view).map(|definition| &definition.query))
}

/// Whether all that could refer to the old object is still right for the new one.
fn keeps_shape(old: &Item, new: &Item) -> bool {
    match (old, new) {
        (Item::Table(old), Item::Table(new)) => {
            let columns = |t: &TableDescriptor| {
                Vec::from_iter(t.columns.iter().map(|c| (c.id, c.name.clone(), c.declared())))
            };
            let stays = |id| new.named_indexes().any(|index| index.id == id);
            (&old.schema, &old.name, &old.primary.columns) == (&new.schema, &new.name, &new.primary.columns)
                && columns(old) == columns(new)
                && old.sources() == new.sources()
                && old.named_indexes().all(|index| index.state == IndexState::Building || stays(index.id))
        }
        (Item::Sequence(old), Item::Sequence(new)) => (&old.schema, &old.name) == (&new.schema, &new.name),
        (Item::Enum(old), Item::Enum(new)) => {
            (old.schema, &old.name) == (new.schema, &new.name)
                && old.labels.iter().all(|label| new.labels.iter().any(|l| l.name == label.name))
        }
        (Item::Routine(old), Item::Routine(new)) => {
            (old.schema, &old.name, &old.parameters, old.result, old.volatility)
                == (new.schema, &new.name, &new.parameters, new.result, new.volatility)
        }
        (Item::Grants(old), Item::Grants(new)) => old.owner == new.owner,
        (Item::Role(_) | Item::Publication(_) | Item::Comment(_), _) => true,
        _ => false,
    }
}
