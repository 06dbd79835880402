//! `money`: cents in 64 bits, written as in the C locale (`-$1,234.50`). Beyond them 22003.

use super::{Packed, bytes, number};
use crate::text::is_space;
use crate::{Datum, Error, Numeric, Result, Settings};

pub(crate) fn cents(d: &Datum) -> i64 {
    number(bytes(d)) as i64
}

pub(crate) fn checked(cents: Option<i64>) -> Result<Datum> {
    cents.map(|n| Packed::Money.numbered(n as u64)).ok_or_else(|| Error::out_of_range("money"))
}

pub(super) fn from_number(d: &Datum) -> Result<Datum> {
    match d {
        Datum::Numeric(n) if !n.is_finite() => Err(Error::unsupported(format!("{n} as money"))),
        Datum::Numeric(n) => checked(n.mul(&100i64.into())?.to_i64()),
        d => checked(d.as_i64().and_then(|n| n.checked_mul(100))),
    }
}

/// 0A000 if the session's locale may write amounts otherwise.
pub(super) fn check_locale(settings: &Settings) -> Result<()> {
    if settings.foreign_locales.money {
        return Err(Error::unsupported("the text of money with this value of lc_monetary")
            .with_hint("Set lc_monetary to 'C'."));
    }
    Ok(())
}

pub(super) fn parse(text: &str) -> Result<Datum> {
    let is_mark = |c| is_space(c) || c == '$';
    let unmarked = text.trim_start_matches(is_mark);
    let amount = unmarked.strip_prefix(['-', '+', '(']).unwrap_or(unmarked).trim_start_matches(is_mark);
    let digits = amount.trim_end_matches(|c| is_mark(c) || "-+)".contains(c)).replace(',', "");
    if !digits.replacen('.', "", 1).bytes().all(|b| b.is_ascii_digit()) {
        return Err(Error::invalid_input("money", text));
    }
    from_number(
        &Numeric::parse(&format!("{}0{digits}", if text.contains(['-', '(']) { "-" } else { "" }))?.into(),
    )
}

pub(super) fn text(cents: i64) -> String {
    let mut whole = (cents.unsigned_abs() / 100).to_string();
    for at in (1..=whole.len()).rev().step_by(3).skip(1) {
        whole.insert(at, ',');
    }
    format!("{}${whole}.{:02}", if cents < 0 { "-" } else { "" }, cents.unsigned_abs() % 100)
}
