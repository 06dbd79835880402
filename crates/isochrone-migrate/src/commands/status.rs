//! `status` only reads. Its exit code is 1 if something needs the user.

use anyhow::Result;

use crate::args::Servers;
use crate::connection::Connection;
use crate::context::{Context, READER};
use crate::fence::{self, Fence};
use crate::relations::{Published, Relations};
use crate::state::State;
use crate::text::size;
use crate::{progress, reverse, streams};

pub async fn run(servers: &Servers, print: fn(&str)) -> Result<i32> {
    let cx = Context::new(servers, READER, print)?;
    let is_well = cx.retrying(async || {
        let source = cx.open_source().await?;
        match fence::read(&source).await? {
            Fence::Absent => forward(&cx, &source).await,
            Fence::Raised => {
                cx.say("The source's writers are stopped. Unless \"finish\" is running, run it again, or \"abort\".");
                Ok(false)
            }
            Fence::Switched(database) => switched(&cx, &source, &database).await,
        }
    });
    Ok(i32::from(!is_well.await?))
}

async fn forward(cx: &Context, source: &Connection) -> Result<bool> {
    let found = match cx.find_target().await? {
        Some(target) => State::load(source, &target).await?.map(|state| (target, state)),
        None => None,
    };
    let Some((target, state)) = found else {
        let has_slots = source.holds(&format!("EXISTS (SELECT FROM {})", streams::slots())).await?;
        cx.say(match has_slots {
            true => {
                "The source keeps WAL for a migration to another target. Name that in --to, or run \"abort\"."
            }
            false => "No migration is under way.",
        });
        return Ok(!has_slots);
    };
    let running = progress::streams(source, &target).await?;
    let (relations, published) =
        (Relations::read(source).await?, streams::published(source, Published::Inserts).await?);
    if !progress::have_begun(source, &state, &running, &relations).await? {
        cx.say("The schema exists, but the copy has not begun. Unless \"start\" is running, run it again.");
        return Ok(false);
    }
    let tables = Vec::from_iter(relations.tables.iter().filter(|table| published.contains(&table.name)));
    let uncopied = progress::uncopied(&target).await?;
    cx.say(progress::describe_copy(source, &tables, &uncopied).await?);
    let phase = if uncopied.is_empty() { "follows" } else { "copies" };
    cx.say(format!(
        "The target {phase} the source, and is {} of WAL behind.",
        size(progress::lag(source).await?)
    ));
    let failing = Vec::from_iter(running.iter().filter(|stream| !stream.error.is_empty()));
    for stream in &failing {
        cx.say(format!("The subscription {} has failed, and is tried again: {}", stream.name, stream.error));
    }
    Ok(failing.is_empty())
}

async fn switched(cx: &Context, source: &Connection, database: &str) -> Result<bool> {
    cx.say(format!("The source is read-only, and the target's database \"{database}\" has taken over."));
    let way_back = reverse::find(source).await?;
    let has_slots = source.holds(&format!("EXISTS (SELECT FROM {})", streams::slots())).await?;
    if has_slots || way_back.as_ref().is_some_and(|(_, is_enabled)| !is_enabled) {
        cx.say("\"finish\" has not come to its end. Unless it is running, run it again before you write.");
        return Ok(false);
    }
    if way_back.is_none() {
        return Ok(true);
    }
    let query = format!(
        "EXISTS (SELECT FROM pg_stat_subscription WHERE pid IS NOT NULL AND subid IN (SELECT oid FROM {}))",
        streams::subscriptions()
    );
    let is_running = source.holds(&query).await?;
    cx.say(match is_running {
        true => "The source follows the target.",
        false => "The source's subscription to the target is not running. The source's log says why.",
    });
    Ok(is_running)
}
