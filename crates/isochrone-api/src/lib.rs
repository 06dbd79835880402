//! The protocol between an operator's tool and a node, as plain data: one [`Request`], one [`Response`].
//!
//! They travel as the payload of a call on the cluster port:
//!
//!     request    0 (an admin request)  version  kind  fields
//!     response                         version  kind  fields
//!
//! Numbers are varints, texts are length-prefixed UTF-8 (`isochrone_base::codec`).
//!
//! Invariants
//!   API1  `decode(encode(x)) == x`.
//!   API2  Any bytes either decode or are refused; they never panic and never allocate by a length they claim.
//!   API3  Bytes of another version are refused by that name, not misread: tool and node may be of different releases.
//!
//! Every request may be repeated: a tool whose call was lost simply asks again.
//! Not here: how a node finds the answers, and how a tool shows them.
#![forbid(unsafe_code)]

pub mod address;
pub mod doctor;
pub mod flags;
pub mod security;

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, NodeId, ShardId};

/// The first byte of a payload on the cluster port that holds a [`Request`].
pub const ADMIN_REQUEST: u8 = 0;

/// A node refuses a request of a later release with a message that contains this.
pub const UNKNOWN_REQUEST: &str = "kind of admin request";

/// The version of both encodings.
const VERSION: u8 = 1;

/// What a tool asks of the node it is connected to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Make a cluster of the nodes that you were told to join. Asked again and again until it is done; answered by
    /// [`Response::Waiting`], [`Response::Initialised`] or [`Response::AlreadyInitialised`].
    Init,
    /// Who is there? Answered by [`Response::Nodes`].
    NodeList,
    /// Let a node lead nothing, so that stopping it disturbs nobody. Asked again and again; answered by
    /// [`Response::Draining`] until it is [`Response::Drained`].
    Drain {
        /// Which; need not be the node that is asked.
        node: NodeId,
    },
    /// Give the replicas of one node to another. Asked again and again; answered by [`Response::Replacing`] until it is
    /// [`Response::Replaced`].
    Replace {
        /// Who holds them; may be gone.
        old: NodeId,
        /// Who gets them; has none.
        new: NodeId,
    },
    /// Move a node's replicas to others, and remove it for good. Asked and answered as [`Request::Replace`] is.
    Decommission {
        /// Which; may be gone.
        node: NodeId,
    },
    /// Let a node take replicas and leaderships again. Answered by [`Response::Lines`], or [`Response::NotYet`].
    Recommission {
        /// Which.
        node: NodeId,
    },
    /// Why is a shard where it is? Answered in the same way.
    Explain {
        /// Which.
        shard: ShardId,
    },
    /// What may be gone with these nodes? Answered in the same way.
    Recover {
        /// The nodes that are lost for good.
        lost: Vec<NodeId>,
        /// Go on without them.
        act: bool,
    },
    /// Which versions do the nodes speak? Answered by [`Response::Upgrade`].
    Upgrade {
        /// Use the newest from now on, if every node speaks it.
        finish: bool,
    },
    /// Check each shard, then do what [`Request::Drain`], [`Request::Decommission`] or [`Request::Replace`]
    /// does. Answered as those are, or by [`Response::Unsafe`]. Older tools send those three; they are
    /// checked too, and refused by [`Response::Error`].
    Remove {
        /// What to do.
        removal: Removal,
        /// Go on whatever the check finds.
        force: bool,
    },
}

/// A way to take a node out of use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removal {
    /// See [`Request::Drain`].
    Drain(NodeId),
    /// See [`Request::Decommission`].
    Decommission(NodeId),
    /// See [`Request::Replace`].
    Replace {
        /// The node that leaves.
        old: NodeId,
        /// The node that gets its replicas.
        new: NodeId,
    },
}

impl Removal {
    /// The node that is taken out of use.
    pub fn node(self) -> NodeId {
        let (Removal::Drain(node) | Removal::Decommission(node) | Removal::Replace { old: node, .. }) = self;
        node
    }

    /// The message for the lines of a [`Response::Unsafe`].
    pub fn refusal(self, losses: &[String]) -> String {
        let verb = if matches!(self, Removal::Drain(_)) { "stop" } else { "remove" };
        format!("it is not safe to {verb} node {}:\n  {}", self.node(), losses.join("\n  "))
    }
}

/// What the node answers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// `Init` needs more nodes.
    Waiting {
        /// Cluster addresses that answer, the asked node's own included.
        answered: Vec<String>,
        /// Those that do not: `HOST:PORT`, or `HOST:PORT (reason)`.
        missing: Vec<String>,
    },
    /// This `Init` made the cluster.
    Initialised {
        /// Its id.
        cluster: u128,
        /// Node numbers and cluster addresses.
        nodes: Vec<(NodeId, String)>,
    },
    /// An earlier `Init` did.
    AlreadyInitialised {
        /// The cluster's id.
        cluster: u128,
        /// The number of the node that answers.
        node: NodeId,
    },
    /// The nodes, by number.
    Nodes(Vec<NodeRow>),
    /// The node still leads shards.
    Draining {
        /// How many.
        leaders_left: u32,
    },
    /// The node leads nothing, and will not be given anything.
    Drained,
    /// Some shards are not where they shall be.
    Replacing {
        /// How many; `u32::MAX`: not known now.
        shards_left: u32,
    },
    /// All shards are where they shall be.
    Replaced,
    /// It is done; what there is to say.
    Lines(Vec<String>),
    /// Ask again.
    NotYet {
        /// What is waited for.
        why: String,
    },
    /// How far an upgrade is.
    Upgrade {
        /// The cluster's version.
        now: u32,
        /// The newest that the asked node speaks. The upgrade is finished when they are the same.
        newest: u32,
        /// Who does not speak it yet, in words.
        behind: Vec<String>,
    },
    /// A removal would put shards at risk.
    Unsafe {
        /// The shards, what they would lose, and why.
        losses: Vec<String>,
        /// It is enough to wait for replicas that are catching up.
        temporary: bool,
    },
    /// It cannot be done; asking again does not help.
    Error {
        /// Why, and what to do about it.
        message: String,
    },
}

/// A node, as the cluster sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeRow {
    /// Its number.
    pub node: NodeId,
    /// Where other nodes reach it.
    pub address: String,
    /// Where SQL clients reach it; empty when that is not known.
    pub sql: String,
    /// Is it there?
    pub state: NodeState,
    /// How many shards it leads.
    pub leaders: u32,
    /// How many replicas it has.
    pub replicas: u32,
}

/// Whether a node is there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeState {
    /// It renews its liveness record.
    Live,
    /// Its liveness record has expired.
    Dead,
    /// It is there, and an operator wants it to lead nothing.
    Draining,
    /// Its replicas are being moved away.
    Decommissioning,
    /// It is no part of the cluster any more.
    Removed,
}

impl NodeState {
    /// The word operators see.
    pub fn name(self) -> &'static str {
        match self {
            NodeState::Live => "live",
            NodeState::Dead => "dead",
            NodeState::Draining => "draining",
            NodeState::Decommissioning => "decommissioning",
            NodeState::Removed => "removed",
        }
    }
}

impl Request {
    /// The payload, [`ADMIN_REQUEST`] in front.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![ADMIN_REQUEST, VERSION];
        match self {
            Request::Init => out.push(1),
            Request::NodeList => out.push(2),
            Request::Drain { node } => {
                out.push(3);
                put_u64(&mut out, u64::from(node.0));
            }
            Request::Replace { old, new } => {
                out.push(4);
                put_u64(&mut out, u64::from(old.0));
                put_u64(&mut out, u64::from(new.0));
            }
            Request::Decommission { node } => {
                out.push(6);
                put_u64(&mut out, u64::from(node.0));
            }
            Request::Recommission { node } => {
                out.push(7);
                put_u64(&mut out, u64::from(node.0));
            }
            Request::Explain { shard } => {
                out.push(8);
                put_u64(&mut out, shard.0);
            }
            Request::Recover { lost, act } => {
                out.push(9 + u8::from(*act));
                put_u64(&mut out, lost.len() as u64);
                lost.iter().for_each(|node| put_u64(&mut out, u64::from(node.0)));
            }
            Request::Upgrade { finish } => out.extend([5, u8::from(*finish)]),
            Request::Remove { removal, force } => {
                let (kind, new) = match removal {
                    Removal::Drain(_) => (11, None),
                    Removal::Decommission(_) => (12, None),
                    Removal::Replace { new, .. } => (13, Some(*new)),
                };
                out.extend([kind, u8::from(*force)]);
                [removal.node()].into_iter().chain(new).for_each(|node| put_u64(&mut out, u64::from(node.0)));
            }
        }
        out.into()
    }

    /// The inverse of [`Request::encode`].
    pub fn decode(payload: Bytes) -> Result<Request, DecodeError> {
        let mut r = Reader::new(payload);
        if r.u8()? != ADMIN_REQUEST {
            return Err(DecodeError::Invalid("admin request"));
        }
        check_version(&mut r)?;
        let request = match r.u8()? {
            1 => Request::Init,
            2 => Request::NodeList,
            3 => Request::Drain { node: node(&mut r)? },
            4 => Request::Replace { old: node(&mut r)?, new: node(&mut r)? },
            6 => Request::Decommission { node: node(&mut r)? },
            7 => Request::Recommission { node: node(&mut r)? },
            8 => Request::Explain { shard: ShardId(r.u64()?) },
            kind @ (9 | 10) => Request::Recover {
                lost: (0..r.count(1)?).map(|_| node(&mut r)).collect::<Result<_, _>>()?,
                act: kind == 10,
            },
            5 => Request::Upgrade { finish: flag(&mut r)? },
            11 => Request::Remove { force: flag(&mut r)?, removal: Removal::Drain(node(&mut r)?) },
            12 => Request::Remove { force: flag(&mut r)?, removal: Removal::Decommission(node(&mut r)?) },
            13 => Request::Remove {
                force: flag(&mut r)?,
                removal: Removal::Replace { old: node(&mut r)?, new: node(&mut r)? },
            },
            _ => return Err(DecodeError::Invalid(UNKNOWN_REQUEST)),
        };
        r.finish()?;
        Ok(request)
    }
}

impl Response {
    /// The payload of the answer.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        match self {
            Response::Waiting { answered, missing } => {
                out.push(1);
                put_texts(&mut out, answered);
                put_texts(&mut out, missing);
            }
            Response::Initialised { cluster, nodes } => {
                out.push(2);
                out.extend_from_slice(&cluster.to_be_bytes());
                put_u64(&mut out, nodes.len() as u64);
                for (node, address) in nodes {
                    put_u64(&mut out, u64::from(node.0));
                    put_bytes(&mut out, address.as_bytes());
                }
            }
            Response::AlreadyInitialised { cluster, node } => {
                out.push(3);
                out.extend_from_slice(&cluster.to_be_bytes());
                put_u64(&mut out, u64::from(node.0));
            }
            Response::Nodes(rows) => {
                out.push(4);
                put_u64(&mut out, rows.len() as u64);
                for row in rows {
                    put_u64(&mut out, u64::from(row.node.0));
                    put_bytes(&mut out, row.address.as_bytes());
                    put_bytes(&mut out, row.sql.as_bytes());
                    out.push(match row.state {
                        NodeState::Live => 0,
                        NodeState::Dead => 1,
                        NodeState::Draining => 2,
                        NodeState::Decommissioning => 3,
                        NodeState::Removed => 4,
                    });
                    put_u64(&mut out, u64::from(row.leaders));
                    put_u64(&mut out, u64::from(row.replicas));
                }
            }
            Response::Draining { leaders_left } => {
                out.push(5);
                put_u64(&mut out, u64::from(*leaders_left));
            }
            Response::Drained => out.push(6),
            Response::Replacing { shards_left } => {
                out.push(8);
                put_u64(&mut out, u64::from(*shards_left));
            }
            Response::Replaced => out.push(9),
            Response::Lines(lines) => {
                out.push(11);
                put_texts(&mut out, lines);
            }
            Response::NotYet { why } => {
                out.push(12);
                put_bytes(&mut out, why.as_bytes());
            }
            Response::Upgrade { now, newest, behind } => {
                out.push(10);
                put_u64(&mut out, u64::from(*now));
                put_u64(&mut out, u64::from(*newest));
                put_texts(&mut out, behind);
            }
            Response::Unsafe { losses, temporary } => {
                out.extend([13, u8::from(*temporary)]);
                put_texts(&mut out, losses);
            }
            Response::Error { message } => {
                out.push(7);
                put_bytes(&mut out, message.as_bytes());
            }
        }
        out.into()
    }

    /// The inverse of [`Response::encode`].
    pub fn decode(payload: Bytes) -> Result<Response, DecodeError> {
        let mut r = Reader::new(payload);
        check_version(&mut r)?;
        let response = match r.u8()? {
            1 => Response::Waiting { answered: texts(&mut r)?, missing: texts(&mut r)? },
            2 => {
                let cluster = cluster(&mut r)?;
                let mut nodes = Vec::new();
                for _ in 0..r.count(2)? {
                    nodes.push((node(&mut r)?, text(&mut r)?));
                }
                Response::Initialised { cluster, nodes }
            }
            3 => Response::AlreadyInitialised { cluster: cluster(&mut r)?, node: node(&mut r)? },
            4 => {
                let mut rows = Vec::new();
                for _ in 0..r.count(6)? {
                    rows.push(NodeRow {
                        node: node(&mut r)?,
                        address: text(&mut r)?,
                        sql: text(&mut r)?,
                        state: match r.u8()? {
                            0 => NodeState::Live,
                            1 => NodeState::Dead,
                            2 => NodeState::Draining,
                            3 => NodeState::Decommissioning,
                            4 => NodeState::Removed,
                            _ => return Err(DecodeError::Invalid("state of a node")),
                        },
                        leaders: r.u32()?,
                        replicas: r.u32()?,
                    });
                }
                Response::Nodes(rows)
            }
            5 => Response::Draining { leaders_left: r.u32()? },
            6 => Response::Drained,
            8 => Response::Replacing { shards_left: r.u32()? },
            9 => Response::Replaced,
            11 => Response::Lines(texts(&mut r)?),
            12 => Response::NotYet { why: text(&mut r)? },
            10 => Response::Upgrade { now: r.u32()?, newest: r.u32()?, behind: texts(&mut r)? },
            13 => Response::Unsafe { temporary: flag(&mut r)?, losses: texts(&mut r)? },
            7 => Response::Error { message: text(&mut r)? },
            _ => return Err(DecodeError::Invalid("kind of admin response")),
        };
        r.finish()?;
        Ok(response)
    }
}

fn check_version(r: &mut Reader) -> Result<(), DecodeError> {
    match r.u8()? {
        VERSION => Ok(()),
        _ => Err(DecodeError::Invalid("version of an admin message")),
    }
}

fn flag(r: &mut Reader) -> Result<bool, DecodeError> {
    match r.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Invalid("flag")),
    }
}

fn put_texts(out: &mut Vec<u8>, texts: &[String]) {
    put_u64(out, texts.len() as u64);
    for text in texts {
        put_bytes(out, text.as_bytes());
    }
}

fn texts(r: &mut Reader) -> Result<Vec<String>, DecodeError> {
    (0..r.count(1)?).map(|_| text(r)).collect()
}

fn text(r: &mut Reader) -> Result<String, DecodeError> {
    String::from_utf8(r.key()?).map_err(|_| DecodeError::Invalid("text"))
}

fn node(r: &mut Reader) -> Result<NodeId, DecodeError> {
    Ok(NodeId(r.u32()?))
}

fn cluster(r: &mut Reader) -> Result<u128, DecodeError> {
    Ok(r.txn()?.0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn request() -> impl Strategy<Value = Request> {
        prop_oneof![
            Just(Request::Init),
            Just(Request::NodeList),
            (any::<(u32, u32, bool)>(), 0..3usize).prop_map(|((old, new, force), kind)| {
                let (old, new) = (NodeId(old), NodeId(new));
                let all = [Removal::Drain(old), Removal::Decommission(old), Removal::Replace { old, new }];
                Request::Remove { removal: all[kind], force }
            }),
            any::<u32>().prop_map(|n| Request::Drain { node: NodeId(n) }),
            any::<(u32, u32)>().prop_map(|(o, n)| Request::Replace { old: NodeId(o), new: NodeId(n) }),
            any::<bool>().prop_map(|finish| Request::Upgrade { finish }),
        ]
    }

    fn row() -> impl Strategy<Value = NodeRow> {
        let state = prop_oneof![Just(NodeState::Live), Just(NodeState::Dead), Just(NodeState::Draining)];
        (any::<u32>(), any::<String>(), any::<String>(), state, any::<u32>(), any::<u32>()).prop_map(
            |(node, address, sql, state, leaders, replicas)| NodeRow {
                node: NodeId(node),
                address,
                sql,
                state,
                leaders,
                replicas,
            },
        )
    }

    fn response() -> impl Strategy<Value = Response> {
        prop_oneof![
            (any::<Vec<String>>(), any::<Vec<String>>())
                .prop_map(|(answered, missing)| Response::Waiting { answered, missing }),
            (any::<u128>(), any::<Vec<(u32, String)>>()).prop_map(|(cluster, nodes)| {
                let nodes = nodes.into_iter().map(|(n, a)| (NodeId(n), a)).collect();
                Response::Initialised { cluster, nodes }
            }),
            (any::<u128>(), any::<u32>())
                .prop_map(|(cluster, n)| Response::AlreadyInitialised { cluster, node: NodeId(n) }),
            prop::collection::vec(row(), 0..5).prop_map(Response::Nodes),
            any::<u32>().prop_map(|leaders_left| Response::Draining { leaders_left }),
            Just(Response::Drained),
            any::<(Vec<String>, bool)>()
                .prop_map(|(losses, temporary)| Response::Unsafe { losses, temporary }),
            any::<u32>().prop_map(|shards_left| Response::Replacing { shards_left }),
            Just(Response::Replaced),
            any::<(u32, u32, Vec<String>)>().prop_map(|(now, newest, behind)| Response::Upgrade {
                now,
                newest,
                behind
            }),
            any::<String>().prop_map(|message| Response::Error { message }),
        ]
    }

    proptest! {
        #[test]
        fn p1_roundtrip(request in request(), response in response()) {
            prop_assert_eq!(request.encode()[0], ADMIN_REQUEST);
            prop_assert_eq!(Request::decode(request.encode()).unwrap(), request);
            prop_assert_eq!(Response::decode(response.encode()).unwrap(), response);
        }

        #[test]
        fn p2_an_unknown_kind_is_refused(bytes: Vec<u8>, kind in 128u8..) {
            let behind = |head: &[u8]| Bytes::from([head, &bytes].concat());
            prop_assert!(Request::decode(behind(&[ADMIN_REQUEST, VERSION, kind])).is_err());
            prop_assert!(Response::decode(behind(&[VERSION, kind])).is_err());
        }

        #[test]
        fn p2_garbage_never_panics(bytes: Vec<u8>, kind in 0u8..15) {
            let behind = |head: &[u8]| Bytes::from([head, &bytes].concat());
            let _ = Request::decode(bytes.clone().into());
            let _ = Response::decode(bytes.clone().into());
            let _ = Request::decode(behind(&[ADMIN_REQUEST, VERSION, kind]));
            let _ = Response::decode(behind(&[VERSION, kind]));
        }

        #[test]
        fn p2_no_prefix_decodes(request in request(), response in response()) {
            let (request, response) = (request.encode(), response.encode());
            for end in 0..request.len() {
                prop_assert!(Request::decode(request.slice(..end)).is_err());
            }
            for end in 0..response.len() {
                prop_assert!(Response::decode(response.slice(..end)).is_err());
            }
        }
    }

    #[test]
    fn p2_a_claimed_length_allocates_nothing() {
        let mut claim = vec![VERSION, 4];
        put_u64(&mut claim, u64::MAX);
        assert_eq!(Response::decode(claim.into()), Err(DecodeError::Invalid("count")));
    }

    #[test]
    fn p3_another_version_is_refused_by_name() {
        let next = Bytes::from_static(&[ADMIN_REQUEST, VERSION + 1, 1]);
        let refused = Request::decode(next).unwrap_err();
        assert_eq!(refused.to_string(), "invalid version of an admin message");
    }
}
