//! The frozen copy of the list of types whose values are kept in their binary form.

use isochrone_types as engine;

use super::Datum;

macro_rules! packed {
    ($($kind:ident),*) => {
        /// The kind of a [`Datum::Packed`].
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum Packed {
            $(#[doc = concat!("The SQL type ", stringify!($kind), ".")] $kind),*
        }

        impl Packed {
            pub(super) fn to_engine(self) -> engine::Packed {
                match self {
                    $(Packed::$kind => engine::Packed::$kind),*
                }
            }

            /// `None` for a later kind.
            pub(super) fn from_engine(kind: engine::Packed) -> Option<Packed> {
                [$(Packed::$kind),*].into_iter().find(|known| known.to_engine() == kind)
            }
        }
    };
}

packed! {
    Macaddr, Macaddr8, Money, PgLsn, Tid, Xid8, Hstore, Xid, Cid, Jsonpath, Point, Line, Lseg, Box, Path,
    Polygon, Circle
}

impl Packed {
    /// The value with this number, for a kind of at most 8 bytes.
    pub fn numbered(self, n: u64) -> Datum {
        Datum::from_known(self.to_engine().numbered(n))
    }
}
