//! How a match is divided among the groups of an expression.
//!
//! PostgreSQL decides first where the whole match ends, and then, from the left, how much of it each part takes: as much
//! as the rest allows for a part that prefers the longest match, as little for one that prefers the shortest. A part is
//! a run of items without groups, back references or a change of preference, or one of the items that have them.
//!
//! The preference of an item is that of its quantifier; that of a run or a branch is its first item's that has one;
//! alternatives always prefer the longest.

use std::cell::RefCell;
use std::rc::Rc;

use super::machine::Machine;
use super::parse::{Ast, Count};

/// Preferences and contents of a node, as bits.
pub(super) const LONGEST: u8 = 1;
pub(super) const SHORTEST: u8 = 2;
const BOTH: u8 = 4;
const CAPTURE: u8 = 8;
pub(super) const BACK: u8 = 16;
const MESSY: u8 = BOTH | CAPTURE | BACK;

/// What a node's parents see of its bits.
fn up(f: u8) -> u8 {
    f & MESSY | if f & LONGEST != 0 && f & SHORTEST != 0 { BOTH } else { 0 }
}

fn preference(f: u8) -> u8 {
    f & (LONGEST | SHORTEST)
}

fn combine(first: u8, second: u8) -> u8 {
    up(first | second) | if preference(first) != 0 { preference(first) } else { preference(second) }
}

/// How the text of a node is divided.
pub(super) enum Op {
    /// Not at all.
    Leaf,
    /// It repeats what a group has matched.
    Back(usize, Count),
    Concat(Box<[Node; 2]>),
    Alternate(Vec<Node>),
    Repeat(Count, Box<Node>),
    /// A group around another.
    Wrap(Box<Node>),
}

/// A part of an expression.
pub(super) struct Node {
    pub op: Op,
    pub flags: u8,
    /// The group whose text this is; 0 for none.
    pub group: usize,
    /// All texts that it can match.
    pub language: Rc<Ast>,
    /// Built when it is needed.
    pub machine: RefCell<Option<Machine>>,
}

fn node(op: Op, flags: u8, language: Rc<Ast>) -> Node {
    Node { op, flags, group: 0, language, machine: RefCell::new(None) }
}

fn concat(first: Node, second: Node, flags: u8) -> Node {
    let language = Rc::new(Ast::Concat(vec![first.language.clone(), second.language.clone()]));
    node(Op::Concat(Box::new([first, second])), flags, language)
}

/// Plans alternatives, or the only branch.
pub(super) fn plan(ast: &Rc<Ast>) -> Node {
    match &**ast {
        Ast::Alternate(branches) => {
            let nodes: Vec<Node> = branches.iter().map(plan).collect();
            let flags = nodes.iter().fold(LONGEST, |f, n| f | up(f | n.flags));
            let op = if flags & MESSY == 0 { Op::Leaf } else { Op::Alternate(nodes) };
            node(op, flags, ast.clone())
        }
        Ast::Concat(items) => branch(items),
        _ => branch(std::slice::from_ref(ast)),
    }
}

fn branch(items: &[Rc<Ast>]) -> Node {
    let run = |items: &[Rc<Ast>], flags| node(Op::Leaf, flags, Rc::new(Ast::Concat(items.to_vec())));
    let mut flags = 0;
    for (i, item) in items.iter().enumerate() {
        let once = Count { min: 1, max: Some(1), longest: None };
        let (atom, count) = match &**item {
            Ast::Repeat(atom, count) => (atom, *count),
            _ => (item, once),
        };
        if matches!(**atom, Ast::Assert(_) | Ast::Look(_)) || count.max == Some(0) {
            continue;
        }
        let wanted = match count.longest {
            Some(true) => LONGEST,
            Some(false) => SHORTEST,
            None => 0,
        };
        let part = match &**atom {
            Ast::Group(number, inner) => {
                let mut inner = plan(inner);
                if *number > 0 {
                    if inner.group > 0 {
                        let (flags, language) = (inner.flags, inner.language.clone());
                        inner = node(Op::Wrap(Box::new(inner)), flags, language);
                    }
                    inner.group = *number;
                    inner.flags |= CAPTURE;
                }
                inner
            }
            Ast::Back(number, _) => node(Op::Back(*number, count), BACK, item.clone()),
            _ => node(Op::Leaf, 0, atom.clone()),
        };
        let all = flags | wanted | part.flags;
        let plain = !matches!(&**atom, Ast::Group(1.., _) | Ast::Back(..));
        if plain && up(all) & MESSY == 0 {
            flags = all;
            continue;
        }
        let mut from_here = combine(wanted, part.flags);
        let part = repeated(part, atom, count, wanted);
        let rest = &items[i + 1..];
        if rest.is_empty() {
            if i == 0 {
                return part;
            }
            let whole = flags | combine(flags, part.flags);
            return concat(run(&items[..i], flags), part, whole);
        }
        let rest = branch(rest);
        from_here |= combine(from_here, rest.flags);
        let whole = flags | combine(flags, from_here);
        if i == 0 {
            return concat(part, rest, whole);
        }
        let simple =
            matches!((&part.op, &rest.op), (Op::Leaf, Op::Leaf)) && up(part.flags | rest.flags) & MESSY == 0;
        let tail = if simple && part.group == 0 {
            run(&items[i..], combine(part.flags, rest.flags))
        } else {
            concat(part, rest, from_here)
        };
        return concat(run(&items[..i], flags), tail, whole);
    }
    run(items, flags)
}

/// A part with its quantifier.
fn repeated(mut part: Node, atom: &Rc<Ast>, count: Count, wanted: u8) -> Node {
    let flags = combine(wanted, part.flags);
    let repeat = |min, max| Rc::new(Ast::Repeat(atom.clone(), Count { min, max, ..count }));
    if matches!(**atom, Ast::Back(..)) {
        part.flags |= flags;
        return part;
    }
    let own = part.flags & (LONGEST | SHORTEST | BOTH);
    if count.min == 1 && count.max == Some(1) && (wanted == 0 || own == 0 || wanted == own) {
        return part;
    }
    if part.flags & (CAPTURE | BACK) == 0 {
        return node(Op::Leaf, flags, repeat(count.min, count.max));
    }
    if count.min > 0 && part.flags & BACK == 0 {
        // Only the last turn's groups count.
        let before = node(Op::Leaf, preference(flags), repeat(count.min - 1, count.max.map(|m| m - 1)));
        return concat(before, part, flags);
    }
    node(Op::Repeat(count, Box::new(part)), flags, repeat(count.min, count.max))
}
