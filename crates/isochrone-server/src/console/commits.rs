//! The page that follows a commit through the logs of its shards into the global log.

use isochrone_base::Timestamp;
use isochrone_syntax::moment;
use isochrone_types::Error;

use super::table::{Row, rows_wanted, table};
use super::visit::Visit;

/// How far back commits are looked for. Windows begin small, because the global log gives each transaction whole.
const AGES_SECONDS: [u64; 14] = [3_600, 2_048, 1_024, 512, 256, 128, 64, 32, 16, 8, 4, 2, 1, 0];
/// A read of the log ends with the commit that reaches this number of changes.
const CHANGES_MAX: u32 = 5_000;
/// The snapshot of a deferrable transaction includes what nodes with faster clocks have acknowledged.
const NOW: &str =
    "BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY DEFERRABLE; SELECT cluster_timestamp(); COMMIT";

/// The last commit and some before it, newest first.
///
/// The log is read forwards, so a read that is cut short may miss the last commit. The rest of its window is
/// then searched in halves, which bounds the number of reads by the bits of a timestamp.
async fn recent_commits(visit: &Visit<'_>) -> Result<Vec<Vec<String>>, Error> {
    let timestamp =
        |text: &str| moment::number(text).ok_or_else(|| Error::internal("a timestamp is malformed"));
    let now = timestamp(&visit.rows(NOW).await?.concat().concat())?;
    // The windows that may hold the last commit lie between these bounds, which ascend.
    let mut bounds = AGES_SECONDS.map(|age| now.minus_micros(age * 1_000_000)).to_vec();
    let mut commits = Vec::new();
    while let [.., after, upto] = bounds[..] {
        bounds.pop();
        let sql = format!(
            "SELECT txn, commit_ts, count(*), count(DISTINCT shard), string_agg(DISTINCT \"table\", ', '),
                    bool_and(op = 'lost')::text, (sum(count(*)) OVER () >= {CHANGES_MAX})::text
             FROM isochrone.changes('{after}', '{upto}', {CHANGES_MAX})
             GROUP BY 1, 2 ORDER BY 2 DESC, 1 DESC LIMIT 20"
        );
        let found = visit.rows(&sql).await?;
        let Some([_, last, .., is_cut]) = found.first().map(Vec::as_slice) else { continue };
        // A report of lost history is no commit.
        let is_commit = |row: &&Vec<String>| row[5] == "false";
        commits.splice(..0, found.iter().filter(is_commit).map(|row| row[..5].to_vec()));
        if is_cut == "true" {
            let last = timestamp(last)?;
            bounds = vec![last, Timestamp(last.0.midpoint(upto.0)), upto];
        } else if found.iter().any(|row| is_commit(&row)) {
            break;
        }
    }
    Ok(commits)
}

pub(super) async fn render(visit: &Visit<'_>) -> Result<String, Error> {
    commits(visit).await.map_err(|error| match error.sqlstate.code() {
        "53200" | "57014" => Error::new(
            error.sqlstate,
            format!(
                "a recent transaction may be too large for this page; use \"isochrone log\" ({})",
                error.message
            ),
        ),
        _ => error,
    })
}

async fn commits(visit: &Visit<'_>) -> Result<String, Error> {
    let recent = recent_commits(visit).await?;
    let newest = recent.first().map(|row| (&*row[0], &*row[1]));
    let Some((txn, at)) = visit.view.get("txn").zip(visit.view.get("at")).or(newest) else {
        return Ok("<h2>Commits</h2>No row has changed in the last hour.".to_owned());
    };
    // Only numbers go into the statements.
    let chosen = u64::from_str_radix(txn, 16).ok().zip(moment::number(at).filter(|at| *at > Timestamp::MIN));
    let (txn, at) = chosen.ok_or_else(|| Error::invalid_parameter("txn and at must name a commit"))?;
    let database = String::from_iter(url::form_urlencoded::byte_serialize(visit.database().as_bytes()));
    let row = |cells: Vec<String>| {
        let link = Some(format!("./commits?database={database}&txn={}&at={}", cells[0], cells[1]));
        Row { link, ..cells.into() }
    };
    let columns = ["transaction", "timestamp", "rows", "shards", "tables"];
    let recent = table(&visit.view, "Some recent commits", &columns, recent.into_iter().map(row));
    Ok(journey(visit, &format!("{txn:016x}"), at).await? + &recent)
}

async fn journey(visit: &Visit<'_>, txn: &str, at: Timestamp) -> Result<String, Error> {
    let limit = rows_wanted(&visit.view);
    let entries = format!(
        "WITH r AS MATERIALIZED (SELECT * FROM isochrone.replicas)
         SELECT shard, log_index, term, kind,
                CASE kind WHEN 'prepare' THEN 'stores the writes; committed once all shards have done so'
                          WHEN 'commit1' THEN 'stores and commits the writes in one phase'
                          WHEN 'commit' THEN 'makes the writes versions at the commit timestamp'
                          WHEN 'acked' THEN 'all shards know the outcome' END,
                (SELECT string_agg(node::text, ', ' ORDER BY node) FROM r
                 WHERE r.shard = w.shard AND applied >= log_index),
                file || ' at ' || \"offset\"
         FROM isochrone.wal w WHERE left(txn, 16) = '{txn}' ORDER BY file, \"offset\" LIMIT {limit}"
    );
    let changes = format!(
        "SELECT seq, shard, op, \"table\", key::text FROM isochrone.changes('{}', '{at}')
         WHERE txn = '{txn}' LIMIT {limit}",
        at.prev()
    );
    let (entries, changes) = (visit.rows(&entries).await?, visit.rows(&changes).await?);
    let (title, headings) = (
        "1. In the logs of its shards",
        ["shard", "index", "term", "entry", "what it does", "applied on nodes", "on this node's disk"],
    );
    let logs = match entries.is_empty() {
        true => format!("<h2>{title}</h2>This node has no replica of them, or has truncated these entries."),
        false => table(&visit.view, title, &headings, entries),
    };
    let verdict = if changes.is_empty() { "changed no row" } else { "committed" };
    let global = table(
        &visit.view,
        "2. In the global log",
        &["change", "shard", "operation", "table", "key"],
        changes,
    );
    Ok(format!(
        "<section class='well'><h2>Transaction {txn} {verdict} at {at}</h2>\
         <code>isochrone log --undo {txn}</code> prints the SQL that reverts it.</section>{logs}{global}"
    ))
}
