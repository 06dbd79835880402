//! Makes exclusion constraints. Each is an index with an operator for each key.

use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_catalog::descriptor::{AccessMethod, IndexDescriptor, TableDescriptor};
use isochrone_catalog::names::no_schema;
use isochrone_catalog::opclass::{self, Class};
use isochrone_syntax::ast::{Constraint, ConstraintKind, CreateIndex, Meaning, ObjectName, Relation};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, Packed, SqlState, Type, resolve_operator};

use crate::DdlContext;
use crate::bulk::rewrite::fill_index;
use crate::indexes::{index, index_keys};
use crate::tables::create_table::{check_key_count, constraint_name, undefined_key_column};

/// The commutative operators that any operator class has.
const COMMUTATIVE: [&str; 5] = ["=", "<>", "&&", "-|-", "~="];

/// The commutative operators of a class, for a key of this type.
fn operators(class: &Class, ty: Type) -> &'static [&'static str] {
    match ty {
        _ if class.method.is_ordered() => &["="],
        // These classes compare it as text, and its own operators do not.
        Type::Citext => &[],
        _ if class.extension == Some("btree_gist") => &["=", "<>"],
        Type::Range(_) | Type::Multirange(_) => &["=", "&&", "-|-"],
        Type::Packed(Packed::Cube) => &["=", "&&"],
        Type::Inet | Type::Cidr => &["=", "<>", "&&"],
        Type::Packed(Packed::Point | Packed::Box | Packed::Circle | Packed::Polygon) => &["&&", "~="],
        Type::Text | Type::Varchar(_) | Type::Packed(Packed::Ltree) => &["="],
        _ => &[],
    }
}

/// Checks that the table can have the index, if that is of an exclusion constraint.
pub(crate) fn check(table: &TableDescriptor, index: &IndexDescriptor) -> Result<(), Error> {
    for (n, (symbol, ty)) in index.exclusion.iter().zip(table.key_types(index)).enumerate() {
        if symbol == "%" && ty.is_string()
            || ty == Type::Packed(Packed::Polygon)
            || !index.method.is_ordered() && ty == Type::Array(&Type::Int4)
        {
            return Err(Error::unsupported(format!("an exclusion constraint with {symbol} on type {ty}")));
        }
        resolve_operator(symbol, Some(&ty), &ty)?;
        let shown = if matches!(ty, Type::Range(_)) { "anyrange".to_owned() } else { ty.base().to_string() };
        let operator = format!("operator {symbol}({shown},{shown})");
        let class = opclass::find(index.method, index.class(n), ty);
        let message = if !COMMUTATIVE.contains(&symbol.as_str()) {
            format!("{operator} is not commutative")
        } else if class.map_or(&["="][..], |class| operators(class, ty)).contains(&symbol.as_str()) {
            continue;
        } else {
            let family = class.map_or_else(|| opclass::default_of(ty).name, |class| class.name.to_owned());
            format!("{operator} is not a member of operator family \"{family}\"")
        };
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    Ok(())
}

/// Adds the constraint to a locked table, and checks its rows.
pub(crate) async fn add(ctx: &mut DdlContext<'_>, oid: u32, constraint: &Constraint) -> Result<(), Error> {
    let ConstraintKind::Exclude { method, keys, index: storage, predicate } = &constraint.kind else {
        return Err(Error::internal("a constraint is of another kind"));
    };
    let table = ctx.table(oid)?;
    ctx.require_version(SCHEMA_FEATURES, "an exclusion constraint")?;
    let lacks = |method: AccessMethod, what: &str| {
        let message = format!("access method \"{}\" does not support {what}", method.name());
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
    };
    match method.as_deref().and_then(AccessMethod::named) {
        Some(method) if !storage.include.is_empty() && !method.can_include() => {
            return lacks(method, "included columns");
        }
        None | Some(AccessMethod::Btree | AccessMethod::Hash | AccessMethod::Gist | AccessMethod::Spgist) => {
        }
        Some(method) => return lacks(method, "exclusion constraints"),
    }
    check_key_count(keys.len() + storage.include.len())?;
    let parts = Name::qualified(&table.schema, &table.name);
    let name = ObjectName { parts, meaning: Meaning::Object(oid), span: Default::default() };
    let create = CreateIndex {
        method: method.clone(),
        keys: keys.iter().map(|(key, _)| key.clone()).collect(),
        parameters: storage.parameters.clone(),
        tablespace: storage.tablespace.clone(),
        predicate: predicate.clone(),
        table: Relation { name, only: false },
        name: None,
        include: Vec::new(),
        unique: false,
        nulls_equal: false,
        concurrently: false,
        if_not_exists: false,
    };
    let mut index = IndexDescriptor {
        constraint: true,
        exclusion: keys.iter().map(|(_, operator)| operator.symbol.clone()).collect(),
        deferrable: constraint.attributes.is_deferrable(),
        deferred: constraint.attributes.is_deferred(),
        ..index_keys::describe(ctx, &table, &create)?
    };
    for name in &storage.include {
        index.include.push(index_keys::column(&table, name).map_err(|_| undefined_key_column(name))?.0);
    }
    for (_, operator) in keys {
        if let Some(schema) = operator.schema.as_deref().filter(|schema| !ctx.names().has_schema(schema)) {
            return Err(no_schema(schema));
        }
    }
    check(&table, &index)?;
    index.name = match &constraint.name {
        Some(name) => {
            ctx.catalog().check_free(&table.schema, name)?;
            constraint_name(&table, Some(name.clone()), "")?
        }
        None => index_keys::made_index_name(ctx, &table, &index)?,
    };
    let (table, id) = index::add(ctx, &table, index).await?;
    fill_index(ctx, &table, id).await
}
