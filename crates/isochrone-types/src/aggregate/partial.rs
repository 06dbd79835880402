//! The state of an aggregate over a part of a group's rows, as a count and one value. That is how workers and
//! programs give it to the session.

use super::{Acc, AggState, AggregateSpec, FloatSpread, Kind, mismatch};
use crate::{Datum, Error, Result, Type};

impl AggregateSpec {
    /// Can parts of its rows be aggregated apart? Not those of an aggregate that collects its arguments.
    pub fn has_partial_form(&self) -> bool {
        use Kind::*;
        let is_sum =
            matches!(self.kind, SumFloat4 | SumFloat8 | SumInterval | SumMoney | AvgFloat | AvgInterval);
        is_sum
            || !self.depends_on_order()
            || matches!(self.kind, First | BitAnd | BitOr | BitXor | Spread { .. })
    }
}

impl AggState {
    /// How many values it has taken in, and what it keeps of them. See [`AggregateSpec::has_partial_form`].
    pub fn into_partial(self) -> Result<[Datum; 2]> {
        let value = match self.acc {
            Acc::None => Datum::Null,
            Acc::Int(sum) => match i64::try_from(sum) {
                Ok(sum) => Datum::Int8(sum),
                Err(_) => {
                    Datum::array(Type::Int8, vec![Datum::Int8((sum >> 64) as i64), Datum::Int8(sum as i64)])
                }
            },
            Acc::Float(sum) if self.kind == Kind::SumFloat4 => Datum::Float4(sum as f32),
            Acc::Float(sum) => Datum::Float8(sum),
            Acc::Numeric(sum) => Datum::Numeric(*sum),
            Acc::Interval(sum) => Datum::Interval(sum),
            Acc::Value(value) => value,
            Acc::Spread(s) => Datum::array(Type::Float8, [s.n, s.sum, s.squares].map(Datum::Float8).into()),
            Acc::Squares(s) => Datum::array(Type::Numeric(None), [s.0, s.1].map(Datum::Numeric).into()),
            _ => return Err(Error::internal("an aggregate has no partial form")),
        };
        Ok([Datum::Int8(self.count), value])
    }

    /// Takes in what [`AggState::into_partial`] gave for later rows.
    pub fn add_partial(&mut self, count: i64, value: &Datum) -> Result<()> {
        let has_parts = matches!(self.kind, Kind::SumInt | Kind::SumBig | Kind::AvgInt | Kind::AvgFloat);
        let acc = match value {
            Datum::Array(parts) if has_parts || matches!(self.kind, Kind::Spread { .. }) => {
                match &parts.items[..] {
                    [Datum::Int8(high), Datum::Int8(low)] => {
                        Acc::Int(i128::from(*high) << 64 | i128::from(*low as u64))
                    }
                    &[Datum::Float8(n), Datum::Float8(sum), Datum::Float8(squares)] => {
                        Acc::Spread(Box::new(FloatSpread { n, sum, squares }))
                    }
                    [Datum::Numeric(sum), Datum::Numeric(squares)] => {
                        Acc::Squares(Box::new((sum.clone(), squares.clone())))
                    }
                    _ => return Err(mismatch(value)),
                }
            }
            _ => {
                let count = self.count.saturating_add(count);
                return self.update(std::slice::from_ref(value)).map(|()| self.count = count);
            }
        };
        self.merge(AggState { kind: self.kind, count, acc })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;
    use crate::aggregate::aggregate;

    #[test]
    fn parts_add_up_to_the_whole() {
        let integers = [i64::MAX, i64::MAX, i64::MIN, 7, i64::MIN, i64::MIN].map(Datum::Int8);
        let floats = [1.0, 3.0, 5.0, 7.0].map(Datum::Float8);
        let numerics = [1, 2, 4, 8].map(|n: i64| Datum::Numeric(n.into()));
        for values in [&integers[..], &floats, &numerics] {
            for name in ["count", "sum", "avg", "min", "any_value", "var_pop"] {
                let spec = aggregate(name, &[values[0].natural_type()]).unwrap().unwrap();
                if spec.arg_types != [values[0].natural_type()] {
                    continue;
                }
                let of = |values: &[Datum]| {
                    let mut state = spec.init();
                    values.iter().for_each(|value| state.update(std::slice::from_ref(value)).unwrap());
                    state
                };
                let finish = |state: AggState| state.finish(&Settings::default()).unwrap();
                for cut in 0..=values.len() {
                    let mut all = spec.init();
                    for part in [&values[..cut], &values[cut..]] {
                        let [count, value] = of(part).into_partial().unwrap();
                        all.add_partial(count.as_i64().unwrap(), &value).unwrap();
                    }
                    assert_eq!(finish(all), finish(of(values)), "{name} of {values:?}, cut at {cut}");
                }
            }
        }
    }
}
