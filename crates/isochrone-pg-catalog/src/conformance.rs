//! The tables of `information_schema` that describe the server in the terms of the SQL standard.

use isochrone_base::limits::{COLUMNS_MAX, STATEMENT_BYTES_MAX};
use isochrone_syntax::IDENTIFIER_BYTES_MAX;
use isochrone_syntax::compile::TARGETS_MAX;
use isochrone_types::Error;

use crate::{Rows, Source};

/// Id, name, and a number or a text. Drivers know the server by PostgreSQL's name and version.
const PROPERTIES: [(&str, &str, Option<i32>, Option<&str>); 12] = [
    ("2", "DATA SOURCE NAME", None, Some("")),
    ("13", "SERVER NAME", None, Some("")),
    ("17", "DBMS NAME", None, Some("PostgreSQL")),
    ("18", "DBMS VERSION", None, None),
    ("23", "CURSOR COMMIT BEHAVIOR", Some(1), None),
    // SERIALIZABLE, unless a setting chooses another.
    ("26", "DEFAULT TRANSACTION ISOLATION", Some(8), None),
    ("28", "IDENTIFIER CASE", Some(3), None),
    ("46", "TRANSACTION CAPABLE", Some(2), None),
    ("85", "NULL COLLATION", Some(0), None),
    ("94", "SPECIAL CHARACTERS", None, Some("")),
    ("10003", "CATALOG NAME", None, Some("Y")),
    ("10004", "COLLATING SEQUENCE", None, None),
];

/// The parts of the standard. None is supported in full.
const PARTS: [(&str, &str); 10] = [
    ("1", "Framework (SQL/Framework)"),
    ("2", "Foundation (SQL/Foundation)"),
    ("3", "Call-Level Interface (SQL/CLI)"),
    ("4", "Persistent Stored Modules (SQL/PSM)"),
    ("9", "Management of External Data (SQL/MED)"),
    ("10", "Object Language Bindings (SQL/OLB)"),
    ("11", "Information and Definition Schema (SQL/Schemata)"),
    ("13", "Routines and Types Using the Java Programming Language (SQL/JRT)"),
    ("14", "XML-Related Specifications (SQL/XML)"),
    ("15", "Multi-Dimensional Arrays (SQL/MDA)"),
];

/// The standard's value for a limit that is not fixed. NULL is for one that does not apply.
const UNDETERMINED: Option<usize> = Some(0);

const LIMITS: [(i32, &str, Option<usize>); 23] = [
    (0, "DRIVER CONNECTIONS", None),
    (1, "CONCURRENT ACTIVITIES", UNDETERMINED),
    (30, "COLUMN NAME LENGTH", Some(IDENTIFIER_BYTES_MAX)),
    (31, "CURSOR NAME LENGTH", Some(IDENTIFIER_BYTES_MAX)),
    (32, "SCHEMA NAME LENGTH", Some(IDENTIFIER_BYTES_MAX)),
    (34, "CATALOG NAME LENGTH", Some(IDENTIFIER_BYTES_MAX)),
    (35, "TABLE NAME LENGTH", Some(IDENTIFIER_BYTES_MAX)),
    (97, "COLUMNS IN GROUP BY", UNDETERMINED),
    (99, "COLUMNS IN ORDER BY", UNDETERMINED),
    (100, "COLUMNS IN SELECT", Some(TARGETS_MAX)),
    (101, "COLUMNS IN TABLE", Some(COLUMNS_MAX)),
    (106, "TABLES IN SELECT", UNDETERMINED),
    (107, "USER NAME LENGTH", Some(IDENTIFIER_BYTES_MAX)),
    (10_005, "IDENTIFIER LENGTH", Some(IDENTIFIER_BYTES_MAX)),
    (20_000, "STATEMENT OCTETS", Some(STATEMENT_BYTES_MAX)),
    (20_001, "STATEMENT OCTETS DATA", Some(STATEMENT_BYTES_MAX)),
    (20_002, "STATEMENT OCTETS SCHEMA", Some(STATEMENT_BYTES_MAX)),
    (25_000, "CURRENT DEFAULT TRANSFORM GROUP LENGTH", None),
    (25_001, "CURRENT TRANSFORM GROUP LENGTH", None),
    (25_002, "CURRENT PATH LENGTH", UNDETERMINED),
    (25_003, "CURRENT ROLE LENGTH", None),
    (25_004, "SESSION USER LENGTH", Some(IDENTIFIER_BYTES_MAX)),
    (25_005, "SYSTEM USER LENGTH", Some(IDENTIFIER_BYTES_MAX)),
];

/// Neither PostgreSQL's list nor an empty one would be true.
pub(crate) fn sql_features(_: &Source) -> Rows {
    Err(Error::unsupported("information_schema.sql_features")
        .with_detail("Isochrone has not been checked against each feature of the standard."))
}

pub(crate) fn sql_implementation_info(s: &Source) -> Rows {
    let version = format!("{}.00.0000", s.table.dialect.major());
    let row = |(id, name, number, text): (_, _, _, Option<&str>)| {
        let text = text.or((name == "DBMS VERSION").then_some(&*version));
        row!(s; implementation_info_id: id, implementation_info_name: name, integer_value: number,
            character_value: text)
    };
    Ok(PROPERTIES.map(row).into())
}

pub(crate) fn sql_parts(s: &Source) -> Rows {
    Ok(PARTS
        .map(|(id, name)| row!(s; feature_id: id, feature_name: name, is_supported: "NO", comments: ""))
        .into())
}

pub(crate) fn sql_sizing(s: &Source) -> Rows {
    let rows = LIMITS.map(|(id, name, value)| {
        row!(s; sizing_id: id, sizing_name: format!("MAXIMUM {name}"),
            supported_value: value.map(|n| n as i32))
    });
    Ok(rows.into())
}
