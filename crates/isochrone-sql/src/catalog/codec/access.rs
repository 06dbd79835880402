//! Roles and grants as bytes, since cluster version [`isochrone_base::version::CATALOG`]. The layout: `docs/formats/catalog.md`.

use isochrone_base::codec::{DecodeError, Reader, put_u64};

use super::records::{get_choice, get_flags, get_list, put_choice, put_flags, put_list};
use super::{VERSION, get_i64, get_opt_str, get_str, put_i64, put_opt_str, put_str};
use crate::catalog::grants::{Acl, Grants, Kind};
use crate::catalog::roles::RoleDescriptor;

pub(super) const ROLE: u8 = 6;
pub(super) const GRANTS: u8 = 7;
/// By their stored numbers.
const KINDS: [Kind; 6] =
    [Kind::Table, Kind::Sequence, Kind::Schema, Kind::Database, Kind::Routine, Kind::Type];

/// The bytes of a role.
pub fn encode_role(role: &RoleDescriptor) -> Vec<u8> {
    let mut out = vec![VERSION, ROLE];
    put_u64(&mut out, role.oid.into());
    put_str(&mut out, &role.name);
    put_flags(&mut out, role.attributes);
    put_i64(&mut out, role.connections.into());
    put_opt_str(&mut out, role.verifier.as_deref());
    put_list(&mut out, role.valid_until.as_slice(), |out, until| put_i64(out, *until));
    put_list(&mut out, &Vec::from_iter(&role.member_of), |out, &(oid, admin)| {
        put_u64(out, (*oid).into());
        put_flags(out, [*admin]);
    });
    put_list(&mut out, &Vec::from_iter(&role.settings), |out, ((database, name), value)| {
        put_u64(out, (*database).into());
        put_str(out, name);
        put_str(out, value);
    });
    out
}

pub(super) fn get_role(r: &mut Reader) -> Result<RoleDescriptor, DecodeError> {
    Ok(RoleDescriptor {
        oid: r.u32()?,
        name: get_str(r)?,
        attributes: get_flags(r)?,
        connections: get_i64(r)? as i32,
        verifier: get_opt_str(r)?,
        valid_until: get_list(r, get_i64)?.pop(),
        member_of: get_list(r, |r| Ok((r.u32()?, get_flags(r)? == [true])))?.into_iter().collect(),
        settings: get_list(r, |r| Ok(((r.u32()?, get_str(r)?), get_str(r)?)))?.into_iter().collect(),
    })
}

/// The bytes of an object's owner and privileges.
pub fn encode_grants(grants: &Grants) -> Vec<u8> {
    let mut out = vec![VERSION, GRANTS];
    put_u64(&mut out, grants.oid.into());
    put_choice(&mut out, &KINDS, grants.kind);
    put_u64(&mut out, grants.owner.into());
    put_list(&mut out, grants.defaults_in.as_slice(), |out, schema| put_u64(out, (*schema).into()));
    put_list(&mut out, &Vec::from_iter(&grants.acls), |out, &(column, acl)| {
        put_u64(out, (*column).into());
        put_list(out, &acl.0, |out, item| item.iter().for_each(|n| put_u64(out, (*n).into())));
    });
    out
}

pub(super) fn get_grants(r: &mut Reader) -> Result<Grants, DecodeError> {
    let acl = |r: &mut Reader| get_list(r, |r| Ok([r.u32()?, r.u32()?, r.u32()?])).map(Acl);
    Ok(Grants {
        oid: r.u32()?,
        kind: get_choice(r, &KINDS)?,
        owner: r.u32()?,
        defaults_in: get_list(r, Reader::u32)?.pop(),
        acls: get_list(r, |r| Ok((r.u32()?, acl(r)?)))?.into_iter().collect(),
    })
}
