//! `ts_rank` and `ts_rank_cd`. Applications compare ranks with thresholds, so each step rounds to the
//! precision that it has in PostgreSQL.

use std::f64::consts::LN_2;
use std::sync::LazyLock;

use super::matching::Occurrences;
use super::vector::POSITION_MAX;
use super::{Entry, Node, Operator, Position, Query, Term, Vector};
use crate::containers::array::subscript_error;
use crate::work::Room;
use crate::{Datum, Error, Result, Settings, SqlState};

/// For D, C, B and A.
const DEFAULT_WEIGHTS: [f32; 4] = [0.1, 0.2, 0.4, 1.0];
/// The sum of 1/n² over all n.
const INVERSE_SQUARES: f64 = 1.644_934_066_85;

/// The bits of the normalization argument, each named after what it divides the rank by.
const LOG_WORDS: i64 = 1;
const WORDS: i64 = 2;
const COVER_DISTANCE: i64 = 4;
const LEXEMES: i64 = 8;
const LOG_LEXEMES: i64 = 16;
const ITSELF_PLUS_ONE: i64 = 32;

/// What a pair of words counts for, by their distance.
static CLOSENESS: LazyLock<[f32; 101]> =
    LazyLock::new(|| std::array::from_fn(|n| (1.0 / (1.005 + 0.05 * (n as f64 / 1.5 - 2.0).exp())) as f32));
const FAR_APART: f32 = 1e-30;
/// The rank of a document that has no pair of the query's words.
const NO_PAIR: f32 = 1e-20;

/// One call of either function.
pub(crate) struct Ranking<'a> {
    weights: [f32; 4],
    vector: Vector<'a>,
    query: Query<'a>,
    normalization: i64,
    settings: &'a Settings,
}

impl<'a> Ranking<'a> {
    /// The arguments are `[weights,] vector, query [, normalization]`.
    pub fn new(mut args: &'a [Datum], settings: &'a Settings) -> Result<Ranking<'a>> {
        let mut weights = DEFAULT_WEIGHTS;
        if let [Datum::Array(given), rest @ ..] = args {
            if given.dimensions().len() != 1 || given.items.len() < weights.len() {
                return Err(subscript_error(
                    "the array of weights must have one dimension and four elements",
                ));
            } else if given.items.iter().any(Datum::is_null) {
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "a weight must not be null"));
            }
            for (weight, given) in weights.iter_mut().zip(&given.items) {
                *weight = given.as_f64().filter(|n| *n >= 0.0).map_or(*weight, |n| n as f32);
                if *weight > 1.0 {
                    return Err(Error::invalid_parameter("weight out of range"));
                }
            }
            args = rest;
        }
        let normalization = args.get(2).and_then(Datum::as_i64).unwrap_or(0);
        Ok(Ranking {
            weights,
            vector: Vector::of(&args[0]),
            query: Query::of(&args[1]),
            normalization,
            settings,
        })
    }

    fn weight(&self, position: Position) -> f32 {
        self.weights[usize::from(position.weight)]
    }

    /// `ts_rank`: by the proximity of the terms if the query asks for all, and otherwise by their frequency.
    pub fn standard(&self) -> Result<f32> {
        if self.query.is_empty() || self.vector.entries().len() == 0 {
            return Ok(0.0);
        }
        let mut terms = Vec::from_iter(self.query.terms());
        terms.reverse();
        terms.sort_by_key(|term| term.lexeme);
        terms.dedup_by_key(|term| term.lexeme);
        let rank = match self.query.items().last() {
            Some(Node::Binary(op, ..)) if op != Operator::Or && terms.len() > 1 => self.proximity(&terms)?,
            _ => self.frequency(&terms)?,
        };
        Ok(self.normalize(rank.into(), LN_2, 1.0, |n| f64::from(n as f32)))
    }

    /// The nth occurrence of a lexeme counts 1/n² of its weight, but the heaviest counts in full.
    fn frequency(&self, terms: &[Term]) -> Result<f32> {
        let mut rank = 0f32;
        for entry in terms.iter().flat_map(|term| self.vector.find(term.lexeme, term.prefix)) {
            self.settings.interrupt.check()?;
            let shares = ranked_positions(entry)
                .zip(1u32..)
                .map(|(position, n)| (self.weight(position), self.weight(position) / (n * n) as f32));
            let sum: f32 = shares.clone().map(|(_, share)| share).sum();
            let (heaviest, share) = shares.reduce(|a, b| if b.0 > a.0 { b } else { a }).unwrap_or_default();
            rank = (f64::from(rank) + f64::from(heaviest + sum - share) / INVERSE_SQUARES) as f32;
        }
        Ok(rank / terms.len() as f32)
    }

    /// The scores of all pairs of words add up as independent probabilities do.
    fn proximity(&self, terms: &[Term]) -> Result<f32> {
        let either = |a: f32, b: f32| (1.0 - (1.0 - f64::from(a)) * (1.0 - f64::from(b))) as f32;
        let (mut rank, mut earlier) = (None, Vec::new());
        for term in terms {
            // Later terms pair only with the last lexeme that a prefix matches.
            let mut last = None;
            for entry in self.vector.find(term.lexeme, term.prefix) {
                for other in &earlier {
                    self.settings.interrupt.check()?;
                    rank = rank.into_iter().chain(self.pair_scores(entry, *other)).reduce(either);
                }
                last = Some(entry);
            }
            earlier.extend(last);
        }
        Ok(rank.unwrap_or(NO_PAIR))
    }

    fn pair_scores(&self, one: Entry<'a>, other: Entry<'a>) -> impl Iterator<Item = f32> {
        let pairs = ranked_positions(one).flat_map(move |a| ranked_positions(other).map(move |b| (a, b)));
        pairs.filter_map(move |(a, b)| {
            let closeness = match usize::from(a.number.abs_diff(b.number)) {
                0 => (one.is_stripped() || other.is_stripped()).then_some(FAR_APART)?,
                distance => CLOSENESS.get(distance).copied().unwrap_or(FAR_APART),
            };
            Some((self.weight(a) * self.weight(b) * closeness).sqrt())
        })
    }

    /// `ts_rank_cd`. A cover is a shortest run of words that matches the query. Each counts the harmonic mean
    /// of its weights, divided by one more than the number of other words in it.
    pub fn cover_density(&self) -> Result<f32> {
        let (words, occurrences) = self.matching_words()?;
        let (mut from, mut rank, mut centres) = (0, 0.0, Vec::new());
        while let Some((_, end)) = occurrences.first_match((from..words.len()).map(|end| from..=end))?
            && let Some((start, _)) = occurrences.first_match((from..=end).rev().map(|start| start..=end))?
        {
            let (first, last, steps) = (words[start].number, words[end].number, end - start);
            let inverses: f64 = words[start..=end].iter().map(|p| 1.0 / f64::from(self.weight(*p))).sum();
            // Words can share a position. The number of others is then a guess.
            let others = usize::from(last - first).checked_sub(steps).unwrap_or(steps / 2);
            rank += (steps + 1) as f64 / inverses / (others + 1) as f64;
            centres.push(f64::from(first + last) / 2.0);
            from = start + 1;
        }
        if centres.is_empty() {
            return Ok(0.0);
        }
        let gaps = centres.windows(2).map(|two| two[1] - two[0]).filter(|gap| *gap > 0.0);
        let inverses: f64 = gaps.map(f64::recip).sum();
        let distance = if inverses > 0.0 { centres.len() as f64 / inverses } else { 1.0 };
        Ok(self.normalize(rank, 1.0, distance, |n| n))
    }

    /// The words that some term matches, in the order of the document.
    fn matching_words(&self) -> Result<(Vec<Position>, Occurrences<'a>)> {
        let (mut hits, mut room) = (Vec::new(), Room::new(self.settings));
        for (index, term) in self.query.terms().enumerate() {
            for entry in self.vector.find(term.lexeme, term.prefix) {
                room.grow(entry.positions().len() * 3 * size_of::<(Position, &[u8], usize)>())?;
                let accepted = entry.positions().filter(|p| p.has_weight_in(term.weights));
                hits.extend(accepted.map(|position| ((position, entry.lexeme), index)));
            }
        }
        hits.sort_unstable();
        let (mut words, mut occurrences) = (Vec::new(), Occurrences::new(self.query, self.settings));
        for of_word in hits.chunk_by(|a, b| a.0 == b.0) {
            let ((position, _), _) = of_word[0];
            of_word.iter().for_each(|(_, term)| occurrences.add(*term, words.len(), position.number));
            words.push(position);
        }
        Ok((words, occurrences))
    }

    /// The two functions differ in the base of the first logarithm, and in how they round.
    fn normalize(&self, rank: f64, ln_base: f64, cover_distance: f64, round: fn(f64) -> f64) -> f32 {
        let words = || self.vector.entries().map(|e| e.positions().len().max(1)).sum::<usize>() as f64;
        let lexemes = self.vector.entries().len() as f64;
        let all = [LOG_WORDS, WORDS, COVER_DISTANCE, LEXEMES, LOG_LEXEMES, ITSELF_PLUS_ONE];
        all.into_iter().filter(|bit| self.normalization & bit != 0).fold(rank, |rank, bit| {
            let divisor = match bit {
                LOG_WORDS => (words() + 1.0).ln() / ln_base,
                WORDS => words(),
                COVER_DISTANCE => cover_distance,
                LEXEMES => lexemes,
                LOG_LEXEMES => (lexemes + 1.0).ln() / LN_2,
                _ => round(rank + 1.0),
            };
            round(rank / divisor)
        }) as f32
    }
}

/// A lexeme without positions counts as one word at the very end.
fn ranked_positions(entry: Entry<'_>) -> impl Iterator<Item = Position> + Clone {
    entry.positions().chain(entry.is_stripped().then_some(Position { number: POSITION_MAX, weight: 0 }))
}
