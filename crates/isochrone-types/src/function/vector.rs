//! Operators and functions of the extension `vector`.

use super::args::int4;
use super::bits::BIT;
use super::registry::*;
use crate::search::vector::{Metric, Vector, combine, forms, from_elements};
use crate::{Datum, EvalContext, Packed, Result, Type, compare};

type Ctx<'a> = EvalContext<'a>;

pub(super) const VECTOR: P = P::T(Type::Packed(Packed::Vector));
pub(super) const HALFVEC: P = P::T(Type::Packed(Packed::Halfvec));
pub(super) const SPARSEVEC: P = P::T(Type::Packed(Packed::Sparsevec));

fn distance(metric: Metric, a: &[Datum]) -> Result<Datum> {
    metric.between(&a[0], &a[1]).map(Datum::Float8)
}

fn l2(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    distance(Metric::L2, a)
}

fn negative_product(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    distance(Metric::InnerProduct, a)
}

fn cosine(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    distance(Metric::Cosine, a)
}

fn l1(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    distance(Metric::L1, a)
}

fn product(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Metric::InnerProduct.between(&a[0], &a[1]).map(|negated| Datum::Float8(-negated))
}

/// The sum has single precision, so rounding to that undoes the root exactly.
fn l2_squared(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Metric::L2.between(&a[0], &a[1]).map(|root| Datum::Float8(f64::from((root * root) as f32)))
}

fn arithmetic<const OP: char>(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    combine::<OP>(&a[0], &a[1])
}

fn concatenate(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let (left, right) = (Vector::of(&a[0]), Vector::of(&a[1]));
    from_elements(left.kind, &[left.elements(), right.elements()].concat())
}

fn subvector(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let (vector, start) = (Vector::of(&a[0]), i64::from(int4(&a[1])?) - 1);
    let [start, end] =
        [start, start + i64::from(int4(&a[2])?)].map(|at| at.clamp(0, vector.dimensions() as i64) as usize);
    from_elements(vector.kind, vector.elements().get(start..end).unwrap_or_default())
}

fn dimensions(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(Datum::Int4(Vector::of(&a[0]).dimensions() as i32))
}

fn norm(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(Datum::Float8(Vector::of(&a[0]).norm()))
}

fn normalize(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Vector::of(&a[0]).normalized()
}

fn signs(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(crate::scalars::bits::of(Vector::of(&a[0]).elements().into_iter().map(|x| x > 0.0)))
}

fn order(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(Datum::Int4(compare(&a[0], &a[1]) as i32))
}

fn send(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let mut bytes = Vec::new();
    forms::send(Vector::of(&a[0]), &mut bytes);
    Ok(Datum::Bytes(bytes.into()))
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("<->", &[VECTOR, VECTOR], F8, l2),
    sig("<#>", &[VECTOR, VECTOR], F8, negative_product),
    sig("<=>", &[VECTOR, VECTOR], F8, cosine),
    sig("<+>", &[VECTOR, VECTOR], F8, l1),
    sig("+", &[VECTOR, VECTOR], VECTOR, arithmetic::<'+'>),
    sig("-", &[VECTOR, VECTOR], VECTOR, arithmetic::<'-'>),
    sig("*", &[VECTOR, VECTOR], VECTOR, arithmetic::<'*'>),
    sig("||", &[VECTOR, VECTOR], VECTOR, concatenate),
    sig("<->", &[HALFVEC, HALFVEC], F8, l2),
    sig("<#>", &[HALFVEC, HALFVEC], F8, negative_product),
    sig("<=>", &[HALFVEC, HALFVEC], F8, cosine),
    sig("<+>", &[HALFVEC, HALFVEC], F8, l1),
    sig("+", &[HALFVEC, HALFVEC], HALFVEC, arithmetic::<'+'>),
    sig("-", &[HALFVEC, HALFVEC], HALFVEC, arithmetic::<'-'>),
    sig("*", &[HALFVEC, HALFVEC], HALFVEC, arithmetic::<'*'>),
    sig("||", &[HALFVEC, HALFVEC], HALFVEC, concatenate),
    sig("<->", &[SPARSEVEC, SPARSEVEC], F8, l2),
    sig("<#>", &[SPARSEVEC, SPARSEVEC], F8, negative_product),
    sig("<=>", &[SPARSEVEC, SPARSEVEC], F8, cosine),
    sig("<+>", &[SPARSEVEC, SPARSEVEC], F8, l1),
    sig("<~>", &[BIT, BIT], F8, |a, _| distance(Metric::Hamming, a)),
    sig("<%>", &[BIT, BIT], F8, |a, _| distance(Metric::Jaccard, a)),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("l2_distance", &[VECTOR, VECTOR], F8, l2),
    sig("vector_negative_inner_product", &[VECTOR, VECTOR], F8, negative_product),
    sig("cosine_distance", &[VECTOR, VECTOR], F8, cosine),
    sig("l1_distance", &[VECTOR, VECTOR], F8, l1),
    sig("inner_product", &[VECTOR, VECTOR], F8, product),
    sig("vector_l2_squared_distance", &[VECTOR, VECTOR], F8, l2_squared),
    sig("vector_norm", &[VECTOR], F8, norm),
    sig("l2_normalize", &[VECTOR], VECTOR, normalize),
    sig("vector_cmp", &[VECTOR, VECTOR], I4, order),
    sig("vector_send", &[VECTOR], BYTEA, send),
    sig("vector_add", &[VECTOR, VECTOR], VECTOR, arithmetic::<'+'>),
    sig("vector_sub", &[VECTOR, VECTOR], VECTOR, arithmetic::<'-'>),
    sig("vector_mul", &[VECTOR, VECTOR], VECTOR, arithmetic::<'*'>),
    sig("vector_dims", &[VECTOR], I4, dimensions),
    sig("binary_quantize", &[VECTOR], BIT, signs),
    sig("subvector", &[VECTOR, I4, I4], VECTOR, subvector),
    sig("l2_distance", &[HALFVEC, HALFVEC], F8, l2),
    sig("halfvec_negative_inner_product", &[HALFVEC, HALFVEC], F8, negative_product),
    sig("cosine_distance", &[HALFVEC, HALFVEC], F8, cosine),
    sig("l1_distance", &[HALFVEC, HALFVEC], F8, l1),
    sig("inner_product", &[HALFVEC, HALFVEC], F8, product),
    sig("halfvec_l2_squared_distance", &[HALFVEC, HALFVEC], F8, l2_squared),
    sig("l2_norm", &[HALFVEC], F8, norm),
    sig("l2_normalize", &[HALFVEC], HALFVEC, normalize),
    sig("halfvec_cmp", &[HALFVEC, HALFVEC], I4, order),
    sig("halfvec_send", &[HALFVEC], BYTEA, send),
    sig("halfvec_add", &[HALFVEC, HALFVEC], HALFVEC, arithmetic::<'+'>),
    sig("halfvec_sub", &[HALFVEC, HALFVEC], HALFVEC, arithmetic::<'-'>),
    sig("halfvec_mul", &[HALFVEC, HALFVEC], HALFVEC, arithmetic::<'*'>),
    sig("vector_dims", &[HALFVEC], I4, dimensions),
    sig("binary_quantize", &[HALFVEC], BIT, signs),
    sig("subvector", &[HALFVEC, I4, I4], HALFVEC, subvector),
    sig("l2_distance", &[SPARSEVEC, SPARSEVEC], F8, l2),
    sig("sparsevec_negative_inner_product", &[SPARSEVEC, SPARSEVEC], F8, negative_product),
    sig("cosine_distance", &[SPARSEVEC, SPARSEVEC], F8, cosine),
    sig("l1_distance", &[SPARSEVEC, SPARSEVEC], F8, l1),
    sig("inner_product", &[SPARSEVEC, SPARSEVEC], F8, product),
    sig("sparsevec_l2_squared_distance", &[SPARSEVEC, SPARSEVEC], F8, l2_squared),
    sig("l2_norm", &[SPARSEVEC], F8, norm),
    sig("l2_normalize", &[SPARSEVEC], SPARSEVEC, normalize),
    sig("sparsevec_cmp", &[SPARSEVEC, SPARSEVEC], I4, order),
    sig("sparsevec_send", &[SPARSEVEC], BYTEA, send),
    sig("hamming_distance", &[BIT, BIT], F8, |a, _| distance(Metric::Hamming, a)),
    sig("jaccard_distance", &[BIT, BIT], F8, |a, _| distance(Metric::Jaccard, a)),
];
