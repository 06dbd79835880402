//! The small named objects of a database: operators, casts, statistics objects, collations, the
//! dictionaries and configurations of text search, and Kafka's groups and transactional ids.
//!
//! They share one descriptor, and so their storage, their lookup, their owners and their dependencies. An
//! object is told from others of its kind by its schema, its name and its [`Definition::operands`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_syntax::ast::{CastMethod, CastUse, ObjectKind};
use isochrone_types::search::text_search::built_in::{self, DICTIONARIES, Mapping, UNACCENT};
use isochrone_types::search::text_search::dictionary::{DictionaryDefinition, Template};
use isochrone_types::{CastContext, Type};

use crate::bound::{Address, BoundText};
use crate::collations::{self, CollationDefinition};
use crate::{builtin, oids};

/// See the module.
#[derive(Clone, PartialEq, Debug)]
pub struct SchemaObject {
    /// Its oid.
    pub oid: u32,
    /// The oid of its schema; 0 for a cast.
    pub schema: u32,
    /// Its name there; empty for a cast.
    pub name: String,
    /// What it is.
    pub definition: Definition,
}

/// What is particular to each kind of [`SchemaObject`].
#[derive(Clone, PartialEq, Debug)]
pub enum Definition {
    /// CREATE OPERATOR.
    Operator(Operator),
    /// CREATE CAST.
    Cast(Cast),
    /// CREATE STATISTICS.
    Statistics(ExtendedStatistics),
    /// CREATE TEXT SEARCH DICTIONARY.
    Dictionary(DictionaryDefinition),
    /// CREATE TEXT SEARCH CONFIGURATION.
    Configuration(Mapping),
    /// CREATE COLLATION.
    Collation(CollationDefinition),
    /// A consumer group that is registered.
    ConsumerGroup,
    /// A transactional id that is registered.
    TransactionalId,
    /// The regions of the database.
    Regions(crate::regions::Regions),
}

/// An operator. Other objects are given by their oids, where 0 is none.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Operator {
    /// The types of its left and its right operand.
    pub operands: [u32; 2],
    /// The type of its result.
    pub result: u32,
    /// A routine or a built-in function. A shell, which only another operator has named so far, has none.
    pub function: u32,
    /// COMMUTATOR and NEGATOR.
    pub partners: [u32; 2],
    /// RESTRICT and JOIN.
    pub estimators: [u32; 2],
    /// HASHES.
    pub hashes: bool,
    /// MERGES.
    pub merges: bool,
}

/// A cast.
#[derive(Clone, PartialEq, Debug)]
pub struct Cast {
    /// The type that it converts from, without a modifier.
    pub source: Type,
    /// The type that it converts to.
    pub target: Type,
    /// Its function is the oid of a routine or of a built-in function.
    pub method: CastMethod<u32>,
    /// Where it applies.
    pub context: CastUse,
}

/// A statistics object.
#[derive(Clone, PartialEq, Debug)]
pub struct ExtendedStatistics {
    /// The oid of its table.
    pub table: u32,
    /// The ids of its columns, ascending.
    pub columns: Vec<u32>,
    /// Its expressions, as bound definitions.
    pub expressions: Vec<String>,
    /// The letters of `pg_statistic_ext.stxkind`.
    pub kinds: String,
    /// SET STATISTICS, unless it is the default.
    pub target: Option<u32>,
}

impl Definition {
    /// Its kind.
    pub fn kind(&self) -> ObjectKind {
        match self {
            Definition::Operator(_) => ObjectKind::Operator,
            Definition::Cast(_) => ObjectKind::Cast,
            Definition::Dictionary(_) => ObjectKind::TextSearchDictionary,
            Definition::Configuration(_) => ObjectKind::TextSearchConfiguration,
            Definition::Collation(_) => ObjectKind::Collation,
            Definition::Statistics(_) => ObjectKind::Statistics,
            Definition::ConsumerGroup => ObjectKind::ConsumerGroup,
            Definition::TransactionalId => ObjectKind::TransactionalId,
            Definition::Regions(_) => ObjectKind::Database,
        }
    }

    /// The objects and columns that it depends on. What is built in may be among them, and so may 0.
    pub fn uses(&self) -> Vec<Address> {
        let own = match self {
            Definition::Operator(operator) => vec![Address::of(operator.function)],
            Definition::Cast(Cast { method: CastMethod::Function(oid), .. }) => vec![Address::of(*oid)],
            Definition::Cast(_) | Definition::Regions(_) => Vec::new(),
            Definition::Statistics(statistics) => statistics.uses(),
            // The extension's template goes when its dictionary does.
            Definition::Dictionary(d) => {
                Vec::from_iter((d.template == Template::Unaccent).then_some(Address::of(UNACCENT)))
            }
            Definition::Configuration(mapping) => BTreeSet::from_iter(mapping.values().flatten())
                .into_iter()
                .map(|oid| Address::of(*oid))
                .collect(),
            Definition::Collation(_) | Definition::ConsumerGroup | Definition::TransactionalId => Vec::new(),
        };
        let types = self.operands().into_iter().filter_map(Type::from_oid);
        types.map(|ty| Address::of(ty.element().unwrap_or(ty).oid())).chain(own).collect()
    }

    /// The oids of the types that are part of its name, or zeros.
    pub fn operands(&self) -> [u32; 2] {
        match self {
            Definition::Operator(operator) => operator.operands,
            Definition::Cast(cast) => [cast.source.oid(), cast.target.oid()],
            _ => [0; 2],
        }
    }

    /// The oid of the system catalog that lists it, or 0 if PostgreSQL has none.
    pub fn class(&self) -> u32 {
        match self.kind() {
            ObjectKind::Operator => oids::PG_OPERATOR,
            ObjectKind::Cast => oids::PG_CAST,
            ObjectKind::Collation => oids::PG_COLLATION,
            ObjectKind::TextSearchDictionary => oids::PG_TS_DICT,
            ObjectKind::TextSearchConfiguration => oids::PG_TS_CONFIG,
            ObjectKind::ConsumerGroup | ObjectKind::TransactionalId | ObjectKind::Database => 0,
            _ => oids::PG_STATISTIC_EXT,
        }
    }
}

impl Cast {
    /// Whether it converts in such a place.
    pub fn applies(&self, context: CastContext) -> bool {
        match context {
            CastContext::Implicit => self.context == CastUse::Implicit,
            CastContext::Assignment => self.context >= CastUse::Assignment,
            CastContext::Explicit => true,
        }
    }
}

impl ExtendedStatistics {
    /// The kinds that a statement can name, with their letters.
    pub const KINDS: [(&str, char); 3] = [("ndistinct", 'd'), ("dependencies", 'f'), ("mcv", 'm')];

    fn uses(&self) -> Vec<Address> {
        let columns = self.columns.iter().chain([&0]).map(|&column| Address { oid: self.table, column });
        let texts = self.expressions.iter().filter_map(|text| BoundText::decode(text).ok().flatten());
        columns.chain(texts.flat_map(|text| text.uses(self.table))).collect()
    }
}

/// The objects of a database.
#[derive(Clone, Debug, Default)]
pub struct SchemaObjects {
    by_oid: BTreeMap<u32, Arc<SchemaObject>>,
    by_name: BTreeMap<Arc<str>, BTreeSet<u32>>,
}

impl SchemaObjects {
    /// Adds, replaces or removes one.
    pub fn put(self: &mut Arc<Self>, oid: u32, object: Option<Arc<SchemaObject>>) {
        let this = Arc::make_mut(self);
        if let Some(old) = this.by_oid.remove(&oid)
            && this.by_name.get_mut(&*old.name).is_some_and(|oids| oids.remove(&oid) && oids.is_empty())
        {
            this.by_name.remove(&*old.name);
        }
        if let Some(object) = object {
            this.by_name.entry(object.name.as_str().into()).or_default().insert(oid);
            this.by_oid.insert(oid, object);
        }
    }

    /// By oid.
    pub fn get(&self, oid: u32) -> Option<&Arc<SchemaObject>> {
        self.by_oid.get(&oid)
    }

    /// All, by oid.
    pub fn all(&self) -> impl Iterator<Item = &Arc<SchemaObject>> {
        self.by_oid.values()
    }

    /// Those of this kind and name in any schema.
    pub fn named(&self, kind: ObjectKind, name: &str) -> impl Iterator<Item = &Arc<SchemaObject>> + use<'_> {
        let all = self.by_name.get(name).into_iter().flatten().map(|oid| &self.by_oid[oid]);
        all.filter(move |object| object.definition.kind() == kind)
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.by_oid.is_empty()
    }

    /// The cast between two types, or else that between their elements.
    pub fn cast(&self, from: Type, to: Type) -> Option<(u32, &Cast)> {
        let between = |from: Type, to: Type| {
            self.casts().find(|(_, cast)| (cast.source.oid(), cast.target.oid()) == (from.oid(), to.oid()))
        };
        between(from, to).or_else(|| between(from.element()?, to.element()?))
    }

    /// All casts, with their oids.
    pub fn casts(&self) -> impl Iterator<Item = (u32, &Cast)> {
        self.named(ObjectKind::Cast, "").filter_map(|object| match &object.definition {
            Definition::Cast(cast) => Some((object.oid, cast)),
            _ => None,
        })
    }
}

/// What messages call an object of this kind.
pub fn noun(kind: ObjectKind) -> &'static str {
    if kind == ObjectKind::Statistics { "statistics object" } else { kind.word() }
}

/// Whether `pg_catalog` has an object of this kind, name and operands.
pub fn is_built_in(kind: ObjectKind, name: &str, operands: [u32; 2]) -> bool {
    match kind {
        ObjectKind::Collation => collations::is_plain(name),
        ObjectKind::Operator => built_in_operator(name, operands).is_some(),
        ObjectKind::TextSearchDictionary | ObjectKind::TextSearchConfiguration => {
            in_system_schema(kind, name).is_some()
        }
        ObjectKind::Cast => {
            builtin::entries("pg_cast").any(|c| [c.oid("castsource"), c.oid("casttarget")] == operands)
        }
        _ => false,
    }
}

/// The oid of a built-in operator.
pub fn built_in_operator(symbol: &str, operands: [u32; 2]) -> Option<u32> {
    builtin::entries("pg_operator")
        .find(|o| o.text("oprname") == symbol && [o.oid("oprleft"), o.oid("oprright")] == operands)
        .map(|o| o.oid("oid"))
}

/// The oid of the configuration or dictionary that has this name in `pg_catalog`.
pub(crate) fn in_system_schema(kind: ObjectKind, name: &str) -> Option<u32> {
    match kind {
        ObjectKind::TextSearchConfiguration => built_in::configuration_named(name),
        _ => DICTIONARIES.iter().find(|(oid, own)| own.0 == name && **oid != UNACCENT).map(|(oid, _)| *oid),
    }
}
