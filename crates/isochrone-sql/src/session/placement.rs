//! Statements about where shards are, in CockroachDB's words: zones, survival goals, cluster settings, partitions, UNSPLIT.
//!
//! Like SPLIT AT they are not part of the transaction. They return when what is wanted is stored; the shards follow.

use std::collections::BTreeSet;

use isochrone_base::{Key, KeyRange, keyspace, version};
use isochrone_catalog::defaults::isolation;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::settings::isolation_name;
use isochrone_catalog::{Found, Object};
use isochrone_kv::placement::Placement;
use isochrone_kv::{Isolation, KvStore};
use isochrone_placement::{CLUSTER_SETTINGS, Constraints, Settings, TableRef, Target, ZONE_SETTINGS};
use isochrone_syntax::name::Name;
use isochrone_types::key::encode_key;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};
use sqlparser::tokenizer::Token;

use super::Session;
use super::utility::{Tokens, has_word};

/// What has a zone.
#[derive(Clone, PartialEq, Debug)]
pub enum Of {
    /// `RANGE default`.
    Cluster,
    /// A database.
    Database(String),
    /// A table or an index.
    Relation(Name),
    /// A partition of one.
    Partition(String, Name),
}

/// See the module.
#[derive(Clone, PartialEq, Debug)]
pub enum Statement {
    /// Values by name; `None` inherits.
    Configure(Of, Vec<(String, Option<String>)>),
    /// The cluster's default isolation level; `None` resets it.
    DefaultIsolation(Option<String>),
    /// A database is to survive the loss of a `zone` or a `region`.
    Survive(String, &'static str),
    /// All settings of a zone, or with a name one.
    Show(Of, Option<String>),
    /// The partitions of a table and its indexes.
    ShowPartitions(Name),
    /// The shards of a table that begin at these values may be merged; `None`: all.
    Unsplit(Name, Option<Vec<Vec<String>>>),
}

impl Statement {
    /// The table whose owner may run it. The others need a superuser.
    pub(super) fn owners_table(&self) -> Option<&Name> {
        match self {
            Statement::ShowPartitions(name) | Statement::Unsplit(name, _) => Some(name),
            _ => None,
        }
    }

    /// The names of the columns that it returns, all of text.
    pub(super) fn columns(&self) -> Option<Vec<&str>> {
        match self {
            Statement::Show(_, Some(name)) => Some(vec![name]),
            Statement::Show(_, None) => Some(vec!["name", "setting", "source"]),
            Statement::ShowPartitions(_) => Some(vec!["index", "partition", "columns", "values"]),
            _ => None,
        }
    }
}

/// `None`: it is another statement. `word` is the first of the text.
pub(super) fn parse(text: &str, word: &str) -> Result<Option<Statement>, Error> {
    let marks: &[&str] = match word {
        "alter" => &["configure", "survive", "unsplit"],
        "set" | "reset" | "show" => &["cluster", "configuration", "partitions"],
        _ => &[],
    };
    if !marks.iter().any(|mark| has_word(text, mark)) {
        return Ok(None);
    }
    let t = &mut Tokens::new(text)?;
    let statement = if t.eat(&["set", "cluster", "setting"]) {
        cluster_setting(assignment(t)?)
    } else if t.eat(&["reset", "cluster", "setting"]) {
        cluster_setting((setting(t)?, None))
    } else if t.eat(&["show", "cluster", "setting"]) {
        Statement::Show(Of::Cluster, Some(setting(t)?))
    } else if t.eat(&["show", "cluster", "settings"]) || t.eat(&["show", "all", "cluster", "settings"]) {
        Statement::Show(Of::Cluster, None)
    } else if t.eat(&["show", "partitions", "from", "table"]) {
        Statement::ShowPartitions(t.name()?)
    } else if ["from", "for"].iter().any(|word| t.eat(&["show", "zone", "configuration", word])) {
        Statement::Show(of(t)?, None)
    } else {
        let Some(Ok(of)) = t.eat(&["alter"]).then(|| of(t)) else { return Ok(None) };
        match of {
            _ if t.eat(&["configure", "zone", "discard"]) => {
                Statement::Configure(of, ZONE_SETTINGS.map(|(name, _)| (name.to_string(), None)).to_vec())
            }
            _ if t.eat(&["configure", "zone"]) => {
                t.expect(&["using"])?;
                let mut values = vec![assignment(t)?];
                while t.eat_token(&Token::Comma) {
                    values.push(assignment(t)?);
                }
                Statement::Configure(of, values)
            }
            Of::Database(name) if t.eat(&["survive"]) => {
                let domain = ["zone", "region"].into_iter().find(|domain| t.eat(&[domain, "failure"]));
                Statement::Survive(name, domain.ok_or_else(|| t.unexpected())?)
            }
            Of::Relation(name) if t.eat(&["unsplit", "all"]) => Statement::Unsplit(name, None),
            Of::Relation(name) if t.eat(&["unsplit", "at", "values"]) => {
                Statement::Unsplit(name, Some(t.rows()?))
            }
            _ => return Ok(None),
        }
    };
    t.end()?;
    Ok(Some(statement))
}

fn cluster_setting((name, value): (String, Option<String>)) -> Statement {
    match name == isolation::NAME {
        true => Statement::DefaultIsolation(value),
        false => Statement::Configure(Of::Cluster, vec![(name, value)]),
    }
}

fn of(t: &mut Tokens) -> Result<Of, Error> {
    if t.eat(&["database"]) {
        return t.ident().map(Of::Database);
    }
    if t.eat(&["table"]) || t.eat(&["index"]) {
        return t.name().map(Of::Relation);
    }
    if t.eat(&["partition"]) {
        let partition = t.ident()?;
        if !t.eat(&["of", "index"]) {
            t.expect(&["of", "table"])?;
        }
        return Ok(Of::Partition(partition, t.name()?));
    }
    t.expect(&["range", "default"]).map(|()| Of::Cluster)
}

fn setting(t: &mut Tokens) -> Result<String, Error> {
    let mut parts = vec![t.ident()?];
    while t.eat_token(&Token::Period) {
        parts.push(t.ident()?);
    }
    Ok(parts.join("."))
}

fn assignment(t: &mut Tokens) -> Result<(String, Option<String>), Error> {
    let name = setting(t)?;
    if !t.eat(&["to"]) {
        t.expect_token(&Token::Eq)?;
    }
    if t.eat(&["default"]) {
        return Ok((name, None));
    }
    Ok((name, Some(t.string().map_or_else(|| t.number().map(|n| n.to_string()), Ok)?)))
}

/// 0A000 for a store without nodes.
fn placement(store: &dyn KvStore) -> Result<&dyn Placement, Error> {
    store.placement().ok_or_else(|| Error::unsupported("placement in a store without nodes"))
}

impl Session {
    /// The target, then those that it inherits from.
    fn targets(&self, of: &Of) -> Result<Vec<(Target, &'static str)>, Error> {
        let names = self.names();
        let database = (Target::Database(names.snapshot.database), "database");
        let here = |oid| TableRef { database: names.snapshot.database, oid };
        let mut targets = match of {
            Of::Cluster => Vec::new(),
            Of::Database(name) => {
                let missing = || {
                    Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
                };
                vec![(Target::Database(names.database_oid(name).ok_or_else(missing)?), "database")]
            }
            Of::Relation(name) => match names.get(name)? {
                Found::Stored(Object::Index(table, id)) => {
                    let table = here(table);
                    vec![(Target::Index(table, id), "index"), (Target::Table(table), "table"), database]
                }
                _ => vec![(Target::Table(here(self.table_named(name)?.oid)), "table"), database],
            },
            Of::Partition(partition, name) => {
                let (table, id) = match names.get(name)? {
                    Found::Stored(Object::Index(table, id)) => (table, id),
                    _ => (self.table_named(name)?.oid, 0),
                };
                let indexes =
                    names.snapshot.table_by_oid(table).into_iter().flat_map(|e| e.table.named_indexes());
                let mut all = indexes.filter(|index| index.id == id).flat_map(|index| &index.partitions.list);
                let found = all.find(|p| p.name == *partition).ok_or_else(|| {
                    let message = format!("partition \"{partition}\" of \"{}\" does not exist", name.name);
                    Error::new(SqlState::UNDEFINED_OBJECT, message)
                })?;
                let table = here(table);
                let own = (Target::Partition(table, found.oid), "partition");
                vec![own, (Target::Index(table, id), "index"), (Target::Table(table), "table"), database]
            }
        };
        targets.push((Target::Cluster, "cluster"));
        Ok(targets)
    }

    /// The keys that SPLIT AT and UNSPLIT AT name.
    pub(super) async fn split_keys(&mut self, name: &Name, rows: &[Vec<String>]) -> Result<Vec<Key>, Error> {
        let table = self.table_named(name)?;
        let mut keys = Vec::with_capacity(rows.len());
        for row in rows {
            let columns: Vec<_> = table
                .primary
                .columns
                .iter()
                .filter_map(|(id, desc)| table.position(*id).map(|at| (&table.columns[at], *desc)))
                .collect();
            if row.len() > columns.len() {
                return Err(Error::syntax(format!(
                    "SPLIT AT has {} values, but the primary key of \"{}\" has {} columns",
                    row.len(),
                    table.name,
                    columns.len()
                )));
            }
            let list: Vec<String> = row
                .iter()
                .zip(&columns)
                .map(|(v, (c, _))| format!("CAST(({v}) AS {})", self.settings.eval().catalog.type_name(c.ty)))
                .collect();
            let values = self.query_rows(&format!("SELECT {}", list.join(", "))).await?;
            let values = values.into_iter().next().ok_or_else(|| Error::internal("no row"))?;
            let mut key = keyspace::index_prefix(table.table_id, 0);
            for (value, (column, descending)) in values.iter().zip(&columns) {
                if value.is_null() {
                    return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "SPLIT AT takes no NULL"));
                }
                encode_key(value, &column.ty, *descending, &mut key)?;
            }
            keys.push(key);
        }
        Ok(keys)
    }

    /// Answers the command tag, and the rows if it has columns.
    pub(super) async fn place(
        &mut self,
        statement: &Statement,
    ) -> Result<(&'static str, Vec<Vec<Datum>>), Error> {
        let store = self.db.store().clone();
        if statement.columns().is_none() && !store.has_version(version::PLACEMENT) {
            let error =
                Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "placement needs cluster version 2");
            return Err(error.with_hint("Run \"isochrone upgrade finish\"."));
        }
        let tag = match statement {
            Statement::ShowPartitions(name) => return Ok(("SHOW", partitions(&*self.table_named(name)?))),
            Statement::Show(of, name) => {
                let targets = self.targets(of)?;
                let settings = placement(&*store)?.settings().await.map_err(kv_error)?;
                let level = self.db.default_isolation().await?;
                return Ok(("SHOW", show(&settings, level.as_deref(), &targets, name.as_deref())?));
            }
            Statement::DefaultIsolation(level) => {
                self.db.set_default_isolation(level.as_deref()).await?;
                "SET CLUSTER SETTING"
            }
            Statement::Configure(of, values) => {
                let target = self.targets(of)?[0].0;
                configure(placement(&*store)?, target, values).await?;
                if target == Target::Cluster { "SET CLUSTER SETTING" } else { "CONFIGURE ZONE" }
            }
            Statement::Survive(database, domain) => {
                let target = self.targets(&Of::Database(database.clone()))?[0].0;
                let placement = placement(&*store)?;
                let nodes = placement.survey().await.map_err(kv_error)?.nodes;
                let found = BTreeSet::from_iter(
                    nodes.values().filter(|n| n.intent.is_none()).filter_map(|n| n.locality.domain(domain)),
                )
                .len();
                if found < 3 {
                    let error = Error::invalid_parameter(format!(
                        "surviving the loss of a {domain} needs nodes in 3 {domain}s; there are {found}"
                    ));
                    return Err(error.with_hint(format!("Start nodes with --locality {domain}=NAME.")));
                }
                let replicas = if *domain == "region" { "5" } else { "3" };
                let values = [("num_replicas", replicas), ("constraints", "[]")]
                    .map(|(name, value)| (name.to_string(), Some(value.to_string())));
                configure(placement, target, &values).await?;
                "ALTER DATABASE"
            }
            Statement::Unsplit(name, at) => {
                let ranges = match at {
                    Some(rows) => {
                        self.split_keys(name, rows).await?.iter().map(|key| KeyRange::point(key)).collect()
                    }
                    None => vec![keyspace::table_range(self.table_named(name)?.table_id)],
                };
                for range in ranges {
                    placement(&*store)?.unsplit(range).await.map_err(kv_error)?;
                }
                "ALTER TABLE"
            }
        };
        Ok((tag, Vec::new()))
    }
}

async fn configure(
    placement: &dyn Placement,
    target: Target,
    values: &[(String, Option<String>)],
) -> Result<(), Error> {
    let mut checked = Settings::default();
    for (name, value) in values {
        checked.set(target, name, value.as_deref()).map_err(Error::invalid_parameter)?;
    }
    if let Some(Ok(constraints)) = checked.get(target, "constraints").map(str::parse::<Constraints>) {
        let nodes = placement.survey().await.map_err(kv_error)?.nodes;
        if !constraints.admit_some(nodes.values().map(|n| &n.locality)) {
            return Err(Error::invalid_parameter("a constraint matches no node")
                .with_hint("isochrone.nodes shows their localities."));
        }
    }
    placement.configure(target, values).await.map_err(kv_error)
}

fn partitions(table: &TableDescriptor) -> Vec<Vec<Datum>> {
    let mut rows = Vec::new();
    for index in table.named_indexes() {
        let columns =
            index.columns.iter().take(index.partitions.columns).filter_map(|(id, _)| table.column(*id));
        let columns = Vec::from_iter(columns.map(|column| column.name.as_str())).join(", ");
        for partition in &index.partitions.list {
            let values = Vec::from_iter(partition.values.iter().map(|(text, _)| text.as_str())).join(", ");
            rows.push([&index.name, &partition.name, &columns, &values].map(Datum::text).to_vec());
        }
    }
    rows
}

fn show(
    settings: &Settings,
    level: Option<&str>,
    targets: &[(Target, &str)],
    only: Option<&str>,
) -> Result<Vec<Vec<Datum>>, Error> {
    let names = ZONE_SETTINGS.into_iter().chain(CLUSTER_SETTINGS.into_iter().filter(|_| targets.len() == 1));
    let rows = names.map(|(name, default)| {
        let set =
            targets.iter().find_map(|(target, source)| Some([name, settings.get(*target, name)?, source]));
        set.unwrap_or([name, default, "default"])
    });
    let level = match level {
        Some(level) => [isolation::NAME, level, "cluster"],
        None => [isolation::NAME, isolation_name(Isolation::default()), "default"],
    };
    let mut rows = rows.chain((targets.len() == 1).then_some(level));
    let Some(only) = only else { return Ok(rows.map(|row| row.map(Datum::text).to_vec()).collect()) };
    let missing = || Error::new(SqlState::UNDEFINED_OBJECT, format!("unrecognized setting \"{only}\""));
    Ok(vec![vec![Datum::text(rows.find(|row| row[0] == only).ok_or_else(missing)?[1])]])
}
