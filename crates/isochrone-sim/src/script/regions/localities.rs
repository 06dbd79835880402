//! Databases with regions, and tables that are regional by row (UK3, UK4, ZL1).

use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_types::text::to_text;
use isochrone_types::{Datum, Settings};

use crate::Options;
use crate::script::Stage;
use crate::script::sessions::{Timetable, lose_locks, run};
use crate::workload::sql::Client;

const REGIONS: &str = "1: ALTER DATABASE isochrone PRIMARY REGION '0'
    1: ALTER DATABASE isochrone ADD REGION '1'
    1: ALTER DATABASE isochrone ADD REGION '2'";

/// Plays a script on three regions of three nodes, and describes all answers that are wrong. Its lines are:
///
/// | Line | Meaning |
/// |---|---|
/// | `2: A; B → 1|x, 2|y` | A session at node 2 runs statements. The last gives these rows, or this SQLSTATE. |
/// | `2: A → ~text` | Its answer or its notices contain this text. |
/// | `trips 2: A → 1` | It waits for so many far round trips. |
/// | `forbid TEXT 1` | Only region 1 may write the text to a disk. |
/// | `settle`, `part` | Waits until all shards are in place. `part` then moves the regions apart. |
pub fn of_script(seed: u64, script: &str) -> Result<(), String> {
    play(&mut Stage::open_regions(seed, 3)?, script)
}

fn play(stage: &mut Stage, script: &str) -> Result<(), String> {
    let mut wrong = Vec::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match play_line(stage, line) {
            Ok(None) => {}
            Ok(Some(answer)) => wrong.push(format!("{line}\n    gives {answer}")),
            Err(why) => return Err([vec![format!("{why}, in {line}")], wrong].concat().join("\n")),
        }
    }
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n")) }
}

/// Gives the answer, if that is wrong.
fn play_line(stage: &mut Stage, line: &str) -> Result<Option<String>, String> {
    let number = |text: &str| text.parse::<u32>().map_err(|e| e.to_string());
    let Some((head, rest)) = line.split_once(": ") else {
        match Vec::from_iter(line.split(' '))[..] {
            ["settle"] => drop(stage.balanced()?),
            ["part"] => stage.part_regions()?,
            ["forbid", marker, region] => stage.forbid(marker, number(region)? as usize),
            _ => return Err("an unknown command".to_owned()),
        }
        return Ok(None);
    };
    let (sql, wanted) = rest.split_once(" →").map_or((rest, ""), |(sql, wanted)| (sql, wanted.trim()));
    let (answer, more) = match head.strip_prefix("trips ") {
        Some(node) => {
            let trips = stage.far_trips(NodeId(number(node)?), sql, Duration::from_secs(1));
            (trips.map_or_else(|error| error, |trips| trips.to_string()), String::new())
        }
        None => answer(stage, NodeId(number(head)?), sql)?,
    };
    let all = format!("{answer} {more}");
    let is_right = wanted.strip_prefix('~').map_or(answer == wanted, |part| all.contains(part));
    Ok((!is_right).then_some(all))
}

/// The rows of the last statement or the first SQLSTATE, and the notices or the error in words.
fn answer(stage: &mut Stage, node: NodeId, sql: &str) -> Result<(String, String), String> {
    let statements = Vec::from_iter(sql.split("; ").map(str::to_owned));
    stage.with_frontend(node, |frontend, _| async move {
        let (mut client, mut rows) = (Client::connect(&frontend).await?, Vec::new());
        for statement in statements {
            match client.run(&statement, &[]).await {
                Ok(answer) => rows = answer,
                Err(error) => return Ok((error.sqlstate.code().to_owned(), format!("{error:?}"))),
            }
        }
        let text = |d: &Datum| {
            if d.is_null() { "NULL".to_owned() } else { to_text(d, &d.natural_type(), &Settings::default()) }
        };
        let rows = rows.iter().map(|row| Vec::from_iter(row.iter().map(text)).join("|"));
        Ok((Vec::from_iter(rows).join(", "), client.take_notices().join(" ")))
    })
}

/// Two regions insert one key at the same moment, and then one after the other. The later one waits, and then
/// fails as it would in one region.
pub fn race_for_one_key(seed: u64) -> Result<(), String> {
    macro_rules! sessions {
        ($level:literal, $pause:literal, $row:literal, $clause:literal, $outcome:literal) => {{
            const BEGIN: &str = concat!("BEGIN ISOLATION LEVEL ", $level);
            const INSERT: &str = concat!("INSERT INTO t VALUES ", $row, $clause);
            let first: Timetable = &[(0, BEGIN, "0"), (1, INSERT, "0"), (6, "COMMIT", "0")];
            let second: Timetable = &[(0, BEGIN, "0"), ($pause, INSERT, $outcome), (0, "ROLLBACK", "0")];
            [first, second]
        }};
    }
    let mut stage = Stage::open_regions(seed, 1)?;
    play(&mut stage, REGIONS)?;
    play(
        &mut stage,
        "1: ALTER DATABASE isochrone CONFIGURE ZONE USING num_replicas = 1
        1: CREATE TABLE t (id int PRIMARY KEY, name text UNIQUE) LOCALITY REGIONAL BY ROW
        part",
    )?;
    let races = [
        sessions!("READ COMMITTED", 1, "(1, 'a')", "", "23505"),
        sessions!("REPEATABLE READ", 1, "(2, 'b')", "", "23505"),
        sessions!("SERIALIZABLE", 1, "(3, 'c')", "", "23505"),
        sessions!("READ COMMITTED", 4, "(4, 'd')", "", "23505"),
        sessions!("REPEATABLE READ", 4, "(5, 'e')", "", "23505"),
        sessions!("SERIALIZABLE", 4, "(6, 'f')", "", "23505"),
        sessions!("READ COMMITTED", 1, "(7, 'g')", " ON CONFLICT DO NOTHING", "0"),
        sessions!("READ COMMITTED", 1, "(8, 'h')", " ON CONFLICT (name) DO UPDATE SET name = 'x'", "0"),
        sessions!("REPEATABLE READ", 1, "(9, 'i')", " ON CONFLICT DO NOTHING", "40001"),
    ];
    races.iter().try_for_each(|sessions| run(&mut stage, "UK3", sessions))?;
    let undone: Timetable =
        &[(0, "BEGIN", "0"), (0, "INSERT INTO t VALUES (10, 'j')", "0"), (8, "ROLLBACK", "0")];
    run(&mut stage, "UK3", &[undone, &[(4, "INSERT INTO t VALUES (11, 'j')", "0")]])?;
    // Those who wait for a row that moves follow it.
    let mover: Timetable =
        &[(0, "BEGIN", "0"), (0, "UPDATE t SET crdb_region = '2' WHERE id = 1", "0"), (10, "COMMIT", "0")];
    let updater: Timetable = &[(5, "UPDATE t SET name = 'z' WHERE id = 1 RETURNING id", "1")];
    run(&mut stage, "UK3", &[mover, updater, &[(5, "INSERT INTO t VALUES (1, 'y')", "23505")]])?;
    let holder: Timetable = &[
        (0, "BEGIN", "0"),
        (0, "SELECT * FROM t WHERE id = 1 FOR UPDATE", "1"),
        (10, "UPDATE t SET crdb_region = '0' WHERE id = 1", "0"),
        (0, "COMMIT", "0"),
    ];
    run(&mut stage, "UK3", &[&[(4, "INSERT INTO t VALUES (1, 'w')", "23505")], &[], holder])?;
    run(&mut stage, "UK3", &[&[(0, "SELECT * FROM t", "10"), (0, "SELECT DISTINCT id FROM t", "10")]])
}

/// Three nodes that all have the rows of a table, so that its leader can change.
fn open_unpinned(seed: u64, schema: &str) -> Result<Stage, String> {
    let mut stage =
        Stage::open_with(Options { nodes: 3, regions: true, ..Options::quiet(seed) }, false, &[])?;
    stage.world.net.set_far_delay(Duration::ZERO);
    stage.balanced()?;
    play(&mut stage, REGIONS)?;
    play(&mut stage, "1: ALTER DATABASE isochrone CONFIGURE ZONE USING constraints = '[]'")?;
    play(&mut stage, schema)?;
    stage.balanced().map(|_| stage)
}

/// The claim of a key is lost, and another region commits that key. Then the first transaction must fail.
pub fn lost_claim(seed: u64) -> Result<(), String> {
    let mut stage = open_unpinned(seed, "1: CREATE TABLE t (id int PRIMARY KEY) LOCALITY REGIONAL BY ROW")?;
    let holder: Timetable =
        &[(0, "BEGIN", "0"), (0, "INSERT INTO t VALUES (1)", "0"), (100, "COMMIT", "40001")];
    let ended = lose_locks(&mut stage, 0, holder, &[(40, "INSERT INTO t VALUES (1)", "0")])?;
    run(&mut stage, "UK3", &[&[(0, "SELECT * FROM t", "1")]]).and(ended)
}

/// A child's lock of its parent is lost. The parent moves to another region, and is deleted there.
pub fn parent_leaves_its_region(seed: u64) -> Result<(), String> {
    let schema = "1: CREATE TABLE t (id int PRIMARY KEY, parent int REFERENCES t) LOCALITY REGIONAL BY ROW
        1: INSERT INTO t VALUES (1)";
    let mut stage = open_unpinned(seed, schema)?;
    let holder: Timetable = &[
        (0, "BEGIN ISOLATION LEVEL SERIALIZABLE", "0"),
        (0, "INSERT INTO t VALUES (2, 1)", "0"),
        (100, "COMMIT", "40001"),
    ];
    let rival: Timetable =
        &[(40, "UPDATE t SET crdb_region = '1' WHERE id = 1", "0"), (0, "DELETE FROM t WHERE id = 1", "0")];
    let ended = lose_locks(&mut stage, 0, holder, rival)?;
    run(&mut stage, "FK1", &[&[(0, "SELECT * FROM t", "0")]]).and(ended)
}

/// A marked key of region 1 is looked for in the others, by a transaction that writes there too. Then its
/// table is dropped.
pub fn key_stays_home(seed: u64) -> Result<(), String> {
    let script = "1: CREATE TABLE t (id text PRIMARY KEY) LOCALITY REGIONAL BY ROW
        forbid kq7xKv3wJb 1
        2: INSERT INTO t (id, crdb_region) VALUES ('a', '1'), ('kq7xKv3wJb', '1'), ('b', '0'), ('c', '2')
        1: BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT * FROM t WHERE id = 'kq7xKv3wJb'; \
           INSERT INTO t VALUES ('d'); COMMIT
        1: DROP TABLE t
        settle";
    of_script(seed, &[REGIONS, script].join("\n"))
}
