use super::*;
use crate::Settings;
use crate::text::{parse_text, to_text};

fn run(name: &str, ty: Type, values: &[&str], split: usize) -> Option<String> {
    let spec = aggregate(name, &[ty]).unwrap().unwrap();
    let s = Settings::default();
    let mut states = [spec.init(), spec.init()];
    for (i, v) in values.iter().enumerate() {
        let d = if *v == "null" { Datum::Null } else { parse_text(&spec.arg_types[0], v, &s).unwrap() };
        states[usize::from(i >= split)].update(&[d]).unwrap();
    }
    let [mut a, b] = states;
    a.merge(b).unwrap();
    let d = a.finish(&Settings::default()).unwrap();
    (!d.is_null()).then(|| to_text(&d, &spec.result, &s))
}

#[test]
fn results_as_postgresql_answers_however_the_rows_are_split() {
    let ints = ["1", "2", "null", "4"];
    let halves = ["1.5", "2.50", "null", "4"];
    let cases: &[(&str, Type, &[&str], Option<&str>)] = &[
        ("count", Type::Int4, &ints, Some("3")),
        ("sum", Type::Int4, &ints, Some("7")),
        ("avg", Type::Int4, &ints, Some("2.3333333333333333")),
        ("sum", Type::Int8, &["9223372036854775807", "1"], Some("9223372036854775808")),
        ("avg", Type::Numeric(None), &halves, Some("2.6666666666666667")),
        ("sum", Type::Numeric(None), &halves, Some("8.00")),
        ("min", Type::Text, &["b", "a", "null"], Some("a")),
        ("max", Type::Date, &["2024-01-02", "2024-03-01"], Some("2024-03-01")),
        ("stddev", Type::Int4, &ints, Some("1.5275252316519467")),
        ("variance", Type::Int4, &ints, Some("2.3333333333333333")),
        ("stddev_pop", Type::Int4, &ints, Some("1.2472191289246471")),
        ("var_pop", Type::Float8, &["1", "2", "4"], Some("1.5555555555555554")),
        ("avg", Type::Float8, &["1", "2"], Some("1.5")),
        ("bool_and", Type::Bool, &["t", "f", "null"], Some("f")),
        ("bool_or", Type::Bool, &["t", "f"], Some("t")),
        ("bit_or", Type::Int4, &["1", "4"], Some("5")),
        ("array_agg", Type::Int4, &["1", "null"], Some("{1,NULL}")),
        ("sum", Type::Interval(None), &["1 day", "2 hours"], Some("1 day 02:00:00")),
        ("avg", Type::Interval(None), &["1 day", "2 days"], Some("1 day 12:00:00")),
        ("sum", Type::Int4, &["null"], None),
        ("stddev", Type::Int4, &["1"], None),
        ("count", Type::Int4, &[], Some("0")),
    ];
    for (name, ty, values, want) in cases {
        for split in 0..=values.len() {
            let got = run(name, *ty, values, split);
            if *name == "var_pop" {
                let close =
                    (got.unwrap().parse::<f64>().unwrap() - want.unwrap().parse::<f64>().unwrap()).abs();
                assert!(close < 1e-12);
            } else {
                assert_eq!(got.as_deref(), *want, "{name}({ty}) split at {split}");
            }
        }
    }
    let spec = aggregate("string_agg", &[Type::Text, Type::Unknown]).unwrap().unwrap();
    let mut s = spec.init();
    for v in ["a", "b"] {
        s.update(&[v.into(), ", ".into()]).unwrap();
    }
    assert_eq!(s.finish(&Settings::default()).unwrap(), "a, b".into());
    assert!(aggregate("nosuch", &[]).unwrap().is_none());
    assert_eq!(aggregate("sum", &[Type::Text]).unwrap_err().sqlstate, SqlState::UNDEFINED_FUNCTION);
}

#[test]
fn rows_have_a_minimum_and_a_maximum() {
    let row = |a: Option<i32>, b: &str| {
        crate::containers::record::stored(Type::Record, vec![a.into(), b.into()]).unwrap()
    };
    for (name, want) in [("min", row(Some(1), "a")), ("max", row(None, "a"))] {
        let mut state = aggregate(name, &[Type::Record]).unwrap().unwrap().init();
        for value in [row(Some(1), "b"), Datum::Null, row(None, "a"), row(Some(1), "a"), row(Some(2), "a")] {
            state.update(&[value]).unwrap();
        }
        assert_eq!(state.finish(&Settings::default()).unwrap(), want);
    }
}
