//! Stacks for statements that nest deep.
//!
//! The parser's tree, the bound tree, the plan and its operators are as deep as the text that they come from, and are
//! built, walked, cloned, compared and dropped by recursion. A thread's stack holds that for ordinary statements. For
//! others a larger one is mapped as long as it is needed; only pages that are touched cost memory.
//!
//! Invariants
//!   SK1  A tree lies in a [`Tree`], which drops and clones it on a stack that holds it.
//!   SK2  What walks over a tree runs in [`Depth::run`] of the tree's depth, what does so and waits in a [`Deep`] future.
//!   SK3  Nothing is deeper than [`DEEP_BYTES`] hold: the parser refuses such a text.
//!
//! Failure: where no stack can be mapped (the machine is out of memory) the statement panics, which ends its session.

use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::task::{Context, Poll};

/// The stack of a thread that runs statements, which is Rust's default. Deep statements bring their own.
pub const STACK_BYTES_MIN: usize = 2 << 20;
/// Stack that a thread needs to have left for ordinary statements; one with less gets another stack.
pub const SHALLOW_BYTES: usize = 1 << 20;
/// Stack for the others: for the text, and for joins and WITH queries that only the binder counts.
pub const DEEP_BYTES: usize = TEXT_BYTES_MAX + (128 << 20);
/// What the trees of a text may need at most.
pub const TEXT_BYTES_MAX: usize = 256 << 20;
/// What calls between two looks at the stack may take.
const SPARE_BYTES: usize = 256 << 10;

/// What a statement needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Depth {
    /// [`SHALLOW_BYTES`].
    #[default]
    Shallow,
    /// [`DEEP_BYTES`].
    Deep,
}

impl Depth {
    /// Runs `f` on a stack that is large enough: this one, or another.
    pub fn run<R>(self, f: impl FnOnce() -> R) -> R {
        let bytes = match self {
            Depth::Shallow => SHALLOW_BYTES,
            Depth::Deep => DEEP_BYTES,
        };
        stacker::maybe_grow(bytes, bytes + SPARE_BYTES, f)
    }
}

/// A tree of a statement (SK1).
pub struct Tree<T> {
    /// `None` only while it is dropped.
    value: Option<Box<T>>,
    depth: Depth,
    stack_bytes: u32,
}

impl<T> Tree<T> {
    /// Makes one, on its stack.
    pub fn new(depth: Depth, make: impl FnOnce() -> T) -> Tree<T> {
        Tree { value: Some(depth.run(|| Box::new(make()))), depth, stack_bytes: 0 }
    }

    /// A tree that the parser found to need so much stack.
    pub(crate) fn measured(value: T, stack_bytes: usize) -> Tree<T> {
        let depth = if stack_bytes > SHALLOW_BYTES { Depth::Deep } else { Depth::Shallow };
        Tree { value: Some(Box::new(value)), depth, stack_bytes: stack_bytes as u32 }
    }

    /// Makes another tree that is no deeper, such as a copy of a part of this one.
    pub fn derive<U>(&self, make: impl FnOnce(&T) -> U) -> Tree<U> {
        let value = Some(self.depth.run(|| Box::new(make(self))));
        Tree { value, depth: self.depth, stack_bytes: self.stack_bytes }
    }

    /// Turns this tree into another that is no deeper.
    pub fn map<U>(mut self, change: impl FnOnce(T) -> U) -> Tree<U> {
        let value = self.value.take().map(|value| self.depth.run(|| Box::new(change(*value))));
        Tree { value, depth: self.depth, stack_bytes: self.stack_bytes }
    }

    /// Gives up the value, on its stack. The empty tree beside it makes trees of its parts by [`Tree::holding`].
    pub fn take_apart<R>(mut self, take: impl FnOnce(T, &Tree<()>) -> R) -> R {
        let size = self.holding(Box::new(()));
        let value = self.value.take().expect("it is there until it is dropped");
        self.depth.run(|| take(*value, &size))
    }

    /// A tree around a value that is no deeper than this one.
    pub fn holding<U>(&self, value: Box<U>) -> Tree<U> {
        Tree { value: Some(value), depth: self.depth, stack_bytes: self.stack_bytes }
    }

    /// The stack that the parser found it to need. It is 0 for a tree that was built otherwise.
    pub fn stack_bytes(&self) -> usize {
        self.stack_bytes as usize
    }

    /// What it needs.
    pub fn depth(&self) -> Depth {
        self.depth
    }
}

impl<T> Deref for Tree<T> {
    type Target = T;
    fn deref(&self) -> &T {
        self.value.as_deref().expect("it is there until it is dropped")
    }
}

impl<T> DerefMut for Tree<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_deref_mut().expect("it is there until it is dropped")
    }
}

impl<T: Clone> Clone for Tree<T> {
    fn clone(&self) -> Tree<T> {
        self.derive(T::clone)
    }
}

impl<T: std::fmt::Display> std::fmt::Display for Tree<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.depth.run(|| T::fmt(self, f))
    }
}

impl<T> std::fmt::Debug for Tree<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tree({:?})", self.depth)
    }
}

impl<T> Drop for Tree<T> {
    fn drop(&mut self) {
        let value = self.value.take();
        if self.depth == Depth::Deep {
            self.depth.run(|| drop(value));
        }
    }
}

/// A future that walks over a deep tree: it is polled, and dropped, on a stack that holds it.
pub struct Deep<F: Future>(Option<Pin<Box<F>>>);

impl<F: Future> Deep<F> {
    /// Around this one.
    pub fn new(future: F) -> Deep<F> {
        Deep(Some(Box::pin(future)))
    }
}

impl<F: Future> Future for Deep<F> {
    type Output = F::Output;
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let future = self.0.as_mut().expect("it is there until it is dropped");
        Depth::Deep.run(|| future.as_mut().poll(context))
    }
}

impl<F: Future> Drop for Deep<F> {
    fn drop(&mut self) {
        let future = self.0.take();
        Depth::Deep.run(|| drop(future));
    }
}

/// Runs one level of a recursion whose depth no text tells, such as that of routines, with [`SHALLOW_BYTES`] left.
pub fn with_room<R>(f: impl FnOnce() -> R) -> R {
    stacker::maybe_grow(SHALLOW_BYTES + SPARE_BYTES, 8 * SHALLOW_BYTES, f)
}

/// A future that is such a level: it is polled and dropped [`with_room`].
pub struct Roomy<F>(Option<Pin<Box<F>>>);

impl<F> Roomy<F> {
    /// Wraps a future.
    pub fn new(future: F) -> Roomy<F> {
        Roomy(Some(Box::pin(future)))
    }
}

impl<F: Future> Future for Roomy<F> {
    type Output = F::Output;
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        with_room(|| self.0.as_mut().expect("it is there until it is dropped").as_mut().poll(context))
    }
}

impl<F> Drop for Roomy<F> {
    fn drop(&mut self) {
        with_room(|| drop(self.0.take()));
    }
}
