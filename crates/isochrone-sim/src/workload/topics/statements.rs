//! SQL transactions that count in a row and publish the count, and others that consume those records.
//!
//! So a partition of `published` must hold 1, 2, 3 and so on up to its row's count, and the change topic the same
//! from its snapshot on.

use std::collections::BTreeMap;

use super::{CHANGES, Client, PARTITIONS, PUBLISHED, Stop};
use crate::time::sleep;
use crate::workload::RETRY;
use crate::workload::sql::{self, int};
use crate::world::Found;

const PUBLISH: &str =
    "SELECT isochrone.publish('published', NULL, $1::text || ' ' || $2::text, NULL, $1::int4)";
const CONSUME: &str = r#"INSERT INTO consumed SELECT $1, partition, "offset" FROM isochrone.consume('published', 'sql', $2::int4)"#;

impl Client {
    async fn begin(&self) -> Result<sql::Client, Stop> {
        self.topic(CHANGES).await?;
        let mut session = sql::Client::connect(&self.node.database).await?;
        let level = ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"][self.random.below(3) as usize];
        session.run(&format!("BEGIN ISOLATION LEVEL {level}"), &[]).await?;
        Ok(session)
    }

    pub(super) async fn publish(&self) -> Result<(), Stop> {
        let (mut session, id, mut count) = (self.begin().await?, self.some_partition(), 0);
        for _ in 0..=self.random.below(2) {
            let rows =
                session.run("UPDATE turns SET n = n + 1 WHERE id = $1 RETURNING n", &[id.into()]).await?;
            // A node whose clock is behind may not see the row yet.
            let Some(row) = rows.first() else { return Ok(()) };
            count = int(&row[0])?;
            session.run(PUBLISH, &[id.into(), count]).await?;
        }
        if self.random.below(4) == 0 {
            session.run("SAVEPOINT s", &[]).await?;
            session.run(PUBLISH, &[id.into(), -1]).await?;
            session.run("ROLLBACK TO s", &[]).await?;
        }
        if self.random.below(8) == 0 {
            return Ok(session.run("ROLLBACK", &[]).await.map(drop)?);
        }
        session.run("COMMIT", &[]).await?;
        self.acknowledged(count);
        self.told().published.entry(id).and_modify(|highest| *highest = count.max(*highest)).or_insert(count);
        Ok(())
    }

    pub(super) async fn consume(&self) -> Result<(), Stop> {
        let (mut session, id) = (self.begin().await?, self.told().new_writer());
        session.run(CONSUME, &[id as i64, 1 + self.random.below(5) as i64]).await?;
        Ok(session.run("COMMIT", &[]).await.map(drop)?)
    }

    pub(super) async fn check_statements(&self) -> Result<(), Stop> {
        let mut session = sql::Client::connect(&self.node.database).await?;
        let mut counts = BTreeMap::new();
        for row in session.run("SELECT id, n FROM turns", &[]).await? {
            let (id, count) = (int(&row[0])?, int(&row[1])?);
            let records = self.fetch_all((PUBLISHED, id as i32)).await?.len() as i64;
            let acknowledged = self.told().published.get(&(id as i32)).copied().unwrap_or(0);
            if records != count || count < acknowledged {
                let text = format!(
                    "row {id} counts {count}, of {acknowledged} acknowledged, and has {records} records"
                );
                return Err(Found::new("TP2", text).into());
            }
            counts.insert(id as u64, count);
        }
        let id = self.told().new_writer();
        session.run(CONSUME, &[id as i64, i32::MAX.into()]).await?;
        let row =
            session.run("SELECT count(*), count(DISTINCT (part, n)) FROM consumed", &[]).await?.remove(0);
        let (consumed, published) = ([int(&row[0])?, int(&row[1])?], counts.values().sum::<i64>());
        if consumed != [published; 2] {
            return Err(Found::new(
                "TP5",
                format!("of {published} records, these are consumed and distinct: {consumed:?}"),
            )
            .into());
        }
        while self.replay().await? != counts {
            sleep(RETRY).await;
        }
        Ok(())
    }

    /// The rows that the change topic gives so far.
    async fn replay(&self) -> Result<BTreeMap<u64, i64>, Stop> {
        let mut rows = BTreeMap::new();
        for number in 0..PARTITIONS {
            for (offset, (id, count)) in self.fetch_all((CHANGES, number)).await? {
                if let Some(before) = rows.insert(id, count).filter(|before| before + 1 != count) {
                    return Err(Found::new(
                        "TP3",
                        format!("row {id} goes from {before} to {count} at offset {offset}"),
                    )
                    .into());
                }
            }
        }
        Ok(rows)
    }
}
