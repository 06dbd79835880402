use super::*;
use crate::text::parse_text;
use crate::upgrade::is_recent_value;
use crate::{Datum, Packed, Settings};

#[test]
fn only_calls_that_failed_before_are_recent() {
    use Type::{Bytea, Float8, Int4, Int8, Record, Text, Unknown};
    let (stamp, interval) = (Type::Timestamptz(None), Type::Interval(None));
    let [point, rectangle] = [Packed::Point, Packed::Box].map(Type::Packed);
    for (name, args, expected) in [
        ("reverse", &[Bytea][..], true),
        ("reverse", &[Unknown], false),
        ("reverse", &[Text], false),
        ("random", &[], false),
        ("random", &[Int4, Int8], true),
        ("erf", &[Float8], true),
        ("erf", &[Text], false),
        ("min", &[Bytea], true),
        ("max", &[Record], true),
        ("min", &[Unknown], false),
        ("any_value", &[Int4], true),
        ("generate_series", &[stamp, stamp, interval], false),
        ("generate_series", &[stamp, stamp, interval, Unknown], true),
        ("int4", &[Bytea], true),
        ("bytea", &[Int8], true),
        ("bytea", &[Text], false),
        ("pg_lsn", &[Int8], true),
        ("pg_lsn", &[Unknown], false),
        ("+", &[point, Unknown], true),
        ("<->", &[point, point], false),
        ("<->", &[point, rectangle], true),
        ("@>", &[rectangle, Unknown], false),
        ("point", &[rectangle], true),
        ("point", &[point], false),
    ] {
        assert_eq!(is_recent(name, args), expected, "{name}{args:?}");
    }
    assert!(cast::is_recent(&Type::Array(&Int4), &Type::Array(&Bytea)));
    assert!(has_recent_name("uuidv7") && has_recent_name("any_value") && !has_recent_name("reverse"));
}

#[test]
fn no_recent_aggregate_is_pushed_down() {
    for (name, ty) in [("min", Type::Bytea), ("max", Type::Record), ("any_value", Type::Int4)] {
        assert_eq!(aggregate::aggregate(name, &[ty]).unwrap().unwrap().fold(), None, "{name}");
    }
}

#[test]
fn values_that_older_nodes_misread_are_found() {
    let (interval, path) = (Type::Interval(None), Type::Packed(Packed::Jsonpath));
    for (ty, text, expected) in [
        (interval, "-infinity", true),
        (interval, "2147483647 mons 2147483647 days", false),
        (interval.array_of().unwrap(), "{1 day,infinity}", true),
        (path, "$ ? (@.a.decimal(4, 2) > 1)", true),
        (path, "(1).string()", true),
        (path, "$.date.datetime() ? (@ == \"\\\".date()\" || @ == 0x10)", false),
    ] {
        let value = parse_text(&ty, text, &Settings::default()).unwrap();
        assert_eq!(is_recent_value(&value), expected, "{text}");
    }
    assert!(!is_recent_value(&Datum::Timestamp(i64::MAX)));
}
