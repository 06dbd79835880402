//! Roles and grants as bytes, since cluster version [`isochrone_base::version::CATALOG`]. The layout: `docs/formats/catalog.md`.

use std::collections::BTreeMap;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};

use super::records::{
    get_choice, get_flags, get_ids, get_list, get_view, put_choice, put_flags, put_ids, put_list, put_view,
};
use super::{VERSION, get_i64, get_opt_str, get_str, put_i64, put_opt_str, put_str};
use crate::descriptor::{Policy, RowSecurity};
use crate::etcd::KEY_ACCESS;
use crate::grants::{Acl, Grants, Kind, MAINTAIN, OWNER};
use crate::roles::{Keys, Membership, RoleDescriptor, RoleGrant, SUPERUSER};

pub(super) const ROLE: u8 = 6;
pub(super) const GRANTS: u8 = 7;
/// By their stored numbers.
const KINDS: [Kind; 8] = [
    Kind::Table,
    Kind::Sequence,
    Kind::Schema,
    Kind::Database,
    Kind::Routine,
    Kind::Type,
    Kind::Object,
    Kind::LargeObject,
];

/// The bytes of a role.
pub fn encode_role(role: &RoleDescriptor) -> Vec<u8> {
    let mut out = vec![VERSION, ROLE];
    put_u64(&mut out, role.oid.into());
    put_str(&mut out, &role.name);
    put_flags(&mut out, role.attributes);
    put_i64(&mut out, role.connections.into());
    put_opt_str(&mut out, role.verifier.as_deref());
    put_list(&mut out, role.valid_until.as_slice(), |out, until| put_i64(out, *until));
    put_memberships(&mut out, &role.member_of);
    put_list(&mut out, &Vec::from_iter(&role.settings), |out, ((database, name), value)| {
        put_u64(out, (*database).into());
        put_str(out, name);
        put_str(out, value);
    });
    let verifier_sha512 = role.verifier.as_ref().and(role.verifier_sha512.as_ref());
    let has_comment = !role.comment.is_empty() || verifier_sha512.is_some();
    let has_more = !role.keys.is_empty() || has_comment;
    out.extend((role.is_displaced || has_more).then_some(u8::from(role.is_displaced)));
    if has_more {
        put_list(&mut out, &Vec::from_iter(&role.keys), |out, ((key, end), access)| {
            [key, end].into_iter().for_each(|bytes| put_bytes(out, bytes));
            out.push(**access);
        });
    }
    if has_comment {
        put_str(&mut out, &role.comment);
    }
    verifier_sha512.into_iter().for_each(|verifier| put_str(&mut out, verifier));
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
        member_of: get_memberships(r)?,
        settings: get_list(r, |r| Ok(((r.u32()?, get_str(r)?), get_str(r)?)))?.into_iter().collect(),
        is_displaced: r.remaining() > 0 && r.u8()? == 1,
        keys: if r.remaining() > 0 {
            get_list(r, get_keys)?.into_iter().collect()
        } else {
            Default::default()
        },
        comment: if r.remaining() > 0 { get_str(r)? } else { String::new() },
        verifier_sha512: (r.remaining() > 0).then(|| get_str(r)).transpose()?,
    })
}

fn put_memberships(out: &mut Vec<u8>, memberships: &BTreeMap<u32, Membership>) {
    let grants = memberships.iter().flat_map(|(group, all)| all.0.iter().map(move |grant| (group, grant)));
    put_list(out, &Vec::from_iter(grants), |out, &(group, (grantor, grant))| {
        let (RoleGrant { admin, inherit, set }, has_grantor) = (*grant, *grantor != SUPERUSER);
        put_u64(out, (*group).into());
        put_flags(out, [admin, !set, inherit.is_some(), inherit == Some(true), has_grantor]);
        if has_grantor {
            put_u64(out, (*grantor).into());
        }
    });
}

fn get_memberships(r: &mut Reader) -> Result<BTreeMap<u32, Membership>, DecodeError> {
    let grants = get_list(r, |r| {
        let (group, [admin, no_set, has_inherit, inherit, has_grantor]) = (r.u32()?, get_flags(r)?);
        let grantor = if has_grantor { r.u32()? } else { SUPERUSER };
        Ok((group, grantor, RoleGrant { admin, inherit: has_inherit.then_some(inherit), set: !no_set }))
    })?;
    let mut memberships: BTreeMap<u32, Membership> = BTreeMap::new();
    for (group, grantor, grant) in grants {
        memberships.entry(group).or_default().0.insert(grantor, grant);
    }
    Ok(memberships)
}

/// The bit of MAINTAIN is stored inverted for a table's owner, who has it in the rows of earlier releases.
fn invert_maintain(grants: &mut Grants) {
    if let Some(privileges) = grants.of_table_owner() {
        *privileges ^= MAINTAIN;
    }
}

fn get_keys(r: &mut Reader) -> Result<(Keys, u8), DecodeError> {
    let (keys, access) = ((r.key()?, r.key()?), r.u8()?);
    KEY_ACCESS.get(usize::from(access)).map(|_| (keys, access)).ok_or(DecodeError::Invalid("access to keys"))
}

/// The bytes of an object's owner and privileges.
pub fn encode_grants(grants: &Grants) -> Vec<u8> {
    let (mut out, mut grants) = (vec![VERSION, GRANTS], grants.clone());
    invert_maintain(&mut grants);
    put_u64(&mut out, grants.oid.into());
    put_choice(&mut out, &KINDS, grants.kind);
    put_u64(&mut out, grants.owner.into());
    put_list(&mut out, grants.defaults_in.as_slice(), |out, schema| put_u64(out, (*schema).into()));
    put_list(&mut out, &Vec::from_iter(&grants.acls), |out, &(column, acl)| {
        put_u64(out, (*column).into());
        put_list(out, &acl.0, |out, item| item[..3].iter().for_each(|n| put_u64(out, (*n).into())));
    });
    let grantors = || grants.acls.values().flat_map(|acl| &acl.0).map(|item| item[3]);
    if grantors().any(|grantor| grantor != OWNER) {
        grantors().for_each(|grantor| put_u64(&mut out, grantor.into()));
    }
    out
}

pub(super) fn get_grants(r: &mut Reader) -> Result<Grants, DecodeError> {
    let acl = |r: &mut Reader| get_list(r, |r| Ok([r.u32()?, r.u32()?, r.u32()?, OWNER])).map(Acl);
    let mut grants = Grants {
        oid: r.u32()?,
        kind: get_choice(r, &KINDS)?,
        owner: r.u32()?,
        defaults_in: get_list(r, Reader::u32)?.pop(),
        acls: get_list(r, |r| Ok((r.u32()?, acl(r)?)))?.into_iter().collect(),
    };
    if r.remaining() > 0 {
        for item in grants.acls.values_mut().flat_map(|acl| &mut acl.0) {
            item[3] = r.u32()?;
        }
    }
    invert_maintain(&mut grants);
    Ok(grants)
}

pub(super) fn put_row_security(out: &mut Vec<u8>, security: &RowSecurity) {
    put_flags(out, [security.enabled, security.forced]);
    put_list(out, &security.policies, |out, policy| {
        put_u64(out, policy.oid.into());
        put_str(out, &policy.name);
        out.push(policy.command as u8);
        put_flags(out, [policy.restrictive]);
        put_ids(out, &policy.roles);
        policy
            .conditions
            .iter()
            .for_each(|condition| put_list(out, condition.as_slice(), |out, c| put_view(out, c)));
    });
}

pub(super) fn get_row_security(r: &mut Reader) -> Result<RowSecurity, DecodeError> {
    let [enabled, forced] = get_flags(r)?;
    let condition = |r: &mut Reader| get_list(r, get_view).map(|mut one| one.pop().map(Into::into));
    let policies = get_list(r, |r| {
        Ok(Policy {
            oid: r.u32()?,
            name: get_str(r)?,
            command: r.u8()?.into(),
            restrictive: get_flags(r)? == [true],
            roles: get_ids(r)?,
            conditions: [condition(r)?, condition(r)?],
        })
    })?;
    Ok(RowSecurity { enabled, forced, policies })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grants::bits;

    #[test]
    fn memberships_of_earlier_releases_keep_their_bytes() {
        let earlier = [2, 20, 0, 21, 1];
        let mut memberships = get_memberships(&mut Reader::new(earlier.to_vec().into())).unwrap();
        assert_eq!(memberships[&20], Membership::plain());
        assert!(memberships[&21].is_admin() && !memberships[&21].is_recent());
        let mut bytes = Vec::new();
        put_memberships(&mut bytes, &memberships);
        assert_eq!(bytes, earlier);

        let grant = RoleGrant { admin: false, inherit: Some(false), set: false };
        memberships.entry(20).or_default().0.insert(30, grant);
        bytes.clear();
        put_memberships(&mut bytes, &memberships);
        assert_eq!(get_memberships(&mut Reader::new(bytes.into())).unwrap(), memberships);
    }

    #[test]
    fn in_the_grants_of_earlier_releases_only_the_owner_has_maintain() {
        let earlier = [VERSION, GRANTS, 99, 0, 10, 0, 1, 0, 2, 10, 127, 0, 20, 127, 0];
        let grants = get_grants(&mut Reader::new(earlier[2..].to_vec().into())).unwrap();
        assert_eq!(grants.acl(0).0, [[10, bits("arwdDxtm"), 0, OWNER], [20, bits("arwdDxt"), 0, OWNER]]);
        assert_eq!(encode_grants(&grants), earlier);
    }
}
