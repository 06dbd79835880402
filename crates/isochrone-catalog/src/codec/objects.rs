//! [`SchemaObject`]s as bytes, since cluster version [`isochrone_base::version::SCHEMA_FEATURES`].

use isochrone_base::codec::{DecodeError, Reader, put_u64};
use isochrone_syntax::ast::{CastMethod, CastUse};

use super::collations;
use super::records::{get_choice, get_flags, get_ids, get_list, put_choice, put_flags, put_ids, put_list};
use super::{VERSION, get_str, get_type, put_str, put_type, text_search};
use crate::objects::{Cast, Definition, ExtendedStatistics, Operator, SchemaObject};
use crate::regions::{Region, Regions};

/// The kind of the descriptor.
pub(super) const OBJECT: u8 = 130;

/// The tags of definitions.
const OPERATOR: u8 = 130;
const CAST: u8 = 131;
const STATISTICS: u8 = 132;
/// These two need cluster version [`isochrone_base::version::GROUP_GRANTS`].
const CONSUMER_GROUP: u8 = 133;
const TRANSACTIONAL_ID: u8 = 134;
/// It needs cluster version [`isochrone_base::version::REGIONS`].
const REGIONS: u8 = 170;

/// By their stored numbers.
const CAST_USES: [CastUse; 3] = [CastUse::Explicit, CastUse::Assignment, CastUse::Implicit];

/// The bytes of an object.
pub fn encode_object(object: &SchemaObject) -> Vec<u8> {
    let mut out = vec![VERSION, OBJECT];
    put_u64(&mut out, object.oid.into());
    put_u64(&mut out, object.schema.into());
    put_str(&mut out, &object.name);
    match &object.definition {
        Definition::Operator(operator) => put_operator(&mut out, operator),
        Definition::Collation(collation) => collations::put_definition(&mut out, collation),
        Definition::Cast(cast) => put_cast(&mut out, cast),
        Definition::Dictionary(dictionary) => text_search::put_dictionary(&mut out, dictionary),
        Definition::Configuration(mapping) => text_search::put_configuration(&mut out, mapping),
        Definition::Statistics(statistics) => put_statistics(&mut out, statistics),
        Definition::ConsumerGroup => out.push(CONSUMER_GROUP),
        Definition::TransactionalId => out.push(TRANSACTIONAL_ID),
        Definition::Regions(regions) => put_regions(&mut out, regions),
    }
    out
}

pub(super) fn get_object(r: &mut Reader) -> Result<SchemaObject, DecodeError> {
    let (oid, schema, name) = (r.u32()?, r.u32()?, get_str(r)?);
    let definition = match r.u8()? {
        OPERATOR => Definition::Operator(get_operator(r)?),
        collations::COLLATION => Definition::Collation(collations::get_definition(r)?),
        CAST => Definition::Cast(get_cast(r)?),
        text_search::DICTIONARY => Definition::Dictionary(text_search::get_dictionary(r)?),
        text_search::CONFIGURATION => Definition::Configuration(text_search::get_configuration(r)?),
        STATISTICS => Definition::Statistics(get_statistics(r)?),
        CONSUMER_GROUP => Definition::ConsumerGroup,
        TRANSACTIONAL_ID => Definition::TransactionalId,
        REGIONS => Definition::Regions(get_regions(r)?),
        _ => return Err(DecodeError::Invalid("kind of object")),
    };
    Ok(SchemaObject { oid, schema, name, definition })
}

fn put_operator(out: &mut Vec<u8>, o: &Operator) {
    out.push(OPERATOR);
    put_flags(out, [o.hashes, o.merges]);
    for oid in [o.operands, [o.result, o.function], o.partners, o.estimators].concat() {
        put_u64(out, oid.into());
    }
}

fn get_operator(r: &mut Reader) -> Result<Operator, DecodeError> {
    let [hashes, merges] = get_flags(r)?;
    Ok(Operator {
        operands: [r.u32()?, r.u32()?],
        result: r.u32()?,
        function: r.u32()?,
        partners: [r.u32()?, r.u32()?],
        estimators: [r.u32()?, r.u32()?],
        hashes,
        merges,
    })
}

fn put_cast(out: &mut Vec<u8>, cast: &Cast) {
    out.push(CAST);
    put_type(out, cast.source);
    put_type(out, cast.target);
    put_choice(out, &CAST_USES, cast.context);
    let method = match cast.method {
        CastMethod::Binary => 0,
        CastMethod::InOut => 1,
        CastMethod::Function(oid) => oid,
    };
    put_u64(out, method.into());
}

fn get_cast(r: &mut Reader) -> Result<Cast, DecodeError> {
    Ok(Cast {
        source: get_type(r)?,
        target: get_type(r)?,
        context: get_choice(r, &CAST_USES)?,
        method: match r.u32()? {
            0 => CastMethod::Binary,
            1 => CastMethod::InOut,
            oid => CastMethod::Function(oid),
        },
    })
}

fn put_statistics(out: &mut Vec<u8>, statistics: &ExtendedStatistics) {
    out.push(STATISTICS);
    put_u64(out, statistics.table.into());
    put_ids(out, &statistics.columns);
    put_list(out, &statistics.expressions, |out, text| put_str(out, text));
    put_str(out, &statistics.kinds);
    put_ids(out, statistics.target.as_slice());
}

fn get_statistics(r: &mut Reader) -> Result<ExtendedStatistics, DecodeError> {
    Ok(ExtendedStatistics {
        table: r.u32()?,
        columns: get_ids(r)?,
        expressions: get_list(r, get_str)?,
        kinds: get_str(r)?,
        target: get_ids(r)?.pop(),
    })
}

fn put_regions(out: &mut Vec<u8>, regions: &Regions) {
    out.push(REGIONS);
    put_flags(out, [regions.has_default_placement]);
    out.push(regions.surviving_voters.unwrap_or(0));
    put_list(out, &regions.list, |out, region| {
        put_u64(out, region.oid.into());
        put_str(out, &region.name);
    });
}

fn get_regions(r: &mut Reader) -> Result<Regions, DecodeError> {
    let ([has_default_placement], voters) = (get_flags(r)?, r.u8()?);
    let list = get_list(r, |r| Ok(Region { oid: r.u32()?, name: get_str(r)? }))?;
    if list.is_empty() {
        return Err(DecodeError::Invalid("regions"));
    }
    Ok(Regions { list, has_default_placement, surviving_voters: (voters > 0).then_some(voters) })
}
