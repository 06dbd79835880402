//! Types that users define, and the names behind the `reg` types.

use std::sync::Arc;

use isochrone_syntax::quote_ident;
use isochrone_types::catalog::{Catalog, DomainCheck, Label};
use isochrone_types::record::Fields;
use isochrone_types::{Error, SqlState, Type};

use super::names::no_schema;
use super::{Name, Names};
use crate::descriptor::{ColumnDescriptor, TableDescriptor};
use crate::pg_catalog::builtin;

/// An enum.
#[derive(Clone, PartialEq, Debug)]
pub struct EnumDescriptor {
    /// An even one of [`isochrone_types::types::ENUM_OIDS`].
    pub oid: u32,
    /// The oid of its schema.
    pub schema: u32,
    /// Its name there.
    pub name: String,
    /// In order.
    pub labels: Arc<[Label]>,
}

/// A domain, a composite type, a range or a multirange.
#[derive(Clone, PartialEq, Debug)]
pub struct TypeDescriptor {
    /// Its kind and oid.
    pub ty: Type,
    /// The oid of its schema.
    pub schema: u32,
    /// Its name there.
    pub name: String,
    /// Of a range: the function named as `subtype_diff`. No index here needs it; dumps show it.
    pub difference: Option<String>,
    /// As a table without a name or rows: the attributes of a composite type, or the one column `value` of a domain, with its
    /// default and constraints.
    pub parts: Arc<TableDescriptor>,
}

/// Does the column have this type, or an array of it?
pub fn is_of(column: &ColumnDescriptor, ty: Type) -> bool {
    let declared = column.declared();
    declared.element().unwrap_or(declared) == ty
}

/// 42704.
pub fn no_type(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
}

impl super::CatalogSnapshot {
    /// All tables, and the [`TypeDescriptor::parts`] of all types.
    pub fn tables_and_parts(&self) -> impl Iterator<Item = &Arc<TableDescriptor>> {
        self.tables().chain(self.types.values().map(|t| &t.parts))
    }

    /// One of those, by its oid.
    pub fn table_or_parts(&self, oid: u32) -> Option<&Arc<TableDescriptor>> {
        let of_type =
            || [Type::row_of(oid), Type::nth_domain(oid)].iter().find_map(|ty| self.types.get(&ty.oid()));
        self.table_by_oid(oid).map(|e| &e.table).or_else(|| Some(&of_type()?.parts))
    }
}

impl Names {
    /// The user-defined type that a name stands for: a table stands for the type of its rows, and `_t` for `t[]`.
    pub fn find_type(&self, name: &Name) -> Option<Type> {
        let schemas = name.schema.as_deref().map_or_else(|| self.schemas(true), |s| vec![s]);
        schemas.into_iter().find_map(|s| {
            let named = |name| self.type_in(s, name).filter(|ty| self.admits(s, ty.oid()));
            named(&name.name).or_else(|| named(name.name.strip_prefix('_')?)?.array_of())
        })
    }

    /// The type of this name in a schema, arrays aside.
    pub fn type_in(&self, schema: &str, name: &str) -> Option<Type> {
        let (catalog, oid) = (&self.snapshot, self.snapshot.schema_oid(schema)?);
        let enums = catalog.enums.values().map(|e| (e.schema, &e.name, Type::Enum(e.oid)));
        let mut all = enums.chain(catalog.types.values().map(|t| (t.schema, &t.name, t.ty)));
        all.find(|t| t.0 == oid && t.1 == name)
            .map(|t| t.2)
            .or_else(|| Some(Type::row_of(catalog.table(self.schema_name(oid)?, name)?.table.oid)))
    }

    /// Schema and name of a user-defined type, or of its elements.
    pub fn type_place(&self, ty: Type) -> Option<(&str, &str)> {
        let (catalog, ty) = (&self.snapshot, ty.element().unwrap_or(ty));
        let of_enum = catalog.enums.get(&ty.oid()).map(|e| (e.schema, &e.name));
        match of_enum.or_else(|| catalog.types.get(&ty.oid()).map(|t| (t.schema, &t.name))) {
            Some((schema, name)) => Some((self.schema_name(schema)?, name)),
            None => catalog.name_of(ty.relation()?),
        }
    }

    /// [`TypeDescriptor::parts`], or the table whose rows have this type.
    pub fn parts_of(&self, ty: Type) -> Option<&Arc<TableDescriptor>> {
        let own = self.snapshot.types.get(&ty.oid()).map(|t| &t.parts);
        own.or_else(|| Some(&self.snapshot.table_by_oid(ty.relation()?)?.table))
    }

    /// The column `value` of a domain.
    pub fn domain_value(&self, ty: Type) -> Option<&ColumnDescriptor> {
        self.parts_of(ty).filter(|_| matches!(ty, Type::Domain(_)))?.columns.first()
    }

    /// The DEFAULT of a column, or else of its domain.
    pub fn default_of<'a>(&'a self, column: &'a ColumnDescriptor) -> Option<&'a String> {
        column.default.as_ref().or_else(|| self.domain_value(column.domain?)?.default.as_ref())
    }

    /// The type that the values of a declared type have: without domains.
    pub fn plain(&self, ty: Type) -> Result<Type, Error> {
        isochrone_types::catalog::plain(ty, &|oid| Some(self.domain_value(Type::Domain(oid))?.declared()))
    }

    /// Does its bare name stand for this type?
    pub fn is_type_visible(&self, ty: Type) -> bool {
        self.type_place(ty).is_none_or(|(_, name)| {
            Type::from_sql_name(name).is_none()
                && self.find_type(&Name { name: name.to_owned(), ..Name::default() })
                    == ty.element().or(Some(ty))
        })
    }

    /// The schema of a type and its name in `pg_type`.
    pub fn type_name(&self, ty: Type) -> (&str, String) {
        let Some((schema, name)) = self.type_place(ty) else {
            return (super::names::SYSTEM, ty.name().to_owned());
        };
        (schema, format!("{}{name}", ty.element().map_or("", |_| "_")))
    }

    pub(crate) fn schema_name(&self, oid: u32) -> Option<&str> {
        self.snapshot.schemas().find(|s| s.1 == oid).map(|s| s.0)
    }
}

/// Name and argument types of a built-in function (for `regprocedure`) or operator.
fn signature(ty: Type, oid: u32) -> Option<(&'static str, Vec<u32>)> {
    match ty {
        Type::Regprocedure => {
            builtin::entry("pg_proc", oid).map(|f| (f.text("proname"), f.oids("proargtypes").collect()))
        }
        _ => builtin::entry("pg_operator", oid)
            .map(|o| (o.text("oprname"), vec![o.oid("oprleft"), o.oid("oprright")])),
    }
}

/// The oid of `name(type, ..)`; for `regoper`, of a name alone.
fn by_signature(ty: Type, text: &str, names: &Names) -> Result<u32, Error> {
    let (name, list) = match ty {
        Type::Regoper => (text, ""),
        _ => text
            .strip_suffix(')')
            .and_then(|t| t.split_once('('))
            .ok_or_else(|| Error::invalid_input(ty.name(), text))?,
    };
    let argument = |text: &str| match builtin::entries("pg_type")
        .find(|t| t.text("typtype") == "p" && t.text("typname") == text.trim_matches('"'))
    {
        Some(pseudo) => Ok(pseudo.oid("oid")),
        None if text.eq_ignore_ascii_case("none") => Ok(0),
        None => crate::bind::types::type_from_text(text, names).map(Type::oid),
    };
    let (name, args) = (
        Name::parse(name)?.name,
        list.trim()
            .split_terminator(',')
            .map(|text| argument(text.trim()))
            .collect::<Result<Vec<u32>, Error>>()?,
    );
    let (what, mut found) = match ty {
        Type::Regprocedure => ("function", builtin::functions_named(&name).to_vec()),
        _ => ("operator", builtin::entries("pg_operator").map(|o| o.oid("oid")).collect()),
    };
    found.retain(|oid| {
        signature(ty, *oid).is_some_and(|s| s.0 == name && (ty == Type::Regoper || s.1 == args))
    });
    match found[..] {
        [oid] => Ok(oid),
        [] => Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("{what} \"{text}\" does not exist"))),
        _ => Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("more than one {what} named {text}"))),
    }
}

/// A session's names.
pub struct SessionNames(pub Names);

impl Catalog for SessionNames {
    fn hides_rows(&self, table: u32) -> bool {
        let Names { snapshot, role, .. } = &self.0;
        !snapshot.allows(*role, table, super::grants::Kind::Table, "r")
            || snapshot.table_by_oid(table).is_some_and(|e| snapshot.policies_apply(*role, &e.table))
    }

    fn name(&self, ty: Type, oid: u32) -> Option<String> {
        let SessionNames(names) = self;
        match ty {
            Type::Regclass => names.shown(oid),
            Type::Regcollation => {
                super::collations::listed(&names.snapshot).get(&oid).map(|name| quote_ident(name))
            }
            Type::Regconfig | Type::Regdictionary => None,
            Type::Regnamespace => names.schema_name(oid).map(quote_ident),
            Type::Regrole => names.role_name(oid).map(quote_ident),
            Type::Regproc if let Some(routine) = names.snapshot.routines.get(oid) => {
                Some(names.routine_name(routine))
            }
            Type::Regproc => builtin::entry("pg_proc", oid).map(|f| f.text("proname").to_owned()),
            Type::Regoper => signature(ty, oid).map(|(name, _)| name.to_owned()),
            Type::Regprocedure if let Some(routine) = names.snapshot.routines.get(oid) => {
                Some(names.signature(routine))
            }
            Type::Regprocedure | Type::Regoperator => {
                let (name, args) = signature(ty, oid)?;
                let shown = |oid| {
                    self.name(Type::Regtype, oid)
                        .or_else(|| Type::from_oid(oid).map(Type::base_sql_name))
                        .unwrap_or("NONE".to_owned())
                };
                Some(format!("{name}({})", args.into_iter().map(shown).collect::<Vec<_>>().join(",")))
            }
            _ if let Some(name) = crate::pg_catalog::types::shown(names, oid) => Some(name),
            _ => {
                let ty = Type::from_oid(oid)?;
                let name = quote_ident(names.type_place(ty)?.1) + ty.element().map_or("", |_| "[]");
                Some(if names.is_type_visible(ty) {
                    name
                } else {
                    format!("{}.{name}", quote_ident(names.type_name(ty).0))
                })
            }
        }
    }

    fn oid(&self, ty: Type, text: &str) -> Result<u32, Error> {
        let SessionNames(names) = self;
        if ty == Type::Regtype {
            return crate::bind::types::type_from_text(text, names).map(Type::oid);
        }
        if ty == Type::Regprocedure
            && text.contains('(')
            && let Ok(routine) =
                crate::ddl::routine::find_written("routine", text, names, &Default::default())
        {
            return Ok(routine.oid);
        }
        if matches!(ty, Type::Regprocedure | Type::Regoper | Type::Regoperator) {
            return by_signature(ty, text, names);
        }
        let name = Name::parse(text)?;
        let missing = |state, what| Error::new(state, format!("{what} \"{}\" does not exist", name.name));
        match ty {
            Type::Regcollation => {
                super::collations::check(&name.name).map(|()| super::collations::oid(&name.name))
            }
            Type::Regconfig | Type::Regdictionary => Err(Error::unsupported("text search")),
            Type::Regclass => names.get(&name).map(|found| found.oid()),
            Type::Regnamespace => names.snapshot.schema_oid(&name.name).ok_or_else(|| no_schema(&name.name)),
            Type::Regrole => names.role_oid(&name.name),
            _ => match &names
                .routines(&name)
                .iter()
                .map(|r| &r.oid)
                .chain(
                    builtin::functions_named(&name.name)
                        .iter()
                        .filter(|_| name.schema.as_ref().is_none_or(|s| s == super::names::SYSTEM)),
                )
                .copied()
                .collect::<Vec<_>>()[..]
            {
                [] => Err(missing(SqlState::UNDEFINED_FUNCTION, "function")),
                [oid] => Ok(*oid),
                _ => Err(Error::new(
                    SqlState::AMBIGUOUS_FUNCTION,
                    format!("more than one function named \"{text}\""),
                )),
            },
        }
    }

    fn fields(&self, ty: Type) -> Option<Fields> {
        let columns = self.0.parts_of(ty)?.columns.iter().filter(|c| !c.hidden);
        Some(columns.map(|c| (c.name.as_str().into(), c.declared())).collect())
    }

    fn domain_base(&self, domain: u32) -> Option<Type> {
        Some(self.0.domain_value(Type::Domain(domain))?.declared())
    }

    fn domain_check(&self, domain: u32) -> Result<DomainCheck, Error> {
        crate::bind::domains::compile(&self.0, Type::Domain(domain))
    }

    fn labels(&self, ty: u32) -> Option<Arc<[Label]>> {
        self.0.snapshot.enums.get(&ty).map(|e| e.labels.clone())
    }
}
