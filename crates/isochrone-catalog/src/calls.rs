//! Casts that make a printed call choose the routine that the stored one means.
//!
//! A dump is bound anew when it is restored. By then there may be an overload that fits the arguments better.

use crate::stored_tokens::Lexer;
use isochrone_types::Type;

use crate::Names;
use crate::routines::{Declared, Mode, Routine};

/// Texts to insert into a stored text, each at a byte offset.
#[derive(Default)]
pub struct Casts(Vec<(usize, String)>);

impl Casts {
    /// Adds those for a call of `routine`, if its name is overloaded. The lexer is at the opening bracket.
    pub fn add(&mut self, t: &mut Lexer, routine: &Routine, names: &Names) {
        if names.snapshot.routines.named(&routine.name).nth(1).is_none() || !t.eat("(") {
            return;
        }
        let given =
            Vec::from_iter(routine.parameters.iter().filter(|p| routine.procedure || p.mode.is_input()));
        for position in 0.. {
            let (is_spread, mut parameter) = (t.eat("variadic"), given.get(position));
            if t.is_at(t.at + 1, "= >") || t.is_at(t.at + 1, ": =") {
                parameter = given.iter().find(|p| t.ident_at(t.at).is_some_and(|name| name == p.name));
                t.at += 3;
            }
            let Some(parameter) = parameter else { return };
            let gathers = parameter.mode == Mode::Variadic && !is_spread;
            let ends: &[&str] = if gathers { &[] } else { &[","] };
            let (start, argument) = (t.byte(t.at), t.skip(ends));
            let close =
                format!("{} AS {})", if gathers { "]" } else { "" }, names.declared_name(parameter.ty));
            let is_cast = argument.starts_with("CAST(") && argument.ends_with(&close);
            if matches!(parameter.ty, Declared::Type(ty) if ty != Type::Record)
                && !argument.is_empty()
                && !is_cast
            {
                let open = if gathers { "VARIADIC CAST(ARRAY[" } else { "CAST(" };
                self.0.extend([(start, open.to_owned()), (start + argument.len(), close)]);
            }
            if !t.eat(",") {
                return;
            }
        }
    }

    /// A part of the text, with the casts that begin or end in it or at its edges.
    pub fn apply(&mut self, text: &str, part: std::ops::Range<usize>) -> String {
        self.0.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        let (mut out, mut copied) = (String::new(), part.start);
        while let Some((at, cast)) = self.0.pop_if(|(at, _)| *at <= part.end) {
            out.extend([text.get(copied..at).unwrap_or_default(), &cast]);
            copied = at;
        }
        out + text.get(copied..part.end).unwrap_or_default()
    }
}
