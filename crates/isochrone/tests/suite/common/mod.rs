//! A real `isochrone` process for tests: its own directory, free ports, killed when the test ends.
#![allow(clippy::disallowed_methods, reason = "waits for a process's end")]

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use isochrone_cli::local::signal;
use tokio_postgres::{Client, Config, NoTls};

pub mod cluster;
pub mod knobs;
pub mod postgres;
pub mod queries;
pub mod real;
pub mod skip;
pub mod strace;

/// For tests that examine a node whose storage has stopped: it does not exit meanwhile.
pub const STAYS_AFTER_FAILURE: [&str; 2] = ["--storage-failure-grace", "3600s"];

pub struct Server {
    child: Child,
    pub sql: SocketAddr,
    pub http: SocketAddr,
}

/// The binary under test: the one built with the tests, or the one that `ISOCHRONE_BIN` names (a release build, for runs
/// that last).
pub fn executable() -> PathBuf {
    std::env::var_os("ISOCHRONE_BIN").map_or_else(|| env!("CARGO_BIN_EXE_isochrone").into(), PathBuf::from)
}

/// A command for the binary under test.
pub fn isochrone() -> Command {
    Command::new(executable())
}

impl Server {
    /// Starts a server and waits until it says that it is ready. Panics with its output when it ends instead.
    pub fn start(dir: &Path) -> Server {
        Server::start_with(dir, &[])
    }

    pub fn start_with(dir: &Path, more: &[&str]) -> Server {
        Server::launch(isochrone(), dir, more)
            .unwrap_or_else(|text| panic!("the server ended before it was ready: {text}"))
    }

    /// What it printed on standard error, when it ends before it is ready.
    pub fn try_start(dir: &Path) -> Result<Server, String> {
        Server::try_start_with(dir, &[])
    }

    pub fn try_start_with(dir: &Path, more: &[&str]) -> Result<Server, String> {
        Server::launch(isochrone(), dir, more)
    }

    /// As [`Server::start`], in the control group of this directory.
    pub fn start_in_group(group: &Path, dir: &Path) -> Server {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", r#"echo $$ > "$0" && exec "$@""#])
            .arg(group.join("cgroup.procs"))
            .arg(executable());
        Server::launch(shell, dir, &[])
            .unwrap_or_else(|text| panic!("the server ended before it was ready: {text}"))
    }

    /// As [`Server::try_start_with`], by a command that takes the arguments of the binary.
    pub fn launch(mut command: Command, dir: &Path, more: &[&str]) -> Result<Server, String> {
        let mut child = command
            .args(["start", "--data"])
            .arg(dir)
            .args(["--sql", "127.0.0.1:0", "--http", "127.0.0.1:0", "--cluster", "127.0.0.1:0"])
            .args(more)
            .env("ISOCHRONE_LOG", "warn")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary starts");
        // What it says on standard error is passed on, and kept in case it does not start.
        let mut stderr = BufReader::new(child.stderr.take().expect("stderr is piped"));
        let said = std::thread::Builder::new()
            .spawn(move || {
                let mut text = String::new();
                let mut line = String::new();
                while stderr.read_line(&mut line).is_ok_and(|n| n > 0) {
                    eprint!("{line}");
                    text.push_str(&line);
                    line.clear();
                }
                text
            })
            .expect("a thread");
        let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        let (mut sql, mut http) = (None, None);
        for line in lines.by_ref() {
            let line = line.expect("stdout is text");
            for word in line.split_whitespace() {
                if let Some(address) = word.strip_prefix("sql=") {
                    sql = Some(address.parse().expect("an address"));
                }
                if let Some(address) = word.strip_prefix("http=") {
                    http = Some(address.parse().expect("an address"));
                }
            }
            if line.starts_with("ready") {
                break;
            }
        }
        // Nobody reads further lines; the server prints none after "ready" but on the way down.
        std::thread::Builder::new().spawn(move || lines.for_each(drop)).expect("a thread");
        let (Some(sql), Some(http)) = (sql, http) else {
            let status = child.wait().expect("the process ends");
            return Err(format!("{status}: {}", said.join().expect("the reader does not panic")));
        };
        Ok(Server { child, sql, http })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().expect("the process is ours");
        self.child.wait().expect("the process ends");
    }

    /// SIGTERM, and the exit status.
    pub fn terminate(mut self) -> ExitStatus {
        signal("TERM", [self.child.id()]).unwrap();
        self.child.wait().expect("the process ends")
    }

    pub fn config(&self) -> Config {
        let mut config = Config::new();
        config.host(self.sql.ip().to_string()).port(self.sql.port()).user("root").dbname("isochrone");
        config
    }

    pub async fn connect(&self) -> Client {
        connect(&self.config()).await.expect("the server accepts connections")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub async fn connect(config: &Config) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = config.connect(NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Asks until an answer is as expected, and returns that one.
pub async fn eventually<T: std::fmt::Debug>(ask: impl Fn() -> T, is_expected: impl Fn(&T) -> bool) -> T {
    let mut answer = ask();
    let asking = async {
        while !is_expected(&answer) {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            answer = ask();
        }
    };
    let in_time = tokio::time::timeout(cluster::PATIENCE, asking).await.is_ok();
    assert!(in_time, "the answer is still {answer:?}");
    answer
}

/// What an HTTP page answers: the status line's code, and the body.
pub fn http_get(http: SocketAddr, path: &str) -> (u16, String) {
    http_get_with(http, path, "")
}

/// The same with further header lines.
pub fn http_get_with(http: SocketAddr, path: &str, headers: &str) -> (u16, String) {
    use std::io::{Read, Write};
    let mut socket = std::net::TcpStream::connect(http).expect("the HTTP port is open");
    socket.set_read_timeout(Some(std::time::Duration::from_secs(30))).expect("a timeout can be set");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Connection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).expect("the request is sent");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).expect("the answer is text");
    let code = answer.split(' ').nth(1).and_then(|c| c.parse().ok()).expect("a status line");
    let body = answer.split_once("\r\n\r\n").map(|(_, b)| b.to_string()).unwrap_or_default();
    (code, body)
}

/// The value of a series on the page of metrics.
pub fn metric(server: &Server, series: &str) -> Option<f64> {
    let (_, page) = server.http_get("/metrics");
    page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

impl Server {
    /// See [`http_get`].
    pub fn http_get(&self, path: &str) -> (u16, String) {
        http_get(self.http, path)
    }

    /// Is the process still there?
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("the process is ours").is_none()
    }

    /// SIGTERM; kills it and panics when it has not ended after this long.
    pub fn terminate_within(self, limit: std::time::Duration) -> ExitStatus {
        signal("TERM", [self.child.id()]).unwrap();
        self.exits_within(limit)
    }

    /// Waits for its end; kills it and panics when it has not ended after this long.
    pub fn exits_within(mut self, limit: std::time::Duration) -> ExitStatus {
        let step = std::time::Duration::from_millis(10);
        let mut waited = std::time::Duration::ZERO;
        loop {
            if let Some(status) = self.child.try_wait().expect("the process is ours") {
                return status;
            }
            assert!(waited < limit, "the server did not end within {limit:?}");
            std::thread::sleep(step);
            waited += step;
        }
    }
}
