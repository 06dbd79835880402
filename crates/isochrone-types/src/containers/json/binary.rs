//! The binary form of `jsonb`: its canonical text, and a directory in which a key or a position is found without a scan.
//!
//!     text | members | containers | length of the text, number of containers | width
//!
//! The directory lists the arrays and objects of at least [`LISTED_BYTES_MIN`], in the order of their ends. `containers`
//! has the end of each, and where its part of `members` ends. That part has the offset of each member from its
//! container's start. Keys are in order, so a binary search finds them.
//!
//! A number has `width` digits of seven bits, so the whole is a string. No JSON text ends with such a byte as `width`. A
//! small value has no directory, nor has one that was stored before cluster version 4. Those are scanned.
//!
//! Failure: XX001 for a directory that does not fit its text.

use std::cmp::Ordering;
use std::ops::{Deref, Range};
use std::sync::Arc;

use super::{Member, read};
use crate::{Datum, Error, Result, Settings};

/// A smaller container is scanned about as fast as it is looked up.
const LISTED_BYTES_MIN: usize = 96;
/// Enough for 32 GiB.
const WIDTH_MAX: usize = 5;

/// A value of `jsonb`. It dereferences to its text.
#[derive(Clone)]
pub struct Jsonb(Arc<str>);

#[cold]
fn damaged() -> Error {
    Error::corrupted("the directory of a jsonb value does not fit its text")
}

#[inline]
fn number(digits: &[u8]) -> usize {
    digits.iter().fold(0, |n, digit| n << 7 | usize::from(*digit))
}

fn push_number(out: &mut String, n: usize, width: usize) {
    out.extend((0..width).rev().map(|place| char::from((n >> (7 * place)) as u8 & 0x7f)));
}

/// The position of the quote that ends the string which begins at `at`.
#[inline]
fn string_end(text: &[u8], mut at: usize) -> usize {
    at += 1;
    while let Some(next) = text.get(at..).and_then(|rest| rest.iter().position(|b| matches!(b, b'"' | b'\\')))
    {
        at += next;
        if text[at] == b'"' {
            return at;
        }
        at += 2;
    }
    text.len()
}

impl Jsonb {
    /// Of bytes that [`Jsonb::stored`] or the text has given.
    #[inline]
    pub(crate) fn from_stored(stored: &str) -> Result<Jsonb> {
        Directory::read(stored).ok_or_else(damaged).map(|_| Jsonb(stored.into()))
    }

    /// Of a program's text, which ought to be canonical but is not checked.
    pub fn from_unchecked(text: &str) -> Jsonb {
        match read::jsonb(text, &Settings::default()) {
            Ok(Datum::Jsonb(value)) => value,
            _ => Jsonb(text.trim_end_matches(|c: char| c.is_ascii_control()).into()),
        }
    }

    /// The text and the directory.
    #[inline]
    pub(crate) fn stored(&self) -> &str {
        &self.0
    }

    /// A string that begins with the text.
    pub fn shared(&self) -> Arc<str> {
        self.0.clone()
    }

    #[inline]
    pub(crate) fn directory(&self) -> Directory<'_> {
        Directory::read(&self.0).unwrap_or_default()
    }

    fn assemble(
        text: &str,
        members: &str,
        containers: impl ExactSizeIterator<Item = [usize; 2]>,
        width: usize,
    ) -> Jsonb {
        let count = containers.len();
        let mut out = String::with_capacity(text.len() + members.len() + 2 * (count + 1) * width + 1);
        out.push_str(text);
        out.push_str(members);
        containers.chain([[text.len(), count]]).flatten().for_each(|n| push_number(&mut out, n, width));
        out.push(char::from(width as u8));
        Jsonb(out.into())
    }
}

impl From<&str> for Jsonb {
    /// Of canonical text.
    fn from(text: &str) -> Jsonb {
        if text.len() < LISTED_BYTES_MIN || !text.starts_with(['[', '{']) {
            return Jsonb(text.into());
        }
        let (bytes, width) = (text.as_bytes(), text.len().ilog2() as usize / 7 + 1);
        // The start of each open container, and where its offsets begin among those that are pending.
        let (mut open, mut pending) = (Vec::<(usize, usize)>::new(), String::new());
        let (mut members, mut containers, mut at) = (String::new(), Vec::new(), 0);
        while let Some(byte) = bytes.get(at) {
            match byte {
                b'"' => at = string_end(bytes, at),
                b'[' | b'{' => {
                    open.push((at, pending.len()));
                    push_number(&mut pending, 1, width);
                }
                b',' if let Some((start, _)) = open.last() => {
                    push_number(&mut pending, at + 2 - start, width)
                }
                b']' | b'}' if let Some((start, first)) = open.pop() => {
                    if at + 1 - start >= LISTED_BYTES_MIN {
                        members.push_str(&pending[first..]);
                        containers.push([at + 1, members.len() / width]);
                    }
                    pending.truncate(first);
                }
                _ => {}
            }
            at += 1;
        }
        Jsonb::assemble(text, &members, containers.into_iter(), width)
    }
}

impl Deref for Jsonb {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        self.directory().text
    }
}

impl PartialEq for Jsonb {
    /// Are they written alike?
    fn eq(&self, other: &Jsonb) -> bool {
        **self == **other
    }
}

impl std::fmt::Debug for Jsonb {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (**self).fmt(f)
    }
}

/// The directory of a document. It may list nothing.
#[derive(Clone, Copy, Default)]
pub(crate) struct Directory<'a> {
    text: &'a str,
    members: &'a str,
    containers: &'a [u8],
    width: usize,
}

impl<'a> Directory<'a> {
    /// That of `json` is empty.
    #[inline]
    pub fn of(document: &'a Datum) -> Directory<'a> {
        if let Datum::Jsonb(value) = document { value.directory() } else { Directory::default() }
    }

    #[inline]
    fn read(stored: &'a str) -> Option<Directory<'a>> {
        let Some(width @ 1..=WIDTH_MAX) = stored.as_bytes().last().copied().map(usize::from) else {
            return Some(Directory { text: stored, ..Directory::default() });
        };
        let (rest, trailer) = stored.split_at_checked(stored.len().checked_sub(2 * width + 1)?)?;
        let [length, count] = [0, width].map(|at| number(&trailer.as_bytes()[at..at + width]));
        let (text, rest) = rest.split_at_checked(length)?;
        let (members, containers) =
            rest.split_at_checked(rest.len().checked_sub(count.checked_mul(2 * width)?)?)?;
        Some(Directory { text, members, containers: containers.as_bytes(), width })
    }

    /// The end of the n-th container, and that of its members.
    #[inline]
    fn container(&self, n: usize) -> [usize; 2] {
        [2 * n, 2 * n + 1].map(|at| number(&self.containers[at * self.width..][..self.width]))
    }

    /// How many containers end at or before this offset.
    #[inline]
    fn ended_by(&self, offset: usize) -> usize {
        let (mut low, mut high) = (0, self.containers.len() / (2 * self.width));
        while low < high {
            let middle = low.midpoint(high);
            if self.container(middle)[0] <= offset { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// The number of the first member of some containers, and their offsets.
    #[inline]
    fn offsets(&self, containers: Range<usize>) -> Option<(usize, &'a str)> {
        let [first, end] =
            [containers.start, containers.end].map(|n| n.checked_sub(1).map_or(0, |n| self.container(n)[1]));
        Some((first, self.members.get(first * self.width..end * self.width)?))
    }

    /// Of a value in the document that is a listed container: its offset and its number.
    #[inline]
    fn locate(&self, value: &str) -> Option<(usize, usize)> {
        if value.len() < LISTED_BYTES_MIN || self.containers.is_empty() {
            return None;
        }
        let start = value.as_ptr().addr().checked_sub(self.text.as_ptr().addr())?;
        let n = self.ended_by(start + value.len()).checked_sub(1)?;
        (self.container(n)[0] == start + value.len()).then_some((start, n))
    }

    /// The members of a value in the document, if they are listed.
    #[inline]
    pub fn members(&self, value: &'a str) -> Option<Listed<'a>> {
        let (_, n) = self.locate(value)?;
        Some(Listed { container: value, offsets: self.offsets(n..n + 1)?.1.as_bytes(), width: self.width })
    }

    /// A value in the document, with its part of the directory.
    pub fn part(&self, value: &str) -> Jsonb {
        let copied = self.locate(value).and_then(|(start, n)| {
            let inner = self.ended_by(start)..n + 1;
            let (first, members) = self.offsets(inner.clone())?;
            let moved = |[end, last]: [usize; 2]| [end.saturating_sub(start), last.saturating_sub(first)];
            Some(Jsonb::assemble(value, members, inner.map(|n| moved(self.container(n))), self.width))
        });
        copied.unwrap_or_else(|| Jsonb(value.into()))
    }
}

/// The members of one array or object.
pub(crate) struct Listed<'a> {
    container: &'a str,
    offsets: &'a [u8],
    width: usize,
}

impl<'a> Listed<'a> {
    pub fn len(&self) -> usize {
        self.offsets.len() / self.width
    }

    /// One of those below [`Listed::len`].
    #[inline]
    pub fn get(&self, n: usize) -> Result<Member<'a>> {
        let offset = |n: usize| self.offsets.get(n * self.width..(n + 1) * self.width).map(number);
        let end = offset(n + 1).map_or(self.container.len() - 1, |next| next.saturating_sub(", ".len()));
        let member = offset(n).and_then(|start| self.container.get(start..end)).ok_or_else(damaged)?;
        if self.container.starts_with('[') {
            return Ok(Member { key: "", value: member });
        }
        let (key, rest) =
            member.split_at_checked(string_end(member.as_bytes(), 0) + 1).ok_or_else(damaged)?;
        Ok(Member { key, value: rest.strip_prefix(": ").ok_or_else(damaged)? })
    }

    /// The value of a key in an object.
    pub fn field(&self, key: &str, settings: &Settings) -> Result<Option<&'a str>> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            let member = self.get(middle)?;
            let found = read::string(member.key, settings)?;
            match (found.len(), &*found).cmp(&(key.len(), key)) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(Some(member.value)),
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::containers::json::{Kind, members};

    fn documents() -> impl Strategy<Value = String> {
        let string = r#""([a-c,:\[\]{}é ]|\\"|\\\\|\\n){0,40}""#;
        prop_oneof!["-?[1-9][0-9]{0,3}", "null|true", string].prop_recursive(4, 400, 30, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..30).prop_map(|all| format!("[{}]", all.join(","))),
                prop::collection::vec((string, inner), 0..30).prop_map(|all| {
                    format!("{{{}}}", Vec::from_iter(all.iter().map(|(k, v)| format!("{k}:{v}"))).join(","))
                }),
            ]
        })
    }

    fn agrees_with_a_scan(value: &Jsonb, settings: &Settings) {
        let (directory, text) = (value.directory(), &**value);
        let listed = directory.members(text);
        assert_eq!(listed.is_some(), text.len() >= LISTED_BYTES_MIN && !Kind::of(text).is_scalar());
        let Some(listed) = listed else { return };
        let scanned: Vec<Member> = members(text, &settings.interrupt).collect::<Result<_>>().unwrap();
        assert_eq!(listed.len(), scanned.len());
        for (n, member) in scanned.into_iter().enumerate() {
            assert_eq!(listed.get(n).map(|m| (m.key, m.value)).unwrap(), (member.key, member.value));
            if !member.key.is_empty() {
                let key = read::string(member.key, settings).unwrap();
                assert_eq!(listed.field(&key, settings).unwrap(), Some(member.value));
                assert_eq!(listed.field(&format!("{key}z"), settings).unwrap(), None);
            }
            let part = directory.part(member.value);
            assert_eq!(&*part, member.value);
            agrees_with_a_scan(&part, settings);
        }
    }

    proptest! {
        #[test]
        fn the_directory_finds_what_a_scan_finds(text in documents()) {
            let settings = Settings::default();
            let Datum::Jsonb(value) = read::jsonb(&text, &settings).unwrap() else { unreachable!() };
            agrees_with_a_scan(&Jsonb::from_stored(value.stored()).unwrap(), &settings);
        }

        #[test]
        fn a_damaged_directory_causes_no_panic(text in documents(), back in 1..200usize, byte in 0..128u8) {
            let settings = Settings::default();
            let Datum::Jsonb(value) = read::jsonb(&text, &settings).unwrap() else { unreachable!() };
            let mut stored = value.stored().as_bytes().to_vec();
            if let Some(at) = stored.len().checked_sub(back).filter(|at| *at >= value.len()) {
                stored[at] = byte;
            }
            let Ok(value) = Jsonb::from_stored(std::str::from_utf8(&stored).unwrap()) else { return Ok(()) };
            let (directory, listed) = (value.directory(), value.directory().members(&value));
            for member in listed.iter().flat_map(|listed| (0..listed.len()).flat_map(|n| listed.get(n))) {
                prop_assert_eq!(&*directory.part(member.value), member.value);
            }
        }
    }
}
