//! `isochrone placement` and `isochrone recover`.

use anyhow::Result;
use isochrone_api::Request;
use isochrone_base::{NodeId, ShardId};

use crate::init::address;
use crate::node::lines;

/// Seconds after which a question is given up.
const WAIT: u64 = 60;

/// Where shards are, and why.
#[derive(clap::Subcommand, Debug, Clone)]
pub enum PlacementCommand {
    /// Says where a shard's replicas are, and what the allocator makes of that.
    Explain {
        /// The shard's number, as `SELECT * FROM isochrone.shards` shows it.
        shard: u64,
        /// The cluster address of any node.
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        cluster: String,
    },
}

/// The last resort when most replicas of a shard are lost for good: goes on with what is left.
///
///   isochrone recover --lost 2,3 --cluster 127.0.0.1:7433                       lists what may be gone
///   isochrone recover --lost 2,3 --cluster 127.0.0.1:7433 --accept-data-loss    does it
///
/// Acknowledged commits may be gone afterwards, and transactions may be left in part. Start every
/// node that is left first. Never start a lost node again.
#[derive(clap::Args, Debug, Clone)]
#[command(verbatim_doc_comment)]
pub struct RecoverArgs {
    /// The nodes that are lost.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', required = true)]
    lost: Vec<u32>,
    /// The cluster address of a node that is left.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    cluster: String,
    /// Without it nothing is changed.
    #[arg(long, visible_alias = "force")]
    accept_data_loss: bool,
}

/// Runs `isochrone placement`. Exit code 0, or an error.
pub fn run(command: PlacementCommand) -> crate::CommandFuture {
    Box::pin(run_command(command))
}

async fn run_command(PlacementCommand::Explain { shard, cluster }: PlacementCommand) -> Result<i32> {
    println!("{}", lines(&cluster, Request::Explain { shard: ShardId(shard) }, WAIT).await?.join("\n"));
    Ok(0)
}

/// Runs `isochrone recover`. Exit code 0, or an error.
pub fn recover(args: RecoverArgs) -> crate::CommandFuture {
    Box::pin(run_recovery(args))
}

async fn run_recovery(args: RecoverArgs) -> Result<i32> {
    let ask = |act| {
        lines(
            &args.cluster,
            Request::Recover { lost: args.lost.iter().copied().map(NodeId).collect(), act },
            WAIT,
        )
    };
    let losses = ask(false).await?;
    println!(
        "{}",
        if losses.is_empty() { "every shard has a majority without them".into() } else { losses.join("\n") }
    );
    if args.accept_data_loss {
        ask(true).await?;
        println!("the lost nodes are removed; start new ones with --join");
    } else {
        println!("nothing was changed; --accept-data-loss goes on without them");
    }
    Ok(0)
}
