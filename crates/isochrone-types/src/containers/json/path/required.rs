//! The scalars that a document must have to satisfy a path, for inverted indexes.

use super::{Accessor, Node, Path};
use crate::search::condition::Condition;

/// Keys that lead deeper than this are not followed.
const KEYS_MAX: usize = 32;

/// The keys that lead to an item, without the arrays between them. `None`: they are not known.
type Keys<'p> = Option<Vec<&'p str>>;
/// Each leaf has the keys that lead to a scalar, and the scalar as JSON.
type Required<'p> = Condition<(Vec<&'p str>, &'p str)>;

impl Path {
    /// What `@@` needs, or otherwise `@?`.
    pub fn required(&self, as_predicate: bool) -> Required<'_> {
        if as_predicate { when_true(&self.root, &None) } else { when_found(&self.root, &None).0 }
    }
}

fn when_true<'p>(predicate: &'p Node, current: &Keys<'p>) -> Required<'p> {
    match predicate {
        Node::Binary("&&", two) => Condition::all(two.iter().map(|side| when_true(side, current))),
        Node::Binary("||", two) => Condition::any(two.iter().map(|side| when_true(side, current))),
        Node::Binary("==", two) => match &**two {
            [items, Node::Literal(scalar)] | [Node::Literal(scalar), items] => {
                let (filters, keys) = when_found(items, current);
                Condition::all(
                    keys.map(|keys| Condition::Leaf((keys, &**scalar))).into_iter().chain([filters]),
                )
            }
            _ => Condition::Always,
        },
        Node::Exists(items) => when_found(items, current).0,
        _ => Condition::Always,
    }
}

/// What holds if an expression gives an item, and where that item is.
fn when_found<'p>(node: &'p Node, current: &Keys<'p>) -> (Required<'p>, Keys<'p>) {
    match node {
        Node::Context("$") => (Condition::Always, Some(Vec::new())),
        Node::Context("@") => (Condition::Always, current.clone()),
        Node::Chain(first, accessors) => {
            let (before, mut keys) = when_found(first, current);
            let mut filters = vec![before];
            for accessor in accessors {
                match (accessor, &mut keys) {
                    (Accessor::Key(key), Some(known)) if known.len() < KEYS_MAX => known.push(key),
                    (Accessor::AnyElement | Accessor::Subscripts(_), _) => {}
                    (Accessor::Filter(predicate), keys) => filters.push(when_true(predicate, keys)),
                    (_, keys) => *keys = None,
                }
            }
            (Condition::all(filters), keys)
        }
        _ => (Condition::Always, None),
    }
}
