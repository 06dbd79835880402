//! Why a request was refused, or has failed.

use std::fmt;

use isochrone_base::codec::{DecodeError, Reader};
use isochrone_base::memory::OutOfMemory;
use isochrone_base::version;
use isochrone_kv::topic_config::InvalidConfig;
use isochrone_sequencer::Failure;

use crate::stored::{Decoded, Stored};

/// The result of this crate's calls.
pub type Result<T> = std::result::Result<T, Error>;

/// A reason for a refusal, with the number that Kafka's protocol has for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Code(pub i16);

macro_rules! codes {
    ($($name:ident = $number:literal, $text:literal;)*) => {
        impl Code {
            $(#[doc = $text] pub const $name: Code = Code($number);)*

            fn text(self) -> &'static str {
                match self.0 {
                    $($number => $text,)*
                    _ => "the request was refused",
                }
            }
        }
    };
}

codes! {
    OFFSET_OUT_OF_RANGE = 1, "the offset is not in the log";
    CORRUPT_MESSAGE = 2, "the batch is damaged";
    UNKNOWN_TOPIC_OR_PARTITION = 3, "there is no such topic or partition";
    MESSAGE_TOO_LARGE = 10, "the batch is too large";
    OFFSET_METADATA_TOO_LARGE = 12, "the metadata of an offset is too long";
    COORDINATOR_NOT_AVAILABLE = 15, "the group has no coordinator at the moment";
    NOT_COORDINATOR = 16, "another node coordinates the group";
    INVALID_TOPIC = 17, "the topic cannot have this name, or be used in this way";
    ILLEGAL_GENERATION = 22, "the group has another generation";
    INCONSISTENT_GROUP_PROTOCOL = 23, "the member has no protocol in common with the group";
    INVALID_GROUP_ID = 24, "a group cannot have this name";
    UNKNOWN_MEMBER_ID = 25, "the group has no such member";
    INVALID_SESSION_TIMEOUT = 26, "the session's timeout is out of range";
    REBALANCE_IN_PROGRESS = 27, "the group is rebalancing";
    GROUP_AUTHORIZATION_FAILED = 30, "the role may not use the group";
    INVALID_TIMESTAMP = 32, "a timestamp lies too far ahead";
    UNSUPPORTED_VERSION = 35, "the cluster's version does not have this yet";
    INVALID_CONFIG = 40, "a setting is not valid";
    INVALID_REQUEST = 42, "the request is not valid";
    UNSUPPORTED_FOR_MESSAGE_FORMAT = 43, "the batch has a format before Kafka 0.11";
    POLICY_VIOLATION = 44, "a rule of the topic or the cluster forbids this";
    OUT_OF_ORDER_SEQUENCE = 45, "the batch does not follow its producer's last one";
    INVALID_PRODUCER_EPOCH = 47, "the producer has a newer epoch";
    INVALID_TXN_STATE = 48, "the transaction is not in a state for this";
    INVALID_PRODUCER_ID_MAPPING = 49, "the transactional id has another producer id";
    INVALID_TRANSACTION_TIMEOUT = 50, "the transaction's timeout is out of range";
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53, "the role may not use the transactional id";
    STORAGE_ERROR = 56, "the disk is nearly full";
    NON_EMPTY_GROUP = 68, "the group has members";
    GROUP_ID_NOT_FOUND = 69, "there is no such group";
    FENCED_LEADER_EPOCH = 74, "the partition has a newer leader epoch";
    UNKNOWN_LEADER_EPOCH = 75, "the partition has not reached this leader epoch";
    UNSUPPORTED_COMPRESSION_TYPE = 76, "the compression is unknown";
    MEMBER_ID_REQUIRED = 79, "the member must join again with the id that it was given";
    GROUP_MAX_SIZE_REACHED = 81, "the group is too large";
    FENCED_INSTANCE_ID = 82, "another member has taken the instance id";
    GROUP_SUBSCRIBED_TO_TOPIC = 86, "a member of the group subscribes to the topic";
    INVALID_RECORD = 87, "a record is not valid";
    PRODUCER_FENCED = 90, "a newer producer has the transactional id";
    FENCED_MEMBER_EPOCH = 110, "the member has another epoch, and must join again";
    UNRELEASED_INSTANCE_ID = 111, "another member still has the instance id";
    UNSUPPORTED_ASSIGNOR = 112, "the assignors are uniform and range";
    STALE_MEMBER_EPOCH = 113, "the member has another epoch";
}

impl Code {
    /// A refusal in other words than the usual ones.
    pub fn because(self, why: impl Into<String>) -> Error {
        Error::Refused(self, why.into())
    }
}

impl Stored for Code {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
    }

    fn take(r: &mut Reader) -> Decoded<Code> {
        i16::take(r).map(Code)
    }
}

/// See the module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Error {
    /// Nothing was done.
    Refused(Code, String),
    /// The layers below have failed. A write may have been done all the same (SEQ4).
    Store(isochrone_kv::Error),
}

impl Error {
    /// The code of a refusal.
    pub fn code(&self) -> Option<Code> {
        if let Error::Refused(code, _) = self { Some(*code) } else { None }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Refused(_, why) => f.write_str(why),
            Error::Store(error) => error.fmt(f),
        }
    }
}

impl From<Code> for Error {
    fn from(code: Code) -> Error {
        code.because(code.text())
    }
}

impl From<isochrone_kv::Error> for Error {
    fn from(error: isochrone_kv::Error) -> Error {
        Error::Store(error)
    }
}

impl From<OutOfMemory> for Error {
    fn from(error: OutOfMemory) -> Error {
        Error::Store(isochrone_kv::Error::OutOfMemory(error))
    }
}

pub(crate) fn damaged(error: DecodeError) -> isochrone_kv::Error {
    isochrone_kv::Error::Internal(format!("a row of a topic is damaged: {error}"))
}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Error {
        Error::Store(damaged(error))
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        let why = match failure {
            Failure::Overloaded => "too many requests wait for the partition",
            Failure::NotUpgraded => &version::refusal_with_hint("the use of topics"),
            Failure::Timeout => "the leader of the partition has not answered in time",
        };
        Error::Store(isochrone_kv::Error::Unavailable(why.into()))
    }
}

impl From<InvalidConfig> for Error {
    fn from(InvalidConfig(why): InvalidConfig) -> Error {
        Code::INVALID_CONFIG.because(why)
    }
}
