//! Templates for numbers: `9,999.00`, `FM990.0`, `S99`, `99th`, `RN`, `9.99EEEE`.
//!
//! A template has places for digits. A number takes them from the right; what it has in front of the first place turns
//! all of them to `#`. The sign stands directly in front of the digits unless the template gives it a place of its own.
//!
//! Failure: 42601 for a template whose parts exclude each other.

use super::stamp::ordinal;
use crate::function::args::check_length;
use crate::{Error, Numeric, Result};

/// A number to be printed.
pub(super) enum Value {
    Int(i64),
    Numeric(Numeric),
    /// With the digits that its type keeps.
    Float(f64, usize),
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Piece {
    /// `9`, or `0` (true)
    Place(bool),
    Point,
    Comma,
    Currency,
    /// MI, PL, SG
    Minus,
    Plus,
    OwnSign,
    /// S and what prints nothing.
    Silent,
    /// TH, th
    Ordinal(bool),
    /// RN, rn
    Roman(bool),
    Char(char),
}

/// Where the sign of `S` is.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
enum Anchor {
    #[default]
    None,
    Front,
    Back,
}

#[derive(Default)]
struct Template {
    pieces: Vec<Piece>,
    /// Places in front of the point, and behind it.
    before: usize,
    after: usize,
    /// Places behind V: the number is multiplied.
    shift: Option<usize>,
    /// The first place in front of the point that prints zeros, and the last one that does.
    first_zero: Option<usize>,
    last_zero: usize,
    point: bool,
    trims: bool,
    scientific: bool,
    roman: Option<bool>,
    anchor: Anchor,
    places_before_sign: usize,
    minus: bool,
    plus: bool,
    brackets: bool,
}

fn bad(what: &str) -> Error {
    Error::syntax(what)
}

impl Template {
    fn parse(text: &str) -> Result<Template> {
        let mut t = Template::default();
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            if first == '"' {
                rest = &rest[1..];
                while let Some(c) = rest.chars().next() {
                    rest = &rest[c.len_utf8()..];
                    let c = match c {
                        '"' => break,
                        '\\' => rest.chars().next().inspect(|c| rest = &rest[c.len_utf8()..]).unwrap_or(c),
                        c => c,
                    };
                    t.pieces.push(Piece::Char(c));
                }
                continue;
            }
            const WORDS: [&str; 8] = ["EEEE", "FM", "MI", "PL", "PR", "RN", "SG", "TH"];
            let word = WORDS
                .iter()
                .find(|w| rest.get(..w.len()).is_some_and(|r| r == **w || r == w.to_ascii_lowercase()));
            let upper = first.is_ascii_uppercase();
            let used = word.map_or(first.len_utf8(), |w| w.len());
            let key = word.map_or(String::new(), |w| (*w).to_owned());
            let key = if key.is_empty() { first.to_ascii_uppercase().to_string() } else { key };
            if rest.starts_with("SP") || rest.starts_with("sp") {
                rest = &rest[2..];
                continue;
            }
            let known = word.is_some()
                || matches!(
                    first.to_ascii_uppercase(),
                    ',' | '.' | '0' | '9' | 'B' | 'C' | 'D' | 'G' | 'L' | 'S' | 'V'
                );
            if !known {
                // Only a quote needs a backslash in front of it.
                let skip = usize::from(rest.starts_with("\\\""));
                let c = rest[skip..].chars().next().unwrap_or(first);
                t.pieces.push(Piece::Char(c));
                rest = &rest[skip + c.len_utf8()..];
                continue;
            }
            t.add(&key, upper)?;
            rest = &rest[used..];
        }
        Ok(t)
    }

    fn add(&mut self, key: &str, upper: bool) -> Result<()> {
        if self.scientific && key != "EEEE" {
            return Err(bad("\"EEEE\" must be the last pattern used"));
        }
        let signed = self.anchor != Anchor::None;
        let piece = match key {
            "9" | "0" if self.brackets => return Err(bad("digits must be ahead of \"PR\"")),
            "9" => {
                match &mut self.shift {
                    Some(shift) => *shift += 1,
                    None if self.point => self.after += 1,
                    None => self.before += 1,
                }
                Piece::Place(false)
            }
            "0" => {
                if self.point {
                    self.after += 1;
                } else {
                    self.first_zero.get_or_insert(self.before);
                    self.before += 1;
                }
                self.last_zero = self.before + self.after;
                Piece::Place(true)
            }
            "." | "D" if self.point => return Err(bad("multiple decimal points")),
            "." | "D" | "V" if self.shift.is_some() || key == "V" && self.point => {
                return Err(bad("cannot use \"V\" and decimal point together"));
            }
            "." | "D" => {
                self.point = true;
                Piece::Point
            }
            "V" => {
                self.shift = Some(0);
                Piece::Silent
            }
            "," | "G" => Piece::Comma,
            "L" => Piece::Currency,
            "FM" => {
                self.trims = true;
                Piece::Silent
            }
            "S" if signed => return Err(bad("cannot use \"S\" twice")),
            "S" | "MI" | "PL" | "SG" | "PR"
                if signed || (key == "S" && (self.plus || self.minus || self.brackets)) =>
            {
                return Err(bad("cannot use \"S\" and \"PL\"/\"MI\"/\"SG\"/\"PR\" together"));
            }
            "S" => {
                self.anchor = if self.point { Anchor::Back } else { Anchor::Front };
                self.places_before_sign = self.before;
                Piece::Silent
            }
            "MI" => {
                self.minus = true;
                Piece::Minus
            }
            "PL" => {
                self.plus = true;
                Piece::Plus
            }
            "SG" => {
                (self.minus, self.plus) = (true, true);
                Piece::OwnSign
            }
            "PR" if self.plus || self.minus => {
                return Err(bad("cannot use \"PR\" and \"S\"/\"PL\"/\"MI\"/\"SG\" together"));
            }
            "PR" => {
                self.brackets = true;
                Piece::Silent
            }
            "TH" => Piece::Ordinal(upper),
            "RN" => {
                self.roman = Some(upper);
                Piece::Roman(upper)
            }
            "EEEE" => {
                let other = self.trims || signed || self.brackets || self.minus || self.plus;
                if other || self.roman.is_some() || self.shift.is_some() {
                    return Err(bad("\"EEEE\" is incompatible with other formats"));
                }
                self.scientific = true;
                Piece::Silent
            }
            _ => Piece::Silent,
        };
        self.pieces.push(piece);
        Ok(())
    }
}

/// `d.dde+xx`; half is rounded away from zero.
fn scientific(n: &Numeric, after: usize) -> String {
    let text = n.abs().to_string();
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let all: Vec<u8> = whole.bytes().chain(fraction.bytes()).map(|b| b - b'0').collect();
    let Some(first) = all.iter().position(|d| *d != 0) else {
        return with_exponent(&vec![0; after + 1], 0, false);
    };
    let mut exponent = whole.len() as i64 - 1 - first as i64;
    let mut digits: Vec<u8> =
        all[first..].iter().copied().chain(std::iter::repeat(0)).take(after + 1).collect();
    if all.get(first + after + 1).is_some_and(|d| *d >= 5) {
        let carry = digits.iter().rposition(|d| *d != 9);
        let from = carry.map_or(0, |i| i + 1);
        digits[from..].fill(0);
        match carry {
            Some(i) => digits[i] += 1,
            None => {
                digits[0] = 1;
                exponent += 1;
            }
        }
    }
    with_exponent(&digits, exponent, n.signum() < 0)
}

fn with_exponent(digits: &[u8], exponent: i64, negative: bool) -> String {
    let mut out = String::from(if negative { "-" } else { " " });
    for (i, d) in digits.iter().enumerate() {
        if i == 1 {
            out.push('.');
        }
        out.push((b'0' + d) as char);
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    out + &format!("e{sign}{:02}", exponent.abs())
}

fn scientific_float(v: f64, after: usize) -> String {
    let text = format!("{:.after$e}", v.abs());
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let digits: Vec<u8> = digits.bytes().filter(u8::is_ascii_digit).map(|b| b - b'0').collect();
    with_exponent(&digits, exponent.parse().unwrap_or(0), v.is_sign_negative())
}

fn roman(n: i64) -> String {
    const STEPS: [(i64, &str); 13] = [
        (1000, "M"),
        (900, "CM"),
        (500, "D"),
        (400, "CD"),
        (100, "C"),
        (90, "XC"),
        (50, "L"),
        (40, "XL"),
        (10, "X"),
        (9, "IX"),
        (5, "V"),
        (4, "IV"),
        (1, "I"),
    ];
    if !(1..=3999).contains(&n) {
        return "#".repeat(15);
    }
    let mut left = n;
    let mut out = String::new();
    for (value, letters) in STEPS {
        while left >= value {
            out.push_str(letters);
            left -= value;
        }
    }
    out
}

/// Prints a number by a template.
pub(super) fn format(value: Value, template: &str) -> Result<String> {
    let mut t = Template::parse(template)?;
    let as_numeric = |v: &Value| match v {
        Value::Int(v) => (*v).into(),
        Value::Numeric(n) => n.clone(),
        Value::Float(v, _) => Numeric::from_f64(*v),
    };
    let finite = as_numeric(&value).is_finite();
    if t.scientific {
        return Ok(match &value {
            _ if !finite => format!(" {}.{}", "#".repeat(t.before), "#".repeat(t.after + 4)),
            Value::Int(v) => scientific_float(*v as f64, t.after),
            Value::Float(v, _) => scientific_float(*v, t.after),
            Value::Numeric(n) => scientific(n, t.after),
        });
    }
    let digits = if let (Some(_), Value::Float(v, _)) = (&t.roman, &value) {
        roman(v.round_ties_even() as i64)
    } else if t.roman.is_some() {
        let n = as_numeric(&value).round(0);
        if !finite {
            return Err(Error::unsupported("a Roman number that is not finite"));
        }
        let n =
            n.to_i64().and_then(|n| i32::try_from(n).ok()).ok_or_else(|| Error::out_of_range("integer"))?;
        roman(i64::from(n))
    } else {
        let shift = t.shift.unwrap_or(0);
        t.before += shift;
        check_length(t.before + t.after)?;
        match value {
            Value::Float(v, kept) => {
                let v = v * 10f64.powi(shift as i32);
                let whole = if v.is_infinite() { "Infinity".len() } else { format!("{:.0}", v.abs()).len() };
                t.after = if whole >= kept { 0 } else { t.after.min(kept - whole) };
                if v.is_finite() { format!("{v:.*}", t.after) } else { Numeric::from_f64(v).to_string() }
            }
            v => {
                let n = as_numeric(&v);
                let n = if shift == 0 { n } else { n.mul(&Numeric::parse(&format!("1e{shift}"))?)? };
                n.round(t.after as i32).to_string()
            }
        }
    };
    let (negative, digits) = match digits.strip_prefix('-') {
        Some(d) => (true, d.to_owned()),
        None => (false, digits),
    };
    let whole = digits.find('.').unwrap_or(digits.len());
    let digits = if t.roman.is_none() && whole > t.before {
        format!("{}.{}", "#".repeat(t.before), "#".repeat(t.after))
    } else {
        digits
    };
    let blanks = if t.roman.is_some() { 0 } else { t.before.saturating_sub(whole) };
    let out = Printer::new(&t, digits.as_bytes(), negative, blanks).print();
    check_length(out.len())?;
    Ok(out)
}

struct Printer<'a> {
    t: &'a Template,
    digits: &'a [u8],
    negative: bool,
    /// Places in front of the number.
    blanks: usize,
    anchor: Anchor,
    brackets: bool,
    sign_done: bool,
    /// The last digit that FM keeps, as an index.
    last: Option<usize>,
    /// The place behind which a sign at the end stands, but for what `digit` adds.
    count: usize,
    /// Where in the template's places, and in the number.
    place: usize,
    at: usize,
    inside: bool,
    /// Places behind the number's end: nothing more is printed.
    ended: bool,
    out: String,
}

impl<'a> Printer<'a> {
    fn new(t: &'a Template, digits: &'a [u8], negative: bool, blanks: usize) -> Printer<'a> {
        let own_sign = t.plus || t.minus;
        let mut anchor = t.anchor;
        let sign_done = if own_sign { t.minus } else { !negative && t.trims && anchor == Anchor::None };
        // Behind all places in front of the point, S is as good as at the end.
        if !own_sign && anchor == Anchor::Front && t.before == t.places_before_sign {
            anchor = Anchor::Back;
        }
        let point = digits.iter().position(|b| *b == b'.');
        let last = point.filter(|_| t.trims && t.point).map(|point| {
            let last = digits.iter().rposition(|b| *b != b'0').unwrap_or(point).max(point);
            if t.last_zero > blanks { last.max((t.last_zero - blanks).min(digits.len() - 1)) } else { last }
        });
        let places = (t.before + t.after).saturating_sub(1);
        Printer {
            t,
            digits,
            negative,
            blanks,
            anchor,
            brackets: t.brackets && (negative || !t.trims),
            sign_done,
            last,
            count: places + usize::from(!sign_done && blanks == 0),
            place: 0,
            at: 0,
            inside: false,
            ended: false,
            out: String::new(),
        }
    }

    fn push(&mut self, c: char) {
        if !self.ended {
            self.out.push(c);
        }
    }

    /// A blank, unless FM leaves them out.
    fn blank(&mut self) {
        if !self.t.trims {
            self.push(' ');
        }
    }

    fn sign(&self) -> char {
        if self.negative { '-' } else { '+' }
    }

    fn print(mut self) -> String {
        let t = self.t;
        for piece in &t.pieces {
            match *piece {
                Piece::Place(zero) => self.digit(zero),
                Piece::Point => self.digit(false),
                Piece::Comma if self.inside => self.push(','),
                Piece::Comma => self.blank(),
                Piece::Currency => self.push(' '),
                Piece::Minus if self.negative => self.push('-'),
                Piece::Plus if !self.negative => self.push('+'),
                Piece::Minus | Piece::Plus => self.blank(),
                Piece::OwnSign => self.push(self.sign()),
                Piece::Silent => {}
                Piece::Ordinal(upper) => {
                    let has = self.t.roman.is_none() && !self.negative && !self.t.point;
                    if has && self.digits.last().is_some_and(u8::is_ascii_digit) {
                        let digits = String::from_utf8_lossy(self.digits).into_owned();
                        ordinal(&digits, upper).chars().for_each(|c| self.push(c));
                    }
                }
                Piece::Roman(upper) => {
                    let text = String::from_utf8_lossy(self.digits).into_owned();
                    let text = if upper { text } else { text.to_ascii_lowercase() };
                    let text = if self.t.trims { text } else { format!("{text:>15}") };
                    text.chars().for_each(|c| self.push(c));
                }
                Piece::Char(c) => self.push(c),
            }
        }
        self.out
    }

    /// Is it the zero in front of a point that `9.9` does not print?
    fn is_lone_zero(&self) -> bool {
        self.t.first_zero.is_none() && self.at == 0 && self.digits.first() == Some(&b'0') && self.t.after != 0
    }

    fn ends_at_point(&self) -> bool {
        self.last.is_some_and(|l| self.digits[l] == b'.')
    }

    /// One place of the template, or its point.
    fn digit(&mut self, zero: bool) {
        if self.t.roman.is_some() {
            return;
        }
        self.inside = false;
        let zeros = self.t.first_zero.is_some_and(|z| z <= self.place);
        let begins = self.place >= self.blanks || self.t.first_zero == Some(self.place);
        if !self.sign_done && begins && (!self.is_lone_zero() || self.ends_at_point()) {
            self.first_sign();
        }
        if self.place < self.blanks {
            if zeros {
                self.push('0');
                self.inside = true;
            } else {
                self.blank();
            }
        } else {
            match self.digits.get(self.at) {
                Some(b'.') => self.push('.'),
                _ if self.last.is_some_and(|l| self.at > l) && !zero => {}
                _ if self.is_lone_zero() => {
                    if !self.t.trims {
                        self.push(' ');
                    } else if self.ends_at_point() {
                        self.push('0');
                    }
                }
                Some(d) => {
                    self.push(*d as char);
                    self.inside = true;
                }
                None => self.ended = true,
            }
            self.at += usize::from(self.at < self.digits.len());
        }
        let mut end = self.count + usize::from(self.blanks > 0) + usize::from(self.t.point);
        if self.last == Some(self.at) {
            end = self.place;
        }
        if self.place + 1 == end {
            if self.sign_done && self.brackets {
                self.push(if self.negative { '>' } else { ' ' });
            } else if self.anchor == Anchor::Back {
                self.push(self.sign());
            }
        }
        self.place += 1;
    }

    /// The sign directly in front of the number.
    fn first_sign(&mut self) {
        if self.t.anchor != Anchor::None {
            if self.anchor != Anchor::Front {
                return;
            }
            self.push(self.sign());
        } else if self.brackets {
            self.push(if self.negative { '<' } else { ' ' });
        } else if self.negative {
            self.push('-');
        } else {
            self.blank();
        }
        self.sign_done = true;
    }
}

/// `to_number`: reads by a template, a character for each of its places. 22P02 when no digit is found.
pub(super) fn read(text: &str, template: &str) -> Result<Numeric> {
    let t = Template::parse(template)?;
    if t.scientific {
        return Err(Error::unsupported("EEEE in to_number"));
    }
    if t.roman.is_some() {
        return read_roman(text, &t);
    }
    let (mut rest, mut digits, mut sign) = (text.chars().peekable(), String::new(), None);
    let is_sign = |c: &char| matches!(c, '+' | '-');
    let is_filler = |c: &char| !matches!(c, '0'..='9' | '.' | ',' | '+' | '-');
    for piece in &t.pieces {
        match piece {
            Piece::Place(_) | Piece::Point => {
                rest.next_if_eq(&' ');
                if sign.is_none() && digits.is_empty() {
                    sign = rest.next_if(|c| is_sign(c) || (t.brackets && *c == '<'));
                }
                match (rest.next(), digits.find('.')) {
                    (Some(c @ '0'..='9'), point) if point.is_none_or(|at| digits.len() - at <= t.after) => {
                        digits.push(c)
                    }
                    (Some('.'), None) if t.point => digits.push('.'),
                    (c, _) if t.plus || t.minus => sign = sign.or(c.filter(is_sign)),
                    _ => {}
                }
                if t.anchor != Anchor::None && sign.is_none() && !digits.is_empty() {
                    sign = rest.next_if(is_sign);
                }
            }
            Piece::Comma => _ = rest.next_if_eq(&','),
            Piece::Minus | Piece::Plus | Piece::OwnSign => {
                sign = rest.next_if(|c| is_sign(c) || is_filler(c)).filter(is_sign).or(sign)
            }
            Piece::Currency => _ = rest.next_if(is_filler),
            Piece::Ordinal(_) => _ = (rest.next_if(is_filler), rest.next_if(is_filler)),
            Piece::Char(_) => _ = rest.next(),
            Piece::Silent | Piece::Roman(_) => {}
        }
    }
    let n = Numeric::parse(&digits)?;
    let mut n = n.apply_typmod((t.before + t.shift.unwrap_or(0)) as u16 + n.scale(), n.scale() as i16)?;
    if let Some(shift) = t.shift {
        // The factor has 16 zeros behind its digit, as in PostgreSQL 18.
        n = n.mul(&Numeric::parse(&format!("1.0000000000000000e-{shift}"))?)?;
    }
    Ok(if matches!(sign, Some('-' | '<')) { n.neg() } else { n })
}

/// Only the shortest way to write a number is valid. What follows the numeral is ignored.
fn read_roman(text: &str, t: &Template) -> Result<Numeric> {
    const LETTERS_MAX: usize = 15;
    if t.pieces.iter().filter(|piece| matches!(piece, Piece::Roman(_))).count() > 1 {
        return Err(Error::syntax("cannot use \"RN\" twice"));
    }
    if t.anchor != Anchor::None || t.plus || t.minus || t.brackets || t.point {
        return Err(Error::syntax("\"RN\" is incompatible with other formats"));
    }
    let before = t.pieces.iter().take_while(|piece| !matches!(piece, Piece::Roman(_)));
    let rest = text.chars().skip(before.filter(|piece| !matches!(piece, Piece::Silent)).count());
    let letters = rest.skip_while(|c| crate::text::is_space(*c)).map(|c| c.to_ascii_uppercase());
    let numeral: String = letters.take(LETTERS_MAX).take_while(|c| "IVXLCDM".contains(*c)).collect();
    let values =
        numeral.chars().filter_map(|c| "IVXLCDM".find(c)).map(|at| [1, 5, 10, 50, 100, 500, 1000][at]);
    // A letter before a higher one was added, but is to be subtracted.
    let (n, _) = values.fold((0, 0), |(sum, last), v| (sum + v - if last < v { 2 * last } else { 0 }, v));
    if roman(n).trim_start() != numeral {
        return Err(Error::new(crate::SqlState::INVALID_TEXT_REPRESENTATION, "invalid Roman numeral"));
    }
    Ok(n.into())
}
