//! The terms that the access method and the operator classes of an inverted index give its keys.

use isochrone_types::Type;
use isochrone_types::search::inverted::{KeyKind, Layout};

use super::AccessMethod::{Brin, Gist, Spgist};
use super::{IndexDescriptor, TableDescriptor};

impl IndexDescriptor {
    /// The kind of the n-th key, which has this type, if the index is inverted.
    pub fn key_kind(&self, n: usize, ty: Type) -> KeyKind {
        let is_network = matches!(ty, Type::Inet | Type::Cidr);
        match (self.method, self.class(n)) {
            (_, Some("gin_trgm_ops")) if !self.keys[&n].has_word_trigrams => KeyKind::TextTrigrams,
            (_, Some("gin_trgm_ops" | "gist_trgm_ops")) => KeyKind::WordTrigrams,
            (_, Some("jsonb_path_ops")) => KeyKind::DocumentPaths,
            (Gist, Some("inet_ops")) | (Spgist | Brin, None) if is_network => KeyKind::Interval,
            (Gist, _) if matches!(ty.element(), Some(Type::Packed(_))) => KeyKind::Paths,
            _ => KeyKind::usual(ty),
        }
    }

    /// Gives the keys the trigrams that also serve similarity. The index must then be filled.
    pub fn use_word_trigrams(&mut self) {
        for key in self.keys.values_mut() {
            key.has_word_trigrams = key.class.as_deref() == Some("gin_trgm_ops");
        }
    }
}

impl TableDescriptor {
    /// The layout of one of its inverted indexes.
    pub fn layout(&self, index: &IndexDescriptor) -> Layout {
        let keys = self.key_types(index).enumerate().map(|(n, ty)| (index.key_kind(n, ty), ty));
        Layout::new(keys.collect(), index.method == Gist)
    }
}
