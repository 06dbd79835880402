//! Where a shard is best divided: between two tenants, or at a key, so that few transactions use both sides.

use std::collections::BTreeMap;

use isochrone_base::{KeyRange, RangeSet, keyspace};

use crate::traffic::{Access, Sample, Traffic};

/// With fewer samples no cut is chosen.
const SAMPLES_MIN: usize = 32;

/// One way to divide a shard.
pub(crate) struct Cut {
    /// The keys of one side.
    pub keys: RangeSet,
    /// The part of the shard's work that the busier side keeps.
    pub busier: f64,
    /// The part of the other side's work that lies in commits of both.
    pub crossing: f64,
    /// The highest part of a side's work that lies in commits with any other keys of users.
    shared: f64,
}

impl Cut {
    /// `None`: a side is not in use.
    pub fn measure(keys: &RangeSet, shard: &RangeSet, samples: &[&Sample]) -> Option<Cut> {
        let sides = [shard.intersection(keys), shard.without(keys)];
        let work = |counts: &dyn Fn(&Sample) -> bool| {
            samples.iter().filter(|s| counts(s)).map(|s| s.work()).sum::<u64>() as f64
        };
        let [a, b] =
            sides.each_ref().map(|side| work(&|s| s.keys.iter().any(|access| side.contains(&access.key))));
        let commits_in = |s: &Sample, side: &RangeSet| {
            s.keys.iter().any(|access| access.is_committed && side.contains(&access.key))
        };
        let both = work(&|s| sides.iter().all(|side| commits_in(s, side)));
        let users = RangeSet::from(KeyRange::from_key(keyspace::first_user_key()));
        let [shared_a, shared_b] = sides.each_ref().map(|side| {
            let others = users.without(side);
            work(&|s| commits_in(s, side) && commits_in(s, &others))
        });
        // Keys that only ascend have left their lower side behind already.
        let newest = samples.iter().map(|s| s.age).min();
        let is_used = |side: &RangeSet| {
            samples
                .iter()
                .filter(|s| Some(s.age) == newest)
                .flat_map(|s| &s.keys)
                .any(|access| side.contains(&access.key))
        };
        let are_used = sides.iter().all(is_used);
        let [keys, _] = sides;
        (are_used && a.min(b) > 0.0).then(|| Cut {
            keys,
            busier: a.max(b) / work(&|_| true),
            crossing: both / a.min(b),
            shared: (shared_a / a).max(shared_b / b),
        })
    }

    /// Does it relieve the shard of a fifth of its work?
    pub fn spreads(&self) -> bool {
        self.busier <= 0.8
    }

    /// Do few commits cross it?
    pub fn is_cheap(&self) -> bool {
        self.crossing <= 0.25
    }

    /// Are its sides unconnected or far from entangled, so that nothing merges them again (PL4)?
    pub fn lasts(&self) -> bool {
        self.crossing == 0.0 || self.shared <= 0.25
    }
}

/// The cut that leaves the busier side least work. `samples` are the transactions that use the shard.
pub(crate) fn best(traffic: &Traffic, shard: &RangeSet, samples: &[&Sample]) -> Option<Cut> {
    if samples.len() < SAMPLES_MIN {
        return None;
    }
    let mut by_family: BTreeMap<usize, Vec<&[u8]>> = BTreeMap::new();
    let mut keys: Vec<&Access> = Vec::new();
    for sample in samples {
        for access in sample.keys.iter().filter(|access| shard.contains(&access.key)) {
            by_family.entry(traffic.family_of(access)).or_default().push(sample.tenant_of(access));
            keys.push(access);
        }
    }
    let (family, mut tenants) = by_family.into_iter().max_by_key(|(_, tenants)| tenants.len())?;
    let (middle_tenant, middle_key) = (tenants.len() / 2, keys.len() / 2);
    let tenant = *tenants.select_nth_unstable(middle_tenant).1;
    let key = &keys.select_nth_unstable(middle_key).1.key;
    let between = [tenant.to_vec(), KeyRange::prefix(tenant).end]
        .map(|from| traffic.keys_of(family, &KeyRange::from_key(from)));
    let at_key = KeyRange::from_key(keyspace::partition_of(key).unwrap_or(key)).into();
    let measure = |keys: &RangeSet| Cut::measure(keys, shard, samples);
    // A cut through a tenant would be aligned again if any commit crossed it.
    let cuts = between.iter().filter_map(measure).chain(measure(&at_key).filter(|cut| cut.crossing == 0.0));
    cuts.reduce(|best, next| if next.busier < best.busier - 0.05 { next } else { best })
}
