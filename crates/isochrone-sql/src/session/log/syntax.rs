//! The statements of the global log, from their tokens. Errors are 42601.

use isochrone_backup::{Request, Task};
use isochrone_changes::plugin::Options;
use isochrone_ddl::publication::{Member, PublicationStep};
use isochrone_log::lsn::parse_lsn;
use isochrone_syntax::compile::check_list;
use isochrone_types::{Error, SqlState};
use sqlparser::tokenizer::Token;

use super::{Action, LogStatement};
use crate::session::utility::{Statement, Tokens};
use crate::session::{AsOf, as_of};
use crate::subscription::Definition;

fn statement(t: &Tokens, tag: &str, action: Action) -> Result<Option<Statement>, Error> {
    t.end().map(|()| Some(Statement::Log(Box::new(LogStatement { tag: tag.to_uppercase(), action }))))
}

fn list<T>(t: &mut Tokens, mut item: impl FnMut(&mut Tokens) -> Result<T, Error>) -> Result<Vec<T>, Error> {
    let mut items = vec![item(t)?];
    while t.eat_token(&Token::Comma) {
        items.push(item(t)?);
        check_list(items.len())?;
    }
    Ok(items)
}

/// `[(item, ..)]`
fn bracketed<T>(t: &mut Tokens, item: impl FnMut(&mut Tokens) -> Result<T, Error>) -> Result<Vec<T>, Error> {
    if !t.eat_token(&Token::LParen) {
        return Ok(Vec::new());
    }
    list(t, item).and_then(|items| t.expect_token(&Token::RParen).map(|()| items))
}

/// `[(name [[=] value], ..)]`
fn options(t: &mut Tokens) -> Result<Options, Error> {
    bracketed(t, |t| {
        let (name, _) = (t.ident()?, t.eat_token(&Token::Eq));
        let value = match t.peek() {
            Some(Token::Comma | Token::RParen) => "true".to_owned(),
            Some(Token::Number(..)) => t.number()?.to_string(),
            _ => t.string().map_or_else(|| t.ident(), Ok)?,
        };
        Ok((name, value))
    })
}

/// `[WITH (option, ..)]`
fn with_options(t: &mut Tokens) -> Result<Options, Error> {
    match t.eat(&["with"]) {
        true if t.peek() != Some(&Token::LParen) => Err(t.unexpected()),
        true => options(t),
        false => Ok(Vec::new()),
    }
}

/// `None`: it is no such statement. `verb` is its first word.
pub(in crate::session) fn parse(text: &str, verb: &str) -> Result<Option<Statement>, Error> {
    if !["create", "alter", "drop", "backup", "restore", "cancel"].contains(&verb) {
        return Ok(None);
    }
    let t = &mut Tokens::new(text)?;
    t.next();
    let (noun, action) = match verb {
        "backup" | "restore" => ("", backup(t, verb).map_err(without_token)?),
        "cancel" => (" job", Action::CancelJob(t.expect(&["job"]).and_then(|()| t.number())?)),
        _ if t.eat(&["subscription"]) => (" subscription", subscription(t, verb)?),
        _ if t.eat(&["publication"]) => (" publication", Action::Publication(publication(t, verb)?)),
        _ => return Ok(None),
    };
    statement(t, &format!("{verb}{noun}"), action)
}

fn string(t: &mut Tokens) -> Result<String, Error> {
    t.string().ok_or_else(|| t.unexpected())
}

/// A syntax error keeps its position, but does not quote what may be a secret.
fn without_token(mut e: Error) -> Error {
    if e.sqlstate == SqlState::SYNTAX_ERROR {
        e.message = "syntax error".into();
    }
    e
}

/// `BACKUP INTO [LATEST IN] 'place'` and `RESTORE {DATABASE name | TABLE name [AS name], ..} FROM [LATEST IN] 'place' [AS OF ..]`
fn backup(t: &mut Tokens, verb: &str) -> Result<Action, Error> {
    let task = match (verb, t.eat(&["table"])) {
        ("backup", true) => return Err(Error::unsupported("BACKUP of single tables")),
        ("backup", false) => {
            t.expect(&["into"]).map(|()| Task::Backup { incremental: t.eat(&["latest", "in"]) })?
        }
        (_, true) => Task::Tables(list(t, |t| {
            let from = t.name()?;
            Ok((from.clone(), if t.eat(&["as"]) { t.name()? } else { from }))
        })?),
        (_, false) => Task::Database(t.expect(&["database"]).and_then(|()| t.ident())?),
    };
    if verb == "restore" {
        t.expect(&["from"])?;
        t.eat(&["latest", "in"]);
    }
    let mut request = Request {
        task,
        location: string(t)?,
        moment: None,
        rate: None,
        passphrase: None,
        unencrypted: false,
    };
    request.moment = match as_of::clause(t)? {
        None => None,
        Some(AsOf::Exact(moment)) if verb == "restore" => Some(moment),
        Some(_) => return Err(Error::unsupported("this AS OF SYSTEM TIME in BACKUP or RESTORE")),
    };
    if t.eat(&["with"]) && bracketed(t, |t| backup_option(t, &mut request))?.is_empty() {
        list(t, |t| backup_option(t, &mut request))?;
    }
    t.end().map(|()| Action::Backup(request.into()))
}

fn backup_option(t: &mut Tokens, request: &mut Request) -> Result<(), Error> {
    let (name, _) = (t.ident()?, t.eat_token(&Token::Eq));
    let is_valid = match name.as_str() {
        "unencrypted" => !std::mem::replace(&mut request.unencrypted, true),
        "max_rate" => *request.rate.insert(t.number()?) > 0,
        "encryption_passphrase" => !request.passphrase.insert(string(t)?).is_empty(),
        _ => false,
    };
    let known = "the options are max_rate, in MiB a second, unencrypted, and encryption_passphrase, which is not empty";
    is_valid.then_some(()).ok_or_else(|| Error::invalid_parameter(known))
}

fn subscription(t: &mut Tokens, verb: &str) -> Result<Action, Error> {
    if verb == "drop" {
        let drop = Action::DropSubscription { if_exists: t.eat(&["if", "exists"]), name: t.ident()? };
        let _ = t.eat(&["cascade"]) || t.eat(&["restrict"]);
        return Ok(drop);
    }
    let mut d = Definition { name: t.ident()?, create: verb == "create", ..Definition::default() };
    d.connection = t.eat(&["connection"]).then(|| string(t)).transpose()?;
    if d.create && (d.connection.is_none() || !t.eat(&["publication"])) {
        return Err(t.unexpected());
    }
    if d.create || t.eat(&["set", "publication"]) {
        (d.refresh, d.publications, d.options) = (true, Some(list(t, |t| t.ident())?), with_options(t)?);
    } else if t.eat(&["refresh", "publication"]) {
        (d.refresh, d.options) = (true, with_options(t)?);
    } else if let Some(word) = ["enable", "disable"].into_iter().find(|word| t.eat(&[word])) {
        d.options = vec![("enabled".to_owned(), (word == "enable").to_string())];
    } else if t.eat(&["skip"]) {
        let [(_, lsn)] = options(t)?
            .try_into()
            .ok()
            .filter(|[(name, _)]: &[(String, String); 1]| name == "lsn")
            .ok_or_else(|| Error::syntax("SKIP takes the option lsn"))?;
        let given =
            if lsn == "none" { Some(0) } else { parse_lsn(&lsn).map(|lsn| lsn.0).filter(|lsn| *lsn > 0) };
        d.skip = Some(
            given.ok_or_else(|| Error::invalid_parameter(format!("invalid WAL location (LSN): {lsn}")))?,
        );
    } else if t.eat(&["set"]) {
        d.options = options(t)?;
    } else if d.connection.is_none() {
        return Err(Error::unsupported(format!("ALTER SUBSCRIPTION .. {}", t.ident()?.to_uppercase())));
    }
    Ok(Action::Subscription(d))
}

fn members(t: &mut Tokens, step: fn(Member) -> PublicationStep) -> Result<Vec<PublicationStep>, Error> {
    let mut schemas = None;
    list(t, |t| {
        if t.eat(&["tables", "in", "schema"]) {
            schemas = Some(true);
        } else if t.eat(&["table"]) {
            schemas = Some(false);
        }
        if schemas.ok_or_else(|| t.unexpected())? {
            return Ok(step(Member::Schema((!t.eat(&["current_schema"])).then(|| t.ident()).transpose()?)));
        }
        let (_, name, _) = (t.eat(&["only"]), t.name()?, t.eat_token(&Token::Mul));
        let columns = bracketed(t, |t| t.ident())?;
        let filter = t.eat(&["where"]).then(|| t.bracketed()).transpose()?;
        Ok(step(Member::Table(name, columns, filter.map(|parts| parts.join(", ")))))
    })
}

fn publication(t: &mut Tokens, verb: &str) -> Result<Vec<(String, PublicationStep)>, Error> {
    use PublicationStep::*;
    if verb == "drop" {
        let if_exists = t.eat(&["if", "exists"]);
        let steps = list(t, |t| Ok((t.ident()?, Drop(if_exists))))?;
        let _ = t.eat(&["cascade"]) || t.eat(&["restrict"]);
        return Ok(steps);
    }
    let name = t.ident()?;
    let set = |options: Options| Vec::from_iter(options.into_iter().map(|(name, value)| Set(name, value)));
    let steps = if verb == "create" {
        let create = vec![Create(t.eat(&["for", "all", "tables"]))];
        [create, if t.eat(&["for"]) { members(t, Add)? } else { Vec::new() }, set(with_options(t)?)].concat()
    } else if t.eat(&["add"]) {
        members(t, Add)?
    } else if t.eat(&["drop"]) {
        members(t, Remove)?
    } else if t.eat(&["rename", "to"]) {
        vec![Rename(t.ident()?)]
    } else if t.eat(&["owner", "to"]) {
        vec![Owner(crate::session::roles::role(t)?)]
    } else {
        t.expect(&["set"])?;
        if t.peek() == Some(&Token::LParen) {
            set(options(t)?)
        } else {
            [vec![Clear], members(t, Add)?].concat()
        }
    };
    Ok(steps.into_iter().map(|step| (name.clone(), step)).collect())
}

/// A command of the replication protocol; `None`: it is SQL.
pub(in crate::session) fn parse_command(text: &str) -> Result<Option<Statement>, Error> {
    let verb = text.split([' ', '\t', '\n', '\r', '(', ';']).next().unwrap_or_default().to_ascii_lowercase();
    let physical = || Err(Error::unsupported("physical replication"));
    match verb.as_str() {
        "identify_system"
        | "alter_replication_slot"
        | "create_replication_slot"
        | "drop_replication_slot"
        | "start_replication" => {}
        "read_changes" => {
            let t = &mut Tokens::new(text)?;
            t.next();
            let action = Action::ReadChanges { after: string(t)?, history: t.eat(&["history"]) };
            return statement(t, &verb, action);
        }
        "base_backup" | "timeline_history" | "read_replication_slot" => return physical(),
        _ => return Ok(None),
    }
    // An LSN is no token of SQL.
    let lsn = text
        .split(|c: char| !c.is_ascii_hexdigit() && c != '/')
        .find_map(|word| Some(word).zip(parse_lsn(word)));
    let text = lsn.map_or_else(
        || text.to_owned(),
        |(word, _)| text.replacen(word, &format!("{:1$}", "lsn", word.len()), 1),
    );
    let t = &mut Tokens::new(&text)?;
    t.next();
    let action = match verb.as_str() {
        "identify_system" => Action::IdentifySystem,
        "alter_replication_slot" => Action::AlterSlot { name: t.ident()?, options: options(t)? },
        "drop_replication_slot" => Action::DropSlot { name: t.ident()?, wait: t.eat(&["wait"]) },
        "create_replication_slot" => {
            let (name, temporary) = (t.ident()?, t.eat(&["temporary"]));
            if t.eat(&["physical"]) {
                return physical();
            }
            t.expect(&["logical"])?;
            let (plugin, mut options) = (t.ident()?, options(t)?);
            while t.peek().is_some() {
                options.push((t.ident()?, "true".to_owned()));
            }
            Action::CreateSlot { name, plugin, temporary, options }
        }
        _ => {
            let Some(slot) = t.eat(&["slot"]).then(|| t.ident()).transpose()?.filter(|_| t.eat(&["logical"]))
            else {
                return physical();
            };
            let (_, from) = lsn.filter(|_| t.eat(&["lsn"])).ok_or_else(|| t.unexpected())?;
            Action::StartReplication { slot, from, options: options(t)? }
        }
    };
    statement(t, &verb, action)
}
