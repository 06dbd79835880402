//! One notation in place of another: `field(row)`, `table.function` and `type(value)`.
//!
//! A definition stores the usual notation, so that a later column or function cannot change its meaning.

use isochrone_catalog::builtin::is_function_name;
use isochrone_syntax::ast::{self, ExprKind};
use isochrone_syntax::name::Name;
use isochrone_types::function::function_exists;
use isochrone_types::{Error, SqlState, Type};

use super::{Binder, sets};
use crate::expr::Expr;

/// What an expression stands for.
#[derive(Clone, Copy)]
pub(crate) enum Notation {
    Field,
    Call,
    Cast,
    /// `system_user` without parentheses, which is not a reserved word here.
    SystemUser,
}

const SYSTEM_USER: &str = "system_user";

impl Notation {
    /// The expression in its usual notation.
    pub fn usual(self, written: &ExprKind) -> Option<ExprKind> {
        Some(match (self, written) {
            (Notation::Call, ExprKind::Column(parts)) => ExprKind::Call(Box::new(as_call(parts)?)),
            (Notation::SystemUser, ExprKind::Column(parts)) => {
                let name = Name::qualified(ast::PG_CATALOG, SYSTEM_USER);
                let name = ast::ObjectName::at(name, parts.last()?.span);
                ExprKind::Call(Box::new(ast::Call::new(name, Vec::new())))
            }
            (Notation::Field, ExprKind::Call(call)) => {
                let field = ast::Step::Field(ast::Ident::new(&*call.name.name));
                ExprKind::Indirection(Box::new(operand(call)?.clone()), vec![field])
            }
            (Notation::Cast, ExprKind::Call(call)) => ExprKind::Cast(
                Box::new(operand(call)?.clone()),
                Box::new(ast::TypeName::new(call.name.clone())),
            ),
            _ => return None,
        })
    }
}

/// The only argument of a plain call.
fn operand(call: &ast::Call) -> Option<&ast::Expr> {
    let [ast::Argument { name: None, value }] = &call.args[..] else { return None };
    (!call.special && !call.variadic && super::function::check_plain(call).is_ok()).then_some(value)
}

/// `f(t.*)` for `t.f`.
fn as_call(parts: &[ast::Ident]) -> Option<ast::Call> {
    let (name, table) = parts.split_last().filter(|(_, table)| !table.is_empty())?;
    let name = ast::ObjectName::at(Name::bare(&**name), name.span);
    Some(ast::Call::new(name, vec![ExprKind::Star(table.to_vec()).into()]))
}

impl Binder<'_> {
    /// The field that a call names, unless a built-in function takes the row.
    pub(super) fn called_field(&mut self, call: &ast::Call, args: &[Expr]) -> Result<Option<Expr>, Error> {
        let ([row], Name { schema: None, name, .. }) = (args, &call.name.parts) else { return Ok(None) };
        if !row.ty.is_row()
            || operand(call).is_none()
            || name == "pg_typeof"
            || !self.fields(row).is_some_and(|fields| fields.iter().any(|field| *field.0 == **name))
            || isochrone_types::resolve_function(name, &[row.ty]).is_ok()
        {
            return Ok(None);
        }
        // Earlier releases took `name(row)` for a cast.
        if self.is_earlier_text() && Type::from_sql_name(name).is_some() {
            self.note_notation(call.name.span, Notation::Cast);
            return Ok(None);
        }
        self.note_notation(call.name.span, Notation::Field);
        self.field(row.clone(), name).map(Some)
    }

    /// The call that the name of a missing column stands for: SYSTEM_USER, or a user's function.
    pub(super) fn column_as_call(&mut self, parts: &[ast::Ident]) -> Result<Option<Expr>, Error> {
        if let [name] = parts
            && name.value == SYSTEM_USER
        {
            self.check_function_version(SYSTEM_USER, &[])?;
            self.note_notation(name.span, Notation::SystemUser);
            return self.call(SYSTEM_USER, Vec::new()).map(Some);
        }
        let is_meant = |call: &ast::Call| !self.is_earlier_text() && !self.routines_for(call).is_empty();
        let Some(call) = as_call(parts).filter(is_meant) else { return Ok(None) };
        match self.callee(&call) {
            Ok(super::function::Callee::Routine(resolved)) => {
                self.note_notation(call.name.span, Notation::Call);
                self.routine_call(*resolved).map(Some)
            }
            Err(error) if error.sqlstate != SqlState::UNDEFINED_FUNCTION => Err(error),
            _ => Ok(None),
        }
    }

    /// The cast to a domain or an enum that a call stands for, if no function has its name.
    pub(super) fn called_cast(&mut self, call: &ast::Call) -> Result<Option<Expr>, Error> {
        let (name, Some(names)) = (&*call.name.name, self.catalog.names()) else { return Ok(None) };
        let is_scalar = |ty: Type| ty.has_domain() || matches!(ty, Type::Enum(_));
        if call.name.meaning != ast::Meaning::Unknown
            || is_function_name(name)
            || function_exists(name)
            || sets::gives_set(name)
            || !names.find_type(&call.name).is_some_and(is_scalar)
            || self.is_earlier_text()
            || !self.routines_for(call).is_empty()
        {
            return Ok(None);
        }
        let Some(value) = operand(call) else { return Ok(None) };
        self.note_notation(call.name.span, Notation::Cast);
        self.cast(value, &ast::TypeName::new(call.name.clone())).map(Some)
    }
}
