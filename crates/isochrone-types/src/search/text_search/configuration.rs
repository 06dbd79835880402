//! Configurations, which say for each type of token which dictionaries to ask.

use std::borrow::Cow;
use std::sync::LazyLock;

use rustc_hash::FxHashMap;

use super::built_in::{self, Mapping};
use super::dictionary::{Dictionary, Lookup};
use super::parser::{TokenType, tokens};
use super::vector::{POSITIONS_MAX, VectorBuilder, add_position};
use super::{Position, lexeme};
use crate::catalog::CurrentCatalog;
use crate::{Datum, Error, Result, Settings, SqlState, Type};

static BUILT_IN: LazyLock<FxHashMap<u32, Configuration>> = LazyLock::new(|| {
    let ready = |mapping| Configuration::new(mapping, &CurrentCatalog::default()).expect("all is built in");
    built_in::CONFIGURATIONS.iter().map(|(oid, (_, mapping))| (*oid, ready(mapping))).collect()
});

/// A configuration that is ready for use: dictionaries with their oids, by type of token.
#[derive(Clone)]
pub(crate) struct Configuration(std::sync::Arc<[Vec<(u32, Dictionary)>]>);

pub(crate) fn missing(what: &str, oid: u32) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("text search {what} with OID {oid} does not exist"))
}

/// The oid of the configuration that `default_text_search_config` names.
pub(crate) fn default_oid(settings: &Settings) -> Result<u32> {
    let name = &*settings.text_search_config;
    let built_in = name.strip_prefix("pg_catalog.").and_then(built_in::configuration_named);
    built_in.map_or_else(|| settings.catalog.oid(Type::Regconfig, name), Ok)
}

pub(crate) fn dictionary(oid: u32, catalog: &CurrentCatalog) -> Result<Dictionary> {
    match built_in::DICTIONARIES.get(&oid) {
        Some((_, definition)) => Dictionary::new(definition),
        None => Dictionary::new(&catalog.dictionary(oid).ok_or_else(|| missing("dictionary", oid))?),
    }
}

impl Configuration {
    pub fn new(mapping: &Mapping, catalog: &CurrentCatalog) -> Result<Configuration> {
        let of_type = |kind| -> Result<Vec<_>> {
            mapping
                .get(kind)
                .into_iter()
                .flatten()
                .map(|oid| Ok((*oid, dictionary(*oid, catalog)?)))
                .collect()
        };
        TokenType::ALL.iter().map(of_type).collect::<Result<_>>().map(Configuration)
    }

    pub fn get(oid: u32, settings: &Settings) -> Result<Cow<'static, Configuration>> {
        match BUILT_IN.get(&oid) {
            Some(built_in) => Ok(Cow::Borrowed(built_in)),
            None => settings.catalog.configuration(oid).map(Cow::Owned),
        }
    }

    /// Is one a clone of the other? A configuration that was altered is a new one.
    pub fn is_same(&self, other: &Configuration) -> bool {
        std::sync::Arc::ptr_eq(&self.0, &other.0)
    }

    pub fn dictionaries(&self, kind: TokenType) -> &[(u32, Dictionary)] {
        &self.0[kind as usize]
    }

    /// `None` if no dictionary knows the token, which then takes no position. A stop word has no lexeme.
    pub fn look_up<'a>(&self, kind: TokenType, token: &'a str) -> Option<Option<Cow<'a, str>>> {
        let mut replaced: Option<String> = None;
        for (_, dictionary) in self.dictionaries(kind) {
            let found = match replaced.as_deref().map(|text| dictionary.look_up(text)) {
                None => dictionary.look_up(token),
                Some(found) => found.into_owned(),
            };
            match found {
                Lookup::Unknown => {}
                Lookup::Replaced(text) => replaced = Some(text),
                Lookup::StopWord => return Some(None),
                Lookup::Lexeme(word) => return (word.len() <= lexeme::BYTES_MAX).then_some(Some(word)),
            }
        }
        None
    }

    /// One item for each position of a text.
    pub fn lexemes<'a>(
        &self,
        text: &'a str,
        settings: &Settings,
    ) -> impl Iterator<Item = Result<Option<Cow<'a, str>>>> {
        tokens(text).filter_map(move |(kind, token)| {
            let found = || if token.len() > lexeme::BYTES_MAX { None } else { self.look_up(kind, token) };
            settings.interrupt.check().map(|()| found()).transpose()
        })
    }
}

/// Makes one `tsvector` of several texts.
pub struct Document<'a> {
    configuration: Cow<'static, Configuration>,
    vector: VectorBuilder<'a>,
    position: u32,
    settings: &'a Settings,
}

impl<'a> Document<'a> {
    /// 42704 if no configuration has this oid.
    pub fn new(configuration: u32, settings: &'a Settings) -> Result<Document<'a>> {
        let configuration = Configuration::get(configuration, settings)?;
        Ok(Document { configuration, vector: VectorBuilder::new(settings), position: 0, settings })
    }

    /// Appends a text. With `leaves_gap`, no phrase leads from it into the next one.
    pub fn add(&mut self, text: &str, leaves_gap: bool) -> Result<()> {
        let mut has_lexemes = false;
        for lexeme in self.configuration.lexemes(text, self.settings) {
            self.position = self.position.saturating_add(1);
            let Some(lexeme) = lexeme? else { continue };
            let positions = self.vector.add(lexeme.into_owned().into_bytes())?;
            // PostgreSQL keeps one position fewer here than the type can hold.
            if positions.len() < POSITIONS_MAX - 1 {
                add_position(positions, Position::new(self.position, 0));
            }
            has_lexemes = true;
        }
        self.position = self.position.saturating_add((leaves_gap && has_lexemes).into());
        Ok(())
    }

    /// 54000 if it is too large.
    pub fn finish(self) -> Result<Datum> {
        self.vector.finish()
    }
}
