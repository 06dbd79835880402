//! Monotone conditions, which say what a row needs in order to match a search.
//!
//! Replacing any part by [`Condition::Always`] only admits more rows. The constructors use this to keep a
//! tree small, whatever it is made from.

/// The most leaves and levels of a tree.
pub(crate) const LEAVES_MAX: usize = 1024;
pub(crate) const HEIGHT_MAX: usize = 16;

/// A condition over leaves.
#[derive(Clone, Debug)]
pub enum Condition<L> {
    /// True. It is never a part of another condition.
    Always,
    /// A test.
    Leaf(L),
    /// At least so many of the parts hold, and at least one. Without parts it is false.
    AtLeast(usize, Vec<Condition<L>>),
}

impl<L> Condition<L> {
    /// False.
    pub const NEVER: Self = Condition::AtLeast(1, Vec::new());

    /// The conjunction.
    pub fn all(parts: impl IntoIterator<Item = Self>) -> Self {
        let parts = Self::flattened(parts, |needed, count| needed == count);
        Self::at_least(parts.len(), parts)
    }

    /// The disjunction.
    pub fn any(parts: impl IntoIterator<Item = Self>) -> Self {
        Self::at_least(1, Self::flattened(parts, |needed, _| needed == 1))
    }

    fn flattened(parts: impl IntoIterator<Item = Self>, merges: fn(usize, usize) -> bool) -> Vec<Self> {
        let mut flat = Vec::new();
        for part in parts {
            match part {
                _ if flat.len() >= LEAVES_MAX => {
                    flat.push(Self::Always);
                    break;
                }
                Self::AtLeast(needed, inner) if merges(needed, inner.len()) => flat.extend(inner),
                part => flat.push(part),
            }
        }
        flat
    }

    /// At least so many of the parts.
    pub fn at_least(mut needed: usize, parts: impl IntoIterator<Item = Self>) -> Self {
        let (mut kept, mut total) = (Vec::new(), 0);
        for part in parts {
            let (leaves, height) = part.size();
            if matches!(part, Self::Always) || total + leaves > LEAVES_MAX || height == HEIGHT_MAX {
                needed = needed.saturating_sub(1);
            } else if leaves > 0 {
                total += leaves;
                kept.push(part);
            }
        }
        match kept.len() {
            _ if needed == 0 => Self::Always,
            count if count < needed => Self::NEVER,
            1 => kept.remove(0),
            _ => Self::AtLeast(needed, kept),
        }
    }

    /// Its leaves and levels.
    fn size(&self) -> (usize, usize) {
        let Self::AtLeast(_, parts) = self else { return (1, 0) };
        parts.iter().map(Self::size).fold((0, 0), |all, part| (all.0 + part.0, all.1.max(part.1 + 1)))
    }

    /// Replaces each leaf by a condition.
    pub fn substitute<M>(self, replace: &mut impl FnMut(L) -> Condition<M>) -> Condition<M> {
        match self {
            Self::Always => Condition::Always,
            Self::Leaf(leaf) => replace(leaf),
            Self::AtLeast(needed, parts) => {
                Condition::at_least(needed, parts.into_iter().map(|part| part.substitute(replace)))
            }
        }
    }

    /// Evaluates it.
    pub fn holds(&self, test: &impl Fn(&L) -> bool) -> bool {
        match self {
            Self::Always => true,
            Self::Leaf(leaf) => test(leaf),
            Self::AtLeast(needed, parts) => parts.iter().filter(|part| part.holds(test)).count() >= *needed,
        }
    }
}
