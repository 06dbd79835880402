//! Digests, and what the extensions pgcrypto and uuid-ossp make of them. An algorithm that is not here is 22023.

use hmac::digest::block_api::BlockSizeUser;
use hmac::{KeyInit, Mac, SimpleHmac};
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

use super::args::*;
use super::registry::*;
use super::uuids::EPOCH_TICKS;
use crate::work::STEP_BYTES;
use crate::{Datum, Error, EvalContext, Result};

type Ctx<'a> = EvalContext<'a>;
type Hash = fn(&[&[u8]], &Ctx<'_>) -> Result<Vec<u8>>;
type Sign = fn(&[u8], &[u8], &Ctx<'_>) -> Result<Vec<u8>>;

/// The digest of the parts in a row.
fn hash<D: Digest>(parts: &[&[u8]], c: &Ctx<'_>) -> Result<Vec<u8>> {
    let mut state = D::new();
    for piece in parts.iter().flat_map(|part| part.chunks(STEP_BYTES)) {
        c.settings.interrupt.check()?;
        state.update(piece);
    }
    Ok(state.finalize().to_vec())
}

fn sign<D: Digest + BlockSizeUser>(key: &[u8], message: &[u8], c: &Ctx<'_>) -> Result<Vec<u8>> {
    // The library would hash a long key too, but could not be interrupted.
    let key = if key.len() > D::block_size() { hash::<D>(&[key], c)? } else { key.to_vec() };
    let mut state = SimpleHmac::<D>::new_from_slice(&key).expect("a key may have any length");
    for piece in message.chunks(STEP_BYTES) {
        c.settings.interrupt.check()?;
        state.update(piece);
    }
    Ok(state.finalize().into_bytes().to_vec())
}

/// The bytes of a text or a `bytea`.
fn content(d: &Datum) -> Result<&[u8]> {
    d.as_str().map_or_else(|| bytes(d), |s| Ok(s.as_bytes()))
}

fn plain<D: Digest>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    hash::<D>(&[content(&a[0])?], c).map(Datum::bytes)
}

fn md5_hex(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let mut out = Vec::new();
    crate::text::write_hex(&hash::<md5::Md5>(&[content(&a[0])?], c)?, &mut out);
    Ok(Datum::text(String::from_utf8_lossy(&out)))
}

/// A checksum, by a function that continues one over more bytes.
fn checksum(of: &Datum, append: fn(u32, &[u8]) -> u32, c: &Ctx<'_>) -> Result<Datum> {
    let step = |sum, piece| c.settings.interrupt.check().map(|()| append(sum, piece));
    bytes(of)?.chunks(STEP_BYTES).try_fold(0, step).map(|sum| Datum::Int8(sum.into()))
}

fn crc32_append(sum: u32, more: &[u8]) -> u32 {
    let mut state = crc32fast::Hasher::new_with_initial(sum);
    state.update(more);
    state.finalize()
}

/// The digest and the HMAC of the algorithm of this name.
fn algorithm(name: &Datum) -> Result<(Hash, Sign)> {
    Ok(match &*short_text(name)?.to_ascii_lowercase().replace("sha-", "sha") {
        "md5" => (hash::<md5::Md5>, sign::<md5::Md5>),
        "sha1" => (hash::<sha1::Sha1>, sign::<sha1::Sha1>),
        "sha224" => (hash::<Sha224>, sign::<Sha224>),
        "sha256" => (hash::<Sha256>, sign::<Sha256>),
        "sha384" => (hash::<Sha384>, sign::<Sha384>),
        "sha512" => (hash::<Sha512>, sign::<Sha512>),
        other => return Err(Error::invalid_parameter(format!("no such hash algorithm: \"{other}\""))),
    })
}

fn digest(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    algorithm(&a[1])?.0(&[content(&a[0])?], c).map(Datum::bytes)
}

fn hmac(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    algorithm(&a[2])?.1(content(&a[1])?, content(&a[0])?, c).map(Datum::bytes)
}

/// The first 16 bytes, with the version and the variant of RFC 4122.
pub(super) fn uuid(bytes: &[u8], version: u8) -> Datum {
    let mut u: [u8; 16] = std::array::from_fn(|i| bytes[i]);
    (u[6], u[8]) = (u[6] & 0x0f | version << 4, u[8] & 0x3f | 0x80);
    Datum::Uuid(u)
}

pub(super) fn random_uuid(_: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    Ok(uuid([(c.random)(), (c.random)()].map(u64::to_be_bytes).as_flattened(), 4))
}

fn random_bytes(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let length @ 1..=1_024 = int4(&a[0])? else {
        return Err(Error::new(
            crate::SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION,
            "the length must be from 1 to 1024",
        ));
    };
    Ok(Datum::bytes(
        std::iter::repeat_with(c.random).flat_map(u64::to_be_bytes).take(length as usize).collect::<Vec<_>>(),
    ))
}

/// The node is a random multicast address.
fn time_uuid(_: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let t = (c.clock)().wrapping_mul(10).wrapping_add(EPOCH_TICKS).to_be_bytes();
    Ok(uuid(&[&t[4..], &t[2..4], &t[..2], &((c.random)() | 3 << 40).to_be_bytes()].concat(), 1))
}

fn name_uuid<D: Digest, const VERSION: u8>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let Datum::Uuid(namespace) = &a[0] else { return Err(Error::internal("a uuid was expected")) };
    Ok(uuid(&hash::<D>(&[namespace, content(&a[1])?], c)?, VERSION))
}

fn namespace<const N: u128>(_: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(Datum::Uuid((0x6ba7_b810_9dad_11d1_80b4_00c0_4fd4_30c8 + (N << 96)).to_be_bytes()))
}

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("md5", &[TEXT], TEXT, md5_hex),
    sig("md5", &[BYTEA], TEXT, md5_hex),
    sig("sha224", &[BYTEA], BYTEA, plain::<Sha224>),
    sig("sha256", &[BYTEA], BYTEA, plain::<Sha256>),
    sig("sha384", &[BYTEA], BYTEA, plain::<Sha384>),
    sig("sha512", &[BYTEA], BYTEA, plain::<Sha512>),
];

pub(super) const RECENT: &[Sig] = &[
    sig("crc32", &[BYTEA], I8, |a, c| checksum(&a[0], crc32_append, c)),
    sig("crc32c", &[BYTEA], I8, |a, c| checksum(&a[0], crc32c::crc32c_append, c)),
];

pub(super) const OF_PGCRYPTO: &[Sig] = &[
    sig("digest", &[TEXT, TEXT], BYTEA, digest),
    sig("digest", &[BYTEA, TEXT], BYTEA, digest),
    sig("hmac", &[TEXT, TEXT, TEXT], BYTEA, hmac),
    sig("hmac", &[BYTEA, BYTEA, TEXT], BYTEA, hmac),
    sig("gen_random_bytes", &[I4], BYTEA, random_bytes).volatile(),
    sig("gen_random_uuid", &[], UUID, random_uuid).volatile(),
];

pub(super) const OF_UUID_OSSP: &[Sig] = &[
    sig("uuid_generate_v1", &[], UUID, time_uuid).volatile(),
    sig("uuid_generate_v1mc", &[], UUID, time_uuid).volatile(),
    sig("uuid_generate_v3", &[UUID, TEXT], UUID, name_uuid::<md5::Md5, 3>),
    sig("uuid_generate_v4", &[], UUID, random_uuid).volatile(),
    sig("uuid_generate_v5", &[UUID, TEXT], UUID, name_uuid::<sha1::Sha1, 5>),
    sig("uuid_nil", &[], UUID, |_, _| Ok(Datum::Uuid([0; 16]))),
    sig("uuid_ns_dns", &[], UUID, namespace::<0>),
    sig("uuid_ns_url", &[], UUID, namespace::<1>),
    sig("uuid_ns_oid", &[], UUID, namespace::<2>),
    sig("uuid_ns_x500", &[], UUID, namespace::<4>),
];
