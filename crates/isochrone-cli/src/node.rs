//! `isochrone node`: lists nodes, and takes one out of service.

mod removal;

use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::FutureExt;
use isochrone_api::{NodeRow, Removal, Request, Response};
use isochrone_base::NodeId;

use self::removal::Steps;
use crate::init::{ASK_EVERY, address};
use crate::{admin, table};

/// The nodes of a cluster.
///
///   isochrone node ls --cluster 127.0.0.1:7433           any node may be asked
///   isochrone node drain 2 --cluster 127.0.0.1:7433      before node 2 is stopped
#[derive(clap::Args, Debug, Clone)]
#[command(verbatim_doc_comment)]
pub struct NodeArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: NodeCommand,
}

/// What `isochrone node` can do.
#[derive(clap::Subcommand, Debug, Clone)]
pub enum NodeCommand {
    #[expect(missing_docs, reason = "the help text is that of its arguments")]
    Token(crate::cert::TokenArgs),
    /// Lists the nodes: number, addresses, live or dead or draining, shards led, replicas held.
    ///
    ///   isochrone node ls --cluster 127.0.0.1:7433
    ///
    /// A dead node has not renewed its liveness record. Exit code 0 when somebody answered.
    #[command(verbatim_doc_comment)]
    Ls {
        /// The cluster address of any node.
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        cluster: String,
    },
    /// Lets a node lead nothing, so that stopping it afterwards disturbs nobody. Its replicas stay.
    ///
    ///   isochrone node drain 2 --cluster 127.0.0.1:7433 && kill PID-OF-NODE-2
    ///
    /// Refuses if a shard would lose its majority without the node: the other voters must answer, be up to
    /// date and not be draining. Shows how many shards it still leads. Exit code 0 when that is none.
    #[command(verbatim_doc_comment)]
    Drain {
        /// The node's number, as `isochrone node ls` shows it.
        #[arg(value_name = "NODE", value_parser = clap::value_parser!(u32).range(1..))]
        node: u32,
        /// The cluster address of any node.
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        cluster: String,
        /// Give up after this many seconds.
        #[arg(long, value_name = "SECONDS", default_value_t = 60)]
        wait: u64,
        /// Go on although shards are at risk.
        #[arg(long)]
        force: bool,
    },
    /// Moves a node's replicas to the others and removes it from the cluster for good. It may be lost already.
    ///
    ///   isochrone node decommission 4 --cluster 127.0.0.1:7433 && kill PID-OF-NODE-4
    ///
    /// Refuses if one of its shards has no majority, or no healthy node to move to.
    /// Giving up does not stop it; `recommission` does. Exit code 0 when the node is removed.
    #[command(verbatim_doc_comment)]
    Decommission {
        /// The node, and whom to ask.
        #[command(flatten)]
        of: OfNode,
        /// Go on although shards are at risk.
        #[arg(long)]
        force: bool,
    },
    /// Lets a node that was drained or replaced, or is being decommissioned, take replicas and leaderships again.
    Recommission(OfNode),
    /// Gives the replicas of a node to another one, shard by shard, while both serve; the old one may be lost for good.
    ///
    ///   isochrone start --data n4 --cluster 127.0.0.1:7436 --join 127.0.0.1:7433      a new node
    ///   isochrone node replace 3 4 --cluster 127.0.0.1:7433
    ///
    /// Refuses if one of its shards has no majority, or no healthy node to move to.
    /// Shows how many shards are left to move. Giving up does not stop it: the cluster goes on by itself. Exit code 0 when all
    /// are moved.
    #[command(verbatim_doc_comment)]
    Replace {
        /// The node whose place is taken.
        #[arg(value_name = "OLD", value_parser = clap::value_parser!(u32).range(1..))]
        old: u32,
        /// The node that takes it.
        #[arg(value_name = "NEW", value_parser = clap::value_parser!(u32).range(1..))]
        new: u32,
        /// The cluster address of any node.
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        cluster: String,
        /// Give up after this many seconds.
        #[arg(long, value_name = "SECONDS", default_value_t = 600)]
        wait: u64,
        /// Go on although shards are at risk.
        #[arg(long)]
        force: bool,
    },
}

/// A node, and whom to ask.
#[derive(clap::Args, Debug, Clone)]
pub struct OfNode {
    /// The node's number, as `isochrone node ls` shows it.
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(u32).range(1..))]
    node: u32,
    /// The cluster address of any node.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    cluster: String,
    /// Give up after this many seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 3_600)]
    wait: u64,
}

/// Runs the command. Exit code 0, or an error.
pub fn run(args: NodeArgs) -> crate::CommandFuture {
    Box::pin(run_command(args))
}

async fn run_command(args: NodeArgs) -> Result<i32> {
    match args.command {
        NodeCommand::Token(args) => println!("{}", crate::cert::token(&args).await?),
        NodeCommand::Ls { cluster } => {
            print!("{}", show(&list(&cluster).await?));
        }
        NodeCommand::Drain { node, cluster, wait, force } => {
            let mut steps = Steps::new(cluster, Removal::Drain(NodeId(node)), force);
            let ask = async || steps.next().await;
            follow(ask, |now| draining(node, now), Duration::from_secs(wait), &mut |line| println!("{line}"))
                .await?;
            if steps.forced {
                println!("node {node} is drained by force; stopping it may make shards unavailable");
            } else {
                println!("node {node} leads no shard; it can be stopped");
            }
        }
        NodeCommand::Replace { old, new, cluster, wait, force } => {
            let done = format!("node {new} holds what node {old} held; node {old} can be stopped");
            let removal = Removal::Replace { old: NodeId(old), new: NodeId(new) };
            follow_moves(Steps::new(cluster, removal, force), &done, wait).await?;
        }
        NodeCommand::Decommission { of: OfNode { node, cluster, wait }, force } => {
            let done = format!("node {node} is removed; it can be stopped");
            follow_moves(Steps::new(cluster, Removal::Decommission(NodeId(node)), force), &done, wait)
                .await?;
        }
        NodeCommand::Recommission(OfNode { node, cluster, wait }) => {
            lines(&cluster, Request::Recommission { node: NodeId(node) }, wait).await?;
            println!("node {node} takes replicas and leaderships");
        }
    }
    Ok(0)
}

/// The nodes, as one of them sees the cluster.
pub async fn list(cluster: &str) -> Result<Vec<NodeRow>> {
    match admin::call(cluster, &Request::NodeList).await {
        Ok(Response::Nodes(rows)) => Ok(rows),
        Ok(other) => Err(admin::unexpected(other)),
        Err(admin::Error::Unreachable(why)) => bail!("no answer from {cluster}: {why}"),
        Err(admin::Error::Refused(why)) => bail!("{cluster}: {why}"),
    }
}

fn show(nodes: &[NodeRow]) -> String {
    let columns = ["node", "address", "sql", "state", "leaders", "replicas"].map(String::from);
    let rows: Vec<_> = nodes
        .iter()
        .map(|n| {
            vec![
                Some(n.node.to_string()),
                Some(n.address.clone()),
                Some(n.sql.clone()).filter(|s| !s.is_empty()),
                Some(n.state.name().to_string()),
                Some(n.leaders.to_string()),
                Some(n.replicas.to_string()),
            ]
        })
        .collect();
    table::render(&columns, &rows)
}

/// How far it is, in words, and whether that is the end.
type Progress = (String, bool);

fn draining(node: u32, now: Response) -> Result<Progress> {
    match now {
        Response::Drained => Ok((String::new(), true)),
        Response::NotYet { why } => Ok((why, false)),
        Response::Draining { leaders_left: 1 } => Ok((format!("node {node} still leads 1 shard"), false)),
        Response::Draining { leaders_left: n } => Ok((format!("node {node} still leads {n} shards"), false)),
        other => Err(admin::unexpected(other)),
    }
}

/// A bar, and an estimate from the time that the shards before took.
fn bar(left: u32, all: u32, took: Duration) -> String {
    const WIDTH: u64 = 20;
    let filled =
        "#".repeat((u64::from(all - left) * WIDTH).checked_div(u64::from(all)).unwrap_or(WIDTH) as usize);
    let each = took.checked_div(all - left).filter(|_| left > 0);
    let estimate = each.map(|each| format!(", about {} s", (each * left).as_secs() + 1));
    format!(
        "[{filled:.<20}] {left} shard{} left to move{}",
        if left == 1 { "" } else { "s" },
        estimate.unwrap_or_default()
    )
}

async fn follow_moves(mut steps: Steps, done: &str, wait: u64) -> Result<()> {
    let (mut all, mut took, mut last) = (0, Duration::ZERO, (u32::MAX, String::new()));
    let read = |now| {
        took += ASK_EVERY;
        match now {
            Response::NotYet { why } => Ok((why, false)),
            Response::Replaced => Ok((done.to_string(), true)),
            Response::Replacing { shards_left: u32::MAX } => {
                Ok(("the cluster cannot answer now; \"isochrone doctor\" says why".into(), false))
            }
            Response::Replacing { shards_left: left } => {
                all = left.max(all);
                if left != last.0 {
                    last = (left, bar(left, all, took));
                }
                Ok((last.1.clone(), false))
            }
            other => Err(admin::unexpected(other)),
        }
    };
    follow(async || steps.next().await, read, Duration::from_secs(wait), &mut |line| println!("{line}")).await
}

/// Asks until there is an answer, for at most `wait` seconds.
pub(crate) async fn lines(cluster: &str, request: Request, wait: u64) -> Result<Vec<String>> {
    let mut answer = Vec::new();
    let read = |now| match now {
        Response::Lines(lines) => {
            answer = lines;
            Ok((String::new(), true))
        }
        Response::NotYet { why } => Ok((format!("{why}; asking again"), false)),
        other => Err(admin::unexpected(other)),
    };
    let mut say = |said: &str| said.lines().for_each(|line| eprintln!("{line}"));
    follow(async || admin::call(cluster, &request).await, read, Duration::from_secs(wait), &mut say).await?;
    Ok(answer)
}

/// Asks until it is done, and says how far it is whenever that changes.
async fn follow(
    mut ask: impl AsyncFnMut() -> Result<Response, admin::Error>,
    mut read: impl FnMut(Response) -> Result<Progress>,
    wait: Duration,
    say: &mut impl FnMut(&str),
) -> Result<()> {
    let mut deadline = std::pin::pin!(tokio::time::sleep(wait));
    let mut said = String::new();
    loop {
        let now = match ask().await {
            Ok(now) => match read(now)? {
                (end, true) => {
                    end.lines().for_each(say);
                    return Ok(());
                }
                (now, false) => now,
            },
            Err(admin::Error::Unreachable(why)) => format!("no answer ({why}); asking again"),
            Err(admin::Error::Refused(why)) => bail!("{why}"),
        };
        if now != said {
            say(&now);
            said = now;
        }
        if wait.is_zero() || deadline.as_mut().now_or_never().is_some() {
            bail!("gave up after {} s: {said}", wait.as_secs());
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use isochrone_api::NodeState;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn drain_shows_its_progress() {
        let left = |leaders_left| Ok(Response::Draining { leaders_left });
        let lost = Err(admin::Error::Unreachable("connection refused".into()));
        let mut answers = [left(5), left(5), lost, left(1), Ok(Response::Drained)].into_iter();
        let mut said = Vec::new();
        let ask = async || answers.next().expect("not asked more often");
        follow(ask, |now| draining(2, now), Duration::from_secs(60), &mut |l| said.push(l.to_string()))
            .await
            .unwrap();
        assert_eq!(
            said,
            [
                "node 2 still leads 5 shards",
                "no answer (connection refused); asking again",
                "node 2 still leads 1 shard",
            ]
        );
    }

    #[test]
    fn moves_have_a_bar_and_an_estimate() {
        assert_eq!(bar(4, 4, Duration::ZERO), "[....................] 4 shards left to move");
        assert_eq!(
            bar(1, 4, Duration::from_secs(29)),
            "[###############.....] 1 shard left to move, about 10 s"
        );
        assert_eq!(bar(0, 4, Duration::from_secs(40)), "[####################] 0 shards left to move");
    }

    #[test]
    fn nodes_as_a_table() {
        let row = NodeRow {
            node: NodeId(2),
            address: "127.0.0.1:7434".into(),
            sql: String::new(),
            state: NodeState::Dead,
            leaders: 0,
            replicas: 4,
        };
        assert!(show(&[row]).contains("    2 | 127.0.0.1:7434 |     | dead  |       0 |        4\n"));
    }
}
