//! `isochrone demo --regions`: three regions on this machine, a table of each locality, and what statements
//! on them cost in each region.

use std::collections::BTreeMap;
use std::time::Duration;

use isochrone_env::Clock;
use tokio_postgres::Client;

use super::START_MAX;
use super::relays::{Relays, Route};
use crate::local::{LocalCluster, ReservedPort, reserve_ports};
use crate::{inspect, table};

/// The nodes stand in them in turn.
const REGIONS: [&str; 3] = ["eu", "us", "ap"];
const ROUND_TRIP: Duration = Duration::from_millis(100);
/// Runs of each statement. The median counts.
const RUNS: usize = 5;
/// So many looks in a row must find all shards in place, because a new zone is noticed a little later.
const LOOKS_IN_PLACE: u32 = 20;

const SCHEMA: &str = "\
ALTER DATABASE isochrone PRIMARY REGION eu;
ALTER DATABASE isochrone ADD REGION us;
ALTER DATABASE isochrone ADD REGION ap;
CREATE TABLE products (id int PRIMARY KEY, price numeric) LOCALITY GLOBAL;
CREATE TABLE invoices (id serial PRIMARY KEY, product int REFERENCES products) LOCALITY REGIONAL;
CREATE TABLE users (email text PRIMARY KEY, visits int) LOCALITY REGIONAL BY ROW;
INSERT INTO products VALUES (1, 9.90);";

/// `{region}` stands for the client's region, and `{n}` for the number of the run. Writes of the global table
/// come last, because they end its read leases.
const STATEMENTS: [(&str, &str); 7] = [
    ("Read a product (global)", "SELECT price FROM products WHERE id = 1"),
    ("Add an invoice (regional, in eu)", "INSERT INTO invoices (product) VALUES (1)"),
    ("Add a user (unique in all regions)", "INSERT INTO users (email, visits) VALUES ('{region}{n}', 0)"),
    ("Read a user of this region", "SELECT visits FROM users WHERE email = '{region}0'"),
    ("Change a user of this region", "UPDATE users SET visits = visits + 1 WHERE email = '{region}0'"),
    ("Read a user of us", "SELECT visits FROM users WHERE email = 'us1'"),
    ("Change a product (global)", "UPDATE products SET price = price + 1 WHERE id = 1"),
];

/// The regions stay apart until this is dropped.
pub(super) struct Regions {
    relays: Relays,
    _ports: Vec<ReservedPort>,
}

impl Regions {
    /// Gives each node of a cluster that has not started its region and its relay.
    pub(super) fn around(cluster: &mut LocalCluster) -> std::io::Result<Regions> {
        let (ports, mut routes) = (reserve_ports(cluster.places().len())?, BTreeMap::new());
        for (place, (port, region)) in ports.iter().zip(REGIONS.into_iter().cycle()).enumerate() {
            let zone = place / REGIONS.len() + 1;
            cluster.add_arguments_of(place, &["--locality", &format!("region={region},zone={zone}")]);
            cluster.advertise(place, port.address());
            routes.insert(port.address(), Route { region, node: cluster.places()[place].cluster });
        }
        Ok(Regions { relays: Relays::start(routes)?, _ports: ports })
    }

    pub(super) async fn script(&self, cluster: &mut LocalCluster, clock: &dyn Clock) -> Result<(), String> {
        println!("Starting {} nodes in the regions {} ...", cluster.places().len(), REGIONS.join(", "));
        cluster.form(START_MAX).await?;
        let mut clients = Vec::new();
        for (place, region) in cluster.places().iter().zip(REGIONS.into_iter().cycle()) {
            let pid = place.process.as_ref().map_or(0, |process| process.pid());
            println!("  node of {region}  process {pid:<8} SQL {}", place.sql);
            clients.push(inspect::connect(place.sql).await.map_err(|e| inspect::describe(&e))?);
        }
        println!("\n{SCHEMA}\n");
        for statement in SCHEMA.lines() {
            inspect::rows(&clients[0], statement).await?;
        }
        in_place(&clients[0], clock).await?;
        self.relays.set_round_trip(ROUND_TRIP);
        println!(
            "A round trip between two regions now takes {ROUND_TRIP:?}. Milliseconds for a client in:\n"
        );
        let mut rows = Vec::new();
        for (what, statement) in STATEMENTS {
            let mut row = vec![Some(what.to_owned())];
            for (client, region) in clients.iter().zip(REGIONS) {
                let took = median(client, &statement.replace("{region}", region), clock).await?;
                row.push(Some(took.as_millis().to_string()));
            }
            rows.push(row);
        }
        let columns = Vec::from_iter(["statement"].into_iter().chain(REGIONS).map(String::from));
        println!("{}", table::render(&columns, &rows));
        Ok(())
    }
}

async fn in_place(client: &Client, clock: &dyn Clock) -> Result<(), String> {
    // A region of one node has no room for three replicas.
    const MOVING: &str = "SELECT shard FROM isochrone.placement WHERE state !~ '^(in place|no node)'";
    let (end_ns, mut looks) = (clock.monotonic_ns() + START_MAX.as_nanos() as u64, 0);
    while looks < LOOKS_IN_PLACE {
        if clock.monotonic_ns() > end_ns {
            return Err(format!("the shards are not in place after {START_MAX:?}"));
        }
        tokio::time::sleep(inspect::LOOK_EVERY).await;
        looks = if inspect::rows(client, MOVING).await?.is_empty() { looks + 1 } else { 0 };
    }
    Ok(())
}

async fn median(client: &Client, statement: &str, clock: &dyn Clock) -> Result<Duration, String> {
    let mut took_ns = [0; RUNS];
    for (run, took_ns) in took_ns.iter_mut().enumerate() {
        let began_ns = clock.monotonic_ns();
        inspect::rows(client, &statement.replace("{n}", &run.to_string())).await?;
        *took_ns = clock.monotonic_ns() - began_ns;
    }
    took_ns.sort_unstable();
    Ok(Duration::from_nanos(took_ns[RUNS / 2]))
}
