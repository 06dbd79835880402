//! Changed copies of documents. They are written as plain JSON and read again, which orders keys and bounds the depth.

use super::*;

/// Begins a member: a comma unless it is the first, and its key.
fn begin(key: &str, out: &mut Text) -> Result<()> {
    out.push(if out.as_str().ends_with(['[', '{']) { "" } else { "," })?;
    out.push(key)?;
    out.push(if key.is_empty() { "" } else { ":" })
}

fn put(key: &str, value: &str, out: &mut Text) -> Result<()> {
    begin(key, out)?;
    out.push(value)
}

fn container(d: &Datum) -> Result<&str> {
    Some(document(d)?)
        .filter(|v| !Kind::of(v).is_scalar())
        .ok_or_else(|| Error::invalid_parameter("cannot set or delete in a scalar"))
}

fn concat(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (both, mut out) = ([document(&a[0])?, document(&a[1])?], Text::new(c.settings));
    let (open, close) = if both.map(Kind::of) == [Kind::Object; 2] { ("{", "}") } else { ("[", "]") };
    out.push(open)?;
    for value in both {
        let inside = value.strip_prefix(open).and_then(|v| v.strip_suffix(close)).unwrap_or(value);
        if !inside.is_empty() {
            put("", inside, &mut out)?;
        }
    }
    out.push(close)?;
    write::finish(out, true)
}

/// The texts of a path or of a list of keys.
fn steps(d: &Datum) -> Result<&[Datum]> {
    match d {
        Datum::Array(a) if a.dimensions().len() > 1 => {
            Err(subscript_error("wrong number of array subscripts"))
        }
        Datum::Array(a) => Ok(&a.items),
        d => Ok(std::slice::from_ref(d)),
    }
}

fn remove_names(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    steps(&a[1])?;
    let (value, mut out) = (container(&a[0])?, Text::new(c.settings));
    out.push(&value[..1])?;
    'members: for m in members(value, &c.settings.interrupt) {
        let m = m?;
        for name in names(&a[1]) {
            if is_named(m, name, c)? {
                continue 'members;
            }
        }
        put(m.key, m.value, &mut out)?;
    }
    out.push(&value[value.len() - 1..])?;
    write::finish(out, true)
}

fn remove_element(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    expect(&a[0], Kind::Array)?;
    change(&[a[0].clone(), int4(&a[1])?.to_string().into()], Change::Delete, c)
}

/// What happens at the end of a path.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    Delete,
    Replace,
    ReplaceOrAdd,
    InsertBefore,
    InsertAfter,
}

/// The arguments are the document, the path and the new value.
fn change(a: &[Datum], how: Change, c: &Ctx<'_>) -> Result<Datum> {
    let (path, all, new) = (steps(&a[1])?, container(&a[0])?, a.get(2).map_or(Ok(""), document)?);
    let adds = !matches!(how, Change::Delete | Change::Replace);
    let mut value = all;
    for (n, step) in (1..).zip(path).filter(|_| adds || all.len() > 2) {
        let bad = |state, what| Error::new(state, format!("path element at position {n} is {what}"));
        let key = step.as_str().ok_or_else(|| bad(SqlState::NULL_VALUE_NOT_ALLOWED, "null"))?;
        let (found, keyed) = match Kind::of(value) {
            Kind::Object => (field((value, Directory::of(&a[0])), key, true, c.settings)?, true),
            Kind::Array => {
                let at = key
                    .trim_ascii_start()
                    .parse()
                    .map_err(|_| bad(SqlState::INVALID_TEXT_REPRESENTATION, "not an integer"))?;
                (element((value, Directory::of(&a[0])), at, &c.settings.interrupt)?, false)
            }
            _ => break,
        };
        match found {
            Some(inner) if n < path.len() => {
                value = inner;
                continue;
            }
            None if n < path.len() || !adds => break,
            Some(_) if keyed && matches!(how, Change::InsertBefore | Change::InsertAfter) => {
                return Err(Error::invalid_parameter("cannot replace existing key"));
            }
            _ => {}
        }
        // `value` is the container that changes, a slice of `all`.
        let (start, mut out, mut quoted) =
            (value.as_ptr().addr() - all.as_ptr().addr(), Text::new(c.settings), Text::new(c.settings));
        if keyed {
            write::string(key, &mut quoted)?;
        }
        out.push(&all[..=start])?;
        let in_front = key.trim_ascii_start().starts_with('-');
        if found.is_none() && in_front {
            put(quoted.as_str(), new, &mut out)?;
        }
        for m in members(value, &c.settings.interrupt) {
            let m = m?;
            let values: &[&str] = match how {
                _ if !found.is_some_and(|f| std::ptr::eq(f, m.value)) => &[m.value],
                Change::Delete => &[],
                Change::Replace | Change::ReplaceOrAdd => &[new],
                Change::InsertBefore => &[new, m.value],
                Change::InsertAfter => &[m.value, new],
            };
            values.iter().try_for_each(|v| put(m.key, v, &mut out))?;
        }
        if found.is_none() && !in_front {
            put(quoted.as_str(), new, &mut out)?;
        }
        out.push(&all[start + value.len() - 1..])?;
        return write::finish(out, true);
    }
    Ok(a[0].clone())
}

fn set(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    change(a, if a.get(3).is_none_or(Datum::is_true) { Change::ReplaceOrAdd } else { Change::Replace }, c)
}

/// `jsonb_set_lax`. Its last argument says what an SQL NULL as the new value means.
fn set_lax(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    if a[..2].iter().chain(a.get(3)).any(Datum::is_null) {
        return Ok(Datum::Null);
    }
    match a.get(4).map_or(Some("use_json_null"), Datum::as_str) {
        Some(_) if !a[2].is_null() => set(a, c),
        Some("use_json_null") => {
            let mut filled = a.to_vec();
            filled[2] = Datum::Jsonb("null".into());
            set(&filled, c)
        }
        Some("delete_key") => change(&a[..2], Change::Delete, c),
        Some("return_target") => Ok(a[0].clone()),
        Some("raise_exception") => {
            Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "JSON value must not be null"))
        }
        _ => Err(Error::invalid_parameter("invalid null_value_treatment")
            .with_hint("Use delete_key, raise_exception, return_target or use_json_null.")),
    }
}

fn insert(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    change(
        a,
        if a.get(3).is_some_and(Datum::is_true) { Change::InsertAfter } else { Change::InsertBefore },
        c,
    )
}

/// A second argument says whether arrays lose their nulls too.
pub(super) fn strip_nulls(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let in_arrays = a.get(1).is_some_and(Datum::is_true);
    let (mut tokens, mut out) = (Tokens(document(&a[0])?), Text::new(c.settings));
    while let Some(token) = tokens.next() {
        c.settings.interrupt.check()?;
        let mut ahead = tokens.clone();
        if ahead.by_ref().take(2).eq([":", "null"]) {
            tokens = ahead;
        } else if token != "," && !(in_arrays && token == "null" && !out.as_str().is_empty()) {
            if nesting(token) >= 0 && token != ":" && out.as_str().ends_with(|c| c != ':') {
                begin("", &mut out)?;
            }
            match Kind::of(token) {
                Kind::String => write::string(&read::string(token, c.settings)?, &mut out)?,
                _ => out.push(token)?,
            }
        }
    }
    write::finish(out, matches!(a[0], Datum::Jsonb(_)))
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("||", &[JSONB, JSONB], JSONB, concat),
    sig("-", &[JSONB, TEXT], JSONB, remove_names),
    sig("-", &[JSONB, TEXTS], JSONB, remove_names),
    sig("-", &[JSONB, I4], JSONB, remove_element),
    sig("#-", &[JSONB, TEXTS], JSONB, |a, c| change(a, Change::Delete, c)),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("jsonb_set", &[JSONB, TEXTS, JSONB], JSONB, set),
    sig("jsonb_set", &[JSONB, TEXTS, JSONB, BOOL], JSONB, set),
    sig("jsonb_set_lax", &[JSONB, TEXTS, JSONB], JSONB, set_lax).with_nulls(),
    sig("jsonb_set_lax", &[JSONB, TEXTS, JSONB, BOOL], JSONB, set_lax).with_nulls(),
    sig("jsonb_set_lax", &[JSONB, TEXTS, JSONB, BOOL, TEXT], JSONB, set_lax).with_nulls(),
    sig("jsonb_insert", &[JSONB, TEXTS, JSONB], JSONB, insert),
    sig("jsonb_insert", &[JSONB, TEXTS, JSONB, BOOL], JSONB, insert),
];
