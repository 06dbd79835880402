//! Where a node stands, and conditions on that, written as in CockroachDB: `region=eu,zone=a` and `[+region=eu,-zone=b]`.

use std::fmt;
use std::str::FromStr;

/// Failure domains from the widest to the narrowest.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Locality(Vec<String>);

fn is_tier(text: &str) -> bool {
    text.split_once('=').is_some_and(|(key, value)| !key.is_empty() && !value.is_empty())
}

fn region_of(tier: &str) -> Option<&str> {
    tier.strip_prefix("region=")
}

impl FromStr for Locality {
    type Err = String;

    fn from_str(text: &str) -> Result<Locality, String> {
        let tiers: Vec<String> = text.split_terminator(',').map(|tier| tier.trim().to_string()).collect();
        if tiers.iter().all(|t| is_tier(t)) {
            Ok(Locality(tiers))
        } else {
            Err("expected KEY=VALUE,KEY=VALUE".into())
        }
    }
}

impl fmt::Display for Locality {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

impl Locality {
    /// The widest domain, such as `region=eu`.
    pub fn widest(&self) -> Option<&str> {
        self.0.first().map(String::as_str)
    }

    /// The value of the key `region`.
    pub fn region(&self) -> Option<&str> {
        self.0.iter().find_map(|tier| region_of(tier))
    }

    /// The domain with this key, and those around it.
    pub fn domain(&self, key: &str) -> Option<&[String]> {
        let at = self.0.iter().position(|t| t.split_once('=').is_some_and(|(k, _)| k == key))?;
        Some(&self.0[..=at])
    }

    /// How likely both fail together. One shared domain outweighs all narrower ones among seven replicas.
    pub(crate) fn shared(&self, other: &Locality) -> u64 {
        let same = self.0.iter().zip(&other.0).take_while(|(a, b)| a == b);
        same.zip([32, 24, 16, 8, 0]).map(|(_, bits)| 1 << bits).sum()
    }
}

/// Conditions that all have to hold: a domain is required (true) or forbidden.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Conditions(Vec<(bool, String)>);

fn inside(text: &str, open: char, close: char) -> Result<&str, String> {
    let inner = text.trim().strip_prefix(open).and_then(|t| t.strip_suffix(close));
    inner.map(str::trim).ok_or_else(|| format!("expected {open}..{close}"))
}

impl Conditions {
    fn parse(list: &str) -> Result<Conditions, String> {
        let one = |text: &str| match text.trim_matches([' ', '"']).split_at_checked(1) {
            Some((sign @ ("+" | "-"), tier)) if is_tier(tier) => Ok((sign == "+", tier.to_string())),
            _ => Err("expected +KEY=VALUE or -KEY=VALUE".to_string()),
        };
        list.split_terminator(',').map(one).collect::<Result<_, _>>().map(Conditions)
    }

    /// `[[+region=eu], [+region=us]]`.
    pub(crate) fn parse_lists(text: &str) -> Result<Vec<Conditions>, String> {
        let lists = inside(text, '[', ']')?.split_inclusive(']');
        lists.map(|list| Conditions::parse(inside(list.trim_start_matches([' ', ',']), '[', ']')?)).collect()
    }

    /// The region that they require.
    pub(crate) fn region(&self) -> Option<&str> {
        self.0.iter().filter(|(required, _)| *required).find_map(|(_, tier)| region_of(tier))
    }

    pub(crate) fn admit(&self, locality: &Locality) -> bool {
        self.0.iter().all(|(required, tier)| locality.0.contains(tier) == *required)
    }

    /// Does every node that meets these meet the others too? A node has one value for each key.
    fn imply(&self, others: &Conditions) -> bool {
        let key = |tier: &str| tier.split_once('=').map(|(key, _)| key.to_owned());
        let excludes =
            |tier: &str| self.0.iter().any(|own| own.0 && own.1 != tier && key(&own.1) == key(tier));
        others.0.iter().all(|other| self.0.contains(other) || (!other.0 && excludes(&other.1)))
    }
}

/// The nodes on which some keys may be stored: those that meet one of these conditions. The default has none,
/// and admits every node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Residency(Vec<Conditions>);

impl Residency {
    /// Does it rule any node out?
    pub fn is_pinned(&self) -> bool {
        !self.0.is_empty()
    }

    /// May a node of this locality store the keys?
    pub fn admits(&self, locality: &Locality) -> bool {
        !self.is_pinned() || self.0.iter().any(|conditions| conditions.admit(locality))
    }

    /// Does `other` admit every node that this admits? Then its rows may be copied to keys with this one.
    pub fn is_within(&self, other: &Residency) -> bool {
        let is_implied = |own: &Conditions| other.0.iter().any(|theirs| own.imply(theirs));
        !other.is_pinned() || (self.is_pinned() && self.0.iter().all(is_implied))
    }
}

impl fmt::Display for Residency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let condition =
            |(required, tier): &(bool, String)| format!("{}{tier}", if *required { '+' } else { '-' });
        let list = |all: &Conditions| format!("[{}]", Vec::from_iter(all.0.iter().map(condition)).join(","));
        f.write_str(&if self.is_pinned() {
            Vec::from_iter(self.0.iter().map(list)).join(" or ")
        } else {
            "[]".into()
        })
    }
}

/// Where the replicas of a zone may be: `[+region=eu]` for all of them, or `{"+region=eu": 2, "+region=us": 1}` for so many.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Constraints(Vec<(Conditions, Option<u8>)>);

impl FromStr for Constraints {
    type Err = String;

    fn from_str(text: &str) -> Result<Constraints, String> {
        let Ok(mut rest) = inside(text, '{', '}') else {
            return Ok(Constraints(vec![(Conditions::parse(inside(text, '[', ']')?)?, None)]));
        };
        let mut all = Vec::new();
        while !rest.is_empty() {
            let (list, after) = rest.split_once(':').ok_or("expected CONSTRAINTS: COUNT")?;
            let (count, after) = after.split_once(',').unwrap_or((after, ""));
            let count = count.trim().parse().map_err(|_| "expected a number of replicas")?;
            all.push((Conditions::parse(list)?, Some(count)));
            rest = after.trim();
        }
        Ok(Constraints(all))
    }
}

impl Constraints {
    /// How many of the replicas asked for are not among these.
    pub(crate) fn missing<'a>(&self, replicas: impl ExactSizeIterator<Item = &'a Locality> + Clone) -> usize {
        let missing = |(conditions, count): &(Conditions, Option<u8>)| {
            let admitted = replicas.clone().filter(|l| conditions.admit(l)).count();
            count.map_or(replicas.len(), usize::from).saturating_sub(admitted)
        };
        self.0.iter().map(missing).sum()
    }

    /// Where any of so many replicas may be. Counts restrict that only if they leave no replica free.
    pub(crate) fn residency(&self, replicas: usize) -> Residency {
        let named = self.0.iter().filter(|(_, count)| *count != Some(0));
        let bound: usize = named.clone().map(|(_, count)| count.map_or(replicas, usize::from)).sum();
        let mut any = Vec::from_iter(named.map(|(conditions, _)| conditions.clone()));
        if bound < replicas || any.iter().any(|conditions| conditions.0.is_empty()) {
            return Residency::default();
        }
        any.iter_mut().for_each(|conditions| conditions.0.sort());
        any.sort();
        any.dedup();
        Residency(any)
    }

    /// Do they ask for numbers of replicas, and not for all of them?
    pub(crate) fn has_counts(&self) -> bool {
        self.0.iter().any(|(_, count)| count.is_some())
    }

    /// The region that they require of all replicas.
    pub(crate) fn region(&self) -> Option<&str> {
        self.0.iter().filter(|(_, count)| count.is_none()).find_map(|(conditions, _)| conditions.region())
    }

    /// Does each of them admit one of these nodes?
    pub fn admit_some<'a>(&self, nodes: impl Iterator<Item = &'a Locality> + Clone) -> bool {
        self.0.iter().all(|(conditions, _)| nodes.clone().any(|l| conditions.admit(l)))
    }
}
