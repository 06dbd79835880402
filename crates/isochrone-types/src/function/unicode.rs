//! Text as Unicode: escapes, normal forms and identifiers.

use icu_properties::CodePointMapData;
use icu_properties::props::GeneralCategory;
use unicode_normalization::UnicodeNormalization;

use super::args::*;
use super::registry::*;
use crate::{Datum, Error, EvalContext, Result, Type};

type Ctx<'a> = EvalContext<'a>;

/// The characters of a text in which `escape` is doubled, or followed by `XXXX`, `+XXXXXX`, `uXXXX` or `UXXXXXXXX`.
/// 42601 for another escape or half a surrogate pair, 22023 for a number that is no character.
pub fn unescape_unicode(mut rest: &str, escape: char) -> impl Iterator<Item = Result<char>> {
    let mut codes = std::iter::from_fn(move || {
        let mut chars = rest.chars();
        let first = chars.next()?;
        rest = chars.as_str();
        let (from, to) = match chars.next() {
            _ if first != escape => return Some(Ok(first.into())),
            Some(second) if second == escape => {
                rest = chars.as_str();
                return Some(Ok(escape.into()));
            }
            Some('+') => (1, 7),
            Some('u') => (1, 5),
            Some('U') => (1, 9),
            _ => (0, 4),
        };
        let code =
            rest.get(from..to).and_then(|hex| hex.chars().try_fold(0, |n, c| Some(n << 4 | c.to_digit(16)?)));
        rest = rest.get(to..).unwrap_or_default();
        Some(code.ok_or_else(|| Error::syntax("invalid Unicode escape")))
    });
    std::iter::from_fn(move || {
        Some(codes.next()?.and_then(|code: u32| {
            let code = match code {
                0xd800..0xdc00 if let Some(Ok(low @ 0xdc00..0xe000)) = codes.next() => {
                    0x10000 + ((code & 0x3ff) << 10 | low & 0x3ff)
                }
                0xd800..0xe000 => return Err(Error::syntax("invalid Unicode surrogate pair")),
                _ => code,
            };
            char::from_u32(code)
                .filter(|_| code != 0)
                .ok_or_else(|| Error::invalid_parameter(format!("invalid Unicode code point: {code:04X}")))
        }))
    })
}

fn collect(mut chars: impl Iterator<Item = Result<char>>, c: &Ctx<'_>) -> Result<Datum> {
    let mut out = Text::new(c.settings);
    chars.try_for_each(|next| out.push_char(next?))?;
    out.finish()
}

fn normalize(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    // A run of combining marks is kept whole, and sorted.
    crate::work::admit(text(&a[0])?.len() * 16, c.settings)?;
    let chars = text(&a[0])?.chars().take_while(|_| c.settings.interrupt.check().is_ok());
    let normal = match &*a.get(1).map_or(Ok("nfc"), short_text)?.to_ascii_lowercase() {
        "nfc" => collect(chars.nfc().map(Ok), c),
        "nfd" => collect(chars.nfd().map(Ok), c),
        "nfkc" => collect(chars.nfkc().map(Ok), c),
        "nfkd" => collect(chars.nfkd().map(Ok), c),
        other => Err(Error::invalid_parameter(format!("invalid normalization form: {other}"))),
    };
    c.settings.interrupt.check().and(normal)
}

/// The version of the normal forms and of ICU4X's data.
fn version(_: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let (major, minor, _) = unicode_normalization::UNICODE_VERSION;
    Ok(format!("{major}.{minor}").into())
}

fn is_assigned(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let categories = CodePointMapData::<GeneralCategory>::new();
    for piece in crate::work::pieces(text(&a[0])?) {
        c.settings.interrupt.check()?;
        if piece.chars().any(|c| categories.get(c) == GeneralCategory::Unassigned) {
            return Ok(false.into());
        }
    }
    Ok(true.into())
}

fn parse_ident(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let whole = short_text(&a[0])?;
    let bad = || Error::invalid_parameter(format!("string is not a valid identifier: \"{whole}\""));
    let (mut rest, mut parts) = (whole, Vec::new());
    loop {
        rest = rest.trim_ascii_start();
        let mut pieces = Vec::new();
        while let Some(inside) = rest.strip_prefix('"') {
            let piece;
            (piece, rest) = inside.split_once('"').ok_or_else(bad)?;
            pieces.push(piece);
        }
        let mut name = pieces.join("\"");
        if pieces.is_empty() && !rest.starts_with(|c: char| c.is_ascii_digit() || c == '$') {
            name = rest
                .chars()
                .take_while(|c| c.is_ascii_alphanumeric() || "_$".contains(*c) || !c.is_ascii())
                .collect();
            name.make_ascii_lowercase();
            rest = &rest[name.len()..];
        }
        parts.push(Some(name).filter(|n| !n.is_empty()).ok_or_else(bad)?.into());
        match rest.trim_ascii_start().strip_prefix('.') {
            Some(next) => rest = next,
            None if !rest.trim_ascii().is_empty() && a.get(1).is_none_or(Datum::is_true) => return Err(bad()),
            None => return Ok(Datum::array(Type::Text, parts)),
        }
    }
}

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("unistr", &[TEXT], TEXT, |a, c| collect(unescape_unicode(text(&a[0])?, '\\'), c)),
    sig("normalize", &[TEXT], TEXT, normalize),
    sig("normalize", &[TEXT, TEXT], TEXT, normalize),
    sig("is_normalized", &[TEXT], BOOL, |a, c| Ok((normalize(a, c)? == a[0]).into())),
    sig("is_normalized", &[TEXT, TEXT], BOOL, |a, c| Ok((normalize(a, c)? == a[0]).into())),
    sig("parse_ident", &[TEXT], TEXTS, parse_ident),
    sig("parse_ident", &[TEXT, BOOL], TEXTS, parse_ident),
];

pub(super) const RECENT: &[Sig] = &[
    sig("icu_unicode_version", &[], TEXT, version),
    sig("unicode_assigned", &[TEXT], BOOL, is_assigned),
    sig("unicode_version", &[], TEXT, version),
];
