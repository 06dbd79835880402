//! Client encodings. Text is UTF-8 inside the server and is converted where it enters and leaves.
//!
//! Failure: 22021 for bytes that are no text in their encoding, 22P05 for a character that the other side lacks.
//! The tables are those of the WHATWG Encoding Standard, with [`corrections`] where PostgreSQL's differ.

mod corrections;

use std::borrow::Cow;

use encoding_rs as rs;

use self::corrections::{Corrections, code_of};
use crate::{Error, Result, SqlState};

/// An encoding; the default is UTF8.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Encoding(u8);

#[derive(Clone, Copy)]
enum Conversion {
    Utf8,
    /// A part of ISO 8859: a byte below 0xa0 is its own code point, and the table has the rest.
    Iso(&'static rs::Encoding),
    Table(&'static rs::Encoding),
    Corrected(&'static rs::Encoding, &'static Corrections),
}
use Conversion::{Corrected, Iso, Table, Utf8};

/// PostgreSQL's name, number and aliases. SQL_ASCII converts nothing, so its input must be UTF-8.
static ENCODINGS: &[(&str, i32, &str, Conversion)] = &[
    ("UTF8", 6, "unicode", Utf8),
    ("SQL_ASCII", 0, "", Utf8),
    ("LATIN1", 8, "iso88591", Iso(&rs::WINDOWS_1252_INIT)),
    ("LATIN2", 9, "iso88592", Iso(&rs::ISO_8859_2_INIT)),
    ("LATIN3", 10, "iso88593", Iso(&rs::ISO_8859_3_INIT)),
    ("LATIN4", 11, "iso88594", Iso(&rs::ISO_8859_4_INIT)),
    ("LATIN5", 12, "iso88599", Iso(&rs::WINDOWS_1254_INIT)),
    ("LATIN6", 13, "iso885910", Iso(&rs::ISO_8859_10_INIT)),
    ("LATIN7", 14, "iso885913", Iso(&rs::ISO_8859_13_INIT)),
    ("LATIN8", 15, "iso885914", Iso(&rs::ISO_8859_14_INIT)),
    ("LATIN9", 16, "iso885915", Iso(&rs::ISO_8859_15_INIT)),
    ("LATIN10", 17, "iso885916", Iso(&rs::ISO_8859_16_INIT)),
    ("ISO_8859_5", 25, "", Iso(&rs::ISO_8859_5_INIT)),
    ("ISO_8859_6", 26, "", Iso(&rs::ISO_8859_6_INIT)),
    ("ISO_8859_7", 27, "", Iso(&rs::ISO_8859_7_INIT)),
    ("ISO_8859_8", 28, "", Iso(&rs::ISO_8859_8_INIT)),
    ("WIN874", 21, "windows874", Table(&rs::WINDOWS_874_INIT)),
    ("WIN1250", 29, "windows1250", Table(&rs::WINDOWS_1250_INIT)),
    ("WIN1251", 23, "windows1251 win", Table(&rs::WINDOWS_1251_INIT)),
    ("WIN1252", 24, "windows1252", Table(&rs::WINDOWS_1252_INIT)),
    ("WIN1253", 30, "windows1253", Table(&rs::WINDOWS_1253_INIT)),
    ("WIN1254", 31, "windows1254", Table(&rs::WINDOWS_1254_INIT)),
    ("WIN1255", 32, "windows1255", Table(&rs::WINDOWS_1255_INIT)),
    ("WIN1256", 18, "windows1256", Table(&rs::WINDOWS_1256_INIT)),
    ("WIN1257", 33, "windows1257", Table(&rs::WINDOWS_1257_INIT)),
    ("WIN1258", 19, "windows1258", Table(&rs::WINDOWS_1258_INIT)),
    ("WIN866", 20, "windows866 alt", Table(&rs::IBM866_INIT)),
    ("KOI8R", 22, "koi8", Table(&rs::KOI8_R_INIT)),
    ("KOI8U", 34, "", Corrected(&rs::KOI8_U_INIT, &corrections::KOI8U)),
    ("EUC_JP", 1, "", Corrected(&rs::EUC_JP_INIT, &corrections::EUC_JP)),
    ("EUC_CN", 2, "", Corrected(&rs::GBK_INIT, &corrections::EUC_CN)),
    ("EUC_KR", 3, "", Corrected(&rs::EUC_KR_INIT, &corrections::EUC_KR)),
    ("SJIS", 35, "shiftjis mskanji win932 windows932", Corrected(&rs::SHIFT_JIS_INIT, &corrections::SJIS)),
    ("BIG5", 36, "win950 windows950", Corrected(&rs::BIG5_INIT, &corrections::BIG5)),
    ("GBK", 37, "win936 windows936", Table(&rs::GBK_INIT)),
    ("UHC", 38, "win949 windows949", Table(&rs::EUC_KR_INIT)),
    ("GB18030", 39, "", Corrected(&rs::GB18030_INIT, &corrections::GB18030)),
];
/// PostgreSQL's other encodings.
const MISSING: [&str; 5] = ["euctw", "eucjis2004", "shiftjis2004", "johab", "muleinternal"];

fn fold(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).take(64).collect::<String>().to_ascii_lowercase()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("0x{b:02x}")).collect::<Vec<_>>().join(" ")
}

/// The tables fill the gaps of Windows code pages with these.
fn is_c1(c: char) -> bool {
    ('\u{80}'..'\u{a0}').contains(&c)
}

/// The length of the character that these bytes begin with, if they are valid.
fn character_bytes(table: &'static rs::Encoding, bytes: &[u8]) -> usize {
    match bytes {
        _ if table.is_single_byte() => 1,
        [..=0x80, ..] => 1,
        [0xa1..=0xdf, ..] if table == rs::SHIFT_JIS => 1,
        [0x8f, ..] if table == rs::EUC_JP => 3,
        [_, b'0'..=b'9', ..] => 4,
        _ => 2,
    }
}

impl Encoding {
    /// The server's own.
    pub const UTF8: Encoding = Encoding(0);

    /// By name, whatever its case and punctuation. 22023 for an unknown one, 0A000 for one that only PostgreSQL has.
    pub fn named(name: &str) -> Result<Encoding> {
        let plain = fold(name);
        match ENCODINGS.iter().position(|e| fold(e.0) == plain || e.2.split_whitespace().any(|a| a == plain))
        {
            Some(at) => Ok(Encoding(at as u8)),
            None if MISSING.contains(&plain.as_str()) => {
                Err(Error::unsupported(format!("encoding \"{name}\"")))
            }
            None => Err(Error::invalid_parameter(format!("invalid encoding name \"{name}\""))),
        }
    }

    /// By its number in PostgreSQL's catalog.
    pub fn from_number(number: i64) -> Option<Encoding> {
        ENCODINGS.iter().position(|e| i64::from(e.1) == number).map(|at| Encoding(at as u8))
    }

    /// Its canonical name.
    pub fn name(self) -> &'static str {
        ENCODINGS[usize::from(self.0)].0
    }

    /// Its number in PostgreSQL's catalog.
    pub fn number(self) -> i32 {
        ENCODINGS[usize::from(self.0)].1
    }

    /// Are its bytes other than the server's?
    #[inline]
    pub fn converts(self) -> bool {
        self.0 > 1
    }

    /// The text of these bytes, at most three times as long. A zero byte is 22021.
    pub fn decode(self, bytes: &[u8]) -> Result<Cow<'_, str>> {
        if bytes.contains(&0) {
            return Err(self.invalid(&[0]));
        }
        let (table, corrections) = match ENCODINGS[usize::from(self.0)].3 {
            Utf8 => return utf8(bytes).map(Cow::Borrowed),
            Iso(table) => return self.look_up(table, true, bytes),
            Table(table) => return self.look_up(table, false, bytes),
            Corrected(table, _) if bytes.is_ascii() => return self.look_up(table, false, bytes),
            Corrected(table, corrections) => (table, corrections),
        };
        // The bytes before `done` are in the text.
        let (mut text, mut done, mut at) = (Cow::default(), 0, 0);
        while let Some(code) = bytes.get(at..at + character_bytes(table, &bytes[at..])) {
            if let Some(c) = corrections.read(code_of(code)) {
                if c == char::REPLACEMENT_CHARACTER {
                    return Err(self.untranslatable(code, Encoding::UTF8));
                }
                text += self.look_up(table, false, &bytes[done..at])?;
                text.to_mut().push(c);
                done = at + code.len();
            }
            at += code.len();
        }
        Ok(text + self.look_up(table, false, &bytes[done..])?)
    }

    fn look_up<'a>(self, table: &'static rs::Encoding, iso: bool, bytes: &'a [u8]) -> Result<Cow<'a, str>> {
        if !table.is_single_byte() || bytes.is_ascii() {
            return table.decode_without_bom_handling_and_without_replacement(bytes).ok_or_else(|| {
                let text = format!("invalid byte sequence for encoding \"{}\"", self.name());
                Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, text)
            });
        }
        let character = |(c, &byte): (char, &u8)| match c {
            _ if iso && byte < 0xa0 => Ok(char::from(byte)),
            c if c == char::REPLACEMENT_CHARACTER || is_c1(c) => {
                Err(self.untranslatable(&[byte], Encoding::UTF8))
            }
            c => Ok(c),
        };
        table.decode_without_bom_handling(bytes).0.chars().zip(bytes).map(character).collect()
    }

    /// Converts the UTF-8 text at `out[from..]` in place. After an error that part is incomplete.
    #[inline]
    pub fn encode_tail(self, out: &mut Vec<u8>, from: usize) -> Result<()> {
        if self.converts() { self.convert(out, from, false) } else { Ok(()) }
    }

    /// As [`Encoding::encode_tail`], with `?` for what the encoding lacks: for messages, which must not fail.
    pub fn encode_tail_lossy(self, out: &mut Vec<u8>, from: usize) {
        let _never = self.convert(out, from, true);
    }

    fn convert(self, out: &mut Vec<u8>, from: usize, lossy: bool) -> Result<()> {
        let (table, iso, corrections) = match ENCODINGS[usize::from(self.0)].3 {
            Utf8 => return Ok(()),
            _ if out[from..].is_ascii() => return Ok(()),
            Iso(table) => (table, true, &corrections::NONE),
            Table(table) => (table, false, &corrections::NONE),
            Corrected(table, corrections) => (table, false, corrections),
        };
        let (text, mut encoder) = (out.split_off(from), table.new_encoder());
        let (mut source, mut target) = ([0; 4], [0; 8]);
        for c in String::from_utf8_lossy(&text).chars() {
            if c.is_ascii() || iso && is_c1(c) {
                out.push(c as u8);
                continue;
            }
            let source = c.encode_utf8(&mut source);
            let (_, _, n) = encoder.encode_from_utf8_without_replacement(source, &mut target, false);
            // No character may turn into ASCII, as the yen sign would into a backslash.
            let is_known = n > 0 && target[0] >= if iso { 0xa0 } else { 0x80 } && !(n == 1 && is_c1(c));
            if let Some(code) = corrections.write(c, is_known.then(|| code_of(&target[..n]))) {
                out.extend(code.to_be_bytes().into_iter().skip_while(|byte| *byte == 0));
            } else if lossy {
                out.push(b'?');
            } else {
                return Err(Encoding::UTF8.untranslatable(source.as_bytes(), self));
            }
        }
        Ok(())
    }

    fn invalid(self, bytes: &[u8]) -> Error {
        let text = format!("invalid byte sequence for encoding \"{}\": {}", self.name(), hex(bytes));
        Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, text)
    }

    fn untranslatable(self, bytes: &[u8], to: Encoding) -> Error {
        let (bytes, from, to) = (hex(bytes), self.name(), to.name());
        let text = format!(
            "character with byte sequence {bytes} in encoding \"{from}\" has no equivalent in encoding \"{to}\""
        );
        Error::new(SqlState::UNTRANSLATABLE_CHARACTER, text)
    }
}

fn utf8(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|e| {
        let rest = &bytes[e.valid_up_to()..];
        let announced = Some(rest[0].leading_ones() as usize).filter(|n| (2..=4).contains(n)).unwrap_or(1);
        Encoding::UTF8.invalid(&rest[..announced.min(rest.len())])
    })
}
