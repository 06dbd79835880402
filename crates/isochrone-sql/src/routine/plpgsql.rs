//! From the text of a routine to its [`Program`]: blocks, declarations and control flow; `simple` has the other statements.
//!
//! The SQL in it is parsed now (`sql`), and bound when it first runs. Failure: 42601; 54001 past [`NESTING_MAX`].

mod simple;
mod sql;

use isochrone_base::version::POSTGRES_18;
use isochrone_catalog::Names;
use isochrone_catalog::call::Call;
use isochrone_catalog::routines::Declared;
use isochrone_catalog::variables::Conflict;
use isochrone_plan::bind::signature::{array_type, declared_type, row_type};
use isochrone_plan::bind::too_many;
use isochrone_syntax::lexer::{Kind, unquote};
use isochrone_syntax::parser::{Parser, parse_with};
use isochrone_syntax::stack::with_room;
use isochrone_syntax::{compile, fold, truncated};
use isochrone_types::{Error, Settings, SqlState, Type, upgrade};

use super::program::{Binding, Handler, Op, Program, Query, Slot, Source, Step};
use super::raise;
use crate::session::statement_bytes;

/// Most statements inside each other.
const NESTING_MAX: usize = 500;

/// The signs of an assignment. Earlier releases took a blank inside `:=`, `..`, `<<` and `>>`.
const ASSIGNMENTS: [&str; 3] = [":=", "=", ": ="];
const RANGE_SIGNS: [&str; 2] = ["..", ". ."];

/// The arguments of a trigger's function, after NEW and OLD.
const TRIGGER_VARIABLES: [(&str, Type); 10] = [
    ("tg_name", Type::Name),
    ("tg_when", Type::Text),
    ("tg_level", Type::Text),
    ("tg_op", Type::Text),
    ("tg_relid", Type::Oid),
    ("tg_relname", Type::Name),
    ("tg_table_name", Type::Name),
    ("tg_table_schema", Type::Name),
    ("tg_nargs", Type::Int4),
    ("tg_argv", Type::Array(&Type::Text)),
];

/// A block or a loop that is being read.
struct Open {
    label: String,
    /// Of a loop: where CONTINUE goes.
    again: Option<usize>,
    /// The jumps to its end.
    exits: Vec<usize>,
}

struct Compiler<'a> {
    t: Parser<'a>,
    /// The routine is being created, or is a DO block.
    is_new: bool,
    call: &'a Call,
    names: &'a Names,
    settings: &'a Settings,
    program: Program,
    scope: Option<usize>,
    open: Vec<Open>,
    /// The error of the innermost handler.
    caught: Option<usize>,
    depth: usize,
    /// Line and byte at which the present statement begins, and what it is.
    line: usize,
    byte: usize,
    what: &'static str,
}

/// The errors of a routine that `is_new` have their position in its body.
pub(crate) fn compile(
    call: &Call,
    is_new: bool,
    names: &Names,
    settings: &Settings,
) -> Result<Program, Error> {
    let body = &call.routine.body;
    compile::bounded(body, settings, || {
        let mut memory = settings.memory.account();
        memory.grow(statement_bytes(body))?;
        let program = Program {
            steps: Vec::new(),
            slots: Vec::new(),
            bindings: Vec::new(),
            declarations: Vec::new(),
            conflict: Conflict::Column,
            prints_strict_params: None,
            found: 0,
            memory,
        };
        let mut c = Compiler {
            t: Parser::new(body),
            is_new,
            call,
            names,
            settings,
            program,
            scope: None,
            open: Vec::new(),
            caught: None,
            depth: 0,
            line: 1,
            byte: 0,
            what: "",
        };
        c.routine().map_err(|e| {
            let position = e.position.filter(|_| is_new);
            let mut e = raise::within(
                e,
                &format!("compilation of function \"{}\" near line {}", call.routine.name, c.line),
            );
            e.position = position;
            e
        })?;
        Ok(c.program)
    })
}

impl Compiler<'_> {
    fn routine(&mut self) -> Result<(), Error> {
        let (call, routine) = (self.call, &*self.call.routine);
        let mut number = 0;
        for (parameter, ty) in routine.parameters.iter().zip(&call.types) {
            let named = routine.plpgsql || parameter.mode.is_input();
            let name = if named { &parameter.name } else { "" };
            let slot = self.declare(&routine.name, name, parameter.ty.of_values(*ty));
            if named {
                number += 1;
                self.bind(&routine.name, &format!("${number}"), slot);
            }
        }
        match routine.result {
            Declared::Trigger => {
                for (name, ty) in
                    [("new", call.result), ("old", call.result)].into_iter().chain(TRIGGER_VARIABLES)
                {
                    self.declare(&routine.name, name, ty);
                }
            }
            Declared::Any(..) => _ = self.declare(&routine.name, "$0", call.result),
            _ => {}
        }
        self.program.found =
            self.declare(&routine.name, if routine.plpgsql { "found" } else { "" }, Type::Bool);
        if !routine.plpgsql {
            let statements = self.sql_statements()?;
            let count = statements.len();
            for (n, query) in statements.into_iter().map(Query::Static).enumerate() {
                self.line = n + 1;
                self.emit(if self.line == count && call.result != Type::Void {
                    Op::ReturnQuery(query)
                } else {
                    Op::Perform(query)
                });
            }
            return Ok(());
        }
        self.program.conflict = Conflict::Error;
        while self.t.eat("#") {
            if self.t.eat("print_strict_params") {
                self.program.prints_strict_params = Some(self.t.expect_any(&["on", "off"])? == "on");
                self.require_postgres_18("#print_strict_params")?;
                continue;
            } else if !self.t.eat("variable_conflict") {
                return Err(Error::unsupported(format!("the option #{}", self.name()?)));
            }
            self.program.conflict = match self.t.expect_any(&["error", "use_variable", "use_column"])? {
                "use_variable" => Conflict::Variable,
                "use_column" => Conflict::Column,
                _ => Conflict::Error,
            };
        }
        let label = self.label()?;
        self.block(&label)?;
        if self.needs_value() && !routine.set {
            self.emit(Op::Fail(Error::new(
                SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
                "control reached end of function without RETURN",
            )));
        }
        let _ = self.t.eat(";");
        self.t.end()
    }

    /// Does RETURN, or RETURN NEXT, take an expression?
    fn needs_value(&self) -> bool {
        self.call.result != Type::Void && self.call.routine.outputs().next().is_none()
    }

    fn bind(&mut self, label: &str, name: &str, slot: usize) {
        let outer = self.scope.replace(self.program.bindings.len());
        self.program.bindings.push(Binding { name: name.to_owned(), label: label.to_owned(), slot, outer });
    }

    fn declare(&mut self, label: &str, name: &str, ty: Type) -> usize {
        self.bind(label, name, self.program.slots.len());
        self.program.slots.push(Slot {
            name: name.to_owned(),
            ty,
            constant: false,
            not_null: false,
            collation: self.call.collation.as_ref().or_else(|| self.names.domain_collation(ty)).cloned(),
            cursor: None,
        });
        self.program.slots.len() - 1
    }

    /// The token so far ahead as a name. Any word is one, and so is `$1`.
    fn name_at(&self, ahead: usize) -> Option<String> {
        let token = self.t.peek_at(ahead);
        match token.kind {
            Kind::Word | Kind::Parameter => Some(fold(token.text)),
            Kind::QuotedName => unquote(token).ok().map(truncated),
            _ => None,
        }
    }

    fn name(&mut self) -> Result<String, Error> {
        compile::step();
        self.name_at(0).ok_or_else(|| self.t.unexpected()).inspect(|_| _ = self.t.advance())
    }

    /// The variable that the next tokens name, and how many they are.
    fn peek_variable(&self) -> Option<(usize, usize)> {
        let first = self.name_at(0)?;
        let second = self.name_at(2).filter(|_| self.t.is_at(1, "."));
        self.program.visible(self.scope).inspect(|_| compile::step()).find_map(|b| match &second {
            Some(second) if b.label == first && b.name == *second => Some((b.slot, 3)),
            _ => (b.name == first).then_some((b.slot, 1)),
        })
    }

    fn variable(&mut self) -> Result<usize, Error> {
        let (slot, tokens) = self.peek_variable().ok_or_else(|| {
            let token = self.t.peek();
            self.t.error_at(format!("\"{}\" is not a known variable", token.text), token.span())
        })?;
        self.t.seek(self.t.index() + tokens);
        Ok(slot)
    }

    fn here(&self) -> usize {
        self.program.steps.len()
    }

    fn emit(&mut self, op: Op) -> usize {
        compile::step();
        self.program.steps.push(Step { op, line: self.line, what: self.what });
        self.here() - 1
    }

    /// These steps jump to the next one.
    fn land(&mut self, jumps: impl IntoIterator<Item = usize>) {
        let here = self.here();
        for jump in jumps {
            if let Op::Jump(to) | Op::Unless(_, to) | Op::Next(_, to) = &mut self.program.steps[jump].op {
                *to = here;
            }
        }
    }

    fn begin_statement(&mut self, what: &'static str) {
        compile::step();
        let from = std::mem::replace(&mut self.byte, self.t.peek().start as usize);
        self.line += self.call.routine.body[from..self.byte].matches('\n').count();
        self.what = what;
    }

    fn label(&mut self) -> Result<String, Error> {
        if self.t.eat_any(&["<<", "< <"]).is_none() {
            return Ok(String::new());
        }
        let label = self.name()?;
        self.t.expect_any(&[">>", "> >"]).map(|_| label)
    }

    /// After the END of the innermost block or loop.
    fn close(&mut self, scope: Option<usize>) -> Result<(), Error> {
        let open = self.open.pop().expect("it was opened");
        self.land(open.exits);
        self.scope = scope;
        if self.name_at(0).is_some() && self.name()? != open.label {
            return Err(Error::syntax(format!("end label differs from block's label \"{}\"", open.label)));
        }
        Ok(())
    }

    fn block(&mut self, label: &str) -> Result<(), Error> {
        let (scope, declares, mut declared) =
            (self.scope, self.t.is("declare"), std::collections::BTreeSet::new());
        while declares && !self.t.is("begin") {
            if !self.t.eat("declare") {
                self.begin_statement("variable initialization");
                let name = self.name()?;
                if !declared.insert(name.clone()) {
                    return Err(Error::syntax(format!("duplicate declaration at or near \"{name}\"")));
                }
                self.declaration(label, &name)?;
                self.program.declarations.extend(self.scope);
                self.t.expect(";")?;
            }
        }
        self.t.expect("begin")?;
        self.open.push(Open { label: label.to_owned(), again: None, exits: Vec::new() });
        let start = self.emit(Op::Jump(self.here() + 1));
        self.statements(&["exception"])?;
        if self.t.eat("exception") {
            let (end, caught) = (self.here(), self.declare(label, "sqlstate", Type::Text));
            self.declare(label, "sqlerrm", Type::Text);
            let (outer, mut handlers, mut exits) = (self.caught.replace(caught), Vec::new(), Vec::new());
            while handlers.is_empty() || self.t.is("when") {
                self.t.expect("when")?;
                exits.push(self.emit(Op::Jump(0)));
                let mut conditions = Vec::new();
                while conditions.is_empty() || self.t.eat("or") {
                    match self.t.eat("others") {
                        true => conditions.push(None),
                        false => conditions.extend(raise::handled(&mut self.t)?.into_iter().map(Some)),
                    }
                    compile::check_list(conditions.len())?;
                }
                self.t.expect("then")?;
                handlers.push(Handler { conditions, start: self.here() });
                self.statements(&["when"])?;
            }
            self.land(exits);
            self.caught = outer;
            self.program.steps[start].op = Op::Try { end, handlers, caught };
        }
        self.t.expect("end")?;
        self.close(scope)
    }

    /// Refuses a new routine that a node of cluster version 3 could not compile.
    fn require_postgres_18(&self, what: &str) -> Result<(), Error> {
        if self.is_new { upgrade::require(&**self.names.db.store(), POSTGRES_18, what) } else { Ok(()) }
    }

    /// A type, or its array if bounds follow `%TYPE` or `%ROWTYPE`.
    fn data_type(&mut self) -> Result<Type, Error> {
        let ty = self.named_type()?;
        if !self.t.is_any(&["array", "["]) {
            return Ok(ty);
        }
        self.require_postgres_18("an array of %TYPE or %ROWTYPE")?;
        self.t.array_bounds().and_then(|_| array_type(ty))
    }

    /// The bytes of a type, without the bounds after `%TYPE` or `%ROWTYPE`.
    fn type_bytes(&mut self) -> Result<std::ops::Range<usize>, Error> {
        let start = self.t.index();
        self.until(&[",", "not", "default", ":=", "=", ":", "collate", "%"])?;
        if self.t.eat("%") {
            self.t.expect_any(&["type", "rowtype"])?;
        }
        Ok(self.t.span_from(start).range())
    }

    fn named_type(&mut self) -> Result<Type, Error> {
        if let Some((slot, tokens)) = self.peek_variable()
            && self.t.is_at(tokens, "% type")
        {
            self.t.seek(self.t.index() + tokens + 2);
            return Ok(self.program.slots[slot].ty);
        }
        let bytes = self.type_bytes()?;
        let (text, shifted) = (&self.t.text()[bytes.clone()], |e| self.shifted(e, bytes.start));
        if let Ok(table) =
            parse_with(text, |p| p.object_name().and_then(|name| p.expect("% rowtype").map(|()| name)))
        {
            return row_type(&table, self.names);
        }
        let written = self.parse(text, Parser::declared_type).map_err(shifted)?;
        let declared = declared_type(&written, self.names, self.settings)?;
        match declared.of_values(declared.or(Type::Void)) {
            Type::Void => Err(Error::unsupported(format!("a variable of pseudo-type {text}"))),
            ty => Ok(ty),
        }
    }

    fn declaration(&mut self, label: &str, name: &str) -> Result<(), Error> {
        if self.t.eat("alias for") {
            return self.variable().map(|slot| self.bind(label, name, slot));
        }
        if self.t.eat_any(&["cursor", "scroll cursor", "no scroll cursor"]).is_some() {
            let (scope, mut arguments) = (self.scope, Vec::new());
            while self.t.eat(if arguments.is_empty() { "(" } else { "," }) {
                let (argument, ty) = (self.name()?, self.data_type()?);
                arguments.push(self.declare(name, &argument, ty));
                self.program.declarations.extend(self.scope);
            }
            self.t.expect_any(if arguments.is_empty() { &["for", "is"] } else { &[") for", ") is"] })?;
            let query = self.query(&[])?;
            self.scope = scope;
            let slot = self.declare(label, name, Type::REFCURSOR);
            self.program.slots[slot].cursor = Some((query, arguments));
            self.emit(Op::NameCursor(slot));
            return Ok(());
        }
        let (constant, ty) = (self.t.eat("constant"), self.data_type()?);
        let collation = match self.t.after("collate", Parser::collation)? {
            Some(name) => {
                let declared = self.names.declared_collation(&name, self.settings.catalog.plain(ty)?);
                Some(declared.map_err(|e| self.t.locate(e, name.span))?)
            }
            None => None,
        };
        let not_null = self.t.eat("not null");
        let has_value = self.t.eat("default") || self.t.eat_any(&ASSIGNMENTS).is_some();
        let value = has_value.then(|| self.expression(&[])).transpose()?;
        if not_null && value.is_none() {
            return Err(Error::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                format!("variable \"{name}\" must have a default value, since it's declared NOT NULL"),
            ));
        }
        let slot = self.declare(label, name, ty);
        (self.program.slots[slot].constant, self.program.slots[slot].not_null) = (constant, not_null);
        if let Some(collation) = collation {
            self.program.slots[slot].collation = collation;
        }
        self.emit(Op::Assign(slot.into(), value));
        Ok(())
    }

    /// Up to END, or one of these words.
    fn statements(&mut self, ends: &[&str]) -> Result<(), Error> {
        self.depth += 1;
        if self.depth > NESTING_MAX {
            return Err(too_many(format!("statements are nested more than {NESTING_MAX} deep")));
        }
        while !self.t.is("end") && !self.t.is_any(ends) {
            with_room(|| self.statement())?;
            self.t.expect(";")?;
        }
        self.depth -= 1;
        Ok(())
    }

    fn statement(&mut self) -> Result<(), Error> {
        let label = self.label()?;
        if self.t.is_any(&["declare", "begin"]) {
            return self.block(&label);
        }
        self.begin_statement("assignment");
        if let Some(word) = self.t.eat_any(&["LOOP", "WHILE", "FOR", "FOREACH"]) {
            self.what = word;
            return self.repetition(label);
        }
        if !label.is_empty() {
            return Err(self.t.unexpected());
        }
        if self.t.is_at(1, ":=")
            || [".", "[", "=", ": ="].iter().any(|sign| self.t.is_at(1, sign))
                && self.peek_variable().is_some()
        {
            let target = self.target()?;
            self.t.expect_any(&ASSIGNMENTS)?;
            let value = self.expression(&[])?;
            self.emit(Op::Assign(target, Some(value)));
            return Ok(());
        }
        let Some(word) = self.t.eat_any(&["IF", "CASE", "EXIT", "CONTINUE", "NULL"]) else {
            return self.simple();
        };
        self.what = word;
        match word {
            "IF" | "CASE" => self.choice(word),
            "NULL" => Ok(()),
            _ => self.leave(word),
        }
    }

    fn choice(&mut self, word: &'static str) -> Result<(), Error> {
        let (scope, is_case, mut exits) = (self.scope, word == "CASE", Vec::new());
        let has_operand = is_case && !self.t.eat("when");
        if has_operand {
            let (value, slot) =
                (self.expression(&["when"])?, self.declare("", sql::CASE_OPERAND, Type::Unknown));
            self.emit(Op::Assign(slot.into(), Some(value)));
            self.t.expect("when")?;
        }
        while exits.is_empty()
            || self.t.eat_any(if is_case { &["when"] } else { &["elsif", "elseif"] }).is_some()
        {
            self.begin_statement(word);
            let test =
                self.sql_until(&["then"], if has_operand { sql::case_values } else { sql::expression })?;
            let skip = self.emit(Op::Unless(test, 0));
            self.t.expect("then")?;
            self.statements(&["when", "elsif", "elseif", "else"])?;
            exits.push(self.emit(Op::Jump(0)));
            self.land([skip]);
        }
        if self.t.eat("else") {
            self.statements(&[])?;
        } else if is_case {
            self.begin_statement(word);
            self.emit(Op::Fail(
                Error::new(SqlState::CASE_NOT_FOUND, "case not found")
                    .with_hint("CASE statement is missing ELSE part."),
            ));
        }
        self.land(exits);
        self.scope = scope;
        self.t.expect("end").and_then(|()| self.t.expect(word))
    }

    fn repetition(&mut self, label: String) -> Result<(), Error> {
        let (scope, word, mut begin) = (self.scope, self.what, None);
        let mut open = Open { again: Some(self.here()), exits: Vec::new(), label };
        if word == "WHILE" {
            let test = self.expression(&["loop"])?;
            open.exits.push(self.emit(Op::Unless(test, 0)));
        } else if word != "LOOP" {
            let first = self.t.index();
            self.until(&["in", "slice"])?;
            let (last, source) = (self.t.index(), self.source(word)?);
            let end = self.t.index();
            self.t.seek(first);
            let targets = match &source {
                Source::Range { .. } | Source::Rows(Query::Bound(_)) => {
                    let name = self.name()?;
                    vec![
                        self.declare(
                            &open.label,
                            &name,
                            if let Source::Rows(_) = source { Type::Record } else { Type::Int4 },
                        )
                        .into(),
                    ]
                }
                _ => self.targets()?,
            };
            if self.t.index() != last {
                return Err(self.t.unexpected());
            }
            self.t.seek(end);
            begin = Some(self.emit(Op::Begin(source)));
            open.again = Some(self.emit(Op::Next(targets, 0)));
            open.exits.extend(open.again);
        }
        if word != "LOOP" {
            self.t.expect("loop")?;
        }
        let again = Op::Jump(open.again.unwrap_or_default());
        self.open.push(open);
        self.statements(&[])?;
        self.emit(again);
        self.t.expect("end loop")?;
        self.close(scope)?;
        if let Some(begin) = begin {
            self.emit(Op::End(begin));
        }
        Ok(())
    }

    fn source(&mut self, word: &str) -> Result<Source, Error> {
        if word == "FOREACH" {
            let slice = self.t.after("slice", Parser::integer)?.unwrap_or(0);
            self.t.expect("in array")?;
            return Ok(Source::Array(self.expression(&["loop"])?, slice));
        }
        self.t.expect("in")?;
        if self.peek_variable().is_some_and(|(slot, _)| self.program.slots[slot].cursor.is_some()) {
            let slot = self.variable()?;
            return self.bound_cursor(slot).map(Source::Rows);
        }
        let start = self.t.index();
        self.until(&["..", ". .", "loop"])?;
        let is_range = self.t.is_any(&RANGE_SIGNS);
        self.t.seek(start);
        if !is_range {
            return self.query(&["loop"]).map(Source::Rows);
        }
        let (reverse, from) = (self.t.eat("reverse"), self.expression(&RANGE_SIGNS)?);
        self.t.expect_any(&RANGE_SIGNS)?;
        Ok(Source::Range {
            reverse,
            from,
            to: self.expression(&["by", "loop"])?,
            by: self.expression_after("by", &["loop"])?,
        })
    }

    /// EXIT and CONTINUE.
    fn leave(&mut self, word: &str) -> Result<(), Error> {
        let label = (!self.t.is_any(&["when", ";"])).then(|| self.name()).transpose()?;
        let found =
            self.open.iter().rposition(|o| label.as_ref().map_or(o.again.is_some(), |l| o.label == *l));
        let at =
            found.filter(|at| word == "EXIT" || self.open[*at].again.is_some()).ok_or_else(
                || match label {
                    Some(label) => Error::syntax(format!("there is no label \"{label}\" for this {word}")),
                    None => Error::syntax(format!("{word} cannot be used outside a loop")),
                },
            )?;
        if let Some(test) = self.expression_after("when", &[])? {
            self.emit(Op::Unless(test, self.here() + 2));
        }
        let jump = self.emit(Op::Jump(self.open[at].again.unwrap_or_default()));
        self.open[at].exits.extend((word == "EXIT").then_some(jump));
        Ok(())
    }
}
