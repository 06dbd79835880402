//! The global allocator: mimalloc, behind a small cache of the blocks that each thread has freed last.
//!
//! mimalloc reuses a freed block only after the other free blocks of its page. In a heap that memtables have
//! left scattered, nearly every allocation then misses the processor's cache. A block that was just freed is
//! still in it. A thread keeps at most [`CLASSES`] times [`CLASS_BYTES_MAX`], and returns them when it ends.
//!
//! The cache must not be inlined, or LTO copies it to each of 100,000 allocations and drops.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::{self, NonNull};

use mimalloc::MiMalloc;

/// The difference in size between two classes of blocks, and the alignment of all.
const STEP: usize = 16;
const CLASSES: usize = 64;
const CLASS_BYTES_MAX: usize = 8 << 10;

/// See the module.
pub struct Allocator;

/// The beginning of a block in the cache.
struct Free {
    next: Option<NonNull<Free>>,
    /// Of this block and those after it.
    bytes: usize,
}

/// The first block of each class. All came from mimalloc with their class's layout, and nobody else has them.
struct Cache([Cell<Option<NonNull<Free>>>; CLASSES]);

thread_local! {
    static CACHE: Cache = const { Cache([const { Cell::new(None) }; CLASSES]) };
}

#[inline]
fn class_of(layout: Layout) -> Option<usize> {
    let class = layout.size().wrapping_sub(1) / STEP;
    (class < CLASSES && layout.align() <= STEP).then_some(class)
}

#[inline]
fn layout_of(class: usize) -> Layout {
    Layout::from_size_align((class + 1) * STEP, STEP).expect("the classes are small")
}

impl Cache {
    #[inline]
    fn pop(&self, class: usize) -> Option<*mut u8> {
        let first = self.0[class].get()?;
        // SAFETY: `push` has written it, and the cache owns it.
        self.0[class].set(unsafe { first.as_ref() }.next);
        Some(first.as_ptr().cast())
    }

    /// False: the class is full.
    ///
    /// # Safety
    /// The block has the layout of the class, and the caller gives it up.
    #[inline]
    unsafe fn push(&self, class: usize, block: *mut Free) -> bool {
        let next = self.0[class].get();
        // SAFETY: as in `pop`.
        let bytes = next.map_or(0, |next| unsafe { next.as_ref() }.bytes) + layout_of(class).size();
        if bytes > CLASS_BYTES_MAX {
            return false;
        }
        // SAFETY: every class has the size and the alignment for it.
        unsafe { block.write(Free { next, bytes }) };
        self.0[class].set(NonNull::new(block));
        true
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        for class in 0..CLASSES {
            while let Some(block) = self.pop(class) {
                // SAFETY: see `Cache`.
                unsafe { MiMalloc.dealloc(block, layout_of(class)) }
            }
        }
    }
}

// SAFETY: a block whose layout has a class is always taken from mimalloc, and given back, with the layout of
// that class, which is at least as large and as aligned. All other calls are passed on as they are.
unsafe impl GlobalAlloc for Allocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(class) = class_of(layout) else { return unsafe { MiMalloc.alloc(layout) } };
        match CACHE.try_with(|cache| cache.pop(class)) {
            Ok(Some(block)) => block,
            _ => unsafe { MiMalloc.alloc(layout_of(class)) },
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc_zeroed(class_of(layout).map_or(layout, layout_of)) }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some(class) = class_of(layout) else { return unsafe { MiMalloc.dealloc(block, layout) } };
        if CACHE.try_with(|cache| unsafe { cache.push(class, block.cast()) }) != Ok(true) {
            unsafe { MiMalloc.dealloc(block, layout_of(class)) }
        }
    }

    #[inline(never)]
    unsafe fn realloc(&self, block: *mut u8, old: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller vouches for the new size.
        let new = unsafe { Layout::from_size_align_unchecked(size, old.align()) };
        match (class_of(old), class_of(new)) {
            (None, None) => unsafe { MiMalloc.realloc(block, old, size) },
            (from, to) if from == to => block,
            _ => unsafe {
                let moved = self.alloc(new);
                if !moved.is_null() {
                    ptr::copy_nonoverlapping(block, moved, old.size().min(size));
                    self.dealloc(block, old);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_keep_their_bytes_through_all_classes_and_threads() {
        let grow = |fill: u8| {
            let mut block = Vec::new();
            for _ in 0..2 * CLASSES * STEP {
                block.reserve_exact(1);
                block.push(fill);
            }
            block
        };
        let blocks = std::thread::Builder::new()
            .spawn(move || Vec::from_iter((1..20).map(grow)))
            .unwrap()
            .join()
            .unwrap();
        for (fill, mut block) in (1..).zip(blocks) {
            while let Some(byte) = block.pop() {
                assert_eq!(byte, fill);
                block.shrink_to_fit();
                assert!(std::hint::black_box(vec![0u8; block.len()]).iter().all(|byte| *byte == 0));
            }
        }
    }

    #[test]
    fn a_class_keeps_no_more_than_its_share() {
        drop(std::hint::black_box(vec![vec![1u8; STEP]; CLASS_BYTES_MAX]));
        // SAFETY: as in `pop`.
        let kept = CACHE.with(|cache| unsafe { cache.0[0].get().unwrap().as_ref() }.bytes);
        assert_eq!(kept, CLASS_BYTES_MAX);
    }
}
