//! The access methods of indexes.

/// What `USING` names in CREATE INDEX.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum AccessMethod {
    /// `btree`.
    #[default]
    Btree,
    /// `hash`, which is stored like `btree`.
    Hash,
    /// `gin`.
    Gin,
    /// `gist`. This and the following need cluster version [`isochrone_base::version::SCHEMA_FEATURES`].
    Gist,
    /// `spgist`.
    Spgist,
    /// `brin`.
    Brin,
    /// `hnsw` of the extension `vector`.
    Hnsw,
    /// `ivfflat` of the extension `vector`.
    Ivfflat,
}

impl AccessMethod {
    /// All methods, by their stored numbers.
    pub const ALL: [AccessMethod; 8] =
        [Self::Btree, Self::Hash, Self::Gin, Self::Gist, Self::Spgist, Self::Brin, Self::Hnsw, Self::Ivfflat];

    /// The method with this name.
    pub fn named(name: &str) -> Option<AccessMethod> {
        Self::ALL.into_iter().find(|method| method.name() == name)
    }

    fn identity(self) -> (&'static str, u32) {
        match self {
            Self::Btree => ("btree", 403),
            Self::Hash => ("hash", 405),
            Self::Gin => ("gin", 2742),
            Self::Gist => ("gist", 783),
            Self::Spgist => ("spgist", 4000),
            Self::Brin => ("brin", 3580),
            Self::Hnsw => ("hnsw", 13_591),
            Self::Ivfflat => ("ivfflat", 13_592),
        }
    }

    /// Its name in SQL.
    pub fn name(self) -> &'static str {
        self.identity().0
    }

    /// Its oid in `pg_am`.
    pub fn oid(self) -> u32 {
        self.identity().1
    }

    /// The extension that provides it.
    pub fn extension(self) -> Option<&'static str> {
        matches!(self, Self::Hnsw | Self::Ivfflat).then_some("vector")
    }

    /// Has a row one entry, which consists of its keys in their order?
    pub fn is_ordered(self) -> bool {
        matches!(self, Self::Btree | Self::Hash)
    }

    /// Has a row an entry for each term of each key ([`isochrone_types::search::inverted`])?
    pub fn is_inverted(self) -> bool {
        matches!(self, Self::Gin | Self::Gist | Self::Spgist | Self::Brin)
    }

    /// Does it keep lists of vectors ([`crate::vector_index`])?
    pub fn is_vector(self) -> bool {
        matches!(self, Self::Hnsw | Self::Ivfflat)
    }

    /// Can an index have several keys?
    pub fn is_multicolumn(self) -> bool {
        matches!(self, Self::Btree | Self::Gin | Self::Gist | Self::Brin)
    }

    /// Can an index have INCLUDE?
    pub fn can_include(self) -> bool {
        matches!(self, Self::Btree | Self::Gist | Self::Spgist)
    }
}
