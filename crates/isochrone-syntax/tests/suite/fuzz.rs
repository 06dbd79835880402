//! No text makes the parser panic, and whatever parses survives printing.
//!
//! The seed is fixed. For a longer run, set `ISOCHRONE_FUZZ_ROUNDS` and `ISOCHRONE_FUZZ_SEED`.

use std::panic::catch_unwind;

use isochrone_base::hash::fnv64;
use isochrone_syntax::lexer::Lexer;
use isochrone_syntax::parser::{Parser, parse_stored_with};
use isochrone_syntax::script;

use crate::round_trip::misprint;
use crate::{assert_none, statements};

struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = fnv64(&self.0.to_le_bytes());
        (self.0 >> 32) as usize % bound
    }

    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }
}

fn fuzz(mut generate: impl FnMut(&mut Dice) -> String) {
    let number = |name, default: u64| std::env::var(name).map_or(default, |n| n.parse().expect(name));
    let mut dice = Dice(number("ISOCHRONE_FUZZ_SEED", 1));
    assert_none((0..number("ISOCHRONE_FUZZ_ROUNDS", 50_000)).filter_map(|_| {
        let sql = generate(&mut dice);
        catch_unwind(|| {
            drop(parse_stored_with(&sql, Parser::statement));
            script::statements(&sql).find_map(|range| misprint(&sql[range]))
        })
        .unwrap_or_else(|_| Some(format!("{sql:?} panics")))
    }));
}

#[test]
fn mutated_statements() {
    let texts = [statements("postgresql.sql"), statements("own.sql")].concat();
    let corpus = Vec::from_iter(texts.iter().map(|text| Vec::from_iter(Lexer::new(text).map(|t| t.text))));
    fuzz(|dice| {
        let mut tokens = Vec::from_iter(dice.pick(&corpus).iter().map(|token| token.to_string()));
        for _ in 0..=dice.below(2) {
            let (donor, at) = (dice.pick(&corpus), dice.below(tokens.len() + 1));
            let (removed, is_quoted) = (at..tokens.len().min(at + dice.below(3)), dice.below(8) == 0);
            let added = donor.iter().skip(dice.below(donor.len())).take(*dice.pick(&[0, 1, 1, 1, 2, 3, 5]));
            tokens.splice(
                removed,
                added.map(|token| if is_quoted { format!("\"{token}\"") } else { token.to_string() }),
            );
        }
        tokens.join(" ")
    });
}

#[test]
fn random_bytes() {
    const SIGNS: &[u8] = b"'''\"\"$$\\--//**(([]).,:;<=&!_  \n019ebuUx";
    fuzz(|dice| {
        let start = *dice.pick(&["", "select ", "select e'", "select u&'", "set a = ", "create table t (a "]);
        let length = dice.below(12);
        let byte = |_| if dice.below(5) == 0 { dice.below(256) as u8 } else { *dice.pick(SIGNS) };
        start.to_owned() + &String::from_utf8_lossy(&Vec::from_iter((0..length).map(byte)))
    });
}
