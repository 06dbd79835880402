//! Placement, backups, subscriptions, and the commands of a replication connection.

use std::fmt;

use crate::ast::{Expr, Ident, ObjectName, Role, UtilityOption};

#[derive(Clone, PartialEq, Debug)]
pub enum PlacementStatement {
    /// CONFIGURE ZONE USING, with values by name. `None` stands for DEFAULT.
    Configure(Zone, Vec<(String, Option<String>)>),
    /// CONFIGURE ZONE DISCARD.
    Discard(Zone),
    /// SET CLUSTER SETTING, or with `None` RESET.
    SetClusterSetting(String, Option<String>),
    /// A database is to survive the loss of a `zone` or a `region`.
    Survive(Ident, &'static str),
    /// SHOW CLUSTER SETTINGS shows the zone of the cluster.
    ShowZone(Zone),
    ShowClusterSetting(String),
    ShowClusterRegions,
    /// `None` stands for the current database, as in the next.
    ShowDatabaseRegions(Option<Ident>),
    ShowSurvivalGoal(Option<Ident>),
    ShowLocalities,
    ShowPartitions(ObjectName),
    ShowShards(ObjectName),
    Split(ObjectName, Vec<Vec<Expr>>),
    /// No rows stand for ALL.
    Unsplit(ObjectName, Vec<Vec<Expr>>),
    TransferLeader {
        shard: u64,
        node: u32,
    },
}

/// What has a zone configuration.
#[derive(Clone, PartialEq, Debug)]
pub enum Zone {
    /// `RANGE default`.
    Cluster,
    Database(Ident),
    /// A table or an index.
    Relation(ObjectName),
    Partition(Ident, ObjectName),
}

/// A string that may hold a password. `Debug` does not show it.
#[derive(Clone, PartialEq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.debug_tuple("Secret").finish_non_exhaustive()
    }
}

/// A statement on a directory of backups, or an export.
#[derive(Clone, PartialEq, Debug)]
pub struct Backup {
    pub task: BackupTask,
    pub location: Secret,
    pub as_of: Option<Expr>,
    pub options: Vec<BackupOption>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum BackupTask {
    /// An incremental backup holds only the changes since the last one.
    Backup { incremental: bool, cluster: bool },
    /// CREATE SCHEDULE.
    Schedule(BackupSchedule),
    /// SHOW BACKUPS.
    Show,
    /// VERIFY BACKUPS.
    Verify,
    /// RESTORE CLUSTER.
    Cluster,
    /// RESTORE DATABASE.
    Database(Ident),
    /// RESTORE TABLE, with old and new names.
    Tables(Vec<(ObjectName, ObjectName)>),
    /// EXPORT TABLE.
    Export(Vec<ObjectName>),
}

#[derive(Clone, PartialEq, Debug)]
pub enum BackupOption {
    Unencrypted,
    /// In MiB a second.
    MaxRate(u64),
    Passphrase(Secret),
    /// An interval.
    Retention(String),
    Verify,
    /// The database to take from the backup of a cluster.
    Database(String),
    MatchRoles,
    /// Regional rows may be restored outside their regions.
    Unpin,
}

/// When backups run. The intervals and the time are as they were written.
#[derive(Clone, PartialEq, Debug)]
pub struct BackupSchedule {
    pub name: Ident,
    pub cluster: bool,
    pub every: String,
    pub full_every: Option<String>,
    pub starting: Option<String>,
}

/// The statements on history and schedules that name no directory.
#[derive(Clone, PartialEq, Debug)]
pub enum Recovery {
    /// RESTORE TABLE without FROM: old and new names, and the time.
    Rewind(Vec<(ObjectName, ObjectName)>, Expr),
    /// PURGE DROPPED TABLE, or with `None` PURGE DROPPED TABLES.
    Purge(Option<ObjectName>),
    DropSchedule {
        name: Ident,
        if_exists: bool,
    },
    ShowSchedules,
}

#[derive(Clone, PartialEq, Debug)]
pub enum SubscriptionAction {
    Create { connection: Secret, publications: Vec<Ident>, options: Vec<UtilityOption> },
    Connection(Secret),
    SetPublications(Vec<Ident>, Vec<UtilityOption>),
    Refresh(Vec<UtilityOption>),
    Enable(bool),
    Set(Vec<UtilityOption>),
    Skip(Vec<UtilityOption>),
    Owner(Role),
    Drop { if_exists: bool },
}

#[derive(Clone, PartialEq, Debug)]
pub enum ReplicationCommand {
    IdentifySystem,
    ReadChanges { after: String, history: bool },
    CreateSlot { name: Ident, temporary: bool, plugin: Ident, options: Vec<UtilityOption> },
    AlterSlot { name: Ident, options: Vec<UtilityOption> },
    DropSlot { name: Ident, wait: bool },
    Start { slot: Ident, lsn: u64, options: Vec<UtilityOption> },
}
