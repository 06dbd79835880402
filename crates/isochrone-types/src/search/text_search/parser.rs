//! The default parser, which cuts a document into typed tokens as PostgreSQL's does.
//!
//! Each recogniser takes a text, and returns what is left behind its match. A URL or a hyphenated word is
//! given whole, and then again in parts. Without those wholes, the tokens add up to the document.

use super::characters::{continues_word, is_letter, is_letter_or_digit, is_space};

macro_rules! token_types {
    ($($name:ident $alias:literal $description:literal,)*) => {
        /// The kind of a token. The order is stored in configurations.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum TokenType {
            $(#[doc = $description] $name,)*
        }

        impl TokenType {
            /// By ascending id.
            pub const ALL: &[TokenType] = &[$(TokenType::$name),*];

            /// Its name in SQL.
            pub fn alias(self) -> &'static str {
                [$($alias),*][self as usize]
            }

            /// As `ts_token_type` shows it.
            pub fn description(self) -> &'static str {
                [$($description),*][self as usize]
            }

            /// Its number in SQL.
            pub fn id(self) -> i32 {
                self as i32 + 1
            }
        }
    };
}

token_types! {
    AsciiWord "asciiword" "Word, all ASCII",
    Word "word" "Word, all letters",
    NumWord "numword" "Word, letters and digits",
    Email "email" "Email address",
    Url "url" "URL",
    Host "host" "Host",
    Scientific "sfloat" "Scientific notation",
    Version "version" "Version number",
    NumPart "hword_numpart" "Hyphenated word part, letters and digits",
    Part "hword_part" "Hyphenated word part, all letters",
    AsciiPart "hword_asciipart" "Hyphenated word part, all ASCII",
    Blank "blank" "Space symbols",
    Tag "tag" "XML tag",
    Protocol "protocol" "Protocol head",
    NumHyphenated "numhword" "Hyphenated word, letters and digits",
    AsciiHyphenated "asciihword" "Hyphenated word, all ASCII",
    Hyphenated "hword" "Hyphenated word, all letters",
    UrlPath "url_path" "URL path",
    File "file" "File or path name",
    Decimal "float" "Decimal notation",
    Signed "int" "Signed integer",
    Unsigned "uint" "Unsigned integer",
    Entity "entity" "XML entity",
}

use TokenType::*;

impl TokenType {
    /// Do its parts follow as tokens of their own?
    pub(crate) fn is_compound(self) -> bool {
        matches!(self, Url | AsciiHyphenated | Hyphenated | NumHyphenated)
    }
}

/// The type of a token, and the text behind it.
type Found<'a> = Option<(TokenType, &'a str)>;

#[derive(Clone, Copy, PartialEq, Default)]
enum Mode {
    #[default]
    Text,
    /// In a `script` or `style` element, where all but tags is blank.
    Script,
    WordParts,
    UrlHost,
    UrlPath,
}

/// A place in a document.
#[derive(Default)]
pub(crate) struct Parser {
    offset: usize,
    mode: Mode,
    /// What recognisers have learnt by reading far ahead in vain, so that they do not read it again.
    no_address_before: usize,
    no_path_before: usize,
    has_no_comment_end: bool,
}

/// The tokens of a document, in a time that is linear in its length.
pub(crate) fn tokens(document: &str) -> impl Iterator<Item = (TokenType, &str)> {
    let mut parser = Parser::default();
    std::iter::from_fn(move || parser.next_token(document))
}

impl Parser {
    /// Every call must be given the same document.
    pub fn next_token<'a>(&mut self, document: &'a str) -> Option<(TokenType, &'a str)> {
        let text = &document[self.offset..];
        let first = text.chars().next()?;
        let (kind, rest) = self.part(text).or_else(|| self.recognise(first, text)).unwrap_or_else(|| {
            let begins_token = |c| matches!(c, '-' | '+' | '&' | '/') || is_letter_or_digit(c);
            let is_blank = |c| c != '<' && (self.mode == Mode::Script || !begins_token(c));
            (Blank, text[first.len_utf8()..].trim_start_matches(is_blank))
        });
        match kind {
            Url => self.mode = Mode::UrlHost,
            _ if kind.is_compound() => self.mode = Mode::WordParts,
            _ => self.offset = document.len() - rest.len(),
        }
        Some((kind, before(text, rest)))
    }

    /// The next part of a compound token.
    fn part<'a>(&mut self, text: &'a str) -> Found<'a> {
        let (found, next) = match self.mode {
            Mode::Text | Mode::Script => return None,
            Mode::UrlHost => (labels(text).host.map(|rest| (Host, rest)), Mode::UrlPath),
            Mode::UrlPath => (url_path(text).map(|rest| (UrlPath, rest)), Mode::Text),
            Mode::WordParts => {
                let hyphen = text.strip_prefix('-').filter(|rest| rest.starts_with(continues_word));
                let part = word(text).map(|rest| (classify(text, rest, [AsciiPart, Part, NumPart]), rest));
                (part.or(hyphen.map(|rest| (Blank, rest))), Mode::WordParts)
            }
        };
        self.mode = if found.is_some() { next } else { Mode::Text };
        found
    }

    fn recognise<'a>(&mut self, first: char, text: &'a str) -> Found<'a> {
        match first {
            '<' => self.tag(&text[1..]).map(|rest| (Tag, rest)),
            _ if self.mode == Mode::Script => None,
            '&' => entity(&text[1..]).map(|rest| (Entity, rest)),
            '-' | '+' => Some(match number(&text[1..])? {
                (Version, _) => (Blank, &text[1..]),
                (Unsigned, rest) => (Signed, rest),
                other => other,
            }),
            '.' if text[1..].starts_with(is_file_character) => None,
            '/' | '.' | '~' => self.path(text),
            '0'..='9' => self.address(text).or_else(|| match number(text)? {
                (Unsigned, rest) => {
                    from_word(text).or_else(|| path(rest.strip_prefix('/')?)).or(Some((Unsigned, rest)))
                }
                other => Some(other),
            }),
            _ => match run(text, |c| c.is_ascii_alphabetic()) {
                // Most words are of this kind.
                Some(rest) if rest.starts_with(' ') => Some((AsciiWord, rest)),
                Some(_) => self.address(text).or_else(|| from_word(text)),
                None => from_word(text),
            },
        }
    }

    /// An email address, a URL or a host. If some labels are none, then neither are the last of them.
    fn address<'a>(&mut self, text: &'a str) -> Found<'a> {
        if self.offset < self.no_address_before {
            return None;
        }
        let Labels { all, host } = labels(text);
        let url_or_host = |host| url_path(host).map_or((Host, host), |rest| (Url, rest));
        let found = mail_domain(all?).or_else(|| host.map(url_or_host));
        if found.is_none() {
            self.no_address_before = self.offset + before(text, all?).len();
        }
        found
    }

    /// A path that does not begin with a name.
    fn path<'a>(&mut self, text: &'a str) -> Found<'a> {
        if self.offset < self.no_path_before {
            return None;
        }
        let segments = text.strip_prefix('/').unwrap_or(text);
        let found = path(segments);
        if found.is_none() {
            let rest = repeated(segments, |more| more.strip_prefix(['.', '~'])?.strip_prefix('/'));
            self.no_path_before = self.offset + before(text, rest).len();
        }
        found
    }

    /// From behind the `<!--`.
    fn comment<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let parts = if self.has_no_comment_end { None } else { text.split_once("-->") };
        self.has_no_comment_end = parts.is_none();
        parts.map(|(_, rest)| rest)
    }

    /// From behind the `<`.
    fn tag<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let name = match text.as_bytes() {
            [b'!', b'-', b'-', ..] => return self.comment(&text[3..]),
            [b'!', b'D' | b'd', ..] | [b'?', b'x', ..] => return attributes(&text[2..]),
            [b'/', letter, ..] if letter.is_ascii_alphabetic() => &text[1..],
            _ => text,
        };
        let rest = xml_name(name)?;
        if !rest.starts_with(|c| c == '>' || is_space(c)) {
            return rest.strip_prefix("/>");
        }
        if ["script", "style"].iter().any(|element| element.eq_ignore_ascii_case(before(name, rest))) {
            self.mode = if text.starts_with('/') { Mode::Text } else { Mode::Script };
        }
        attributes(rest)
    }
}

/// The part of a text in front of its tail.
fn before<'a>(text: &'a str, rest: &str) -> &'a str {
    &text[..text.len() - rest.len()]
}

/// One or more characters of a class.
fn run(text: &str, class: impl Fn(char) -> bool) -> Option<&str> {
    Some(text.trim_start_matches(class)).filter(|rest| rest.len() < text.len())
}

/// Any number of matches.
fn repeated<'a>(mut text: &'a str, one: impl Fn(&'a str) -> Option<&'a str>) -> &'a str {
    while let Some(rest) = one(text) {
        text = rest;
    }
    text
}

fn digits(text: &str) -> Option<&str> {
    run(text, |c| c.is_ascii_digit())
}

fn fraction(text: &str) -> Option<&str> {
    digits(text.strip_prefix('.')?)
}

fn exponent(text: &str) -> Option<&str> {
    let signed = text.strip_prefix(['e', 'E'])?;
    digits(signed.strip_prefix(['+', '-']).unwrap_or(signed))
}

fn number(text: &str) -> Found<'_> {
    let whole = digits(text)?;
    let (kind, rest) = fraction(whole).map_or((Unsigned, whole), |rest| (Decimal, rest));
    let version = fraction(rest).map(|rest| (Version, repeated(rest, fraction)));
    version.or(exponent(rest).map(|rest| (Scientific, rest))).or(Some((kind, rest)))
}

/// Letters and digits, but not digits alone.
fn word(text: &str) -> Option<&str> {
    run(digits(text).or(text.starts_with(is_letter).then_some(text))?, continues_word)
}

fn classify(text: &str, rest: &str, [ascii, letters, with_digits]: [TokenType; 3]) -> TokenType {
    match before(text, rest) {
        word if word.bytes().any(|b| b.is_ascii_digit()) => with_digits,
        word if word.is_ascii() => ascii,
        _ => letters,
    }
}

/// A word, or a longer token that begins with one.
fn from_word(text: &str) -> Found<'_> {
    let rest = word(text)?;
    let kind = classify(text, rest, [AsciiWord, Word, NumWord]);
    let longer = match rest.as_bytes() {
        [b'-', ..] => word(&rest[1..]).map(|second| {
            let rest = repeated(second, |more| word(more.strip_prefix('-')?));
            (classify(text, rest, [AsciiHyphenated, Hyphenated, NumHyphenated]), rest)
        }),
        _ if kind == Word => None,
        [b'/', ..] => path(&rest[1..]),
        [b'.', ..] if rest[1..].starts_with(is_file_character) => path(rest),
        [b':', b'/', b'/', ..] if kind == AsciiWord => Some((Protocol, &rest[3..])),
        _ => mail_domain(rest),
    };
    longer.or(Some((kind, rest)))
}

/// What is left behind ASCII letters and digits that are joined by single dots, hyphens or underscores.
#[derive(Default)]
struct Labels<'a> {
    all: Option<&'a str>,
    /// Behind the last label that could be a top-level domain, and its port.
    host: Option<&'a str>,
}

fn labels(text: &str) -> Labels<'_> {
    let (mut found, mut follows_dot) = (Labels::default(), false);
    let mut next = Some(text).filter(|text| digits(text).and_then(exponent).is_none());
    while let Some(text) = next
        && let Some(rest) = run(text, |c| c.is_ascii_alphanumeric())
    {
        let label = before(text, rest);
        if follows_dot && label.len() > 1 && label.bytes().all(|b| b.is_ascii_alphabetic()) {
            found.host = rest.strip_prefix(':').and_then(digits).or(Some(rest));
        }
        (found.all, follows_dot, next) =
            (Some(rest), rest.starts_with('.'), rest.strip_prefix(['.', '-', '_']));
    }
    found
}

fn mail_domain(text: &str) -> Found<'_> {
    labels(text.strip_prefix('@')?).host.map(|rest| (Email, rest))
}

fn url_path(text: &str) -> Option<&str> {
    run(text.strip_prefix('/')?, |c| c.is_ascii_graphic() && !"\"<>\\^`{|}".contains(c))
}

fn is_file_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn file_name_part(text: &str) -> Option<&str> {
    Some(text.strip_prefix(is_file_character)?.trim_start_matches(|c| is_file_character(c) || c == '-'))
}

/// Segments between slashes, up to the last one that is a name or `..`.
fn path(text: &str) -> Found<'_> {
    let (mut next, mut end) = (Some(text), None);
    while let Some(segment) = next {
        let behind_mark = segment.strip_prefix(['.', '~']);
        let complete = match segment.strip_prefix("..") {
            Some(rest) => rest.chars().next().is_none_or(|c| c == '/' || is_space(c)).then_some(rest),
            None => file_name_part(behind_mark.unwrap_or(segment))
                .map(|rest| repeated(rest, |more| file_name_part(more.strip_prefix('.')?))),
        };
        end = complete.or(end);
        next = complete.or(behind_mark).and_then(|rest| rest.strip_prefix('/'));
    }
    end.map(|rest| (File, rest))
}

fn xml_name(text: &str) -> Option<&str> {
    let rest = text.strip_prefix(|c: char| c.is_ascii_alphabetic() || c == ':' || c == '_')?;
    Some(rest.trim_start_matches(|c| is_letter_or_digit(c) || ":_.-".contains(c)))
}

/// From behind the `&`.
fn entity(text: &str) -> Option<&str> {
    let rest = match text.as_bytes() {
        [b'#', b'x' | b'X', ..] => run(&text[2..], |c| c.is_ascii_hexdigit()),
        [b'#', ..] => digits(&text[1..]),
        _ => xml_name(text),
    };
    rest?.strip_prefix(';')
}

/// The rest of a tag, with its `>`.
fn attributes(text: &str) -> Option<&str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || is_space(c) || "=-_#/:.&?%~".contains(c);
    repeated(text, |more| run(more, is_plain).or_else(|| quoted(more))).strip_prefix('>')
}

fn quoted(text: &str) -> Option<&str> {
    let mut chars = text.chars();
    let quote = chars.next().filter(|c| matches!(c, '"' | '\''))?;
    loop {
        // In PostgreSQL, an escape cannot directly follow another.
        let next = match chars.next()? {
            '\\' => chars.nth(1)?,
            other => other,
        };
        if next == quote {
            return Some(chars.as_str());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn remembered_failures_change_no_token(text in r"([ae1./_@~ -]|\.org|\./|~/|<!--|-->){0,60}") {
            let mut parser = Parser::default();
            let forgetful = std::iter::from_fn(|| {
                parser = Parser { offset: parser.offset, mode: parser.mode, ..Parser::default() };
                parser.next_token(&text)
            });
            prop_assert_eq!(Vec::from_iter(tokens(&text)), Vec::from_iter(forgetful));
        }
    }

    /// In quadratic time, this would outlast the limit of the test runner.
    #[test]
    fn long_repetitions_are_parsed() {
        const TIMES: usize = 200_000;
        for (unit, each) in [("a_", 2), ("-1", 1), ("1_", 2), ("<!--", 3), ("/.", 1), ("/~", 1), ("<a '", 3)]
        {
            assert_eq!(tokens(&unit.repeat(TIMES)).count(), each * TIMES, "{unit}");
        }
    }
}
