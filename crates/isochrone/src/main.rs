//! The `isochrone` binary: one program for server, shell and inspection.
#![forbid(unsafe_code)]

mod environment;
mod key;
mod log_filter;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::{CommandFactory, Parser, Subcommand, ValueEnum};
use isochrone_base::version;
use isochrone_cli::terminal::{self, LogWriter};
use isochrone_cli::{demo, doctor, eprintln, init, node, placement, println, sql, upgrade, wal};
use isochrone_env::memory::Allocator;
use isochrone_server::config::{CORES_MAX, ISOLATION_LEVELS, POSTGRES_VERSIONS, StoreFlag, Threads};
use isochrone_server::{ServerConfig, Storage};
use isochrone_sim::command::SimArgs;
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Isochrone, a distributed SQL database that speaks PostgreSQL's wire protocol.
///
/// Try it:
///   isochrone start --data ./data        starts a database
///   isochrone sql                        opens a shell on it, as psql would
///   isochrone wal dump --data ./data     shows every record of its log
///   isochrone demo                       runs a cluster of three for half a minute and kills one
///   isochrone sim --seeds 10             runs simulated clusters through whatever can go wrong
///   isochrone init --help                says how to start a cluster of your own
#[derive(Parser)]
#[command(name = "isochrone", version, verbatim_doc_comment)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Start(Box<StartArgs>),
    Init(init::InitArgs),
    Node(node::NodeArgs),
    #[command(subcommand)]
    Placement(placement::PlacementCommand),
    Recover(placement::RecoverArgs),
    Doctor(doctor::DoctorArgs),
    Upgrade(upgrade::UpgradeArgs),
    #[command(subcommand)]
    Migrate(isochrone_migrate::Command),
    Demo(demo::DemoArgs),
    /// An SQL shell.
    Sql(sql::SqlArgs),
    Log(isochrone_cli::log::LogArgs),
    /// Looks into a node's log.
    Wal(wal::WalArgs),
    Sim(SimArgs),
    #[command(subcommand)]
    Cert(isochrone_cli::cert::CertCommand),
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Checks the hash chain of an audit log.
    Audit {
        /// Its files, oldest first.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Prints the version, commit and data formats, and how this binary was built.
    Version,
    /// Prints the completions for a shell.
    Completions {
        shell: clap_complete::Shell,
    },
    /// Writes the man pages into a directory.
    Man {
        dir: PathBuf,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum StorageArg {
    /// An LSM tree in the data directory.
    Lsm,
    /// Memory, rebuilt from the log at every start. For tests and small data.
    Memory,
}

/// Starts a node; without --join it is a complete database by itself.
///
///   isochrone start                                      in ./isochrone-data, SQL on 127.0.0.1:5433
///   isochrone start --data /var/lib/isochrone            somewhere else
///   isochrone start --data b --sql 127.0.0.1:5434 --http 127.0.0.1:8434 \
///     --cluster 127.0.0.1:7434 --join 127.0.0.1:7433,127.0.0.1:7434,127.0.0.1:7435
///                                                        one of three; see isochrone init --help
///
/// Says "ready sql=.. http=.. cluster=.." on standard output when it serves; a node of a cluster
/// that is not initialised yet says first that it waits for "isochrone init". SIGTERM or Ctrl-C lets
/// transactions finish, a second one does not. SIGHUP reloads certificates and reopens log files.
///
/// A flag that is left out comes from the environment: ISOCHRONE_DATA for --data, ISOCHRONE_NO_TRUST=true
/// for --no-trust, and so on. The variable for --certs is ISOCHRONE_NODE_CERTS.
#[derive(clap::Args)]
#[command(verbatim_doc_comment)]
struct StartArgs {
    /// Everything the node keeps is in this directory; created if it is not there.
    #[arg(long, value_name = "DIR", default_value = "isochrone-data")]
    data: PathBuf,
    /// Where SQL clients connect.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5433")]
    sql: SocketAddr,
    /// Where other nodes, and `isochrone init` and `isochrone node`, connect.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7433")]
    cluster: SocketAddr,
    /// Where /health and /metrics are served.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8433")]
    http: SocketAddr,
    /// Where etcd's v3 API is served, such as 127.0.0.1:2379. Without it, it is not.
    #[arg(long, value_name = "HOST:PORT")]
    etcd: Option<SocketAddr>,
    /// What etcd's member list says of this node, where that is not what --etcd says.
    #[arg(long, value_name = "HOST:PORT", requires = "etcd")]
    advertise_etcd: Option<String>,
    /// Where Kafka's protocol is served, such as 127.0.0.1:9092. Without it, it is not.
    #[arg(long, value_name = "HOST:PORT")]
    kafka: Option<SocketAddr>,
    /// What Kafka's clients are told to connect to, where that is not what --kafka says.
    #[arg(long, value_name = "HOST:PORT", requires = "kafka")]
    advertise_kafka: Option<String>,
    /// The database whose topics --kafka serves.
    #[arg(long, value_name = "NAME", default_value = "isochrone", requires = "kafka")]
    kafka_database: String,
    /// What other nodes are told to connect to, where that is not what --cluster says.
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// The cluster addresses of some nodes, itself included or not; harmless on restart.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    join: Vec<String>,
    /// Form the cluster without "isochrone init", once all nodes of --join answer. Give every node the same list.
    #[arg(long)]
    init: bool,
    /// Give root the password in this file, unless it has one. ISOCHRONE_INITIAL_PASSWORD may hold the password instead.
    #[arg(long, value_name = "FILE")]
    initial_password_file: Option<PathBuf>,
    /// Create this database, unless it exists.
    #[arg(long, value_name = "NAME")]
    initial_database: Option<String>,
    /// Where this node stands, widest first: region=eu,zone=a. Replicas are spread over these.
    #[arg(long, value_name = "KEY=VALUE,...")]
    locality: Option<String>,
    /// The isolation level of transactions that choose none; programs written for PostgreSQL expect read-committed.
    /// It is stored for the whole cluster, and stays when the flag is left out. A level that SET CLUSTER SETTING has
    /// set is kept, with a warning. [default: serializable, or read-committed with --postgres 18]
    #[arg(long, value_name = "LEVEL", value_parser = ISOLATION_LEVELS)]
    default_isolation: Option<String>,
    /// The version of PostgreSQL that clients are shown: its number, its system catalogs, and for 18 its default
    /// isolation level. It is stored like --default-isolation. [default: 15]
    #[arg(long, value_name = "VERSION", value_parser = POSTGRES_VERSIONS)]
    postgres: Option<String>,
    /// Trust every machine as this one: whoever reaches a port needs no TLS, and can read and change everything.
    /// The cluster port requires TLS all the same, once every member has joined with a token or has a certificate.
    #[arg(long)]
    insecure: bool,
    /// Do not trust this machine either: clients need a password or a certificate, nodes a token, tools ISOCHRONE_CERTS.
    #[arg(long, conflicts_with = "insecure")]
    no_trust: bool,
    /// What "isochrone node token" has printed, to join from another machine; harmless on restart.
    #[arg(long, env = "ISOCHRONE_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// The certificate directory. [default: certs in the data directory]
    #[arg(long, value_name = "DIR")]
    certs: Option<PathBuf>,
    /// Copy ca.crt from this directory, which may be read-only, with authority.key or else node.crt and node.key.
    /// Changes are copied within 10 s.
    #[arg(long, value_name = "DIR")]
    certs_from: Option<PathBuf>,
    /// Further names under which clients reach this node, for its certificate.
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    tls_name: Vec<String>,
    /// Append logins, refusals, DDL and changes of privileges to this file.
    #[arg(long, value_name = "FILE")]
    audit: Option<PathBuf>,
    /// Send traces of statements to this OpenTelemetry collector, such as http://localhost:4318.
    #[arg(long, value_name = "URL")]
    otlp: Option<isochrone_server::otlp::Collector>,
    /// Encrypt the secrets of subscriptions and schedules with this file too. All nodes need the same one.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    #[command(flatten)]
    key: key::KeyArgs,
    /// How this node knows how wrong its clock can be: fixed:DURATION (clocks of two nodes differ by at most that), ntp (what
    /// chronyd reports; without chronyd as fixed:250ms), or clockbound (AWS ClockBound's daemon).
    #[arg(long, value_name = "SOURCE", default_value = "fixed:250ms")]
    clock: isochrone_server::config::Source,
    /// Serve while this node's clock can be wrong by at most this, either way; 125ms is the most.
    #[arg(long, value_name = "DURATION", default_value = "125ms", value_parser = isochrone_server::config::duration)]
    clock_error_max: std::time::Duration,
    /// For tests: the wall clock is off by the milliseconds in this file, which is read again and again. Needs --insecure.
    #[arg(long, value_name = "FILE", hide = true)]
    unsafe_clock_offset_file: Option<PathBuf>,
    /// Memory that this node may use, such as 512MB or 8GB: caches and what statements hold. Statements that need more are
    /// refused. [default: half of what the machine or the control group has]
    #[arg(long, value_name = "SIZE", value_parser = isochrone_server::config::size)]
    memory: Option<u64>,
    /// Cores that this node starts threads for. It does not bind them to cores. [default: those that the
    /// machine or the control group has]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=CORES_MAX as i64))]
    cores: Option<u16>,
    /// Where rows live.
    #[arg(long, value_enum, default_value = "lsm")]
    storage: StorageArg,
    /// Trust a log whose end was cut when it was opened: its replicas vote although they may have lost what they had
    /// acknowledged. Only when another node is lost for good and shards find no leader without it.
    #[arg(long)]
    trust_cut_log: bool,
    /// After a failed write or fsync, keep telling clients why for this long; then exit with status 1.
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = isochrone_server::config::duration)]
    storage_failure_grace: std::time::Duration,
    /// The log is flushed out of and truncated above this size.
    #[arg(long, value_name = "BYTES", hide = true)]
    wal_bytes_max: Option<u64>,
    /// End, as if killed, when standard input ends: for programs whose nodes must not outlive them.
    #[arg(long, hide = true)]
    stop_with_stdin: bool,
}

fn main() -> ExitCode {
    let parsed = environment::arguments(&Cli::command()).map(Cli::parse_from);
    match parsed.and_then(|cli| run(cli.command)).and_then(|code| terminal::check_stdout().map(|()| code)) {
        Ok(code) => ExitCode::from(u8::try_from(code).unwrap_or(1)),
        Err(error) => {
            eprintln!("isochrone: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<i32> {
    match command {
        Command::Start(args) => start(*args),
        Command::Init(args) => current_thread()?.block_on(init::run(args)),
        Command::Node(args) => current_thread()?.block_on(node::run(args)),
        Command::Placement(args) => current_thread()?.block_on(placement::run(args)),
        Command::Recover(args) => current_thread()?.block_on(placement::recover(args)),
        Command::Doctor(args) => current_thread()?.block_on(doctor::run(args)),
        Command::Upgrade(args) => current_thread()?.block_on(upgrade::run(args)),
        Command::Migrate(command) => {
            current_thread()?.block_on(isochrone_migrate::run(command, |line| println!("{line}")))
        }
        Command::Demo(args) => current_thread()?.block_on(demo::run(args)),
        Command::Sql(args) => current_thread()?.block_on(sql::run(args)),
        Command::Log(args) => current_thread()?.block_on(isochrone_cli::log::run(args)),
        Command::Wal(args) => current_thread()?.block_on(wal::run(args)),
        Command::Sim(args) => simulate(&args),
        Command::Cert(command) => current_thread()?.block_on(isochrone_cli::cert::run(command)),
        Command::Key(command) => key::run(command),
        Command::Audit { files } => {
            println!("{}", isochrone_server::audit::verify(&files)?);
            Ok(0)
        }
        Command::Version => {
            println!("isochrone {}", env!("CARGO_PKG_VERSION"));
            println!("commit: {}", env!("BUILD_COMMIT"));
            println!("formats: cluster versions {} to {}", version::OLDEST, version::NEWEST);
            println!("target: {}", env!("BUILD_TARGET"));
            println!("build: {}", env!("BUILD_KIND"));
            println!("recorded profile: {}", env!("BUILD_PGO"));
            Ok(0)
        }
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "isochrone", &mut script);
            terminal::write_stdout(&String::from_utf8(script)?);
            Ok(0)
        }
        Command::Man { dir } => {
            std::fs::create_dir_all(&dir)
                .and_then(|()| clap_mangen::generate_to(Cli::command(), &dir))
                .with_context(|| format!("cannot write into {}", dir.display()))?;
            Ok(0)
        }
    }
}

/// What simulated nodes log is shown only where it is asked for: there are many of them.
fn simulate(args: &SimArgs) -> anyhow::Result<i32> {
    if let Some(filter) = log_filter::from_env() {
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| LogWriter).without_time().init();
    }
    isochrone_sim::command::command(args).or_else(|error| {
        eprintln!("isochrone: {error:#}");
        Ok(2)
    })
}

fn current_thread() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

fn start(args: StartArgs) -> anyhow::Result<i32> {
    let filter = log_filter::from_env().unwrap_or_else(|| tracing_subscriber::EnvFilter::new("info"));
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| LogWriter).with_target(false).init();
    if args.stop_with_stdin {
        stop_with_stdin().context("cannot watch standard input")?;
    }
    let mut config = ServerConfig::new(&args.data);
    config.sql = args.sql;
    config.http = args.http;
    config.etcd = args.etcd;
    config.advertise_etcd = args.advertise_etcd;
    config.kafka = args.kafka;
    config.advertise_kafka = args.advertise_kafka;
    config.kafka_database = args.kafka_database;
    config.cluster = args.cluster;
    config.advertise = args.advertise;
    config.join = args.join;
    config.init = args.init;
    config.initial.password = environment::initial_password(args.initial_password_file.as_deref())?;
    config.initial.database = args.initial_database;
    let locality = args.locality.unwrap_or_default();
    config.locality = locality.parse().map_err(|e| anyhow::anyhow!("--locality {locality}: {e}"))?;
    config.stored_flags = StoreFlag::given(args.default_isolation, args.postgres);
    config.insecure = args.insecure;
    let token = args
        .token
        .filter(|token| !token.is_empty())
        .map(|token| token.parse())
        .transpose()
        .context("--token")?;
    anyhow::ensure!(
        token.is_none() || !config.join.is_empty(),
        "--token needs --join with the node that made it"
    );
    let key = args.key.source();
    config.security = isochrone_server::security::SecurityConfig {
        no_trust: args.no_trust,
        certs: args.certs,
        certs_from: args.certs_from,
        names: args.tls_name,
        token,
        audit: args.audit,
        secret_file: args.secret_file,
        encrypted: key.is_some(),
    };
    config.node.trust_cut_log = args.trust_cut_log;
    config.storage_failure_grace = args.storage_failure_grace;
    config.clock = args.clock;
    config.otlp = args.otlp;
    config.clock_offset_file = args.unsafe_clock_offset_file;
    config.node.clock_error_max = args.clock_error_max;
    config.node.storage = match args.storage {
        StorageArg::Lsm => Storage::Lsm,
        StorageArg::Memory => Storage::Memory,
    };
    config.node.memory_bytes = args.memory.unwrap_or(0);
    config.node.cores = args.cores.map_or(0, usize::from);
    if let Some(bytes) = args.wal_bytes_max {
        config.node.wal_bytes_max = bytes;
    }
    let runtime = isochrone_server::main_runtime(Threads::for_cores(config.node.cores).cores)?;
    // A key command may take long, and SIGHUP must not end the node meanwhile.
    let _hangup = runtime.block_on(async { signal(SignalKind::hangup()) })?;
    let unlocked = key.map(|key| isochrone_node::encryption::unlock(&args.data, &key, true)).transpose()?;
    if let Some(unlocked) = &unlocked {
        config.node.data_dir = unlocked.path();
    }
    let code = runtime.block_on(isochrone_server::run(config));
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    match unlocked {
        Some(unlocked) => Err(key::leave(&args.data, unlocked, code)),
        None => code,
    }
}

/// Nobody is left who could stop us in order: what was acknowledged is durable without that.
fn stop_with_stdin() -> std::io::Result<()> {
    let watch = || {
        // Whatever comes is dropped; an error is an end as well.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        std::process::exit(1);
    };
    std::thread::Builder::new().name("stdin".into()).spawn(watch).map(|_| ())
}
