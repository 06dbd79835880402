//! The wait graph, in which all deadlocks are found (ADR 86).
//!
//!     waits that are due ──▶ follow ──▶ choose remedies ──▶ gather again ──▶ choose again ──▶ act
//!
//! No node keeps the graph. A node whose locks have waiters gathers it in rounds, and remembers nothing
//! between them: what a lost answer hides, a later round finds. The keeper of the locks supplies the waits
//! and the rule for the victim.
//!
//! Invariant
//!   WG1  No victim without a deadlock. The graph is gathered a second time, and only edges count that both
//!        have under the same ticket. A waiter that stays in one wait gives up no lock, so all edges of such
//!        a cycle were there together.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Younger waits cause no round. Nearly all of them end by themselves.
pub const AGE_MIN: Duration = Duration::from_millis(200);
/// Older waits cause a round only once in [`OLD_INTERVAL`], since it is a young wait that closes a cycle.
const YOUNG: Duration = Duration::from_secs(3);
const OLD_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a wait of this age is looked at in the round of this number, if rounds are `interval` apart.
pub fn is_due(age: Duration, round: u64, interval: Duration) -> bool {
    let seldom = OLD_INTERVAL.as_millis().div_ceil(interval.as_millis().max(1)) as u64;
    age >= AGE_MIN && (age < YOUNG || round.is_multiple_of(seldom))
}

/// Which edges count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Edges {
    /// Those to the holders of locks.
    Holders,
    /// Those to earlier waiters as well.
    All,
}

/// One wait of a vertex `V`, which is a transaction or a session.
#[derive(Clone, Debug)]
pub struct Wait<V, T> {
    /// Who waits.
    pub waiter: V,
    /// Identifies the wait. Another one has another ticket, even for the same lock.
    pub ticket: T,
    /// Those who must give up a lock before it can go on.
    pub holders: Vec<V>,
    /// Those who are only ahead in the queue.
    pub earlier: Vec<V>,
}

impl<V: Copy + Ord, T: PartialEq> Wait<V, T> {
    /// Those who are in its way.
    pub fn blockers(&self, edges: Edges) -> impl Iterator<Item = V> {
        let earlier: &[V] = if edges == Edges::All { &self.earlier } else { &[] };
        self.holders.iter().chain(earlier).copied()
    }

    /// Whether `later` is the same wait. If so, this keeps only the edges that both have.
    fn confirm(&mut self, later: &Self) -> bool {
        if self.ticket != later.ticket {
            return false;
        }
        for (was, is) in [(&mut self.holders, &later.holders), (&mut self.earlier, &later.earlier)] {
            let is = BTreeSet::from_iter(is);
            was.retain(|vertex| is.contains(vertex));
        }
        true
    }
}

/// How far [`WaitGraph::follow`] goes. A deadlock beyond that ends with a lock timeout.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    /// The edges that it follows.
    pub edges: Edges,
    /// The length of a chain of waits.
    pub levels_max: usize,
    /// The vertices that it knows or asks about.
    pub vertices_max: usize,
}

/// The waits of each vertex. They may be of different moments.
#[derive(Clone, Debug)]
pub struct WaitGraph<V, T>(BTreeMap<V, Vec<Wait<V, T>>>);

impl<V: Copy + Ord, T: PartialEq> WaitGraph<V, T> {
    /// The graph of these waits.
    pub fn new(waits: impl IntoIterator<Item = Wait<V, T>>) -> Self {
        let mut graph = WaitGraph(BTreeMap::new());
        waits.into_iter().for_each(|wait| graph.add(wait));
        graph
    }

    /// Adds a wait.
    pub fn add(&mut self, wait: Wait<V, T>) {
        self.0.entry(wait.waiter).or_default().push(wait);
    }

    /// Takes out the waits of a vertex, which breaks all its cycles.
    pub fn remove(&mut self, waiter: V) -> Vec<Wait<V, T>> {
        self.0.remove(&waiter).unwrap_or_default()
    }

    /// The waits of a vertex.
    pub fn waits_of(&self, waiter: V) -> &[Wait<V, T>] {
        self.0.get(&waiter).map_or(&[], Vec::as_slice)
    }

    /// Those who are in the way of a vertex, possibly with repetitions.
    pub fn blockers(&self, waiter: V, edges: Edges) -> impl Iterator<Item = V> {
        self.waits_of(waiter).iter().flat_map(move |wait| wait.blockers(edges))
    }

    /// Adds the waits that the present ones lead to. It asks about a whole level of vertices at a time.
    pub async fn follow<F>(&mut self, reach: Reach, ask: impl Fn(Vec<V>) -> F)
    where
        F: Future<Output = Vec<Wait<V, T>>>,
    {
        let mut level = Vec::from_iter(self.0.keys().copied());
        let mut known = BTreeSet::from_iter(level.clone());
        for _ in 0..reach.levels_max {
            level = level
                .into_iter()
                .flat_map(|waiter| self.blockers(waiter, reach.edges))
                .filter(|blocker| known.len() < reach.vertices_max && known.insert(*blocker))
                .collect();
            if level.is_empty() {
                break;
            }
            ask(level.clone()).await.into_iter().for_each(|wait| self.add(wait));
        }
    }

    /// See [`shortest_cycle`].
    pub fn cycle_through(&self, start: V, edges: Edges) -> Option<Vec<V>> {
        shortest_cycle(start, |waiter, blockers| blockers.extend(self.blockers(waiter, edges)))
    }

    /// The strongly connected components of more than one vertex.
    pub fn components(&self, edges: Edges) -> Vec<BTreeSet<V>> {
        components(&self.0.keys().map(|&waiter| (waiter, self.blockers(waiter, edges).collect())).collect())
    }

    /// The remedies that `choose` still finds after a second look (WG1). `gather_again` gets those of the
    /// first look, if there are any, and may leave out the waits that they do not concern.
    pub async fn confirmed<R, F: Future<Output = Self>>(
        mut self,
        choose: impl Fn(&Self) -> Vec<R>,
        gather_again: impl FnOnce(Vec<R>) -> F,
    ) -> Vec<R> {
        let suspected = choose(&self);
        if suspected.is_empty() {
            return suspected;
        }
        let later = gather_again(suspected).await;
        for waits in self.0.values_mut() {
            waits.retain_mut(|wait| later.waits_of(wait.waiter).iter().any(|later| wait.confirm(later)));
        }
        choose(&self)
    }
}

/// A shortest cycle through a vertex, which comes first. `add_blockers` is called at most once for each
/// vertex, so that a lock table can be searched in place.
pub fn shortest_cycle<V: Copy + Ord>(
    start: V,
    mut add_blockers: impl FnMut(V, &mut Vec<V>),
) -> Option<Vec<V>> {
    let (mut came_from, mut todo, mut blockers) = (BTreeMap::new(), VecDeque::new(), Vec::new());
    let mut at = start;
    loop {
        add_blockers(at, &mut blockers);
        for blocker in blockers.drain(..) {
            if blocker == start {
                let mut cycle =
                    Vec::from_iter(std::iter::successors(Some(at), |to| came_from.get(to).copied()));
                cycle.reverse();
                return Some(cycle);
            } else if let Entry::Vacant(entry) = came_from.entry(blocker) {
                entry.insert(at);
                todo.push_back(blocker);
            }
        }
        at = todo.pop_front()?;
    }
}

/// Kosaraju's algorithm.
fn components<V: Copy + Ord>(edges: &BTreeMap<V, BTreeSet<V>>) -> Vec<BTreeSet<V>> {
    let (mut finished, mut seen) = (Vec::new(), BTreeSet::new());
    for (start, next) in edges {
        let mut path = Vec::from_iter(seen.insert(*start).then(|| (*start, next.iter())));
        while let Some((at, next)) = path.last_mut() {
            match next.next() {
                Some(to) => {
                    path.extend(edges.get(to).filter(|_| seen.insert(*to)).map(|next| (*to, next.iter())))
                }
                None => {
                    finished.push(*at);
                    path.pop();
                }
            }
        }
    }
    let mut backwards = BTreeMap::<V, Vec<V>>::new();
    for (from, next) in edges {
        next.iter().for_each(|to| backwards.entry(*to).or_default().push(*from));
    }
    let mut out = Vec::new();
    for start in finished.into_iter().rev() {
        let (mut group, mut todo) = (BTreeSet::new(), vec![start]);
        while let Some(at) = todo.pop() {
            if seen.remove(&at) {
                group.insert(at);
                todo.extend(backwards.get(&at).into_iter().flatten());
            }
        }
        out.extend((group.len() > 1).then_some(group));
    }
    out
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use proptest::prelude::*;

    use super::*;

    fn wait(waiter: i32, ticket: u64, holder: i32) -> Wait<i32, u64> {
        Wait { waiter, ticket, holders: vec![holder], earlier: Vec::new() }
    }

    #[tokio::test]
    async fn a_cycle_counts_only_if_the_same_waits_make_it_twice() {
        let cycle = || vec![wait(1, 1, 2), wait(2, 1, 1)];
        let confirmed_by = |later: Vec<_>| {
            WaitGraph::new(cycle())
                .confirmed(|graph| graph.components(Edges::Holders), move |_| ready(WaitGraph::new(later)))
        };
        assert_eq!(confirmed_by(cycle()).await, [BTreeSet::from([1, 2])]);
        let waits_anew = vec![wait(1, 1, 2), wait(2, 2, 1)];
        let other_holder = vec![wait(1, 1, 3), wait(2, 1, 1)];
        for later in [waits_anew, other_holder, Vec::new()] {
            assert!(confirmed_by(later).await.is_empty());
        }
    }

    #[tokio::test]
    async fn waits_are_followed_within_the_reach() {
        let ring = |level: Vec<i32>| ready(Vec::from_iter(level.iter().map(|n| wait(*n, 1, (n + 1) % 4))));
        for (levels_max, vertices_max, cycle) in [(3, 4, Some(vec![0, 1, 2, 3])), (2, 4, None), (3, 3, None)]
        {
            let mut graph = WaitGraph::new([wait(0, 1, 1)]);
            graph.follow(Reach { edges: Edges::Holders, levels_max, vertices_max }, ring).await;
            assert_eq!(graph.cycle_through(0, Edges::Holders), cycle);
        }
    }

    proptest! {
        #[test]
        fn components_are_those_who_reach_each_other(pairs in prop::collection::vec((0..8, 0..8), 0..20)) {
            let mut edges = BTreeMap::<i32, BTreeSet<i32>>::new();
            pairs.iter().for_each(|(from, to)| _ = edges.entry(*from).or_default().insert(*to));
            let reaches = |from: i32, to: i32| {
                let step = |at: BTreeSet<i32>, _| {
                    &at | &pairs.iter().filter(|p| at.contains(&p.0)).map(|p| p.1).collect()
                };
                (0..8).fold(BTreeSet::from([from]), step).contains(&to)
            };
            let group = |a| BTreeSet::from_iter((0..8).filter(|b| reaches(a, *b) && reaches(*b, a)));
            let groups = BTreeSet::from_iter((0..8).map(group).filter(|group| group.len() > 1));
            prop_assert_eq!(BTreeSet::from_iter(components(&edges)), groups);
        }
    }
}
