//! A finite automaton that says where a part of an expression can end.
//!
//! States are sets of places in a program, found as texts ask for them. A set is that before the conditions beside the
//! next character are looked at, so a step tells two things: what follows, and whether the text could have ended here.

use rustc_hash::FxHashMap;

use super::parse::{Assert, Ast, invalid};
use super::set::Partition;
use crate::error::Result;

/// Longest program, in instructions. More is 2201B.
const PROGRAM_MAX: usize = 100_000;
/// Known steps and places of all states; beyond, they are forgotten and found anew.
const KNOWN_MAX: usize = 1 << 21;

/// What stands behind a place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Behind {
    Other,
    Word,
    Newline,
    Start,
}

/// What stands ahead: the number of a character's class, or the end.
pub(super) type Ahead = usize;

#[derive(Clone, Copy, Debug)]
enum Inst {
    /// A character of a set, and where to go on.
    Set(u32, u32),
    Any(u32),
    Either(u32, u32),
    Assert(Assert, u32),
    Look(u32, u32),
    End,
}

/// Which classes are words or line ends.
#[derive(Debug)]
pub(super) struct Kinds {
    pub word: Vec<bool>,
    pub newline: Vec<bool>,
}

struct Builder {
    program: Vec<Inst>,
    /// Conditions inside of a back reference do not count: its text stands elsewhere.
    bare: bool,
}

impl Builder {
    fn push(&mut self, i: Inst) -> Result<u32> {
        if self.program.len() >= PROGRAM_MAX {
            return Err(invalid("regular expression is too complex"));
        }
        self.program.push(i);
        Ok(self.program.len() as u32 - 1)
    }

    /// The place where `ast` begins when `next` follows it.
    fn build(&mut self, ast: &Ast, next: u32) -> Result<u32> {
        match ast {
            Ast::Set(n) => self.push(Inst::Set(*n as u32, next)),
            Ast::Concat(items) => items.iter().rev().try_fold(next, |next, item| self.build(item, next)),
            Ast::Alternate(branches) => {
                let mut starts = branches.iter().map(|b| self.build(b, next)).collect::<Result<Vec<_>>>()?;
                let last = starts.pop().unwrap_or(next);
                starts.into_iter().try_fold(last, |all, one| self.push(Inst::Either(one, all)))
            }
            Ast::Group(_, inner) => self.build(inner, next),
            Ast::Back(_, inner) => {
                let bare = std::mem::replace(&mut self.bare, true);
                let start = self.build(inner, next);
                self.bare = bare;
                start
            }
            Ast::Assert(_) | Ast::Look(_) if self.bare => Ok(next),
            Ast::Assert(a) => self.push(Inst::Assert(*a, next)),
            Ast::Look(n) => self.push(Inst::Look(*n as u32, next)),
            Ast::Repeat(item, count) => {
                let mut start = next;
                match count.max {
                    None => {
                        let again = self.push(Inst::End)?;
                        let body = self.build(item, again)?;
                        self.program[again as usize] = Inst::Either(body, next);
                        start = again;
                    }
                    Some(max) => {
                        for _ in count.min..max {
                            let body = self.build(item, start)?;
                            start = self.push(Inst::Either(body, next))?;
                        }
                    }
                }
                for _ in 0..count.min {
                    start = self.build(item, start)?;
                }
                Ok(start)
            }
        }
    }
}

/// The automaton of one part.
pub(super) struct Machine {
    program: Vec<Inst>,
    start: u32,
    /// Where a search waits for the text to begin.
    waits: Option<u32>,
    asserts: bool,
    pub looks: bool,
    width: usize,
    sets: Vec<Box<[u32]>>,
    numbers: FxHashMap<Box<[u32]>, u32>,
    /// Per state and class: the next state, twice, plus whether the text could have ended; `u32::MAX` when not known.
    steps: Vec<u32>,
    known: usize,
    marks: Vec<u32>,
    mark: u32,
    stack: Vec<u32>,
}

/// The state from which nothing can be reached.
pub(super) const DEAD: u32 = 0;

impl Machine {
    /// For the texts of `ast`; to search for them, with anything in front.
    pub fn new(ast: &Ast, search: bool, partition: &Partition) -> Result<Machine> {
        let mut b = Builder { program: Vec::new(), bare: false };
        let end = b.push(Inst::End)?;
        let mut start = b.build(ast, end)?;
        let mut waits = None;
        if search {
            let any = b.push(Inst::End)?;
            let wait = b.push(Inst::Either(start, any))?;
            b.program[any as usize] = Inst::Any(wait);
            waits = Some(wait);
            start = wait;
        }
        let asserts = b.program.iter().any(|i| matches!(i, Inst::Assert(..)));
        let looks = b.program.iter().any(|i| matches!(i, Inst::Look(..)));
        let mut m = Machine {
            marks: vec![0; b.program.len()],
            program: b.program,
            start,
            waits,
            asserts,
            looks,
            width: partition.count + 1,
            sets: Vec::new(),
            numbers: FxHashMap::default(),
            steps: Vec::new(),
            known: 0,
            mark: 0,
            stack: Vec::new(),
        };
        m.forget();
        Ok(m)
    }

    fn forget(&mut self) {
        self.sets.clear();
        self.numbers.clear();
        self.steps.clear();
        self.known = 0;
        let dead = self.number(vec![Behind::Other as u32]);
        debug_assert_eq!(dead, DEAD);
    }

    /// The state of a set: first what stands behind it, then its places.
    fn number(&mut self, set: Vec<u32>) -> u32 {
        if let Some(n) = self.numbers.get(set.as_slice()) {
            return *n;
        }
        let set: Box<[u32]> = set.into();
        let n = self.sets.len() as u32;
        self.known += set.len() * 2 + self.width;
        self.sets.push(set.clone());
        self.numbers.insert(set, n);
        self.steps.resize(self.sets.len() * self.width, u32::MAX);
        n
    }

    fn behind(&self, behind: Behind) -> u32 {
        if self.asserts { behind as u32 } else { Behind::Other as u32 }
    }

    /// The state at the beginning of a text.
    pub fn begin(&mut self, behind: Behind) -> u32 {
        let set = vec![self.behind(behind), self.start];
        self.number(set)
    }

    /// Has nothing of the searched text been seen in this state?
    pub fn is_waiting(&self, state: u32) -> bool {
        let set = &self.sets[state as usize];
        set.len() == 2 && Some(set[1]) == self.waits
    }

    /// What follows a state, and whether the text could have ended in it. `look` tells of the conditions at the place.
    #[inline]
    pub fn step(
        &mut self,
        state: u32,
        ahead: Ahead,
        partition: &Partition,
        kinds: &Kinds,
        look: &mut dyn FnMut(usize) -> Result<bool>,
    ) -> Result<(u32, bool)> {
        let known = self.steps[state as usize * self.width + ahead];
        if known != u32::MAX {
            return Ok((known >> 1, known & 1 == 1));
        }
        self.find(state, ahead, partition, kinds, look)
    }

    fn find(
        &mut self,
        state: u32,
        ahead: Ahead,
        partition: &Partition,
        kinds: &Kinds,
        look: &mut dyn FnMut(usize) -> Result<bool>,
    ) -> Result<(u32, bool)> {
        let end = ahead == partition.count;
        let word = !end && kinds.word[ahead];
        let newline = !end && kinds.newline[ahead];
        let behind = self.sets[state as usize][0];
        let was = |b: Behind| behind == b as u32;
        let holds = |a: Assert| match a {
            Assert::Start => was(Behind::Start),
            Assert::LineStart => was(Behind::Start) || was(Behind::Newline),
            Assert::End => end,
            Assert::LineEnd => end || newline,
            Assert::WordStart => !was(Behind::Word) && word,
            Assert::WordEnd => was(Behind::Word) && !word,
            Assert::Boundary => was(Behind::Word) != word,
            Assert::NoBoundary => was(Behind::Word) == word,
        };
        self.mark = self.mark.wrapping_add(1);
        if self.mark == 0 {
            self.marks.fill(0);
            self.mark = 1;
        }
        self.stack.clear();
        self.stack.extend_from_slice(&self.sets[state as usize][1..]);
        let mut ended = false;
        let mut next = Vec::new();
        while let Some(at) = self.stack.pop() {
            if std::mem::replace(&mut self.marks[at as usize], self.mark) == self.mark {
                continue;
            }
            match self.program[at as usize] {
                Inst::Set(set, to) => {
                    if !end && partition.members[set as usize][ahead] {
                        next.push(to);
                    }
                }
                Inst::Any(to) => {
                    if !end {
                        next.push(to);
                    }
                }
                Inst::Either(a, b) => self.stack.extend([b, a]),
                Inst::Assert(a, to) => {
                    if holds(a) {
                        self.stack.push(to);
                    }
                }
                Inst::Look(n, to) => {
                    if look(n as usize)? {
                        self.stack.push(to);
                    }
                }
                Inst::End => ended = true,
            }
        }
        let forgets = self.known > KNOWN_MAX;
        if forgets {
            self.forget();
        }
        let following = if next.is_empty() {
            DEAD
        } else {
            next.sort_unstable();
            next.dedup();
            let now = match (newline, word) {
                (true, _) => Behind::Newline,
                (_, true) => Behind::Word,
                _ => Behind::Other,
            };
            next.insert(0, self.behind(now));
            self.number(next)
        };
        // Where a condition was asked for, another place may answer otherwise.
        if !self.looks && !forgets {
            self.steps[state as usize * self.width + ahead] = following << 1 | u32::from(ended);
        }
        Ok((following, ended))
    }
}
