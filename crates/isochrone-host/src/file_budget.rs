//! Divides the limit of open files, so that clients cannot take the descriptors of storage and peers.
//!
//! Half of the limit, up to [`RESERVED_MAX`], is reserved: for tables, log segments, snapshots, other nodes,
//! backups and subscriptions. All that clients can open has a bound, and those bounds add up to the rest.

use anyhow::{Context, ensure};
use isochrone_env::process;

/// A server does not start with a lower limit.
const LIMIT_MIN: usize = 128;
/// Enough for storage, and for the streams of as many peers as a node accepts.
const RESERVED_MAX: usize = 2_048;
/// What a node alone needs beside its tables: listeners, event queues, log segments, a compaction.
const BASIC: usize = 64;
const HTTP_CONNECTIONS_MAX: usize = 2_048;
const PORT_CONNECTIONS_MAX: usize = 16_384;

/// How many descriptors each part of a node may hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileBudget {
    /// Table files that the engine keeps open, out of the reserve.
    pub tables: usize,
    /// Connections to the cluster port in their handshake, out of the reserve.
    pub handshakes: usize,
    /// SQL sessions. A further login gets 53300.
    pub sessions: usize,
    /// SQL connections before their login. A further one evicts one of these.
    pub logins: usize,
    /// HTTP connections. A further one is closed.
    pub http: usize,
    /// Connections to the port of etcd's API. A further one is closed.
    pub etcd: usize,
    /// The same for the port of Kafka's protocol.
    pub kafka: usize,
    /// Temporary files. A statement that needs a further one gets 53100.
    pub temporary: usize,
}

impl FileBudget {
    /// For a node that has the process to itself. Raises the soft limit first.
    pub fn for_server() -> anyhow::Result<FileBudget> {
        if let Err(error) = process::raise_open_files_max() {
            tracing::warn!(%error, "cannot raise the limit of open files");
        }
        let limit = limit()?;
        ensure!(
            limit >= LIMIT_MIN,
            "the limit of open files (ulimit -n) is {limit}; a node needs {LIMIT_MIN}"
        );
        let budget = FileBudget::of(limit);
        let FileBudget { sessions, http, temporary, .. } = budget;
        if sessions < isochrone_pgwire::Config::default().connections_max {
            tracing::warn!(
                limit,
                sessions,
                http,
                temporary,
                "a low limit of open files (ulimit -Hn) restricts clients"
            );
        }
        Ok(budget)
    }

    /// For a node inside another program, whose limit stays as it is. It has no sockets.
    pub(crate) fn for_library() -> anyhow::Result<FileBudget> {
        let FileBudget { tables, sessions, temporary, .. } = FileBudget::of(limit()?.max(LIMIT_MIN));
        Ok(FileBudget {
            tables,
            handshakes: 0,
            sessions: 0,
            logins: 0,
            http: 0,
            etcd: 0,
            kafka: 0,
            temporary: sessions + temporary,
        })
    }

    /// Makes room for the ports of etcd's API and of Kafka's protocol. Those that are open share half of the
    /// temporary files, and a quarter of the HTTP port.
    pub fn with_ports(self, etcd: bool, kafka: bool) -> FileBudget {
        let (etcd, kafka) = (usize::from(etcd), usize::from(kafka));
        if etcd + kafka == 0 {
            return self;
        }
        let (temporary, http) = ((self.temporary / 2).min(PORT_CONNECTIONS_MAX), self.http / 4);
        FileBudget {
            etcd: (temporary + http) / (etcd + kafka) * etcd,
            kafka: (temporary + http) / (etcd + kafka) * kafka,
            temporary: self.temporary - temporary,
            http: self.http - http,
            ..self
        }
    }

    fn of(limit: usize) -> FileBudget {
        let wire = isochrone_pgwire::Config::default();
        let clients = limit - (limit / 2).min(RESERVED_MAX);
        let sessions = (clients / 8 * 5).min(wire.connections_max);
        let third = (clients - sessions) / 3;
        let (logins, http) = (third.min(wire.logins_max), third.min(HTTP_CONNECTIONS_MAX));
        FileBudget {
            tables: ((limit - BASIC) / 4).min(isochrone_storage::LsmConfig::default().open_files_max),
            handshakes: (limit / 16).min(isochrone_net::limits::HANDSHAKES_MAX),
            sessions,
            logins,
            http,
            etcd: 0,
            kafka: 0,
            temporary: clients - sessions - logins - http,
        }
    }
}

fn limit() -> anyhow::Result<usize> {
    process::open_files_max().context("cannot read the limit of open files")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_leave_room_for_the_log_and_for_peers() {
        for limit in (LIMIT_MIN..10_000).chain([1 << 16, usize::MAX]) {
            let b = FileBudget::of(limit);
            let parts = [b.tables, b.handshakes, b.sessions, b.logins, b.http, b.temporary];
            assert!(parts.iter().all(|part| *part >= 8), "{b:?}");
            assert!(limit - parts.iter().sum::<usize>() >= (limit / 6).min(1_024), "{b:?}");
        }
        assert_eq!([1_024, 4_096].map(|limit| FileBudget::of(limit).sessions), [320, 1_000]);
    }
}
