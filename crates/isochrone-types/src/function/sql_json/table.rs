//! The rows of `JSON_TABLE`. Each has, for every path of the table, an item and its number, or else two NULLs.
//! The columns are computed from those.
//!
//! A nested path is joined to its parent as by LEFT JOIN, and its siblings follow it as by UNION ALL.

use super::query::find;
use crate::containers::json::binary::Jsonb;
use crate::function::sets::{SetFunction, SetRows};
use crate::{Datum, Error, EvalContext, Packed, Result, Type};

/// The arguments are the document, the [variables](super::query::variables), and whether errors are raised. Then
/// come the paths in the order of the text, each after the number of its parent, which is -1 for the first.
pub fn function(paths: usize) -> SetFunction {
    let path = [Type::Int4, Type::Packed(Packed::Jsonpath)];
    let arguments = [&[Type::Jsonb, Type::Record, Type::Bool][..], &path.repeat(paths)].concat();
    SetFunction::new("json_table", arguments, [("", Type::Jsonb), ("", Type::Int4)].repeat(paths), open)
}

/// Where one path stands among its items.
struct Cursor {
    path: usize,
    items: Vec<Jsonb>,
    at: usize,
    /// The first path that is yet to be tried on the item.
    next_child: usize,
    /// The item has given a row.
    is_shown: bool,
}

struct Table {
    arguments: Vec<Datum>,
    /// From the first path down to the one at hand.
    cursors: Vec<Cursor>,
}

impl Table {
    fn paths(&self) -> &[[Datum; 2]] {
        self.arguments[3..].as_chunks().0
    }

    /// Goes down into a path. False if that finds nothing.
    fn enter(&mut self, path: usize, document: &Jsonb, c: &EvalContext<'_>) -> Result<bool> {
        let items = match find((document, &self.paths()[path][1], &self.arguments[1]), false, c)? {
            (_, Err(error)) if self.arguments[2].is_true() => return Err(error),
            (items, Ok(())) if !items.is_empty() => items.into_iter().map(|item| item.json).collect(),
            _ => return Ok(false),
        };
        self.cursors.push(Cursor { path, items, at: 0, next_child: path + 1, is_shown: false });
        Ok(true)
    }

    /// Moves to the next row. False at the end.
    fn advance(&mut self, c: &EvalContext<'_>) -> Result<bool> {
        while let Some(depth) = self.cursors.len().checked_sub(1) {
            c.settings.interrupt.check()?;
            let Cursor { path, next_child, .. } = self.cursors[depth];
            let is_child = |n: &usize| self.paths()[*n][0].as_i64() == Some(path as i64);
            let (child, cursor) = ((next_child..self.paths().len()).find(is_child), &mut self.cursors[depth]);
            if let Some(child) = child {
                cursor.next_child = child + 1;
                let item = cursor.items[cursor.at].clone();
                let has_rows = self.enter(child, &item, c)?;
                self.cursors[depth].is_shown |= has_rows;
            } else if !std::mem::replace(&mut cursor.is_shown, true) {
                return Ok(true);
            } else if cursor.at + 1 < cursor.items.len() {
                (cursor.at, cursor.next_child, cursor.is_shown) = (cursor.at + 1, path + 1, false);
            } else {
                self.cursors.pop();
            }
        }
        Ok(false)
    }
}

fn open(a: &[Datum], c: &EvalContext<'_>) -> Result<SetRows> {
    let Datum::Jsonb(document) = &a[0] else { return Err(Error::internal("a document is no jsonb")) };
    let (mut table, mut held) =
        (Table { arguments: a.to_vec(), cursors: Vec::new() }, c.settings.memory.account());
    table.enter(0, document, c)?;
    held.set(
        table
            .cursors
            .iter()
            .flat_map(|cursor| &cursor.items)
            .map(|item| size_of::<Jsonb>() + item.len())
            .sum(),
    )?;
    Ok(Box::new(move |out, c| {
        let _held = &held;
        if !table.advance(c)? {
            return Ok(false);
        }
        let first = out.len();
        out.resize(first + 2 * table.paths().len(), Datum::Null);
        for Cursor { path, items, at, .. } in &table.cursors {
            out[first + 2 * path] = Datum::Jsonb(items[*at].clone());
            out[first + 2 * path + 1] = Datum::Int4(*at as i32 + 1);
        }
        Ok(true)
    }))
}
