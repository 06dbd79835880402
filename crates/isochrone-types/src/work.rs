//! Work on large values: what grows is charged to the node's memory first, and looks at the interrupt as it grows.
//!
//! Between two looks a function does a bounded step, one pass at the speed of memory (a copy, a comparison), or one
//! operation on numerics. Failure: 57014 when the statement is to end, 53200 without room, 54000 past the limits.

use isochrone_base::memory::Account;

use crate::function::RESULT_BYTES_MAX;
use crate::{Datum, Error, Result, Settings, SqlState};

/// Bytes that are worked on between two looks at the interrupt.
pub(crate) const STEP_BYTES: usize = 64 << 10;
/// From here on a value is asked room for before it is made, in bytes.
pub(crate) const LARGE_BYTES: usize = 1 << 20;

/// Memory that one call holds until it returns. Costs nothing below a mebibyte.
pub(crate) struct Room<'a> {
    pub settings: &'a Settings,
    held: usize,
    granted: usize,
    account: Option<Account>,
}

impl<'a> Room<'a> {
    pub fn new(settings: &'a Settings) -> Room<'a> {
        Room { settings, held: 0, granted: LARGE_BYTES, account: None }
    }

    #[inline]
    pub fn grow(&mut self, bytes: usize) -> Result<()> {
        self.held = self.held.saturating_add(bytes);
        if self.held > self.granted {
            self.granted = self.held.saturating_add(LARGE_BYTES);
            self.account.get_or_insert_with(|| self.settings.memory.account()).set(self.granted)?;
        }
        self.settings.interrupt.check()
    }
}

/// Is there room for a value of so many bytes that is made at once?
#[inline]
pub(crate) fn admit(bytes: usize, settings: &Settings) -> Result<()> {
    if bytes >= LARGE_BYTES {
        settings.interrupt.check()?;
        settings.memory.admit(bytes)?;
    }
    Ok(())
}

/// Makes room for more bytes in a buffer of the caller's. Small buffers never fail.
#[inline]
pub(crate) fn reserve(out: &mut Vec<u8>, more: usize, settings: &Settings) -> Result<()> {
    /// Longest text form, as in PostgreSQL.
    const BYTES_MAX: usize = 1 << 30;
    let needed = out.len() + more;
    if needed < STEP_BYTES {
        return Ok(());
    }
    if needed > BYTES_MAX {
        return Err(too_long(BYTES_MAX));
    }
    if needed > out.capacity() {
        let capacity = needed.max(out.capacity() / 2 * 3);
        admit(capacity, settings)?;
        out.reserve_exact(capacity - out.len());
    }
    settings.interrupt.check()
}

#[cold]
fn too_long(max: usize) -> Error {
    Error::new(
        SqlState::PROGRAM_LIMIT_EXCEEDED,
        format!("requested length too large: a string has at most {max} bytes"),
    )
}

/// Refuses a result that would be too long, before it is made. 54000.
#[inline]
pub(crate) fn check_length(bytes: usize) -> Result<usize> {
    if bytes > RESULT_BYTES_MAX { Err(too_long(RESULT_BYTES_MAX)) } else { Ok(bytes) }
}

/// A text in pieces of about [`STEP_BYTES`].
pub(crate) fn pieces(mut s: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let piece;
        (piece, s) = s.split_at(s.floor_char_boundary(STEP_BYTES));
        (!piece.is_empty()).then_some(piece)
    })
}

/// The byte at which `needle` first stands in `s`.
pub(crate) fn find(s: &str, needle: &str, settings: &Settings) -> Result<Option<usize>> {
    let mut from = 0;
    while s.len() - from >= needle.len() {
        settings.interrupt.check()?;
        let next = s.ceil_char_boundary(from + STEP_BYTES.max(needle.len()));
        if let Some(at) = s[from..s.ceil_char_boundary(next + needle.len())].find(needle) {
            return Ok(Some(from + at));
        }
        from = next;
    }
    Ok(None)
}

/// The parts of `s` between separators. An empty separator parts nothing.
pub(crate) fn split<'a>(
    s: &'a str,
    separator: &'a str,
    settings: &'a Settings,
) -> impl Iterator<Item = Result<&'a str>> {
    let mut rest = Some(s);
    std::iter::from_fn(move || {
        let s = rest.take()?;
        let found = if separator.is_empty() { Ok(None) } else { find(s, separator, settings) };
        Some(found.map(|at| {
            rest = at.map(|at| &s[at + separator.len()..]);
            &s[..at.unwrap_or(s.len())]
        }))
    })
}

/// A text result as it grows.
pub(crate) struct Text<'a> {
    text: String,
    pub room: Room<'a>,
}

impl<'a> Text<'a> {
    pub fn new(settings: &'a Settings) -> Text<'a> {
        Text { text: String::new(), room: Room::new(settings) }
    }

    #[inline]
    pub fn push(&mut self, s: &str) -> Result<()> {
        check_length(self.text.len() + s.len())?;
        self.room.grow(s.len())?;
        if s.len() <= STEP_BYTES {
            self.text.push_str(s);
            return Ok(());
        }
        self.text.reserve(s.len());
        pieces(s).try_for_each(|piece| {
            self.text.push_str(piece);
            self.room.grow(0)
        })
    }

    #[inline]
    pub fn push_char(&mut self, c: char) -> Result<()> {
        self.push(c.encode_utf8(&mut [0; 4]))
    }

    /// Appends what `f` makes of each piece of `s`.
    pub fn push_mapped(&mut self, s: &str, mut f: impl FnMut(&str) -> String) -> Result<()> {
        pieces(s).try_for_each(|piece| self.push(&f(piece)))
    }

    pub fn push_repeated(&mut self, s: &str, times: usize) -> Result<()> {
        let bytes = check_length(s.len().saturating_mul(times))?;
        if bytes == 0 {
            return Ok(());
        }
        admit(2 * bytes, self.room.settings)?;
        self.text.reserve(bytes);
        let each = (STEP_BYTES / s.len()).clamp(1, times);
        let block = if each > 1 { &s.repeat(each) } else { s };
        (0..times / each).try_for_each(|_| self.push(block))?;
        self.push(&block[..times % each * s.len()])
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn truncate(&mut self, bytes: usize) {
        self.room.held -= self.text.len() - bytes;
        self.text.truncate(bytes);
    }

    /// The text as values hold it, which is a copy.
    pub fn shared(self) -> Result<std::sync::Arc<str>> {
        admit(self.text.len(), self.room.settings)?;
        Ok(self.text.into())
    }

    pub fn finish(self) -> Result<Datum> {
        self.shared().map(Datum::Text)
    }
}
