//! Compares the forms, the order and the distances of vectors with slow and obvious versions.

use proptest::collection::vec;
use proptest::prelude::*;

use super::centroids::{Sample, Training};
use super::list::List;
use super::space::{Space, entry};
use super::{Metric, Vector, forms, from_elements, half, order};
use crate::pushdown::{Column, Expr, Op, Program, split_answer};
use crate::{Datum, Packed, Type};

const KINDS: [Packed; 3] = [Packed::Vector, Packed::Halfvec, Packed::Sparsevec];

/// Every type holds these exactly.
fn element() -> impl Strategy<Value = f32> {
    prop_oneof![Just(0.0f32), (-40i8..40).prop_map(|n| f32::from(n) / 4.0)]
}

fn value(kind: Packed, elements: &[f32]) -> Datum {
    from_elements(kind, elements).unwrap()
}

proptest! {
    #[test]
    fn forms_give_the_value_back(elements in vec(element(), 1..40)) {
        for kind in KINDS {
            let (value, mut text, mut binary) = (value(kind, &elements), Vec::new(), Vec::new());
            forms::write(Vector::of(&value), &mut text);
            forms::send(Vector::of(&value), &mut binary);
            prop_assert_eq!(&forms::parse(kind, str::from_utf8(&text).unwrap()).unwrap(), &value);
            prop_assert_eq!(&forms::receive(kind, &binary).unwrap(), &value);
            let key = order::sortable(Vector::of(&value));
            prop_assert_eq!(&order::from_sortable(kind, &key).unwrap(), &value);
        }
    }

    #[test]
    fn garbage_never_panics(
        text in r"[\[{][-0-9e.,: ]{0,14}[\]}](/-?[0-9]{0,12})?",
        bytes in vec(prop_oneof![0u8..2, any::<u8>()], 0..30),
    ) {
        for kind in KINDS {
            _ = (forms::parse(kind, &text), forms::receive(kind, &bytes), order::from_sortable(kind, &bytes));
            let stored = Vector { kind, bytes: &bytes };
            forms::write(stored, &mut Vec::new());
            Metric::Cosine.of_vectors(stored, stored);
        }
    }

    #[test]
    fn vectors_compare_as_their_elements(a in vec(element(), 1..5), b in vec(element(), 1..5)) {
        for kind in KINDS {
            prop_assert_eq!(Some(crate::compare(&value(kind, &a), &value(kind, &b))), a.partial_cmp(&b));
        }
    }

    #[test]
    fn distances_are_the_plain_sums(pairs in vec((element(), element()), 1..70)) {
        let (a, b): (Vec<f32>, Vec<f32>) = pairs.iter().copied().unzip();
        let sum = |term: fn(f32, f32) -> f32| pairs.iter().map(|(x, y)| f64::from(term(*x, *y))).sum::<f64>();
        for kind in KINDS {
            let distance = |metric: Metric| metric.between(&value(kind, &a), &value(kind, &b)).unwrap();
            prop_assert_eq!(distance(Metric::L2), sum(|x, y| (x - y) * (x - y)).sqrt());
            prop_assert_eq!(distance(Metric::L1), sum(|x, y| (x - y).abs()));
            prop_assert_eq!(distance(Metric::InnerProduct), -sum(|x, y| x * y));
        }
    }

    #[test]
    fn a_shard_computes_the_same_distance(a in vec(-9f32..9.0, 37), b in vec(-9f32..9.0, 37)) {
        for (kind, metric) in KINDS.into_iter().flat_map(|kind| Metric::ALL.map(|metric| (kind, metric))) {
            let [a, b] = [&a, &b].map(|elements| match metric {
                Metric::Hamming | Metric::Jaccard => crate::scalars::bits::of(elements.iter().map(|x| *x > 0.0)),
                _ => value(kind, elements),
            });
            let mut row = vec![isochrone_base::row::WHOLE, 1];
            crate::row::encode_value(&a, &mut row);
            let expected = Expr::Const(Datum::Float8(metric.between(&b, &a).unwrap()));
            let program = Program {
                columns: vec![Column::Stored(1, Datum::Null)],
                filters: vec![Expr::Apply(Op::Eq, vec![Expr::Distance(metric, 0, b), expected])],
                ..Program::default()
            };
            prop_assert!(program.encode().is_some());
            prop_assert_eq!(split_answer(&program.run(&[(&[], &row)]).unwrap()).unwrap().0, 1);
        }
    }

    #[test]
    fn a_list_estimates_distances_closely(points in vec(vec(-1f32..1.0, 24), 3)) {
        for (metric, error_max) in [(Metric::L2, 0.05), (Metric::Cosine, 0.02), (Metric::InnerProduct, 0.2)] {
            let space = Space::new(Type::Dimensioned(Packed::Vector, 24), metric).unwrap();
            let [centre, member] = [0, 1].map(|at| entry(&value(Packed::Vector, &points[at])));
            let query = space.query(&value(Packed::Vector, &points[2])).unwrap();
            let mut list = List::new(space, &space.point(&centre).unwrap().into());
            list.push(b"key", &member);
            prop_assert!((list.distances(&query)[0] - query.distance(&member)).abs() < error_max);
        }
    }
}

#[test]
fn halves_round_to_the_nearest_and_ties_to_even() {
    for bits in 0..0x7c00 {
        let middle = half::widen(bits).midpoint(half::widen(bits + 1));
        let rounded = [half::widen(bits), middle.next_down(), middle, middle.next_up()].map(half::narrow);
        assert_eq!(rounded, [bits, bits, bits + bits % 2, bits + 1]);
    }
}

/// Added from left to right, each 1 would be lost beside 2^24. Only the one in the same lane is (VX1).
#[test]
fn sums_are_added_in_sixteen_lanes() {
    let mut elements = [1.0; 32];
    elements[0] = 16_777_216.0;
    let [a, zero] = [elements, [0.0; 32]].map(|elements| value(Packed::Vector, &elements));
    assert_eq!(Metric::L1.between(&a, &zero).unwrap(), 16_777_246.0);
}

#[test]
fn equal_points_get_one_centroid() {
    let space = Space::new(Type::Dimensioned(Packed::Vector, 2), Metric::L2).unwrap();
    let mut sample = Sample::new(space, 50, &crate::Settings::default().memory).unwrap();
    (0..1_000).for_each(|_| sample.add(&entry(&value(Packed::Vector, &[1.0, 2.0]))));
    let mut training = Training::new(sample, 5);
    while training.step() {}
    assert_eq!(training.finish(), [(vec![1.0, 2.0], 1_000)]);
}
