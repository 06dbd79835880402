//! Gives the types, functions and operators of extensions their schema in a printed definition.
//!
//! They are found here under any search path, but PostgreSQL loads a dump with an empty one. It would miss a
//! function, and compare `citext` values as `text`.

use isochrone_catalog::bound::{Binding, BoundText};
use isochrone_catalog::{Names, builtin};
use isochrone_syntax::ast::{Call, Expr, ExprKind, TypeName};
use isochrone_syntax::name::Name;
use isochrone_syntax::visit::Visitor;
use isochrone_types::Type;
use isochrone_types::function::extension_of;

use super::spelling::{left_operand, with_operators};

/// The schema of the created extension that alone has a built-in function of this name.
fn function_schema<'n>(names: &'n Names, function: &str) -> Option<&'n str> {
    names.extension_schema(extension_of(function).filter(|_| builtin::functions_named(function).is_empty())?)
}

/// The schema to print before a call of a built-in function.
pub(crate) fn function_qualifier<'n>(names: &'n Names, function: &str, arguments: usize) -> Option<&'n str> {
    let schema = function_schema(names, function)?;
    let has_rival = |name| names.routines(&name).iter().any(|routine| routine.inputs().count() == arguments);
    let is_visible = names.schemas(true).contains(&schema) && !has_rival(Name::bare(function));
    // A user's function may have the same schema and signature, and would then be meant.
    (!is_visible && !has_rival(Name::qualified(schema, function))).then_some(schema)
}

/// See the module.
pub(super) struct Qualifier<'a> {
    pub text: &'a BoundText,
    pub names: &'a Names,
}

impl Qualifier<'_> {
    /// The schema to print for the operator or aggregate at this byte.
    fn schema_at(&self, at: u32) -> Option<&str> {
        let Binding::Extension(extension) = self.text.bindings.get(&at)? else { return None };
        self.names.extension_qualifier(extension)
    }
}

impl Visitor for Qualifier<'_> {
    fn expr(&mut self, expr: &mut Expr) {
        if let Some(schema) = left_operand(expr).and_then(|left| self.schema_at(left.span.end))
            && let Some(kind) = with_operators(expr, Some(schema))
        {
            expr.kind = kind;
        } else if let ExprKind::Prefix(op, _) | ExprKind::Binary(_, op, _) | ExprKind::Quantified { op, .. } =
            &mut expr.kind
            && op.span.is_known()
            && let Some(schema) = self.schema_at(op.span.start)
        {
            op.schema = Some(schema.to_owned());
        }
    }

    fn call(&mut self, call: &mut Call) {
        let schema = match self.text.at(call.name.span) {
            Some(Binding::Extension(extension)) => self.names.extension_qualifier(extension),
            None if !call.special && function_schema(self.names, &call.name.name).is_some() => {
                function_qualifier(self.names, &call.name.name, call.args.len())
            }
            _ => return,
        };
        // Without this qualifier the call could mean a user's function.
        let is_needed = call.name.parts.schema.as_deref() == Some("pg_catalog")
            && !self.names.routines(&Name::bare(&call.name.name)).is_empty();
        if schema.is_some() || !is_needed {
            call.name.parts.schema = schema.map(str::to_owned);
        }
    }

    fn type_name(&mut self, TypeName { name, .. }: &mut TypeName) {
        if self.text.at(name.span).is_none()
            && let Some(extension) = Type::from_sql_name(&name.name).and_then(Type::extension)
            && let Some(schema) = self.names.extension_schema(extension)
            && self.names.type_in(schema, &name.name).is_none()
        {
            let is_visible = self.names.schemas(true).contains(&schema)
                && self.names.find_type(&Name::bare(&name.name)).is_none();
            name.parts.schema = (!is_visible).then(|| schema.to_owned());
        }
    }
}
