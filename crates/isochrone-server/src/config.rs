//! The configuration of a server, as plain data.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use isochrone_api::address;
/// The flags that are cluster settings.
pub use isochrone_api::flags::{ISOLATION_LEVELS, POSTGRES_VERSIONS, StoreFlag};
/// The values of `--clock` and `--clock-error-max`.
pub use isochrone_env::clocks::{Source, duration};
/// The value of `--memory`.
pub use isochrone_env::memory::parse_size as size;
pub use isochrone_host::{CORES_MAX, NodeConfig, Storage, Threads};
use isochrone_node::cluster::bootstrap::REPLICAS;
use isochrone_node::cluster::{CLOCK_ERROR_MAX, OFFSET_MAX};
use isochrone_syntax::IDENTIFIER_BYTES_MAX;

pub use crate::initial::Initial;

/// The settings of a server: a node with sockets.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The node.
    pub node: NodeConfig,
    /// Where SQL clients connect. Default 127.0.0.1:5433.
    pub sql: SocketAddr,
    /// Where health and metrics are served. Default 127.0.0.1:8433.
    pub http: SocketAddr,
    /// Where other nodes and operators' tools connect. Default 127.0.0.1:7433.
    pub cluster: SocketAddr,
    /// Where etcd's API is served. Default: nowhere.
    pub etcd: Option<SocketAddr>,
    /// What its member list says of this node, as HOST:PORT. Default: see [`ServerConfig::advertised_etcd`].
    pub advertise_etcd: Option<String>,
    /// Where Kafka's protocol is served. Default: nowhere.
    pub kafka: Option<SocketAddr>,
    /// What its clients are told of this node, as HOST:PORT. Default: see [`ServerConfig::advertised_kafka`].
    pub advertise_kafka: Option<String>,
    /// The database whose topics it serves. Default `isochrone`.
    pub kafka_database: String,
    /// What this node tells others to connect to, as HOST:PORT. Default: `cluster`, as bound.
    pub advertise: Option<String>,
    /// Cluster addresses of some nodes, as HOST:PORT, this one included or not. Empty: a cluster of one, from the first
    /// start on; otherwise a directory without identity waits for `isochrone init`. Harmless once there is one.
    pub join: Vec<String>,
    /// The nodes of `join` make their cluster without `isochrone init`. Harmless once there is one.
    pub init: bool,
    /// The first password and database. Default: none.
    pub initial: Initial,
    /// Where this node stands, from the widest failure domain to the narrowest. Default: nowhere.
    pub locality: isochrone_placement::Locality,
    /// Trust every machine as this one: no TLS is required, and no password of a role that has none.
    pub insecure: bool,
    /// Certificates, trust, audit.
    pub security: crate::security::SecurityConfig,
    /// Stored as cluster settings, unless SQL has set those. Default: the stored values stay.
    pub stored_flags: Vec<StoreFlag>,
    /// How long clients get to finish when the server drains. Default 10 s.
    pub drain: Duration,
    /// How long a node whose storage has stopped tells clients why, before it drains and exits. Default 10 s.
    pub storage_failure_grace: Duration,
    /// Where the error bound of the node's clock comes from. Default: clocks differ by at most 250 ms.
    pub clock: Source,
    /// For tests: the wall clock is off by the milliseconds in this file. Only with `insecure`.
    pub clock_offset_file: Option<PathBuf>,
    /// Where traces go. Default: nothing is traced.
    pub otlp: Option<crate::otlp::Collector>,
}

impl ServerConfig {
    /// The defaults for a directory.
    pub fn new(data_dir: impl Into<PathBuf>) -> ServerConfig {
        ServerConfig {
            node: NodeConfig::new(data_dir),
            sql: SocketAddr::from(([127, 0, 0, 1], 5433)),
            http: SocketAddr::from(([127, 0, 0, 1], 8433)),
            cluster: SocketAddr::from(([127, 0, 0, 1], 7433)),
            etcd: None,
            advertise_etcd: None,
            kafka: None,
            advertise_kafka: None,
            kafka_database: "isochrone".into(),
            advertise: None,
            join: Vec::new(),
            init: false,
            initial: Initial::default(),
            locality: Default::default(),
            insecure: false,
            security: Default::default(),
            stored_flags: Vec::new(),
            drain: Duration::from_secs(10),
            storage_failure_grace: Duration::from_secs(10),
            clock: Source::Fixed(OFFSET_MAX),
            clock_offset_file: None,
            otlp: None,
        }
    }

    /// What other nodes are told to connect to, once the cluster port is bound.
    pub fn advertised(&self, bound: SocketAddr) -> String {
        self.advertise.clone().unwrap_or_else(|| bound.to_string())
    }

    /// What etcd's clients are told to connect to, once that port is bound. A port on all addresses is advertised
    /// with the host that other nodes connect to.
    pub fn advertised_etcd(&self, bound: SocketAddr) -> String {
        self.advertise_etcd.clone().unwrap_or_else(|| self.reachable(bound))
    }

    /// The same for Kafka's clients.
    pub fn advertised_kafka(&self, bound: SocketAddr) -> String {
        self.advertise_kafka.clone().unwrap_or_else(|| self.reachable(bound))
    }

    fn reachable(&self, bound: SocketAddr) -> String {
        match self.advertised(self.cluster).rsplit_once(':') {
            Some((host, _)) if bound.ip().is_unspecified() => format!("{host}:{}", bound.port()),
            _ => bound.to_string(),
        }
    }

    /// Refuses settings that would do harm, or cannot work, and says why.
    pub fn validate(&self) -> Result<(), String> {
        self.node.validate()?;
        if let Some(name) = self.security.names.iter().find(|name| !isochrone_net::tls::is_host(name)) {
            return Err(format!("--tls-name {name}: expected a host name or an address"));
        }
        if self.clock_offset_file.is_some() && !self.insecure {
            return Err("--unsafe-clock-offset-file makes this node's clock wrong, which is for tests only: it needs \
                        --insecure as well"
                .into());
        }
        if let Source::Fixed(apart) = self.clock
            && (apart.is_zero() || apart > OFFSET_MAX)
        {
            return Err(format!(
                "--clock fixed:{} ms: clocks of one cluster may differ by 1 to {} ms, and readers everywhere count on it; \
                 keep the clocks closer together, for example with chrony",
                apart.as_millis(),
                OFFSET_MAX.as_millis()
            ));
        }
        let error_max = self.node.clock_error_max;
        if error_max.is_zero() || error_max > CLOCK_ERROR_MAX {
            return Err(format!(
                "--clock-error-max {} ms: expected 1 to {} ms, half of what two clocks may differ by, which readers \
                 everywhere count on",
                error_max.as_millis(),
                CLOCK_ERROR_MAX.as_millis()
            ));
        }
        if let Source::Fixed(apart) = self.clock
            && apart / 2 > error_max
        {
            return Err(format!(
                "--clock fixed:{} ms says that this clock may be off by half of that, and --clock-error-max {} ms that the \
                 node does not serve then",
                apart.as_millis(),
                error_max.as_millis()
            ));
        }
        if self.init && (1..REPLICAS).contains(&self.join.len()) {
            return Err(format!(
                "--init needs the same --join on all nodes, with at least {REPLICAS} addresses"
            ));
        }
        if self.initial.password.as_ref().is_some_and(|text| text.is_empty() || text.contains('\0')) {
            return Err("the initial password is empty or has a zero byte".into());
        }
        if self
            .initial
            .database
            .as_ref()
            .is_some_and(|name| !(1..=IDENTIFIER_BYTES_MAX).contains(&name.len()))
        {
            return Err(format!("--initial-database: expected a name of 1 to {IDENTIFIER_BYTES_MAX} bytes"));
        }
        if let Some(advertise) = &self.advertise {
            address::check(advertise).map_err(|e| format!("--advertise: {e}"))?;
        }
        if let Some(advertise) = &self.advertise_kafka {
            address::check(advertise).map_err(|e| format!("--advertise-kafka: {e}"))?;
        }
        if let Some(advertise) = &self.advertise_etcd {
            address::check(advertise).map_err(|e| format!("--advertise-etcd: {e}"))?;
        }
        for join in &self.join {
            address::check(join).map_err(|e| format!("--join: {e}"))?;
        }
        if self.join.is_empty() || self.advertise.is_some() {
            return Ok(());
        }
        if self.cluster.ip().is_unspecified() {
            return Err(format!(
                "--cluster {} is no address that others can connect to: say which is with --advertise HOST:PORT",
                self.cluster
            ));
        }
        let elsewhere = |join: &&String| join.parse::<SocketAddr>().is_ok_and(|a| !a.ip().is_loopback());
        if let (true, Some(join)) = (self.cluster.ip().is_loopback(), self.join.iter().find(elsewhere)) {
            return Err(format!(
                "--join {join} is on another machine, which cannot reach --cluster {}: choose an address of this \
                 machine's network, or say how it is reached from there with --advertise HOST:PORT",
                self.cluster
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(change: impl FnOnce(&mut ServerConfig)) -> String {
        let mut config = ServerConfig::new("data");
        change(&mut config);
        config.validate().expect_err("refused")
    }

    #[test]
    fn what_cannot_work_is_refused_with_a_reason() {
        assert_eq!(ServerConfig::new("data").validate(), Ok(()));
        let open = SocketAddr::from(([0, 0, 0, 0], 7433));
        let join = vec!["127.0.0.1:7433".to_string()];
        assert!(refused(|c| c.security.names = vec!["a b".into()]).contains("--tls-name"));
        assert!(refused(|c| c.clock_offset_file = Some("x".into())).contains("--insecure"));
        let fixed = |ms| Source::Fixed(Duration::from_millis(ms));
        assert!(refused(|c| c.clock = fixed(251)).contains("--clock fixed"));
        assert!(refused(|c| c.clock = fixed(0)).contains("--clock fixed"));
        assert!(
            refused(|c| c.node.clock_error_max = Duration::from_millis(126)).contains("--clock-error-max")
        );
        let narrow = refused(|c| c.node.clock_error_max = Duration::from_millis(100));
        assert!(narrow.contains("does not serve"), "{narrow}");
        assert!(refused(|c| c.join = vec!["7433".into()]).contains("--join: \"7433\" is not an address"));
        assert!(refused(|c| (c.init, c.join) = (true, join.clone())).contains("--init needs"));
        assert!(refused(|c| c.initial.password = Some(String::new())).contains("password is empty"));
        assert!(refused(|c| c.initial.database = Some("d".repeat(64))).contains("--initial-database"));
        assert!(refused(|c| c.advertise = Some("here".into())).contains("--advertise"));
        assert!(
            refused(|c| c.node.memory_bytes = 1 << 20).contains("--memory 1048576: a node needs at least")
        );
        assert!(refused(|c| c.node.cores = CORES_MAX + 1).contains("--cores 1025"));
        let unspecified = refused(|c| {
            (c.cluster, c.insecure, c.join) = (open, true, join.clone());
        });
        assert!(unspecified.contains("--advertise"), "{unspecified}");
        let elsewhere = refused(|c| c.join = vec!["10.0.0.2:7433".into()]);
        assert!(elsewhere.contains("cannot reach --cluster 127.0.0.1:7433"), "{elsewhere}");
        let mut config = ServerConfig::new("data");
        (config.cluster, config.insecure, config.join) = (open, true, join);
        config.advertise = Some("db-1.example:7433".into());
        assert_eq!(config.validate(), Ok(()));
        assert_eq!(config.advertised(open), "db-1.example:7433");
    }
}
