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

/// A number below 1,000 in English.
fn small_words(n: usize) -> String {
    const SMALL: &str = "zero one two three four five six seven eight nine ten eleven twelve thirteen fourteen \
        fifteen sixteen seventeen eighteen nineteen";
    const TENS: [&str; 8] = ["twenty", "thirty", "forty", "fifty", "sixty", "seventy", "eighty", "ninety"];
    match (n, n % 100) {
        (0..20, _) => SMALL.split(' ').nth(n).unwrap_or_default().to_owned(),
        (20..100, _) if n.is_multiple_of(10) => TENS[n / 10 - 2].to_owned(),
        (20..100, _) => format!("{} {}", TENS[n / 10 - 2], small_words(n % 10)),
        (_, 0) => format!("{} hundred", small_words(n / 100)),
        (_, rest @ 1..20) => format!("{} hundred and {}", small_words(n / 100), small_words(rest)),
        (_, rest) => format!("{} hundred {}", small_words(n / 100), small_words(rest)),
    }
}

/// An amount in English, with PostgreSQL's spacing.
pub(crate) fn words(amount: i64) -> String {
    const GROUPS: [&str; 6] = ["", " thousand ", " million ", " billion ", " trillion ", " quadrillion "];
    let (dollars, cents) = (amount.unsigned_abs() / 100, amount.unsigned_abs() % 100);
    let mut out = String::from(if amount < 0 { "minus " } else { "" });
    for (power, name) in GROUPS.iter().enumerate().rev() {
        let group = dollars / 1_000u64.pow(power as u32) % 1_000;
        if group > 0 || (power, dollars) == (0, 0) {
            out += &(small_words(group as usize) + name);
        }
    }
    let plural = |n| if n == 1 { "" } else { "s" };
    out += &format!(" dollar{} and {} cent{}", plural(dollars), small_words(cents as usize), plural(cents));
    out[..1].make_ascii_uppercase();
    out
}
