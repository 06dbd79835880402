//! `crypt` and `gen_salt` of pgcrypto: bcrypt, MD5 crypt, and both kinds of DES crypt.
//!
//! Failure: 22023 for a salt, an algorithm or a count that is not valid.

use base64::Engine;
use base64::alphabet::{BCRYPT, CRYPT};
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use blowfish::Blowfish;

use super::args::{int4, short_text, text};
use super::registry::*;
use crate::{Datum, Error, EvalContext, Result, Settings, SqlState};

const BCRYPT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
const BCRYPT_COSTS: std::ops::RangeInclusive<i32> = 4..=31;
const BCRYPT_KEY_BYTES_MAX: usize = 72;
/// MD5 and DES cannot be interrupted, so their work is bounded.
const PASSWORD_BYTES_MAX: usize = 16 << 10;
const DES_ROUNDS_MAX: usize = 1 << 20;

fn invalid_salt() -> Error {
    Error::invalid_parameter("invalid salt")
}

/// The rounds are run here, since the highest cost takes days and must be open to a cancel.
fn bcrypt(password: &str, setting: &str, settings: &Settings) -> Result<String> {
    let (head, salt) = setting.get(..7).zip(setting.get(7..29)).ok_or_else(invalid_salt)?;
    let cost =
        BCRYPT_COSTS.into_iter().find(|cost| head[4..] == format!("{cost:02}$")).ok_or_else(invalid_salt)?;
    let salt = BCRYPT_BASE64.decode(salt).map_err(|_| invalid_salt())?;
    let key = Vec::from_iter(password.bytes().chain([0]).take(BCRYPT_KEY_BYTES_MAX));
    let mut state = Blowfish::bc_init_state();
    state.salted_expand_key(&salt, &key);
    for _ in 0..1u32 << cost {
        settings.interrupt.check()?;
        state.bc_expand_key(&key);
        state.bc_expand_key(&salt);
    }
    let mut hash = Vec::new();
    for block in b"OrpheanBeholderScryDoubt".as_chunks::<4>().0.as_chunks::<2>().0 {
        let block = (0..64).fold(block.map(u32::from_be_bytes), |halves, _| state.bc_encrypt(halves));
        hash.extend(block.into_iter().flat_map(u32::to_be_bytes));
    }
    Ok(format!("{head}{}{}", BCRYPT_BASE64.encode(salt), BCRYPT_BASE64.encode(&hash[..23])))
}

/// The lowest digits of a number in crypt's base 64, the least significant first.
fn digits(number: u64, count: usize) -> String {
    (0..count).map(|n| char::from(CRYPT.as_str().as_bytes()[(number >> (6 * n)) as usize % 64])).collect()
}

/// The value of such a digit. Any other character counts as zero.
fn digit_value(digit: char) -> usize {
    CRYPT.as_str().find(digit).unwrap_or(0)
}

fn check_limit(what: &str, value: usize, max: usize) -> Result<()> {
    if value > max {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("crypt takes at most {max} {what}"),
        ));
    }
    Ok(())
}

#[allow(deprecated, reason = "stored hashes of these algorithms must still be checked")]
fn older_hash(password: &str, setting: &str) -> Result<String> {
    check_limit("bytes of password with this algorithm", password.len(), PASSWORD_BYTES_MAX)?;
    // `pwhash` overflows on a control character in a salt.
    let is_printable = |salt: &&str| salt.bytes().all(|byte| byte.is_ascii_graphic());
    let hash = if let Some(rest) = setting.strip_prefix("$1$") {
        let salt = rest.split('$').next().filter(is_printable).ok_or_else(invalid_salt)?;
        pwhash::md5_crypt::hash_with(pwhash::HashSetup { salt: Some(salt), rounds: None }, password)
    } else if setting.starts_with('_') {
        let setting = setting.get(..9).filter(is_printable).ok_or_else(invalid_salt)?;
        let rounds = setting[1..5].chars().rev().fold(0, |n, digit| n * 64 + digit_value(digit));
        check_limit("rounds of DES", rounds, DES_ROUNDS_MAX)?;
        pwhash::bsdi_crypt::hash_with(setting, password)
    } else {
        // Applications lock an account with a hash like `!locked`, which must compare unequal and not fail.
        let salt = setting.get(..2).filter(|s| s.is_ascii()).ok_or_else(invalid_salt)?;
        let valid: String = salt.chars().map(|digit| digits(digit_value(digit) as u64, 1)).collect();
        pwhash::unix_crypt::hash_with(&valid, password).map(|hash| format!("{salt}{}", &hash[2..]))
    };
    hash.map_err(|_| invalid_salt())
}

fn crypt(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let (password, setting) = (text(&a[0])?, text(&a[1])?);
    let hash = match setting.get(..4) {
        Some("$2x$") if !password.is_ascii() => {
            Err(Error::unsupported("$2x$ with a password that is not ASCII"))
        }
        Some("$2a$" | "$2x$") => bcrypt(password, setting, c.settings),
        _ if setting.starts_with("$2$") => Err(invalid_salt()),
        _ => older_hash(password, setting),
    };
    hash.map(Datum::text)
}

fn gen_salt(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let count = a.get(1).map(int4).transpose()?.filter(|count| *count != 0);
    let random = |count| digits((c.random)(), count);
    let salt = match &*short_text(&a[0])?.to_ascii_lowercase() {
        "bf" => count.or(Some(6)).filter(|cost| BCRYPT_COSTS.contains(cost)).map(|cost| {
            let salt = [(c.random)(), (c.random)()].map(u64::to_be_bytes);
            format!("$2a${cost:02}${}", BCRYPT_BASE64.encode(salt.as_flattened()))
        }),
        "md5" => matches!(count, None | Some(1_000)).then(|| format!("$1${}", random(8))),
        "des" => matches!(count, None | Some(25)).then(|| random(2)),
        "xdes" => count
            .or(Some(725))
            .filter(|rounds| rounds % 2 == 1 && *rounds < 1 << 24)
            .map(|rounds| format!("_{}{}", digits(rounds as u64, 4), random(4))),
        _ => return Err(Error::invalid_parameter("gen_salt: the algorithm must be bf, md5, xdes or des")),
    };
    salt.map(Datum::text)
        .ok_or_else(|| Error::invalid_parameter("gen_salt: the number of rounds is not valid"))
}

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("crypt", &[TEXT, TEXT], TEXT, crypt),
    sig("gen_salt", &[TEXT], TEXT, gen_salt).volatile(),
    sig("gen_salt", &[TEXT, I4], TEXT, gen_salt).volatile(),
];
