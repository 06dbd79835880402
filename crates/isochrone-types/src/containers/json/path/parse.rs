//! The text of a path to its tree, by precedence climbing.

use super::{Accessor, COMPARISON, CONVERSIONS, HEIGHT_MAX, LAST_LEVEL, LEVELS, Node, Path};
use crate::containers::json::{Kind, write};
use crate::scalars::digits::{after_digits, radix_prefix};
use crate::work::{Room, Text};
use crate::{Error, EvalContext, Numeric, Result, Settings, SqlState};

const METHODS: [&str; 8] = ["type", "size", "double", "ceiling", "floor", "abs", "keyvalue", "datetime"];

struct Parser<'a> {
    rest: &'a str,
    room: Room<'a>,
    /// Expressions that are open.
    depth: usize,
    /// Of the highest operand of the innermost one so far.
    height: usize,
    /// Filters and subscripts that are open: they give `@` and `last` a meaning.
    filters: usize,
    subscripts: usize,
}

fn is_word(c: char) -> bool {
    !c.is_ascii_whitespace() && !"?%$.[]{}()|&!=<>@#,*:-+/\"".contains(c)
}

impl Path {
    pub fn parse(text: &str, settings: &Settings) -> Result<Path> {
        if text.trim_ascii().is_empty() {
            return Err(Error::invalid_input("jsonpath", text));
        }
        let mut p =
            Parser { rest: text, room: Room::new(settings), depth: 0, height: 0, filters: 0, subscripts: 0 };
        let path = Path { strict: !p.eat("lax") && p.eat("strict"), root: p.expression(0)? };
        if p.ahead().is_empty() { Ok(path) } else { Err(p.unexpected()) }
    }
}

impl<'a> Parser<'a> {
    /// The rest, behind blanks and comments.
    fn ahead(&mut self) -> &'a str {
        loop {
            self.rest = self.rest.trim_ascii_start();
            match self.rest.strip_prefix("/*").and_then(|comment| comment.split_once("*/")) {
                Some((_, rest)) => self.rest = rest,
                None => return self.rest,
            }
        }
    }

    /// Takes these signs or words, if they come next.
    fn eat(&mut self, tokens: &str) -> bool {
        let before = self.ahead();
        for token in tokens.split(' ') {
            match self.ahead().split_at_checked(token.len()) {
                Some((head, rest))
                    if head.eq_ignore_ascii_case(token)
                        && !(token.starts_with(is_word) && rest.starts_with(is_word)) =>
                {
                    self.rest = rest
                }
                _ => {
                    self.rest = before;
                    return false;
                }
            }
        }
        true
    }

    fn one_of(&mut self, tokens: &[&'static str]) -> Option<&'static str> {
        tokens.iter().copied().find(|token| self.eat(token))
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        if self.eat(token) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn unexpected(&self) -> Error {
        let place = self.rest.chars().next().map_or("end".to_owned(), |c| format!("or near \"{c}\""));
        Error::syntax(format!("syntax error at {place} of jsonpath input"))
    }

    /// The node, if it is a predicate where one is wanted, and none elsewhere.
    fn kind(&self, node: Node, predicate: bool) -> Result<Node> {
        if node.is_predicate() == predicate { Ok(node) } else { Err(self.unexpected()) }
    }

    fn operand(&mut self, level: usize, predicate: bool) -> Result<Node> {
        let node = self.expression(level)?;
        self.kind(node, predicate)
    }

    fn bracketed(&mut self, predicate: bool) -> Result<Node> {
        self.expect("(")?;
        let node = self.operand(0, predicate)?;
        self.expect(")").map(|()| node)
    }

    fn grow(&mut self) -> Result<()> {
        if self.depth.max(self.height) > HEIGHT_MAX {
            return Err(Error::new(
                SqlState::STATEMENT_TOO_COMPLEX,
                format!("a jsonpath is nested more than {HEIGHT_MAX} deep"),
            ));
        }
        self.room.grow(2 * size_of::<Node>())
    }

    /// With the operators of this level and tighter ones.
    fn expression(&mut self, lowest: usize) -> Result<Node> {
        let beside = std::mem::take(&mut self.height);
        self.depth += 1;
        self.grow()?;
        let mut node = self.unary()?;
        loop {
            self.height += 1;
            self.grow()?;
            node = if let Some((level, op)) =
                (lowest..LEVELS.len()).find_map(|level| Some((level, self.one_of(LEVELS[level])?)))
            {
                let two =
                    [self.kind(node, level < COMPARISON)?, self.operand(level + 1, level < COMPARISON)?];
                Node::Binary(if op == "<>" { "!=" } else { op }, Box::new(two))
            } else if lowest <= COMPARISON && self.eat("like_regex") {
                self.like(node)?
            } else {
                (self.depth, self.height) = (self.depth - 1, self.height.max(beside));
                return Ok(node);
            };
        }
    }

    fn like(&mut self, node: Node) -> Result<Node> {
        let (pattern, given) =
            (self.string()?, if self.eat("flag") { self.string()? } else { String::new() });
        if let Some(c) = given.chars().find(|c| !"ismxq".contains(*c)) {
            return Err(Error::syntax(format!(
                "unrecognized flag character \"{c}\" in LIKE_REGEX predicate"
            )));
        }
        let flags: String = "ismxq".chars().filter(|c| given.contains(*c)).collect();
        EvalContext::with_settings(self.room.settings, |c| super::eval::is_like("", &pattern, &flags, c))?;
        Ok(Node::Like(self.kind(node, false)?.into(), pattern, flags))
    }

    fn unary(&mut self) -> Result<Node> {
        let first = match self.one_of(&["+", "-", "!", "exists", "("]) {
            Some("exists") => return Ok(Node::Exists(self.bracketed(false)?.into())),
            Some("!") => return Ok(Node::Not(self.operand(LEVELS.len(), true)?.into())),
            Some("(") => {
                let node = self.expression(0)?;
                self.expect(")")?;
                if self.eat("is unknown") {
                    return Ok(Node::IsUnknown(self.kind(node, true)?.into()));
                }
                node
            }
            Some(sign) => {
                return Ok(match self.operand(LEVELS.len(), false)? {
                    Node::Literal(n) if Kind::of(&n) == Kind::Number => {
                        Node::Literal(if sign == "-" { Numeric::parse(&n)?.neg().to_string() } else { n })
                    }
                    node => Node::Sign(sign, node.into()),
                });
            }
            None => self.atom()?,
        };
        let mut accessors = Vec::new();
        while let Some(start) = self.one_of(&[". **", ". *", ".", "[ * ]", "[", "?"]) {
            self.grow()?;
            accessors.push(self.accessor(start)?);
        }
        Ok(if accessors.is_empty() { first } else { Node::Chain(first.into(), accessors) })
    }

    fn atom(&mut self) -> Result<Node> {
        Ok(match self.one_of(&["$", "@", "last", "true", "false", "null"]) {
            Some("$") if self.rest.starts_with(|c| c == '"' || is_word(c)) => Node::Variable(self.name()?),
            Some("@") if self.filters == 0 => {
                return Err(Error::syntax("@ is not allowed in root expressions"));
            }
            Some("last") if self.subscripts == 0 => {
                return Err(Error::syntax("LAST is allowed only in array subscripts"));
            }
            Some(word @ ("$" | "@" | "last")) => Node::Context(word),
            Some(word) => Node::Literal(word.to_owned()),
            None if self.rest.starts_with('"') => {
                let mut json = Text::new(self.room.settings);
                write::string(&self.name()?, &mut json)?;
                Node::Literal(json.as_str().to_owned())
            }
            None => Node::Literal(self.number()?),
        })
    }

    fn number(&mut self) -> Result<String> {
        let (all, digits) = (self.ahead(), |s: &'a str| after_digits(s, 10));
        let rest = if let Some((radix, rest)) = radix_prefix(all) {
            after_digits(rest, radix)
        } else {
            let rest = all.strip_prefix('0').unwrap_or(digits(all));
            let rest = rest.strip_prefix('.').map_or(rest, digits);
            rest.strip_prefix(['e', 'E']).map_or(rest, |e| digits(e.strip_prefix(['+', '-']).unwrap_or(e)))
        };
        let number =
            Numeric::parse(&all[..all.len() - rest.len()]).ok().filter(|_| !rest.starts_with(is_word));
        let text = number.ok_or_else(|| self.unexpected())?.to_string();
        self.rest = rest;
        self.room.grow(text.len()).map(|()| text)
    }

    fn string(&mut self) -> Result<String> {
        if self.ahead().starts_with('"') { self.name() } else { Err(self.unexpected()) }
    }

    fn next(&mut self) -> Result<char> {
        let c = self.rest.chars().next().ok_or_else(|| self.unexpected())?;
        self.rest = &self.rest[c.len_utf8()..];
        Ok(c)
    }

    /// A word, or a string in quotes.
    fn name(&mut self) -> Result<String> {
        let (quoted, mut units) = (self.eat("\""), Vec::new());
        while quoted || self.rest.starts_with(is_word) {
            let code = match self.next()? {
                '"' => break,
                '\\' => self.escape()?,
                c => c.into(),
            };
            match char::from_u32(code) {
                Some('\0') => {
                    return Err(Error::new(
                        SqlState::UNTRANSLATABLE_CHARACTER,
                        "unsupported Unicode escape sequence",
                    ));
                }
                Some(c) => units.extend_from_slice(c.encode_utf16(&mut [0; 2])),
                None => units.push(u16::try_from(code).map_err(|_| self.unexpected())?),
            }
        }
        if !quoted && units.is_empty() {
            return Err(self.unexpected());
        }
        String::from_utf16(&units).map_err(|_| {
            Error::new(
                SqlState::INVALID_TEXT_REPRESENTATION,
                "a Unicode surrogate in a jsonpath lacks its other half",
            )
        })
    }

    fn escape(&mut self) -> Result<u32> {
        let split = match self.next()? {
            'u' if let Some(braced) = self.rest.strip_prefix('{') => braced.split_once('}'),
            'u' => self.rest.split_at_checked(4),
            'x' => self.rest.split_at_checked(2),
            // Their codes follow each other from backspace on.
            c => return Ok("btnvfr".find(c).map_or(c.into(), |at| 8 + at as u32)),
        };
        let (hex, rest) = split.ok_or_else(|| self.unexpected())?;
        self.rest = rest;
        u32::from_str_radix(hex, 16).map_err(|_| self.unexpected())
    }

    fn level(&mut self) -> Result<u32> {
        if self.eat("last") { Ok(LAST_LEVEL) } else { self.number()?.parse().map_err(|_| self.unexpected()) }
    }

    /// Up to `most` integers, and the closing bracket.
    fn modifiers(&mut self, most: usize, may_have_sign: bool) -> Result<Vec<String>> {
        let mut all = Vec::new();
        while !self.eat(")") {
            if all.len() == most || !all.is_empty() && !self.eat(",") {
                return Err(self.unexpected());
            }
            let is_negative = may_have_sign && self.one_of(&["+", "-"]) == Some("-");
            let (written, number) = (self.ahead(), Numeric::parse(&self.number()?)?);
            if crate::scalars::digits::integer(&written[..written.len() - self.rest.len()]).is_none() {
                self.rest = written;
                return Err(self.unexpected());
            }
            all.push(if is_negative { number.neg() } else { number }.to_string());
        }
        Ok(all)
    }

    fn accessor(&mut self, start: &str) -> Result<Accessor> {
        match start {
            ". **" if self.eat("{") => {
                let from = self.level()?;
                let to = if self.eat("to") { self.level()? } else { from };
                self.expect("}").map(|()| Accessor::Descendants(from, to))
            }
            ". **" => Ok(Accessor::Descendants(0, LAST_LEVEL)),
            ". *" => Ok(Accessor::AnyKey),
            "[ * ]" => Ok(Accessor::AnyElement),
            "[" => {
                let mut all = Vec::new();
                self.subscripts += 1;
                while all.is_empty() || self.eat(",") {
                    all.push((
                        self.operand(0, false)?,
                        self.eat("to").then(|| self.operand(0, false)).transpose()?,
                    ));
                }
                self.subscripts -= 1;
                self.expect("]").map(|()| Accessor::Subscripts(all))
            }
            "?" => {
                self.filters += 1;
                let condition = self.bracketed(true)?;
                self.filters -= 1;
                Ok(Accessor::Filter(condition))
            }
            _ if self.ahead().starts_with(|c: char| c.is_ascii_digit()) => Err(self.unexpected()),
            _ => {
                let name = self.name()?;
                if let Some((method, most)) =
                    CONVERSIONS.into_iter().find(|c| c.0.eq_ignore_ascii_case(&name) && self.eat("("))
                {
                    return Ok(Accessor::Conversion(method, self.modifiers(most, method == "decimal")?));
                }
                let Some(method) =
                    METHODS.into_iter().find(|m| m.eq_ignore_ascii_case(&name) && self.eat("("))
                else {
                    return Ok(Accessor::Key(name));
                };
                let template = (method == "datetime" && self.ahead().starts_with('"'))
                    .then(|| self.name())
                    .transpose()?;
                self.expect(")").map(|()| Accessor::Method(method, template))
            }
        }
    }
}
