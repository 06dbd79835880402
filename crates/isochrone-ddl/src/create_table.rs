//! CREATE TABLE. CREATE TABLE AS is split by the session: the table first, then an INSERT .. SELECT into it.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::limits::COLUMNS_MAX;
use isochrone_base::version::CATALOG;
use isochrone_catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, Generated, IndexDescriptor, IndexState, ROW_ID, SequenceDescriptor,
    TableDescriptor,
};
use isochrone_catalog::temporary::is_temporary;
use isochrone_catalog::{Names, collations, store, stored};
use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::Notice;
use isochrone_plan::bind::formula::Yields;
use isochrone_plan::bind::types::resolve_declared;
use isochrone_plan::bind::{check_stored, fix_literals};
use isochrone_syntax::fold;
use isochrone_syntax::name::{Name, made_name, numbered};
use isochrone_syntax::parse::marks::{LIKE, NULLS_EQUAL, SEQUENCE};
use isochrone_types::{Error, SqlState, Type};
use sqlparser::ast::{
    self, ColumnDef, ColumnOption, CreateTable, CreateTableOptions, DataType, Expr, ForeignKeyConstraint,
    GeneratedAs, Ident, IndexColumn, ObjectNamePart, TableConstraint,
};

use crate::{DdlContext, SequenceChange, expressions, foreign_key, index_keys, sequence};

/// Row ids a node takes at once: every insert needs one, and a block costs a commit.
const ROW_ID_BLOCK: u32 = 1_024;
/// PRIMARY KEY and UNIQUE constraints of a CREATE TABLE, and foreign keys of a table; more are 54000.
pub(crate) const KEYS_MAX: usize = 1_000;
/// CHECK constraints of a table; every INSERT binds them all. More are 54000.
const CHECKS_MAX: usize = 2_000;
/// Columns of an index, as in PostgreSQL.
const INDEX_COLUMNS_MAX: usize = 32;

/// The integer type of SERIAL and its kin.
pub(crate) fn serial_type(ty: &DataType) -> Option<Type> {
    let DataType::Custom(name, _) = ty else { return None };
    let [ObjectNamePart::Identifier(ident)] = name.0.as_slice() else { return None };
    match ident.value.to_lowercase().as_str() {
        "serial" | "serial4" => Some(Type::Int4),
        "bigserial" | "serial8" => Some(Type::Int8),
        "smallserial" | "serial2" => Some(Type::Int2),
        _ => None,
    }
}

/// A key that a constraint asks for.
#[derive(Default)]
pub(crate) struct WantedKey {
    pub name: Option<String>,
    pub columns: Vec<String>,
    pub primary: bool,
    pub include: Vec<String>,
    pub nulls_equal: bool,
    pub deferrable: bool,
    pub deferred: bool,
}

impl WantedKey {
    /// A key like this index, without a name.
    pub fn of(table: &TableDescriptor, index: &IndexDescriptor) -> WantedKey {
        let mut columns: Vec<_> =
            index.column_ids().filter_map(|id| table.column(id)).map(|c| c.name.clone()).collect();
        let IndexDescriptor { nulls_equal, deferrable, deferred, .. } = *index;
        WantedKey {
            name: None,
            include: columns.split_off(index.columns.len()),
            columns,
            primary: index.is_primary(),
            nulls_equal,
            deferrable,
            deferred,
        }
    }

    /// With what DEFERRABLE and INITIALLY say.
    pub fn timed(self, timing: &Option<ast::ConstraintCharacteristics>) -> Result<WantedKey, Error> {
        let timing = timing.unwrap_or_default();
        let deferred = timing.initially == Some(ast::DeferrableInitial::Deferred);
        Ok(WantedKey { deferrable: foreign_key::deferrable(timing.deferrable, deferred)?, deferred, ..self })
    }
}

/// A column's parts, before the table exists.
#[derive(Default)]
pub(crate) struct Parts {
    pub columns: Vec<ColumnDescriptor>,
    pub keys: Vec<WantedKey>,
    pub parameters: Vec<(String, String)>,
    /// Name if given, condition.
    pub checks: Vec<(Option<String>, String)>,
    /// Column name, options of its sequence.
    pub sequences: Vec<(String, SequenceChange)>,
    /// SEQUENCE NAME, by column.
    pub sequence_names: std::collections::BTreeMap<String, Name>,
    pub foreign_keys: Vec<ForeignKeyConstraint>,
}

pub(crate) fn check_key_count(columns: usize) -> Result<(), Error> {
    if columns > INDEX_COLUMNS_MAX {
        return Err(Error::new(
            SqlState::TOO_MANY_COLUMNS,
            format!("cannot use more than {INDEX_COLUMNS_MAX} columns in an index"),
        ));
    }
    Ok(())
}

fn key_names(columns: &[IndexColumn]) -> Result<Vec<String>, Error> {
    let name = |c: &IndexColumn| match &c.column.expr {
        Expr::Identifier(name)
            if c.column.options.sort != Some(ast::OrderBySort::Desc) && c.operator_class.is_none() =>
        {
            Ok(fold(name))
        }
        _ => Err(Error::syntax("a constraint takes the names of columns only")),
    };
    columns.iter().map(name).collect()
}

pub(crate) fn check_ordered(ty: Type) -> Result<(), Error> {
    if ty.is_ordered() {
        return Ok(());
    }
    Err(Error::new(
        SqlState::UNDEFINED_OBJECT,
        format!("data type {ty} has no default operator class for access method \"btree\""),
    ))
}

pub(crate) fn check_identity_type(ty: Type) -> Result<(), Error> {
    if ty.is_integer() {
        Ok(())
    } else {
        Err(Error::invalid_parameter("identity column type must be smallint, integer, or bigint"))
    }
}

pub(crate) fn check_column_name(name: &str) -> Result<(), Error> {
    if [ROW_ID, "ctid", "xmin", "xmax", "cmin", "cmax", "tableoid"].contains(&name) {
        return Err(Error::new(
            SqlState::DUPLICATE_COLUMN,
            format!("column name \"{name}\" conflicts with a system column name"),
        ));
    }
    Ok(())
}

impl Parts {
    /// Makes the names in defaults and checks those of a table in the schema.
    pub fn store_names(&mut self, schema: &str, names: &Names) -> Result<(), Error> {
        let defaults = self.columns.iter_mut().filter_map(|c| c.default.as_mut());
        for text in defaults.chain(self.checks.iter_mut().map(|(_, text)| text)) {
            *text = stored::to_stored(text, schema, names)?;
        }
        Ok(())
    }

    /// Takes a column definition. The column's id is set later.
    pub fn column(&mut self, def: &ColumnDef, names: &Names) -> Result<(), Error> {
        let name = fold(&def.name);
        if self.columns.iter().any(|c| c.name == name) {
            return Err(duplicate_column(&name));
        }
        check_column_name(&name)?;
        let mut column = ColumnDescriptor::new(0, name.clone(), Type::Unknown);
        match serial_type(&def.data_type) {
            Some(ty) => {
                column.ty = ty;
                column.not_null = true;
                self.sequences.push((name.clone(), SequenceChange::default()));
            }
            None => column.declare(resolve_declared(&def.data_type, names)?, names)?,
        }
        if matches!(column.ty, Type::Unknown | Type::Void) {
            return Err(Error::new(
                SqlState::INVALID_TABLE_DEFINITION,
                format!("column \"{name}\" has pseudo-type {}", column.ty),
            ));
        }
        let mut null = false;
        for option in &def.options {
            let constraint_name = option.name.as_ref().map(fold);
            match &option.option {
                ColumnOption::Null => null = true,
                ColumnOption::NotNull => column.not_null = true,
                ColumnOption::Default(_) | ColumnOption::Generated { .. }
                    if column.default.is_some() || self.sequences.iter().any(|(n, _)| *n == name) =>
                {
                    return Err(Error::syntax(format!("multiple default values for column \"{name}\"")));
                }
                ColumnOption::Default(expr) => {
                    let null_default = matches!(expr, Expr::Value(v) if v.value == ast::Value::Null);
                    column.default = (!null_default || column.domain.is_some()).then(|| expr.to_string());
                }
                ColumnOption::PrimaryKey(c) => {
                    column.not_null = true;
                    let columns = vec![name.clone()];
                    self.keys.push(
                        WantedKey { name: constraint_name, columns, primary: true, ..WantedKey::default() }
                            .timed(&c.characteristics)?,
                    );
                }
                ColumnOption::Unique(c) => {
                    let columns = vec![name.clone()];
                    self.keys.push(
                        WantedKey { name: constraint_name, columns, ..WantedKey::default() }
                            .timed(&c.characteristics)?,
                    );
                }
                ColumnOption::Check(c) => {
                    self.checks.push((constraint_name, c.expr.to_string()));
                }
                ColumnOption::ForeignKey(key) => self.foreign_keys.push(ForeignKeyConstraint {
                    name: option.name.clone(),
                    columns: vec![def.name.clone()],
                    ..key.clone()
                }),
                ColumnOption::Generated { generation_expr: Some(expr), .. } => {
                    (column.generated, column.default) = (Generated::Stored, Some(expr.to_string()));
                }
                ColumnOption::Generated { generated_as, sequence_options, .. } => {
                    check_identity_type(column.ty)?;
                    column.not_null = true;
                    column.generated = if *generated_as == GeneratedAs::Always {
                        Generated::Always
                    } else {
                        Generated::ByDefault
                    };
                    self.sequences.push((
                        name.clone(),
                        sequence::options(sequence_options.as_deref().unwrap_or_default())?,
                    ));
                }
                ColumnOption::Collation(c)
                    if let Some(given) = c.0[0].as_ident().and_then(|i| i.value.strip_prefix(SEQUENCE)) =>
                {
                    self.sequence_names.insert(name.clone(), Name::parse(given)?);
                }
                ColumnOption::Collation(c) => match self.keys.last_mut() {
                    Some(key) if Name::of(c)?.name == NULLS_EQUAL => key.nulls_equal = true,
                    _ => column.collation = collations::declared(&Name::of(c)?.name, column.ty)?,
                },
                other => return Err(Error::unsupported(format!("the column option {other}"))),
            }
        }
        if null && column.not_null {
            return Err(Error::syntax(format!(
                "conflicting NULL/NOT NULL declarations for column \"{name}\""
            )));
        }
        self.columns.push(column);
        Ok(())
    }

    /// Takes a table constraint.
    pub fn constraint(&mut self, constraint: &TableConstraint) -> Result<(), Error> {
        match constraint {
            TableConstraint::PrimaryKey(c) => {
                let name = c.name.as_ref().map(fold);
                self.keys.push(
                    WantedKey {
                        name,
                        columns: key_names(&c.columns)?,
                        primary: true,
                        include: c.include.iter().map(fold).collect(),
                        ..WantedKey::default()
                    }
                    .timed(&c.characteristics)?,
                );
            }
            TableConstraint::Unique(c) => {
                let nulls_equal = c.nulls_distinct == ast::NullsDistinctOption::NotDistinct;
                let name = c.name.as_ref().map(fold);
                self.keys.push(
                    WantedKey {
                        name,
                        columns: key_names(&c.columns)?,
                        primary: false,
                        include: c.include.iter().map(fold).collect(),
                        nulls_equal,
                        ..WantedKey::default()
                    }
                    .timed(&c.characteristics)?,
                );
            }
            TableConstraint::Check(c) => {
                self.checks.push((c.name.as_ref().map(fold), c.expr.to_string()));
            }
            TableConstraint::ForeignKey(key) => self.foreign_keys.push(key.clone()),
            TableConstraint::Exclude(_) => return Err(Error::unsupported("an exclusion constraint")),
            TableConstraint::PrimaryKeyUsingIndex(_) | TableConstraint::UniqueUsingIndex(_) => {
                return Err(Error::unsupported("a constraint USING INDEX"));
            }
            other => return Err(Error::unsupported(format!("the constraint {other}"))),
        }
        Ok(())
    }
}

pub(crate) fn duplicate_column(name: &str) -> Error {
    Error::new(SqlState::DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once"))
}

pub(crate) fn undefined_key_column(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" named in key does not exist"))
}

/// The index of a PRIMARY KEY or UNIQUE constraint, with id 0. The table need not be in the catalog yet.
pub(crate) fn make_index(
    ctx: &DdlContext<'_>,
    table: &TableDescriptor,
    key: WantedKey,
) -> Result<IndexDescriptor, Error> {
    check_key_count(key.columns.len() + key.include.len())?;
    if key.primary && table.named_indexes().any(IndexDescriptor::is_primary) {
        return Err(Error::new(
            SqlState::INVALID_TABLE_DEFINITION,
            format!("multiple primary keys for table \"{}\" are not allowed", table.name),
        ));
    }
    let column = |name: &String| index_keys::column(table, name).map_err(|_| undefined_key_column(name));
    let mut columns = Vec::new();
    for name in &key.columns {
        let (id, ty) = column(name)?;
        check_ordered(ty)?;
        if columns.contains(&(id, false)) {
            return Err(Error::new(
                SqlState::DUPLICATE_COLUMN,
                format!("column \"{name}\" appears twice in key"),
            ));
        }
        columns.push((id, false));
    }
    let include = key.include.iter().map(|name| Ok(column(name)?.0)).collect::<Result<_, Error>>()?;
    let name = match key.name {
        Some(name) if name == table.name || table.named_indexes().any(|i| i.name == name) => {
            return Err(Error::new(SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists")));
        }
        Some(name) => {
            ctx.catalog().check_free(&table.schema, &name)?;
            constraint_name(table, Some(name), "")?
        }
        None => {
            let made = if key.primary {
                made_name(&table.name, "", "pkey")
            } else {
                made_name(&table.name, &[key.columns, key.include].concat().join("_"), "key")
            };
            ctx.catalog().free_name(
                &table.schema,
                &made,
                &table.constraint_names().cloned().collect::<Vec<_>>(),
            )
        }
    };
    Ok(IndexDescriptor {
        name,
        unique: true,
        constraint: true,
        columns,
        include,
        nulls_equal: key.nulls_equal,
        deferrable: key.deferrable,
        deferred: key.deferred,
        primary: key.primary && key.deferrable,
        ..IndexDescriptor::default()
    })
}

/// The given name (42710 if the table has such a constraint), or a free one like `made`.
pub(crate) fn constraint_name(
    table: &TableDescriptor,
    given: Option<String>,
    made: &str,
) -> Result<String, Error> {
    let taken: BTreeSet<&str> = table.constraint_names().map(String::as_str).collect();
    match given {
        Some(name) if taken.contains(&*name) => Err(Error::new(
            SqlState::DUPLICATE_OBJECT,
            format!("constraint \"{name}\" for relation \"{}\" already exists", table.name),
        )),
        Some(name) => Ok(name),
        None if !taken.contains(made) => Ok(made.to_string()),
        None => {
            let first = taken.iter().filter(|name| name.starts_with(made)).count() as u64;
            Ok((first..)
                .map(|n| numbered(made, n))
                .find(|name| !taken.contains(&**name))
                .expect("some number is not taken"))
        }
    }
}

/// Adds the hidden row id and its sequence, and makes it the primary key.
pub(crate) async fn add_row_id(ctx: &mut DdlContext<'_>, table: &mut TableDescriptor) -> Result<(), Error> {
    let name = ctx.catalog().free_name(&table.schema, &made_name(&table.name, ROW_ID, "seq"), &[]);
    let id = table.next_column_id;
    table.next_column_id += 1;
    let oid = store::new_oid(ctx.store()).await?;
    ctx.put_sequence(SequenceDescriptor {
        oid,
        counter: oid,
        schema: table.schema.clone(),
        name: name.clone(),
        start: 1,
        increment: 1,
        min: 1,
        max: i64::MAX,
        cycle: false,
        cache: ROW_ID_BLOCK,
        owned_by: Some((table.oid, id)),
    })?;
    table.columns.push(ColumnDescriptor {
        not_null: true,
        default: Some(sequence::nextval_of(&name)),
        hidden: true,
        ..ColumnDescriptor::new(id, ROW_ID.to_string(), Type::Int8)
    });
    table.primary = IndexDescriptor {
        id: 0,
        name: made_name(&table.name, "", "pkey"),
        unique: true,
        columns: vec![(id, false)],
        state: IndexState::Public,
        constraint: false,
        ..Default::default()
    };
    Ok(())
}

/// Makes the sequence of a SERIAL or identity column, and its default.
pub(crate) async fn add_owned_sequence(
    ctx: &mut DdlContext<'_>,
    table: &mut TableDescriptor,
    column: &str,
    name: Option<&Name>,
    options: &SequenceChange,
) -> Result<(), Error> {
    let name = match name {
        Some(name) if name.schema.as_ref().is_some_and(|s| *s != table.schema) => {
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "the sequence must be in the schema of its table",
            ));
        }
        Some(name) => ctx.catalog().check_free(&table.schema, &name.name).map(|()| name.name.clone())?,
        None => ctx.catalog().free_name(&table.schema, &made_name(&table.name, column, "seq"), &[]),
    };
    let at = table.position_of(column).ok_or_else(|| Error::internal("a serial column is missing"))?;
    let mut sequence = sequence::descriptor(
        store::new_oid(ctx.store()).await?,
        &table.schema,
        &name,
        table.columns[at].ty,
        options,
    )?;
    // Until an upgrade is finished, an identity is stored as the older release does it: as a serial column.
    if !ctx.store().has_version(CATALOG) {
        table.columns[at].generated = Generated::Never;
    }
    let verb = if ctx.table(table.oid).is_ok() { "ALTER" } else { "CREATE" };
    let message = format!(
        "{verb} TABLE will create implicit sequence \"{name}\" for serial column \"{}.{column}\"",
        table.name
    );
    ctx.notices.push(Notice::new("DEBUG", "00000", message));
    sequence.owned_by = Some((table.oid, table.columns[at].id));
    table.columns[at].default = Some(sequence::nextval_of(&name));
    table.columns[at].not_null = true;
    ctx.put_sequence(sequence)
}

/// Names for the check constraints of a table, and their descriptors.
pub(crate) fn add_checks(
    ctx: &DdlContext<'_>,
    table: &mut TableDescriptor,
    checks: Vec<(Option<String>, String)>,
    not_valid: bool,
) -> Result<(), Error> {
    if table.checks.len() + checks.len() > CHECKS_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("tables can have at most {CHECKS_MAX} check constraints"),
        ));
    }
    let shared = Arc::new(table.clone());
    for (name, expr) in checks {
        let reads = Vec::from_iter(ctx.formula(&shared, &expr, Yields::Any(Type::Bool))?.reads());
        let column = if let [only] = reads[..] { &shared.columns[only].name } else { "" };
        let name = constraint_name(table, name, &made_name(&table.name, column, "check"))?;
        table.checks.push(CheckDescriptor { name, expr, not_valid, comment: None });
    }
    Ok(())
}

/// Binds defaults and checks once, so that a wrong one is refused now and not by the first INSERT.
/// Their literals of dates and times keep the meaning that they have now.
pub(crate) fn check_expressions(ctx: &DdlContext<'_>, table: &mut TableDescriptor) -> Result<(), Error> {
    let (view, shared) = (ctx.query.view(ctx.names()), Arc::new(table.clone()));
    check_stored(&view, ctx.settings, &shared).map_err(|mut e| {
        e.position = None;
        e
    })?;
    // What an older release has stored is not changed on the side.
    let old = ctx.table(table.oid).unwrap_or_default();
    let checks = table.checks.iter_mut().skip(old.checks.len());
    let defaults = table
        .columns
        .iter_mut()
        .filter(|c| old.column(c.id) != Some(&**c))
        .filter_map(|c| Some((c.default.as_mut()?, c.ty)));
    for (text, ty) in defaults.chain(checks.map(|c| (&mut c.expr, Type::Bool))) {
        *text = fix_literals(&view, ctx.settings, &shared, text, ty)?;
    }
    Ok(())
}

fn refuse(create: &CreateTable) -> Result<(), Error> {
    let checks = [
        (create.external, "CREATE EXTERNAL TABLE"),
        (create.or_replace, "CREATE OR REPLACE TABLE"),
        (create.inherits.is_some(), "INHERITS"),
        (create.partition_by.is_some() || create.partition_of.is_some(), "a partitioned table"),
        (create.like.is_some(), "LIKE outside of the list of columns"),
    ];
    if let Some((_, what)) = checks.iter().find(|(is, _)| *is) {
        return Err(Error::unsupported(what));
    }
    Ok(())
}

pub(crate) fn check_columns(columns: usize) -> Result<(), Error> {
    if columns > COLUMNS_MAX {
        return Err(Error::new(
            SqlState::TOO_MANY_COLUMNS,
            format!("tables can have at most {COLUMNS_MAX} columns"),
        ));
    }
    Ok(())
}

/// CREATE TABLE.
pub(crate) async fn run(ctx: &mut DdlContext<'_>, create: &CreateTable) -> Result<String, Error> {
    let name = begin(ctx, create).await?;
    let mut parts = Parts::default();
    check_columns(create.columns.len())?;
    let mut likes = Vec::new();
    for def in &create.columns {
        let Some(text) = def.name.value.strip_prefix(LIKE) else {
            parts.column(def, &ctx.names())?;
            continue;
        };
        let like = crate::like::Like::new(ctx, text)?;
        like.add_parts(ctx, &mut parts)?;
        likes.push(like);
    }
    for constraint in &create.constraints {
        parts.constraint(constraint)?;
    }
    if let Some(table) = finish(ctx, create, name, parts).await? {
        for like in likes {
            like.finish(ctx, table.oid).await?;
        }
    }
    Ok("CREATE TABLE".to_string())
}

/// Gives schema and name of the new table.
async fn begin(ctx: &mut DdlContext<'_>, create: &CreateTable) -> Result<(String, String), Error> {
    refuse(create)?;
    let name = Name::of(&create.name)?;
    let schema = ctx.begin_create(&name, create.temporary).await?;
    if create.on_commit.is_some() && !is_temporary(&schema) {
        return Err(Error::new(
            SqlState::INVALID_TABLE_DEFINITION,
            "ON COMMIT can only be used on temporary tables",
        ));
    }
    Ok((schema, name.name))
}

async fn finish(
    ctx: &mut DdlContext<'_>,
    create: &CreateTable,
    name: (String, String),
    mut parts: Parts,
) -> Result<Option<TableDescriptor>, Error> {
    if let CreateTableOptions::With(options) = &create.table_options {
        crate::Parameters::set(options)?.apply("heap", &mut parts.parameters)?;
    }
    let table = create_from_parts(ctx, name, parts, create.if_not_exists).await?;
    if let Some(table) = table.as_ref().filter(|_| create.unlogged) {
        crate::publication::set_unlogged(ctx, table.oid, true)?;
    }
    if let (Some(table), Some(action @ (ast::OnCommit::Drop | ast::OnCommit::DeleteRows))) =
        (&table, create.on_commit)
    {
        ctx.edit_temporary(|schema| _ = schema.on_commit.insert(table.oid, action == ast::OnCommit::Drop));
    }
    Ok(table)
}

/// Makes the table. `None`: it exists already, and that is fine.
pub(crate) async fn create_from_parts(
    ctx: &mut DdlContext<'_>,
    (schema, name): (String, String),
    mut parts: Parts,
    if_not_exists: bool,
) -> Result<Option<TableDescriptor>, Error> {
    check_columns(parts.columns.len())?;

    if let Err(e) = ctx.catalog().check_free(&schema, &name) {
        if if_not_exists {
            ctx.notice("42P07", format!("relation \"{name}\" already exists, skipping"));
            return Ok(None);
        }
        return Err(e);
    }
    parts.store_names(&schema, &ctx.names())?;
    let oid = store::new_oid(ctx.store()).await?;
    ctx.state.made.insert(oid);
    let table_id = ctx.fresh_table_id().await?;

    let mut table = TableDescriptor {
        oid,
        table_id,
        schema,
        name,
        version: 0,
        next_column_id: parts.columns.len() as u32 + 1,
        columns: parts.columns,
        primary: IndexDescriptor::default(),
        indexes: Vec::new(),
        checks: Vec::new(),
        next_index_id: 1,
        parameters: parts.parameters,
        row_estimate: 0,
        foreign_keys: Vec::new(),
        view: None,
        replication: Default::default(),
        triggers: Default::default(),
        row_security: Default::default(),
    };
    for (i, c) in table.columns.iter_mut().enumerate() {
        c.id = i as u32 + 1;
    }
    for (column, options) in &parts.sequences {
        add_owned_sequence(ctx, &mut table, column, parts.sequence_names.get(column), options).await?;
    }
    if parts.keys.len() > KEYS_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("CREATE TABLE can have at most {KEYS_MAX} keys"),
        ));
    }
    parts.keys.sort_by_key(|key| !key.primary);
    for key in parts.keys {
        add_key(ctx, &mut table, key)?;
    }
    if table.primary.columns.is_empty() {
        add_row_id(ctx, &mut table).await?;
    }
    let columns = 0..table.columns.len();
    expressions::settle_generated(ctx, &mut table, columns)?;
    add_checks(ctx, &mut table, parts.checks, false)?;
    check_expressions(ctx, &mut table)?;
    ctx.put_table(table.clone())?;
    for key in &parts.foreign_keys {
        foreign_key::add(ctx, oid, key, false).await?;
    }
    Ok(Some(table))
}

fn add_key(ctx: &DdlContext<'_>, table: &mut TableDescriptor, key: WantedKey) -> Result<(), Error> {
    let (primary, named) = (key.primary, key.name.is_some());
    let index = make_index(ctx, table, key)?;
    let same = |i: &IndexDescriptor| {
        (&i.columns, &i.include, i.nulls_equal) == (&index.columns, &index.include, index.nulls_equal)
            && (i.deferrable, i.deferred) == (index.deferrable, index.deferred)
    };
    if primary {
        for column in &mut table.columns {
            column.not_null |= index.columns.contains(&(column.id, false));
        }
    }
    if primary && !index.deferrable {
        table.primary = index;
    } else if !table.indexes.iter().any(same) && (named || !same(&table.primary)) {
        table.indexes.push(IndexDescriptor { id: table.next_index_id, ..index });
        table.next_index_id += 1;
    }
    Ok(())
}

/// The CREATE TABLE that CREATE TABLE AS means: columns with names and types. `None`: it exists already, and that is fine.
pub fn create_as<'a>(
    ctx: &'a mut DdlContext<'_>,
    create: &'a CreateTable,
    columns: Vec<(String, Type)>,
) -> BoxFuture<'a, Result<Option<TableDescriptor>, Error>> {
    Box::pin(async move {
        let name = begin(ctx, create).await?;
        let given: Vec<&Ident> = create.columns.iter().map(|c| &c.name).collect();
        if given.len() > columns.len() {
            return Err(Error::syntax("too many column names were specified"));
        }
        let mut parts = Parts::default();
        for (i, (name, ty)) in columns.into_iter().enumerate() {
            let name = given.get(i).map_or(name, |g| fold(g));
            if parts.columns.iter().any(|c| c.name == name) {
                return Err(duplicate_column(&name));
            }
            let ty = if ty == Type::Unknown { Type::Text } else { ty };
            parts.columns.push(ColumnDescriptor::new(0, name, ty));
        }
        finish(ctx, create, name, parts).await
    })
}
