//! The schemas of keys and values, as the `JsonConverter` of Kafka Connect writes them.

use isochrone_catalog::bound::sql_of;
use isochrone_catalog::descriptor::{ColumnDescriptor, Generated};
use isochrone_syntax::ast::{ExprKind, Literal};
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, EPOCH_2000_US, Packed, Type};

use super::Field;
use super::types::{Kind, Unit, Writer, quoted};

/// The fields of an envelope behind `before` and `after`.
const ENVELOPE_FIELDS: &str = concat!(
    r#"{"type":"struct","fields":["#,
    r#"{"type":"string","optional":false,"field":"version"},"#,
    r#"{"type":"string","optional":false,"field":"connector"},"#,
    r#"{"type":"string","optional":false,"field":"name"},"#,
    r#"{"type":"int64","optional":false,"field":"ts_ms"},"#,
    r#"{"type":"string","optional":true,"name":"io.debezium.data.Enum","version":1,"parameters":"#,
    r#"{"allowed":"true,first,first_in_data_collection,last_in_data_collection,last,false,incremental"},"#,
    r#""default":"false","field":"snapshot"},"#,
    r#"{"type":"string","optional":false,"field":"db"},"#,
    r#"{"type":"string","optional":true,"field":"sequence"},"#,
    r#"{"type":"int64","optional":true,"field":"ts_us"},"#,
    r#"{"type":"int64","optional":true,"field":"ts_ns"},"#,
    r#"{"type":"string","optional":false,"field":"schema"},"#,
    r#"{"type":"string","optional":false,"field":"table"},"#,
    r#"{"type":"int64","optional":true,"field":"txId"},"#,
    r#"{"type":"int64","optional":true,"field":"lsn"},"#,
    r#"{"type":"int64","optional":true,"field":"xmin"},"#,
    r#"{"type":"string","optional":true,"field":"origin"},"#,
    r#"{"type":"int64","optional":true,"field":"origin_lsn"}"#,
    r#"],"optional":false,"name":"io.debezium.connector.postgresql.Source","version":1,"field":"source"},"#,
    r#"{"type":"struct","fields":["#,
    r#"{"type":"string","optional":false,"field":"id"},"#,
    r#"{"type":"int64","optional":false,"field":"total_order"},"#,
    r#"{"type":"int64","optional":false,"field":"data_collection_order"}"#,
    r#"],"optional":true,"name":"event.block","version":1,"field":"transaction"},"#,
    r#"{"type":"string","optional":false,"field":"op"},"#,
    r#"{"type":"int64","optional":true,"field":"ts_ms"},"#,
    r#"{"type":"int64","optional":true,"field":"ts_us"},"#,
    r#"{"type":"int64","optional":true,"field":"ts_ns"}"#,
);

/// What the schema of a `numeric` without scale has beside its type and name.
const VARIABLE_DECIMAL: &str = concat!(
    r#","doc":"Variable scaled decimal","fields":["#,
    r#"{"type":"int32","optional":false,"field":"scale"},"#,
    r#"{"type":"bytes","optional":false,"field":"value"}]"#,
);

/// The same of a `point`.
const POINT: &str = concat!(
    r#","doc":"Geometry (POINT)","fields":["#,
    r#"{"type":"double","optional":false,"field":"x"},"#,
    r#"{"type":"double","optional":false,"field":"y"},"#,
    r#"{"type":"bytes","optional":true,"field":"wkb"},"#,
    r#"{"type":"int32","optional":true,"field":"srid"}]"#,
);

/// The schema of a topic's keys.
pub(super) fn key(topic: &str, fields: &[Field]) -> String {
    format!(r#"{{{},"optional":false}}"#, structure(topic, "Key", &list(fields)))
}

/// The schema of a topic's values.
pub(super) fn envelope(topic: &str, fields: &[Field]) -> String {
    let row = structure(topic, "Value", &list(fields));
    let [before, after] =
        ["before", "after"].map(|name| format!(r#"{{{row},"optional":true,"field":"{name}"}}"#));
    let envelope = structure(topic, "Envelope", &format!("{before},{after},{ENVELOPE_FIELDS}"));
    format!(r#"{{{envelope},"optional":false,"version":2}}"#)
}

/// A column's default as JSON, if it is a constant. As in Debezium, zero stands for the result of a function.
///
/// A column that may be NULL has none, because Kafka Connect would read its NULLs as that default.
pub(super) fn default(column: &ColumnDescriptor, kind: &Kind, writer: &Writer) -> Option<String> {
    let has_default = match kind {
        Kind::Text(ty) => matches!(
            ty,
            Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Uuid | Type::Json | Type::Jsonb
        ),
        Kind::VariableDecimal | Kind::Hstore | Kind::Bytes | Kind::ZonedTime => false,
        Kind::Point | Kind::Vector(_) | Kind::Array(_) => false,
        _ => true,
    };
    if !has_default || !column.not_null || column.generated != Generated::Never {
        return None;
    }
    let tree = parse_stored_expression(sql_of(column.default.as_deref()?)).ok()?;
    let mut expr = &tree.kind;
    while let ExprKind::Cast(inner, _) = expr {
        expr = &inner.kind;
    }
    let parse = |text: &str| parse_text(&column.ty, text, &writer.settings).ok();
    let value = match expr {
        ExprKind::Literal(Literal::Number(text) | Literal::String(text) | Literal::BitString(text)) => {
            parse(text)?
        }
        ExprKind::Literal(Literal::Typed(literal)) => parse(&literal.text)?,
        ExprKind::Literal(Literal::Boolean(value)) => parse(&value.to_string())?,
        ExprKind::Call(_) | ExprKind::Column(_) => match column.ty {
            Type::Uuid => Datum::Uuid([0; 16]),
            Type::Timestamptz(_) => Datum::Timestamptz(-EPOCH_2000_US),
            Type::Json | Type::Jsonb => parse("{}")?,
            _ => return Some(kind.zero().to_owned()),
        },
        _ => return None,
    };
    let mut json = String::new();
    writer.write(kind, &value, &mut json).ok()?;
    (json != "null").then_some(json)
}

/// The members of the schema of a structure that is named after the topic.
fn structure(topic: &str, suffix: &str, fields: &str) -> String {
    format!(r#""type":"struct","fields":[{fields}],"name":{}"#, quoted(&format!("{topic}.{suffix}")))
}

/// The schemas of fields, with commas between them.
fn list(fields: &[Field]) -> String {
    let schema = |field: &Field| {
        let (ty, name, is_optional) = (members(&field.kind), &field.name, field.is_optional);
        let default = field.default.as_ref().map(|json| format!(r#","default":{json}"#)).unwrap_or_default();
        format!(r#"{{{ty},"optional":{is_optional}{default},"field":{name}}}"#)
    };
    Vec::from_iter(fields.iter().map(schema)).join(",")
}

/// The members of a schema that describe values of this kind.
fn members(kind: &Kind) -> String {
    let plain = |ty: &str| format!(r#""type":"{ty}""#);
    let named = |ty: &str, name: &str| format!(r#""type":"{ty}","name":"io.debezium.{name}","version":1"#);
    let parameter = |name: &str, value: &str| format!(r#","parameters":{{"{name}":{}}}"#, quoted(value));
    let items =
        |members: String, is_optional: bool| format!(r#","items":{{{members},"optional":{is_optional}}}"#);
    match kind {
        Kind::Bool => plain("boolean"),
        Kind::Number(ty) => plain(ty),
        Kind::Decimal(precision, scale) => {
            let name = r#""type":"bytes","name":"org.apache.kafka.connect.data.Decimal","version":1"#;
            let precision =
                precision.map(|n| format!(r#","connect.decimal.precision":"{n}""#)).unwrap_or_default();
            format!(r#"{name},"parameters":{{"scale":"{scale}"{precision}}}"#)
        }
        Kind::VariableDecimal => named("struct", "data.VariableScaleDecimal") + VARIABLE_DECIMAL,
        Kind::Text(Type::Uuid) => named("string", "data.Uuid"),
        Kind::Text(Type::Json | Type::Jsonb) | Kind::Hstore => named("string", "data.Json"),
        Kind::Text(Type::Packed(Packed::Ltree)) => named("string", "data.Ltree"),
        Kind::Text(Type::Packed(Packed::Tsvector)) => named("string", "data.Tsvector"),
        Kind::Text(_) => plain("string"),
        Kind::Enum(labels) => [named("string", "data.Enum"), parameter("allowed", labels)].concat(),
        Kind::Bytes => plain("bytes"),
        Kind::Bits(length) => {
            [named("bytes", "data.Bits"), parameter("length", &length.to_string())].concat()
        }
        Kind::Date => named("int32", "time.Date"),
        Kind::Time(Unit::Millis) => named("int32", "time.Time"),
        Kind::Time(Unit::Micros) => named("int64", "time.MicroTime"),
        Kind::Timestamp(Unit::Millis) => named("int64", "time.Timestamp"),
        Kind::Timestamp(Unit::Micros) => named("int64", "time.MicroTimestamp"),
        Kind::ZonedTime => named("string", "time.ZonedTime"),
        Kind::ZonedTimestamp(_) => named("string", "time.ZonedTimestamp"),
        Kind::Duration => named("int64", "time.MicroDuration"),
        Kind::Point => named("struct", "data.geometry.Point") + POINT,
        Kind::Vector(Packed::Halfvec) => {
            [named("array", "data.FloatVector"), items(plain("float"), false)].concat()
        }
        Kind::Vector(_) => [named("array", "data.DoubleVector"), items(plain("double"), false)].concat(),
        Kind::Array(element) => [plain("array"), items(members(element), true)].concat(),
    }
}

#[cfg(test)]
mod tests {
    use isochrone_types::Settings;

    use super::*;

    /// The field `a`, which is NOT NULL and has this default.
    fn field(ty: Type, default: &str) -> Field {
        let column = ColumnDescriptor::new(1, "a".to_owned(), ty);
        let column = ColumnDescriptor { not_null: true, default: Some(default.to_owned()), ..column };
        Field::new(0, &column, &Writer { settings: Settings::default(), nests_arrays: false }).unwrap()
    }

    #[test]
    fn defaults_are_those_that_debezium_names() {
        for (ty, text, expected) in [
            (Type::Int4, "-7", Some("-7")),
            (Type::Int4, "1 + 2", None),
            (Type::Int4, "{bound 8=o16391} nextval('s')", Some("0")),
            (Type::Varchar(Some(10)), "'tea'::varchar", Some(r#""tea""#)),
            (Type::Numeric(Some((10, 2))), "1.5", Some(r#""AJY=""#)),
            (Type::Date, "CURRENT_DATE", Some("0")),
            (Type::Timestamptz(None), "now()", Some(r#""1970-01-01T00:00:00.000000Z""#)),
        ] {
            assert_eq!(field(ty, text).default.as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn the_schema_of_a_key_is_named_after_its_topic() {
        let expected = concat!(
            r#"{"type":"struct","fields":[{"type":"int32","optional":false,"default":7,"field":"a"}],"#,
            r#""name":"srv.public.1st-table.Key","optional":false}"#,
        );
        assert_eq!(key("srv.public.1st-table", &[field(Type::Int4, "7")]), expected);
    }
}
