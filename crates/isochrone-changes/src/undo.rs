//! `isochrone.undo`: the SQL that reverts the net effect of one transaction.
//!
//! That effect includes the work of triggers and referential actions, so the script switches them off, and
//! checks the foreign keys by itself. The statement for a row that has changed since is a comment.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::Key;
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::{ForeignKeyDescriptor, Generated, TableDescriptor};
use isochrone_syntax::quote_ident;
use isochrone_types::{Datum, Error, SqlState, text};

use crate::{Change, Consumer, Event, Op};

/// Keys that one statement checks.
const CHECKED_KEYS_MAX: usize = 500;

/// Quotes text without a control character, so that it stays on its line and cannot end a comment.
fn escaped(text: &str, quote: char) -> String {
    let doubled = text.replace(quote, &format!("{quote}{quote}"));
    if !text.contains(char::is_control) {
        return format!("{quote}{doubled}{quote}");
    }
    let escape =
        |c: char| if c.is_control() || c == '\\' { format!("\\{:04x}", u32::from(c)) } else { c.into() };
    format!("U&{quote}{}{quote}", doubled.chars().map(escape).collect::<String>())
}

fn identifier(name: &str) -> String {
    if name.contains(char::is_control) { escaped(name, '"') } else { quote_ident(name).to_string() }
}

fn relation(table: &TableDescriptor) -> String {
    format!("{}.{}", identifier(&table.schema), identifier(&table.name))
}

/// The table's own rows, or those of its partitions.
fn only(table: &TableDescriptor) -> String {
    format!("{}{}", if table.is_partitioned() { "" } else { "ONLY " }, relation(table))
}

/// The oid of its table, and the key of its row. An empty key stands for all rows.
fn place(change: &Change) -> Result<(u32, Key), Error> {
    let key = change.new.as_ref().or(change.old.as_ref()).map(|row| change.table.codec.key(row));
    Ok((change.table.descriptor.oid, key.transpose()?.unwrap_or_default()))
}

/// A row as SQL literals, by column id.
type Literals = BTreeMap<u32, String>;

fn literals(change: &Change, row: Option<&Vec<Datum>>) -> Result<Literals, Error> {
    let mut all = Literals::new();
    for (value, column) in row.into_iter().flatten().zip(&change.table.descriptor.columns) {
        let literal = match value {
            Datum::Null => "NULL".to_owned(),
            value => escaped(&text::try_to_text(value, &column.ty, &change.table.settings)?, '\''),
        };
        all.insert(column.id, literal);
    }
    Ok(all)
}

/// The statement that makes `old` of `new`, with the names that the table has now. `None` if they are equal.
fn inverse(op: Op, table: &TableDescriptor, old: &Literals, new: &Literals) -> Option<String> {
    let term =
        |(id, _): &(u32, bool)| Some(format!("{} = {}", identifier(&table.column(*id)?.name), new.get(id)?));
    let key = || Some(table.primary.columns.iter().map(term).collect::<Option<Vec<_>>>()?.join(" AND "));
    let columns = table.columns.iter().filter(|c| !c.hidden && c.generated != Generated::Stored);
    let (names, values): (Vec<_>, Vec<_>) = columns
        .filter(|c| old.get(&c.id) != new.get(&c.id))
        .filter_map(|c| Some((identifier(&c.name), old.get(&c.id)?.as_str())))
        .unzip();
    Some(match op {
        Op::Insert => format!("DELETE FROM {} WHERE {};", only(table), key()?),
        Op::Update if names.is_empty() => return None,
        Op::Update => {
            let set =
                Vec::from_iter(names.iter().zip(values).map(|(name, value)| format!("{name} = {value}")));
            format!("UPDATE {} SET {} WHERE {};", only(table), set.join(", "), key()?)
        }
        _ if names.is_empty() => format!("INSERT INTO {} DEFAULT VALUES;", relation(table)),
        _ => {
            let overrides = table.columns.iter().any(|c| c.generated == Generated::Always);
            let words = if overrides { "OVERRIDING SYSTEM VALUE VALUES" } else { "VALUES" };
            format!("INSERT INTO {} ({}) {words} ({});", relation(table), names.join(", "), values.join(", "))
        }
    })
}

/// By the oids of a child table and its foreign key: the values that may be left without a parent.
#[derive(Default)]
struct Checks(BTreeMap<(u32, u32), BTreeSet<String>>);

impl Checks {
    fn note(&mut self, catalog: &CatalogSnapshot, table: &TableDescriptor, old: &Literals, new: &Literals) {
        let mut note = |place, ids: Vec<u32>, [row, other]: [&Literals; 2]| {
            let values =
                ids.iter().map(|id| row.get(id).map(String::as_str).filter(|value| *value != "NULL"));
            if let Some(values) = values.collect::<Option<Vec<_>>>()
                && ids.iter().any(|id| row.get(id) != other.get(id))
            {
                self.0.entry(place).or_default().insert(format!("({})", values.join(", ")));
            }
        };
        for key in &table.foreign_keys {
            note((table.oid, key.oid), key.columns.iter().map(|ids| ids.0).collect(), [old, new]);
        }
        for (child, key) in catalog.referring_to_rows(table) {
            // A partition has the columns of its parent by name.
            let own = |ids: &(u32, u32)| {
                let name = &catalog.table_by_oid(key.parent)?.table.column(ids.1)?.name;
                Some(table.columns[table.position_of(name)?].id)
            };
            note((child.oid, key.oid), key.columns.iter().filter_map(own).collect(), [new, old]);
        }
    }

    fn statements(&self, catalog: &CatalogSnapshot) -> Vec<String> {
        let mut all = Vec::new();
        for (child, key) in catalog.tables().flat_map(|t| t.foreign_keys.iter().map(move |key| (t, key))) {
            let values =
                Vec::from_iter(self.0.get(&(child.oid, key.oid)).into_iter().flatten().map(String::as_str));
            let Some(parent) = catalog.table_by_oid(key.parent) else { continue };
            all.extend(values.chunks(CHECKED_KEYS_MAX).map(|some| check(child, &parent.table, key, some)));
        }
        all
    }
}

fn check(
    child: &TableDescriptor,
    parent: &TableDescriptor,
    key: &ForeignKeyDescriptor,
    values: &[&str],
) -> String {
    let name =
        |table: &TableDescriptor, id| table.column(id).map(|c| identifier(&c.name)).unwrap_or_default();
    let own = Vec::from_iter(key.columns.iter().map(|ids| format!("c.{}", name(child, ids.0))));
    let equal = Vec::from_iter(
        key.columns.iter().zip(&own).map(|(ids, own)| format!("p.{} = {own}", name(parent, ids.1))),
    );
    let message = format!("the undo would violate foreign key \"{}\" of table \"{}\"", key.name, child.name);
    let body = format!(
        "BEGIN IF EXISTS (SELECT FROM {} c WHERE ({}) IN ({}) AND NOT EXISTS (SELECT FROM {} p WHERE {})) \
         THEN RAISE foreign_key_violation USING MESSAGE = {}; END IF; END",
        only(child),
        own.join(", "),
        values.join(", "),
        only(parent),
        equal.join(" AND "),
        escaped(&message, '\''),
    );
    format!("DO {};", escaped(&body, '\''))
}

/// Gives the rows of `isochrone.undo(txn, after)` to `emit`. P0002 if the transaction has no change after
/// that.
pub(crate) async fn script(
    consumer: &Consumer,
    txn: &str,
    after: &str,
    emit: &mut (dyn FnMut(Vec<Datum>) -> Result<(), Error> + Send),
) -> Result<(), Error> {
    let id = txn
        .get(..16)
        .filter(|_| txn.bytes().all(|b| b.is_ascii_hexdigit()))
        .and_then(|id| u64::from_str_radix(id, 16).ok());
    let id =
        id.ok_or_else(|| Error::invalid_parameter("the id of a transaction has 16 hexadecimal digits"))?;
    let (after, now) = (consumer.moment(after).await?, consumer.moment("now").await?);
    let (mut reader, mut memory) = (consumer.read(after, &[]).await?, consumer.settings.memory.account());
    // The transaction that has last changed each of its rows since, and the first table whose changes are
    // gone.
    let (mut changes, mut later, mut lost) = (Vec::<Change>::new(), BTreeMap::new(), None);
    while let Some(event) = reader.next(now).await? {
        let Event::Change(change) = event else { continue };
        let restore =
            || format!("Use RESTORE TABLE {} AS OF SYSTEM TIME {}.", change.table.name(), change.ts.prev());
        if change.op == Op::Lost && changes.first().is_none_or(|first| change.ts <= first.ts) {
            let is_still_there = consumer.names.snapshot.table_by_oid(change.table.descriptor.oid).is_some();
            lost = lost.or(is_still_there.then(|| change.table.name()));
        } else if change.txn != id {
            if !changes.is_empty() {
                later.entry(place(&change)?).and_modify(|by| *by = Some(change.txn));
            }
        } else if change.op == Op::Truncate {
            return Err(
                Error::unsupported("undoing a truncation or a rewrite row by row").with_hint(restore())
            );
        } else {
            let bytes: usize = change.old.iter().chain(&change.new).flatten().map(Datum::memory_bytes).sum();
            memory
                .grow(2 * (bytes + size_of::<Change>()))
                .map_err(|e| Error::from(e).with_hint(restore()))?;
            later.extend([(place(&change)?, None), ((change.table.descriptor.oid, Key::new()), None)]);
            changes.push(change);
        }
    }
    if changes.is_empty() {
        return Err(Error::new(SqlState("P0002"), format!("transaction {txn} changed no row after {after}")));
    }
    let line = |text: &str| vec![Datum::text(text), Datum::Null, Datum::Null, Datum::Null];
    if let Some(table) = lost {
        emit(line(&format!(
            "-- Some changes of {} are gone, and cannot be reverted.",
            escaped(&table, '\'')
        )))?;
    }
    emit(line("BEGIN ISOLATION LEVEL SERIALIZABLE;"))?;
    emit(line("SET LOCAL session_replication_role = replica;"))?;
    let (catalog, mut checks) = (&consumer.names.snapshot, Checks::default());
    // By the oid of the topmost table: why one of its inserted rows stays. That may be a row with a new key.
    let (mut staying, mut left_out) = (BTreeMap::new(), 0);
    for change in changes.iter().rev() {
        consumer.settings.interrupt.check()?;
        let then = &change.table.descriptor;
        let present = catalog
            .table_by_oid(then.oid)
            .map(|entry| &entry.table)
            .filter(|now| now.table_id == then.table_id);
        let (table, writer) =
            (present.unwrap_or(then), later[&(then.oid, Key::new())].or(later[&place(change)?]));
        let mut changed_by =
            writer.map(|txn| format!("{txn:016x}")).or(present.is_none().then(|| "DDL".into()));
        let root = catalog.partition_ancestors(table).last().unwrap_or(table).oid;
        match (change.op, &changed_by) {
            (Op::Insert, Some(by)) => _ = staying.insert(root, by.clone()),
            (Op::Delete, None) => changed_by = staying.get(&root).cloned(),
            _ => {}
        }
        let (old, new) = (literals(change, change.old.as_ref())?, literals(change, change.new.as_ref())?);
        let Some(mut statement) = inverse(change.op, table, &old, &new) else { continue };
        checks.note(catalog, table, &old, &new);
        if let Some(by) = &changed_by {
            statement = format!("-- changed since by {by}: {statement}");
            left_out += 1;
        }
        let [key, ..] = change.objects()?;
        emit(vec![statement.into(), change.table.name().into(), key, changed_by.into()])?;
    }
    checks.statements(catalog).iter().try_for_each(|check| emit(line(check)))?;
    // By now the script has locked its rows.
    emit(line(&format!(
        "DO $$BEGIN IF (SELECT count(changed_by) FROM isochrone.undo('{id:016x}', '{}')) > {left_out} \
         THEN RAISE 'more rows have changed since this script was made'; END IF; END$$;",
        changes[0].ts.prev()
    )))?;
    emit(line("COMMIT;"))
}
