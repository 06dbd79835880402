//! The trigrams of `pg_trgm`, and its measures of similarity.
//!
//! A word is a run of letters and digits. In lower case, with two spaces before it and one after it, each
//! three consecutive characters are a trigram: `Cat` has `"  c"`, `" ca"`, `"cat"` and `"at "`.

use rustc_hash::FxHashMap;

use crate::strings::unicode::{is_alphanumeric, lower};
use crate::work::Room;
use crate::{Result, Settings};

pub(crate) type Trigram = [char; 3];

/// The memory of one trigram in a table, in bytes.
pub(crate) const TRIGRAM_BYTES: usize = 64;

/// What a text is compared with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Measure {
    /// All of another text.
    Whole,
    /// Its most similar part.
    Word,
    /// Its most similar run of whole words.
    StrictWord,
}

impl Measure {
    /// The settings that hold the thresholds, in the order of the variants.
    pub const SETTINGS: [&str; 3] = [
        "pg_trgm.similarity_threshold",
        "pg_trgm.word_similarity_threshold",
        "pg_trgm.strict_word_similarity_threshold",
    ];

    /// Does a similarity reach the session's threshold?
    pub(crate) fn accepts(self, similarity: f32, settings: &Settings) -> bool {
        f64::from(similarity) >= settings.similarity_thresholds[self as usize]
    }
}

/// One step of a text, or of a pattern that describes texts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Piece {
    Char(char),
    /// The start or end of the text or of a line.
    Edge,
    /// Any characters.
    Gap,
}

/// The pieces of a whole text, in which `None` is a gap.
pub(crate) fn anchored(chars: impl Iterator<Item = Option<char>>) -> impl Iterator<Item = Piece> {
    [Piece::Edge].into_iter().chain(chars.map(|c| c.map_or(Piece::Gap, Piece::Char))).chain([Piece::Edge])
}

/// Visits, in order, the trigrams of every text that has these pieces.
pub(crate) fn each(
    pieces: impl Iterator<Item = Piece>,
    settings: &Settings,
    mut visit: impl FnMut(Trigram) -> Result<()>,
) -> Result<()> {
    let mut last = [None; 3];
    for piece in pieces {
        settings.interrupt.check()?;
        let next = match piece {
            Piece::Char(c) => Some(lower(c)).filter(|c| is_alphanumeric(*c)).or(Some(' ')),
            Piece::Edge => Some(' '),
            Piece::Gap => None,
        };
        last = [if last[2] == Some(' ') { last[2] } else { last[1] }, last[2], next];
        if let [Some(a), Some(b), Some(c)] = last
            && [b, c] != [' '; 2]
        {
            visit([a, b, c])?;
        }
    }
    Ok(())
}

/// The trigrams of two texts, numbered from 0 in the order in which they first occur.
struct Numbered {
    /// The numbers below this one are those of the first text.
    wanted: usize,
    distinct: usize,
    /// The trigrams of the second text, each with whether it ends a word.
    sequence: Vec<(usize, bool)>,
}

impl Numbered {
    fn new(first: &str, second: &str, room: &mut Room) -> Result<Numbered> {
        let (mut numbers, settings) = (FxHashMap::default(), room.settings);
        let (mut wanted, mut sequence) = (0, Vec::new());
        for (text, is_second) in [(first, false), (second, true)] {
            wanted = numbers.len();
            each(anchored(text.chars().map(Some)), settings, |trigram| {
                let next = numbers.len();
                let number = *numbers.entry(trigram).or_insert(next);
                sequence.extend(is_second.then_some((number, trigram[2] == ' ')));
                room.grow(if number == next { TRIGRAM_BYTES } else { size_of::<(usize, bool)>() })
            })?;
        }
        Ok(Numbered { wanted, distinct: numbers.len(), sequence })
    }

    /// The best similarity of a window of the sequence. As in PostgreSQL the search is greedy: a window never
    /// starts before the best one that ends earlier.
    fn best_window(&self, whole_words: bool, settings: &Settings) -> Result<f32> {
        let Numbered { wanted, sequence, .. } = self;
        let can_end = |at: &usize| if whole_words { sequence[*at].1 } else { sequence[*at].0 < *wanted };
        // For each trigram, the end of the last window that counted it.
        let mut counted = vec![usize::MAX; self.distinct];
        let (mut best, mut earliest) = (0.0f32, 0);
        for end in (0..sequence.len()).filter(can_end) {
            settings.interrupt.check()?;
            let (mut shared, mut all, mut chosen) = (0, *wanted, (0.0, earliest));
            for start in (earliest..=end).rev() {
                let number = sequence[start].0;
                if std::mem::replace(&mut counted[number], end) != end {
                    *(if number < *wanted { &mut shared } else { &mut all }) += 1;
                }
                if (!whole_words || start == 0 || sequence[start - 1].1) && ratio(shared, all) >= chosen.0 {
                    chosen = (ratio(shared, all), start);
                }
            }
            (best, earliest) = (best.max(chosen.0), chosen.1);
        }
        Ok(best)
    }
}

pub(crate) fn ratio(shared: usize, all: usize) -> f32 {
    shared as f32 / all.max(1) as f32
}

/// The trigrams that the first text shares with the second or a part of it, as a fraction of those of both.
pub(crate) fn similarity(measure: Measure, first: &str, second: &str, settings: &Settings) -> Result<f32> {
    let mut room = Room::new(settings);
    let both = Numbered::new(first, second, &mut room)?;
    if measure != Measure::Whole {
        return both.best_window(measure == Measure::StrictWord, settings);
    }
    let mut unseen = vec![true; both.wanted];
    let shared =
        both.sequence.iter().filter(|(number, _)| unseen.get_mut(*number).is_some_and(std::mem::take));
    Ok(ratio(shared.count(), both.distinct))
}
