//! A shared value behind a trait object, for the sake of compile time.
//!
//! For each async function the compiler proves anew, field by field, that all it holds is `Send`. From a session
//! that walk would reach every type of the parser's tree, and go round the cycle of plans and routines until it is
//! near the recursion limit. A trait object ends the walk.

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

/// Like `Arc<T>`, but known to be `Send` and `Sync` without a look at `T`.
#[derive(Clone)]
pub struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> From<T> for Opaque<T> {
    fn from(value: T) -> Opaque<T> {
        Opaque(Arc::new(value))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;
    fn deref(&self) -> &T {
        Borrow::<T>::borrow(&*self.0)
    }
}

impl<T: std::fmt::Debug> std::fmt::Debug for Opaque<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        T::fmt(self, f)
    }
}
