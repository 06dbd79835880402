//! What a path finds in a document. Each accessor maps a sequence of items to the next one. An error ends a sequence, but the
//! items before it go on: that is what a silent call returns.
//!
//! Failure: errors of the data (class 22) make a predicate unknown, and can be silenced; others always end the call.

use std::cell::Cell;
use std::cmp::Ordering;

use super::{Accessor, LAST_LEVEL, Node, Path};
use crate::containers::json::binary::Jsonb;
use crate::containers::json::{Kind, compare_tokens, element, field, length, members, read, write};
use crate::scalars::datetime;
use crate::text::parse_text;
use crate::work::{Room, Text};
use crate::{CastContext, Datum, Error, EvalContext, Numeric, Result, Settings, SqlState, Type, cast};

mod convert;

#[derive(Clone)]
pub(crate) struct Item {
    pub json: Jsonb,
    /// Of a string that `datetime` has read: its value.
    moment: Option<Datum>,
}

impl Item {
    fn of(json: impl AsRef<str>) -> Item {
        Item { json: json.as_ref().into(), moment: None }
    }

    /// A value in it.
    fn part(&self, value: &str) -> Item {
        Item { json: self.json.directory().part(value), moment: None }
    }

    pub fn moment(&self) -> Option<&Datum> {
        self.moment.as_ref()
    }

    fn kind(&self) -> Kind {
        Kind::of(&self.json)
    }

    fn number(&self) -> Option<Numeric> {
        (self.kind() == Kind::Number).then(|| Numeric::parse(&self.json).ok())?
    }

    fn string(&self, settings: &Settings) -> Result<Option<std::borrow::Cow<'_, str>>> {
        (self.kind() == Kind::String && self.moment.is_none())
            .then(|| read::string(&self.json, settings))
            .transpose()
    }
}

/// What `$name` stands for.
#[derive(Clone, Copy)]
pub(crate) enum Variables<'a> {
    Object(&'a Jsonb),
    /// The values of PASSING, among which dates and times keep their types.
    Row(&'a crate::containers::record::Fields, &'a [Datum]),
}

struct Sequence<'a> {
    items: Vec<Item>,
    room: Room<'a>,
}

impl Sequence<'_> {
    fn push(&mut self, item: Item) -> Result<()> {
        self.room.grow(2 * size_of::<Item>() + item.json.len()).map(|()| self.items.push(item))
    }
}

#[derive(Clone, Copy)]
struct Scope<'a> {
    context: &'a EvalContext<'a>,
    root: &'a Item,
    current: &'a Item,
    variables: Variables<'a>,
    last: i64,
    /// Arrays are wrapped and unwrapped as needed.
    lax: bool,
    /// What an item lacks is no error.
    forgiving: bool,
    /// Times may be converted by the session's zone.
    zoned: bool,
    /// Objects that `keyvalue` has numbered.
    objects: &'a Cell<u64>,
}

/// Tells an error of the data from those that end the call.
fn caught<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(e) if !e.sqlstate.code().starts_with("22") => Err(e),
        result => Ok(result),
    }
}

impl Path {
    /// The items, and the error of the data that ended them. `any`: in lax mode the first item is enough.
    pub fn find(
        &self,
        document: &Jsonb,
        variables: Variables<'_>,
        zoned: bool,
        any: bool,
        context: &EvalContext<'_>,
    ) -> Result<(Vec<Item>, Result<()>)> {
        let (root, lax, objects) =
            (&Item { json: document.clone(), moment: None }, !self.strict, &Cell::new(0));
        let scope =
            Scope { context, root, current: root, variables, last: 0, lax, forgiving: lax, zoned, objects };
        let (found, end) = if any { scope.probe(&self.root)? } else { scope.collect(&self.root)? };
        Ok((found.items, end))
    }
}

pub(super) fn is_like(text: &str, pattern: &str, flags: &str, c: &EvalContext<'_>) -> Result<bool> {
    let mode = match ['q', 'x', 's', 'm'].map(|flag| flags.contains(flag)) {
        [true, ..] => "q",
        [_, true, ..] => return Err(Error::unsupported("the flag \"x\" of like_regex")),
        [.., true, true] => "w",
        [.., true, false] => "s",
        [.., false, true] => "n",
        [.., false, false] => "p",
    };
    let args =
        [text, pattern, &format!("{mode}{}", if flags.contains('i') { "i" } else { "" })].map(Datum::text);
    Ok(!crate::function::regexp_matches(&args, c)?.is_empty())
}

impl<'a> Scope<'a> {
    fn variable(&self, name: &str) -> Result<Option<Item>> {
        let value = match self.variables {
            Variables::Object(object) => return self.member(object, name),
            Variables::Row(fields, values) => fields.iter().position(|f| *f.0 == *name).map(|at| &values[at]),
        };
        let Some(value) = value else { return Ok(None) };
        let settings = Settings { time_zone: crate::TimeZone::utc(), ..self.context.settings.clone() };
        let (ty, mut text) = (value.natural_type(), Text::new(&settings));
        write::value(value, ty, ",", &mut text)?;
        let moment = (ty.category() == crate::Category::DateTime).then(|| value.clone());
        Ok(write::finish(text, true)?.as_json().map(|json| Item { moment, ..Item::of(json) }))
    }

    fn sequence(&self) -> Sequence<'a> {
        Sequence { items: Vec::new(), room: Room::new(self.context.settings) }
    }

    fn collect(&self, node: &Node) -> Result<(Sequence<'a>, Result<()>)> {
        let mut found = self.sequence();
        caught(self.eval(node, &mut found)).map(|end| (found, end))
    }

    /// Collects for a test of existence. In lax mode the first item decides, and an outermost sign passes
    /// over items that are not numbers.
    fn probe(&self, node: &Node) -> Result<(Sequence<'a>, Result<()>)> {
        if let (true, Node::Sign(_, operand)) = (self.lax, node) {
            let mut found = match caught(self.operand(operand, true))? {
                Ok(found) => found,
                Err(e) => return Ok((self.sequence(), Err(e))),
            };
            found.items.retain(|item| item.kind() == Kind::Number);
            return Ok((found, Ok(())));
        }
        let (found, end) = self.collect(node)?;
        let is_decided = self.lax && !found.items.is_empty();
        Ok((found, if is_decided { Ok(()) } else { end }))
    }

    fn each_member(&self, of: &Item, mut f: impl FnMut(Item) -> Result<()>) -> Result<()> {
        members(&of.json, &self.context.settings.interrupt).try_for_each(|m| f(of.part(m?.value)))
    }

    fn unwrapped(&self, item: Item, mut f: impl FnMut(Item) -> Result<()>) -> Result<()> {
        if self.lax && item.kind() == Kind::Array { self.each_member(&item, f) } else { f(item) }
    }

    fn operand(&self, node: &Node, unwrap: bool) -> Result<Sequence<'a>> {
        let ((found, end), mut out) = (self.collect(node)?, self.sequence());
        if end.is_err() || !unwrap || found.items.iter().all(|item| item.kind() != Kind::Array) {
            return end.map(|()| found);
        }
        found.items.into_iter().try_for_each(|item| self.unwrapped(item, |item| out.push(item))).map(|()| out)
    }

    fn single_number(&self, node: &Node, unwrap: bool) -> Result<Option<Numeric>> {
        Ok(if let [only] = &self.operand(node, unwrap)?.items[..] { only.number() } else { None })
    }

    fn member(&self, object: &Jsonb, key: &str) -> Result<Option<Item>> {
        let directory = object.directory();
        let found = field((object, directory), key, true, self.context.settings)?;
        Ok(found.map(|value| Item { json: directory.part(value), moment: None }))
    }

    fn eval(&self, node: &Node, out: &mut Sequence) -> Result<()> {
        let item = match node {
            Node::Context("$") => self.root.clone(),
            Node::Context("@") => self.current.clone(),
            Node::Context(_) => Item::of(self.last.to_string()),
            Node::Literal(json) => Item::of(&**json),
            Node::Variable(name) => self.variable(name)?.ok_or_else(|| {
                Error::new(SqlState::UNDEFINED_OBJECT, format!("could not find jsonpath variable \"{name}\""))
            })?,
            Node::Chain(first, accessors) => return self.chain(first, accessors, out),
            Node::Sign(sign, node) => {
                return self.operand(node, true)?.items.iter().try_for_each(|item| match item.number() {
                    Some(n) => out.push(Item::of(if *sign == "-" { n.neg() } else { n }.to_string())),
                    None => Err(Error::new(
                        SqlState::SQL_JSON_NUMBER_NOT_FOUND,
                        format!("operand of unary jsonpath operator {sign} is not a numeric value"),
                    )),
                });
            }
            Node::Binary(op, two) if !node.is_predicate() => Item::of(self.arithmetic(op, two)?.to_string()),
            _ => Item::of(self.test(node)?.map_or("null".to_owned(), |truth| truth.to_string())),
        };
        out.push(item)
    }

    fn arithmetic(&self, op: &str, [left, right]: &[Node; 2]) -> Result<Numeric> {
        let Some((x, y)) = self.single_number(left, true)?.zip(self.single_number(right, true)?) else {
            return Err(Error::new(
                SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED,
                format!("operand of jsonpath operator {op} is not a single numeric value"),
            ));
        };
        match op {
            "+" => x.add(&y),
            "-" => x.sub(&y),
            "*" => x.mul(&y),
            "/" => x.div(&y),
            _ => x.rem(&y),
        }
    }

    fn chain(mut self, first: &Node, accessors: &[Accessor], out: &mut Sequence) -> Result<()> {
        let (mut found, mut end) = self.collect(first)?;
        for accessor in accessors {
            let given = std::mem::replace(&mut found, self.sequence());
            let step = given.items.into_iter().try_for_each(|item| match accessor {
                Accessor::AnyElement
                | Accessor::Descendants(..)
                | Accessor::Subscripts(_)
                | Accessor::Method("type" | "size", _) => self.access(accessor, item, &mut found),
                _ => self.unwrapped(item, |item| self.access(accessor, item, &mut found)),
            });
            end = caught(step)?.and(end);
            self.forgiving |= matches!(accessor, Accessor::Descendants(..));
        }
        found.items.into_iter().try_for_each(|item| out.push(item)).and(end)
    }

    fn lacks(&self, state: SqlState, message: impl std::fmt::Display) -> Result<()> {
        if self.forgiving { Ok(()) } else { Err(Error::new(state, message.to_string())) }
    }

    fn access(&self, accessor: &Accessor, item: Item, out: &mut Sequence) -> Result<()> {
        self.context.settings.interrupt.check()?;
        match (accessor, item.kind()) {
            (Accessor::Key(key), Kind::Object) => match self.member(&item.json, key)? {
                Some(member) => out.push(member),
                None => self.lacks(
                    SqlState::SQL_JSON_MEMBER_NOT_FOUND,
                    format_args!("JSON object does not contain key \"{key}\""),
                ),
            },
            (Accessor::Key(_), _) => self.lacks(
                SqlState::SQL_JSON_MEMBER_NOT_FOUND,
                "jsonpath member accessor can only be applied to an object",
            ),
            (Accessor::AnyKey, Kind::Object) | (Accessor::AnyElement, Kind::Array) => {
                self.each_member(&item, |member| out.push(member))
            }
            (Accessor::AnyKey, _) => self.lacks(
                SqlState::SQL_JSON_OBJECT_NOT_FOUND,
                "jsonpath wildcard member accessor can only be applied to an object",
            ),
            (Accessor::AnyElement | Accessor::Subscripts(_) | Accessor::Method("size", _), kind)
                if kind != Kind::Array && !self.lax =>
            {
                self.lacks(
                    SqlState::SQL_JSON_ARRAY_NOT_FOUND,
                    "jsonpath array accessor can only be applied to an array",
                )
            }
            (Accessor::AnyElement, _) => out.push(item),
            (Accessor::Subscripts(all), _) => self.subscripts(all, item, out),
            (Accessor::Descendants(from, to), _) => self.descend(&item.json, 0, (*from, *to), out),
            (Accessor::Filter(condition), _) => match (Scope { current: &item, ..*self }).test(condition)? {
                Some(true) => out.push(item),
                _ => Ok(()),
            },
            (Accessor::Method(name, template), _) => self.method(name, template.as_deref(), item, out),
            (Accessor::Conversion(name, modifiers), _) => out.push(self.convert(name, modifiers, item)?),
        }
    }

    fn descend(&self, json: &str, level: u32, (from, to): (u32, u32), out: &mut Sequence) -> Result<()> {
        if level >= from || (from, to) == (LAST_LEVEL, LAST_LEVEL) && level > 0 && Kind::of(json).is_scalar()
        {
            out.push(Item::of(json))?;
        }
        for member in members(json, &self.context.settings.interrupt).take_while(|_| level < to) {
            self.descend(member?.value, level + 1, (from, to), out)?;
        }
        Ok(())
    }

    /// Of an array; anything else is an array of itself.
    fn size(&self, item: &Item) -> Result<usize> {
        let array = (&*item.json, item.json.directory());
        if item.kind() == Kind::Array { length(array, &self.context.settings.interrupt) } else { Ok(1) }
    }

    /// The element at a position below [`Scope::size`].
    fn element(&self, item: &Item, at: i32) -> Result<Option<Item>> {
        if item.kind() != Kind::Array {
            return Ok(Some(item.clone()));
        }
        let found = element((&item.json, item.json.directory()), at, &self.context.settings.interrupt)?;
        Ok(found.map(|value| item.part(value)))
    }

    fn subscripts(&self, all: &[(Node, Option<Node>)], mut item: Item, out: &mut Sequence) -> Result<()> {
        if item.json.stored().len() == item.json.len() {
            // Without a directory, each element would be found by a scan.
            item.json = Jsonb::from(&*item.json);
        }
        let last = self.size(&item)? as i64 - 1;
        let position = |node| {
            let number =
                Scope { last, ..*self }.single_number(node, false)?.and_then(|n| n.trunc(0).to_i64());
            number.filter(|n| i32::try_from(*n).is_ok()).ok_or_else(|| {
                Error::new(
                    SqlState::INVALID_SQL_JSON_SUBSCRIPT,
                    "jsonpath array subscript is not a single integer",
                )
            })
        };
        for (from, to) in all {
            let from = position(from)?;
            let to = to.as_ref().map_or(Ok(from), position)?;
            if from < 0 || from > to || to > last {
                self.lacks(
                    SqlState::INVALID_SQL_JSON_SUBSCRIPT,
                    "jsonpath array subscript is out of bounds",
                )?;
            }
            for at in from.max(0)..=to.min(last) {
                self.element(&item, at as i32)?.map_or(Ok(()), |found| out.push(found))?;
            }
        }
        Ok(())
    }

    fn method(&self, name: &str, template: Option<&str>, item: Item, out: &mut Sequence) -> Result<()> {
        let settings = self.context.settings;
        let unfit = |state, what| {
            Error::new(state, format!("jsonpath item method .{name}() can only be applied to {what}"))
        };
        let no_number = || unfit(SqlState::NON_NUMERIC_SQL_JSON_ITEM, "a numeric value");
        let json = match name {
            "type" => format!(
                "\"{}\"",
                item.moment.as_ref().map_or(item.kind().name().to_owned(), |d| d.natural_type().sql_name())
            ),
            "size" => self.size(&item)?.to_string(),
            "abs" => item.number().ok_or_else(no_number)?.abs().to_string(),
            "floor" => item.number().ok_or_else(no_number)?.floor().checked()?.to_string(),
            "ceiling" => item.number().ok_or_else(no_number)?.ceil().checked()?.to_string(),
            "double" => {
                let double = parse_text(
                    &Type::Float8,
                    item.string(settings)?.as_deref().unwrap_or(&item.json),
                    settings,
                );
                let double =
                    double.ok().and_then(|d| d.as_f64()).filter(|d| d.is_finite()).ok_or_else(no_number)?;
                item.number().unwrap_or_else(|| Numeric::from_f64(double)).to_string()
            }
            "keyvalue" if item.kind() == Kind::Object => {
                let id = self.objects.replace(self.objects.get() + 1);
                return members(&item.json, &settings.interrupt).try_for_each(|m| {
                    let pair =
                        m.map(|m| format!("{{\"id\": {id}, \"key\": {}, \"value\": {}}}", m.key, m.value))?;
                    out.push(Item::of(pair))
                });
            }
            "keyvalue" => return Err(unfit(SqlState::SQL_JSON_OBJECT_NOT_FOUND, "an object")),
            _ => {
                let read = match (item.string(settings)?, template) {
                    (Some(text), Some(template)) => Some(by_template(&text, template, settings)?),
                    (text, _) => text.and_then(|text| iso_moment(&text, settings)),
                };
                return out.push(read.ok_or_else(|| {
                    unfit(
                        SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION,
                        "a string with a date or time",
                    )
                })?);
            }
        };
        out.push(Item::of(json))
    }

    /// `None` is unknown.
    fn test(&self, node: &Node) -> Result<Option<bool>> {
        let settings = self.context.settings;
        Ok(match node {
            Node::Binary(op @ ("&&" | "||"), two) => {
                let (decides, left) = (Some(*op == "||"), self.test(&two[0])?);
                let right = if left == decides { left } else { self.test(&two[1])? };
                if right == decides { right } else { left.and(right) }
            }
            Node::Not(node) => self.test(node)?.map(|truth| !truth),
            Node::IsUnknown(node) => Some(self.test(node)?.is_none()),
            Node::Exists(node) => {
                let (found, end) = self.probe(node)?;
                end.is_ok().then_some(!found.items.is_empty())
            }
            Node::Like(node, pattern, flags) => {
                let Ok(all) = caught(self.operand(node, true))? else { return Ok(None) };
                self.any(all.items.iter().map(|item| {
                    item.string(settings)?
                        .map(|text| is_like(&text, pattern, flags, self.context))
                        .transpose()
                }))?
            }
            Node::Binary(op, two) => {
                let Ok(left) = caught(self.operand(&two[0], true))? else { return Ok(None) };
                let Ok(right) = caught(self.operand(&two[1], *op != "starts with"))? else { return Ok(None) };
                self.any(
                    left.items.iter().flat_map(|x| right.items.iter().map(move |y| self.compare(op, x, y))),
                )?
            }
            _ => None,
        })
    }

    /// In lax mode a truth outweighs an unknown, in strict mode it is the other way round.
    fn any(&self, tests: impl Iterator<Item = Result<Option<bool>>>) -> Result<Option<bool>> {
        let mut result = Some(false);
        for test in tests {
            self.context.settings.interrupt.check()?;
            match test? {
                Some(false) => {}
                test if test.is_some() == self.lax => return Ok(test),
                test => result = test,
            }
        }
        Ok(result)
    }

    fn compare(&self, op: &str, x: &Item, y: &Item) -> Result<Option<bool>> {
        let settings = self.context.settings;
        let order = match (&x.moment, &y.moment) {
            _ if op == "starts with" => {
                return Ok(x.string(settings)?.zip(y.string(settings)?).map(|(x, y)| x.starts_with(&*y)));
            }
            _ if (x.kind() == Kind::Null) != (y.kind() == Kind::Null) => return Ok(Some(op == "!=")),
            (Some(x), Some(y)) => self.compare_moments(x, y)?,
            (None, None) if x.kind() == y.kind() && x.kind().is_scalar() => {
                Some(compare_tokens(&x.json, &y.json))
            }
            _ => None,
        };
        Ok(order.map(|order| match order {
            _ if op == "!=" => order.is_ne(),
            Ordering::Less => op.contains('<'),
            Ordering::Equal => op.contains('='),
            Ordering::Greater => op.contains('>'),
        }))
    }

    fn compare_moments(&self, x: &Datum, y: &Datum) -> Result<Option<Ordering>> {
        let types = [x, y].map(Datum::natural_type);
        let Ok(common) = crate::common_type(&types, "jsonpath") else { return Ok(None) };
        if !self.zoned && !cast::is_immutable(&types[0], &types[1]) {
            return Err(Error::unsupported(format!(
                "comparing {} with {} without time zone usage",
                types[0], types[1]
            ))
            .with_hint("Use *_tz() function for time zone support."));
        }
        let [x, y] = [x, y].map(|d| {
            cast(d.clone(), &d.natural_type(), &common, CastContext::Implicit, self.context.settings)
        });
        Ok(Some(x?.cmp(&y?)))
    }
}

/// `shown`, then the offset, is how the value is written.
fn moment(value: Datum, shown: &Datum, offset: &str, settings: &Settings) -> Result<Item> {
    let mut json = Text::new(settings);
    write::value(shown, shown.natural_type(), ",", &mut json)?;
    Ok(Item {
        json: format!("{}{offset}\"", json.as_str().trim_end_matches('"')).as_str().into(),
        moment: Some(value),
    })
}

fn iso_moment(text: &str, settings: &Settings) -> Option<Item> {
    let mut shape: Vec<u8> =
        text.bytes().take(64).map(|b| if b.is_ascii_digit() { b'0' } else { b }).collect();
    shape.dedup_by(|a, b| (*a, *b) == (b'0', b'0'));
    let shape = String::from_utf8(shape).ok()?;
    let read = |ty: Type| parse_text(&ty, text, settings).ok();
    let (local, zoned, zone) = match shape.split_once("0:0:0") {
        None if shape == "0-0-0" => (Type::Date, Type::Date, ""),
        Some(("", zone)) => (Type::Time(None), Type::Timetz(None), zone),
        Some(("0-0-0 " | "0-0-0T", zone)) => (Type::Timestamp(None), Type::Timestamptz(None), zone),
        _ => return None,
    };
    match zone.trim_start_matches(".0").trim_start() {
        "" => moment(read(local)?, &read(local)?, "", settings).ok(),
        "+0" | "-0" | "+0:0" | "-0:0" => {
            let (sign, offset) = text[text.rfind(['+', '-'])?..].split_at(1);
            let (hours, minutes) = offset.split_once(':').unwrap_or((offset, "0"));
            moment(read(zoned)?, &read(local)?, &format!("{sign}{hours:0>2}:{minutes:0>2}"), settings)
                .ok()
                .filter(|_| hours.len() <= 2)
        }
        _ => None,
    }
}

fn by_template(text: &str, template: &str, settings: &Settings) -> Result<Item> {
    let (local, east) = crate::function::read_standard(text, template)?;
    at_offset(local, east, settings)
}

/// A date, time or timestamp, on clocks that are so many seconds east of Greenwich if it has a zone.
fn at_offset(local: Datum, east: Option<i64>, settings: &Settings) -> Result<Item> {
    let (value, east) = match (&local, east) {
        (Datum::Time(t), Some(east)) => (Datum::Timetz(*t, east as i32), east),
        (Datum::Timestamp(t), Some(east)) => {
            let utc = datetime::check_timestamp(t - east * datetime::SECOND_MICROS);
            (Datum::Timestamptz(utc.ok_or_else(datetime::timestamp_out_of_range)?), east)
        }
        _ => return moment(local.clone(), &local, "", settings),
    };
    let (sign, minutes) = (if east < 0 { '-' } else { '+' }, east.abs() / 60);
    moment(value, &local, &format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60), settings)
}
