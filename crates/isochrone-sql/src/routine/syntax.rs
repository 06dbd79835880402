//! Statements on routines and triggers, and DO, from their text. Names and types are resolved when they run.

use isochrone_catalog::routines::body::{RETURN_PREFIX, STATEMENT_END};
use isochrone_catalog::routines::{Event, Mode, Parameter, Timing, Trigger};
use isochrone_ddl::routine_statement::{Action, Clause, RoutineStatement, TriggerChange, Which, is_plpgsql};
use isochrone_plan::bind::signature::reference;
use isochrone_syntax::compile::check_list;
use isochrone_syntax::lexer::Lexer;
use isochrone_types::{Error, Volatility};

use crate::session::utility;

/// The words that an option begins with.
const OPTIONS: &[&str] = &[
    "language",
    "as",
    "immutable",
    "stable",
    "volatile",
    "strict",
    "called",
    "returns",
    "security",
    "external",
    "leakproof",
    "not",
    "parallel",
    "cost",
    "rows",
    "set",
    "reset",
    "return",
    "begin",
    "window",
    "support",
    "transform",
];

/// `None`: it is another statement.
pub(crate) fn parse(text: &str) -> Result<Option<RoutineStatement>, Error> {
    let t = &mut Lexer::new(text);
    let Some(verb) = t.eat_any(&["do", "create", "alter", "drop", "comment"]) else { return Ok(None) };
    let replace = verb == "create" && t.eat("or replace");
    let constraint = verb == "create" && t.is("constraint trigger") && t.eat("constraint");
    let _ = verb == "comment" && t.eat("on");
    let kind = t.eat_any(&["function", "procedure", "routine", "trigger", "table"]).unwrap_or_default();
    let if_exists = (verb == "drop" || kind == "table") && t.eat("if exists");
    let action = match (verb, kind) {
        ("do", "") => block(t)?,
        ("alter", "table") => {
            let _ = t.eat("only");
            let Ok(table) = t.name() else { return Ok(None) };
            if !t.is_any(&SWITCHES.map(|s| s.0)) {
                return Ok(None);
            }
            Action::ChangeTriggers { table, if_exists, changes: t.list(",", switch)? }
        }
        (_, "" | "table") => return Ok(None),
        ("do", _) | ("create", "routine") => return Err(t.unexpected()),
        ("create", "trigger") => create_trigger(t, replace, constraint)?,
        (_, "trigger") => {
            let which = Which::Named(t.ident()?);
            t.expect("on")?;
            let table = t.name()?;
            let change = match verb {
                "alter" => TriggerChange::Rename(t.expect("rename to").and_then(|()| t.ident())?),
                "comment" => TriggerChange::Comment(comment(t)?),
                _ => {
                    t.eat_any(&["cascade", "restrict"]);
                    TriggerChange::Drop
                }
            };
            Action::ChangeTriggers { table, if_exists, changes: vec![(which, change)] }
        }
        ("create", _) => create(t, kind, replace)?,
        ("alter", _) => Action::Alter(reference(t, kind)?, alter(t)?),
        ("comment", _) => Action::Comment(reference(t, kind)?, comment(t)?),
        _ => Action::Drop {
            routines: t.list(",", |t| reference(t, kind))?,
            if_exists,
            cascade: !t.eat("restrict") && t.eat("cascade"),
        },
    };
    t.end()?;
    let tag = if matches!(verb, "do" | "comment") { verb.to_owned() } else { format!("{verb} {kind}") };
    Ok(Some(RoutineStatement { tag: tag.to_uppercase(), action }))
}

fn word_or_string(t: &mut Lexer) -> Result<String, Error> {
    t.string().map_or_else(|| t.ident(), Ok)
}

fn block(t: &mut Lexer) -> Result<Action, Error> {
    let body = t.string();
    if t.eat("language") && !is_plpgsql(&word_or_string(t)?)? {
        return Err(Error::unsupported("DO in language sql"));
    }
    body.map_or_else(|| t.expect_string(), Ok).map(Action::Do)
}

fn comment(t: &mut Lexer) -> Result<Option<String>, Error> {
    t.expect("is")?;
    Ok(if t.eat("null") { None } else { Some(t.expect_string()?).filter(|text| !text.is_empty()) })
}

fn create(t: &mut Lexer, kind: &'static str, replace: bool) -> Result<Action, Error> {
    let (mut head, mut result, mut set) = (reference(t, kind)?, None, false);
    let parameters = head.parameters.as_mut().ok_or_else(|| t.unexpected())?;
    if kind == "function" && t.eat("returns table") {
        if parameters.iter().any(|p| p.mode.is_output()) {
            return Err(Error::syntax("OUT and INOUT arguments aren't allowed in TABLE functions"));
        }
        set = true;
        parameters.extend(t.bracketed(|t| {
            Ok(Parameter {
                name: t.ident()?,
                mode: Mode::Table,
                ty: t.until(&[","])?.to_owned(),
                default: None,
            })
        })?);
    } else if kind == "function" && !t.is("returns null") && t.eat("returns") {
        set = t.eat("setof");
        let from = t.at;
        t.ident()?;
        t.skip(OPTIONS);
        result = Some(t.source(from..t.at).to_owned());
    }
    Ok(Action::Create { replace, head, result, set, options: options(t, true)? })
}

fn alter(t: &mut Lexer) -> Result<Vec<Clause>, Error> {
    Ok(match t.eat_any(&["rename to", "set schema"]) {
        Some("rename to") => vec![Clause::Rename(t.ident()?)],
        Some(_) => vec![Clause::Schema(t.ident()?)],

        None => options(t, false)?,
    })
}

pub(crate) fn options(t: &mut Lexer, creating: bool) -> Result<Vec<Clause>, Error> {
    let mut all: Vec<Clause> = Vec::new();
    while !t.is_done() && !t.eat("restrict") {
        let new = option(t, creating)?;
        if !matches!(new, Clause::Set(..) | Clause::Reset(_))
            && all.iter().any(|c| std::mem::discriminant(c) == std::mem::discriminant(&new))
        {
            return Err(Error::syntax("conflicting or redundant options"));
        }
        all.push(new);
        check_list(all.len())?;
    }
    Ok(all)
}

fn option(t: &mut Lexer, creating: bool) -> Result<Clause, Error> {
    let positive = |t: &mut Lexer, what: &str| match t.until(OPTIONS)?.parse() {
        Ok(n) if n > 0.0 => Ok(n),
        _ => Err(Error::invalid_parameter(format!("{what} must be positive"))),
    };
    let _ = t.eat("external");
    let from = t.at;
    Ok(match t.expect_any(OPTIONS)? {
        "language" if creating => Clause::Language(word_or_string(t)?),
        "as" if creating => match (t.expect_string()?, t.is(",")) {
            (_, true) => return Err(Error::unsupported("a function in a shared library")),
            (body, false) => Clause::Body(body, false),
        },
        "return" if creating => Clause::Body(format!("{RETURN_PREFIX}{}", t.until(&[])?), true),
        "begin" if creating && t.eat("atomic") => {
            let mut body = String::new();
            while !t.eat("end") {
                body += if t.eat("return") { RETURN_PREFIX } else { "" };
                body = body + t.skip(&[]) + STATEMENT_END;
                t.expect(";")?;
            }
            Clause::Body(body, true)
        }
        "immutable" => Clause::Volatility(Volatility::Immutable),
        "stable" => Clause::Volatility(Volatility::Stable),
        "volatile" => Clause::Volatility(Volatility::Volatile),
        "strict" => Clause::Strict(true),
        "returns" if t.eat("null on null input") => Clause::Strict(true),
        "called" if t.eat("on null input") => Clause::Strict(false),
        "security" => Clause::Definer(t.expect_any(&["definer", "invoker"])? == "definer"),
        "leakproof" => Clause::Leakproof(true),
        "not" if t.eat("leakproof") => Clause::Leakproof(false),
        "parallel" => Clause::Parallel(t.expect_any(&["safe", "restricted", "unsafe"])?.as_bytes()[0]),
        "cost" => Clause::Cost(positive(t, "COST")?),
        "rows" => Clause::Rows(positive(t, "ROWS")?),
        "reset" => Clause::Reset(if t.eat("all") { None } else { Some(t.name()?.to_string()) }),
        "set" => {
            let name = t.name()?.to_string();
            if t.eat("from current") {
                return Ok(Clause::Set(name, None));
            }
            t.skip(OPTIONS);
            match utility::parse_statement(t.source(from..t.at))? {
                utility::Statement::Set { name, value: None, .. } => Clause::Reset(Some(name)),
                utility::Statement::Set { name, value, .. } => Clause::Set(name, value),
                _ => return Err(Error::unsupported("this SET clause of a routine")),
            }
        }
        word @ ("window" | "support" | "transform") => {
            return Err(Error::unsupported(format!(
                "{} in the definition of a routine",
                word.to_uppercase()
            )));
        }
        _ => return Err(t.unexpected()),
    })
}

const SWITCHES: [(&str, u8); 4] = [
    ("disable trigger", b'D'),
    ("enable trigger", b'O'),
    ("enable replica trigger", b'R'),
    ("enable always trigger", b'A'),
];

fn switch(t: &mut Lexer) -> Result<(Which, TriggerChange), Error> {
    let (_, state) = SWITCHES
        .into_iter()
        .find(|s| t.eat(s.0))
        .ok_or_else(|| Error::unsupported("ENABLE or DISABLE TRIGGER beside other actions"))?;
    let which = match t.eat_any(&["all", "user"]) {
        Some("all") => Which::All,
        Some(_) => Which::User,
        None => Which::Named(t.ident()?),
    };
    Ok((which, TriggerChange::Enable(state)))
}

fn create_trigger(t: &mut Lexer, replace: bool, constraint: bool) -> Result<Action, Error> {
    let mut trigger = Box::new(Trigger { name: t.ident()?, enabled: b'O', constraint, ..Trigger::default() });
    trigger.timing = Timing::ALL
        .into_iter()
        .find(|w| (!constraint || *w == Timing::After) && t.eat(w.word()))
        .ok_or_else(|| t.unexpected())?;
    let mut columns = Vec::new();
    t.list("or", |t| {
        let event = Event::ALL
            .into_iter()
            .find(|e| !trigger.is_on(*e) && t.eat(e.word()))
            .ok_or_else(|| t.unexpected())?;
        trigger.events |= event as u8;
        if event == Event::Update && t.eat("of") {
            columns = t.list(",", Lexer::ident)?;
        }
        Ok(())
    })?;
    t.expect("on")?;
    let table = t.name()?;
    while constraint && !t.is("for each row") {
        match t.expect_any(&[
            "from",
            "deferrable",
            "initially deferred",
            "not deferrable",
            "initially immediate",
        ])? {
            "from" => return Err(Error::unsupported("FROM in a constraint trigger")),
            "deferrable" => trigger.deferrable = true,
            "initially deferred" => (trigger.deferrable, trigger.deferred) = (true, true),
            _ => {}
        }
    }
    let referencing = t.eat("referencing");
    while referencing && let Some(side) = t.eat_any(&["old table", "new table"]) {
        let _ = t.eat("as");
        trigger.transitions[usize::from(side == "new table")] = Some(t.ident()?);
    }
    if t.eat("for each") || t.eat("for") {
        trigger.row = t.expect_any(&["row", "statement"])? == "row";
    }
    if t.eat("when (") {
        trigger.when = Some(t.until(&[])?.to_owned());
        t.expect(")")?;
    }
    t.expect_any(&["execute function", "execute procedure"])?;
    let function = t.name()?;
    trigger.arguments = t.bracketed(|t| word_or_string(t).or_else(|_| t.until(&[","]).map(str::to_owned)))?;
    Ok(Action::CreateTrigger { replace, table, trigger, columns, function })
}
