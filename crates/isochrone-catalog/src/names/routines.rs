//! Looks up functions, procedures and aggregates.

use std::sync::Arc;

use isochrone_syntax::name::Name;
use isochrone_syntax::quote_ident;
use isochrone_types::Type;

use crate::routines::{Declared, PSEUDO_TYPES, Routine};
use crate::schemas::{SYSTEM, is_temporary};
use crate::type_names::object_name;
use crate::{Names, builtin};

impl Names {
    /// The routines that a name may stand for. One hides those with its input types in later schemas of the path, and so
    /// does a built-in function.
    pub fn routines(&self, name: &Name) -> Vec<Arc<Routine>> {
        let mut found: Vec<Arc<Routine>> = Vec::new();
        if self.snapshot.routines.named(&name.name).next().is_none() {
            return found;
        }
        let schemas = name.schema.as_deref().map_or_else(|| self.schemas(true), |s| vec![s]);
        let mut after_builtins = false;
        for schema in schemas {
            after_builtins |= schema == SYSTEM;
            // A bare name never means a temporary routine.
            if name.schema.is_none() && is_temporary(schema) {
                continue;
            }
            let (earlier, oid) = (found.len(), self.snapshot.schema_oid(schema));
            let named = self.snapshot.routines.named(&name.name);
            for routine in named.filter(|r| Some(r.schema) == oid && self.admits(schema, r.oid)) {
                let is_hidden = after_builtins
                    && builtin::has_function(&routine.name, routine.inputs().map(|ty| ty.oid()))
                    || found[..earlier].iter().any(|r| r.inputs().eq(routine.inputs()));
                if !is_hidden {
                    found.push(routine.clone());
                }
            }
        }
        found
    }

    /// Does its bare name find it?
    pub fn is_routine_visible(&self, routine: &Routine) -> bool {
        // A function of an extension.
        if routine.oid < crate::oids::FIRST_USER_OID {
            return self.schemas(true).contains(&self.routine_schema(routine));
        }
        self.routines(&Name { name: routine.name.clone(), ..Name::default() })
            .iter()
            .any(|r| r.oid == routine.oid)
    }

    /// The name of its schema.
    pub fn routine_schema(&self, routine: &Routine) -> &str {
        self.snapshot.schemas().find(|s| s.1 == routine.schema).map_or("", |s| s.0)
    }

    /// Schema and name, quoted where need be.
    pub fn qualified_routine(&self, routine: &Routine) -> String {
        format!("{}.{}", quote_ident(self.routine_schema(routine)), quote_ident(&routine.name))
    }

    /// As `regproc` shows it.
    pub fn routine_name(&self, routine: &Routine) -> String {
        if routine.oid == 0 || self.is_routine_visible(routine) {
            quote_ident(&routine.name)
        } else {
            self.qualified_routine(routine)
        }
    }

    /// As `regprocedure` shows it.
    pub fn signature(&self, routine: &Routine) -> String {
        let types: Vec<String> = routine.inputs().map(|ty| self.declared_name(ty)).collect();
        format!("{}({})", self.routine_name(routine), types.join(","))
    }

    /// As `format_type` shows it.
    pub fn declared_name(&self, ty: Declared) -> String {
        match ty {
            Declared::Type(ty) if ty.is_user_defined() => {
                object_name(self, Type::Regtype, ty.oid()).unwrap_or_default()
            }
            Declared::Type(ty) if ty.extension().is_some() => {
                crate::type_names::shown(self, ty.oid(), -1).unwrap_or_else(|| ty.base_sql_name())
            }
            Declared::Type(ty) => ty.base_sql_name(),
            _ => quote_ident(PSEUDO_TYPES.iter().find(|p| p.0 == ty).map_or("", |p| p.1)),
        }
    }

    /// A routine, or the signature of a plain built-in function.
    pub fn function_by_oid(&self, oid: u32) -> Option<Arc<Routine>> {
        let Some(f) = builtin::entry("pg_proc", oid).filter(|f| f.text("prokind") == "f") else {
            return self.snapshot.routine_or_member(oid);
        };
        Some(Arc::new(Routine {
            result: Declared::from_oid(f.oid("prorettype")).unwrap_or(Declared::Type(Type::Unknown)),
            set: f.text("proretset") == "t",
            strict: f.text("proisstrict") == "t",
            ..Routine::taking(oid, f.text("proname"), f.oids("proargtypes"))?
        }))
    }

    /// The plain functions that a name may stand for. Those of users come first.
    pub fn plain_functions(&self, name: &Name) -> Vec<Arc<Routine>> {
        let mut all = self.routines(name);
        all.retain(|routine| !routine.procedure && routine.aggregate.is_none());
        if name.schema.as_deref().is_none_or(|schema| schema == SYSTEM) {
            all.extend(
                builtin::functions_named(&name.name).iter().filter_map(|oid| self.function_by_oid(*oid)),
            );
        }
        let members = crate::extensions::COMBINERS.iter().filter(|function| function.1 == name.name);
        all.extend(members.filter_map(|function| self.function_by_oid(function.0)));
        all
    }
}
