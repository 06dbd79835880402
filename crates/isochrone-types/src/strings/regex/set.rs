//! Sets of characters, and what the classes of regular expressions have in them.

use std::sync::LazyLock;

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};

use crate::strings::unicode;

const LAST: u32 = char::MAX as u32;

/// Ranges of code points, sorted, that neither touch nor overlap.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct CharSet(Vec<(u32, u32)>);

impl CharSet {
    pub fn of(c: char) -> CharSet {
        CharSet(vec![(c as u32, c as u32)])
    }

    pub fn all() -> CharSet {
        CharSet(vec![(0, LAST)])
    }

    fn by(test: impl Fn(char) -> bool) -> CharSet {
        let mut set = CharSet::default();
        for c in ('\0'..=char::MAX).filter(|c| test(*c)) {
            match set.0.last_mut() {
                Some(last) if last.1 + 1 == c as u32 => last.1 = c as u32,
                _ => set.0.push((c as u32, c as u32)),
            }
        }
        set
    }

    pub fn ranges(&self) -> &[(u32, u32)] {
        &self.0
    }

    pub fn contains(&self, c: u32) -> bool {
        let i = self.0.partition_point(|r| r.1 < c);
        self.0.get(i).is_some_and(|r| r.0 <= c)
    }

    pub fn add_range(&mut self, from: char, to: char) {
        self.add(&CharSet(vec![(from as u32, to as u32)]));
    }

    pub fn add(&mut self, other: &CharSet) {
        self.0.extend_from_slice(&other.0);
        self.0.sort_unstable();
        let mut out: Vec<(u32, u32)> = Vec::with_capacity(self.0.len());
        for r in &self.0 {
            match out.last_mut() {
                Some(last) if r.0 <= last.1.saturating_add(1) => last.1 = last.1.max(r.1),
                _ => out.push(*r),
            }
        }
        self.0 = out;
    }

    pub fn complement(&self) -> CharSet {
        let mut out = Vec::with_capacity(self.0.len() + 1);
        let mut next = 0;
        for r in &self.0 {
            if r.0 > next {
                out.push((next, r.0 - 1));
            }
            next = r.1 + 1;
        }
        if next <= LAST {
            out.push((next, LAST));
        }
        CharSet(out)
    }

    pub fn ascii_part(&self) -> CharSet {
        CharSet(self.0.iter().filter(|r| r.0 < 128).map(|r| (r.0, r.1.min(127))).collect())
    }

    /// With the other case of every letter, or of every ASCII letter.
    pub fn add_cases(&mut self, only_ascii: bool) {
        let mut more: Vec<(u32, u32)> = Vec::new();
        for (lower, upper) in CASES.iter().filter(|pair| !only_ascii || pair.0.max(pair.1) < 128) {
            match (self.contains(*lower), self.contains(*upper)) {
                (true, false) => more.push((*upper, *upper)),
                (false, true) => more.push((*lower, *lower)),
                _ => {}
            }
        }
        self.add(&CharSet(more));
    }
}

/// Letters that have one other case.
static CASES: LazyLock<Vec<(u32, u32)>> = LazyLock::new(|| {
    let mut pairs = Vec::new();
    for c in '\0'..=char::MAX {
        let (u, l) = (unicode::upper(c), unicode::lower(c));
        if u != c {
            pairs.push((c as u32, u as u32));
        }
        if l != c && c != unicode::DOTTED_CAPITAL_I {
            pairs.push((l as u32, c as u32));
        }
    }
    pairs.sort_unstable();
    pairs.dedup();
    pairs
});

/// The zeros of decimal digits outside of ASCII; nine more follow each. They count as letters, not as digits.
const ZEROS: [u32; 65] = [
    0x660, 0x6f0, 0x7c0, 0x966, 0x9e6, 0xa66, 0xae6, 0xb66, 0xbe6, 0xc66, 0xce6, 0xd66, 0xde6, 0xe50, 0xed0,
    0xf20, 0x1040, 0x1090, 0x17e0, 0x1810, 0x1946, 0x19d0, 0x1a80, 0x1a90, 0x1b50, 0x1bb0, 0x1c40, 0x1c50,
    0xa620, 0xa8d0, 0xa900, 0xa9d0, 0xa9f0, 0xaa50, 0xabf0, 0xff10, 0x104a0, 0x10d30, 0x11066, 0x110f0,
    0x11136, 0x111d0, 0x112f0, 0x11450, 0x114d0, 0x11650, 0x116c0, 0x11730, 0x118e0, 0x11950, 0x11c50,
    0x11d50, 0x11da0, 0x16a60, 0x16ac0, 0x16b50, 0x1d7ce, 0x1d7d8, 0x1d7e2, 0x1d7ec, 0x1d7f6, 0x1e140,
    0x1e2f0, 0x1e950, 0x1fbf0,
];

fn is_alpha(c: char) -> bool {
    let c32 = c as u32;
    let at = ZEROS.partition_point(|z| *z <= c32);
    unicode::is_alphabetic(c) || at > 0 && c32 - ZEROS[at - 1] < 10
}

fn is_alnum(c: char) -> bool {
    is_alpha(c) || c.is_ascii_digit()
}

/// Blanks that do not part words are no space.
fn is_space(c: char) -> bool {
    unicode::is_whitespace(c) && !matches!(c, '\u{a0}' | '\u{2007}' | '\u{202f}' | '\u{85}')
}

fn is_graph(c: char) -> bool {
    !c.is_control() && !unicode::is_whitespace(c)
}

fn is_in(group: GeneralCategoryGroup, c: char) -> bool {
    group.contains(CodePointMapData::<GeneralCategory>::new().get(c))
}

fn is_decimal(c: char) -> bool {
    is_in(GeneralCategoryGroup::DecimalNumber, c)
}

fn is_punctuation(c: char) -> bool {
    is_in(GeneralCategoryGroup::Punctuation, c)
}

fn is_assigned_graph(c: char) -> bool {
    is_graph(c) && !is_in(GeneralCategoryGroup::Unassigned, c)
}

/// Defines a function that gives the class of a name, as in `[[:alpha:]]`.
macro_rules! classes {
    ($(#[$doc:meta])* $function:ident: $($name:literal $static:ident $test:expr;)*) => {
        $(#[$doc])*
        pub(super) fn $function(name: &str) -> Option<&'static CharSet> {
            $(static $static: LazyLock<CharSet> = LazyLock::new(|| CharSet::by($test));)*
            match name {
                $($name => Some(&$static),)*
                _ => None,
            }
        }
    };
}

classes! {
    /// The usual classes.
    class:
    "alnum" ALNUM is_alnum;
    "alpha" ALPHA is_alpha;
    "ascii" ASCII |c| c.is_ascii();
    "blank" BLANK |c| c == '\t' || is_space(c) && !c.is_control();
    "cntrl" CNTRL |c| c.is_control();
    "digit" DIGIT |c| c.is_ascii_digit();
    "graph" GRAPH is_graph;
    "lower" LOWER unicode::is_lowercase;
    "print" PRINT |c| is_graph(c) || c == ' ' || is_space(c) && !c.is_control();
    "punct" PUNCT |c| is_graph(c) && !is_alnum(c);
    "space" SPACE is_space;
    "upper" UPPER unicode::is_uppercase;
    "word" WORD |c| is_alnum(c) || c == '_';
    "xdigit" XDIGIT |c| c.is_ascii_hexdigit();
}

classes! {
    /// Where those of the built-in locale `C.UTF-8` differ from the usual ones.
    posix_class:
    "alnum" ALNUM |c| unicode::is_alphabetic(c) || c.is_ascii_digit();
    "alpha" ALPHA unicode::is_alphabetic;
    "blank" BLANK |c| c == '\t' || c == ' ';
    "graph" GRAPH is_assigned_graph;
    "print" PRINT |c| is_assigned_graph(c) || is_in(GeneralCategoryGroup::SpaceSeparator, c);
    "punct" PUNCT |c| (is_punctuation(c) || is_in(GeneralCategoryGroup::Symbol, c)) && !unicode::is_alphabetic(c);
    "space" SPACE unicode::is_whitespace;
    "word" WORD |c| unicode::is_alphabetic(c) || c.is_ascii_digit() || c == '_';
}

classes! {
    /// Where those of `PG_UNICODE_FAST` differ from those of `C.UTF-8`.
    unicode_class:
    "alnum" ALNUM |c| unicode::is_alphabetic(c) || is_decimal(c);
    "digit" DIGIT is_decimal;
    "punct" PUNCT is_punctuation;
    "word" WORD |c| unicode::is_alphabetic(c) || is_decimal(c) || c == '_';
}

/// Characters that no set of an expression tells apart have one number.
#[derive(Debug)]
pub(super) struct Partition {
    ascii: [u16; 128],
    /// Where intervals begin, and the number of each.
    starts: Vec<(u32, u16)>,
    /// For every set: is it the class's?
    pub members: Vec<Vec<bool>>,
    pub count: usize,
}

impl Partition {
    pub fn new(sets: &[CharSet], interrupt: &crate::Interrupt) -> crate::Result<Partition> {
        let mut cuts: Vec<u32> = vec![0];
        for r in sets.iter().flat_map(CharSet::ranges) {
            cuts.extend([r.0, r.1 + 1]);
        }
        cuts.sort_unstable();
        cuts.dedup();
        cuts.retain(|c| *c <= LAST);
        let mut numbers = rustc_hash::FxHashMap::default();
        let mut members: Vec<Vec<bool>> = vec![Vec::new(); sets.len()];
        let mut starts = Vec::with_capacity(cuts.len());
        for cut in cuts {
            /// Most sets times classes; a pair takes two bytes.
            const PAIRS_MAX: usize = 1 << 22;
            interrupt.check()?;
            if numbers.len() * sets.len() > PAIRS_MAX || numbers.len() >= usize::from(u16::MAX) {
                return Err(super::parse::invalid("regular expression is too complex"));
            }
            let within: Vec<bool> = sets.iter().map(|s| s.contains(cut)).collect();
            let next = numbers.len() as u16;
            let number = *numbers.entry(within.clone()).or_insert_with(|| {
                members.iter_mut().zip(&within).for_each(|(m, w)| m.push(*w));
                next
            });
            starts.push((cut, number));
        }
        let mut out = Partition { ascii: [0; 128], starts, members, count: numbers.len() };
        for c in 0..128 {
            out.ascii[c as usize] = out.search(c);
        }
        Ok(out)
    }

    fn search(&self, c: u32) -> u16 {
        self.starts[self.starts.partition_point(|s| s.0 <= c) - 1].1
    }

    #[inline]
    pub fn number(&self, c: char) -> u16 {
        match self.ascii.get(c as usize) {
            Some(n) => *n,
            None => self.search(c as u32),
        }
    }
}
