//! The definitions of text search dictionaries and configurations as bytes.

use isochrone_base::codec::{DecodeError, Reader, put_u64};
use isochrone_types::search::text_search::built_in::Mapping;
use isochrone_types::search::text_search::dictionary::{DictionaryDefinition, Template};
use isochrone_types::search::text_search::parser::TokenType;

use super::records::{get_choice, get_ids, get_list, put_choice, put_ids, put_list};
use super::{get_str, put_str};

/// The tags of the definitions.
pub(super) const DICTIONARY: u8 = 100;
pub(super) const CONFIGURATION: u8 = 101;

pub(super) fn put_dictionary(out: &mut Vec<u8>, dictionary: &DictionaryDefinition) {
    out.push(DICTIONARY);
    put_u64(out, dictionary.template as u64);
    put_list(out, &dictionary.options, |out, (name, value)| {
        put_str(out, name);
        put_str(out, value);
    });
}

pub(super) fn get_dictionary(r: &mut Reader) -> Result<DictionaryDefinition, DecodeError> {
    let oid = r.u32()?;
    let template = Template::from_oid(oid);
    Ok(DictionaryDefinition {
        template: template.ok_or(DecodeError::Invalid("text search template"))?,
        options: get_list(r, |r| Ok((get_str(r)?, get_str(r)?)))?,
    })
}

pub(super) fn put_configuration(out: &mut Vec<u8>, mapping: &Mapping) {
    out.push(CONFIGURATION);
    put_list(out, &Vec::from_iter(mapping), |out, (kind, dictionaries)| {
        put_choice(out, TokenType::ALL, **kind);
        put_ids(out, dictionaries);
    });
}

pub(super) fn get_configuration(r: &mut Reader) -> Result<Mapping, DecodeError> {
    get_list(r, |r| Ok((get_choice(r, TokenType::ALL)?, get_ids(r)?))).map(Mapping::from_iter)
}
