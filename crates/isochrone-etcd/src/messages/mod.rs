//! The messages of etcd's API that are served, in Protocol Buffers and in the JSON of its gateway.
//!
//! Only the names and numbers of fields are etcd's. The alternatives of a `oneof` are separate fields here, and an
//! enumeration is a number with named constants.
#![expect(missing_docs, reason = "etcd's documentation defines the messages and their fields")]

mod auth;
mod cluster;
mod concurrency;
pub(crate) mod json;
mod keys;
mod leases;

pub use auth::*;
pub use cluster::*;
pub use concurrency::*;
pub use keys::*;
pub use leases::*;

/// What every message can do.
pub trait Message: prost::Message + json::Json + Default + Clone + 'static {}

/// A message that begins with a header.
pub trait Response: Message {
    fn header(&mut self) -> &mut ResponseHeader;
}

/// Declares messages. A field is `number name: Type as protobuf's kind`. It may have `in` the names of its values,
/// and `=` its name in JSON. `Name: Response` has the header as field 1.
macro_rules! messages {
    () => {};
    ($(#[$doc:meta])* $name:ident: Response { $($fields:tt)* } $($rest:tt)*) => {
        $crate::messages::messages! {
            $(#[$doc])* $name { 1 header: Option<$crate::messages::ResponseHeader> as message, $($fields)* }
            $($rest)*
        }

        impl $crate::messages::Response for $name {
            fn header(&mut self) -> &mut $crate::messages::ResponseHeader {
                self.header.get_or_insert_default()
            }
        }
    };
    (
        $(#[$doc:meta])* $name:ident {
            $($tag:tt $field:ident: $type:ty as $kind:ident $(+ $label:ident)? $(in $names:ident)? $(= $json:literal)?,)*
        }
        $($rest:tt)*
    ) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Debug, prost::Message)]
        #[prost(skip_debug)]
        #[allow(missing_docs, reason = "the text above a message explains its fields")]
        pub struct $name {
            $(#[prost($kind, $($label,)? tag = $tag)] pub $field: $type,)*
        }

        impl $crate::messages::Message for $name {}

        impl $crate::messages::json::Json for $name {
            fn to_json(&self, _: &[&str], out: &mut Vec<u8>) {
                let mut _object = $crate::messages::json::Object::open(out);
                $(_object.field([$($json,)? stringify!($field)][0], &self.$field, [$($names,)? &[][..]][0]);)*
            }

            fn from_json(value: &serde_json::Value, _: &[&str]) -> std::result::Result<$name, String> {
                let _object = value.as_object().ok_or("expected an object")?;
                Ok($name {
                    $($field: $crate::messages::json::field(_object, stringify!($field), [$($names,)? &[][..]][0])?,)*
                })
            }
        }

        $crate::messages::messages! { $($rest)* }
    };
}
pub(crate) use messages;

messages! {
    ResponseHeader {
        1 cluster_id: u64 as uint64,
        2 member_id: u64 as uint64,
        3 revision: i64 as int64,
        4 raft_term: u64 as uint64,
    }
    /// Every request that has no fields.
    Empty {}
    /// Every response that has only its header.
    Done: Response {}
}

impl ResponseHeader {
    /// Of an operation inside a transaction, and of an answer before its node has completed it.
    pub fn at(revision: i64) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision, ..ResponseHeader::default() })
    }
}
