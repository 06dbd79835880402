//! What can go wrong in a tree.

use std::io;
use std::sync::Arc;

/// The result of everything in this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a tree could not do what it was asked. It is cheap to clone, because a poisoned tree repeats its error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The operating system refused an operation.
    #[error("{doing}: {source}")]
    Io {
        /// What the tree was doing.
        doing: &'static str,
        /// The operating system's answer.
        source: Arc<io::Error>,
    },
    /// Bytes on disk are not what was written there.
    #[error("storage is corrupt: {0}")]
    Corruption(String),
    /// A flush or compaction failed earlier.
    #[error("storage stopped after a failed flush or compaction: {0}")]
    Poisoned(Arc<Error>),
    /// A key is empty or too long. Nothing of the batch was written.
    #[error("a key has {0} bytes")]
    KeyLength(usize),
    /// A batch touches keys that the tree keeps for itself. Nothing of it was written.
    #[error("a batch touches reserved keys")]
    ReservedKey,
}

impl Error {
    /// Makes I/O errors that say what was being done.
    pub fn io(doing: &'static str) -> impl Fn(io::Error) -> Error {
        move |source| Error::Io { doing, source: Arc::new(source) }
    }
}
