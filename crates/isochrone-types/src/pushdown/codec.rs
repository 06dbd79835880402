//! Programs as bytes. Integers are varints, lists and byte strings begin with their length, values are as in [`crate::row`].
//!
//!     program = version (1) | column.. | filter.. | output
//!     column  = 0 id value | 1 part.. | 2 part.. | 9 id part..        part = oid, modifier, descending
//!     expr    = 0 column | 1 value | 2 operator expr.. | 3 column bytes | 4 metric column value
//!     output  = 0 | 1 (expr, descending, NULLs first).. count | 2 expr.. (fold, expr)..
//!
//! Other bytes, and programs beyond the bounds, are refused without a panic.

use isochrone_base::Bytes;
use isochrone_base::codec::{Reader, put_bytes, put_u64};

use super::{
    Bloom, CONSTANT_BYTES_MAX, Column, DEPTH_MAX, Expr, Fold, NODES_MAX, Op, Output, PATTERN_BYTES_MAX,
    Program, SortKey, VECTOR_BYTES_MAX,
};
use crate::row::{decode_value, encode_value};
use crate::{Datum, Type};

const VERSION: u8 = 1;

fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    put_u64(out, items.len() as u64);
    items.iter().for_each(|item| put(out, item));
}

fn put_value(out: &mut Vec<u8>, value: &Datum) {
    let mut bytes = Vec::new();
    encode_value(value, &mut bytes);
    put_bytes(out, &bytes);
}

fn put_parts(out: &mut Vec<u8>, parts: &[(Type, bool)]) {
    put_list(out, parts, |out, (ty, desc)| {
        put_u64(out, ty.oid().into());
        put_u64(out, ty.typmod().cast_unsigned().into());
        out.push((*desc).into());
    });
}

fn put_column(out: &mut Vec<u8>, column: &Column) {
    match column {
        Column::Stored(id, absent) => {
            out.push(0);
            put_u64(out, (*id).into());
            put_value(out, absent);
        }
        Column::Relabeled(id, absent, has_zone) => {
            out.push(3 + u8::from(*has_zone));
            put_u64(out, (*id).into());
            put_value(out, absent);
        }
        Column::Key(parts) | Column::Entry(parts) => {
            out.push(if matches!(column, Column::Key(_)) { 1 } else { 2 });
            put_parts(out, parts);
        }
        Column::StoredOrKey(id, parts) => {
            out.push(9);
            put_u64(out, (*id).into());
            put_parts(out, parts);
        }
    }
}

fn put_expr(out: &mut Vec<u8>, expr: &Expr) {
    match expr {
        Expr::Column(at) => {
            out.push(0);
            put_u64(out, *at as u64);
        }
        Expr::Const(value) => {
            out.push(1);
            put_value(out, value);
        }
        Expr::Apply(op, operands) => {
            out.extend([2, *op as u8]);
            put_list(out, operands, put_expr);
        }
        Expr::Distance(metric, at, to) => {
            out.extend([4, *metric as u8]);
            put_u64(out, *at as u64);
            put_value(out, to);
        }
        Expr::Among(at, set) => {
            out.push(3);
            put_u64(out, *at as u64);
            put_bytes(out, &set.0);
        }
    }
}

struct Input {
    bytes: Reader,
    /// Items of all lists that may still come.
    items_left: usize,
    pattern_bytes_left: usize,
    vector_bytes_left: usize,
}

impl Input {
    fn number<T: TryFrom<u64>>(&mut self) -> Option<T> {
        self.bytes.u64().ok()?.try_into().ok()
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> Option<T> {
        all.get(self.number::<usize>()?).copied()
    }

    fn flag(&mut self) -> Option<bool> {
        self.one_of(&[false, true])
    }

    fn list<T>(&mut self, take: impl Fn(&mut Input) -> Option<T>) -> Option<Vec<T>> {
        let count = self.number()?;
        self.items_left = self.items_left.checked_sub(count)?;
        (0..count).map(|_| take(self)).collect()
    }

    fn value(&mut self) -> Option<Datum> {
        decode_value(&mut &self.bytes.bytes().ok()?[..])
            .ok()
            .filter(|value| value.extent() <= CONSTANT_BYTES_MAX)
    }

    fn vector(&mut self) -> Option<Datum> {
        let bytes = self.bytes.bytes().ok()?;
        self.vector_bytes_left = self.vector_bytes_left.checked_sub(bytes.len())?;
        decode_value(&mut &bytes[..]).ok()
    }

    fn column(&mut self) -> Option<Column> {
        let part = |r: &mut Input| {
            Some((Type::from_oid_typmod(r.number()?, r.number::<u32>()?.cast_signed())?, r.flag()?))
        };
        Some(match self.number()? {
            0u8 => Column::Stored(self.number()?, self.value()?),
            1 => Column::Key(self.list(part)?),
            2 => Column::Entry(self.list(part)?),
            9 => Column::StoredOrKey(self.number()?, self.list(part)?),
            kind @ (3 | 4) => Column::Relabeled(self.number()?, self.value()?, kind == 4),
            _ => return None,
        })
    }

    fn expr(&mut self, depth: usize) -> Option<Expr> {
        use Op::*;
        const OPS: [Op; 17] =
            [Lt, Eq, Le, Gt, Ne, Ge, And, Or, Not, IsNull, In, Like, Add, Subtract, Multiply, If, Trim];
        Some(match self.number()? {
            0u8 => Expr::Column(self.number()?),
            1 => Expr::Const(self.value()?),
            2 if depth < DEPTH_MAX => {
                let number: u8 = self.number()?;
                let (op, operands) =
                    (OPS.into_iter().find(|op| *op as u8 == number)?, self.list(|r| r.expr(depth + 1))?);
                if let (Like, [_, Expr::Const(pattern)]) = (op, &operands[..]) {
                    self.pattern_bytes_left = self.pattern_bytes_left.checked_sub(pattern.extent())?;
                }
                Expr::Apply(op, operands)
            }
            3 => Expr::Among(self.number()?, Bloom(self.bytes.bytes().ok().filter(|set| !set.is_empty())?)),
            4 => Expr::Distance(
                self.one_of(&crate::search::vector::Metric::ALL)?,
                self.number()?,
                self.vector()?,
            ),
            _ => return None,
        })
    }

    fn output(&mut self) -> Option<Output> {
        let key = |r: &mut Input| Some(SortKey { expr: r.expr(0)?, desc: r.flag()?, nulls_first: r.flag()? });
        let fold =
            |r: &mut Input| Some((r.one_of(&[Fold::Count, Fold::Sum, Fold::Min, Fold::Max])?, r.expr(0)?));
        Some(match self.number()? {
            0u8 => Output::Rows,
            1 => Output::First(self.list(key)?, self.number()?),
            2 => Output::Groups(self.list(|r| r.expr(0))?, self.list(fold)?),
            _ => return None,
        })
    }
}

impl Program {
    /// `None`: it is beyond the bounds, or has a type that would not arrive as it is.
    pub fn encode(&self) -> Option<Bytes> {
        let mut out = vec![VERSION];
        put_list(&mut out, &self.columns, put_column);
        put_list(&mut out, &self.filters, put_expr);
        match &self.output {
            Output::Rows => out.push(0),
            Output::First(keys, count) => {
                out.push(1);
                put_list(&mut out, keys, |out, key| {
                    put_expr(out, &key.expr);
                    out.extend([key.desc, key.nulls_first].map(u8::from));
                });
                put_u64(&mut out, *count as u64);
            }
            Output::Groups(keys, folds) => {
                out.push(2);
                put_list(&mut out, keys, put_expr);
                put_list(&mut out, folds, |out, (how, expr)| {
                    out.push(*how as u8);
                    put_expr(out, expr);
                });
            }
        }
        Some(Bytes::from(out)).filter(|bytes| Program::decode(bytes.clone()).as_ref() == Some(self))
    }

    /// `None`: these bytes are no program of this release.
    pub fn decode(bytes: Bytes) -> Option<Program> {
        let mut r = Input {
            bytes: Reader::new(bytes),
            items_left: NODES_MAX,
            pattern_bytes_left: PATTERN_BYTES_MAX,
            vector_bytes_left: VECTOR_BYTES_MAX,
        };
        r.number().filter(|version: &u8| *version == VERSION)?;
        let program =
            Program { columns: r.list(Input::column)?, filters: r.list(|r| r.expr(0))?, output: r.output()? };
        r.bytes.finish().ok().map(|()| program)
    }
}
