//! Publications, and a table's record of replication. The layout: `docs/formats/log.md`.

use isochrone_base::codec::{DecodeError, Reader, put_u64};

use super::records::{get_flags, get_ids, get_list, put_flags, put_ids};
use super::{VERSION, get_opt_str, get_str, put_opt_str, put_str};
use crate::publication::{Identity, Listing, Publication, Replication};

/// The kind of the descriptor, and the tag of the record.
pub(super) const PUBLICATION: u8 = 0x50;

/// The bytes of a publication.
pub fn encode_publication(p: &Publication) -> Vec<u8> {
    let mut out = vec![VERSION, PUBLICATION];
    put_flags(&mut out, [p.all_tables, p.via_root, p.sends_generated]);
    put_flags(&mut out, p.operations);
    put_u64(&mut out, p.oid.into());
    put_u64(&mut out, p.owner.into());
    put_str(&mut out, &p.name);
    put_ids(&mut out, &Vec::from_iter(p.schemas.iter().copied()));
    out
}

pub(super) fn get_publication(r: &mut Reader) -> Result<Publication, DecodeError> {
    let ([all_tables, via_root, sends_generated], operations, oid, owner) =
        (get_flags(r)?, get_flags(r)?, r.u32()?, r.u32()?);
    Ok(Publication {
        all_tables,
        via_root,
        sends_generated,
        operations,
        oid,
        owner,
        name: get_str(r)?,
        schemas: get_ids(r)?.into_iter().collect(),
    })
}

pub(super) fn put_record(out: &mut Vec<u8>, replication: &Replication) {
    let identity = match replication.identity {
        Identity::Default => 0,
        Identity::Nothing => 1,
        Identity::Full => 2,
        Identity::Index(id) => 3 + u64::from(id),
    };
    put_u64(out, identity);
    put_u64(out, replication.listings.len() as u64);
    for (publication, listing) in &replication.listings {
        put_u64(out, (*publication).into());
        put_u64(out, listing.oid.into());
        put_ids(out, &listing.columns);
        put_opt_str(out, listing.filter.as_deref());
    }
}

pub(super) fn get_record(r: &mut Reader) -> Result<Replication, DecodeError> {
    let identity = match r.u32()? {
        0 => Identity::Default,
        1 => Identity::Nothing,
        2 => Identity::Full,
        n => Identity::Index(n - 3),
    };
    let listings = get_list(r, |r| {
        Ok((r.u32()?, Listing { oid: r.u32()?, columns: get_ids(r)?, filter: get_opt_str(r)? }))
    })?;
    Ok(Replication { identity, is_unlogged: false, listings: listings.into_iter().collect() })
}
