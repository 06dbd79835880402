//! The statements of PL/pgSQL that hold no others.

use isochrone_plan::bind::too_many;
use isochrone_syntax::ast::Fetch;
use isochrone_types::{Error, SqlState};

use super::{ASSIGNMENTS, Compiler, sql};
use crate::routine::program::{Op, Part, Query, Raise, Sql, Target};
use crate::routine::raise;

/// Most fields and runs of subscripts in the target of an assignment; more are 54001.
const PATH_MAX: usize = 32;

fn no_handler(what: &str) -> Op {
    Op::Fail(Error::new(
        SqlState::STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER,
        format!("{what} cannot be used outside an exception handler"),
    ))
}

impl Compiler<'_> {
    pub(super) fn simple(&mut self) -> Result<(), Error> {
        const WORDS: &[&str] = &[
            "RETURN NEXT",
            "RETURN QUERY",
            "RETURN",
            "RAISE",
            "ASSERT",
            "PERFORM",
            "EXECUTE",
            "GET",
            "COMMIT",
            "ROLLBACK",
            "OPEN",
            "FETCH",
            "MOVE",
            "CLOSE",
        ];
        self.what = self.t.eat_any(WORDS).unwrap_or("SQL statement");
        let (word, set) = (self.what, self.call.routine.set);
        let mismatch = |text: &str| Err(Error::new(SqlState::DATATYPE_MISMATCH, format!("{word} {text}")));
        let op = match word {
            "RETURN NEXT" | "RETURN QUERY" if !set => {
                return mismatch("cannot be used in a non-SETOF function");
            }
            "RETURN QUERY" => Op::ReturnQuery(self.query(&[])?),
            "RETURN NEXT" if self.needs_value() => Op::ReturnNext(Some(self.expression(&[])?)),
            "RETURN" if self.needs_value() && !set => Op::Return(Some(self.expression(&[])?)),
            "RETURN" | "RETURN NEXT" if !self.t.is(";") => {
                return mismatch("cannot have a parameter in this routine");
            }
            "RETURN NEXT" => Op::ReturnNext(None),
            "RETURN" => Op::Return(None),
            "RAISE" if self.t.is(";") => {
                self.caught.map_or_else(|| no_handler("RAISE without parameters"), Op::Reraise)
            }
            "RAISE" => Op::Raise(self.raise()?),
            "ASSERT" => Op::Assert(self.expression(&[","])?, self.expression_after(",", &[])?),
            "PERFORM" => Op::Perform(Query::Static(self.expression(&[])?)),
            "EXECUTE" => {
                let (text, early, using) =
                    (self.expression(&["into", "using"])?, self.destination()?, self.using()?);
                let (strict, into) = if early.1.is_empty() { self.destination()? } else { early };
                Op::Run { query: Query::Dynamic(text, using), into, strict }
            }
            "GET" => return self.diagnostics(),
            "COMMIT" | "ROLLBACK" => {
                let chain = self.t.eat_any(&["and chain", "and no chain"]) == Some("and chain");
                Op::Finish { commit: word == "COMMIT", chain }
            }
            "OPEN" => {
                let slot = self.variable()?;
                let unbound = self.t.eat_any(&["for", "scroll for", "no scroll for"]).is_some();
                Op::Open(slot, if unbound { self.query(&[])? } else { self.bound_cursor(slot)? })
            }
            "CLOSE" => Op::Close(self.variable()?),
            "FETCH" | "MOVE" => self.cursor(word)?,
            _ => self.embedded()?,
        };
        self.emit(op);
        Ok(())
    }

    pub(super) fn target(&mut self) -> Result<Target, Error> {
        let mut target = Target::from(self.variable()?);
        let slot = &self.program.slots[target.slot];
        if slot.constant {
            return Err(Error::new(
                SqlState::ERROR_IN_ASSIGNMENT,
                format!("variable \"{}\" is declared CONSTANT", slot.name),
            ));
        }
        while target.path.len() <= PATH_MAX {
            target.path.extend(self.subscripts()?);
            if !self.t.eat(".") {
                return Ok(target);
            }
            target.path.push(Part::Field(self.name()?));
        }
        Err(too_many("the target of an assignment is nested too deep".to_owned()))
    }

    /// `[i][j]..`, if that is next. Beside a slice, `[n]` means `[1:n]`.
    fn subscripts(&mut self) -> Result<Option<Part<Sql>>, Error> {
        let mut all = Vec::new();
        while all.len() < PATH_MAX && self.t.eat("[") {
            let first = if self.t.is(":") { self.constant(i32::MIN)? } else { self.expression(&[":"])? };
            let upper = match self.t.eat(":") {
                true if self.t.is("]") => Some(self.constant(i32::MAX)?),
                true => Some(self.expression(&[])?),
                false => None,
            };
            self.t.expect("]")?;
            all.push((first, upper));
        }
        if all.iter().all(|(_, upper)| upper.is_none()) {
            return Ok((!all.is_empty()).then(|| Part::Subscripts(all.into_iter().map(|s| s.0).collect())));
        }
        let mut bounds = Vec::new();
        for (first, upper) in all {
            bounds.extend(match upper {
                Some(upper) => [first, upper],
                None => [self.constant(1)?, first],
            });
        }
        Ok(Some(Part::Slice(bounds)))
    }

    fn constant(&mut self, value: i32) -> Result<Sql, Error> {
        self.sql(&value.to_string(), 0, sql::expression)
    }

    pub(super) fn targets(&mut self) -> Result<Vec<Target>, Error> {
        let mut targets = vec![self.target()?];
        while self.t.eat(",") {
            targets.push(self.target()?);
        }
        Ok(targets)
    }

    /// `[INTO [STRICT] target, ..]`
    pub(super) fn destination(&mut self) -> Result<(bool, Vec<Target>), Error> {
        Ok(if self.t.eat("into") { (self.t.eat("strict"), self.targets()?) } else { (false, Vec::new()) })
    }

    fn using(&mut self) -> Result<Vec<Sql>, Error> {
        let mut all = Vec::new();
        while let Some(value) =
            self.expression_after(if all.is_empty() { "using" } else { "," }, &[",", "into", "loop"])?
        {
            all.push(value);
        }
        Ok(all)
    }

    pub(super) fn query(&mut self, ends: &[&str]) -> Result<Query, Error> {
        if let Some(text) = self.expression_after("execute", &["using", "loop"])? {
            return Ok(Query::Dynamic(text, self.using()?));
        }
        self.sql_until(ends, sql::statement).map(Query::Static)
    }

    fn raise(&mut self) -> Result<Raise, Error> {
        let severity = self
            .t
            .eat_any(&["DEBUG", "LOG", "INFO", "NOTICE", "WARNING", "EXCEPTION"])
            .unwrap_or("EXCEPTION");
        let mut raise =
            Raise { severity, code: None, format: Vec::new(), arguments: Vec::new(), options: Vec::new() };
        if self.t.is_string() {
            // No text has the character zero.
            let format = self.t.string()?.replace("%%", "\0");
            while let Some(argument) = self.expression_after(",", &[",", "using"])? {
                raise.arguments.push(argument);
            }
            match raise.arguments.len().cmp(&format.matches('%').count()) {
                std::cmp::Ordering::Less => {
                    return Err(Error::syntax("too few parameters specified for RAISE"));
                }
                std::cmp::Ordering::Greater => {
                    return Err(Error::syntax("too many parameters specified for RAISE"));
                }
                std::cmp::Ordering::Equal => {
                    raise.format = format.split('%').map(|part| part.replace('\0', "%")).collect()
                }
            }
        } else if !self.t.is("using") {
            raise.code = Some(raise::condition(&mut self.t)?);
        }
        while self.t.eat(if raise.options.is_empty() { "using" } else { "," }) {
            let option = self.t.expect_any(&raise::FIELDS.map(|f| f.0))?;
            self.t.expect_any(&ASSIGNMENTS)?;
            raise.options.push((option, self.expression(&[","])?));
        }
        Ok(raise)
    }

    fn diagnostics(&mut self) -> Result<(), Error> {
        self.what = "GET DIAGNOSTICS";
        let stacked = self.t.eat_any(&["stacked", "current"]) == Some("stacked");
        self.t.expect("diagnostics")?;
        if stacked && self.caught.is_none() {
            self.emit(no_handler("GET STACKED DIAGNOSTICS"));
        }
        let items = match stacked {
            true => raise::FIELDS.iter().map(|f| f.1).chain(["pg_exception_context"]).collect(),
            false => vec!["row_count", "pg_context", "pg_routine_oid"],
        };
        loop {
            let (span, target) = (self.t.peek().span(), self.target()?);
            let slot = &self.program.slots[target.slot];
            if self.is_new && target.path.is_empty() && slot.ty.is_row() {
                return Err(self.t.error_at(format!("\"{}\" is not a scalar variable", slot.name), span));
            }
            self.t.expect_any(&ASSIGNMENTS)?;
            let item = self.t.expect_any(&items)?;
            if item == "pg_routine_oid" {
                self.require_postgres_18("PG_ROUTINE_OID")?;
            }
            self.emit(Op::Diagnostics(target, item, self.caught.filter(|_| stacked)));
            if !self.t.eat(",") {
                return Ok(());
            }
        }
    }

    /// Reads and assigns the arguments of a cursor that was declared with its query.
    pub(super) fn bound_cursor(&mut self, slot: usize) -> Result<Query, Error> {
        let Some((_, arguments)) = &self.program.slots[slot].cursor else { return Err(self.t.unexpected()) };
        let (mut left, mut before) = (arguments.clone(), "(");
        for by_position in left.clone() {
            self.t.expect(std::mem::replace(&mut before, ","))?;
            let mut at = 0;
            if self.t.is_at(1, ":=") || self.t.is_at(1, ": =") || self.t.is_at(1, "=>") {
                let name = self.name()?;
                at = left
                    .iter()
                    .position(|s| self.program.slots[*s].name == name)
                    .ok_or_else(|| self.t.unexpected())?;
                if self.t.eat("=>") {
                    self.require_postgres_18("=> in the arguments of a cursor")?;
                } else {
                    self.t.expect_any(&ASSIGNMENTS)?;
                }
            } else if let Some(place) = left.iter().position(|slot| *slot == by_position) {
                at = place;
            } else if self.is_new {
                let message = format!(
                    "value for parameter \"{}\" specified more than once",
                    self.program.slots[by_position].name
                );
                return Err(self.t.error_at(message, self.t.peek().span()));
            }
            let value = self.expression(&[","])?;
            self.emit(Op::Assign(left.remove(at).into(), Some(value)));
        }
        if before == "," {
            self.t.expect(")")?;
        }
        Ok(Query::Bound(slot))
    }

    fn cursor(&mut self, word: &str) -> Result<Op, Error> {
        const DIRECTIONS: &[&str] = &[
            "next",
            "prior",
            "first",
            "last",
            "all",
            "forward all",
            "backward all",
            "absolute",
            "relative",
            "forward",
            "backward",
        ];
        let is_last =
            |c: &Self| c.peek_variable().is_some_and(|(_, n)| ["into", ";"].iter().any(|w| c.t.is_at(n, w)));
        let (mut direction, mut count) = ("", None);
        if !is_last(self) {
            direction = self.t.eat_any(DIRECTIONS).unwrap_or_default();
            let may_count = matches!(direction, "" | "forward" | "backward");
            if matches!(direction, "absolute" | "relative")
                || may_count && !self.t.is_any(&["from", "in"]) && !is_last(self)
            {
                count = Some(self.expression(&["from", "in"])?);
            }
            self.t.eat_any(&["from", "in"]);
        }
        let (slot, mut into) = (self.variable()?, Vec::new());
        if word == "FETCH" {
            if direction.ends_with("all") || count.is_some() && !matches!(direction, "absolute" | "relative")
            {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "FETCH statement cannot return multiple rows",
                ));
            }
            self.t.expect("into")?;
            into = self.targets()?;
        }
        let direction: fn(i64) -> Fetch = match direction {
            "first" | "absolute" => Fetch::Absolute,
            "last" => |_| Fetch::Absolute(-1),
            "relative" => Fetch::Relative,
            "prior" | "backward" => |count| Fetch::Rows(-count),
            "all" | "forward all" => |_| Fetch::Rows(i64::MAX),
            "backward all" => |_| Fetch::Rows(-i64::MAX),
            _ => Fetch::Rows,
        };
        Ok(Op::Fetch { slot, direction, count, into })
    }
}
