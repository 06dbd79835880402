//! `ts_headline`: excerpts of a document, with the words of a query marked.
//!
//! A cover is a run of tokens that matches the query. Excerpts are covers that have been stretched or cut to
//! the wanted number of words. The choice among them is that of PostgreSQL 15.

use std::cmp::Reverse;
use std::ops::Range;

use super::configuration::Configuration;
use super::headline_options::Options;
use super::matching::Occurrences;
use super::parser::TokenType::{self, *};
use super::parser::tokens;
use super::{Position, Query, Term, lexeme};
use crate::work::{Room, Text};
use crate::{Result, Settings};

/// One call, which may be for all the strings of a JSON document.
pub(crate) struct Highlighter<'a> {
    configuration: &'a Configuration,
    query: Query<'a>,
    options: Options,
    settings: &'a Settings,
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Plain,
    Hit,
    /// The token before it again, for another term. It counts as a word, but is not shown.
    Repeat,
}

struct Token<'a> {
    kind: TokenType,
    text: &'a str,
    role: Role,
}

impl Token<'_> {
    fn is_word(&self) -> bool {
        !matches!(self.kind, Blank | Tag) && !self.kind.is_compound()
    }
}

impl<'a> Highlighter<'a> {
    pub fn new(
        configuration: &'a Configuration,
        query: Query<'a>,
        options: &str,
        settings: &'a Settings,
    ) -> Result<Highlighter<'a>> {
        Ok(Highlighter { configuration, query, options: Options::parse(options, settings)?, settings })
    }

    pub fn headline(&self, text: &str) -> Result<Text<'a>> {
        let (mut document, options) = (self.read(text)?, &self.options);
        let mut excerpts = match options.fragments_max {
            0 if options.highlights_all => Vec::from_iter(Some(0..document.tokens.len())),
            0 => Vec::from_iter(document.best_excerpt()?),
            _ => document.fragments()?,
        };
        if excerpts.is_empty() {
            excerpts.push(0..document.end_after(0, options.words_min));
        }
        let (mut out, mut last_end) = (Text::new(self.settings), None);
        for excerpt in excerpts {
            let skipped =
                &document.tokens[last_end.replace(excerpt.end).unwrap_or(excerpt.start)..excerpt.start];
            if skipped.iter().any(|token| token.role != Role::Repeat) {
                out.push(&options.delimiter)?;
            }
            for token in document.tokens[excerpt].iter().filter(|token| !token.kind.is_compound()) {
                match token.role {
                    Role::Repeat => {}
                    _ if token.kind == Tag && !options.highlights_all => out.push(" ")?,
                    Role::Hit => {
                        [&*options.start, token.text, &*options.stop].iter().try_for_each(|s| out.push(s))?
                    }
                    Role::Plain => out.push(token.text)?,
                }
            }
        }
        Ok(out)
    }

    fn read<'d>(&'d self, text: &'d str) -> Result<Document<'d>> {
        let mut document = Document {
            tokens: Vec::new(),
            totals: vec![Totals::default()],
            occurrences: Occurrences::new(self.query, self.settings),
            options: &self.options,
            room: Room::new(self.settings),
        };
        let (terms, mut position) = (Vec::from_iter(self.query.terms()), 0);
        for (kind, text) in tokens(text) {
            self.settings.interrupt.check()?;
            if text.len() > lexeme::BYTES_MAX {
                continue;
            }
            let found = self.configuration.look_up(kind, text);
            position += u32::from(found.is_some());
            let lexeme = found.flatten().unwrap_or_default();
            let matches = |term: &Term| {
                lexeme.as_bytes().strip_prefix(term.lexeme).is_some_and(|rest| term.prefix || rest.is_empty())
            };
            let mut role = Role::Plain;
            for (index, _) in terms.iter().enumerate().rev().filter(|(_, term)| matches(term)) {
                role = if role == Role::Plain { Role::Hit } else { Role::Repeat };
                document.occurrences.add(index, document.tokens.len(), Position::new(position, 0).number);
                document.push(Token { kind, text, role })?;
            }
            if role == Role::Plain {
                document.push(Token { kind, text, role })?;
            }
        }
        Ok(document)
    }
}

#[derive(Clone, Copy, Default)]
struct Totals {
    words: i64,
    hits: i64,
}

/// A piece of a cover that has no more words than an excerpt may.
struct Fragment {
    tokens: Range<usize>,
    totals: Totals,
}

struct Document<'a> {
    tokens: Vec<Token<'a>>,
    /// What comes before each token, and before the end.
    totals: Vec<Totals>,
    occurrences: Occurrences<'a>,
    options: &'a Options,
    room: Room<'a>,
}

impl<'a> Document<'a> {
    fn push(&mut self, token: Token<'a>) -> Result<()> {
        let Totals { words, hits } = self.totals[self.tokens.len()];
        let (is_word, is_hit) = (token.is_word(), token.role == Role::Hit);
        self.totals.push(Totals { words: words + i64::from(is_word), hits: hits + i64::from(is_hit) });
        self.tokens.push(token);
        self.room.grow(2 * (size_of::<Token>() + size_of::<Totals>()))
    }

    fn count(&self, Range { start, end }: Range<usize>) -> Totals {
        let (before, through) = (self.totals[start], self.totals[end]);
        Totals { words: through.words - before.words, hits: through.hits - before.hits }
    }

    /// The end of the shortest run from `start` that has so many words, or that of the document.
    fn end_after(&self, start: usize, words: i64) -> usize {
        let wanted = self.totals[start].words + words;
        self.totals.partition_point(|totals| totals.words < wanted).clamp(start, self.tokens.len())
    }

    /// The same backwards.
    fn start_before(&self, end: usize, words: i64) -> usize {
        let wanted = self.totals[end].words - words;
        self.totals.partition_point(|totals| totals.words <= wanted).saturating_sub(1).min(end)
    }

    fn is_hit(&self, at: usize) -> bool {
        self.tokens[at].role == Role::Hit
    }

    /// Would an excerpt look well with this token at one of its ends?
    fn is_good_edge(&self, at: usize) -> bool {
        let token = &self.tokens[at];
        let is_prose =
            !matches!(token.kind, Scientific | Version | Decimal | Signed | Unsigned | Protocol | Entity);
        self.is_hit(at) || token.is_word() && is_prose && token.text.len() as i64 > self.options.short_word
    }

    /// The shortest cover from each matching token on. Very long ones are not looked for.
    fn covers(&self) -> Result<Vec<Range<usize>>> {
        let tokens_max =
            (self.options.words_max * 10).max(100).saturating_mul(self.options.fragments_max.max(1));
        let matching =
            Vec::from_iter((0..self.tokens.len()).filter(|at| self.tokens[*at].role != Role::Plain));
        let mut covers = Vec::new();
        for (n, &first) in matching.iter().enumerate() {
            let lasts = matching[n..].iter().take_while(|last| ((**last - first) as i64) < tokens_max);
            let found = self.occurrences.first_match(lasts.map(|last| first..=*last))?;
            covers.extend(found.map(|(first, last)| first..last + 1));
        }
        Ok(covers)
    }

    /// The first of those that hold their whole cover, have the most hits, and end well.
    fn best_excerpt(&self) -> Result<Option<Range<usize>>> {
        let mut best = (None, None);
        for cover in self.covers()? {
            self.room.settings.interrupt.check()?;
            let excerpt = self.fitted(cover.clone());
            let hits = self.count(excerpt.clone()).hits;
            let merit = Some((excerpt.end >= cover.end, hits, self.is_good_edge(excerpt.end - 1)));
            if merit > best.0 {
                best = (merit, Some(excerpt));
            }
        }
        Ok(best.1)
    }

    /// Cuts a cover, or stretches it: forwards, and backwards only if the document ends too soon.
    fn fitted(&self, Range { start, end }: Range<usize>) -> Range<usize> {
        let Options { words_min, words_max, .. } = *self.options;
        let longest = self.end_after(start, words_max);
        if self.count(start..end).words >= words_max {
            // The search for a good end begins one token behind the cut.
            let from = (longest + 1).min(end);
            let earliest = self.start_before(from, words_max - words_min);
            let good = (earliest..from).rfind(|at| self.is_good_edge(*at));
            return start..good.map_or(earliest, |at| at + 1).min(longest);
        }
        let shortest = self.end_after(start, words_min).max(end);
        let end = (shortest..longest).find(|end| self.is_good_edge(end - 1)).unwrap_or(longest);
        if self.count(start..end).words >= words_min {
            return start..end;
        }
        let earliest = self.start_before(end, words_max);
        (earliest..=self.start_before(end, words_min)).rfind(|at| self.is_good_edge(*at)).unwrap_or(earliest)
            ..end
    }

    /// The best fragments that do not overlap, in the order of the document.
    fn fragments(&mut self) -> Result<Vec<Range<usize>>> {
        let mut candidates = Vec::new();
        for mut cover in self.covers()? {
            while !cover.is_empty() {
                self.room.grow(3 * size_of::<Fragment>())?;
                let fragment = self.first_fragment(cover.clone());
                cover.start = fragment.tokens.end;
                candidates.push(fragment);
            }
        }
        candidates.sort_by_key(|fragment| (Reverse(fragment.totals.hits), fragment.totals.words));
        let mut chosen: Vec<Range<usize>> = Vec::new();
        for fragment in candidates {
            self.room.grow(0)?;
            let at = chosen.partition_point(|other| other.end <= fragment.tokens.start);
            let free = chosen[..at].last().map_or(0, |other| other.end)
                ..chosen.get(at).map_or(self.tokens.len(), |other| other.start);
            if (chosen.len() as i64) < self.options.fragments_max && fragment.tokens.end <= free.end {
                chosen.insert(at, self.widened(fragment, free));
            }
        }
        Ok(chosen)
    }

    /// It begins and ends with a hit, where the cover has one.
    fn first_fragment(&self, cover: Range<usize>) -> Fragment {
        let start = cover.clone().find(|at| self.is_hit(*at)).unwrap_or(cover.end - 1);
        let cut = self.end_after(start, self.options.words_max).min(cover.end);
        let (mut totals, mut end) = (self.count(start..cut), cover.end);
        if cut + 1 < cover.end {
            end = (start..=cut).rfind(|at| self.is_hit(*at)).unwrap_or(start) + 1;
            totals.words -= self.count(end..cut + 1).words;
        }
        Fragment { tokens: start..end, totals }
    }

    /// Adds up to half of the spare words in front, and the others behind.
    fn widened(&self, Fragment { tokens, totals }: Fragment, free: Range<usize>) -> Range<usize> {
        let spare = self.options.words_max - totals.words;
        // The repeats at the edges of the neighbours are not shown, so it may reach over them.
        let is_repeat = |token: &&Token| token.role == Role::Repeat;
        let reach = free.start - self.tokens[..free.start].iter().rev().take_while(is_repeat).count()
            ..free.end + self.tokens[free.end..].iter().take_while(is_repeat).count();
        let earliest = self.start_before(tokens.start, spare / 2).max(reach.start);
        let start = (earliest..tokens.start).find(|at| self.is_good_edge(*at)).unwrap_or(tokens.start);
        let latest = self.end_after(tokens.end, spare - self.count(start..tokens.start).words).min(reach.end);
        let end = (tokens.end..latest).rfind(|at| self.is_good_edge(*at)).map_or(tokens.end, |at| at + 1);
        start.max(free.start)..end.min(free.end)
    }
}
