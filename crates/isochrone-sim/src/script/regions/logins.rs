//! A login asks no other node, and still follows every change that has returned (DS4, CAT3).

use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_gateway::gateways::FREEZE_FOR;
use isochrone_sql::session::Frontend;
use isochrone_types::Error;

use super::{CLIENT, FAR_ROUND_TRIP, far_trips_in};
use crate::script::sessions::{self, Timetable};
use crate::script::{SET_UP_MAX, Stage};
use crate::workload::sql::Client;

/// The gateway of the administrator, in region 2.
const ADMINISTRATOR: NodeId = NodeId(3);

fn open(seed: u64) -> Result<Stage, String> {
    let mut stage = Stage::open_regions(seed, 1)?;
    stage.run_sql(ADMINISTRATOR, &["CREATE USER app PASSWORD 'made-up'"])?;
    stage.keep_catalogs_fresh()?;
    stage.part_regions()?;
    Ok(stage)
}

/// Takes the steps of the protocol, and gives the session's value of a setting.
async fn log_in(frontend: &std::sync::Arc<Frontend>, setting: &str) -> Result<String, Error> {
    let role = frontend.sql_login_role("app").await?;
    if !role.exists {
        return Ok("no such role".into());
    }
    let mut session = frontend.connect("app", "isochrone").await?;
    session.check_login(role.oid)?;
    if !role.verifier.is_some_and(|verifier| verifier.check_password("made-up")) {
        return Ok("wrong password".into());
    }
    let rows = Client::of(session).run(&format!("SHOW {setting}"), &[]).await?;
    Ok(format!("{:?}", rows[0][0]))
}

/// Fails unless the value or the SQLSTATE that a login at this node ends with has this text.
fn expect(stage: &mut Stage, node: NodeId, setting: &'static str, wanted: &str) -> Result<(), String> {
    let got = stage.with_frontend(node, |frontend, _| async move { log_in(&frontend, setting).await });
    let (Ok(got) | Err(got)) = got;
    match got.contains(wanted) {
        true => Ok(()),
        false => Err(format!("DS4: a login at node {node} finds {got} instead of {wanted}")),
    }
}

/// The far round trips of a login after each of these pauses.
pub fn costs(seed: u64, pauses: &[Duration]) -> Result<Vec<u64>, String> {
    let mut stage = open(seed)?;
    let measure = |pause: &Duration| {
        stage.wait(*pause)?;
        let began = stage.now();
        expect(&mut stage, CLIENT, "lock_timeout", "0")?;
        Ok(far_trips_in(stage.now() - began))
    };
    pauses.iter().map(measure).collect()
}

/// Each change holds at a far gateway, and at its own, as soon as it has returned.
pub fn follow_changes(seed: u64) -> Result<(), String> {
    const LEVEL: &str = "default_transaction_isolation";
    let mut stage = open(seed)?;
    for (change, setting, wanted) in [
        ("SET CLUSTER SETTING default_transaction_isolation = 'read committed'", LEVEL, "read committed"),
        ("RESET CLUSTER SETTING default_transaction_isolation", LEVEL, "serializable"),
        ("ALTER DATABASE isochrone SET lock_timeout = '7s'", "lock_timeout", "7s"),
        ("ALTER ROLE app SET lock_timeout = '9s'", "lock_timeout", "9s"),
        ("ALTER ROLE app PASSWORD 'changed'", LEVEL, "wrong password"),
        ("REVOKE CONNECT ON DATABASE isochrone FROM PUBLIC", LEVEL, "42501"),
        ("ALTER ROLE app NOLOGIN", LEVEL, "28000"),
        ("ALTER ROLE app LOGIN", LEVEL, "42501"),
        ("DROP ROLE app", LEVEL, "no such role"),
    ] {
        stage.run_sql(ADMINISTRATOR, &[change])?;
        expect(&mut stage, CLIENT, setting, wanted)?;
        expect(&mut stage, ADMINISTRATOR, setting, wanted)?;
    }
    Ok(())
}

const NEW_LEVEL: Timetable =
    &[(0, "SET CLUSTER SETTING default_transaction_isolation = 'read committed'", "0")];

/// A gateway is cut off while a default changes. It admits nobody until it has the new one.
pub fn gateway_is_cut_off(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    expect(&mut stage, CLIENT, "default_transaction_isolation", "serializable")?;
    stage.cut_region(1, true);
    stage.run_sql(ADMINISTRATOR, &[NEW_LEVEL[0].1])?;
    expect(&mut stage, CLIENT, "default_transaction_isolation", "57P03")?;
    stage.cut_region(1, false);
    stage.until(SET_UP_MAX, "a lease begins", |s| s.node(CLIENT).is_some_and(|n| n.cluster.has_contact()))?;
    stage.wait(20 * FAR_ROUND_TRIP)?;
    expect(&mut stage, CLIENT, "default_transaction_isolation", "read committed")
}

/// The statement's gateway dies after its commit, before it has told anybody (GW7).
pub fn administrator_dies(seed: u64) -> Result<(), String> {
    let mut stage = open(seed)?;
    expect(&mut stage, CLIENT, "default_transaction_isolation", "serializable")?;
    stage.hold_publish();
    sessions::start(&stage, ADMINISTRATOR, NEW_LEVEL)?;
    stage.until_held_from(ADMINISTRATOR)?;
    stage.kill(ADMINISTRATOR);
    stage.wait(FREEZE_FOR + FAR_ROUND_TRIP)?;
    expect(&mut stage, CLIENT, "default_transaction_isolation", "read committed")
}
