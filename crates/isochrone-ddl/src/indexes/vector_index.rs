//! The definition and maintenance of `hnsw` and `ivfflat` indexes, whose layout and invariants are in
//! [`isochrone_catalog::vector_index`].

mod edit;
mod job;
mod maintenance;

use isochrone_catalog::descriptor::{AccessMethod, IndexDescriptor, TableDescriptor};
use isochrone_catalog::vector_index::parameter;
use isochrone_types::{Error, Packed, SqlState, Type};

pub use self::job::VectorMaintenance;
pub use self::maintenance::{Target, maintain};

/// Refuses the keys and parameters that pgvector refuses, so that a dump loads there too.
pub(crate) fn check(table: &TableDescriptor, index: &IndexDescriptor) -> Result<(), Error> {
    let Some(ty) = table.key_types(index).next().filter(|_| index.method.is_vector()) else { return Ok(()) };
    let method = index.method.name();
    let dimensions_max = match ty {
        Type::Dimensioned(Packed::Vector, _) => 2_000,
        Type::Dimensioned(Packed::Halfvec, _) => 4_000,
        Type::Dimensioned(..) => i32::MAX,
        Type::Bit(Some(_)) => 64_000,
        Type::Varbit(_) => {
            let message = format!("type not supported for {method} index");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        _ => return Err(Error::invalid_parameter("column does not have dimensions")),
    };
    if ty.typmod() > dimensions_max {
        let message = format!("column cannot have more than {dimensions_max} dimensions for {method} index");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let value = |name, default| parameter(index, name).unwrap_or(default);
    if index.method == AccessMethod::Hnsw && value("ef_construction", 64.0) < 2.0 * value("m", 16.0) {
        return Err(Error::invalid_parameter("ef_construction must be greater than or equal to 2 * m"));
    }
    Ok(())
}
