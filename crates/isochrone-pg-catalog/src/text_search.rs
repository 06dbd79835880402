//! The system catalogs of text search.

use isochrone_catalog::Names;
use isochrone_catalog::oids::{PG_EXTENSION, PG_TS_DICT};
use isochrone_catalog::registry::Found;
use isochrone_catalog::schemas::SYSTEM;
use isochrone_catalog::text_search::{CONFIGURATION, DICTIONARY};
use isochrone_syntax::{quote_ident, quote_literal};
use isochrone_types::Type;
use isochrone_types::search::text_search::built_in::{CONFIGURATIONS, DICTIONARIES, PARSER, UNACCENT};
use isochrone_types::search::text_search::dictionary::Template;

use crate::depend::dependency;
use crate::functions::oid;
use crate::standard::simple;
use crate::{Rows, SYSTEM_OID, Source};

const PG_TS_TEMPLATE: u32 = 3764;
/// The oids of PostgreSQL's functions for the parser and the template `simple`. They cannot be called.
pub(crate) const PARSER_FUNCTIONS: [u32; 5] = [3717, 3718, 3719, 3720, 3721];
pub(crate) const TEMPLATE_FUNCTIONS: [u32; 2] = [3725, 3726];

/// The oids of the built-in objects of one kind, and those of users' objects of any kind.
fn candidates<'a>(s: &Source, built_in: impl Iterator<Item = &'a u32>) -> Vec<u32> {
    built_in.copied().chain(s.names.snapshot.objects.all().map(|object| object.oid)).collect()
}

pub(crate) fn pg_ts_config(s: &Source) -> Rows {
    let rows = candidates(s, CONFIGURATIONS.keys()).into_iter().filter_map(|oid| {
        let (schema, name) = s.names.text_search_place(CONFIGURATION, oid)?;
        Some(row!(s; oid: oid, cfgname: name, cfgnamespace: s.schema_oid(schema), cfgowner: s.owner(oid),
            cfgparser: PARSER))
    });
    Ok(rows.collect())
}

pub(crate) fn pg_ts_config_map(s: &Source) -> Rows {
    let mut out = Vec::new();
    for oid in candidates(s, CONFIGURATIONS.keys()) {
        for (kind, dictionaries) in s.names.snapshot.configuration(oid).into_iter().flatten() {
            for (dictionary, n) in dictionaries.iter().zip(1i32..) {
                out.push(row!(s; mapcfg: oid, maptokentype: kind.id(), mapseqno: n, mapdict: *dictionary));
            }
        }
    }
    Ok(out)
}

pub(crate) fn pg_ts_dict(s: &Source) -> Rows {
    let option = |(name, value): &(String, String)| {
        let value = if value.parse::<i32>().is_ok() { value.clone() } else { quote_literal(value) };
        format!("{} = {value}", quote_ident(name))
    };
    let rows = candidates(s, DICTIONARIES.keys()).into_iter().filter_map(|oid| {
        let (schema, name) = s.names.text_search_place(DICTIONARY, oid)?;
        let definition = s.names.snapshot.dictionary(oid)?;
        let options = definition.options.iter().map(option).reduce(|all, next| all + ", " + &next);
        Some(row!(s; oid: oid, dictname: name, dictnamespace: s.schema_oid(schema), dictowner: s.owner(oid),
            dicttemplate: definition.template as u32, dictinitoption: options))
    });
    Ok(rows.collect())
}

pub(crate) fn pg_ts_parser(s: &Source) -> Rows {
    let [start, token, end, headline, types] = PARSER_FUNCTIONS;
    Ok(vec![row!(s; oid: PARSER, prsname: "default", prsnamespace: SYSTEM_OID, prsstart: start,
        prstoken: token, prsend: end, prsheadline: headline, prslextype: types)])
}

fn schema_of(template: Template, names: &Names) -> Option<&str> {
    match template {
        Template::Unaccent => names.snapshot.unaccent().map(|extension| &*extension.schema),
        _ => Some(SYSTEM),
    }
}

pub(crate) fn pg_ts_template(s: &Source) -> Rows {
    let rows = Template::ALL.into_iter().filter_map(|template| {
        let schema = schema_of(template, s.names)?;
        let [init, lexize] = if template == Template::Simple { TEMPLATE_FUNCTIONS } else { [0; 2] };
        Some(row!(s; oid: template as u32, tmplname: template.name(), tmplnamespace: s.schema_oid(schema),
            tmplinit: init, tmpllexize: lexize))
    });
    Ok(rows.collect())
}

/// With these rows, pg_dump leaves the objects of `unaccent` to CREATE EXTENSION.
pub(crate) fn pg_depend(s: &Source) -> Rows {
    let members = [(PG_TS_DICT, UNACCENT, 0), (PG_TS_TEMPLATE, Template::Unaccent as u32, 0)];
    let extension = s.names.snapshot.unaccent().into_iter();
    Ok(extension.flat_map(|e| members.map(|one| dependency(s, one, (PG_EXTENSION, e.oid, 0), "e"))).collect())
}

/// `pg_describe_object` for a row of one of these catalogs.
pub(crate) fn describe(names: &Names, catalog: &str, oid: u32) -> Option<String> {
    let (kind, name) = match catalog {
        "pg_ts_config" => ("configuration", names.text_search_shown(CONFIGURATION, oid)?),
        "pg_ts_dict" => ("dictionary", names.text_search_shown(DICTIONARY, oid)?),
        "pg_ts_parser" if oid == PARSER => ("parser", quote_ident("default")),
        "pg_ts_template" => ("template", Template::from_oid(oid)?.name().to_owned()),
        _ => return None,
    };
    Some(format!("text search {kind} {name}"))
}

/// `pg_ts_config_is_visible` and its like.
pub(crate) fn visibility(function: &str, names: Names) -> Option<Found> {
    let test: fn(&Names, u32) -> Option<bool> = match function {
        "pg_ts_config_is_visible" => |names, oid| names.is_text_search_visible(CONFIGURATION, oid),
        "pg_ts_dict_is_visible" => |names, oid| names.is_text_search_visible(DICTIONARY, oid),
        "pg_ts_parser_is_visible" => |_, oid| (oid == PARSER).then_some(true),
        "pg_ts_template_is_visible" => |names, oid| {
            let template = Template::from_oid(oid)?;
            Some(names.schemas(true).contains(&schema_of(template, names)?))
        },
        _ => return None,
    };
    simple(&[Type::Oid], Type::Bool, move |a, _| test(&names, oid(&a[0])))
}
