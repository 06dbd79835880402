//! PostgreSQL's regular expressions: which text matches, and what of it each group has.
//!
//! The leftmost match counts, and of those that begin there the longest, or the shortest where the expression prefers
//! it; [`plan`] says how it is divided. [`parse`] reads the syntax, [`machine`] runs through a text in one pass. Groups,
//! back references and conditions ahead can take time that grows with the square of the text's length and more, so all
//! loops look whether the statement is to end.
//!
//! Failure: 2201B for what is no expression or too large a one, 0A000 for the syntax that [`parse`] lacks, 57014 when
//! the statement ends.

use std::cell::RefCell;

use crate::error::Result;
use crate::strings::unicode;
use crate::{Error, Interrupt};

mod machine;
pub(crate) mod outline;
mod parse;
mod plan;
mod set;
#[cfg(test)]
mod tests;

use machine::{Behind, DEAD, Kinds, Machine};
use parse::Count;
use plan::{BACK, Node, Op, SHORTEST};
use set::{CharSet, Partition, class, posix_class, unicode_class};

use crate::strings::collation::Alphabet;

/// Deepest nesting of brackets. More is 2201B.
const DEPTH_MAX: usize = 200;
/// Most groups, back references and non-greedy quantifiers. More is 2201B.
const PARTS_MAX: usize = 500;

/// How an expression is read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Options {
    /// Cases are the same.
    pub insensitive: bool,
    /// `.` and `[^..]` do not match line ends.
    pub line_stops: bool,
    /// `^` and `$` match at line ends too.
    pub line_anchors: bool,
    /// Blanks and comments are passed over.
    pub expanded: bool,
    /// Every character is itself.
    pub literal: bool,
    /// Which characters have a case or belong to a class.
    pub alphabet: Alphabet,
}

impl Options {
    /// The class of a name, as in `[[:alpha:]]`. The control characters are the same under all collations.
    fn class(self, name: &str) -> Option<CharSet> {
        match self.alphabet {
            Alphabet::Ascii if name != "cntrl" => class(name).map(CharSet::ascii_part),
            Alphabet::Usual | Alphabet::Ascii => class(name).cloned(),
            Alphabet::Posix => posix_class(name).or_else(|| class(name)).cloned(),
            Alphabet::Unicode => {
                unicode_class(name).or_else(|| posix_class(name)).or_else(|| class(name)).cloned()
            }
        }
    }

    fn is_ascii(self) -> bool {
        self.alphabet == Alphabet::Ascii
    }

    /// Sets what a letter stands for; `false` for a letter that is none. 0A000 for other kinds of expressions.
    pub fn set(&mut self, letter: char) -> Result<bool> {
        match letter {
            'b' | 'e' => {
                return Err(Error::unsupported(format!(
                    "regular expression option \"{letter}\" (another syntax)"
                )));
            }
            'c' => self.insensitive = false,
            'i' => self.insensitive = true,
            'm' | 'n' => (self.line_stops, self.line_anchors) = (true, true),
            'p' => (self.line_stops, self.line_anchors) = (true, false),
            'q' => self.literal = true,
            's' => (self.line_stops, self.line_anchors) = (false, false),
            't' => self.expanded = false,
            'w' => (self.line_stops, self.line_anchors) = (false, true),
            'x' => self.expanded = true,
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// A place in a text, in bytes.
type Place = usize;
/// What groups have matched; the whole is number 0.
pub(crate) type Groups = Vec<Option<(Place, Place)>>;

struct Look {
    ahead: bool,
    positive: bool,
    machine: RefCell<Machine>,
}

/// An expression that was read.
pub(crate) struct Regex {
    root: Node,
    search: RefCell<Machine>,
    looks: Vec<Look>,
    partition: Partition,
    kinds: Kinds,
    groups: usize,
    insensitive: bool,
    ascii: bool,
}

impl Regex {
    /// Reads an expression.
    pub fn new(pattern: &str, options: Options, interrupt: &Interrupt) -> Result<Regex> {
        let mut parsed = parse::parse(pattern, options, interrupt)?;
        let plain = parsed.sets.len();
        let words = parsed.words.then(|| options.class("word")).flatten().unwrap_or_default();
        let lines = if parsed.lines { CharSet::of('\n') } else { CharSet::default() };
        parsed.sets.extend([words, lines]);
        let partition = Partition::new(&parsed.sets, interrupt)?;
        let kinds =
            Kinds { word: partition.members[plain].clone(), newline: partition.members[plain + 1].clone() };
        let mut looks = Vec::new();
        for l in parsed.looks {
            interrupt.check()?;
            let machine = RefCell::new(Machine::new(&l.ast, !l.ahead, &partition)?);
            looks.push(Look { ahead: l.ahead, positive: l.positive, machine });
        }
        let search = RefCell::new(Machine::new(&parsed.ast, true, &partition)?);
        let (root, groups, insensitive) = (plan::plan(&parsed.ast), parsed.groups, parsed.insensitive);
        Ok(Regex { root, search, looks, partition, kinds, groups, insensitive, ascii: options.is_ascii() })
    }

    /// Is there a match anywhere?
    pub fn is_match(&self, text: &str, interrupt: &Interrupt) -> Result<bool> {
        let run = Run::new(self, text, interrupt);
        if self.root.flags & BACK != 0 {
            return Ok(run.find(0)?.is_some());
        }
        Ok(run.search(0)?.is_some())
    }

    /// The first match that begins at `from` or later. What stands before counts for conditions.
    pub fn find(&self, text: &str, from: Place, interrupt: &Interrupt) -> Result<Option<Groups>> {
        Run::new(self, text, interrupt).find(from)
    }
}

/// One text that is looked at.
struct Run<'a> {
    regex: &'a Regex,
    text: &'a str,
    interrupt: &'a Interrupt,

    /// For conditions behind: all places where their texts end, as bits.
    ends: RefCell<Vec<Option<Vec<u64>>>>,
}

impl<'a> Run<'a> {
    fn new(regex: &'a Regex, text: &'a str, interrupt: &'a Interrupt) -> Run<'a> {
        let ends = RefCell::new(vec![None; regex.looks.len()]);
        Run { regex, text, interrupt, ends }
    }

    #[inline]
    fn check(&self) -> Result<()> {
        // At every step: one may visit all states.
        self.interrupt.check()
    }

    fn after(&self, at: Place) -> Place {
        at + self.text[at..].chars().next().map_or(1, char::len_utf8)
    }

    fn before(&self, at: Place) -> Place {
        at - self.text[..at].chars().next_back().map_or(1, char::len_utf8)
    }

    fn behind(&self, at: Place) -> Behind {
        let Some(c) = self.text[..at].chars().next_back() else { return Behind::Start };
        let class = self.regex.partition.number(c) as usize;
        match (self.regex.kinds.newline[class], self.regex.kinds.word[class]) {
            (true, _) => Behind::Newline,
            (_, true) => Behind::Word,
            _ => Behind::Other,
        }
    }

    /// Runs from `from` on and tells of every place up to `to` where a text can end, until `seen` says `false`. Tells
    /// it too whether a search still waits.
    fn run(
        &self,
        machine: &mut Machine,
        from: Place,
        to: Place,
        mut seen: impl FnMut(Place, bool, bool) -> bool,
    ) -> Result<()> {
        let regex = self.regex;
        let (mut at, mut state) = (from, machine.begin(self.behind(from)));
        loop {
            self.check()?;
            let next = self.text[at..].chars().next();
            let ahead = next.map_or(regex.partition.count, |c| regex.partition.number(c) as usize);
            let waits = machine.is_waiting(state);
            let mut look = |n| self.look(n, at);
            let (following, ended) = machine.step(state, ahead, &regex.partition, &regex.kinds, &mut look)?;
            if !seen(at, ended, waits) || at >= to || following == DEAD {
                return Ok(());
            }
            at += next.map_or(0, char::len_utf8);
            state = following;
        }
    }

    /// Does a condition hold at a place?
    fn look(&self, n: usize, at: Place) -> Result<bool> {
        let look = &self.regex.looks[n];
        let all = self.text.len();
        if look.ahead {
            let mut found = false;
            self.run(&mut look.machine.borrow_mut(), at, all, |_, ended, _| {
                found |= ended;
                !found
            })?;
            return Ok(found == look.positive);
        }
        if self.ends.borrow()[n].is_none() {
            let mut ends = vec![0u64; all / 64 + 1];
            self.run(&mut look.machine.borrow_mut(), 0, all, |at, ended, _| {
                ends[at / 64] |= u64::from(ended) << (at % 64);
                true
            })?;
            self.ends.borrow_mut()[n] = Some(ends);
        }
        let ends = self.ends.borrow();
        Ok(ends[n].as_ref().is_some_and(|e| e[at / 64] >> (at % 64) & 1 == 1) == look.positive)
    }

    /// Where the first match ends at the earliest, and from where on it can begin.
    fn search(&self, from: Place) -> Result<Option<(Place, Place)>> {
        let (mut open, mut found) = (from, None);
        self.run(&mut self.regex.search.borrow_mut(), from, self.text.len(), |at, ended, waits| {
            if waits {
                open = at;
            }
            if ended {
                found = Some((open, at));
            }
            !ended
        })?;
        Ok(found)
    }

    fn with_machine<R>(&self, node: &Node, f: impl FnOnce(&mut Machine) -> Result<R>) -> Result<R> {
        let mut machine = node.machine.borrow_mut();
        if machine.is_none() {
            *machine = Some(Machine::new(&node.language, false, &self.regex.partition)?);
        }
        match machine.as_mut() {
            Some(m) => f(m),
            None => Err(Error::internal("an automaton was not built")),
        }
    }

    /// The last place, up to `to`, where a text of the node that begins at `from` can end.
    fn longest(&self, node: &Node, from: Place, to: Place) -> Result<Option<Place>> {
        let mut last = None;
        self.with_machine(node, |m| {
            self.run(m, from, to, |at, ended, _| {
                if ended {
                    last = Some(at);
                }
                true
            })
        })?;
        Ok(last)
    }

    /// The first such place from `least` on.
    fn shortest(&self, node: &Node, from: Place, least: Place, to: Place) -> Result<Option<Place>> {
        let mut first = None;
        self.with_machine(node, |m| {
            self.run(m, from, to, |at, ended, _| {
                if ended && at >= least {
                    first = Some(at);
                }
                first.is_none()
            })
        })?;
        Ok(first)
    }

    fn find(&self, from: Place) -> Result<Option<Groups>> {
        let root = &self.regex.root;
        let end = self.text.len();
        let mut groups: Groups = vec![None; self.regex.groups + 1];
        let mut at = from;
        while let Some((open, close)) = self.search(at)? {
            let mut begin = open;
            while begin <= close {
                // With back references the automaton promises too much: other ends are tried.
                let (mut least, mut most) = (begin, end);
                loop {
                    let shortest = root.flags & SHORTEST != 0;
                    let found = if shortest {
                        self.shortest(root, begin, least, end)?
                    } else {
                        self.longest(root, begin, most)?
                    };
                    let Some(stop) = found else { break };
                    if self.divide(root, begin, stop, &mut groups)? {
                        groups[0] = Some((begin, stop));
                        return Ok(Some(groups));
                    }
                    if stop == if shortest { end } else { begin } {
                        break;
                    }
                    if shortest { least = self.after(stop) } else { most = self.before(stop) }
                }
                if begin == end {
                    return Ok(None);
                }
                begin = self.after(begin);
            }
            // PostgreSQL, too, does not look at the end once a back reference has failed before it.
            if close >= end || self.after(close) >= end {
                return Ok(None);
            }
            at = self.after(close);
        }
        Ok(None)
    }

    fn clear(node: &Node, groups: &mut Groups) {
        if node.group > 0 {
            groups[node.group] = None;
        }
        match &node.op {
            Op::Leaf | Op::Back(..) => {}
            Op::Concat(both) => both.iter().for_each(|n| Run::clear(n, groups)),
            Op::Alternate(all) => all.iter().for_each(|n| Run::clear(n, groups)),
            Op::Repeat(_, n) | Op::Wrap(n) => Run::clear(n, groups),
        }
    }

    /// Divides a text that the node's automaton takes among its groups. `false`, with none of them set, when a back
    /// reference forbids it.
    fn divide(&self, node: &Node, from: Place, to: Place, groups: &mut Groups) -> Result<bool> {
        self.check()?;
        let fits = match &node.op {
            Op::Leaf => true,
            Op::Wrap(inner) => self.divide(inner, from, to, groups)?,
            Op::Back(group, count) => self.repeats(groups[*group], *count, from, to),
            Op::Alternate(branches) => {
                let mut found = false;
                for branch in branches {
                    if self.longest(branch, from, to)? == Some(to) && self.divide(branch, from, to, groups)? {
                        found = true;
                        break;
                    }
                }
                found
            }
            Op::Concat(both) => self.divide_two(both, from, to, groups)?,
            Op::Repeat(count, inner) => self.divide_turns(*count, inner, from, to, groups)?,
        };
        if fits && node.group > 0 {
            groups[node.group] = Some((from, to));
        }
        Ok(fits)
    }

    fn repeats(&self, group: Option<(Place, Place)>, count: Count, from: Place, to: Place) -> bool {
        let Some((start, end)) = group else { return false };
        let (one, all) = (&self.text[start..end], &self.text[from..to]);
        if one.is_empty() || all.is_empty() {
            return all.is_empty() && (one.is_empty() || count.min == 0);
        }
        let may_be = |turns: usize| {
            turns >= usize::from(count.min) && count.max.is_none_or(|max| turns <= usize::from(max))
        };
        if !self.regex.insensitive {
            let same = all.as_bytes().chunks_exact(one.len()).all(|c| c == one.as_bytes());
            return all.len() % one.len() == 0 && may_be(all.len() / one.len()) && same;
        }
        let letter = |c: char| if self.regex.ascii { c.to_ascii_lowercase() } else { unicode::lower(c) };
        let lower = |s: &str| s.chars().map(letter).collect::<Vec<char>>();
        let (one, all) = (lower(one), lower(all));
        all.len() % one.len() == 0
            && may_be(all.len() / one.len())
            && all.chunks_exact(one.len()).all(|c| c == one)
    }

    fn divide_two(
        &self,
        [first, second]: &[Node; 2],
        from: Place,
        to: Place,
        groups: &mut Groups,
    ) -> Result<bool> {
        let short = first.flags & SHORTEST != 0;
        let (mut least, mut most) = (from, to);
        loop {
            let middle =
                if short { self.shortest(first, from, least, to)? } else { self.longest(first, from, most)? };
            let Some(middle) = middle else { return Ok(false) };
            if self.longest(second, middle, to)? == Some(to) && self.divide(first, from, middle, groups)? {
                if self.divide(second, middle, to, groups)? {
                    return Ok(true);
                }
                Run::clear(first, groups);
            }
            if middle == if short { to } else { from } {
                return Ok(false);
            }
            if short { least = self.after(middle) } else { most = self.before(middle) }
        }
    }

    /// Divides a text among the turns of a repetition, each as long (or short) as the later ones allow. A turn takes
    /// nothing only where the count needs it.
    fn divide_turns(
        &self,
        count: Count,
        inner: &Node,
        from: Place,
        to: Place,
        groups: &mut Groups,
    ) -> Result<bool> {
        let short = inner.flags & SHORTEST != 0;
        let nothing = count.min == 0 && from == to;
        if nothing && short {
            return Ok(true);
        }
        let min = usize::from(count.min.max(1));
        let max = count.max.map_or(to - from, |m| usize::from(m).min(to - from)).max(min);
        let may_be_empty = |turn: usize, start: Place| turn < min && min - turn >= to - start;
        // Where each turn ends, the first one's beginning in front.
        let mut ends = vec![from];
        // The next turn ends here or before; or, for the shortest, here or later.
        let mut bound = if short { from } else { to };
        loop {
            self.check()?;
            let (turn, start) = (ends.len(), ends[ends.len() - 1]);
            let end = if !short {
                self.longest(inner, start, bound)?
            } else if turn == max {
                self.shortest(inner, start, to, to)?
            } else if bound == start && start < to && !may_be_empty(turn, start) {
                self.shortest(inner, start, self.after(start), to)?
            } else {
                self.shortest(inner, start, bound, to)?
            };
            match end {
                Some(end) if end == to => {
                    ends.push(end);
                    if turn >= min && self.divide_all(inner, &mut ends, groups)? {
                        return Ok(true);
                    }
                }
                Some(end) if turn < max && (end != start || may_be_empty(turn, start)) => {
                    ends.push(end);
                    bound = if short { end } else { to };
                    continue;
                }
                _ => {}
            }
            // The last turn that can still be made shorter (or longer) is tried anew.
            loop {
                let Some(end) = ends.pop().filter(|_| !ends.is_empty()) else {
                    Run::clear(inner, groups);
                    return Ok(nothing);
                };
                let start = ends[ends.len() - 1];
                if short && end < to {
                    bound = self.after(end);
                    break;
                }
                if !short && end > start {
                    bound = self.before(end);
                    if bound > start || may_be_empty(ends.len(), start) {
                        break;
                    }
                }
            }
        }
    }

    /// Divides every turn, between its ends. `false` when a back reference forbids one: the ends up to that are left.
    fn divide_all(&self, inner: &Node, ends: &mut Vec<Place>, groups: &mut Groups) -> Result<bool> {
        // Without back references only the last turn's groups are of interest.
        let first = if inner.flags & BACK == 0 { ends.len() - 1 } else { 1 };
        for i in first..ends.len() {
            Run::clear(inner, groups);
            if !self.divide(inner, ends[i - 1], ends[i], groups)? {
                ends.truncate(i + 1);
                return Ok(false);
            }
        }
        Ok(true)
    }
}
