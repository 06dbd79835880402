//! CREATE TABLE. CREATE TABLE AS is split by the session: the table first, then an INSERT .. SELECT into it.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::limits::COLUMNS_MAX;
use isochrone_base::version::{DEFINITION_DETAILS, POSTGRES_18};
use isochrone_catalog::collations::Collation;
use isochrone_catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, Generated, IndexDescriptor, IndexState, ROW_ID, ROW_ID_COLUMN,
    SequenceDescriptor, TableDescriptor,
};
use isochrone_catalog::schemas::is_temporary;
use isochrone_kv::BoxFuture;
use isochrone_plan::bind::check_stored;
use isochrone_plan::bind::formula::Yields;
use isochrone_plan::bind::types::resolve_declared;
use isochrone_plan::definition::Site;
use isochrone_syntax::ast::{
    ColumnDefinition, Constraint, ConstraintAttributes, ConstraintKind, CreateTable, CreateTableAs, ExprKind,
    ForeignKey, Literal, Locality, NewRelation, OnCommit, PartitionBy, Persistence, TableElement,
    TableStorage, TypeName,
};
use isochrone_syntax::name::{made_name, numbered};
use isochrone_types::output::{Notice, OutputColumn};
use isochrone_types::{Error, SqlState, Type};

use crate::hierarchy::create::Lineage;
use crate::sequence::SequenceChange;
use crate::tables::foreign_key::WantedForeignKey;
use crate::tables::keys::{self, WantedKey};
use crate::tables::like::Like;
use crate::tables::not_null::{self, WantedNotNull};
use crate::tables::{expressions, foreign_key, parameters, partition, tuning};
use crate::{DdlContext, sequence};

/// Row ids a node takes at once: every insert needs one, and a block costs a commit.
const ROW_ID_BLOCK: u32 = 1_024;
/// PRIMARY KEY and UNIQUE constraints of a CREATE TABLE, and foreign keys of a table; more are 54000.
pub(crate) const KEYS_MAX: usize = 1_000;
/// CHECK constraints of a table; every INSERT binds them all. More are 54000.
const CHECKS_MAX: usize = 2_000;
/// Columns of an index, as in PostgreSQL.
const INDEX_COLUMNS_MAX: usize = 32;

/// The integer type of SERIAL and its kin.
fn serial_type(ty: &TypeName) -> Option<Type> {
    match ty.name.name.to_ascii_lowercase().as_str() {
        _ if ty.name.schema.is_some() => None,
        "serial" | "serial4" => Some(Type::Int4),
        "bigserial" | "serial8" => Some(Type::Int8),
        "smallserial" | "serial2" => Some(Type::Int2),
        _ => None,
    }
}

/// A column's parts, before the table exists.
#[derive(Default)]
pub(crate) struct Parts {
    pub columns: Vec<ColumnDescriptor>,
    pub keys: Vec<WantedKey>,
    pub exclusions: Vec<Constraint>,
    /// Those that are written as constraints of the table.
    pub not_nulls: Vec<WantedNotNull>,
    pub parameters: Vec<(String, String)>,
    /// Name if given, condition.
    pub checks: Vec<WantedCheck>,
    /// Column name, options of its sequence.
    pub sequences: Vec<(String, SequenceChange)>,
    pub foreign_keys: Vec<WantedForeignKey>,
    pub locality: Option<Locality>,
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

/// A CHECK constraint before it is named and bound.
pub(crate) struct WantedCheck {
    pub name: Option<String>,
    pub sql: String,
    pub no_inherit: bool,
    pub not_enforced: bool,
}

/// 0A000 for an attribute that this kind of constraint cannot have.
pub(crate) fn check_attributes(constraint: &Constraint) -> Result<(), Error> {
    use ConstraintKind::{Check, ForeignKey, NotNull, NotNullColumn};
    let (kind, given) = (&constraint.kind, constraint.attributes);
    let attribute = if given.not_valid && !matches!(kind, Check(_) | ForeignKey(_) | NotNullColumn(_)) {
        "NOT VALID"
    } else if given.no_inherit && !matches!(kind, Check(_) | NotNull | NotNullColumn(_)) {
        "NO INHERIT"
    } else if given.is_deferrable() && matches!(kind, Check(_) | NotNullColumn(_)) {
        "DEFERRABLE"
    } else if !given.is_enforced() && !matches!(kind, Check(_) | ForeignKey(_)) {
        "NOT ENFORCED"
    } else {
        return Ok(());
    };
    Err(Error::unsupported(format!("{attribute} for this kind of constraint")))
}

pub(crate) fn identity_kind(always: bool) -> Generated {
    if always { Generated::Always } else { Generated::ByDefault }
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
    /// Takes a column definition. The column's id is set later.
    pub fn column(&mut self, def: &ColumnDefinition, ctx: &DdlContext<'_>) -> Result<(), Error> {
        let names = &ctx.names();
        let name = def.name.clone();
        def.options.iter().try_for_each(|options| Err(options.error()))?;
        let written = def.ty.as_ref().ok_or_else(|| Error::internal("a column has no type"))?;
        if self.columns.iter().any(|c| c.name == name) {
            return Err(duplicate_column(&name));
        }
        check_column_name(&name)?;
        let mut column = ColumnDescriptor::new(0, name.clone(), Type::Unknown);
        match serial_type(written) {
            Some(_) if written.is_array => return Err(Error::unsupported("an array of serial")),
            Some(ty) => {
                column.ty = ty;
                column.not_null = true;
                self.sequences.push((name.clone(), SequenceChange::default()));
            }
            None => column.declare(
                resolve_declared(written, names).map_err(|e| written.name.span.locate(e, ctx.text))?,
                names,
            )?,
        }
        if matches!(column.ty, Type::Unknown | Type::Void) {
            return Err(Error::new(
                SqlState::INVALID_TABLE_DEFINITION,
                format!("column \"{name}\" has pseudo-type {}", column.ty),
            ));
        }
        if let Some(collation) = &def.collation {
            column.collation = names.declared_collation(collation, column.ty)?;
        }
        if let Some(name) = &def.storage {
            column.tuning.storage = tuning::storage(name, column.ty)?;
            if column.ty.typlen() != -1
                && !["plain", "default"].iter().any(|word| word.eq_ignore_ascii_case(name))
            {
                let message = format!("column data type {} can only have storage PLAIN", column.ty);
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        }
        if let Some(method) = &def.compression {
            column.tuning.compression = tuning::compression(method, column.ty)?;
        }
        for constraint in &def.constraints {
            self.column_constraint(ctx, &mut column, constraint)?;
        }
        if def.constraints.iter().any(|c| c.kind == ConstraintKind::Null) && column.not_null {
            return Err(Error::syntax(format!(
                "conflicting NULL/NOT NULL declarations for column \"{name}\""
            )));
        }
        self.columns.push(column);
        Ok(())
    }

    pub fn column_constraint(
        &mut self,
        ctx: &DdlContext<'_>,
        column: &mut ColumnDescriptor,
        constraint: &Constraint,
    ) -> Result<(), Error> {
        let (name, ConstraintAttributes { deferrable, deferred, no_inherit, .. }) =
            (&column.name.clone(), constraint.attributes);
        match &constraint.kind {
            ConstraintKind::Key { primary: true, .. } => {
                not_null::declare(ctx, column, WantedNotNull::default())?
            }
            ConstraintKind::Key { .. } => {}
            ConstraintKind::ForeignKey(_) => {}
            _ if deferrable.or(deferred).is_some() => {
                return Err(Error::syntax("misplaced DEFERRABLE or INITIALLY clause"));
            }
            ConstraintKind::NotNull => {
                let name = constraint.name.clone();
                not_null::declare(
                    ctx,
                    column,
                    WantedNotNull { name, no_inherit, ..WantedNotNull::default() },
                )?
            }
            ConstraintKind::Default(_) | ConstraintKind::Generated { .. } | ConstraintKind::Identity(_)
                if column.default.is_some() || self.sequences.iter().any(|(n, _)| n == name) =>
            {
                return Err(Error::syntax(format!("multiple default values for column \"{name}\"")));
            }
            ConstraintKind::Default(expr) => {
                let is_null = expr.kind == ExprKind::Literal(Literal::Null);
                column.default = (!is_null || column.domain.is_some()).then(|| expr.to_string());
            }
            ConstraintKind::Generated { value, is_virtual } => {
                column.generated = if *is_virtual { Generated::Virtual } else { Generated::Stored };
                column.default = Some(value.to_string());
            }
            ConstraintKind::Identity(identity) => {
                check_identity_type(column.ty)?;
                not_null::declare(ctx, column, WantedNotNull::default())?;
                column.generated = identity_kind(identity.always);
                self.sequences.push((name.clone(), SequenceChange::new(&identity.options)?));
            }
            _ => {}
        }
        self.constraint(constraint, Some(name))
    }

    /// Takes a constraint of the table, or what the constraint of this column means for the table.
    pub fn constraint(&mut self, constraint: &Constraint, column: Option<&String>) -> Result<(), Error> {
        check_attributes(constraint)?;
        let (name, attributes) = (constraint.name.clone(), constraint.attributes);
        let own = |listed: &[String]| Vec::from_iter(listed.iter().chain(column).cloned());
        match &constraint.kind {
            &ConstraintKind::Key { primary, nulls_equal, ref columns, without_overlaps, ref index } => {
                tuning::check_tablespace(index.tablespace.as_deref())?;
                let key = WantedKey {
                    name,
                    columns: own(columns),
                    primary,
                    include: index.include.clone(),
                    nulls_equal,
                    without_overlaps,
                    parameters: parameters::new(
                        if without_overlaps { "gist" } else { "btree" },
                        &index.parameters,
                    )?,
                    ..WantedKey::default()
                };
                self.keys.push(key.timed(attributes));
            }
            ConstraintKind::Check(condition) => self.checks.push(WantedCheck {
                name,
                sql: condition.to_string(),
                no_inherit: attributes.no_inherit,
                not_enforced: !attributes.is_enforced(),
            }),
            ConstraintKind::NotNullColumn(column) => self.not_nulls.push(WantedNotNull {
                column: column.clone(),
                name,
                no_inherit: attributes.no_inherit,
            }),
            ConstraintKind::ForeignKey(key) => {
                let key = ForeignKey { columns: own(&key.columns), ..key.clone() };
                self.foreign_keys.push(WantedForeignKey { name, key, attributes });
            }
            ConstraintKind::Exclude { .. } => self.exclusions.push(constraint.clone()),
            ConstraintKind::UsingIndex { .. } => return Err(Error::unsupported("a constraint USING INDEX")),
            ConstraintKind::Null
            | ConstraintKind::NotNull
            | ConstraintKind::Default(_)
            | ConstraintKind::Generated { .. }
            | ConstraintKind::Identity(_) => {}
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

pub(crate) fn duplicate_constraint(table: &TableDescriptor, name: &str) -> Error {
    let message = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
    Error::new(SqlState::DUPLICATE_OBJECT, message)
}

/// The given name (42710 if the table has such a constraint), or a free one like `made`.
pub(crate) fn constraint_name(
    table: &TableDescriptor,
    given: Option<String>,
    made: &str,
) -> Result<String, Error> {
    let taken: BTreeSet<&str> = table.constraint_names().map(String::as_str).collect();
    match given {
        Some(name) if taken.contains(&*name) => Err(duplicate_constraint(table, &name)),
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

/// Adds the hidden row id and its sequence, and makes it the primary key. It is opaque if it follows a former key.
pub(crate) async fn add_row_id(
    ctx: &mut DdlContext<'_>,
    table: &mut TableDescriptor,
    former_key: Vec<isochrone_catalog::former_key::Part>,
) -> Result<(), Error> {
    let name = ctx.catalog().free_name(&table.schema, &made_name(&table.name, ROW_ID, "seq"), &[]);
    let is_apart = ctx.store().has_version(DEFINITION_DETAILS) && table.next_column_id < ROW_ID_COLUMN;
    let id = if is_apart { ROW_ID_COLUMN } else { table.next_column_id };
    table.next_column_id += u32::from(!is_apart);
    let oid = ctx.new_oid_in(&table.schema).await?;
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
        ty: Type::Int8,
        logged: None,
        cache: ROW_ID_BLOCK,
        owned_by: Some((table.oid, id)),
    })?;
    let (ty, default) = match former_key.is_empty() {
        true => (Type::Int8, sequence::nextval_of(ctx, table, oid)?),
        false => (Type::Bytea, sequence::next_opaque_id_of(ctx, table, oid)?),
    };
    table.columns.push(ColumnDescriptor {
        not_null: true,
        default: Some(default),
        hidden: true,
        ..ColumnDescriptor::new(id, ROW_ID.to_string(), ty)
    });
    table.primary = IndexDescriptor {
        id: 0,
        name: made_name(&table.name, "", "pkey"),
        unique: true,
        columns: vec![(id, false)],
        former_key,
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
    options: &SequenceChange,
) -> Result<(), Error> {
    if options.ty.is_some() {
        return Err(Error::syntax("the sequence of a column has the column's type"));
    }
    let name = match &options.name {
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
        ctx.new_oid_in(&table.schema).await?,
        &table.schema,
        &name,
        table.columns[at].ty,
        options,
    )?;
    ctx.fit_identity(&mut table.columns[at]);
    let verb = if ctx.table(table.oid).is_ok() { "ALTER" } else { "CREATE" };
    let message = format!(
        "{verb} TABLE will create implicit sequence \"{name}\" for serial column \"{}.{column}\"",
        table.name
    );
    ctx.notices.push(Notice::new("DEBUG", "00000", message));
    sequence.owned_by = Some((table.oid, table.columns[at].id));
    let oid = sequence.oid;
    ctx.put_sequence(sequence)?;
    table.columns[at].default = Some(sequence::nextval_of(ctx, table, oid)?);
    table.columns[at].not_null = true;
    Ok(())
}

/// Names for the check constraints of a table, and their descriptors.
pub(crate) fn add_checks(
    ctx: &DdlContext<'_>,
    table: &mut TableDescriptor,
    checks: Vec<WantedCheck>,
    not_valid: bool,
) -> Result<(), Error> {
    if table.checks.len() + checks.len() > CHECKS_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("tables can have at most {CHECKS_MAX} check constraints"),
        ));
    }
    let shared = Arc::new(table.clone());
    for WantedCheck { name, sql, no_inherit, not_enforced } in checks {
        let expr = ctx.define(Site::Row(&shared, Type::Bool), &sql)?;
        let reads = Vec::from_iter(ctx.formula(&shared, &expr, Yields::Any(Type::Bool))?.reads());
        let column = if let [only] = reads[..] { &shared.columns[only].name } else { "" };
        let name = constraint_name(table, name, &made_name(&table.name, column, "check"))?;
        if not_enforced {
            // No statement will bind it.
            ctx.formula(&shared, &expr, Yields::Condition)?;
        }
        let not_valid = not_valid || not_enforced;
        table.checks.push(CheckDescriptor { name, expr, not_valid, no_inherit, not_enforced, comment: None });
    }
    Ok(())
}

/// Binds defaults and checks once, so that a wrong one is refused now and not by the first INSERT.
/// Their literals of dates and times keep the meaning that they have now.
pub(crate) fn check_expressions(ctx: &DdlContext<'_>, table: &TableDescriptor) -> Result<(), Error> {
    check_stored(&ctx.query.view(ctx.names()), ctx.settings, &Arc::new(table.clone()))
}

fn refuse(create: &CreateTable) -> Result<(), Error> {
    let checks = [
        (
            matches!(create.partition_by, Some(PartitionBy::List(_)))
                && create.relation.persistence == Persistence::Temporary,
            "TEMPORARY with partitions",
        ),
        (
            matches!(create.locality, Some(Locality::ByRow(_))) && create.partition_by.is_some(),
            "PARTITION BY in a table that is REGIONAL BY ROW",
        ),
        (create.of_type.is_some(), "a typed table"),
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
pub(crate) async fn run(ctx: &mut DdlContext<'_>, create: &CreateTable) -> Result<(), Error> {
    refuse(create)?;
    let name = begin(ctx, &create.relation, &create.storage).await?;
    if is_skipped(ctx, &name, create.relation.if_not_exists) {
        return Ok(());
    }
    let mut lineage = Lineage::new(ctx, create, &name.0).await?;
    let (mut parts, mut likes) =
        (Parts { locality: create.locality.clone(), ..Parts::default() }, Vec::new());
    for element in &create.elements {
        match element {
            TableElement::Column(column) if column.ty.is_none() => {
                lineage.column_options(ctx, column, &mut parts)?
            }
            TableElement::Column(column) => parts.column(column, ctx)?,
            TableElement::Constraint(constraint) => parts.constraint(constraint, None)?,
            TableElement::Like(source, options) => {
                let like = Like::new(ctx, source, options)?;
                like.add_parts(ctx, &mut parts)?;
                likes.push(like);
            }
        }
        check_columns(parts.columns.len())?;
    }
    let is_child = !create.inherits.is_empty() || create.partition_of.is_some();
    if !parts.not_nulls.is_empty() {
        ctx.require_version(POSTGRES_18, "NOT NULL as a constraint of a table")?;
    }
    if is_child && ctx.follows_postgres_18() {
        let columns = parts.keys.iter().filter(|key| key.primary).flat_map(|key| key.columns.clone());
        parts.not_nulls.extend(columns.map(|column| WantedNotNull { column, ..WantedNotNull::default() }));
    }
    lineage.merge_columns(ctx, &mut parts)?;
    for wanted in std::mem::take(&mut parts.not_nulls) {
        not_null::declare_in(ctx, (&name.1, is_child), &mut parts.columns, wanted)?;
    }
    let Some(table) = finish(ctx, &create.relation, &create.storage, name, parts).await? else {
        return Ok(());
    };
    for like in likes {
        like.finish(ctx, table.oid).await?;
    }
    Box::pin(lineage.finish(ctx, table.oid)).await?;
    match &create.partition_by {
        Some(PartitionBy::List(partitions)) => partition::set(ctx, table.oid, 0, partitions).await,
        _ => Ok(()),
    }
}

/// Whether IF NOT EXISTS finds the name taken. The client is told so.
fn is_skipped(ctx: &mut DdlContext<'_>, (schema, name): &(String, String), if_not_exists: bool) -> bool {
    let is_skipped = if_not_exists && ctx.catalog().check_free(schema, name).is_err();
    if is_skipped {
        ctx.notice("42P07", format!("relation \"{name}\" already exists, skipping"));
    }
    is_skipped
}

/// Gives schema and name of the new table.
async fn begin(
    ctx: &mut DdlContext<'_>,
    new: &NewRelation,
    storage: &TableStorage,
) -> Result<(String, String), Error> {
    let schema = ctx.begin_create(&new.name, new.persistence == Persistence::Temporary).await?;
    if storage.on_commit.is_some() && !is_temporary(&schema) {
        return Err(Error::new(
            SqlState::INVALID_TABLE_DEFINITION,
            "ON COMMIT can only be used on temporary tables",
        ));
    }
    Ok((schema, new.name.name.clone()))
}

/// Makes a table or a materialized view with its clauses on storage.
pub(crate) async fn finish(
    ctx: &mut DdlContext<'_>,
    new: &NewRelation,
    storage: &TableStorage,
    name: (String, String),
    mut parts: Parts,
) -> Result<Option<TableDescriptor>, Error> {
    tuning::check_method(storage.method.as_deref())?;
    tuning::check_tablespace(storage.tablespace.as_deref())?;
    parts.parameters = parameters::new("heap", &storage.parameters)?;
    let table = create_from_parts(ctx, name, parts, new.if_not_exists).await?;
    if let Some(table) = table.as_ref().filter(|_| new.persistence == Persistence::Unlogged) {
        crate::streams::publication::set_unlogged(ctx, table.oid, true)?;
    }
    if let (Some(table), Some(action @ (OnCommit::Drop | OnCommit::DeleteRows))) = (&table, storage.on_commit)
    {
        ctx.edit_temporary(|schema| _ = schema.on_commit.insert(table.oid, action == OnCommit::Drop));
    }
    Ok(table)
}

/// Makes the table. `None`: it exists already, and that is fine.
async fn create_from_parts(
    ctx: &mut DdlContext<'_>,
    (schema, name): (String, String),
    mut parts: Parts,
    if_not_exists: bool,
) -> Result<Option<TableDescriptor>, Error> {
    check_columns(parts.columns.len())?;

    if is_skipped(ctx, &(schema.clone(), name.clone()), if_not_exists) {
        return Ok(None);
    }
    ctx.catalog().check_free(&schema, &name)?;
    let oid = ctx.new_oid_in(&schema).await?;
    ctx.state.made.insert(oid);
    let table_id = ctx.fresh_table_id_in(&schema).await?;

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
        inheritance: Default::default(),
        topic: None,
        locality: Default::default(),
    };
    for (i, c) in table.columns.iter_mut().enumerate() {
        c.id = i as u32 + 1;
    }
    let columns = 0..table.columns.len();
    expressions::define_columns(ctx, &mut table, columns)?;
    for (column, options) in &parts.sequences {
        add_owned_sequence(ctx, &mut table, column, options).await?;
    }
    if parts.keys.len() + parts.exclusions.len() > KEYS_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("CREATE TABLE can have at most {KEYS_MAX} keys"),
        ));
    }
    parts.keys.sort_by_key(|key| !key.primary);
    for key in parts.keys {
        keys::declare(ctx, &mut table, key)?;
    }
    if table.primary.columns.is_empty() {
        add_row_id(ctx, &mut table, Vec::new()).await?;
    }
    if let Some(locality) = &parts.locality {
        crate::tables::locality::declare(ctx, &mut table, locality)?;
    }
    add_checks(ctx, &mut table, parts.checks, false)?;
    check_expressions(ctx, &table)?;
    ctx.put_table(table.clone())?;
    for constraint in &parts.exclusions {
        crate::tables::exclusion::add(ctx, oid, constraint).await?;
    }
    for key in &parts.foreign_keys {
        foreign_key::add(ctx, oid, key, false).await?;
    }
    Ok(Some(table))
}

/// The CREATE TABLE that CREATE TABLE AS means: columns with names and types. `None`: it exists already, and that is fine.
pub fn create_as<'a>(
    ctx: &'a mut DdlContext<'_>,
    create: &'a CreateTableAs,
    columns: Vec<(OutputColumn, Option<Collation>)>,
) -> BoxFuture<'a, Result<Option<TableDescriptor>, Error>> {
    Box::pin(async move {
        let (name, given) = (begin(ctx, &create.relation, &create.storage).await?, &create.columns);
        if given.len() > columns.len() {
            return Err(Error::syntax("too many column names were specified"));
        }
        let mut parts = Parts::default();
        for (i, (OutputColumn { name, ty, .. }, collation)) in columns.into_iter().enumerate() {
            let name = given.get(i).map_or(name, String::clone);
            if parts.columns.iter().any(|c| c.name == name) {
                return Err(duplicate_column(&name));
            }
            let ty = if ty == Type::Unknown { Type::Text } else { ty };
            let mut column = ColumnDescriptor::new(0, name, ty);
            column.declare(ty, &ctx.names())?;
            column.collation = collation;
            parts.columns.push(column);
        }
        finish(ctx, &create.relation, &create.storage, name, parts).await
    })
}
