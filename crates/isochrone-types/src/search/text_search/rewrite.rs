//! `ts_rewrite`: replaces a part of a query. The order and grouping of the operands of `&` and `|` do not
//! matter for finding it, and neither do weights and prefix marks.

use std::cmp::{Ordering, Reverse};

use super::query::{Item, QueryWriter, term_order};
use super::{Node, Operator, Query};
use crate::work::Room;
use crate::{Datum, Error, Result, Settings, SqlState};

/// The deepest tree. More is 54001.
const DEPTH_MAX: usize = 256;

#[derive(Clone)]
struct Tree<'a> {
    item: Item<'a>,
    /// From right to left.
    operands: Vec<Tree<'a>>,
    depth: usize,
    /// It was put in by the rule at hand, which does not apply to it again.
    is_substitute: bool,
}

impl<'a> Tree<'a> {
    /// With `merges`, a chain of `&` or of `|` becomes one node.
    fn new(query: Query<'a>, merges: bool, room: &mut Room) -> Result<Option<Tree<'a>>> {
        query.try_fold(|node: Node<Tree>| {
            let (item, operands) = match node {
                Node::Term(term) => (Node::Term(term), [None, None]),
                Node::Not(inner) => (Node::Not(()), [Some(inner), None]),
                Node::Binary(op, left, right) => (Item::binary(op), [Some(right), Some(left)]),
            };
            let mut tree = Tree { item, operands: Vec::new(), depth: 0, is_substitute: false };
            for mut operand in operands.into_iter().flatten() {
                let is_merged = merges && tree.is_commutative() && operand.item == item;
                tree.depth = tree.depth.max(operand.depth + usize::from(!is_merged));
                if is_merged {
                    tree.operands.append(&mut operand.operands);
                } else {
                    tree.operands.push(operand);
                }
            }
            if tree.depth > DEPTH_MAX {
                let message = format!("ts_rewrite takes no query that is nested more than {DEPTH_MAX} deep");
                return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message));
            }
            room.grow(2 * size_of::<Tree>()).map(|()| tree)
        })
    }

    fn normal(query: Query<'a>, room: &mut Room) -> Result<Option<Tree<'a>>> {
        let mut tree = Tree::new(query, true, room)?;
        tree.iter_mut().for_each(Tree::sort);
        Ok(tree)
    }

    fn is_commutative(&self) -> bool {
        matches!(self.item, Node::Binary(Operator::And | Operator::Or, ..))
    }

    fn sort(&mut self) {
        self.operands.iter_mut().for_each(Tree::sort);
        if self.is_commutative() {
            self.operands.sort_by(Tree::compare);
        }
    }

    fn compare(&self, other: &Tree<'a>) -> Ordering {
        if let (Node::Term(a), Node::Term(b)) = (self.item, other.item) {
            return (term_order(a.lexeme), a.lexeme).cmp(&(term_order(b.lexeme), b.lexeme));
        }
        let shape = |tree: &Tree| Reverse((tree.item.code(), tree.operands.len()));
        shape(self).cmp(&shape(other)).then_with(|| {
            let mut orders = self.operands.iter().zip(&other.operands).map(|(a, b)| a.compare(b));
            orders.find(|order| order.is_ne()).unwrap_or(other.item.distance().cmp(&self.item.distance()))
        })
    }

    /// Removes the operands of `part`, if this node has its operator and all of them.
    fn remove(&mut self, part: &Tree<'a>) -> bool {
        if !self.is_commutative() || self.item != part.item {
            return false;
        }
        let mut wanted = part.operands.iter().peekable();
        let stays = |own: &Tree<'a>| wanted.next_if(|next| own.compare(next).is_eq()).is_none();
        let mut staying = Vec::from_iter(self.operands.iter().map(stays)).into_iter();
        let has_all = wanted.next().is_none();
        self.operands.retain(|_| !has_all || staying.next() == Some(true));
        has_all
    }

    /// Merged operands come out in the order that PostgreSQL gives them.
    fn write(&self, writer: &mut QueryWriter) -> Result<()> {
        let (innermost, others) = self.operands.split_at(self.operands.len().min(2));
        for operand in others.iter().chain(innermost.iter().rev()) {
            operand.write(writer)?;
        }
        (0..=others.len()).try_for_each(|_| writer.push(self.item))
    }
}

struct Rule<'a> {
    target: Tree<'a>,
    substitute: Query<'a>,
    room: Room<'a>,
}

impl<'a> Rule<'a> {
    fn substitute(&mut self) -> Result<Option<Tree<'a>>> {
        // It keeps its grouping, unless that makes it too deep.
        let tree = Tree::new(self.substitute, false, &mut self.room)
            .or_else(|_| Tree::new(self.substitute, true, &mut self.room))?;
        Ok(tree.map(|tree| Tree { is_substitute: true, ..tree }))
    }

    fn apply(&mut self, mut tree: Tree<'a>) -> Result<Option<Tree<'a>>> {
        self.room.grow(0)?;
        if tree.is_substitute {
            return Ok(Some(tree));
        } else if tree.compare(&self.target).is_eq() {
            return self.substitute();
        } else if tree.remove(&self.target) {
            tree.operands.extend(self.substitute()?);
            tree.sort();
        }
        for operand in std::mem::take(&mut tree.operands) {
            tree.operands.extend(self.apply(operand)?);
        }
        Ok(if tree.operands.len() < tree.item.arity() { tree.operands.pop() } else { Some(tree) })
    }
}

fn encode(tree: Option<Tree>, settings: &Settings) -> Result<Datum> {
    let mut writer = QueryWriter::new(settings);
    tree.map_or(Ok(()), |tree| tree.write(&mut writer))?;
    Ok(writer.finish())
}

/// Replaces each occurrence of `target`. An empty substitute removes it.
pub fn rewrite(query: &Datum, target: &Datum, substitute: &Datum, settings: &Settings) -> Result<Datum> {
    let mut room = Room::new(settings);
    let Some(target) = Tree::normal(Query::of(target), &mut room)? else { return Ok(query.clone()) };
    let Some(tree) = Tree::normal(Query::of(query), &mut room)? else { return Ok(query.clone()) };
    let mut rule = Rule { target, substitute: Query::of(substitute), room };
    encode(rule.apply(tree)?, settings)
}

/// Sorts the operands of `&` and `|`, as the last step after a table of rules.
pub fn normalize(query: &Datum, settings: &Settings) -> Result<Datum> {
    encode(Tree::normal(Query::of(query), &mut Room::new(settings))?, settings)
}
