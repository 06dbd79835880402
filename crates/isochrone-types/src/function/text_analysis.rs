//! The functions of text search that use the parser, a configuration or a dictionary.

use super::args::{Text, short_text, text};
use super::registry::*;
use super::sets::{SetRows, SetSig, rows};
use super::text_search::{QUERY, VECTOR};
use crate::containers::json::{self, Kind, Tokens};
use crate::search::text_search::configuration::{Configuration, Document, default_oid, dictionary, missing};
use crate::search::text_search::dictionary::{Dictionary, Lookup, unaccent};
use crate::search::text_search::headline::Highlighter;
use crate::search::text_search::matching::matches;
use crate::search::text_search::parser::{Parser, TokenType};
use crate::search::text_search::query_cache::{self, Syntax};
use crate::search::text_search::{Operator, Query, Vector, built_in};
use crate::{Datum, Error, EvalContext, Result, Settings, SqlState, Type};

type Ctx<'a> = EvalContext<'a>;

const CONFIG: P = P::T(Type::Regconfig);
const DICTIONARY: P = P::T(Type::Regdictionary);
const JSON: P = P::T(Type::Json);
const OID: P = P::T(Type::Oid);

/// The oid of a call's configuration, and its other arguments.
fn configured<'a>(a: &'a [Datum], c: &Ctx<'_>) -> Result<(u32, &'a [Datum])> {
    match a {
        [Datum::Oid(oid), rest @ ..] => Ok((*oid, rest)),
        _ => Ok((default_oid(c.settings)?, a)),
    }
}

/// The tokens of a JSON text. Keys and values come with the word that selects them in `json_to_tsvector`.
fn json_parts(json: &str) -> impl Iterator<Item = (&'static str, &str)> {
    let mut tokens = Tokens(json);
    std::iter::from_fn(move || {
        let token = tokens.next()?;
        let class = match Kind::of(token) {
            Kind::String if tokens.0.trim_ascii_start().starts_with(':') => "key",
            Kind::String => "string",
            Kind::Number => "numeric",
            Kind::Boolean => "boolean",
            _ => "",
        };
        Some((class, token))
    })
}

/// The classes of [`json_parts`] that a filter selects.
fn json_classes(filter: Option<&Datum>, settings: &Settings) -> Result<Vec<&'static str>> {
    const CLASSES: [&str; 4] = ["string", "numeric", "boolean", "key"];
    let Some(Datum::Jsonb(filter)) = filter else { return Ok(vec!["string"]) };
    let list = filter.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(filter);
    let mut selected = Vec::new();
    for token in Tokens(list).filter(|token| *token != ",") {
        settings.interrupt.check()?;
        let is = |word: &str| token.trim_matches('"').eq_ignore_ascii_case(word);
        if !is("all") && !CLASSES.into_iter().any(is) {
            return Err(Error::invalid_parameter(format!("wrong flag in flag array: {token:.64}"))
                .with_hint("The flags are \"string\", \"numeric\", \"boolean\", \"key\" and \"all\"."));
        }
        selected =
            CLASSES.into_iter().filter(|class| is("all") || is(class) || selected.contains(class)).collect();
    }
    Ok(selected)
}

fn to_vector(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (oid, a) = configured(a, c)?;
    let mut document = Document::new(oid, c.settings)?;
    if let Some(json) = a[0].as_json() {
        let selected = json_classes(a.get(1), c.settings)?;
        for (class, token) in json_parts(json) {
            match class {
                _ if !selected.contains(&class) => c.settings.interrupt.check()?,
                "key" | "string" => document.add(&json::read::string(token, c.settings)?, true)?,
                _ => document.add(token, true)?,
            }
        }
    } else {
        document.add(text(&a[0])?, false)?;
    }
    document.finish()
}

fn to_query(a: &[Datum], c: &Ctx<'_>, syntax: Syntax) -> Result<Datum> {
    let (oid, a) = configured(a, c)?;
    query_cache::parse(text(&a[0])?, syntax, &*Configuration::get(oid, c.settings)?, c.settings)
}

fn plain_query(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    to_query(a, c, Syntax::Words(Operator::And))
}

fn text_matches(document: &[Datum], query: &Datum, c: &Ctx<'_>) -> Result<Datum> {
    matches(Vector::of(&to_vector(document, c)?), Query::of(query), c.settings).map(Datum::Bool)
}

fn headline(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (oid, a) = configured(a, c)?;
    let (configuration, options) = (Configuration::get(oid, c.settings)?, a.get(2).map_or(Ok(""), text)?);
    let highlighter = Highlighter::new(&configuration, Query::of(&a[1]), options, c.settings)?;
    let Some(json) = a[0].as_json() else {
        return highlighter.headline(text(&a[0])?)?.finish();
    };
    let mut out = Text::new(c.settings);
    for (class, token) in json_parts(json) {
        let string = || json::read::string(token, c.settings);
        match class {
            "key" => json::write::string(&string()?, &mut out)?,
            "string" => json::write::string(highlighter.headline(&string()?)?.as_str(), &mut out)?,
            _ => out.push(token)?,
        }
    }
    json::write::finish(out, matches!(a[0], Datum::Jsonb(_)))
}

fn named_dictionary(oid: &Datum, c: &Ctx<'_>) -> Result<Dictionary> {
    dictionary(oid.as_i64().unwrap_or(0) as u32, &c.settings.catalog)
}

/// The lexemes of a token, if the dictionary knows it.
fn lexize(dictionary: &Dictionary, token: &str) -> Option<Vec<Datum>> {
    match dictionary.look_up(token) {
        Lookup::Unknown => None,
        Lookup::StopWord => Some(Vec::new()),
        Lookup::Lexeme(lexeme) => Some(vec![Datum::text(lexeme)]),
        Lookup::Replaced(text) => Some(vec![Datum::text(text)]),
    }
}

fn text_array(items: Option<Vec<Datum>>) -> Datum {
    items.map_or(Datum::Null, |items| Datum::array(Type::Text, items))
}

/// 42704 unless this is the oid or the name of the default parser.
fn check_parser(parser: &Datum) -> Result<()> {
    if let Datum::Oid(oid) = *parser {
        return if oid == built_in::PARSER { Ok(()) } else { Err(missing("parser", oid)) };
    }
    let name = short_text(parser)?;
    if matches!(&*name.trim().to_ascii_lowercase().replace('"', ""), "default" | "pg_catalog.default") {
        return Ok(());
    }
    Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("text search parser \"{name}\" does not exist")))
}

fn token_types(a: &[Datum], _: &Ctx<'_>) -> Result<SetRows> {
    let row =
        |kind: &TokenType| [kind.id().into(), Datum::text(kind.alias()), Datum::text(kind.description())];
    check_parser(&a[0]).map(|()| rows(TokenType::ALL.iter().map(row)))
}

fn token_rows<const N: usize>(
    document: &Datum,
    row: impl Fn(TokenType, &str) -> [Datum; N] + Send + Sync + 'static,
) -> SetRows {
    let (document, mut parser) = (document.clone(), Parser::default());
    Box::new(move |out, c| {
        c.settings.interrupt.check()?;
        Ok(parser.next_token(text(&document)?).map(|(kind, token)| out.extend(row(kind, token))).is_some())
    })
}

fn parse(a: &[Datum], _: &Ctx<'_>) -> Result<SetRows> {
    check_parser(&a[0]).map(|()| token_rows(&a[1], |kind, token| [kind.id().into(), Datum::text(token)]))
}

fn debug(a: &[Datum], c: &Ctx<'_>) -> Result<SetRows> {
    let (oid, a) = configured(a, c)?;
    let configuration = Configuration::get(oid, c.settings)?;
    Ok(token_rows(&a[0], move |kind, token| {
        let all = configuration.dictionaries(kind);
        let answers = all.iter().map(|(oid, dictionary)| (Datum::Oid(*oid), lexize(dictionary, token)));
        let (used, lexemes) = answers.min_by_key(|(_, lexemes)| lexemes.is_none()).unwrap_or_default();
        let all = Datum::array(Type::Regdictionary, all.iter().map(|(oid, _)| Datum::Oid(*oid)).collect());
        let [alias, description, token] = [kind.alias(), kind.description(), token].map(Datum::text);
        [alias, description, token, all, used, text_array(lexemes)]
    }))
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("@@", &[TEXT, QUERY], BOOL, |a, c| text_matches(&a[..1], &a[1], c)).stable(),
    sig("@@", &[TEXT, TEXT], BOOL, |a, c| text_matches(&a[..1], &plain_query(&a[1..], c)?, c)).stable(),
];

const CONFIGURED: &[Sig] = &[
    sig("to_tsvector", &[CONFIG, TEXT], VECTOR, to_vector),
    sig("to_tsvector", &[CONFIG, JSON], VECTOR, to_vector),
    sig("to_tsvector", &[CONFIG, JSONB], VECTOR, to_vector),
    sig("json_to_tsvector", &[CONFIG, JSON, JSONB], VECTOR, to_vector),
    sig("jsonb_to_tsvector", &[CONFIG, JSONB, JSONB], VECTOR, to_vector),
    sig("to_tsquery", &[CONFIG, TEXT], QUERY, |a, c| to_query(a, c, Syntax::Operators)),
    sig("plainto_tsquery", &[CONFIG, TEXT], QUERY, plain_query),
    sig("phraseto_tsquery", &[CONFIG, TEXT], QUERY, |a, c| {
        to_query(a, c, Syntax::Words(Operator::Phrase(1)))
    }),
    sig("websearch_to_tsquery", &[CONFIG, TEXT], QUERY, |a, c| to_query(a, c, Syntax::WebSearch)),
    sig("ts_headline", &[CONFIG, TEXT, QUERY], TEXT, headline),
    sig("ts_headline", &[CONFIG, TEXT, QUERY, TEXT], TEXT, headline),
    sig("ts_headline", &[CONFIG, JSON, QUERY], JSON, headline),
    sig("ts_headline", &[CONFIG, JSON, QUERY, TEXT], JSON, headline),
    sig("ts_headline", &[CONFIG, JSONB, QUERY], JSONB, headline),
    sig("ts_headline", &[CONFIG, JSONB, QUERY, TEXT], JSONB, headline),
];

const OTHERS: &[Sig] = &[
    sig("get_current_ts_config", &[], CONFIG, |_, c| default_oid(c.settings).map(Datum::Oid)).stable(),
    sig("ts_lexize", &[DICTIONARY, TEXT], TEXTS, |a, c| {
        Ok(text_array(lexize(&named_dictionary(&a[0], c)?, text(&a[1])?)))
    }),
];

/// Each function that takes a configuration has a stable twin, which uses the session's.
pub(super) fn functions() -> impl Iterator<Item = Sig> {
    let twins = CONFIGURED.iter().map(|s| Sig { args: &s.args[1..], ..s.stable() });
    CONFIGURED.iter().chain(OTHERS).copied().chain(twins)
}

pub(super) const UNACCENT: &[Sig] = &[
    sig("unaccent", &[TEXT], TEXT, |a, c| {
        let mut out = Text::new(c.settings);
        out.push_mapped(text(&a[0])?, unaccent)?;
        out.finish()
    })
    .stable(),
    sig("unaccent", &[DICTIONARY, TEXT], TEXT, |a, c| {
        let lexemes = lexize(&named_dictionary(&a[0], c)?, text(&a[1])?);
        Ok(lexemes.unwrap_or_default().pop().unwrap_or_else(|| a[1].clone()))
    })
    .stable(),
];

const TOKEN_TYPE_COLUMNS: &[(&str, P)] = &[("tokid", I4), ("alias", TEXT), ("description", TEXT)];
const TOKEN_COLUMNS: &[(&str, P)] = &[("tokid", I4), ("token", TEXT)];
const DEBUG_COLUMNS: &[(&str, P)] = &[
    ("alias", TEXT),
    ("description", TEXT),
    ("token", TEXT),
    ("dictionaries", P::T(Type::Array(&Type::Regdictionary))),
    ("dictionary", DICTIONARY),
    ("lexemes", TEXTS),
];

pub(super) const SETS: &[SetSig] = &[
    SetSig("ts_token_type", &[TEXT], TOKEN_TYPE_COLUMNS, token_types),
    SetSig("ts_token_type", &[OID], TOKEN_TYPE_COLUMNS, token_types),
    SetSig("ts_parse", &[TEXT, TEXT], TOKEN_COLUMNS, parse),
    SetSig("ts_parse", &[OID, TEXT], TOKEN_COLUMNS, parse),
    SetSig("ts_debug", &[TEXT], DEBUG_COLUMNS, debug),
    SetSig("ts_debug", &[CONFIG, TEXT], DEBUG_COLUMNS, debug),
];
