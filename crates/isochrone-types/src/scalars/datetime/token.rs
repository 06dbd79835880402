//! Texts of dates, times and intervals, cut into fields. What a field means depends on those before it.

/// Most fields of a text.
const FIELDS_MAX: usize = 25;

/// What a field looks like.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// Digits, perhaps with a point.
    Number,
    /// Digits with colons between them.
    Time,
    /// Digits or letters with separators: a date, or the name of a time zone.
    Date,
    /// A sign before digits: an offset, or a number.
    Signed,
    /// Letters.
    Word,
    /// A sign before letters.
    SignedWord,
}

/// One of them, in lower case.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Field {
    pub kind: Kind,
    pub text: String,
}

struct Cursor<'a> {
    rest: &'a [u8],
    field: String,
    /// Bytes that all fields may still take.
    room: usize,
}

impl Cursor<'_> {
    fn peek(&self) -> u8 {
        self.rest.first().copied().unwrap_or(0)
    }

    /// Moves a byte to the field.
    fn take(&mut self) -> Option<()> {
        self.room = self.room.checked_sub(1).filter(|r| *r > 0)?;
        self.field.push(self.peek().to_ascii_lowercase() as char);
        self.rest = &self.rest[1..];
        Some(())
    }

    fn take_while(&mut self, ok: impl Fn(u8) -> bool) -> Option<()> {
        while !self.rest.is_empty() && ok(self.peek()) {
            self.take()?;
        }
        Some(())
    }
}

fn is_space(b: u8) -> bool {
    b.is_ascii_whitespace() || b == 0x0b
}

/// Cuts a text into fields; `None` when it cannot be one of these types, or takes more than `bytes_max`. `is_word`
/// knows the words that a number may follow without a blank.
pub(super) fn fields(text: &str, bytes_max: usize, is_word: impl Fn(&str) -> bool) -> Option<Vec<Field>> {
    let mut out = Vec::new();
    let mut c = Cursor { rest: text.as_bytes(), field: String::new(), room: bytes_max };
    let digit = |b: u8| b.is_ascii_digit();
    while !c.rest.is_empty() {
        let first = c.peek();
        if is_space(first) {
            c.rest = &c.rest[1..];
            continue;
        }
        if out.len() == FIELDS_MAX {
            return None;
        }
        let kind = match first {
            b'0'..=b'9' => {
                c.take_while(digit)?;
                number_or_date(&mut c)?
            }
            b'.' => {
                c.take()?;
                c.take_while(digit)?;
                Kind::Number
            }
            b if b.is_ascii_alphabetic() => {
                c.take_while(|b| b.is_ascii_alphabetic())?;
                let next = c.peek();
                let more =
                    matches!(next, b'-' | b'/' | b'.') || (next == b'+' || digit(next)) && !is_word(&c.field);
                if more {
                    c.take()?;
                    c.take_while(|b| {
                        b.is_ascii_alphanumeric() || matches!(b, b'+' | b'-' | b'/' | b'_' | b'.' | b':')
                    })?;
                    Kind::Date
                } else {
                    Kind::Word
                }
            }
            b'+' | b'-' => {
                c.take()?;
                while is_space(c.peek()) {
                    c.rest = &c.rest[1..];
                }
                if digit(c.peek()) {
                    c.take_while(|b| digit(b) || matches!(b, b':' | b'.' | b'-'))?;
                    Kind::Signed
                } else if c.peek().is_ascii_alphabetic() {
                    c.take_while(|b| b.is_ascii_alphabetic())?;
                    Kind::SignedWord
                } else {
                    return None;
                }
            }
            // Other signs only part fields.
            b if b.is_ascii_punctuation() => {
                c.rest = &c.rest[1..];
                continue;
            }
            _ => return None,
        };
        out.push(Field { kind, text: std::mem::take(&mut c.field) });
        c.room = c.room.checked_sub(1)?;
    }
    Some(out)
}

/// Goes on after leading digits.
fn number_or_date(c: &mut Cursor<'_>) -> Option<Kind> {
    let digit = |b: u8| b.is_ascii_digit();
    let separator = c.peek();
    Some(match separator {
        b':' => {
            c.take_while(|b| digit(b) || matches!(b, b':' | b'.'))?;
            Kind::Time
        }
        b'-' | b'/' | b'.' => {
            c.take()?;
            if digit(c.peek()) {
                c.take_while(digit)?;
                if c.peek() == separator {
                    c.take_while(|b| digit(b) || b == separator)?;
                    Kind::Date
                } else if separator == b'.' {
                    Kind::Number
                } else {
                    Kind::Date
                }
            } else {
                c.take_while(|b| b.is_ascii_alphanumeric() || b == separator)?;
                Kind::Date
            }
        }
        _ => Kind::Number,
    })
}
