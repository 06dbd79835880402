//! The text, csv and binary forms of COPY: bytes to fields and values to lines.
//!
//! [`CopyReader`] takes the data as it comes, in pieces cut anywhere, and gives one row of raw fields at a time;
//! [`CopyWriter`] appends one line per row. Neither knows tables: types and defaults are the session's.
//!
//! Failure: 22P04 with the line for rows that do not fit, 22021 for bytes that are not text, 54000 for a line over
//! [`LINE_BYTES_MAX`].

mod binary;
mod on_error;

use isochrone_catalog::settings::parse_bool;
use isochrone_types::text::write_text;
use isochrone_types::{Datum, Encoding, Error, Settings, SqlState, Type};

pub use self::on_error::{OnError, Verbosity};

/// Longest line (csv: record) taken.
pub const LINE_BYTES_MAX: usize = 64 << 20;

/// What stands in the options of COPY.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopyOptions {
    /// csv rather than text.
    pub csv: bool,
    /// Between fields.
    pub delimiter: u8,
    /// What NULL looks like.
    pub null: String,
    /// What stands for the default of a column.
    pub default: Option<String>,
    /// What becomes of rows with bad values.
    pub on_error: OnError,
    /// A line of names comes first.
    pub header: bool,
    /// And it must match the columns.
    pub header_match: bool,
    /// csv: around fields.
    pub quote: u8,
    /// csv: before a quote in quotes.
    pub escape: u8,
    /// Accepted: rows are visible to all at once here anyway.
    pub freeze: bool,
    /// Binary rather than text.
    pub binary: bool,
    /// A Parquet file, which is binary too. [`CopyReader`] and [`CopyWriter`] are not for it.
    pub parquet: bool,
    /// Of text and csv; `None` is the client's, until [`CopyOptions::resolve`].
    pub encoding: Option<Encoding>,
    /// csv: columns that are always quoted.
    pub force_quote: Forced,
    /// csv: columns where the NULL string is NULL even in quotes.
    pub force_null: Forced,
    /// csv: columns where it is text even without quotes.
    pub force_not_null: Forced,
}

/// The columns of a FORCE option.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Forced {
    /// As written; an empty list is `*`.
    pub named: Option<Vec<String>>,
    /// By position in the data.
    flags: Vec<bool>,
}

impl Forced {
    fn has(&self, field: usize) -> bool {
        self.flags.get(field) == Some(&true)
    }
}

impl Default for CopyOptions {
    fn default() -> CopyOptions {
        CopyOptions {
            csv: false,
            delimiter: b'\t',
            null: "\\N".to_string(),
            default: None,
            on_error: OnError::default(),
            header: false,
            header_match: false,
            quote: b'"',
            escape: b'"',
            freeze: false,
            binary: false,
            parquet: false,
            encoding: None,
            force_quote: Forced::default(),
            force_null: Forced::default(),
            force_not_null: Forced::default(),
        }
    }
}

fn one_byte(name: &str, value: &str) -> Result<u8, Error> {
    match value.as_bytes() {
        [b] if *b != b'\n' && *b != b'\r' => Ok(*b),
        [_] => Err(Error::invalid_parameter(format!("COPY {name} cannot be newline or carriage return"))),
        _ => Err(Error::unsupported(format!("COPY {name} of more than one byte"))),
    }
}

impl CopyOptions {
    /// The options for data of these columns in this session. 42703 for a FORCE option that names another column.
    pub fn resolve(&self, columns: &[String], settings: &Settings) -> Result<CopyOptions, Error> {
        let mut options = self.clone();
        options.encoding =
            Some(self.encoding.unwrap_or(settings.client_encoding)).filter(|e| e.converts() && !self.binary);
        for forced in [&mut options.force_quote, &mut options.force_null, &mut options.force_not_null] {
            let Some(named) = &forced.named else { continue };
            forced.flags = vec![named.is_empty(); columns.len()];
            for name in named {
                settings.interrupt.check()?;
                let at = columns.iter().position(|c| c == name).ok_or_else(|| {
                    Error::new(
                        SqlState::UNDEFINED_COLUMN,
                        format!("column \"{name}\" not referenced by COPY"),
                    )
                })?;
                forced.flags[at] = true;
            }
        }
        Ok(options)
    }

    /// Takes the options as written: names in lower case with their values.
    pub fn set_all(&mut self, given: &[(String, String)], from: bool) -> Result<(), Error> {
        for (i, (name, _)) in given.iter().enumerate() {
            if given[..i].iter().any(|(n, _)| n == name) {
                return Err(Error::syntax("conflicting or redundant options"));
            }
        }
        let get = |name: &str| given.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str());
        let boolean = |name: &str| match get(name) {
            None => Ok(false),
            Some(v) => parse_bool(v).ok_or_else(|| Error::syntax(format!("{name} requires a Boolean value"))),
        };
        match get("format") {
            None | Some("text") => {}
            Some("csv") => {
                self.csv = true;
                self.delimiter = b',';
                self.null = String::new();
            }
            Some("binary") => self.binary = true,
            Some("parquet") => {
                (self.binary, self.parquet) = (true, true);
                let applies = |name: &str, value: &str| {
                    matches!(name, "format" | "freeze")
                        || name == "on_error" && value.eq_ignore_ascii_case("stop")
                };
                if let Some((name, _)) = given.iter().find(|(name, value)| !applies(name, value)) {
                    return Err(Error::unsupported(format!(
                        "COPY {} with Parquet",
                        name.to_ascii_uppercase()
                    )));
                }
            }
            Some(other) => {
                return Err(Error::invalid_parameter(format!("COPY format \"{other}\" not recognized")));
            }
        }
        for (name, value) in given {
            match name.as_str() {
                "format" | "on_error" | "reject_limit" | "log_verbosity" => {}
                "delimiter" | "null" | "default" if self.binary => {
                    return Err(Error::syntax(format!(
                        "cannot specify {} in BINARY mode",
                        name.to_ascii_uppercase()
                    )));
                }
                "delimiter" => self.delimiter = one_byte(name, value)?,
                "null" => self.null = value.clone(),
                "default" => self.default = Some(value.clone()),
                "header" => {
                    if value == "match" {
                        if !from {
                            return Err(Error::unsupported("HEADER MATCH with COPY TO"));
                        }
                        self.header = true;
                        self.header_match = true;
                    } else {
                        self.header = boolean("header")?;
                    }
                }
                "freeze" => self.freeze = boolean("freeze")?,
                "quote" if self.csv => self.quote = one_byte(name, value)?,
                "escape" if self.csv => self.escape = one_byte(name, value)?,
                "quote" | "escape" => {
                    return Err(Error::unsupported(format!("COPY {name} without CSV")));
                }
                "encoding" => self.encoding = Some(Encoding::named(value)?),
                other => return Err(Error::syntax(format!("option \"{other}\" not recognized"))),
            }
        }
        self.on_error = OnError::new(get("on_error"), get("reject_limit"), get("log_verbosity"), from)?;
        if self.binary && self.on_error.ignores {
            return Err(Error::syntax("only ON_ERROR STOP is allowed in BINARY mode"));
        }
        if self.binary && self.header {
            return Err(Error::unsupported("HEADER in BINARY mode"));
        }
        if self.force_quote.named.is_some() && (from || !self.csv) {
            return Err(Error::unsupported("FORCE_QUOTE outside of COPY TO in CSV mode"));
        }
        if (self.force_null.named.is_some() || self.force_not_null.named.is_some()) && !(from && self.csv) {
            return Err(Error::unsupported("FORCE_NULL or FORCE_NOT_NULL outside of COPY FROM in CSV mode"));
        }
        if self.csv && get("escape").is_none() {
            self.escape = self.quote;
        }
        if self.null.contains(['\n', '\r']) {
            return Err(Error::invalid_parameter(
                "COPY null representation cannot use newline or carriage return",
            ));
        }
        if self.null.as_bytes().contains(&self.delimiter) {
            return Err(Error::unsupported("COPY delimiter inside the NULL specification"));
        }
        if !self.csv && (self.delimiter.is_ascii_alphanumeric() || b"\\.".contains(&self.delimiter)) {
            return Err(Error::invalid_parameter(format!(
                "COPY delimiter cannot be \"{}\"",
                self.delimiter as char
            )));
        }
        if self.csv && self.delimiter == self.quote {
            return Err(Error::invalid_parameter("COPY delimiter and quote must be different"));
        }
        self.check_default(from)
    }

    /// The marker of DEFAULT must be one field, and differ from that of NULL.
    fn check_default(&self, from: bool) -> Result<(), Error> {
        let Some(marker) = &self.default else { return Ok(()) };
        if marker.contains(['\n', '\r']) {
            return Err(Error::invalid_parameter(
                "COPY default representation cannot use newline or carriage return",
            ));
        }
        let has = |byte| marker.as_bytes().contains(&byte);
        let refusals = [
            (!from, "DEFAULT with COPY TO"),
            (has(self.delimiter), "COPY delimiter inside the DEFAULT specification"),
            (self.csv && has(self.quote), "COPY quote inside the DEFAULT specification"),
            (*marker == self.null, "the same specification for NULL and DEFAULT"),
        ];
        refusals
            .iter()
            .find(|(applies, _)| *applies)
            .map_or(Ok(()), |(_, what)| Err(Error::unsupported(*what)))
    }

    /// Is a field, as it stands in the data, the marker of DEFAULT?
    fn is_default(&self, raw: &[u8]) -> bool {
        self.default.as_ref().is_some_and(|marker| marker.as_bytes() == raw)
    }
}

/// One row of raw fields; reused from row to row.
#[derive(Default, Debug)]
pub struct Fields {
    bytes: Vec<u8>,
    /// End of each field in `bytes`, and whether it is NULL.
    ends: Vec<(usize, bool)>,
    /// Positions of the fields that are the marker of DEFAULT, in order.
    defaults: Vec<usize>,
}

impl Fields {
    /// How many.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// None at all?
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The i-th; `None` is NULL. 22021 when it is not UTF-8.
    pub fn get(&self, i: usize) -> Result<Option<&str>, Error> {
        // Escapes may have made other bytes than those that were received.
        self.bytes(i).map(utf8).transpose()
    }

    /// Does the i-th stand for the default of its column?
    pub fn is_default(&self, i: usize) -> bool {
        self.defaults.binary_search(&i).is_ok()
    }

    /// The i-th as it is; `None` is NULL.
    pub fn bytes(&self, i: usize) -> Option<&[u8]> {
        let from = if i == 0 { 0 } else { self.ends[i - 1].0 };
        let (to, null) = self.ends[i];
        (!null).then(|| &self.bytes[from..to])
    }
}

/// 22021 for bytes that are not text in the client's encoding.
fn utf8(bytes: &[u8]) -> Result<&str, Error> {
    let wrong = match std::str::from_utf8(bytes) {
        Ok(text) => match text.find('\0') {
            None => return Ok(text),
            Some(at) => at,
        },
        Err(e) => e.valid_up_to(),
    };
    // As many bytes as the first of them announces.
    let announced = match bytes[wrong] {
        0xf0..=0xf7 => 4,
        0xe0..=0xef => 3,
        0xc0..=0xdf => 2,
        _ => 1,
    };
    let shown: Vec<String> = bytes[wrong..].iter().take(announced).map(|b| format!("0x{b:02x}")).collect();
    Err(Error::new(
        SqlState::CHARACTER_NOT_IN_REPERTOIRE,
        format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" ")),
    ))
}

/// Bytes to rows.
#[derive(Debug)]
pub struct CopyReader {
    options: CopyOptions,
    buf: Vec<u8>,
    /// Read position in `buf`.
    at: usize,
    /// Up to here (from `at`) no end of line was found.
    scanned: usize,
    in_quotes: bool,
    /// Lines taken so far.
    line: u64,
    ended: bool,
    /// The bytes of an incomplete line, where the encoding must be converted.
    undecoded: Vec<u8>,
    /// `undecoded` has whole lines up to here.
    decodable: usize,
    /// Binary: the header was read.
    begun: bool,
}

impl CopyReader {
    /// For these options.
    pub fn new(options: CopyOptions) -> CopyReader {
        CopyReader {
            options,
            buf: Vec::new(),
            at: 0,
            scanned: 0,
            in_quotes: false,
            line: 0,
            ended: false,
            undecoded: Vec::new(),
            decodable: 0,
            begun: false,
        }
    }

    /// The number of the line that was given last, from 1.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Bytes that wait for the end of their line.
    pub fn waiting(&self) -> usize {
        self.buf.len() - self.at + 3 * self.undecoded.len()
    }

    /// More data.
    pub fn feed(&mut self, data: &[u8]) {
        if self.at > 0 && (self.at > 64 << 10 || self.at == self.buf.len()) {
            self.buf.drain(..self.at);
            self.at = 0;
        }
        if self.ended {
            return;
        }
        if self.options.encoding.is_none() {
            return self.buf.extend_from_slice(data);
        }
        // In no encoding is the end of a line a part of another character.
        if let Some(end) = data.iter().rposition(|b| matches!(b, b'\n' | b'\r')) {
            self.decodable = self.undecoded.len() + end + 1;
        }
        self.undecoded.extend_from_slice(data);
    }

    /// The end of the next line within the buffer: its end and where the next begins.
    fn find_line(&mut self, finished: bool) -> Result<Option<(usize, usize)>, Error> {
        let (quote, escape) = (self.options.quote, self.options.escape);
        let mut i = self.at + self.scanned;
        while i < self.buf.len() {
            let b = self.buf[i];
            if self.options.csv && self.in_quotes && b == escape && escape != quote {
                // An escaped character: both bytes must be here to go on.
                if i + 1 >= self.buf.len() && !finished {
                    break;
                }
                i += 2;
                continue;
            }
            match b {
                b if self.options.csv && b == quote => self.in_quotes = !self.in_quotes,
                b'\\' if !self.options.csv => {
                    if i + 1 >= self.buf.len() && !finished {
                        break;
                    }
                    i += 2;
                    continue;
                }
                b'\n' if !self.in_quotes => {
                    return Ok(Some((i, i + 1)));
                }
                b'\r' if !self.in_quotes => {
                    match self.buf.get(i + 1) {
                        Some(b'\n') => return Ok(Some((i, i + 2))),
                        Some(_) => return Ok(Some((i, i + 1))),
                        None if finished => return Ok(Some((i, i + 1))),
                        // Whether a newline follows is not known yet.
                        None => break,
                    }
                }
                _ => {}
            }
            i += 1;
        }
        let i = i.min(self.buf.len());
        self.scanned = i - self.at;
        if self.scanned > LINE_BYTES_MAX {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("COPY line {} is longer than {LINE_BYTES_MAX} bytes", self.line + 1),
            ));
        }
        if finished && self.at < self.buf.len() {
            if self.in_quotes {
                return Err(bad_format("unterminated CSV quoted field"));
            }
            return Ok(Some((self.buf.len(), self.buf.len())));
        }
        Ok(None)
    }

    /// The next row, if a whole one is here; `finished` says that no more data comes. Header lines are given, too:
    /// they are the first row.
    pub fn next(&mut self, finished: bool, fields: &mut Fields) -> Result<bool, Error> {
        if self.ended {
            return Ok(false);
        }
        if self.options.binary {
            return self.next_binary(finished, fields);
        }
        if let Some(encoding) = self.options.encoding {
            let all = finished || self.undecoded.len() - self.decodable > LINE_BYTES_MAX;
            let end = if all { self.undecoded.len() } else { self.decodable };
            self.buf.extend_from_slice(encoding.decode(&self.undecoded[..end])?.as_bytes());
            self.undecoded.drain(..end);
            self.decodable = 0;
        }
        let Some((end, next)) = self.find_line(finished)? else { return Ok(false) };
        let line = self.at..end;
        // Here, so that a header counts as well: a file in another encoding must not pass for an empty one.
        utf8(&self.buf[line.clone()])?;
        self.at = next;
        self.scanned = 0;
        self.in_quotes = false;
        self.line += 1;
        if self.buf[line.clone()] == *b"\\." {
            self.ended = true;
            return Ok(false);
        }
        fields.bytes.clear();
        fields.ends.clear();
        fields.defaults.clear();
        if self.options.csv {
            self.parse_csv(line, fields)
        } else {
            self.parse_text(line, fields)
        }
        Ok(true)
    }

    fn parse_text(&self, line: std::ops::Range<usize>, fields: &mut Fields) {
        let b = &self.buf[line];
        let (null, delimiter) = (self.options.null.as_bytes(), self.options.delimiter);
        let mut i = 0;
        loop {
            let start = i;
            let out_start = fields.bytes.len();
            while i < b.len() && b[i] != delimiter {
                if b[i] != b'\\' {
                    fields.bytes.push(b[i]);
                    i += 1;
                    continue;
                }
                i += 1;
                let Some(&c) = b.get(i) else {
                    fields.bytes.push(b'\\');
                    break;
                };
                i += 1;
                let byte = match c {
                    b'b' => 8,
                    b'f' => 12,
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'v' => 11,
                    b'0'..=b'7' => {
                        let mut v = u32::from(c - b'0');
                        for _ in 0..2 {
                            match b.get(i) {
                                Some(d @ b'0'..=b'7') => v = v * 8 + u32::from(d - b'0'),
                                _ => break,
                            }
                            i += 1;
                        }
                        v as u8
                    }
                    b'x' if b.get(i).is_some_and(u8::is_ascii_hexdigit) => {
                        let mut v = 0;
                        for _ in 0..2 {
                            match b.get(i).and_then(|d| (*d as char).to_digit(16)) {
                                Some(d) => v = v * 16 + d,
                                None => break,
                            }
                            i += 1;
                        }
                        v as u8
                    }
                    other => other,
                };
                fields.bytes.push(byte);
            }
            if self.options.is_default(&b[start..i]) {
                fields.defaults.push(fields.len());
            }
            let is_null = &b[start..i] == null;
            if is_null {
                fields.bytes.truncate(out_start);
            }
            fields.ends.push((fields.bytes.len(), is_null));
            if i >= b.len() {
                return;
            }
            i += 1;
        }
    }

    fn parse_csv(&self, line: std::ops::Range<usize>, fields: &mut Fields) {
        let b = &self.buf[line];
        let o = &self.options;
        let mut i = 0;
        loop {
            let (start, out_start) = (i, fields.bytes.len());
            let mut quoted = false;
            let mut in_quotes = false;
            while i < b.len() && (in_quotes || b[i] != o.delimiter) {
                let c = b[i];
                let next = b.get(i + 1).copied();
                if in_quotes && c == o.escape && next.is_some_and(|n| n == o.quote || n == o.escape) {
                    fields.bytes.push(b[i + 1]);
                    i += 2;
                } else if c == o.quote {
                    in_quotes = !in_quotes;
                    quoted = true;
                    i += 1;
                } else {
                    fields.bytes.push(c);
                    i += 1;
                }
            }
            if o.is_default(&b[start..i]) {
                fields.defaults.push(fields.len());
            }
            let nullable =
                if quoted { o.force_null.has(fields.len()) } else { !o.force_not_null.has(fields.len()) };
            let is_null = nullable && fields.bytes[out_start..] == *o.null.as_bytes();
            if is_null {
                fields.bytes.truncate(out_start);
            }
            fields.ends.push((fields.bytes.len(), is_null));
            if i >= b.len() {
                return;
            }
            i += 1;
        }
    }
}

fn bad_format(message: impl Into<String>) -> Error {
    Error::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}

/// 22P04 unless the header names the columns in their order.
pub fn check_header(fields: &Fields, columns: &[&str]) -> Result<(), Error> {
    if fields.len() != columns.len() {
        return Err(bad_format(format!(
            "wrong number of fields in header line: got {}, expected {}",
            fields.len(),
            columns.len()
        )));
    }
    for (i, name) in columns.iter().enumerate() {
        let got = fields.get(i)?.unwrap_or_default();
        if got != *name {
            return Err(bad_format(format!(
                "column name mismatch in header line field {}: got \"{got}\", expected \"{name}\"",
                i + 1
            )));
        }
    }
    Ok(())
}

/// Rows to lines.
#[derive(Debug)]
pub struct CopyWriter {
    options: CopyOptions,
    types: Vec<Type>,
    text: Vec<u8>,
}

impl CopyWriter {
    /// For rows of these types.
    pub fn new(options: CopyOptions, types: Vec<Type>) -> CopyWriter {
        CopyWriter { options, types, text: Vec::new() }
    }

    /// The header line, if one is wanted.
    pub fn header(&mut self, names: &[String], out: &mut Vec<u8>) -> Result<(), Error> {
        if self.options.binary {
            out.extend_from_slice(binary::HEADER);
        }
        if !self.options.header {
            return Ok(());
        }
        let from = out.len();
        for (i, name) in names.iter().enumerate() {
            if i > 0 {
                out.push(self.options.delimiter);
            }
            self.text.clear();
            self.text.extend_from_slice(name.as_bytes());
            self.field(out, names.len() == 1, false);
        }
        self.end_line(out, from)
    }

    /// What follows the last row.
    pub fn trailer(&self) -> &'static [u8] {
        if self.options.binary { binary::TRAILER } else { &[] }
    }

    fn end_line(&self, out: &mut Vec<u8>, from: usize) -> Result<(), Error> {
        out.push(b'\n');
        self.options.encoding.unwrap_or_default().encode_tail(out, from)
    }

    /// One row.
    pub fn row(&mut self, row: &[Datum], settings: &Settings, out: &mut Vec<u8>) -> Result<(), Error> {
        if self.options.binary {
            return binary::write_row(row, &self.types, settings, out);
        }
        let from = out.len();
        for (i, datum) in row.iter().enumerate() {
            if i > 0 {
                out.push(self.options.delimiter);
            }
            if datum.is_null() {
                out.extend_from_slice(self.options.null.as_bytes());
                continue;
            }
            self.text.clear();
            write_text(datum, &self.types[i], settings, &mut self.text)?;
            self.field(out, row.len() == 1, self.options.force_quote.has(i));
        }
        self.end_line(out, from)
    }

    fn field(&self, out: &mut Vec<u8>, alone: bool, forced: bool) {
        let o = &self.options;
        if !o.csv {
            for &b in &self.text {
                let escaped = match b {
                    8 => b'b',
                    12 => b'f',
                    b'\n' => b'n',
                    b'\r' => b'r',
                    b'\t' => b't',
                    11 => b'v',
                    b'\\' => b'\\',
                    b if b == o.delimiter => b,
                    _ => {
                        out.push(b);
                        continue;
                    }
                };
                out.extend_from_slice(&[b'\\', escaped]);
            }
            return;
        }
        let special = |b: &u8| [o.delimiter, o.quote, b'\n', b'\r'].contains(b);
        let quote =
            self.text == o.null.as_bytes() || self.text.iter().any(special) || (alone && self.text == b"\\.");
        if !quote && !forced {
            out.extend_from_slice(&self.text);
            return;
        }
        out.push(o.quote);
        for &b in &self.text {
            if b == o.quote || b == o.escape {
                out.push(o.escape);
            }
            out.push(b);
        }
        out.push(o.quote);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(options: &CopyOptions, data: &[u8], piece: usize) -> Result<Vec<Vec<Option<String>>>, Error> {
        let mut r = CopyReader::new(options.clone());
        let mut f = Fields::default();
        let mut out = Vec::new();
        let mut take = |r: &mut CopyReader, finished| -> Result<(), Error> {
            while r.next(finished, &mut f)? {
                out.push(
                    (0..f.len()).map(|i| Ok(f.get(i)?.map(str::to_string))).collect::<Result<_, Error>>()?,
                );
            }
            Ok(())
        };
        for chunk in data.chunks(piece) {
            r.feed(chunk);
            take(&mut r, false)?;
        }
        take(&mut r, true)?;
        Ok(out)
    }

    fn strings(row: &[Option<&str>]) -> Vec<Option<String>> {
        row.iter().map(|s| s.map(str::to_string)).collect()
    }

    #[test]
    fn text_rows_in_pieces_of_any_size() {
        let data = b"1\ta\\tb\\n\\\\\\x41\\101\r\n2\t\\N\n\n3\tx\\\ny\n\\.\nrest";
        for piece in 1..data.len() {
            let got = rows(&CopyOptions::default(), data, piece).unwrap();
            assert_eq!(
                got,
                [
                    strings(&[Some("1"), Some("a\tb\n\\AA")]),
                    strings(&[Some("2"), None]),
                    strings(&[Some("")]),
                    strings(&[Some("3"), Some("x\ny")]),
                ],
                "pieces of {piece}"
            );
        }
    }

    #[test]
    fn bytes_in_another_encoding_are_an_error_in_any_line() {
        for (data, shown) in [
            (&b"a\xff\n"[..], "0xff"),
            (b"\\xff\n", "0xff"),
            // The first bytes of a UTF-16 file, with a mark and without, as psql sends them.
            (b"\xff\xfei", "0xff"),
            (b"i\0d\0\n\0", "0x00"),
            (b"a\xe2(\xa1b\n", "0xe2 0x28 0xa1"),
        ] {
            let e = rows(&CopyOptions::default(), data, 9).unwrap_err();
            let text = format!("invalid byte sequence for encoding \"UTF8\": {shown}");
            assert_eq!((e.sqlstate.code(), e.message.as_str()), ("22021", text.as_str()));
        }
    }

    #[test]
    fn csv_rows_in_pieces_of_any_size() {
        let mut o = CopyOptions::default();
        o.set_all(&[("format".into(), "csv".into())], true).unwrap();
        let data = b"a,\"b,\"\"c\nd\",\n\"\",,x\"y\"z\r\nlast,1,2";
        for piece in 1..data.len() {
            let got = rows(&o, data, piece).unwrap();
            assert_eq!(
                got,
                [
                    strings(&[Some("a"), Some("b,\"c\nd"), None]),
                    strings(&[Some(""), None, Some("xyz")]),
                    strings(&[Some("last"), Some("1"), Some("2")]),
                ],
                "pieces of {piece}"
            );
        }
        assert_eq!(rows(&o, b"\"open\n", 9).unwrap_err().sqlstate.code(), "22P04");
        o.escape = b'\\';
        let got = rows(&o, b"\"a\\\"b\\\\\",c\n", 3).unwrap();
        assert_eq!(got, [strings(&[Some("a\"b\\"), Some("c")])]);
    }

    #[test]
    fn options_are_checked() {
        let set = |given: &[(&str, &str)]| {
            let given: Vec<_> = given.iter().map(|(n, v)| (n.to_string(), v.to_string())).collect();
            CopyOptions::default().set_all(&given, true).map_err(|e| e.sqlstate.code())
        };
        assert_eq!(set(&[("format", "csv"), ("quote", "'"), ("freeze", "on")]), Ok(()));
        assert_eq!(set(&[("format", "binary"), ("null", "")]), Err("42601"));
        assert_eq!(set(&[("delimiter", "ab")]), Err("0A000"));
        assert_eq!(set(&[("delimiter", "a")]), Err("22023"));
        assert_eq!(set(&[("null", "x\n")]), Err("22023"));
        assert_eq!(set(&[("nonsense", "x")]), Err("42601"));
        assert_eq!(set(&[("header", "on"), ("header", "on")]), Err("42601"));
    }
}
