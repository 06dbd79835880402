//! Edits: what a statement makes of one row, in a form that the row's leaseholder can compute (ADR 66).
//!
//!     edit   = 0 value | 1 program | 2 program assignment.. program        insert, delete, update
//!     assignment = id 0 value | id 1 oid modifier not-NULL
//!
//! As for programs (PD1), an edit gives what the executor would write, or nothing. It gives nothing if it needs a
//! column that the row omits.

use isochrone_base::Bytes;
use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::row::{PARTIAL, WHOLE, omitted};

use super::{NODES_MAX, Program, split_answer};
use crate::cast::cast_number;
use crate::fit::misfit;
use crate::row::{decode_value, encode_value, put_varint, skip_value, take_varint};
use crate::{Datum, Type};

/// Largest edit, and largest row that it changes. Nothing interrupts the work on them.
pub const EDIT_BYTES_MAX: usize = 64 << 10;

/// Where the new value of a column comes from.
#[derive(Clone, Debug, PartialEq)]
pub enum Source {
    /// It is the same for any row, and encoded as in a row.
    Given(Bytes),
    /// It is the next value that the edit's program gives. A number is converted to the column's type.
    Computed {
        /// Of the column.
        ty: Type,
        /// The column refuses NULL.
        not_null: bool,
    },
}

impl Source {
    /// A value that fits its column.
    pub fn given(value: &Datum) -> Source {
        let mut bytes = Vec::new();
        encode_value(value, &mut bytes);
        Source::Given(bytes.into())
    }
}

/// See the module.
#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    /// Stores this row, if the key has none.
    Insert(Bytes),
    /// Deletes the row, if it passes the program's filters.
    Delete(Program),
    /// Changes some columns.
    Update {
        /// Its filters select the old row, and the keys of its one group are the computed values.
        old: Program,
        /// By ascending column id.
        assignments: Vec<(u32, Source)>,
        /// The new row must pass its filters.
        new: Program,
    },
}

/// The values that a program gives for a row that passes its filters.
fn passing(program: &Program, key: &[u8], row: &[u8]) -> Option<Vec<u8>> {
    let answer = program.run(&[(key, row)])?;
    let (1, _, values) = split_answer(&answer)? else { return None };
    Some(values.to_vec())
}

fn put_assigned(out: &mut Vec<u8>, (id, source): &(u32, Source), computed: &mut &[u8]) -> Option<()> {
    put_varint(out, (*id).into());
    match source {
        Source::Given(value) => out.extend_from_slice(value),
        Source::Computed { ty, not_null } => {
            let mut value = decode_value(computed).ok().filter(|value| !(*not_null && value.is_null()))?;
            if misfit(&value, ty).is_some() {
                value = cast_number(&value, *ty).ok()??;
            }
            encode_value(&value, out);
        }
    }
    Some(())
}

/// The row with these columns in place of its own.
fn assign(row: &[u8], assignments: &[(u32, Source)], mut computed: &[u8]) -> Option<Vec<u8>> {
    let [form @ (WHOLE | PARTIAL), rest @ ..] = row else { return None };
    let (mut rest, mut out, mut left) = (rest, vec![*form], assignments.iter().peekable());
    while !rest.is_empty() {
        let column = rest;
        let id = take_varint(&mut rest).ok()?;
        skip_value(&mut rest).ok()?;
        let mut is_replaced = false;
        while let Some(next) = left.next_if(|(assigned, _)| u64::from(*assigned) <= id) {
            put_assigned(&mut out, next, &mut computed)?;
            is_replaced = u64::from(next.0) == id;
        }
        if !is_replaced {
            out.extend_from_slice(&column[..column.len() - rest.len()]);
        }
    }
    left.try_for_each(|next| put_assigned(&mut out, next, &mut computed))?;
    if *form == PARTIAL && omitted(&out).next().is_none() {
        out[0] = WHOLE;
    }
    Some(out)
}

fn take_assignment(r: &mut Reader) -> Option<(u32, Source)> {
    let (id, kind) = (r.u32().ok()?, r.u8().ok()?);
    let source = match kind {
        0 => {
            let value = r.bytes().ok()?;
            let mut rest = &value[..];
            skip_value(&mut rest).ok().filter(|()| rest.is_empty())?;
            Source::Given(value)
        }
        1 => Source::Computed {
            ty: Type::from_oid_typmod(r.u32().ok()?, r.u32().ok()?.cast_signed())?,
            not_null: *[false, true].get(usize::from(r.u8().ok()?))?,
        },
        _ => return None,
    };
    Some((id, source))
}

impl Edit {
    /// What is to be written under a key that has this row; `Some(None)` is a deletion. The key comes without the
    /// prefix of its index.
    pub fn apply(&self, key: &[u8], row: Option<&[u8]>) -> Option<Option<Bytes>> {
        match (self, row) {
            (_, Some(row)) if row.len() > EDIT_BYTES_MAX => None,
            (Edit::Insert(new), None) => Some(Some(new.clone())),
            (Edit::Delete(program), Some(row)) => passing(program, key, row).map(|_| None),
            (Edit::Update { old, assignments, new }, Some(row)) => {
                let changed = assign(row, assignments, &passing(old, key, row)?)?;
                passing(new, key, &changed).map(|_| Some(changed.into()))
            }
            _ => None,
        }
    }

    /// `None`: it is beyond the bounds, or has a type that would not arrive as it is.
    pub fn encode(&self) -> Option<Bytes> {
        let mut out = Vec::new();
        match self {
            Edit::Insert(row) => {
                out.push(0);
                put_bytes(&mut out, row);
            }
            Edit::Delete(program) => {
                out.push(1);
                put_bytes(&mut out, &program.encode()?);
            }
            Edit::Update { old, assignments, new } => {
                out.push(2);
                put_bytes(&mut out, &old.encode()?);
                put_u64(&mut out, assignments.len() as u64);
                for (id, source) in assignments {
                    put_u64(&mut out, (*id).into());
                    match source {
                        Source::Given(value) => {
                            out.push(0);
                            put_bytes(&mut out, value);
                        }
                        Source::Computed { ty, not_null } => {
                            Type::from_oid_typmod(ty.oid(), ty.typmod()).filter(|read| read == ty)?;
                            out.push(1);
                            put_u64(&mut out, ty.oid().into());
                            put_u64(&mut out, ty.typmod().cast_unsigned().into());
                            out.push((*not_null).into());
                        }
                    }
                }
                put_bytes(&mut out, &new.encode()?);
            }
        }
        (out.len() <= EDIT_BYTES_MAX).then(|| out.into())
    }

    /// `None`: these bytes are no edit of this release.
    pub fn decode(bytes: Bytes) -> Option<Edit> {
        let mut r = Reader::new(Some(bytes).filter(|bytes| bytes.len() <= EDIT_BYTES_MAX)?);
        let program = |r: &mut Reader| Program::decode(r.bytes().ok()?);
        let edit = match r.u8().ok()? {
            0 => Edit::Insert(r.bytes().ok()?),
            1 => Edit::Delete(program(&mut r)?),
            2 => {
                let old = program(&mut r)?;
                let count = r.count(3).ok().filter(|count| *count <= NODES_MAX)?;
                let assignments: Vec<_> =
                    (0..count).map(|_| take_assignment(&mut r)).collect::<Option<_>>()?;
                assignments.is_sorted_by(|a, b| a.0 < b.0).then_some(())?;
                Edit::Update { old, assignments, new: program(&mut r)? }
            }
            _ => return None,
        };
        r.finish().ok().map(|()| edit)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Column, Expr, Op, Output};
    use super::*;
    use crate::row::{decode_row_all, encode_row};

    fn stored(columns: &[(u32, Datum)]) -> Vec<u8> {
        let mut out = Vec::new();
        encode_row(&Vec::from_iter(columns.iter().map(|(id, value)| (*id, value))), &mut out);
        out
    }

    /// Sets column 1, adds 10 to column 4, which must stay below 100, and sets column 9.
    fn update() -> Edit {
        let columns = vec![Column::Stored(4, Datum::Int2(5))];
        let with = |op, n: i32| Expr::Apply(op, vec![Expr::Column(0), Expr::Const(n.into())]);
        let output = Output::Groups(vec![with(Op::Add, 10)], Vec::new());
        Edit::Update {
            old: Program { columns: columns.clone(), filters: Vec::new(), output },
            assignments: vec![
                (1, Source::given(&Datum::text("new"))),
                (4, Source::Computed { ty: Type::Int2, not_null: true }),
                (9, Source::given(&Datum::Null)),
            ],
            new: Program { columns, filters: vec![with(Op::Lt, 100)], output: Output::Rows },
        }
    }

    #[test]
    fn an_update_replaces_and_adds_columns_and_keeps_the_others() {
        let edit = Edit::decode(update().encode().unwrap()).unwrap();
        let apply = |row: &[(u32, Datum)]| {
            Some(decode_row_all(&edit.apply(&[], Some(&stored(row)))?.unwrap()).unwrap())
        };
        let (new, kept) = ((1, Datum::text("new")), (2, Datum::Bool(true)));
        assert_eq!(
            apply(&[(1, Datum::text("old")), kept.clone(), (4, Datum::Int2(1))]).unwrap(),
            [new.clone(), kept.clone(), (4, Datum::Int2(11)), (9, Datum::Null)]
        );
        assert_eq!(
            apply(std::slice::from_ref(&kept)).unwrap(),
            [new, kept, (4, Datum::Int2(15)), (9, Datum::Null)]
        );
        for refused in [Datum::Null, Datum::Int2(90), Datum::Int2(i16::MAX)] {
            assert_eq!(apply(&[(4, refused)]), None);
        }
        assert_eq!(edit.apply(&[], None), None);
    }

    #[test]
    fn a_computed_number_is_rounded_to_a_negative_scale() {
        let number = |n: i64| Datum::Numeric(n.into());
        let assigned = |n| {
            let source = Source::Computed { ty: Type::Numeric(Some((3, -1))), not_null: false };
            let (mut computed, mut row) = (Vec::new(), vec![WHOLE]);
            encode_value(&number(n), &mut computed);
            put_assigned(&mut row, &(1, source), &mut &computed[..]).map(|()| decode_row_all(&row).unwrap())
        };
        assert_eq!(assigned(17), Some(vec![(1, number(20))]));
        assert_eq!(assigned(9_990), Some(vec![(1, number(9_990))]));
        assert_eq!(assigned(9_997), None);
    }

    proptest::proptest! {
        #[test]
        fn garbage_never_panics(at: proptest::sample::Index, byte: u8, row: Vec<u8>) {
            let mut bytes = update().encode().unwrap().to_vec();
            *at.get_mut(&mut bytes) = byte;
            if let Some(edit) = Edit::decode(bytes.into()) {
                edit.apply(&row, Some(&row));
                edit.apply(&[], Some(&stored(&[(4, Datum::Int2(1))])));
            }
        }
    }
}
