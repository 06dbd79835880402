//! The names of text search configurations and dictionaries.

use isochrone_syntax::ast::ObjectKind;
use isochrone_syntax::name::Name;
use isochrone_syntax::quote_ident;
use isochrone_types::search::text_search::built_in::{CONFIGURATIONS, DICTIONARIES, Mapping, UNACCENT};
use isochrone_types::search::text_search::dictionary::DictionaryDefinition;
use isochrone_types::{Error, SqlState};

use crate::descriptor::ExtensionDescriptor;
use crate::names::no_schema;
use crate::objects::{Definition, in_system_schema};
use crate::schemas::SYSTEM;
use crate::{CatalogSnapshot, Names};

/// The kind of what `regconfig` names.
pub const CONFIGURATION: ObjectKind = ObjectKind::TextSearchConfiguration;
/// The kind of what `regdictionary` names.
pub const DICTIONARY: ObjectKind = ObjectKind::TextSearchDictionary;

impl CatalogSnapshot {
    /// The extension `unaccent`, if it was created. Its schema has a dictionary and a template of that name.
    pub fn unaccent(&self) -> Option<&ExtensionDescriptor> {
        self.extensions().find(|extension| extension.name == "unaccent")
    }

    /// A text search configuration, built in or not.
    pub fn configuration(&self, oid: u32) -> Option<&Mapping> {
        match self.objects.get(oid).map(|object| &object.definition) {
            Some(Definition::Configuration(mapping)) => Some(mapping),
            _ => CONFIGURATIONS.get(&oid).map(|(_, mapping)| mapping),
        }
    }

    /// A text search dictionary, built in or not.
    pub fn dictionary(&self, oid: u32) -> Option<&DictionaryDefinition> {
        match self.objects.get(oid).map(|object| &object.definition) {
            Some(Definition::Dictionary(definition)) => Some(definition),
            _ => DICTIONARIES.get(&oid).map(|(_, definition)| definition),
        }
    }
}

impl Names {
    /// The oid of a configuration or a dictionary. 42704 if there is none.
    pub fn text_search_oid(&self, kind: ObjectKind, name: &Name) -> Result<u32, Error> {
        if let Some(schema) = name.schema.as_ref().filter(|schema| !self.has_schema(schema)) {
            return Err(no_schema(schema));
        }
        self.require_usage(name)?;
        let of_user = self.find_object(kind, name, false);
        let extension = self.snapshot.unaccent().filter(|e| kind == DICTIONARY && e.name == name.name);
        let in_schema = |schema: &str| {
            let of_user = of_user.filter(|object| self.schema_name(object.schema) == Some(schema));
            let built_in = if schema == SYSTEM { in_system_schema(kind, &name.name) } else { None };
            built_in.or(of_user.map(|o| o.oid)).or(extension.filter(|e| e.schema == schema).map(|_| UNACCENT))
        };
        let path = name.schema.as_deref().map_or_else(|| self.schemas(true), |schema| vec![schema]);
        path.into_iter().find_map(in_schema).ok_or_else(|| {
            Error::new(SqlState::UNDEFINED_OBJECT, format!("{} \"{name}\" does not exist", kind.word()))
        })
    }

    /// The schema and the name of a configuration or a dictionary.
    pub fn text_search_place(&self, kind: ObjectKind, oid: u32) -> Option<(&str, &str)> {
        match self.snapshot.objects.get(oid).filter(|object| object.definition.kind() == kind) {
            Some(object) => Some((self.schema_name(object.schema)?, &object.name)),
            None if kind == CONFIGURATION => Some((SYSTEM, CONFIGURATIONS.get(&oid)?.0)),
            None if oid == UNACCENT => self.snapshot.unaccent().map(|e| (&*e.schema, &*e.name)),
            None => Some((SYSTEM, &DICTIONARIES.get(&oid)?.0)),
        }
    }

    /// Whether its bare name finds it; `None` if it does not exist.
    pub fn is_text_search_visible(&self, kind: ObjectKind, oid: u32) -> Option<bool> {
        let (_, name) = self.text_search_place(kind, oid)?;
        Some(self.text_search_oid(kind, &Name::bare(name)).is_ok_and(|found| found == oid))
    }

    /// Its name, with its schema where it needs that.
    pub fn text_search_shown(&self, kind: ObjectKind, oid: u32) -> Option<String> {
        let place = self.text_search_place(kind, oid)?;
        Some(if self.is_text_search_visible(kind, oid)? { quote_ident(place.1) } else { qualified(place) })
    }

    /// If the setting is `default_text_search_config`, its value with a schema, so that a later change of the
    /// search path does not concern it. 22023 if there is no such configuration.
    pub fn qualified_setting(&self, setting: &str, value: Option<&str>) -> Result<Option<String>, Error> {
        let Some(value) = value.filter(|_| setting.eq_ignore_ascii_case("default_text_search_config")) else {
            return Ok(None);
        };
        let oid = Name::parse(value).and_then(|name| self.text_search_oid(CONFIGURATION, &name));
        match oid.ok().and_then(|oid| self.text_search_place(CONFIGURATION, oid)) {
            Some(place) => Ok(Some(qualified(place))),
            None => Err(Error::invalid_parameter(format!(
                "invalid value for parameter \"{setting}\": \"{value}\""
            ))),
        }
    }
}

fn qualified((schema, name): (&str, &str)) -> String {
    format!("{}.{}", quote_ident(schema), quote_ident(name))
}
