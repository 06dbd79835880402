//! `satisfies_hash_partition(table, modulus, remainder, key..)`, which is the constraint of a hash partition.

use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::PartitionStrategy;
use isochrone_types::{Datum, Error, Settings, Type};

use super::Binder;
use super::rows::computed;
use crate::expr::Expr;
use crate::writes::references::alike;

pub(super) const NAME: &str = "satisfies_hash_partition";
/// The types of the arguments before the key.
const FIXED: [Type; 3] = [Type::Oid, Type::Int4, Type::Int4];

fn satisfies(
    catalog: &CatalogSnapshot,
    fixed: &[Datum],
    (key, types): (&[Datum], &[Type]),
    settings: &Settings,
) -> Result<bool, Error> {
    let &[Datum::Oid(table), Datum::Int4(modulus), Datum::Int4(remainder)] = fixed else { return Ok(false) };
    if !(0..modulus).contains(&remainder) {
        return Err(Error::invalid_parameter(
            "the remainder must be at least zero, and less than the modulus",
        ));
    }
    let Some(map) = catalog.partition_map(table).filter(|map| map.key.strategy == PartitionStrategy::Hash)
    else {
        let name = settings.catalog.name(Type::Regclass, table);
        return Err(Error::invalid_parameter(format!("\"{name}\" is not partitioned by hash")));
    };
    let wanted = map.key.parts.iter().map(|part| part.ty);
    let fits = |(a, b): (Type, &Type)| if a.is_integer() { a == *b } else { alike(a, *b) };
    if key.len() != wanted.len() || !wanted.clone().zip(types.iter().cycle()).all(fits) {
        let wanted = Vec::from_iter(wanted.map(|ty| ty.to_string())).join(", ");
        return Err(Error::invalid_parameter(format!("the partition key has the types ({wanted})")));
    }
    Ok(map.hash(key, settings)? % modulus as u64 == remainder as u64)
}

impl Binder<'_> {
    /// There are more arguments than the fixed ones. `is_spread`: the last is the key as an array.
    pub(super) fn hash_partition_call(&mut self, args: Vec<Expr>, is_spread: bool) -> Result<Expr, Error> {
        let (catalog, mut typed) = (self.hierarchies()?.clone(), Vec::new());
        for (n, arg) in args.into_iter().enumerate() {
            let ty =
                FIXED.get(n).copied().unwrap_or(if arg.ty == Type::Unknown { Type::Text } else { arg.ty });
            typed.push(self.coerce(arg, ty)?);
        }
        let element = |arg: &Expr| arg.ty.element().filter(|_| is_spread).unwrap_or(arg.ty);
        let types = Vec::from_iter(typed[FIXED.len()..].iter().map(element));
        Ok(computed(NAME, typed, Type::Bool, move |args, cx| {
            let key = match &args[FIXED.len()..] {
                [Datum::Array(key)] if is_spread => &key.items[..],
                key => key,
            };
            satisfies(&catalog, &args[..FIXED.len()], (key, &types), cx.settings).map(Datum::Bool)
        }))
    }
}
