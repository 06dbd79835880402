//! The locale of a database.

use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_catalog::collations::{CollationDefinition, DEFAULT_OID, Locale};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::objects::{Definition, SchemaObject};
use isochrone_catalog::{codec, store};
use isochrone_syntax::ast::DatabaseOption;
use isochrone_types::store_error::kv_error;
use isochrone_types::strings::collation::Letters;
use isochrone_types::{Error, SqlState};

use crate::DdlContext;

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
    let is_icu = match given("locale_provider").map(str::to_ascii_lowercase).as_deref() {
        None => template.icu_name().is_some(),
        Some(provider @ ("icu" | "libc")) => provider == "icu",
        Some(other) => return Err(super::invalid(format!("unrecognized locale provider: {other}"))),
    };
    match given("icu_locale").or(given("locale").or(template.icu_name()).filter(|_| is_icu)) {
        Some(tag) if is_icu => Ok(Locale::icu(tag, true)?.showing(Some([collate, ctype].map(str::to_owned)))),
        Some(_) => Err(super::invalid("ICU locale cannot be specified unless locale provider is ICU")),
        None if is_icu => Err(Error::invalid_parameter("ICU locale must be specified")),
        None => Ok(libc),
    }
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
    // The default collation knows all letters, even under "C".
    let effect =
        |l: &Locale| (l.collator().cloned(), l.letters().filter(|letters| *letters != Letters::Ascii));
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
