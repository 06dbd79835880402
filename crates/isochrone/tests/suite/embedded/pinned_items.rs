//! The functions, constants and trait implementations of the library of commit 7fec35a. See `pinned`.

use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::str::FromStr;

use futures_util::Stream;
use isochrone::*;

type Result<T> = std::result::Result<T, Error>;

macro_rules! implement {
    ($($ty:ty),* => $($bounds:tt)*) => {
        const _: () = {
            const fn check<T: $($bounds)*>() {}
            $(check::<$ty>();)*
        };
    };
}

implement!(Datum, Type, Numeric, Interval, Timestamp, SqlState, Error, Row, OutputColumn, NodeConfig, Storage,
    Op, Change, LogEvent => Clone + Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + 'static);
implement!(Type, Interval, Timestamp, SqlState, Storage, Op => Copy + Eq);
implement!(Datum, Type, Numeric, Timestamp, SqlState => Ord + Hash);
implement!(Type, Numeric, Timestamp, SqlState => Display);
implement!(Datum, Interval, Timestamp, Storage => Default);
implement!(OutputColumn => PartialEq);
implement!(Error => std::error::Error + Eq + std::ops::DerefMut);
implement!(Numeric => From<i64> + FromStr<Err = Error>);
implement!(Database => Send + Sync);
implement!(Transaction => Send);
implement!(RowStream<'static> => Stream<Item = Result<Row>> + Send + Unpin);
implement!(ChangeStream => Stream<Item = Result<LogEvent>> + Send + Unpin);
implement!(usize, &str => ColumnIndex);
implement!(bool, i32, i64, f64, &str, String, Numeric, Datum, Option<i32> => Into<Datum> + IntoDatum);
implement!(i16, f32, &String, &[u8], Vec<u8>, Interval, Vec<bool>, Vec<i32>, Vec<i64>, Vec<f64>, Vec<&str>,
    Vec<String>, Option<i16> => IntoDatum<Converted>);
implement!(bool, i16, i32, i64, f32, f64, String, Vec<u8>, Interval, Numeric, Datum, Vec<Option<i32>>
    => FromDatum);
#[cfg(feature = "bytes")]
implement!(bytes::Bytes => FromDatum + IntoDatum<Converted>);
#[cfg(feature = "uuid")]
implement!(uuid::Uuid, Vec<uuid::Uuid> => FromDatum + IntoDatum<Converted>);
#[cfg(feature = "serde_json")]
implement!(serde_json::Value => FromDatum + IntoDatum<Converted>);
#[cfg(feature = "serde_json")]
implement!(&serde_json::Value => IntoDatum<Converted>);
#[cfg(feature = "rust_decimal")]
implement!(rust_decimal::Decimal => FromDatum + IntoDatum<Converted>);
#[cfg(feature = "jiff")]
implement!(jiff::civil::Date, jiff::civil::Time, jiff::civil::DateTime, jiff::Timestamp
    => FromDatum + IntoDatum<Converted>);
#[cfg(feature = "jiff")]
implement!(jiff02::civil::Date, jiff02::civil::Time, jiff02::civil::DateTime, jiff02::Timestamp
    => FromDatum + IntoDatum<Converted>);

const _: (u32, usize, &str) = (ATTEMPTS_MAX, STACK_BYTES_MIN, Error::RAISED);
const _: [Timestamp; 2] = [Timestamp::MIN, Timestamp::MAX];
const _: [Numeric; 5] = [Numeric::ZERO, Numeric::ONE, Numeric::NAN, Numeric::INFINITY, Numeric::NEG_INFINITY];
const _: fn(Converted) -> ! = |never| match never {};

const _: () = {
    let _: fn(Type) -> Type = Type::base;
    let _: fn(Type, Type) -> bool = Type::same_base;
    let _: fn(Type) -> bool = Type::is_user_defined;
    let _: fn(Type) -> u8 = Type::delimiter;
    let _: fn(Type) -> bool = Type::is_reg;
    let _: fn(Type) -> u32 = Type::since;
    let _: fn(Type) -> u32 = Type::oid;
    let _: fn(Type) -> u32 = Type::array_oid;
    let _: fn(u32) -> Option<Type> = Type::from_oid;
    let _: fn(u32, i32) -> Option<Type> = Type::from_oid_typmod;
    let _: fn(Type) -> Option<Type> = Type::array_of;
    let _: fn(Type) -> Option<Type> = Type::element;
    let _: fn(Type) -> i16 = Type::typlen;
    let _: fn(Type) -> &'static str = Type::name;
    let _: fn(Type) -> String = Type::sql_name;
    let _: fn(Type) -> String = Type::base_sql_name;
    let _: fn(Type) -> i32 = Type::typmod;
    let _: fn(Type, i32) -> Type = Type::with_typmod;
    let _: fn(&str) -> Option<Type> = Type::from_sql_name;
    let _: fn(Type) -> bool = Type::is_preferred;
    let _: fn(Type) -> bool = Type::is_string;
    let _: fn(Type) -> bool = Type::is_integer;
    let _: fn(Type) -> bool = Type::is_ordered;
    let _: fn(u32) -> Type = Type::row_of;
    let _: fn(Type) -> Option<u32> = Type::relation;
    let _: fn(u32) -> Type = Type::nth_domain;
    let _: fn(u32, Type) -> Option<Type> = Type::nth_range;
    let _: fn(Type) -> Option<(Type, Type, Type)> = Type::range_family;
    let _: fn(Type) -> Option<Type> = Type::subtype;
    let _: fn(Type) -> bool = Type::has_domain;
    let _: fn(Type) -> bool = Type::is_row;
};

const _: () = {
    let _: fn(Type, Vec<Datum>) -> Datum = Datum::array;
    let _: fn(&Datum) -> bool = Datum::is_null;
    let _: fn(&Datum) -> Option<bool> = Datum::as_bool;
    let _: fn(&Datum) -> bool = Datum::is_true;
    let _: fn(&Datum) -> Option<i64> = Datum::as_i64;
    let _: fn(&Datum) -> Option<f64> = Datum::as_f64;
    let _: fn(&Datum) -> Option<&str> = Datum::as_str;
    let _: fn(&Datum) -> Option<&[u8]> = Datum::as_bytes;
    let _: fn(&Datum) -> Type = Datum::natural_type;
    let _: fn(&Datum) -> usize = Datum::extent;
    let _: fn(&Datum) -> usize = Datum::memory_bytes;
};

const _: () = {
    let _: fn(i64, u16) -> Numeric = Numeric::from_parts;
    let _: fn(i128) -> Numeric = Numeric::from_i128;
    let _: fn(&Numeric) -> Option<(i64, u16)> = Numeric::small_parts;
    let _: fn(&Numeric) -> usize = Numeric::heap_bytes;
    let _: fn(&Numeric) -> u16 = Numeric::scale;
    let _: fn(&Numeric) -> bool = Numeric::is_nan;
    let _: fn(&Numeric) -> bool = Numeric::is_finite;
    let _: fn(&Numeric) -> bool = Numeric::is_zero;
    let _: fn(&Numeric) -> i32 = Numeric::signum;
    let _: fn(&Numeric) -> Numeric = Numeric::neg;
    let _: fn(&Numeric) -> Numeric = Numeric::abs;
    let _: fn(&Numeric, &Numeric) -> Result<Numeric> = Numeric::add;
    let _: fn(&Numeric, &Numeric) -> Result<Numeric> = Numeric::sub;
    let _: fn(&Numeric, &Numeric) -> Result<Numeric> = Numeric::mul;
    let _: fn(&Numeric, &Numeric) -> Result<Numeric> = Numeric::div;
    let _: fn(&Numeric, &Numeric) -> Result<Numeric> = Numeric::rem;
    let _: fn(&Numeric, &Numeric) -> Result<Numeric> = Numeric::div_trunc;
    let _: fn(&Numeric, i32) -> Numeric = Numeric::round;
    let _: fn(&Numeric, i32) -> Numeric = Numeric::trunc;
    let _: fn(&Numeric) -> Numeric = Numeric::floor;
    let _: fn(&Numeric) -> Numeric = Numeric::ceil;
    let _: fn(&Numeric) -> Numeric = Numeric::trim_scale;
    let _: fn(&Numeric, u16, i16) -> Result<Numeric> = Numeric::apply_typmod;
    let _: fn(&Numeric) -> Option<i64> = Numeric::to_i64;
    let _: fn(&Numeric) -> f64 = Numeric::to_f64;
    let _: fn(f64) -> Numeric = Numeric::from_f64;
    let _: fn(f32) -> Numeric = Numeric::from_f32;
    let _: fn(&str) -> Result<Numeric> = Numeric::parse;
    let _: fn(&Numeric) -> Result<Numeric> = Numeric::sqrt;
    let _: fn(&Numeric, &mut Vec<u8>) = Numeric::write;
    let _: fn(&Numeric) -> [Result<Numeric>; 4] = |n| {
        let stop = &Default::default();
        [n.exp(stop), n.ln(stop), n.power(n, stop), Numeric::log(n, n, stop)]
    };
};

const _: () = {
    let _: fn(u64) -> Timestamp = Timestamp::from_micros;
    let _: fn(Timestamp) -> u64 = Timestamp::micros;
    let _: fn(Timestamp) -> u64 = Timestamp::logical;
    let _: fn(Timestamp) -> Timestamp = Timestamp::next;
    let _: fn(Timestamp) -> Timestamp = Timestamp::prev;
    let _: fn(Timestamp, u64) -> Timestamp = Timestamp::plus_micros;
    let _: fn(Timestamp, u64) -> Timestamp = Timestamp::minus_micros;
    let _: fn(&Interval) -> i128 = Interval::span;
};

const _: () = {
    let _: fn(SqlState, String) -> Error = Error::new;
    let _: fn(Error, String) -> Error = Error::with_detail;
    let _: fn(Error, String) -> Error = Error::with_hint;
    let _: fn(Error, u32) -> Error = Error::with_position;
    let _: fn(Error, String, String) -> Error = Error::with_table;
    let _: fn(Error, String) -> Error = Error::with_column;
    let _: fn(Error, &'static str) -> Error = Error::with_routine;
    let _: fn(Error, String) -> Error = Error::with_constraint;
    let _: fn(&Error) -> bool = Error::is_retryable;
    let _: fn(&Error) -> usize = Error::bytes;
    let _: fn(&Error) -> bool = Error::is_raised;
    let _: fn(String) -> Error = Error::unsupported;
    let _: fn(String) -> Error = Error::internal;
    let _: fn(String) -> Error = Error::corrupted;
    let _: fn(&str, &str) -> Error = Error::invalid_input;
    let _: fn(&str) -> Error = Error::out_of_range;
    let _: fn() -> Error = Error::division_by_zero;
    let _: fn(String) -> Error = Error::invalid_parameter;
    let _: fn(String) -> Error = Error::syntax;
};

#[test]
fn sqlstates_keep_their_names_and_codes() {
    macro_rules! states {
        ($($name:ident $code:literal)*) => { [$((SqlState::$name, $code)),*] };
    }
    let states = states! {
        SUCCESSFUL_COMPLETION "00000" WARNING "01000" FEATURE_NOT_SUPPORTED "0A000"
        CONNECTION_EXCEPTION "08000" CONNECTION_FAILURE "08006" PROTOCOL_VIOLATION "08P01"
        TRIGGERED_ACTION_EXCEPTION "09000" STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER "0Z002"
        CASE_NOT_FOUND "20000" CARDINALITY_VIOLATION "21000" DATA_EXCEPTION "22000"
        STRING_DATA_RIGHT_TRUNCATION "22001" NUMERIC_VALUE_OUT_OF_RANGE "22003"
        NULL_VALUE_NOT_ALLOWED "22004" ERROR_IN_ASSIGNMENT "22005" INVALID_DATETIME_FORMAT "22007"
        DATETIME_FIELD_OVERFLOW "22008" INVALID_TIME_ZONE_DISPLACEMENT_VALUE "22009"
        SUBSTRING_ERROR "22011" DIVISION_BY_ZERO "22012" INVALID_PRECEDING_OR_FOLLOWING_SIZE "22013"
        INVALID_ARGUMENT_FOR_NTILE "22014" INTERVAL_FIELD_OVERFLOW "22015"
        INVALID_ARGUMENT_FOR_NTH_VALUE "22016" INVALID_USE_OF_ESCAPE_CHARACTER "2200C"
        INVALID_ESCAPE_CHARACTER "22019" CHARACTER_NOT_IN_REPERTOIRE "22021"
        INVALID_PARAMETER_VALUE "22023" INVALID_ESCAPE_SEQUENCE "22025" INVALID_REGULAR_EXPRESSION "2201B"
        INVALID_ARGUMENT_FOR_LOGARITHM "2201E" INVALID_ARGUMENT_FOR_POWER_FUNCTION "2201F"
        INVALID_ARGUMENT_FOR_WIDTH_BUCKET "2201G" INVALID_ROW_COUNT_IN_LIMIT_CLAUSE "2201W"
        INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE "2201X" SEQUENCE_GENERATOR_LIMIT_EXCEEDED "2200H"
        INVALID_TABLESAMPLE_ARGUMENT "2202H" ARRAY_SUBSCRIPT_ERROR "2202E"
        STRING_DATA_LENGTH_MISMATCH "22026" INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION "22031"
        INVALID_SQL_JSON_SUBSCRIPT "22033" NON_NUMERIC_SQL_JSON_ITEM "22036"
        SINGLETON_SQL_JSON_ITEM_REQUIRED "22038" SQL_JSON_ARRAY_NOT_FOUND "22039"
        SQL_JSON_MEMBER_NOT_FOUND "2203A" SQL_JSON_NUMBER_NOT_FOUND "2203B"
        SQL_JSON_OBJECT_NOT_FOUND "2203C" FLOATING_POINT_EXCEPTION "22P01"
        INVALID_TEXT_REPRESENTATION "22P02" INVALID_BINARY_REPRESENTATION "22P03"
        BAD_COPY_FILE_FORMAT "22P04" UNTRANSLATABLE_CHARACTER "22P05"
        INTEGRITY_CONSTRAINT_VIOLATION "23000" RESTRICT_VIOLATION "23001" NOT_NULL_VIOLATION "23502"
        FOREIGN_KEY_VIOLATION "23503" UNIQUE_VIOLATION "23505" CHECK_VIOLATION "23514"
        INVALID_CURSOR_STATE "24000" INVALID_TRANSACTION_STATE "25000" ACTIVE_SQL_TRANSACTION "25001"
        READ_ONLY_SQL_TRANSACTION "25006" NO_ACTIVE_SQL_TRANSACTION "25P01"
        IN_FAILED_SQL_TRANSACTION "25P02" IDLE_IN_TRANSACTION_SESSION_TIMEOUT "25P03"
        INVALID_SQL_STATEMENT_NAME "26000" TRIGGERED_DATA_CHANGE_VIOLATION "27000"
        INVALID_GRANT_OPERATION "0LP01" INVALID_AUTHORIZATION_SPECIFICATION "28000"
        INVALID_PASSWORD "28P01" DEPENDENT_OBJECTS_STILL_EXIST "2BP01"
        INVALID_TRANSACTION_TERMINATION "2D000" FUNCTION_EXECUTED_NO_RETURN_STATEMENT "2F005"
        INVALID_CURSOR_NAME "34000" SAVEPOINT_EXCEPTION "3B000" INVALID_SAVEPOINT_SPECIFICATION "3B001"
        INVALID_CATALOG_NAME "3D000" INVALID_SCHEMA_NAME "3F000" TRANSACTION_ROLLBACK "40000"
        SERIALIZATION_FAILURE "40001" STATEMENT_COMPLETION_UNKNOWN "40003" DEADLOCK_DETECTED "40P01"
        SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION "42000" INSUFFICIENT_PRIVILEGE "42501" SYNTAX_ERROR "42601"
        INVALID_NAME "42602" INVALID_COLUMN_DEFINITION "42611" NAME_TOO_LONG "42622"
        DUPLICATE_COLUMN "42701" AMBIGUOUS_COLUMN "42702" UNDEFINED_COLUMN "42703"
        UNDEFINED_OBJECT "42704" DUPLICATE_OBJECT "42710" DUPLICATE_ALIAS "42712"
        DUPLICATE_FUNCTION "42723" AMBIGUOUS_FUNCTION "42725" GROUPING_ERROR "42803"
        DATATYPE_MISMATCH "42804" WRONG_OBJECT_TYPE "42809" INVALID_FOREIGN_KEY "42830"
        CANNOT_COERCE "42846" UNDEFINED_FUNCTION "42883" EXTERNAL_ROUTINE_INVOCATION_EXCEPTION "39000"
        INVALID_SCHEMA_DEFINITION "42P15" RESERVED_NAME "42939" GENERATED_ALWAYS "428C9"
        UNDEFINED_TABLE "42P01" UNDEFINED_PARAMETER "42P02" DUPLICATE_CURSOR "42P03"
        DUPLICATE_DATABASE "42P04" DUPLICATE_PREPARED_STATEMENT "42P05" DUPLICATE_SCHEMA "42P06"
        DUPLICATE_TABLE "42P07" AMBIGUOUS_PARAMETER "42P08" AMBIGUOUS_ALIAS "42P09"
        INVALID_COLUMN_REFERENCE "42P10" INVALID_CURSOR_DEFINITION "42P11"
        INVALID_FUNCTION_DEFINITION "42P13" INVALID_TABLE_DEFINITION "42P16"
        INDETERMINATE_DATATYPE "42P18" INVALID_OBJECT_DEFINITION "42P17" INVALID_RECURSION "42P19"
        WINDOWING_ERROR "42P20" WITH_CHECK_OPTION_VIOLATION "44000" INSUFFICIENT_RESOURCES "53000"
        DISK_FULL "53100" OUT_OF_MEMORY "53200" TOO_MANY_CONNECTIONS "53300"
        CONFIGURATION_LIMIT_EXCEEDED "53400" PROGRAM_LIMIT_EXCEEDED "54000" STATEMENT_TOO_COMPLEX "54001"
        TOO_MANY_COLUMNS "54011" TOO_MANY_ARGUMENTS "54023" OBJECT_NOT_IN_PREREQUISITE_STATE "55000"
        OBJECT_IN_USE "55006" CANT_CHANGE_RUNTIME_PARAM "55P02" LOCK_NOT_AVAILABLE "55P03"
        OPERATOR_INTERVENTION "57000" QUERY_CANCELED "57014" ADMIN_SHUTDOWN "57P01" CRASH_SHUTDOWN "57P02"
        CANNOT_CONNECT_NOW "57P03" IDLE_SESSION_TIMEOUT "57P05" IO_ERROR "58030" UNDEFINED_FILE "58P01"
        PLPGSQL_ERROR "P0000" RAISE_EXCEPTION "P0001" NO_DATA_FOUND "P0002" TOO_MANY_ROWS "P0003"
        ASSERT_FAILURE "P0004" INTERNAL_ERROR "XX000" DATA_CORRUPTED "XX001" INDEX_CORRUPTED "XX002"
    };
    for (state, code) in states {
        assert_eq!((state.code(), SqlState::from_code(code)), (code, Some(SqlState(code))));
        assert!(state.condition().is_some(), "{code}");
    }
}
