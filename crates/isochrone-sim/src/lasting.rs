//! Faults that last, one at a time, with a calm between them. Each leaves every shard a healthy majority, so
//! the cluster must go on serving while it lasts (`progress`).

use std::collections::BTreeSet;
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_base::sync::lock;
use isochrone_env::SplitMix64;

use crate::fleet::Fleet;
use crate::net::{LinkFault, LinkFaults};
use crate::options::{Fault, Options};
use crate::workload::canaries;
use crate::world::Found;

/// The shortest first calm, in which the leaders spread and the usual speed is measured.
pub(crate) const FIRST_CALM: Duration = Duration::from_secs(5);
/// The shortest and longest time of a fault, and of a later calm, in milliseconds.
const FAULT_MS: (u64, u64) = (20_000, 80_000);
const CALM_MS: (u64, u64) = (15_000, 45_000);

/// One lasting fault.
#[derive(Clone, Debug)]
pub(crate) enum Lasting {
    Links(LinkFaults),
    /// The links fail for the first time, work for the second, and so on.
    Flapping(LinkFaults, Duration, Duration),
    SlowSyncs(NodeId, Duration),
    /// The process stands still for so long, and then runs for a twentieth of that.
    Starved(NodeId, Duration),
    Down(NodeId),
}

fn between(random: &SplitMix64, (least_ms, most_ms): (u64, u64)) -> Duration {
    Duration::from_millis(least_ms + random.below(most_ms - least_ms + 1))
}

/// The largest set of nodes that reach each other over links without a fault, and its longest path.
fn core(nodes: &[NodeId], faults: &LinkFaults) -> (BTreeSet<NodeId>, u32) {
    let works = |a: &NodeId, b: &NodeId| !faults.contains_key(&(*a, *b)) && !faults.contains_key(&(*b, *a));
    let around = |start: &NodeId| {
        let (mut reached, mut hops) = (BTreeSet::from([*start]), 0);
        loop {
            let next =
                BTreeSet::from_iter(nodes.iter().copied().filter(|b| reached.iter().any(|a| works(a, b))));
            if next == reached {
                return (reached, hops);
            }
            (reached, hops) = (next, hops + 1);
        }
    };
    nodes.iter().map(around).max_by_key(|(reached, hops)| (reached.len(), *hops)).unwrap_or_default()
}

/// Any pattern of faulty links, in one direction or both, that cuts off one node at most.
fn pattern(random: &SplitMix64, nodes: &[NodeId], fault: LinkFault) -> LinkFaults {
    let (mut faults, count) = (LinkFaults::new(), nodes.len() as u64);
    for _ in 0..=random.below(count * (count - 1) * 2 / 3) {
        let first = random.below(count);
        let (a, b) = (nodes[first as usize], nodes[((first + 1 + random.below(count - 1)) % count) as usize]);
        let mut more = faults.clone();
        more.extend([((a, b), fault), ((b, a), fault)].into_iter().take(1 + random.below(2) as usize));
        if core(nodes, &more).0.len() + 1 >= nodes.len() {
            faults = more;
        }
    }
    faults
}

impl Lasting {
    fn draw(kind: Fault, random: &SplitMix64, nodes: &[NodeId]) -> Lasting {
        let node = nodes[random.below(nodes.len() as u64) as usize];
        let (links, time) =
            (|fault| pattern(random, nodes, fault), |least, most| between(random, (least, most)));
        match kind {
            Fault::CutLinks => Lasting::Links(links(LinkFault::LosesAll)),
            Fault::LargeLoss => Lasting::Links(links(LinkFault::LosesLarge)),
            Fault::SlowLinks => Lasting::Links(links(LinkFault::Delays(time(50, 300)))),
            Fault::Flapping => {
                Lasting::Flapping(links(LinkFault::LosesAll), time(500, 5_000), time(200, 2_000))
            }
            Fault::SlowSyncs => Lasting::SlowSyncs(node, time(50, 100) * (1 << random.below(7))),
            Fault::Starved => Lasting::Starved(node, time(100, 200) * (1 << random.below(4))),
            _ => Lasting::Down(node),
        }
    }

    /// The nodes that it leaves healthy and connected, and the most hops between two of them.
    fn healthy(&self, nodes: &[NodeId]) -> (BTreeSet<NodeId>, u32) {
        match self {
            Lasting::Links(faults) | Lasting::Flapping(faults, ..) => core(nodes, faults),
            Lasting::SlowSyncs(victim, _) | Lasting::Starved(victim, _) | Lasting::Down(victim) => {
                (nodes.iter().copied().filter(|node| node != victim).collect(), 1)
            }
        }
    }

    /// To be called at each step, with the time since its beginning.
    pub(crate) fn act(&self, fleet: &mut Fleet, age: Duration) {
        let world = fleet.world.clone();
        let is_at =
            |moment: Duration, period: Duration| age.as_millis() % period.as_millis() == moment.as_millis();
        if age.is_zero() {
            tracing::info!(fault = ?self, at = ?fleet.now, "a lasting fault begins");
            lock(&world.progress).fault_begins(fleet.now, format!("{self:?}"), self.healthy(&world.nodes()));
        }
        match self {
            Lasting::Links(faults) if age.is_zero() => world.net.set_link_faults(faults.clone()),
            Lasting::Flapping(faults, off, on) if is_at(Duration::ZERO, *off + *on) => {
                world.net.set_link_faults(faults.clone());
            }
            Lasting::Flapping(_, off, on) if is_at(*off, *off + *on) => {
                world.net.set_link_faults(LinkFaults::new())
            }
            Lasting::SlowSyncs(node, time) if age.is_zero() => {
                _ = lock(&world.holds.slow_syncs).insert(*node, *time)
            }
            Lasting::Starved(node, stop) if is_at(Duration::ZERO, *stop + *stop / 20) => {
                fleet.pause(*node, *stop)
            }
            Lasting::Down(node) if age.is_zero() => fleet.kill_for_good(*node),
            _ => {}
        }
    }

    /// Ends it, and judges the speed of the cluster while it lasted.
    pub(crate) fn end(&self, fleet: &mut Fleet) -> Result<(), Found> {
        fleet.world.net.set_link_faults(LinkFaults::new());
        lock(&fleet.world.holds.slow_syncs).clear();
        if let Lasting::Down(node) = self
            && fleet.world.is_present(*node)
        {
            fleet.heal(*node);
        }
        lock(&fleet.world.progress).fault_ends()
    }
}

/// The lasting faults of a run.
pub(crate) struct Episodes {
    kinds: Vec<Fault>,
    random: SplitMix64,
    /// The present fault, and when it began.
    present: Option<(Lasting, Duration)>,
    /// When that fault or the present calm ends.
    until: Duration,
}

impl Episodes {
    pub(crate) fn new(options: &Options, now: Duration) -> Episodes {
        let kinds = Fault::LASTING.into_iter().filter(|kind| options.rate(*kind) > 0).collect();
        // Rare canaries need longer to measure the usual speed, as far as the run has time for that.
        let measuring = (4 * canaries::pause_max(options)).min(Duration::from_secs(options.seconds) / 4);
        Episodes {
            kinds,
            random: SplitMix64::split(options.seed, "lasting"),
            present: None,
            until: now + FIRST_CALM.max(measuring),
        }
    }

    /// To be called at each step.
    pub(crate) fn act(&mut self, fleet: &mut Fleet) -> Result<(), Found> {
        if fleet.now >= self.until && self.present.is_some() {
            self.until = fleet.now + between(&self.random, CALM_MS);
            return self.end(fleet);
        }
        if fleet.now >= self.until && !self.kinds.is_empty() {
            let kind = self.kinds[self.random.below(self.kinds.len() as u64) as usize];
            fleet.world.fault(kind.name(), &[]);
            self.present = Some((Lasting::draw(kind, &self.random, &fleet.world.nodes()), fleet.now));
            self.until = fleet.now + between(&self.random, FAULT_MS);
        }
        if let Some((fault, since)) = &self.present {
            fault.act(fleet, fleet.now - *since);
        }
        Ok(())
    }

    pub(crate) fn end(&mut self, fleet: &mut Fleet) -> Result<(), Found> {
        self.present.take().map_or(Ok(()), |(fault, _)| fault.end(fleet))
    }
}
