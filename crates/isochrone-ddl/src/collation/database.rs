//! The locale of a database.

use isochrone_base::version::{POSTGRES_18, SCHEMA_FEATURES};
use isochrone_catalog::collations::{CollationDefinition, DEFAULT_OID, Locale};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::objects::{Definition, SchemaObject};
use isochrone_catalog::{codec, store};
use isochrone_syntax::ast::DatabaseOption;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::DdlContext;

/// The options that only one provider takes, each with that provider.
const PROVIDER_OPTIONS: [(&str, &str); 3] =
    [("builtin_locale", "builtin"), ("icu_locale", "icu"), ("icu_rules", "icu")];

fn given<'a>(options: &'a [DatabaseOption], name: &str) -> Option<&'a str> {
    options.iter().rfind(|option| option.name == name)?.value.as_deref()
}

/// What the options leave open is the template's.
fn chosen(options: &[DatabaseOption], template: &Locale) -> Result<Locale, Error> {
    let given = |name| given(options, name);
    let [collate, ctype] = template.libc_names().unwrap_or(["C"; 2]);
    let collate = given("lc_collate").or(given("locale")).unwrap_or(collate);
    let ctype = given("lc_ctype").or(given("locale")).unwrap_or(ctype);
    let libc =
        Locale::libc(collate, ctype).map_err(|e| Error::new(SqlState::WRONG_OBJECT_TYPE, &e.message))?;
    let provider = match given("locale_provider") {
        Some(name) => name.to_ascii_lowercase(),
        None if template.icu_name().is_some() => "icu".to_owned(),
        None if template.builtin_name().is_some() => "builtin".to_owned(),
        None => "libc".to_owned(),
    };
    let foreign = PROVIDER_OPTIONS.iter().find(|(option, own)| given(option).is_some() && provider != *own);
    if let Some((option, own)) = foreign {
        let option = option.to_ascii_uppercase();
        return Err(super::invalid(format!("{option} cannot be specified unless locale provider is {own}")));
    }
    let name = |option, inherited| {
        let missing = || {
            Error::invalid_parameter(format!(
                "LOCALE or {} must be specified",
                str::to_ascii_uppercase(option)
            ))
        };
        given(option).or(given("locale")).or(inherited).ok_or_else(missing)
    };
    let locale = match &*provider {
        "libc" => return Ok(libc),
        "icu" if given("icu_rules").is_some() => return Err(Error::unsupported("ICU_RULES")),
        "icu" => Locale::icu(name("icu_locale", template.icu_name())?, true)?,
        "builtin" => Locale::builtin(name("builtin_locale", template.builtin_name())?)?,
        other => return Err(super::invalid(format!("unrecognized locale provider: {other}"))),
    };
    Ok(locale.showing(Some([collate, ctype].map(str::to_owned))))
}

/// Gives a new database, which is a copy of its template so far, the locale that the options ask for.
pub(crate) fn set_locale(
    ctx: &mut DdlContext<'_>,
    database: u32,
    options: &[DatabaseOption],
) -> Result<(), Error> {
    let catalog = ctx.root().of(database);
    let template = catalog.locale().cloned().map_or_else(|| Locale::libc("C", "C"), Ok)?;
    let (locale, version) = (chosen(options, &template)?, given(options, "collation_version"));
    if locale.builtin_name().is_some() {
        ctx.require_version(POSTGRES_18, "a database of the provider builtin")?;
    }
    let effect = |l: &Locale| (l.collator().cloned(), l.letters_as_default());
    let is_alike = effect(&locale) == effect(&template);
    if locale == template && version.is_none() || is_alike && !ctx.store().has_version(SCHEMA_FEATURES) {
        return Ok(());
    }
    ctx.require_version(SCHEMA_FEATURES, "a database with the locale of a language")?;
    if !is_alike && catalog.tables().any(|table| table.plain_view().is_none()) {
        return Err(Error::invalid_parameter(
            "the new locale differs from that of the template, which has tables",
        )
        .with_hint("Use the template's locale, or TEMPLATE template0."));
    }
    let definition = CollationDefinition { version: version.map(str::to_owned).or(locale.version()), locale };
    let definition = Definition::Collation(definition);
    let object = SchemaObject { oid: DEFAULT_OID, schema: 0, name: "default".to_owned(), definition };
    let row = codec::encode_object(&object);
    crate::routine::check_size(row.len())?;
    ctx.txn.put(store::descriptor_key(database, DEFAULT_OID), Some(row.into())).map_err(kv_error)?;
    ctx.edit_root(|root| {
        if let Some(catalog) = root.part(database) {
            catalog.objects.put(DEFAULT_OID, Some(object.into()));
        }
    });
    Ok(())
}

/// ALTER DATABASE .. REFRESH COLLATION VERSION.
pub(crate) fn refresh(ctx: &mut DdlContext<'_>, database: u32) -> Result<(), Error> {
    ctx.names().require_owner(database, Kind::Database)?;
    let own = std::mem::replace(&mut ctx.database.oid, database);
    let object = ctx.root().of(database).objects.get(DEFAULT_OID).map(|object| SchemaObject::clone(object));
    let recorded = super::record_version(ctx, object);
    ctx.database.oid = own;
    recorded
}
