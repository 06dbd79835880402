//! Collations as bytes. Before cluster version [`isochrone_base::version::SCHEMA_FEATURES`] there are only
//! the names of built-in ones.

use isochrone_base::codec::{DecodeError, Reader, put_u64};
use isochrone_types::strings::collation::Collator;

use super::records::{get_flags, get_list, put_flags, put_list};
use super::{get_opt_str, get_str, put_opt_str, put_str};
use crate::collations::{Collation, CollationDefinition, Locale};
use crate::descriptor::SortKeys;

/// The tag of a definition among those of objects.
pub(super) const COLLATION: u8 = 120;
/// In place of the byte that says whether a name follows: a user's collation does.
const DEFINED: u8 = 2;

fn invalid<E>(_: E) -> DecodeError {
    DecodeError::Invalid("collation")
}

pub(super) fn put_collation(out: &mut Vec<u8>, collation: Option<&Collation>) {
    match collation {
        Some(defined) if defined.built_in_name().is_none() => {
            out.push(DEFINED);
            put_u64(out, defined.oid().into());
            put_locale(out, defined.locale());
        }
        _ => put_opt_str(out, collation.and_then(Collation::built_in_name)),
    }
}

pub(super) fn get_collation(r: &mut Reader) -> Result<Option<Collation>, DecodeError> {
    match r.u8()? {
        0 => Ok(None),
        1 => Collation::built_in(&get_str(r)?).map(Some).map_err(invalid),
        DEFINED => Ok(Some(Collation::defined(r.u32()?, get_locale(r)?))),
        other => Err(invalid(other)),
    }
}

fn put_locale(out: &mut Vec<u8>, locale: &Locale) {
    put_flags(
        out,
        [locale.is_deterministic(), locale.libc_names().is_some(), locale.builtin_name().is_some()],
    );
    locale.libc_names().into_iter().flatten().for_each(|name| put_str(out, name));
    put_opt_str(out, locale.icu_name().or(locale.builtin_name()));
}

fn get_locale(r: &mut Reader) -> Result<Locale, DecodeError> {
    let [is_deterministic, has_libc, is_builtin] = get_flags(r)?;
    let libc = if has_libc { Some([get_str(r)?, get_str(r)?]) } else { None };
    match (get_opt_str(r)?, libc) {
        (Some(name), libc) if is_builtin => Ok(Locale::builtin(&name).map_err(invalid)?.showing(libc)),
        (Some(tag), libc) => Ok(Locale::icu(&tag, is_deterministic).map_err(invalid)?.showing(libc)),
        (None, Some([collate, ctype])) if !is_builtin => Locale::libc(&collate, &ctype).map_err(invalid),
        (None, _) => Err(invalid(())),
    }
}

pub(super) fn put_definition(out: &mut Vec<u8>, definition: &CollationDefinition) {
    out.push(COLLATION);
    put_locale(out, &definition.locale);
    put_opt_str(out, definition.version.as_deref());
}

pub(super) fn get_definition(r: &mut Reader) -> Result<CollationDefinition, DecodeError> {
    Ok(CollationDefinition { locale: get_locale(r)?, version: get_opt_str(r)? })
}

pub(super) fn put_sort_keys(out: &mut Vec<u8>, keys: &SortKeys) {
    put_str(out, &keys.version);
    put_list(out, &Vec::from_iter(&keys.collators), |out, (n, collator)| {
        put_u64(out, **n as u64);
        put_str(out, collator.locale());
        put_flags(out, [collator.is_deterministic()]);
    });
}

pub(super) fn get_sort_keys(r: &mut Reader) -> Result<SortKeys, DecodeError> {
    let collator = |r: &mut Reader| {
        let (n, locale, [is_deterministic]) = (r.u32()?, get_str(r)?, get_flags(r)?);
        Ok((n as usize, Collator::new(&locale, is_deterministic).map_err(invalid)?))
    };
    Ok(SortKeys { version: get_str(r)?, collators: get_list(r, collator)?.into_iter().collect() })
}
