//! The assignors of the consumer protocol: which member is to get which partitions.

use std::collections::{BTreeMap, BTreeSet};

use super::row::{Member, Partitions, TopicId};

/// Their names. The first is the default.
pub(super) const ASSIGNORS: [&str; 2] = ["uniform", "range"];
/// A pass over all topics can unbalance an earlier one only if subscriptions differ.
const PASSES_MAX: usize = 8;

/// By topic: its partitions, and the places of the members that subscribe to it.
type Subscribers = BTreeMap<TopicId, (i32, Vec<usize>)>;

/// The one that most members ask for.
pub(super) fn preferred(members: &[Member]) -> &'static str {
    let votes =
        |name: &&str| members.iter().filter(|m| m.consumer.assignor.as_deref() == Some(*name)).count();
    ASSIGNORS.into_iter().rev().max_by_key(votes).unwrap_or_default()
}

/// The new target of each member.
pub(super) fn assign(assignor: &str, members: &[Member]) -> Vec<Partitions> {
    let mut topics = Subscribers::new();
    for (at, member) in members.iter().enumerate() {
        for (topic, partitions) in &member.consumer.resolved {
            let (known, subscribers) = topics.entry(*topic).or_default();
            // A member may not have heard of new partitions yet.
            *known = (*known).max(*partitions);
            subscribers.push(at);
        }
    }
    if assignor == "range" { by_range(members, topics) } else { uniformly(members, &topics) }
}

/// Topics with the same number of partitions and the same subscribers are divided alike.
fn by_range(members: &[Member], topics: Subscribers) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); members.len()];
    for (topic, (partitions, mut subscribers)) in topics {
        subscribers.sort_by_key(|at| members[*at].instance.as_ref().unwrap_or(&members[*at].id));
        let (count, mut numbers) = (subscribers.len(), 0..partitions);
        for (n, at) in subscribers.into_iter().enumerate() {
            let share = partitions as usize / count + usize::from(n < partitions as usize % count);
            targets[at].extend(numbers.by_ref().take(share).map(|number| (topic, number)));
        }
    }
    targets
}

/// Members get about as many partitions each, and keep those that they have where that allows it.
fn uniformly(members: &[Member], topics: &Subscribers) -> Vec<Partitions> {
    let kept = |(at, member): (usize, &Member)| {
        let is_valid = |(topic, number): &(TopicId, i32)| {
            topics.get(topic).is_some_and(|(count, all)| number < count && all.binary_search(&at).is_ok())
        };
        member.consumer.target.iter().copied().filter(is_valid).collect()
    };
    let mut targets: Vec<Partitions> = members.iter().enumerate().map(kept).collect();
    let taken = Partitions::from_iter(targets.iter().flatten().copied());
    for (topic, (partitions, subscribers)) in topics {
        let mut loads = BTreeSet::from_iter(subscribers.iter().map(|at| (targets[*at].len(), *at)));
        for partition in (0..*partitions).map(|number| (*topic, number)).filter(|p| !taken.contains(p)) {
            let Some((load, at)) = loads.pop_first() else { break };
            targets[at].insert(partition);
            loads.insert((load + 1, at));
        }
    }
    for _ in 0..PASSES_MAX {
        let moves = topics.iter().map(|(topic, (_, subscribers))| balance(&mut targets, *topic, subscribers));
        if moves.sum::<usize>() == 0 {
            break;
        }
    }
    targets
}

/// Moves partitions of a topic from the busiest of its subscribers to the idlest. Returns how many.
fn balance(targets: &mut [Partitions], topic: TopicId, subscribers: &[usize]) -> usize {
    let (mut loads, mut moves) =
        (BTreeSet::from_iter(subscribers.iter().map(|at| (targets[*at].len(), *at))), 0);
    while let (Some((most, from)), Some(&(least, to))) = (loads.pop_last(), loads.first())
        && most > least + 1
    {
        let Some(&partition) = targets[from].range((topic, 0)..=(topic, i32::MAX)).next_back() else {
            continue;
        };
        targets[from].remove(&partition);
        targets[to].insert(partition);
        loads.pop_first();
        loads.extend([(most - 1, from), (least + 1, to)]);
        moves += 1;
    }
    moves
}

#[cfg(test)]
mod tests {
    use isochrone_env::SplitMix64;

    use super::*;

    fn member(id: usize, resolved: &[(TopicId, i32)]) -> Member {
        let mut member = Member { id: format!("{id:03}"), ..Member::default() };
        member.consumer.resolved = resolved.to_vec();
        member
    }

    #[test]
    fn range_gives_a_member_the_same_numbers_of_each_topic() {
        let members = [1, 0].map(|id| member(id, &[(7, 3), (8, 3)]));
        let targets = [vec![(7, 2), (8, 2)], vec![(7, 0), (7, 1), (8, 0), (8, 1)]].map(Partitions::from_iter);
        assert_eq!(assign("range", &members), targets);
    }

    #[test]
    fn a_new_member_takes_only_its_share_from_the_others() {
        let mut members = Vec::new();
        for id in 0..12 {
            members.push(member(id, &[(7, 60)]));
            let targets = assign("uniform", &members);
            for (member, target) in members.iter_mut().zip(targets) {
                assert!((60 / (id + 1)..=60_usize.div_ceil(id + 1)).contains(&target.len()));
                assert!(member.consumer.target.is_empty() || target.is_subset(&member.consumer.target));
                member.consumer.target = target;
            }
        }
    }

    #[test]
    fn each_partition_goes_to_one_subscriber() {
        let random = SplitMix64::new(1);
        for assignor in ASSIGNORS {
            let mut members = Vec::<Member>::new();
            for id in 0..300 {
                let topics = (0..6).filter(|_| random.below(2) == 0);
                members.push(member(id, &Vec::from_iter(topics.map(|topic| (topic, 1 + 3 * topic as i32)))));
                members.retain(|_| random.below(8) > 0);
                let wanted = members.iter().flat_map(|member| &member.consumer.resolved);
                let wanted =
                    Partitions::from_iter(wanted.flat_map(|(topic, n)| (0..*n).map(|n| (*topic, n))));
                let targets = assign(assignor, &members);
                let mut given = Vec::from_iter(targets.iter().flatten().copied());
                given.sort_unstable();
                assert_eq!(given, Vec::from_iter(wanted));
                for (member, target) in members.iter_mut().zip(targets) {
                    assert!(target.iter().all(|p| member.consumer.resolved.iter().any(|t| t.0 == p.0)));
                    member.consumer.target = target;
                }
            }
        }
    }
}
