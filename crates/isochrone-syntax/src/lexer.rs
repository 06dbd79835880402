//! Cuts a text into tokens by PostgreSQL's lexical rules. Blanks and comments are left out.
//!
//! The lexer neither allocates nor fails, so it also serves those who only look over a text. What cannot be
//! read becomes a token of the kind [`Kind::Invalid`], which the parser reports when it gets there.
//!
//! Beyond PostgreSQL, `a!=-1` and `a=~b` need no blank.

mod quoted;

pub use quoted::unquote;

use crate::Span;

/// What a token is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A keyword, or a name without quotes.
    Word,
    /// `"name"` or `U&"name"`.
    QuotedName,
    /// `'text'`, with any prefix and its continuation lines, or `$tag$text$tag$`.
    String,
    /// `B'01'` or `X'ff'`.
    BitString,
    /// An unsigned number.
    Number,
    /// `$1`.
    Parameter,
    /// An operator, such as `*`, `<=` or `->>`.
    Operator,
    /// `::`, `:=`, `=>`, `..`, or any other single character.
    Punctuation,
    /// Something that is no token.
    Invalid(Fault),
    /// The end of the text. Only the parser's cursor gives it.
    End,
}

/// Why some text is no token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "`message` says what each means")]
pub enum Fault {
    OpenComment,
    OpenString,
    OpenDollarString,
    OpenName,
    EmptyName,
    JunkAfterNumber,
    JunkAfterParameter,
}

impl Fault {
    /// The message of its error.
    pub fn message(self) -> &'static str {
        match self {
            Fault::OpenComment => "unterminated /* comment",
            Fault::OpenString => "unterminated quoted string",
            Fault::OpenDollarString => "unterminated dollar-quoted string",
            Fault::OpenName => "unterminated quoted identifier",
            Fault::EmptyName => "zero-length delimited identifier",
            Fault::JunkAfterNumber => "trailing junk after numeric literal",
            Fault::JunkAfterParameter => "trailing junk after parameter",
        }
    }
}

/// A piece of a text.
#[derive(Clone, Copy, Debug)]
pub struct Token<'a> {
    /// What it is.
    pub kind: Kind,
    /// The token as it is written, with its quotes.
    pub text: &'a str,
    /// Its first byte in the whole text.
    pub start: u32,
}

impl Token<'_> {
    /// Where it stands.
    pub fn span(&self) -> Span {
        Span { start: self.start, end: self.start + self.text.len() as u32 }
    }

    /// Whether it is this word, in any case and without quotes, or this sign.
    pub fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }
}

/// An iterator over the tokens of a text.
#[derive(Clone)]
pub struct Lexer<'a> {
    text: &'a str,
    at: usize,
    /// The end of a run of `+` and `-` that was cut off an operator. It keeps such a run linear.
    signs_end: usize,
}

/// The lexer polls for a cancel once in so many bytes.
const POLL_BYTES: usize = 64;

impl<'a> Iterator for Lexer<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        let before = self.at;
        self.skip_blanks();
        let start = self.at;
        if start == self.text.len() {
            return None;
        }
        let kind = self.token();
        if before / POLL_BYTES != self.at / POLL_BYTES {
            crate::compile::step();
        }
        Some(Token { kind, text: &self.text[start..self.at], start: start as u32 })
    }
}

/// The base of a number that begins with `0x`, `0o` or `0b`.
pub fn radix_of(number: &str) -> Option<u32> {
    match number.as_bytes() {
        [b'0', b'x' | b'X', ..] => Some(16),
        [b'0', b'o' | b'O', ..] => Some(8),
        [b'0', b'b' | b'B', ..] => Some(2),
        _ => None,
    }
}

fn is_letter(b: u8) -> bool {
    b.is_ascii_alphabetic() || b == b'_' || !b.is_ascii()
}

fn is_in_word(b: u8) -> bool {
    is_letter(b) || b.is_ascii_digit() || b == b'$'
}

/// Whether the SQL standard has operators with this character.
pub(crate) fn is_standard_operator(b: u8) -> bool {
    matches!(b, b'+' | b'-' | b'*' | b'/' | b'<' | b'>' | b'=')
}

fn is_operator(b: u8) -> bool {
    is_standard_operator(b)
        || matches!(b, b'~' | b'!' | b'@' | b'#' | b'%' | b'^' | b'&' | b'|' | b'`' | b'?')
}

/// The length of the operator at the start of the text, if a prefix operator follows it without a blank.
/// PostgreSQL would read one operator that it does not have, but earlier releases read two.
fn before_prefix_operator(text: &[u8]) -> Option<usize> {
    match text {
        [b'^', b'@', ..] | [b'@', b'@' | b'-', ..] | [b'<', b'+', b'>', ..] => None,
        [b'=' | b'+' | b'*' | b'/' | b'^' | b'@', b'+' | b'-' | b'~' | b'@' | b'|', ..] => Some(1),
        [b'<', b'+', ..] => Some(1),
        [b'<', b'=', b'+' | b'-', ..] => Some(2),
        [_, _, b'+' | b'-' | b'~' | b'@' | b'|', ..] => {
            matches!(&text[..2], b"!=" | b"==" | b"=>" | b"@>").then_some(2)
        }
        _ => None,
    }
}

impl<'a> Lexer<'a> {
    /// Starts at the beginning of the text.
    pub fn new(text: &'a str) -> Lexer<'a> {
        Lexer { text, at: 0, signs_end: 0 }
    }

    /// The byte so far ahead, or 0 past the end.
    fn peek(&self, ahead: usize) -> u8 {
        self.text.as_bytes().get(self.at + ahead).copied().unwrap_or(0)
    }

    fn pair(&self) -> [u8; 2] {
        [self.peek(0), self.peek(1)]
    }

    fn skip_while(&mut self, test: impl Fn(u8) -> bool) {
        self.at += self.text.as_bytes()[self.at..].iter().take_while(|b| test(**b)).count();
    }

    fn take(&mut self, bytes: usize, kind: Kind) -> Kind {
        self.at += bytes;
        kind
    }

    fn unterminated(&mut self, fault: Fault) -> Kind {
        self.at = self.text.len();
        Kind::Invalid(fault)
    }

    /// Skips white space and line comments.
    #[inline]
    fn skip_lines(&mut self) {
        loop {
            self.skip_while(|b| b.is_ascii_whitespace());
            if self.peek(0) != b'-' || self.peek(1) != b'-' {
                return;
            }
            self.skip_while(|b| b != b'\n' && b != b'\r');
        }
    }

    /// Skips white space and all comments but one that does not end.
    #[inline]
    fn skip_blanks(&mut self) {
        self.skip_lines();
        while self.peek(0) == b'/' && self.peek(1) == b'*' && self.skip_block_comment() {
            self.skip_lines();
        }
    }

    fn skip_block_comment(&mut self) -> bool {
        let (start, mut open) = (self.at, 0usize);
        while self.at < self.text.len() {
            match &self.pair() {
                b"/*" => (open, self.at) = (open + 1, self.at + 2),
                b"*/" => (open, self.at) = (open - 1, self.at + 2),
                _ => self.at += 1,
            }
            if open == 0 {
                return true;
            }
        }
        self.at = start;
        false
    }

    fn token(&mut self) -> Kind {
        match self.pair() {
            [b'\'' | b'"', _] => self.quoted(0, false),
            [b'e' | b'E', b'\''] => self.quoted(1, true),
            [b'n' | b'N', b'\''] => self.quoted(1, false),
            [b'b' | b'B' | b'x' | b'X', b'\''] => match self.quoted(1, false) {
                Kind::String => Kind::BitString,
                invalid => invalid,
            },
            [b'u' | b'U', b'&'] if matches!(self.peek(2), b'\'' | b'"') => self.unicode(),
            [first, _] if is_letter(first) => {
                self.skip_while(is_in_word);
                Kind::Word
            }
            [b'0'..=b'9', _] | [b'.', b'0'..=b'9'] => self.number(),
            [b'$', b'0'..=b'9'] => {
                self.at += 1;
                self.skip_while(|b| b.is_ascii_digit());
                self.without_junk(Kind::Parameter, Fault::JunkAfterParameter)
            }
            [b'$', _] => self.dollar_quoted(),
            [b'/', b'*'] => self.unterminated(Fault::OpenComment),
            [b':', b':' | b'='] | [b'.', b'.'] => self.take(2, Kind::Punctuation),
            [first, _] if is_operator(first) => self.operator(),
            _ => self.take(1, Kind::Punctuation),
        }
    }

    /// Signs at the end of an operator belong to the operand, as in `a>=-1`, unless the operator has a
    /// character that the standard's operators lack.
    fn operator(&mut self) -> Kind {
        let start = self.at;
        let rest = &self.text.as_bytes()[start..];
        if let Some(length) = before_prefix_operator(rest) {
            return self
                .take(length, if rest.starts_with(b"=>") { Kind::Punctuation } else { Kind::Operator });
        }
        self.at += 1;
        while start >= self.signs_end && is_operator(self.peek(0)) && !matches!(&self.pair(), b"--" | b"/*") {
            self.at += 1;
        }
        if self.at == start + 1 {
            return Kind::Operator;
        }
        let head = self.text[start..self.at].trim_end_matches(['+', '-']);
        if head.bytes().all(is_standard_operator) {
            (self.signs_end, self.at) = (self.at, start + head.len().max(1));
        }
        if head == "=>" { Kind::Punctuation } else { Kind::Operator }
    }

    fn digits(&mut self) {
        while self.peek(0).is_ascii_digit() {
            self.at += if self.peek(1) == b'_' && self.peek(2).is_ascii_digit() { 2 } else { 1 };
        }
    }

    fn number(&mut self) -> Kind {
        if let Some(radix) = radix_of(&self.text[self.at..]) {
            let (start, is_digit) = (self.at, |b: u8| char::from(b).is_digit(radix));
            self.at += 2;
            while is_digit(self.peek(0)) || self.peek(0) == b'_' && is_digit(self.peek(1)) {
                self.at += 1;
            }
            if self.at > start + 2 && !is_in_word(self.peek(0)) {
                return Kind::Number;
            }
            self.skip_while(is_in_word);
            return Kind::Invalid(Fault::JunkAfterNumber);
        }
        self.digits();
        if self.peek(0) == b'.' && self.peek(1) != b'.' {
            self.at += 1;
            self.digits();
        }
        if matches!(self.peek(0), b'e' | b'E') {
            let exponent = 1 + usize::from(matches!(self.peek(1), b'+' | b'-'));
            if self.peek(exponent).is_ascii_digit() {
                self.at += exponent;
                self.digits();
            }
        }
        self.without_junk(Kind::Number, Fault::JunkAfterNumber)
    }

    fn without_junk(&mut self, kind: Kind, fault: Fault) -> Kind {
        if !is_letter(self.peek(0)) {
            return kind;
        }
        self.skip_while(is_in_word);
        Kind::Invalid(fault)
    }

    fn dollar_quoted(&mut self) -> Kind {
        let rest = &self.text[self.at..];
        let tag_end = 1 + rest.bytes().skip(1).take_while(|b| is_letter(*b) || b.is_ascii_digit()).count();
        if self.peek(tag_end) != b'$' {
            return self.take(1, Kind::Punctuation);
        }
        let (delimiter, body) = rest.split_at(tag_end + 1);
        match body.find(delimiter) {
            Some(length) => self.take(length + 2 * delimiter.len(), Kind::String),
            None => self.unterminated(Fault::OpenDollarString),
        }
    }

    /// A string or a name in quotes, after a prefix of so many bytes.
    fn quoted(&mut self, prefix: usize, has_escapes: bool) -> Kind {
        let quote = self.peek(prefix);
        self.at += prefix + 1;
        let start = self.at;
        loop {
            self.skip_while(|b| b != quote && !(has_escapes && b == b'\\'));
            match self.pair() {
                [b'\\', 1..=u8::MAX] => self.at += 2,
                [first, _] if first != quote => {
                    return self.unterminated(if quote == b'"' {
                        Fault::OpenName
                    } else {
                        Fault::OpenString
                    });
                }
                [_, second] if second == quote => self.at += 2,
                [b'"', _] if self.at == start => return self.take(1, Kind::Invalid(Fault::EmptyName)),
                [b'"', _] => return self.take(1, Kind::QuotedName),
                _ if self.continues() => {}
                _ => return Kind::String,
            }
        }
    }

    /// Takes a closing quote, and the opening one if the string goes on in a later line.
    fn continues(&mut self) -> bool {
        self.at += 1;
        let end = self.at;
        self.skip_lines();
        let continues = self.peek(0) == b'\'' && self.text[end..self.at].contains(['\n', '\r']);
        self.at = if continues { self.at + 1 } else { end };
        continues
    }

    /// `U&'..'` or `U&".."`, with its UESCAPE.
    fn unicode(&mut self) -> Kind {
        let (kind, end) = (self.quoted(2, false), self.at);
        self.skip_blanks();
        let word = self.at;
        self.skip_while(is_in_word);
        if self.text[word..self.at].eq_ignore_ascii_case("uescape") {
            self.skip_blanks();
            if self.peek(0) == b'\'' && self.quoted(0, false) == Kind::String {
                return kind;
            }
        }
        self.at = end;
        kind
    }
}
