//! PD1 for single values, and bytes that are damaged. Whole queries are compared in the tests of the crate `isochrone`.

use super::cell::Cell;
use super::*;
use crate::row::{decode_value, encode_row, encode_value};
use crate::{EvalContext, Settings, compare, resolve_operator};

/// Each list has values that SQL compares with each other.
fn families() -> [Vec<Datum>; 6] {
    let numerics = [
        "0",
        "0.00",
        "1.0",
        "1.00",
        "10",
        "-3.25",
        "9223372036854775807",
        "1e-30",
        "1e30",
        "1.00000000000000000000000",
        "NaN",
    ];
    let texts = ["", " ", "a", "a ", "a\t", "ä"];
    [
        vec![
            Datum::Int2(-1),
            Datum::Int2(i16::MAX),
            0.into(),
            (-1).into(),
            i32::MIN.into(),
            7i64.into(),
            i64::MAX.into(),
        ],
        numerics.map(|text| Datum::Numeric(text.parse().unwrap())).into(),
        texts.map(Datum::text).into(),
        texts.map(|text| Datum::Bpchar(text.into())).into(),
        vec![0.0.into(), (-0.0).into(), f64::NAN.into(), Datum::Float4(1.5)],
        vec![Datum::Uuid([1; 16]), Datum::Uuid([2; 16])],
    ]
}

fn bytes_of(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out);
    out
}

#[test]
fn pd1_cells_compare_and_hash_as_their_values() {
    for family in families() {
        for a in &family {
            let stored = bytes_of(|out| encode_value(a, out));
            for cell in [Cell::of(a), Cell::read(&stored).unwrap()] {
                assert_eq!(bytes_of(|out| cell.write(out)), stored);
                for b in &family {
                    assert_eq!(cell.compare(Cell::of(b)), Some(compare(a, b)), "{a:?} {b:?}");
                    assert!(
                        a != b || Bloom::of(std::slice::from_ref(b)).is_none_or(|set| set.admits_cell(cell)),
                        "{a:?} {b:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn pd1_arithmetic_is_that_of_the_operators_or_nothing() {
    let (settings, mut computed) = (Settings::default(), 0);
    for family in &families()[..2] {
        for (a, b) in family.iter().flat_map(|a| family.iter().map(move |b| (a, b))) {
            for (op, name) in [(Op::Add, "+"), (Op::Subtract, "-"), (Op::Multiply, "*")] {
                let Some(cell) = Cell::of(a).arithmetic(op, Cell::of(b)) else { continue };
                let operator = resolve_operator(name, Some(&a.natural_type()), &b.natural_type()).unwrap();
                let args = [(a, 0), (b, 1)].map(|(value, n)| {
                    crate::fit::to_type(value.clone(), &operator.arg_types[n], &settings).unwrap()
                });
                let expected = EvalContext::with_settings(&settings, |cx| operator.call(&args, cx)).unwrap();
                assert_eq!(
                    bytes_of(|out| cell.write(out)),
                    bytes_of(|out| encode_value(&expected, out)),
                    "{a:?} {name} {b:?}"
                );
                computed += 1;
            }
        }
    }
    assert!(computed > 200, "{computed}");
}

#[test]
fn a_bloom_filter_admits_few_others() {
    let set = Bloom::of(&Vec::from_iter((0..5_000).map(|n| Datum::Int4(7 * n)))).unwrap();
    let admitted = (0..35_000).filter(|n| set.admits(&Datum::Int8(*n))).count();
    assert!((5_000..6_500).contains(&admitted), "{admitted}");
}

fn program(output: Output) -> Program {
    Program {
        columns: vec![
            Column::Key(vec![(Type::Int4, true)]),
            Column::Stored(3, 5.into()),
            Column::Stored(1, Datum::Null),
        ],
        filters: vec![
            Expr::Apply(Op::Like, vec![Expr::Column(2), Expr::Const("%b_".into())]),
            Expr::Among(0, Bloom::of(&[1.into(), 2.into()]).unwrap()),
        ],
        output,
    }
}

#[test]
fn damaged_programs_and_rows_do_not_panic() {
    let keys =
        [1, 2].map(|n| bytes_of(|out| crate::key::encode_key(&n.into(), &Type::Int4, true, out).unwrap()));
    let old = bytes_of(|out| encode_row(&[(1, &"abc".into())], out));
    let new = bytes_of(|out| encode_row(&[(1, &"abc".into()), (2, &1.5.into()), (3, &9.into())], out));
    let by = SortKey { expr: Expr::Column(1), desc: true, nulls_first: false };
    for (output, expected) in [
        (Output::First(vec![by], 1), [2.into(), 9.into(), Datum::text("abc")]),
        (
            Output::Groups(vec![Expr::Column(2)], vec![(Fold::Sum, Expr::Column(1))]),
            ["abc".into(), 2.into(), 14.into()],
        ),
    ] {
        let run = |[code, row]: [Vec<u8>; 2]| {
            Program::decode(code.into())?.run(&[(&keys[0], &old), (&keys[1], &row)])
        };
        let whole = [program(output).encode().unwrap().to_vec(), new.clone()];
        let answer = run(whole.clone()).unwrap();
        let (passed, given, mut values) = split_answer(&answer).unwrap();
        assert_eq!((passed, given, [(); 3].map(|()| decode_value(&mut values).unwrap())), (2, 1, expected));
        for (part, at) in (0..2).flat_map(|part| (0..whole[part].len()).map(move |at| (part, at))) {
            let mut damaged = whole.clone();
            for byte in 0..=u8::MAX {
                damaged[part][at] = byte;
                run(damaged.clone());
            }
            damaged[part].truncate(at);
            assert!(run(damaged).is_none() || part == 1, "a program that is cut off is none");
        }
    }
}

#[test]
fn programs_beyond_the_bounds_are_refused() {
    let deep = (0..=DEPTH_MAX).fold(Expr::Column(0), |inner, _| Expr::Apply(Op::Not, vec![inner]));
    let wide = Expr::Apply(Op::In, vec![Expr::Column(0); NODES_MAX]);
    let slow =
        Expr::Apply(Op::Like, vec![Expr::Column(0), Expr::Const("%a".repeat(PATTERN_BYTES_MAX).into())]);
    for filter in [deep, wide, slow, Expr::Const("x".repeat(CONSTANT_BYTES_MAX + 1).into())] {
        assert_eq!(Program { filters: vec![filter], ..Program::default() }.encode(), None);
    }
}
