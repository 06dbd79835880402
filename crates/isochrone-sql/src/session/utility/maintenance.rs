//! The grammar of EXPLAIN, VACUUM, ANALYZE and of the statements about shards.

use isochrone_base::{NodeId, ShardId};
use isochrone_catalog::settings::parse_bool;
use isochrone_plan::Format;
use isochrone_syntax::name::Name;
use isochrone_types::Error;
use sqlparser::tokenizer::Token;

use super::{Explain, Statement, Tokens};

pub(super) fn explain(t: &mut Tokens) -> Result<Statement, Error> {
    let shown = isochrone_plan::Shown { costs: true, timing: true, verbose: false };
    let mut e = Explain { analyze: false, shown, summary: None, format: None, body: String::new() };
    let is_options = t.peek() == Some(&Token::LParen)
        && t.word_at(1).is_some_and(|w| {
            ["analyze", "verbose", "costs", "settings", "buffers", "wal", "timing", "summary", "format"]
                .contains(&w.as_str())
        });
    if is_options {
        for option in t.bracketed()? {
            let mut words = option.split_whitespace();
            let name = words.next().unwrap_or_default().to_lowercase();
            let value = words.next().unwrap_or("on").trim_matches('\'').to_lowercase();
            let on = || {
                parse_bool(&value).ok_or_else(|| Error::syntax(format!("{name} requires a Boolean value")))
            };
            match name.as_str() {
                "analyze" => e.analyze = on()?,
                "costs" => e.shown.costs = on()?,
                "timing" => e.shown.timing = on()?,
                "verbose" => e.shown.verbose = on()?,
                "summary" => e.summary = Some(on()?),
                "settings" | "buffers" | "wal" => {
                    on()?;
                }
                "format" => {
                    e.format = match &*value {
                        "text" => None,
                        "json" => Some(Format::Json),
                        "yaml" => Some(Format::Yaml),
                        "xml" => Some(Format::Xml),
                        _ => {
                            return Err(Error::invalid_parameter(format!(
                                "unrecognized EXPLAIN format \"{value}\""
                            )));
                        }
                    }
                }
                _ => return Err(Error::syntax(format!("unrecognized EXPLAIN option \"{name}\""))),
            }
        }
    } else {
        e.analyze = t.eat(&["analyze"]) || t.eat(&["analyse"]);
        e.shown.verbose = t.eat(&["verbose"]);
    }
    e.body = t.rest()?;
    Ok(Statement::Explain(e))
}

pub(super) fn table_list(t: &mut Tokens) -> Result<Vec<Name>, Error> {
    let mut tables = Vec::new();
    if t.at == t.tokens.len() {
        return Ok(tables);
    }
    loop {
        tables.push(t.name()?);
        if t.peek() == Some(&Token::LParen) {
            t.bracketed()?;
        }
        if !t.eat_token(&Token::Comma) {
            return Ok(tables);
        }
    }
}

pub(super) fn vacuum(t: &mut Tokens) -> Result<Statement, Error> {
    let mut analyze = false;
    if t.peek() == Some(&Token::LParen) {
        analyze = t.bracketed()?.iter().any(|o| {
            let o = o.to_lowercase();
            o.starts_with("analy") && !o.ends_with("off") && !o.ends_with("false")
        });
    }
    loop {
        if t.eat(&["analyze"]) || t.eat(&["analyse"]) {
            analyze = true;
        } else if !(t.eat(&["full"]) || t.eat(&["freeze"]) || t.eat(&["verbose"])) {
            break;
        }
    }
    Ok(Statement::Vacuum { analyze, tables: table_list(t)? })
}

/// ALTER SHARD n TRANSFER LEADER TO node.
pub(super) fn transfer_leader(t: &mut Tokens) -> Result<Statement, Error> {
    let shard = ShardId(t.number()?);
    t.expect(&["transfer", "leader", "to"])?;
    let at = t.at;
    let Ok(node) = u32::try_from(t.number()?) else {
        t.at = at;
        return Err(t.unexpected());
    };
    Ok(Statement::TransferLeader { shard, to: NodeId(node) })
}

/// ALTER TABLE name SPLIT AT VALUES (..), (..).
pub(super) fn split_at(t: &mut Tokens) -> Result<Option<Statement>, Error> {
    if !t.eat(&["table"]) {
        return Ok(None);
    }
    let name = t.name()?;
    if !t.eat(&["split", "at", "values"]) {
        return Ok(None);
    }
    Ok(Some(Statement::SplitAt(name, t.rows()?)))
}
