//! The text and binary forms of `tsvector`.

use super::characters::is_space;
use super::lexeme::{self, eat, read_number, receive_u16};
use super::vector::{POSITION_MAX, POSITIONS_MAX, VectorBuilder, add_position, weight_of};
use super::{Position, TSVECTOR, Vector};
use crate::binary::{bad, take_i32};
use crate::{Datum, Error, Result, Settings};

pub(crate) fn parse(text: &str, settings: &Settings) -> Result<Datum> {
    let malformed = || Error::syntax(format!("syntax error in tsvector: \"{text:.1000}\""));
    let (mut rest, mut vector) = (text.trim_start_matches(is_space), VectorBuilder::new(settings));
    while !rest.is_empty() {
        let word = lexeme::read(&mut rest, &[]).filter(|word| !word.contains('\0')).ok_or_else(malformed)?;
        let positions = vector.add(word.into_bytes())?;
        let mut separator = ':';
        while eat(&mut rest, separator) {
            settings.interrupt.check()?;
            add_position(positions, read_position(&mut rest).ok_or_else(malformed)?);
            separator = ',';
        }
        rest = rest.trim_start_matches(is_space);
    }
    vector.finish()
}

fn read_position(rest: &mut &str) -> Option<Position> {
    let (number, suffix) = (read_number(rest).filter(|n| *n > 0)?, *rest);
    *rest = rest.trim_start_matches(|c| c != ',' && !is_space(c));
    // As in PostgreSQL, a star is an A, and digits behind a weight mean nothing.
    let mut letters = suffix[..suffix.len() - rest.len()].chars().filter(|c| !c.is_ascii_digit());
    let weight = letters.try_fold(0, |old, c| weight_of(if c == '*' { 'A' } else { c }).filter(|_| old == 0));
    Some(Position::new(number, weight?))
}

pub(crate) fn write(bytes: &[u8], settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    for (n, entry) in Vector::new(bytes).entries().enumerate() {
        out.extend((n > 0).then_some(b' '));
        lexeme::write(entry.lexeme, settings, out)?;
        for (n, position) in entry.positions().enumerate() {
            out.push(if n == 0 { b':' } else { b',' });
            out.extend(position.number.to_string().bytes());
            out.extend((position.weight > 0).then_some(position.letter() as u8));
        }
    }
    Ok(())
}

pub(crate) fn receive(mut rest: &[u8], settings: &Settings) -> Result<Datum> {
    let mut vector = VectorBuilder::new(settings);
    for _ in 0..take_i32(&TSVECTOR, &mut rest)? as u32 {
        let positions = vector.add(lexeme::receive(TSVECTOR, &mut rest, settings)?)?;
        let (count, mut last) = (receive_u16(TSVECTOR, &mut rest)?, 0);
        for _ in 0..count {
            let bits = receive_u16(TSVECTOR, &mut rest)?;
            let number = bits & POSITION_MAX;
            if number <= last || usize::from(count) > POSITIONS_MAX {
                return Err(bad(&TSVECTOR));
            }
            add_position(positions, Position { number, weight: (bits >> 14) as u8 });
            last = number;
        }
    }
    if rest.is_empty() { vector.finish() } else { Err(bad(&TSVECTOR)) }
}

pub(crate) fn send(bytes: &[u8], settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    let entries = Vector::new(bytes).entries();
    out.extend((entries.len() as u32).to_be_bytes());
    for entry in entries {
        lexeme::send(entry.lexeme, settings, out)?;
        out.extend((entry.positions().len() as u16).to_be_bytes());
        out.extend(entry.positions().flat_map(|p| (u16::from(p.weight) << 14 | p.number).to_be_bytes()));
    }
    Ok(())
}
