//! Errors as clients get them: a gRPC status. Clients recognise etcd's errors by their text, so that is kept.

use std::borrow::Cow;
use std::fmt;

use isochrone_base::codec::DecodeError;
use isochrone_base::memory::OutOfMemory;
use isochrone_sequencer::Failure;

/// A status code of gRPC.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Code(pub u8);

#[expect(missing_docs, reason = "gRPC's documentation defines them")]
impl Code {
    pub const UNKNOWN: Code = Code(2);
    pub const INVALID_ARGUMENT: Code = Code(3);
    pub const NOT_FOUND: Code = Code(5);
    pub const PERMISSION_DENIED: Code = Code(7);
    pub const RESOURCE_EXHAUSTED: Code = Code(8);
    pub const FAILED_PRECONDITION: Code = Code(9);
    pub const OUT_OF_RANGE: Code = Code(11);
    pub const UNIMPLEMENTED: Code = Code(12);
    pub const INTERNAL: Code = Code(13);
    pub const UNAVAILABLE: Code = Code(14);
    pub const UNAUTHENTICATED: Code = Code(16);

    /// As metrics have it.
    pub fn name(self) -> &'static str {
        match self {
            Code::INVALID_ARGUMENT => "InvalidArgument",
            Code::NOT_FOUND => "NotFound",
            Code::PERMISSION_DENIED => "PermissionDenied",
            Code::RESOURCE_EXHAUSTED => "ResourceExhausted",
            Code::FAILED_PRECONDITION => "FailedPrecondition",
            Code::OUT_OF_RANGE => "OutOfRange",
            Code::UNIMPLEMENTED => "Unimplemented",
            Code::INTERNAL => "Internal",
            Code::UNAVAILABLE => "Unavailable",
            Code::UNAUTHENTICATED => "Unauthenticated",
            _ => "Unknown",
        }
    }
}

/// Why a request failed. It has changed nothing, unless the code is [`Code::UNAVAILABLE`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    /// Its kind.
    pub code: Code,
    /// Its text.
    pub message: Cow<'static, str>,
}

/// The result of a request.
pub type Result<T> = std::result::Result<T, Error>;

macro_rules! errors {
    ($($name:ident $code:ident $text:literal)*) => {
        impl Error {$(
            #[doc = $text]
            pub const $name: Error =
                Error { code: Code::$code, message: Cow::Borrowed(concat!("etcdserver: ", $text)) };
        )*}
    };
}

errors! {
    EMPTY_KEY INVALID_ARGUMENT "key is not provided"
    KEY_NOT_FOUND INVALID_ARGUMENT "key not found"
    VALUE_PROVIDED INVALID_ARGUMENT "value is provided"
    LEASE_PROVIDED INVALID_ARGUMENT "lease is provided"
    TOO_MANY_OPS INVALID_ARGUMENT "too many operations in txn request"
    DUPLICATE_KEY INVALID_ARGUMENT "duplicate key given in txn request"
    INVALID_SORT INVALID_ARGUMENT "invalid sort option"
    REQUEST_TOO_LARGE INVALID_ARGUMENT "request is too large"
    COMPACTED OUT_OF_RANGE "mvcc: required revision has been compacted"
    FUTURE_REVISION OUT_OF_RANGE "mvcc: required revision is a future revision"
    NO_SPACE RESOURCE_EXHAUSTED "mvcc: database space exceeded"
    TOO_MANY_REQUESTS RESOURCE_EXHAUSTED "too many requests"
    LEASE_NOT_FOUND NOT_FOUND "requested lease not found"
    LEASE_EXISTS FAILED_PRECONDITION "lease already exists"
    TTL_TOO_LARGE OUT_OF_RANGE "too large lease TTL"
    NO_ROOT_USER FAILED_PRECONDITION "root user does not exist"
    USER_EXISTS FAILED_PRECONDITION "user name already exists"
    USER_EMPTY INVALID_ARGUMENT "user name is empty"
    USER_NOT_FOUND FAILED_PRECONDITION "user name not found"
    ROLE_EXISTS FAILED_PRECONDITION "role name already exists"
    ROLE_NOT_FOUND FAILED_PRECONDITION "role name not found"
    ROLE_EMPTY INVALID_ARGUMENT "role name is empty"
    AUTH_FAILED INVALID_ARGUMENT "authentication failed, invalid user ID or password"
    PERMISSION_NOT_GIVEN INVALID_ARGUMENT "permission not given"
    PERMISSION_DENIED PERMISSION_DENIED "permission denied"
    ROLE_NOT_GRANTED FAILED_PRECONDITION "role is not granted to the user"
    PERMISSION_NOT_GRANTED FAILED_PRECONDITION "permission is not granted to the role"
    AUTH_NOT_ENABLED FAILED_PRECONDITION "authentication is not enabled"
    INVALID_TOKEN UNAUTHENTICATED "invalid auth token"
    INVALID_AUTH_MANAGEMENT INVALID_ARGUMENT "invalid auth management"
    NO_LEADER UNAVAILABLE "no leader"
    STOPPED UNAVAILABLE "server stopped"
    TIMEOUT UNAVAILABLE "request timed out"
}

impl Error {
    /// One that etcd does not have.
    pub fn new(code: Code, message: impl fmt::Display) -> Error {
        Error { code, message: format!("isochrone: {message}").into() }
    }

    /// Is it about who the client is?
    pub(crate) fn is_refusal(&self) -> bool {
        [Code::PERMISSION_DENIED, Code::UNAUTHENTICATED].contains(&self.code)
            || [Error::AUTH_FAILED, Error::USER_EMPTY].contains(self)
    }

    /// Of a limit that etcd does not have.
    pub(crate) fn limit(message: impl fmt::Display) -> Error {
        Error::new(Code::RESOURCE_EXHAUSTED, message)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Overloaded => Error::TOO_MANY_REQUESTS,
            Failure::Timeout => Error::TIMEOUT,
            Failure::NotUpgraded => Error::new(
                Code::FAILED_PRECONDITION,
                isochrone_base::version::refusal_with_hint("etcd's API"),
            ),
        }
    }
}

impl From<isochrone_kv::Error> for Error {
    fn from(error: isochrone_kv::Error) -> Error {
        Error::new(Code::UNAVAILABLE, error)
    }
}

impl From<OutOfMemory> for Error {
    fn from(error: OutOfMemory) -> Error {
        Error::limit(format_args!("out of memory: {error}"))
    }
}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Error {
        Error::new(
            Code::INTERNAL,
            format_args!("a stored row or a message between nodes is damaged: {error}"),
        )
    }
}

impl From<prost::DecodeError> for Error {
    fn from(error: prost::DecodeError) -> Error {
        Error::new(Code::INVALID_ARGUMENT, error)
    }
}
