//! Placement, backups, subscriptions and replication commands as SQL.

use std::fmt::{self, Display, Formatter};

use super::session::setting;
use crate::ast::{
    Backup, BackupOption, BackupTask, Expr, Ident, ObjectName, PlacementStatement, Recovery,
    ReplicationCommand, Secret, SubscriptionAction, UtilityOption, Zone,
};
use crate::print::{clause, commas, enclosed, when};
use crate::quote_literal;

fn assignment(name: &str, value: &Option<String>) -> String {
    format!("{} = {}", setting(name), value.as_deref().map_or_else(|| "DEFAULT".to_owned(), quote_literal))
}

fn split_points(rows: &[Vec<Expr>]) -> impl Display {
    clause("AT VALUES ", rows.iter().map(|row| enclosed("(", row, ")")))
}

impl Display for PlacementStatement {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Configure(zone, values) => {
                let values = values.iter().map(|(name, value)| assignment(name, value));
                write!(f, "ALTER {zone} CONFIGURE ZONE USING {}", commas(values))
            }
            Self::Discard(zone) => write!(f, "ALTER {zone} CONFIGURE ZONE DISCARD"),
            Self::SetClusterSetting(name, value) => {
                write!(f, "SET CLUSTER SETTING {}", assignment(name, value))
            }
            Self::Survive(name, domain) => {
                write!(f, "ALTER DATABASE {name} SURVIVE {} FAILURE", domain.to_ascii_uppercase())
            }
            Self::ShowZone(zone) => write!(f, "SHOW ZONE CONFIGURATION FROM {zone}"),
            Self::ShowClusterSetting(name) => write!(f, "SHOW CLUSTER SETTING {}", setting(name)),
            Self::ShowClusterRegions => f.write_str("SHOW REGIONS FROM CLUSTER"),
            Self::ShowDatabaseRegions(name) => {
                write!(f, "SHOW REGIONS FROM DATABASE{}", crate::print::clause(" ", name))
            }
            Self::ShowSurvivalGoal(name) => {
                write!(f, "SHOW SURVIVAL GOAL FROM DATABASE{}", crate::print::clause(" ", name))
            }
            Self::ShowLocalities => f.write_str("SHOW LOCALITIES"),
            Self::ShowPartitions(table) => write!(f, "SHOW PARTITIONS FROM TABLE {table}"),
            Self::ShowShards(table) => write!(f, "SHOW SHARDS FROM TABLE {table}"),
            Self::Split(table, rows) => write!(f, "ALTER TABLE {table} SPLIT {}", split_points(rows)),
            Self::Unsplit(table, rows) => write!(
                f,
                "ALTER TABLE {table} UNSPLIT {}{}",
                when(rows.is_empty(), "ALL"),
                split_points(rows)
            ),
            Self::TransferLeader { shard, node } => {
                write!(f, "ALTER SHARD {shard} TRANSFER LEADER TO {node}")
            }
        }
    }
}

impl Display for Zone {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Zone::Cluster => f.write_str("RANGE default"),
            Zone::Database(name) => write!(f, "DATABASE {name}"),
            Zone::Relation(name) => write!(f, "TABLE {name}"),
            Zone::Partition(partition, name) => write!(f, "PARTITION {partition} OF TABLE {name}"),
        }
    }
}

impl Display for Secret {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(&quote_literal(&self.0))
    }
}

fn renamed(tables: &[(ObjectName, ObjectName)]) -> impl Display {
    commas(tables.iter().map(|(from, to)| format!("{from} AS {to}")))
}

impl Display for Backup {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match &self.task {
            BackupTask::Backup { incremental, cluster } => {
                write!(f, "BACKUP{} INTO{}", when(*cluster, " CLUSTER"), when(*incremental, " LATEST IN"))?
            }
            BackupTask::Schedule(s) => {
                write!(f, "CREATE SCHEDULE {} FOR BACKUP{} INTO", s.name, when(s.cluster, " CLUSTER"))?
            }
            BackupTask::Export(tables) => write!(f, "EXPORT TABLE {} INTO", commas(tables))?,
            BackupTask::Show => f.write_str("SHOW BACKUPS IN")?,
            BackupTask::Verify => f.write_str("VERIFY BACKUPS IN")?,
            BackupTask::Cluster => f.write_str("RESTORE CLUSTER FROM")?,
            BackupTask::Database(name) => write!(f, "RESTORE DATABASE {name} FROM")?,
            BackupTask::Tables(tables) => write!(f, "RESTORE TABLE {} FROM", renamed(tables))?,
        }
        write!(f, " {}", self.location)?;
        if let BackupTask::Schedule(s) = &self.task {
            let [full, starting] =
                [&s.full_every, &s.starting].map(|text| text.as_deref().map(quote_literal));
            write!(
                f,
                " EVERY {}{}{}",
                quote_literal(&s.every),
                clause(" FULL EVERY ", full),
                clause(" STARTING ", starting)
            )?;
        }
        write!(f, "{}{}", enclosed(" AS OF SYSTEM TIME (", &self.as_of, ")"), clause(" WITH ", &self.options))
    }
}

impl Display for Recovery {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Rewind(tables, time) => {
                write!(f, "RESTORE TABLE {} AS OF SYSTEM TIME ({time})", renamed(tables))
            }
            Self::Purge(Some(name)) => write!(f, "PURGE DROPPED TABLE {name}"),
            Self::Purge(None) => f.write_str("PURGE DROPPED TABLES"),
            Self::DropSchedule { name, if_exists } => {
                write!(f, "DROP SCHEDULE {}{name}", when(*if_exists, "IF EXISTS "))
            }
            Self::ShowSchedules => f.write_str("SHOW SCHEDULES"),
        }
    }
}

impl Display for BackupOption {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Unencrypted => f.write_str("unencrypted"),
            Self::Verify => f.write_str("verify"),
            Self::MatchRoles => f.write_str("match_roles"),
            Self::Unpin => f.write_str("unpin"),
            Self::Retention(text) => write!(f, "retention = {}", quote_literal(text)),
            Self::Database(name) => write!(f, "database = {}", quote_literal(name)),
            Self::MaxRate(rate) => write!(f, "max_rate = {rate}"),
            Self::Passphrase(text) => write!(f, "encryption_passphrase = {text}"),
        }
    }
}

fn parameters(before: &str, options: &[UtilityOption]) -> impl Display {
    let parameter =
        |o: &UtilityOption| format!("{}{}", o.name, clause(" = ", o.value.as_deref().map(quote_literal)));
    enclosed(before, options.iter().map(parameter), ")")
}

pub(super) fn subscription(f: &mut Formatter, name: &Ident, action: &SubscriptionAction) -> fmt::Result {
    let (alter, with) = (format!("ALTER SUBSCRIPTION {name}"), |options| parameters(" WITH (", options));
    match action {
        SubscriptionAction::Create { connection, publications, options } => {
            write!(f, "CREATE SUBSCRIPTION {name} CONNECTION {connection}")?;
            write!(f, " PUBLICATION {}{}", commas(publications), with(options))
        }
        SubscriptionAction::Connection(connection) => write!(f, "{alter} CONNECTION {connection}"),
        SubscriptionAction::SetPublications(names, options) => {
            write!(f, "{alter} SET PUBLICATION {}{}", commas(names), with(options))
        }
        SubscriptionAction::Refresh(options) => write!(f, "{alter} REFRESH PUBLICATION{}", with(options)),
        SubscriptionAction::Enable(on) => write!(f, "{alter} {}", if *on { "ENABLE" } else { "DISABLE" }),
        SubscriptionAction::Set(options) => write!(f, "{alter}{}", parameters(" SET (", options)),
        SubscriptionAction::Skip(options) => write!(f, "{alter}{}", parameters(" SKIP (", options)),
        SubscriptionAction::Owner(role) => write!(f, "{alter} OWNER TO {role}"),
        SubscriptionAction::Drop { if_exists } => {
            write!(f, "DROP SUBSCRIPTION {}{name}", when(*if_exists, "IF EXISTS "))
        }
    }
}

impl Display for ReplicationCommand {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let list = |options| enclosed(" (", options, ")");
        match self {
            Self::IdentifySystem => f.write_str("IDENTIFY_SYSTEM"),
            Self::ReadChanges { after, history } => {
                write!(f, "READ_CHANGES {}{}", quote_literal(after), when(*history, " HISTORY"))
            }
            Self::CreateSlot { name, temporary, plugin, options } => {
                let temporary = when(*temporary, " TEMPORARY");
                write!(f, "CREATE_REPLICATION_SLOT {name}{temporary} LOGICAL {plugin}{}", list(options))
            }
            Self::AlterSlot { name, options } => write!(f, "ALTER_REPLICATION_SLOT {name}{}", list(options)),
            Self::DropSlot { name, wait } => {
                write!(f, "DROP_REPLICATION_SLOT {name}{}", when(*wait, " WAIT"))
            }
            Self::Start { slot, lsn, options } => {
                write!(
                    f,
                    "START_REPLICATION SLOT {slot} LOGICAL {:X}/{:X}{}",
                    lsn >> 32,
                    *lsn as u32,
                    list(options)
                )
            }
        }
    }
}
