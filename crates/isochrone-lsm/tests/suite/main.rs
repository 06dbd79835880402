//! The tests of this crate, one binary so that it is linked once. Those of `isochrone-storage` cover it too.

mod common;
mod histories;
mod library;
mod space;
