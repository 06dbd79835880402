//! The breadth-first search of the small models.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

/// Searches all states. Answers how many there are, or the shortest way to one that is broken. `after` gives
/// `None` for a step that is not possible.
pub(crate) fn search<State: Copy + Eq + Hash, Step: Copy>(
    start: State,
    steps: &[Step],
    after: impl Fn(State, Step) -> Option<State>,
    is_broken: impl Fn(&State) -> bool,
) -> Result<usize, Vec<Step>> {
    let mut parents: HashMap<State, Option<(State, Step)>> = HashMap::from([(start, None)]);
    let mut queue = VecDeque::from([start]);
    while let Some(state) = queue.pop_front() {
        if is_broken(&state) {
            let back = std::iter::successors(parents[&state], |(before, _)| parents[before]);
            return Err(Vec::from_iter(back.map(|(_, step)| step)).into_iter().rev().collect());
        }
        for step in steps {
            if let Some(next) = after(state, *step).filter(|next| !parents.contains_key(next)) {
                parents.insert(next, Some((state, *step)));
                queue.push_back(next);
            }
        }
    }
    Ok(parents.len())
}
