//! What a node reports of its links and its speed, and the probes that carry these reports.

use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::{NodeId, bank};

use crate::cluster::message::{Message, put_text, take_text};

/// With all of this padding a probe fills a jumbo frame, and with its first bytes an ordinary one.
static PADDING: [u8; 9_000] = [0; 9_000];
const ORDINARY_BYTES: usize = 1_500;

/// What one node has measured.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// The node.
    pub node: NodeId,
    /// A random number that changes when the node restarts.
    pub process: u64,
    /// Orders the reports of one process.
    pub round: u64,
    /// For how long that process has probed its links.
    pub uptime: Duration,
    /// Its links, by peer.
    pub links: Vec<Link>,
    /// Its speed.
    pub vitals: Vitals,
}

/// The direct link from a node to one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Link {
    /// The peer.
    pub to: NodeId,
    /// Whether probes are answered.
    pub state: LinkState,
    /// The median of the last round trips, or zero if there are none.
    pub round_trip: Duration,
    /// By how much that exceeds the usual round trip.
    pub excess: Duration,
    /// The first relay, if messages have taken a detour for some seconds.
    pub via: Option<NodeId>,
}

/// Whether a link carries messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LinkState {
    /// It does.
    #[default]
    Up,
    /// It answers again after a failure. It is used only where no other path is left.
    Recovering,
    /// It does not answer.
    Down,
}

/// How quick a node is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Vitals {
    /// The time of a recent sync of its log. `None`: the log is idle.
    pub sync: Option<Duration>,
    /// How late its timers fire, or how much later than usual it answers even its quickest peer.
    pub delay: Duration,
    /// The share of its cores that the process uses.
    pub processor_percent: u64,
    /// How it compares with its peers.
    pub pace: Pace,
}

/// How a node compares with its peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Pace {
    /// It is no outlier.
    #[default]
    Normal,
    /// It is quick again, and is given no leadership yet.
    Recovering,
    /// Its syncs take much longer.
    SlowDisk,
    /// Its processor is starved, or all its links are slow or unstable.
    Delayed,
}

impl Pace {
    /// Is it an outlier now?
    pub fn is_slow(self) -> bool {
        matches!(self, Pace::SlowDisk | Pace::Delayed)
    }
}

impl Report {
    pub(super) fn link(&self, to: NodeId) -> Option<&Link> {
        self.links.iter().find(|link| link.to == to)
    }
}

/// A probe, or its answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Probe {
    pub(super) region: String,
    /// The sender's own, and those that the receiver cannot get directly.
    pub(super) reports: Vec<Report>,
    pub(super) is_jumbo: bool,
}

impl Message for Probe {
    fn put(&self, out: &mut Vec<u8>) {
        put_text(out, &self.region);
        self.reports.put(out);
        let bytes = if self.is_jumbo { PADDING.len() } else { ORDINARY_BYTES.saturating_sub(out.len()) };
        put_bytes(out, if bank::has("probes-are-small") { &[] } else { &PADDING[..bytes] });
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Probe {
            region: take_text(r)?,
            reports: Vec::take(r)?,
            is_jumbo: r.bytes()?.len() > ORDINARY_BYTES,
        })
    }
}

/// In microseconds. The bound of 64 bits leaves room to add and multiply what a peer has sent.
impl Message for Duration {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, u64::try_from(self.as_micros()).unwrap_or(u64::MAX));
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        r.u64().map(Duration::from_micros)
    }
}

/// Reads the variant whose number is its place in the list.
pub(super) fn take_variant<T: Copy>(r: &mut Reader, all: &[T], what: &'static str) -> Result<T, DecodeError> {
    all.get(usize::from(r.u8()?)).copied().ok_or(DecodeError::Invalid(what))
}

impl Message for Link {
    fn put(&self, out: &mut Vec<u8>) {
        ((self.to, self.via), (self.round_trip, self.excess)).put(out);
        out.push(self.state as u8);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let ((to, via), (round_trip, excess)) = Message::take(r)?;
        let state = take_variant(r, &[LinkState::Up, LinkState::Recovering, LinkState::Down], "link state")?;
        Ok(Link { to, state, round_trip, excess, via })
    }
}

impl Message for Report {
    fn put(&self, out: &mut Vec<u8>) {
        let Vitals { sync, delay, processor_percent, pace } = self.vitals;
        ((self.node, self.uptime), (self.process, self.round)).put(out);
        self.links.put(out);
        (sync, (delay, processor_percent)).put(out);
        out.push(pace as u8);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        let (((node, uptime), (process, round)), links) = Message::take(r)?;
        let (sync, (delay, processor_percent)) = Message::take(r)?;
        let pace = take_variant(r, &[Pace::Normal, Pace::Recovering, Pace::SlowDisk, Pace::Delayed], "pace")?;
        Ok(Report {
            node,
            process,
            round,
            uptime,
            links,
            vitals: Vitals { sync, delay, processor_percent, pace },
        })
    }
}
