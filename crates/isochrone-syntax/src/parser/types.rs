//! The names of types, and constants with a type in front.

use isochrone_types::{Error, IntervalFields, Type};

use super::{Parser, Result};
use crate::ast::{Expr, ExprKind, Literal, TypeName, TypedColumn};
use crate::lexer::Kind;
use crate::spellings::INTERVAL_FIELDS;

/// Units that earlier releases took after a number, as in `INTERVAL '2' WEEKS`.
const OTHER_UNITS: [&str; 15] = [
    "years",
    "months",
    "week",
    "weeks",
    "days",
    "hours",
    "minutes",
    "seconds",
    "millisecond",
    "milliseconds",
    "microsecond",
    "microseconds",
    "decade",
    "century",
    "millennium",
];

impl Parser<'_> {
    /// A type, which may be an array.
    pub fn type_name(&mut self) -> Result<TypeName> {
        let mut ty = self.element_type(true)?;
        ty.is_array = self.array_bounds()?;
        Ok(ty)
    }

    /// What may follow a type to name its array. True if there is any.
    pub fn array_bounds(&mut self) -> Result<bool> {
        let mut is_array = self.eat("array");
        while self.eat("[") {
            if self.is_stored() && self.is_number() {
                self.number()?;
            } else if self.key() != "]" {
                self.integer::<u32>()?;
            }
            self.expect("]")?;
            is_array = true;
        }
        self.eat_lenient("array");
        Ok(is_array)
    }

    /// `name type [COLLATE collation]`.
    pub fn typed_column(&mut self) -> Result<TypedColumn> {
        Ok(TypedColumn {
            name: self.ident()?,
            ty: self.type_name()?,
            collation: self.after("collate", Self::collation)?,
        })
    }

    /// `char` and `bit` imply a length of 1, except in front of a constant.
    fn element_type(&mut self, implies_length: bool) -> Result<TypeName> {
        let start = self.index();
        let Some(mut ty) = self.keyword_type()? else {
            self.seek(start);
            let ty = TypeName::new(self.function_name()?);
            return Ok(TypeName { modifiers: self.modifiers()?, ..ty });
        };
        if implies_length && ty.modifiers.is_empty() && matches!(&*ty.name.name, "bpchar" | "bit") {
            ty.modifiers.push("1".to_owned());
        }
        ty.name.span = self.span_from(start);
        Ok(ty)
    }

    fn modifiers(&mut self) -> Result<Vec<String>> {
        if self.key() == "(" && !self.eat_lenient("( )") {
            if self.is_stored() && [1, 2].map(|ahead| self.peek_at(ahead).kind) == [Kind::Number; 2] {
                return self.bracketed(|p| Ok(vec![p.number()?, p.number()?]));
            }
            self.bracketed_list(Self::modifier)
        } else {
            Ok(Vec::new())
        }
    }

    /// The grammar takes any expression, but only a constant or a word has a meaning.
    fn modifier(&mut self) -> Result<String> {
        if matches!(self.key_at(1 + usize::from(matches!(self.key(), "+" | "-"))), "," | ")") {
            return self.option_value();
        }
        let expr = self.expr()?;
        match expr.kind {
            _ if !matches!(self.key(), "," | ")") => Err(self.unexpected()),
            ExprKind::Literal(Literal::Number(text) | Literal::String(text)) => Ok(text),
            _ => Err(self.error_at("type modifiers must be simple constants or identifiers", expr.span)),
        }
    }

    /// An optional length or precision.
    fn length(&mut self) -> Result<Vec<String>> {
        if self.key() != "(" || self.eat_lenient("( max )") {
            return Ok(Vec::new());
        }
        self.bracketed(|p| {
            let length =
                if p.peek().kind == Kind::Number { p.integer::<u64>()? } else { Err(p.unexpected())? };
            let _ = p.eat_lenient("characters") || p.eat_stored("octets");
            Ok(vec![length.to_string()])
        })
    }

    /// Takes a word, and if it begins a type that SQL spells with keywords, the rest of that type.
    fn keyword_type(&mut self) -> Result<Option<TypeName>> {
        let word = self.key();
        self.advance();
        let (name, modifiers) = match word {
            "int" | "integer" => ("int4", Vec::new()),
            "smallint" => ("int2", Vec::new()),
            "bigint" => ("int8", Vec::new()),
            "real" => ("float4", Vec::new()),
            "boolean" => ("bool", Vec::new()),
            "double" if self.eat("precision") => ("float8", Vec::new()),
            "float" => (self.float_type()?, Vec::new()),
            "decimal" | "dec" | "numeric" => ("numeric", self.modifiers()?),
            "bit" => (if self.eat("varying") { "varbit" } else { "bit" }, self.modifiers()?),
            "varchar" => ("varchar", self.length()?),
            "character" | "char" | "nchar" | "national" => {
                if word == "national" {
                    self.expect_any(&["character", "char"])?;
                }
                (if self.eat("varying") { "varchar" } else { "bpchar" }, self.length()?)
            }
            "time" | "timestamp" => {
                let precision = self.length()?;
                let has_zone = self.is("with time");
                self.eat(if has_zone { "with time zone" } else { "without time zone" });
                let zoned = if word == "time" { "timetz" } else { "timestamptz" };
                (if has_zone { zoned } else { word }, precision)
            }
            "interval" if self.key() == "(" => ("interval", self.length()?),
            "interval" => return self.interval_type().map(Some),
            _ => return Ok(None),
        };
        Ok(Some(TypeName { modifiers, ..TypeName::built_in(name) }))
    }

    fn float_type(&mut self) -> Result<&'static str> {
        let span = self.peek_at(1).span();
        let message = match self.length()?.first().map(|bits| bits.parse::<u64>()) {
            Some(Ok(1..=24)) => return Ok("float4"),
            None | Some(Ok(25..=53)) => return Ok("float8"),
            Some(Ok(0)) => "precision for type float must be at least 1 bit",
            Some(_) => "precision for type float must be less than 54 bits",
        };
        Err(self.locate(Error::invalid_parameter(message), span))
    }

    /// An interval with the fields that come next.
    pub(super) fn interval_type(&mut self) -> Result<TypeName> {
        use IntervalFields::{DayToSecond, HourToSecond, MinuteToSecond, Second};
        let fields = self.choose(&INTERVAL_FIELDS);
        let has_seconds = matches!(fields, Some(Second | DayToSecond | HourToSecond | MinuteToSecond));
        let modifiers = if has_seconds { self.length()? } else { Vec::new() };
        if self.is_stored() && fields.is_some() {
            self.length()?;
        }
        Ok(TypeName { fields, modifiers, ..TypeName::built_in("interval") })
    }

    /// Whether a type and a string come next, given how many tokens the name at hand has.
    pub(super) fn is_typed_constant(&self, name_tokens: usize) -> bool {
        let after =
            if self.key_at(name_tokens) == "(" { self.after_brackets(name_tokens) } else { name_tokens };
        match (self.key(), self.key_at(1)) {
            ("double", "precision")
            | ("national", "character" | "char")
            | ("character" | "char" | "nchar" | "bit", "varying") => true,
            ("time" | "timestamp", _) if self.is_at(after, "with time") || self.is_at(after, "without") => {
                true
            }
            ("interval", _) if self.is_lenient() && self.peek_at(1).kind == Kind::Number => true,
            ("bit" | "varbit", _) if self.is_lenient() && self.peek_at(after).kind == Kind::BitString => true,
            _ if self.is_lenient() && self.is_at(after, "[ ]") && self.key() != "array" => true,
            (word, _)
                if self.is_stored()
                    && matches!(self.peek_at(after).kind, Kind::QuotedName | Kind::BitString) =>
            {
                // Earlier releases knew `name` only as a column here.
                name_tokens == 1 && word != "name" && Type::from_sql_name(&crate::fold(word)).is_some()
            }
            _ if self.peek_at(after).kind != Kind::String => false,
            // No modifier begins like this, so it is a call.
            _ => !matches!(
                (self.key_at(name_tokens), self.key_at(name_tokens + 1)),
                ("(", ")" | "*" | "distinct")
            ),
        }
    }

    /// `type 'text'`.
    pub(super) fn typed_constant(&mut self) -> Result<ExprKind> {
        let takes_fields = self.key() == "interval" && !matches!(self.key_at(1), "(" | "[");
        let mut ty = self.element_type(false)?;
        ty.is_array = self.eat_lenient("[ ]");
        if self.is_lenient()
            && self.peek().kind == Kind::BitString
            && (!self.is_stored() || ty.name.name.ends_with("bit"))
        {
            return Ok(ExprKind::Cast(Box::new(self.operand()?), Box::new(ty)));
        }
        let span = self.peek().span();
        let mut text = match self.peek().kind {
            kind @ (Kind::QuotedName | Kind::BitString) if self.is_stored() => self.value(kind)?,
            _ if takes_fields && self.is_number() => self.number()?,
            _ => self.string()?,
        };
        if takes_fields {
            if text.trim().parse::<f64>().is_ok()
                && let Some(unit) = self.eat_any(&OTHER_UNITS)
            {
                text = format!("{} {unit}", text.trim());
            }
            ty = TypeName { name: ty.name, ..self.interval_type()? };
        }
        Ok(ExprKind::Cast(
            Box::new(Expr { kind: ExprKind::Literal(Literal::String(text)), span }),
            Box::new(ty),
        ))
    }
}
