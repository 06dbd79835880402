//! CREATE, ALTER and DROP POLICY, from their tokens.

use isochrone_ddl::access::Access;
use isochrone_ddl::access::policies::{PolicyAction, PolicyStatement};
use isochrone_types::Error;

use super::roles::{cascade, list, role};
use super::utility::Tokens;

const COMMANDS: [(&str, char); 5] =
    [("all", '*'), ("select", 'r'), ("insert", 'a'), ("update", 'w'), ("delete", 'd')];

/// Behind the word POLICY.
pub(super) fn parse(t: &mut Tokens, verb: &str) -> Result<Access, Error> {
    let (if_exists, name) = (verb == "drop" && t.eat(&["if", "exists"]), t.ident()?);
    t.expect(&["on"])?;
    let table = t.name()?;
    let action = match verb {
        "drop" => {
            cascade(t);
            PolicyAction::Drop { if_exists }
        }
        "alter" if t.eat(&["rename", "to"]) => PolicyAction::Rename(t.ident()?),
        "alter" => PolicyAction::Alter,
        _ => PolicyAction::Create {
            restrictive: !t.eat(&["as", "permissive"]) && t.eat(&["as", "restrictive"]),
            command: COMMANDS.iter().find(|(word, _)| t.eat(&["for", word])).map_or('*', |c| c.1),
        },
    };
    let mut statement = PolicyStatement { table, name, action, roles: None, conditions: [None, None] };
    if matches!(statement.action, PolicyAction::Create { .. } | PolicyAction::Alter) {
        statement.roles = t.eat(&["to"]).then(|| list(t, role)).transpose()?;
        statement.conditions = [condition(t, &["using"])?, condition(t, &["with", "check"])?];
    }
    Ok(Access::Policy(statement))
}

/// With its brackets.
fn condition(t: &mut Tokens, words: &[&str]) -> Result<Option<String>, Error> {
    if !t.eat(words) {
        return Ok(None);
    }
    let from = t.position_now();
    t.bracketed()?;
    Ok(Some(t.source(from..t.position_now()).to_owned()))
}
