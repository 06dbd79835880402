//! PostgreSQL's advanced regular expressions, from text to a tree.
//!
//! Failure: 2201B for what is no expression; 0A000 for basic and extended ones (`(?b)`, `(?e)`) and for named
//! collating elements.

use std::rc::Rc;

use super::set::CharSet;
use super::{DEPTH_MAX, Options, PARTS_MAX};
use crate::error::{Error, Result, SqlState};
use crate::strings::unicode;

/// Largest number in braces.
const REPEAT_MAX: u16 = 255;

/// A piece of an expression.
#[derive(Debug)]
pub(super) enum Ast {
    /// One character of the set with this number.
    Set(usize),
    /// One after the other; nothing at all when empty.
    Concat(Vec<Rc<Ast>>),
    /// Any of them.
    Alternate(Vec<Rc<Ast>>),
    /// In brackets; 0 for those that capture nothing.
    Group(usize, Rc<Ast>),
    /// What the group with this number matched.
    Back(usize, Rc<Ast>),
    Repeat(Rc<Ast>, Count),
    Assert(Assert),
    /// The condition with this number holds here.
    Look(usize),
}

/// How often.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Count {
    pub min: u16,
    /// `None`: without end.
    pub max: Option<u16>,
    /// Was the longest (or shortest) match asked for? Not by `{m}`.
    pub longest: Option<bool>,
}

/// A condition on the characters beside a place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Assert {
    Start,
    End,
    LineStart,
    LineEnd,
    WordStart,
    WordEnd,
    Boundary,
    NoBoundary,
}

/// `(?=..)` and its kin.
#[derive(Debug)]
pub(super) struct Look {
    pub ahead: bool,
    pub positive: bool,
    pub ast: Rc<Ast>,
}

/// An expression taken apart.
#[derive(Debug)]
pub(super) struct Parsed {
    pub ast: Rc<Ast>,
    pub sets: Vec<CharSet>,
    pub looks: Vec<Look>,
    /// Groups that capture.
    pub groups: usize,
    /// Is there a condition on words, or on line ends?
    pub words: bool,
    pub lines: bool,
    pub insensitive: bool,
}

#[cold]
pub(super) fn invalid(what: &str) -> Error {
    Error::new(SqlState::INVALID_REGULAR_EXPRESSION, format!("invalid regular expression: {what}"))
}

#[cold]
fn bad_count() -> Error {
    invalid("invalid repetition count(s)")
}

struct Parser {
    chars: Vec<char>,
    interrupt: crate::Interrupt,
    at: usize,
    options: Options,
    depth: usize,
    sets: Vec<CharSet>,
    looks: Vec<Look>,
    /// What is in a group, once it is closed.
    groups: Vec<Option<Rc<Ast>>>,
    /// Inside of a condition nothing is captured.
    looking: usize,
    words: bool,
    lines: bool,
    /// What makes the plan deep.
    parts: usize,
}

/// What an escape stands for.
enum Escape {
    Char(char),
    Class(&'static str, bool),
    Assert(Assert),
    Back(usize),
}

/// Reads an expression.
pub(super) fn parse(pattern: &str, options: Options, interrupt: &crate::Interrupt) -> Result<Parsed> {
    let mut p = Parser {
        interrupt: interrupt.clone(),
        chars: pattern.chars().collect(),
        at: 0,
        options,
        depth: 0,
        sets: Vec::new(),
        looks: Vec::new(),
        groups: Vec::new(),
        looking: 0,
        words: false,
        lines: false,
        parts: 0,
    };
    p.prefixes()?;
    let ast = if p.options.literal {
        let rest: Vec<char> = p.chars[p.at..].to_vec();
        Rc::new(Ast::Concat(
            rest.into_iter().map(|c| interrupt.check().map(|()| p.char_atom(c))).collect::<Result<_>>()?,
        ))
    } else {
        let ast = p.alternatives()?;
        if p.at < p.chars.len() {
            return Err(invalid("parentheses () not balanced"));
        }
        ast
    };
    Ok(Parsed {
        ast,
        sets: p.sets,
        looks: p.looks,
        groups: p.groups.len(),
        words: p.words,
        lines: p.lines,
        insensitive: p.options.insensitive,
    })
}

impl Parser {
    fn peek(&self) -> Option<char> {
        self.chars.get(self.at).copied()
    }

    fn eat(&mut self, c: char) -> bool {
        let is = self.peek() == Some(c);
        self.at += usize::from(is);
        is
    }

    fn eat_all(&mut self, s: &str) -> bool {
        let is = s.chars().enumerate().all(|(i, c)| self.chars.get(self.at + i) == Some(&c));
        self.at += if is { s.chars().count() } else { 0 };
        is
    }

    /// `***=`, `***:` and `(?ix)` at the start.
    fn prefixes(&mut self) -> Result<()> {
        if self.options.literal {
            return Ok(());
        }
        if self.eat_all("***") {
            match self.peek() {
                Some('=') => {
                    self.at += 1;
                    self.options.literal = true;
                    return Ok(());
                }
                Some(':') => self.at += 1,
                _ => return Err(invalid("invalid regexp (reg version 0.8)")),
            }
        }
        let letter = self.chars.get(self.at + 2).is_some_and(char::is_ascii_alphabetic);
        if letter && self.eat_all("(?") {
            while let Some(c) = self.peek().filter(char::is_ascii_alphabetic) {
                if c == 'g' || !self.options.set(c)? {
                    return Err(invalid("invalid embedded option"));
                }
                self.at += 1;
            }
            if !self.eat(')') {
                return Err(invalid("invalid embedded option"));
            }
        }
        Ok(())
    }

    /// Passes over comments, and over blanks in the expanded syntax.
    fn skip(&mut self) -> Result<()> {
        loop {
            let from = self.at;
            if self.options.expanded {
                while self.peek().is_some_and(unicode::is_whitespace) {
                    self.at += 1;
                }
                if self.peek() == Some('#') {
                    while self.peek().is_some_and(|c| c != '\n') {
                        self.at += 1;
                    }
                }
            }
            if self.eat_all("(?#") {
                while self.peek().is_some_and(|c| c != ')') {
                    self.at += 1;
                }
                self.at += usize::from(self.peek().is_some());
            }
            if self.at == from {
                return Ok(());
            }
        }
    }

    fn alternatives(&mut self) -> Result<Rc<Ast>> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(invalid("regular expression is too complex"));
        }
        let mut branches = Vec::new();
        loop {
            let mut items = Vec::new();
            self.skip()?;
            while !matches!(self.peek(), None | Some('|' | ')')) {
                items.push(self.item()?);
                self.skip()?;
            }
            branches.push(Rc::new(Ast::Concat(items)));
            if !self.eat('|') {
                break;
            }
        }
        self.depth -= 1;
        Ok(if branches.len() == 1 { branches.swap_remove(0) } else { Rc::new(Ast::Alternate(branches)) })
    }

    fn set(&mut self, mut set: CharSet) -> Rc<Ast> {
        if self.options.insensitive {
            set.add_cases(self.options.is_ascii());
        }
        self.add_set(set)
    }

    fn add_set(&mut self, set: CharSet) -> Rc<Ast> {
        let known = self.sets.iter().position(|s| *s == set);
        let number = known.unwrap_or_else(|| {
            self.sets.push(set);
            self.sets.len() - 1
        });
        Rc::new(Ast::Set(number))
    }

    fn assert(&mut self, a: Assert) -> Rc<Ast> {
        match a {
            Assert::Start | Assert::End => {}
            Assert::LineStart | Assert::LineEnd => self.lines = true,
            Assert::WordStart | Assert::WordEnd | Assert::Boundary | Assert::NoBoundary => self.words = true,
        }
        Rc::new(Ast::Assert(a))
    }

    fn char_atom(&mut self, c: char) -> Rc<Ast> {
        self.set(CharSet::of(c))
    }

    /// An atom with its quantifier, or a condition.
    fn item(&mut self) -> Result<Rc<Ast>> {
        /// Most different sets of characters; a class such as `\w` takes kilobytes.
        const SETS_MAX: usize = 2_048;
        self.interrupt.check()?;
        if self.sets.len() > SETS_MAX {
            return Err(invalid("regular expression is too complex"));
        }
        let c = self.peek().ok_or_else(|| invalid("unexpected end"))?;
        self.at += 1;
        let lines = self.options.line_anchors;
        let atom = match c {
            '^' => return Ok(self.assert(if lines { Assert::LineStart } else { Assert::Start })),
            '$' => return Ok(self.assert(if lines { Assert::LineEnd } else { Assert::End })),
            '*' | '+' | '?' => return Err(invalid("quantifier operand invalid")),
            '{' if self.peek().is_some_and(|c| c.is_ascii_digit()) => {
                return Err(invalid("quantifier operand invalid"));
            }
            '(' => match self.group()? {
                (atom, false) => return Ok(atom),
                (atom, true) => atom,
            },
            '[' if self.eat_all("[:<:]]") => return Ok(self.assert(Assert::WordStart)),
            '[' if self.eat_all("[:>:]]") => return Ok(self.assert(Assert::WordEnd)),
            '[' => self.bracket()?,
            '.' => {
                let mut set = CharSet::all();
                if self.options.line_stops {
                    set = CharSet::of('\n').complement();
                }
                self.add_set(set)
            }
            '\\' => match self.escape()? {
                Escape::Char(c) => self.char_atom(c),
                Escape::Assert(a) => return Ok(self.assert(a)),
                Escape::Class(name, complement) => {
                    let set = self.options.class(name).unwrap_or_default();
                    self.add_set(if complement { self.but(&set) } else { set })
                }
                Escape::Back(n) => {
                    let group = self.groups.get(n - 1).cloned().flatten().filter(|_| self.looking == 0);
                    Rc::new(Ast::Back(n, group.ok_or_else(|| invalid("invalid backreference number"))?))
                }
            },
            c => self.char_atom(c),
        };
        self.skip()?;
        let count = self.quantifier()?;
        let shortest = count.is_some_and(|c| c.longest == Some(false));
        if shortest || matches!(&*atom, Ast::Group(1.., _) | Ast::Back(..)) {
            self.parts += 1;
            if self.parts > PARTS_MAX {
                return Err(invalid("regular expression is too complex"));
            }
        }
        Ok(match count {
            Some(count) => Rc::new(Ast::Repeat(atom, count)),
            None => atom,
        })
    }

    /// All characters outside of a set; where lines count, their ends are left out.
    fn but(&self, set: &CharSet) -> CharSet {
        let mut set = set.clone();
        if self.options.line_stops {
            set.add(&CharSet::of('\n'));
        }
        set.complement()
    }

    fn quantifier(&mut self) -> Result<Option<Count>> {
        let (min, max) = match self.peek() {
            Some('*') => (0, None),
            Some('+') => (1, None),
            Some('?') => (0, Some(1)),
            Some('{') if self.chars.get(self.at + 1).is_some_and(char::is_ascii_digit) => {
                return self.braces().map(Some);
            }
            _ => return Ok(None),
        };
        self.at += 1;
        Ok(Some(Count { min, max, longest: Some(!self.eat('?')) }))
    }

    fn braces(&mut self) -> Result<Count> {
        self.at += 1;
        let min = self.number()?.ok_or_else(bad_count)?;
        let mut count = Count { min, max: Some(min), longest: None };
        if self.eat(',') {
            count.max = self.number()?;
            count.longest = Some(true);
        }
        if !self.eat('}') || count.max.is_some_and(|max| max < min) {
            return Err(bad_count());
        }
        if self.eat('?') && count.longest.is_some() {
            count.longest = Some(false);
        }
        Ok(count)
    }

    /// `None` without digits.
    fn number(&mut self) -> Result<Option<u16>> {
        let mut n = None;
        while let Some(d) = self.peek().and_then(|c| c.to_digit(10)) {
            let all = n.unwrap_or(0) * 10 + d as u16;
            n = Some(all);
            self.at += 1;
            if all > REPEAT_MAX {
                return Err(bad_count());
            }
        }
        Ok(n)
    }

    /// Behind an opening bracket; and whether it is an atom, not a condition.
    fn group(&mut self) -> Result<(Rc<Ast>, bool)> {
        let look = [("?=", true, true), ("?!", true, false), ("?<=", false, true), ("?<!", false, false)]
            .into_iter()
            .find(|l| self.eat_all(l.0));
        if let Some((_, ahead, positive)) = look {
            self.looking += 1;
            let ast = self.alternatives()?;
            self.looking -= 1;
            self.close()?;
            self.looks.push(Look { ahead, positive, ast });
            return Ok((Rc::new(Ast::Look(self.looks.len() - 1)), false));
        }
        let captures = !self.eat_all("?:");
        if captures && self.peek() == Some('?') {
            return Err(invalid("quantifier operand invalid"));
        }
        let mut number = 0;
        if captures && self.looking == 0 {
            self.groups.push(None);
            number = self.groups.len();
        }
        let inner = self.alternatives()?;
        self.close()?;
        let group = Rc::new(Ast::Group(number, inner));
        if number > 0 {
            self.groups[number - 1] = Some(group.clone());
        }
        Ok((group, true))
    }

    fn close(&mut self) -> Result<()> {
        if self.eat(')') { Ok(()) } else { Err(invalid("parentheses () not balanced")) }
    }

    /// Behind a backslash.
    fn escape(&mut self) -> Result<Escape> {
        let bad = || invalid("invalid escape \\ sequence");
        let c = self.peek().ok_or_else(bad)?;
        self.at += 1;
        let class = |name, complement| Ok(Escape::Class(name, complement));
        let assert = |a| Ok(Escape::Assert(a));
        Ok(Escape::Char(match c {
            c if !unicode::is_alphanumeric(c) => c,
            'a' => '\x07',
            'b' => '\x08',
            'B' => '\\',
            'c' => {
                let c = self.peek().ok_or_else(bad)?;
                self.at += 1;
                char::from(c as u8 & 0o37)
            }
            'e' => '\x1b',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            'u' => self.code(16, 4, 4)?,
            'U' => self.code(16, 8, 8)?,
            'x' => self.code(16, 1, 255)?,
            'd' | 'D' => return class("digit", c == 'D'),
            's' | 'S' => return class("space", c == 'S'),
            'w' | 'W' => return class("word", c == 'W'),
            'A' => return assert(Assert::Start),
            'Z' => return assert(Assert::End),
            'm' => return assert(Assert::WordStart),
            'M' => return assert(Assert::WordEnd),
            'y' => return assert(Assert::Boundary),
            'Y' => return assert(Assert::NoBoundary),
            '0' => {
                self.at -= 1;
                self.octal()?
            }
            '1'..='9' => {
                // One digit, or the number of a group that there is; otherwise an octal code.
                let from = self.at;
                let mut n = c as usize - '0' as usize;
                while let Some(d) = self.peek().and_then(|c| c.to_digit(10)) {
                    n = n.saturating_mul(10).saturating_add(d as usize);
                    self.at += 1;
                }
                if self.at == from || n <= self.groups.len() {
                    return Ok(Escape::Back(n));
                }
                self.at = from - 1;
                self.octal()?
            }
            _ => return Err(bad()),
        }))
    }

    fn octal(&mut self) -> Result<char> {
        let mut n = 0;
        let from = self.at;
        while let Some(d) = self.peek().and_then(|c| c.to_digit(8)).filter(|_| self.at < from + 3) {
            if n * 8 + d > 0xff {
                break;
            }
            n = n * 8 + d;
            self.at += 1;
        }
        if self.at == from {
            return Err(invalid("invalid escape \\ sequence"));
        }
        Ok(char::from(n as u8))
    }

    fn code(&mut self, base: u32, min: usize, max: usize) -> Result<char> {
        let from = self.at;
        let mut n = 0u32;
        while let Some(d) = self.peek().and_then(|c| c.to_digit(base)).filter(|_| self.at < from + max) {
            n = n.saturating_mul(base).saturating_add(d);
            self.at += 1;
        }
        let c = char::from_u32(n).filter(|_| self.at >= from + min);
        c.ok_or_else(|| invalid("invalid escape \\ sequence"))
    }

    /// Behind an opening square bracket.
    fn bracket(&mut self) -> Result<Rc<Ast>> {
        let open = || invalid("brackets [] not balanced");
        let range = || invalid("invalid character range");
        let complement = self.eat('^');
        let mut set = CharSet::default();
        let mut first = true;
        loop {
            let c = self.peek().ok_or_else(open)?;
            if c == ']' && !first {
                self.at += 1;
                break;
            }
            // A hyphen is itself at the ends only.
            if c == '-' && !first && self.chars.get(self.at + 1) != Some(&']') {
                return Err(range());
            }
            first = false;
            let Some(from) = self.element(&mut set)? else { continue };
            let mut to = from;
            let more = self.chars.get(self.at + 1);
            if self.peek() == Some('-') && more.is_none_or(|c| *c != ']') {
                self.at += 1;
                to = self.element(&mut set)?.ok_or_else(range)?;
                if to < from {
                    return Err(range());
                }
            }
            set.add_range(from, to);
        }
        if self.options.insensitive {
            set.add_cases(self.options.is_ascii());
        }
        Ok(self.add_set(if complement { self.but(&set) } else { set }))
    }

    /// A character, or `None` for a class that was added.
    fn element(&mut self, set: &mut CharSet) -> Result<Option<char>> {
        self.interrupt.check()?;
        let c = self.peek().ok_or_else(|| invalid("brackets [] not balanced"))?;
        self.at += 1;
        if c == '\\' {
            return match self.escape()? {
                Escape::Char(c) => Ok(Some(c)),
                Escape::Class(name, complement) => {
                    let found = self.options.class(name).unwrap_or_default();
                    set.add(&if complement { self.but(&found) } else { found });
                    Ok(None)
                }
                _ => Err(invalid("invalid escape \\ sequence")),
            };
        }
        let kind = self.peek().filter(|k| c == '[' && matches!(k, '.' | '=' | ':'));
        let Some(kind) = kind else { return Ok(Some(c)) };
        self.at += 1;
        let from = self.at;
        while self.chars.get(self.at..self.at + 2).is_some_and(|w| w != [kind, ']']) {
            self.at += 1;
        }
        let name: String = self.chars[from..self.at].iter().collect();
        if self.at + 2 > self.chars.len() {
            return Err(invalid("brackets [] not balanced"));
        }
        self.at += 2;
        if kind == ':' {
            let cased = matches!(name.as_str(), "upper" | "lower") && self.options.insensitive;
            let found = self.options.class(if cased { "alpha" } else { &name });
            set.add(&found.ok_or_else(|| invalid("invalid character class"))?);
            return Ok(None);
        }
        let mut chars = name.chars();
        match (chars.next(), chars.next()) {
            (Some(c), None) if kind == '.' => Ok(Some(c)),
            (Some(c), None) => {
                set.add_range(c, c);
                Ok(None)
            }
            (None, _) => Err(invalid("invalid collating element")),
            _ => Err(Error::unsupported(format!("collating element \"{name}\" in a regular expression"))),
        }
    }
}
