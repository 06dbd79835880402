//! Turns the text of a stored definition into the tree that the binder takes.
//!
//! In the tree of a bound text, types and routines have their oids, literals their values, and columns and
//! fields their present names. Its relations are found by its sources ([`super::lookup`]).

use isochrone_catalog::Names;
use isochrone_catalog::bound::{Address, Binding, BoundText, OWN_TABLE};
use isochrone_catalog::routines::{BodyNames, Routine};
use isochrone_syntax::ast::{self, ExprKind, Literal, Meaning, TypedLiteral};
use isochrone_syntax::name::Name;
use isochrone_syntax::parser::parse_stored_statements;
use isochrone_syntax::stack::Tree;
use isochrone_syntax::visit::{Visitor, Walk};
use isochrone_types::{Error, SqlState};

use super::Entry;

struct Opener<'a> {
    text: &'a BoundText,
    names: Option<&'a Names>,
    /// The columns of the table that the definition is a part of.
    own: &'a [Entry],
    /// The first name of a column that is gone. Only a temporary definition can have one.
    lost: Option<String>,
}

/// The tree of a stored text, bound or not.
pub(super) fn open<T: Walk>(
    stored: &str,
    parse: fn(&str) -> Result<Tree<T>, Error>,
    names: Option<&Names>,
    own: &[Entry],
) -> Result<Tree<T>, Error> {
    let Some(text) = &BoundText::decode(stored)? else {
        return parse(stored).map(|tree| with_quoted_rows(tree, stored));
    };
    let (mut tree, mut opener) = (parse(&text.sql)?, Opener { text, names, own, lost: None });
    tree.depth().run(|| tree.walk(&mut opener));
    match opener.lost {
        Some(name) => {
            Err(Error::new(SqlState::UNDEFINED_COLUMN, format!("a definition has lost \"{name}\"")))
        }
        None => Ok(tree),
    }
}

/// In a text that is not bound, `"row"(..)` is a row constructor, as it was in earlier releases.
pub(crate) fn with_quoted_rows<T: Walk>(mut tree: Tree<T>, text: &str) -> Tree<T> {
    struct QuotedRows;
    impl Visitor for QuotedRows {
        fn expr(&mut self, expr: &mut ast::Expr) {
            if let ExprKind::Call(call) = &mut expr.kind
                && call.name.schema.is_none()
                && call.name.name == "row"
            {
                let items = call.args.drain(..).map(|argument| argument.value).collect();
                expr.kind = ExprKind::Row { items, explicit: true };
            }
        }
    }
    if text.contains("\"row\"") {
        tree.depth().run(|| tree.walk(&mut QuotedRows));
    }
    tree
}

/// The statements of a SQL routine, if they are all for the planner.
pub fn open_body(routine: &Routine, names: Option<&Names>) -> Result<Tree<Vec<ast::Dml>>, Error> {
    match routine.names {
        BodyNames::Recorded(_) => open(&routine.body, parse_stored_statements, names, &[]),
        // A user wrote this text, and could make it look bound.
        _ => parse_stored_statements(&routine.body),
    }
}

/// `coalesce(name.*)`, which is neither taken for a column nor expanded in a list.
pub(crate) fn whole_row(name: &ast::Ident) -> ExprKind {
    let call = ast::Call::new(Name::bare("coalesce").into(), vec![ExprKind::Star(vec![name.clone()]).into()]);
    ExprKind::Call(Box::new(ast::Call { special: true, ..call }))
}

impl Visitor for Opener<'_> {
    fn name(&mut self, name: &mut ast::ObjectName) {
        name.meaning = match self.text.at(name.span) {
            Some(Binding::Object(oid)) => Meaning::Object(*oid),
            _ => Meaning::BuiltIn,
        };
    }

    fn ident(&mut self, ident: &mut ast::Ident) {
        let present = match self.text.at(ident.span) {
            Some(Binding::Column(Address { oid: OWN_TABLE, column: 0 })) => {
                self.own.first().and_then(|entry| entry.qualifier.as_deref())
            }
            Some(Binding::Column(Address { oid: OWN_TABLE, column })) => {
                let is_it =
                    |entry: &&Entry| entry.origin.is_some_and(|origin| origin.address.column == *column);
                self.own.iter().find(is_it).map(|entry| &*entry.name)
            }
            Some(Binding::Column(address)) => self.names.and_then(|names| names.name_at(*address)),
            Some(Binding::Object(oid)) => self.names.and_then(|names| names.name_at(Address::of(*oid))),
            _ => return,
        };
        match present {
            Some(name) => name.clone_into(&mut ident.value),
            None => self.lost = Some(ident.value.clone()),
        }
    }

    fn table(&mut self, item: &mut ast::FromItem) {
        if let Some(names) = self.names {
            super::positional::follow_fields(item, self.text, names, &mut |_| ast::Ident::new(""));
        }
    }

    fn expr(&mut self, expr: &mut ast::Expr) {
        self.names.into_iter().for_each(|names| super::positional::follow_row(expr, self.text, names));
        // A column that is called like its table, OLD or NEW must not take the place of the whole row.
        if let Some(row) = expr.as_ident()
            && self.text.at(row.span).map_or(matches!(&**row, "old" | "new"), |meant| {
                *meant == Binding::Column(Address::of(OWN_TABLE))
            })
            && self.own.iter().any(|entry| entry.qualifier.as_ref() == Some(&entry.name))
        {
            expr.kind = whole_row(row);
        }
        if let ExprKind::Prefix(op, _) | ExprKind::Binary(_, op, _) | ExprKind::Quantified { op, .. } =
            &mut expr.kind
            && let Some(Binding::Object(oid)) = self.text.at(op.span)
        {
            op.meaning = Meaning::Object(*oid);
        }
        Constants(self.text).expr(expr);
    }
}

/// Puts values in the place of the strings that were read as those.
pub(crate) struct Constants<'a>(pub &'a BoundText);

impl Visitor for Constants<'_> {
    fn expr(&mut self, expr: &mut ast::Expr) {
        if let Some(text) = expr.as_string()
            && let Some(Binding::Constant(ty, value)) = self.0.at(expr.span)
        {
            let typed = TypedLiteral { text: text.to_owned(), ty: *ty, value: value.clone() };
            expr.kind = ExprKind::Literal(Literal::Typed(Box::new(typed)));
        }
    }
}
