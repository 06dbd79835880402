//! The records of topics in a backup (`topics::backup`). The offsets of groups are rows like any others.

use std::time::Duration;

use isochrone_base::Timestamp;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_gateway::topics::{AsTopic, sql_error};
use isochrone_log::retention;
use isochrone_log::slots::Slot;
use isochrone_types::Error;

use crate::attempt::Attempt;
use crate::writer::Writer;

/// So often, and so far apart, a backup looks whether a change topic has reached its moment. One that is held up
/// does not hold up backups: the next one has what it was missing.
const LOOKS: (u32, Duration) = (100, Duration::from_millis(200));

impl Attempt {
    async fn await_changes(&self, table: &TableDescriptor, upto: Timestamp) -> Result<(), Error> {
        let name = Slot::name_for_topic(table.oid, table.table_id);
        for _ in 0..LOOKS.0 {
            if Slot::get(&**self.db.store(), &name).await?.is_none_or(|slot| slot.position > upto) {
                return Ok(());
            }
            self.db.timer().sleep(LOOKS.1).await;
        }
        tracing::warn!(
            topic = table.name,
            "a backup lacks the last changes of a change topic, which is behind"
        );
        Ok(())
    }

    /// Writes the batches that a layer adds to a topic.
    pub(crate) async fn save_topic(
        &self,
        writer: &mut Writer<'_>,
        table: &TableDescriptor,
        after: Option<Timestamp>,
        upto: Timestamp,
    ) -> Result<(), Error> {
        let Some(topic) = table.as_topic() else { return Ok(()) };
        if topic.has_source {
            self.await_changes(table, upto).await?;
        }
        let too_old = || {
            let message = format!(
                "topic \"{}\" has lost tombstones since the last backup: make a full backup",
                topic.name
            );
            Error::new(retention::TOO_OLD, message)
        };
        for number in 0..topic.partitions {
            let partition = self.db.topics()?.partition(&topic, number).map_err(sql_error)?;
            let mut export = partition.export(after, upto).await.map_err(sql_error)?.ok_or_else(too_old)?;
            while let Some(rows) = export.next().await.map_err(sql_error)? {
                for (ts, key, value) in rows {
                    writer.put(ts, &key, Some(value)).await?;
                }
            }
        }
        writer.flush().await
    }
}
