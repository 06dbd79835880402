//! How the plain choices of the grammar are spelled. The parser and the printer share these tables.

pub mod ddl;

use isochrone_types::IntervalFields;

use crate::ast::{
    Discard, Exclusion, FrameUnits, IsTest, IsolationLevel, JoinKind, JsonBehavior, JsonKind, JsonWrapper,
    LikeKind, LockStrength, MergeCase, Overriding, SetOperator, TableLockMode,
};

/// The first spelling of a value in its table.
pub fn spelling<T: PartialEq>(table: &[(&'static str, T)], value: T) -> &'static str {
    table.iter().find(|(_, entry)| *entry == value).expect("a table has all values of its type").0
}

pub const IS_TESTS: [(&str, IsTest); 5] = [
    ("NULL", IsTest::Null),
    ("TRUE", IsTest::True),
    ("FALSE", IsTest::False),
    ("UNKNOWN", IsTest::Unknown),
    ("DOCUMENT", IsTest::Document),
];

pub const LIKE_KINDS: [(&str, LikeKind); 3] =
    [("LIKE", LikeKind::Like), ("ILIKE", LikeKind::ILike), ("SIMILAR TO", LikeKind::Similar)];

/// With the function for each side.
pub const TRIM_SIDES: [(&str, &str); 3] = [("BOTH", "btrim"), ("LEADING", "ltrim"), ("TRAILING", "rtrim")];

pub const FRAME_UNITS: [(&str, FrameUnits); 3] =
    [("ROWS", FrameUnits::Rows), ("RANGE", FrameUnits::Range), ("GROUPS", FrameUnits::Groups)];

pub const EXCLUSIONS: [(&str, Exclusion); 4] = [
    ("NO OTHERS", Exclusion::NoOthers),
    ("CURRENT ROW", Exclusion::CurrentRow),
    ("GROUP", Exclusion::Group),
    ("TIES", Exclusion::Ties),
];

pub const SET_OPERATORS: [(&str, SetOperator); 3] =
    [("UNION", SetOperator::Union), ("INTERSECT", SetOperator::Intersect), ("EXCEPT", SetOperator::Except)];

pub const JOIN_KINDS: [(&str, JoinKind); 4] = [
    ("INNER", JoinKind::Inner),
    ("LEFT", JoinKind::Left),
    ("RIGHT", JoinKind::Right),
    ("FULL", JoinKind::Full),
];

pub const LOCK_STRENGTHS: [(&str, LockStrength); 4] = [
    ("FOR UPDATE", LockStrength::Update),
    ("FOR NO KEY UPDATE", LockStrength::NoKeyUpdate),
    ("FOR SHARE", LockStrength::Share),
    ("FOR KEY SHARE", LockStrength::KeyShare),
];

pub const OVERRIDINGS: [(&str, Overriding); 2] =
    [("OVERRIDING SYSTEM VALUE", Overriding::System), ("OVERRIDING USER VALUE", Overriding::User)];

/// A spelling stands before those that it begins with.
pub const INTERVAL_FIELDS: [(&str, IntervalFields); 13] = [
    ("year to month", IntervalFields::YearToMonth),
    ("day to hour", IntervalFields::DayToHour),
    ("day to minute", IntervalFields::DayToMinute),
    ("day to second", IntervalFields::DayToSecond),
    ("hour to minute", IntervalFields::HourToMinute),
    ("hour to second", IntervalFields::HourToSecond),
    ("minute to second", IntervalFields::MinuteToSecond),
    ("year", IntervalFields::Year),
    ("month", IntervalFields::Month),
    ("day", IntervalFields::Day),
    ("hour", IntervalFields::Hour),
    ("minute", IntervalFields::Minute),
    ("second", IntervalFields::Second),
];

pub const ISOLATION_LEVELS: [(&str, IsolationLevel); 4] = [
    ("SERIALIZABLE", IsolationLevel::Serializable),
    ("REPEATABLE READ", IsolationLevel::RepeatableRead),
    ("READ COMMITTED", IsolationLevel::ReadCommitted),
    ("READ UNCOMMITTED", IsolationLevel::ReadUncommitted),
];

pub const DISCARDS: [(&str, Discard); 5] = [
    ("ALL", Discard::All),
    ("PLANS", Discard::Plans),
    ("SEQUENCES", Discard::Sequences),
    ("TEMP", Discard::Temp),
    ("TEMPORARY", Discard::Temp),
];

pub const TABLE_LOCK_MODES: [(&str, TableLockMode); 8] = [
    ("ACCESS SHARE MODE", TableLockMode::AccessShare),
    ("ROW SHARE MODE", TableLockMode::RowShare),
    ("ROW EXCLUSIVE MODE", TableLockMode::RowExclusive),
    ("SHARE UPDATE EXCLUSIVE MODE", TableLockMode::ShareUpdateExclusive),
    ("SHARE MODE", TableLockMode::Share),
    ("SHARE ROW EXCLUSIVE MODE", TableLockMode::ShareRowExclusive),
    ("EXCLUSIVE MODE", TableLockMode::Exclusive),
    ("ACCESS EXCLUSIVE MODE", TableLockMode::AccessExclusive),
];

pub const MERGE_CASES: [(&str, MergeCase); 4] = [
    ("MATCHED", MergeCase::Matched),
    ("NOT MATCHED BY SOURCE", MergeCase::NotMatchedBySource),
    ("NOT MATCHED BY TARGET", MergeCase::NotMatchedByTarget),
    ("NOT MATCHED", MergeCase::NotMatchedByTarget),
];

pub const JSON_KINDS: [(&str, JsonKind); 4] = [
    ("VALUE", JsonKind::Value),
    ("SCALAR", JsonKind::Scalar),
    ("ARRAY", JsonKind::Array),
    ("OBJECT", JsonKind::Object),
];

pub const JSON_WRAPPERS: [(&str, JsonWrapper); 8] = [
    ("WITHOUT WRAPPER", JsonWrapper::Without),
    ("WITHOUT ARRAY WRAPPER", JsonWrapper::Without),
    ("WITH CONDITIONAL WRAPPER", JsonWrapper::Conditional),
    ("WITH CONDITIONAL ARRAY WRAPPER", JsonWrapper::Conditional),
    ("WITH UNCONDITIONAL WRAPPER", JsonWrapper::Unconditional),
    ("WITH UNCONDITIONAL ARRAY WRAPPER", JsonWrapper::Unconditional),
    ("WITH WRAPPER", JsonWrapper::Unconditional),
    ("WITH ARRAY WRAPPER", JsonWrapper::Unconditional),
];

pub const JSON_BEHAVIORS: [(&str, JsonBehavior); 8] = [
    ("ERROR", JsonBehavior::Error),
    ("NULL", JsonBehavior::Null),
    ("TRUE", JsonBehavior::True),
    ("FALSE", JsonBehavior::False),
    ("UNKNOWN", JsonBehavior::Unknown),
    ("EMPTY ARRAY", JsonBehavior::EmptyArray),
    ("EMPTY OBJECT", JsonBehavior::EmptyObject),
    ("EMPTY", JsonBehavior::EmptyArray),
];
