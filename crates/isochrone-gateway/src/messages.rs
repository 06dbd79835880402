//! What gateways tell each other, as bytes.
//!
//!     message   version, kind, fields          1 Freeze   id, tables held, tables more, until, wait_ms
//!                                               2 Publish  id, version of the catalog
//!                                               3 Release  id
//!                                               4 Sequence oid, epoch, base
//!                                               5 Notified commit timestamp (cluster version 2)
//!                                               6 Notified commit timestamp, database (cluster version 4)
//!                                              16 Vacate   oid of a database, force
//!                                              17 Lock     id, step, until, wait_ms (cluster version 3)
//!                                              18 Labels   version of the catalog, labels (cluster version 3)
//!                                              19 Statistics table id, timestamp (cluster version 3)
//!                                              20 Zones    (cluster version 4)
//!     answer    version, kind                  1 Frozen   2 Waiting   3 Lost   4 Done   17 Deadlock
//!     step      number, held, u8 (0 no request, 1 queue, 2 take), then the request:
//!               database, oid, mode u8, modes held u8, pid, since
//!
//! First byte: the version of the encoding ([`VERSION`]). Varints and length-checked fields of
//! `isochrone_base::codec`; a reader that meets a version or a kind it does not know refuses the message. Bytes from
//! the network never panic, and nothing is allocated by a declared length.

use isochrone_base::codec::{DecodeError, Reader, put_ts, put_txn, put_u64};
use isochrone_base::{Bytes, Timestamp, TxnId};
use isochrone_catalog::codec::{get_str, put_str};

use crate::locks::{Mode, Modes, Relation, Request};
use crate::new_labels::{NEW_LABELS_MAX, Place};

/// Version of the encoding written today.
pub const VERSION: u8 = 1;
/// The kind of the requests that go to [`crate::services::Exporter`] (cluster version 4).
pub const EXPORT: u8 = 96;
/// Tables one message may name; more are refused.
pub const TABLES_MAX: usize = 10_000;

/// What a transaction wants of the other gateways' lock tables now.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LockStep {
    /// Rises with every step, so that a late message changes nothing.
    pub number: u64,
    /// So many of its locks must be held, from the first on. Later ones are released.
    pub held: u32,
    /// The next lock.
    pub wanted: Option<Request>,
    /// Grant it if it is free. Otherwise the request only keeps its place in the queue.
    pub take: bool,
}

/// From one gateway to all others. `id` is the id of the DDL transaction's attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Take, keep and release table locks. They are kept until this timestamp is past.
    Lock {
        /// Who locks.
        id: TxnId,
        /// What it wants.
        step: LockStep,
        /// The freeze's end.
        until: Timestamp,
        /// Answer after this many milliseconds, if not before.
        wait_ms: u64,
    },
    /// At cluster version 2: keep these tables (by their numbers) from everybody until this timestamp is past.
    Freeze {
        /// Who freezes.
        id: TxnId,
        /// Frozen by an earlier message.
        held: Vec<u32>,
        /// To be frozen now.
        more: Vec<u32>,
        /// The freeze's end.
        until: Timestamp,
        /// Answer after this many milliseconds, if not before.
        wait_ms: u64,
    },
    /// The transaction has committed this version of the catalog: read it, then let go.
    Publish {
        /// Who froze, if it froze anything.
        id: TxnId,
        /// The catalog's version.
        version: u64,
    },
    /// These enum labels are about to be committed (NL1).
    Labels {
        /// The version of the catalog that will have them.
        version: u64,
        /// Their places and names.
        labels: Vec<(Place, String)>,
    },
    /// A table's stored statistics are to be read again.
    Statistics {
        /// The id in the table's keys.
        table_id: u32,
        /// When they were last found to be true.
        taken: Timestamp,
    },
    /// The settings of zones have changed, and are to be read again.
    Zones,
    /// The transaction has changed nothing: let go.
    Release {
        /// Who froze.
        id: TxnId,
    },
    /// Notifications were committed: who has listeners reads the queue.
    Notified {
        /// The commit timestamp.
        at: Timestamp,
        /// Their database, since cluster version 4.
        database: Option<u32>,
    },
    /// Is a database without sessions ([`Answer::Done`], else [`Answer::Waiting`])? Since cluster version 2.
    Vacate {
        /// Its oid.
        database: u32,
        /// They are to end.
        force: bool,
    },
    /// A sequence was set: values of epochs before this one are not given out any more.
    Sequence {
        /// The sequence.
        oid: u32,
        /// Its new epoch.
        epoch: u64,
        /// Its new base.
        base: i128,
    },
}

/// What a gateway says to that.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Freeze: all of them are frozen here, until then.
    Frozen,
    /// Freeze: transactions still use some of them; ask again.
    Waiting,
    /// Freeze: what should be held is not; the transaction must not commit.
    Lost,
    /// Lock: the wait was chosen to end a deadlock.
    Deadlock,
    /// Everything else: done.
    Done,
}

fn put_tables(out: &mut Vec<u8>, tables: &[u32]) {
    put_u64(out, tables.len() as u64);
    for t in tables {
        put_u64(out, u64::from(*t));
    }
}

fn get_tables(r: &mut Reader) -> Result<Vec<u32>, DecodeError> {
    let n = r.count(1)?;
    if n > TABLES_MAX {
        return Err(DecodeError::Invalid("number of tables"));
    }
    (0..n).map(|_| r.u32()).collect()
}

fn put_labels(out: &mut Vec<u8>, labels: &[(Place, String)]) {
    put_u64(out, labels.len() as u64);
    for (place, name) in labels {
        for number in [place.database, place.ty, place.order] {
            put_u64(out, number.into());
        }
        put_str(out, name);
    }
}

fn get_labels(r: &mut Reader) -> Result<Vec<(Place, String)>, DecodeError> {
    let n = r.count(4)?;
    if n > NEW_LABELS_MAX {
        return Err(DecodeError::Invalid("number of labels"));
    }
    (0..n).map(|_| Ok((Place { database: r.u32()?, ty: r.u32()?, order: r.u32()? }, get_str(r)?))).collect()
}

fn put_step(out: &mut Vec<u8>, step: &LockStep) {
    put_u64(out, step.number);
    put_u64(out, step.held.into());
    let Some(request) = &step.wanted else { return out.push(0) };
    out.push(if request.yields { 3 } else { 1 + u8::from(step.take) });
    put_u64(out, request.relation.database.into());
    put_u64(out, request.relation.oid.into());
    out.extend([request.mode as u8, request.holds.0]);
    put_u64(out, request.pid.cast_unsigned().into());
    put_ts(out, request.since);
}

fn get_step(r: &mut Reader) -> Result<LockStep, DecodeError> {
    let step = LockStep { number: r.u64()?, held: r.u32()?, wanted: None, take: false };
    let (take, yields) = match r.u8()? {
        0 => return Ok(step),
        kind @ 1..=3 => (kind == 2, kind == 3),
        _ => return Err(DecodeError::Invalid("kind of step")),
    };
    let relation = Relation { database: r.u32()?, oid: r.u32()? };
    let mode = Mode::ALL.get(usize::from(r.u8()?)).copied().filter(|mode| !mode.is_weak());
    let (mode, holds) = (mode.ok_or(DecodeError::Invalid("lock mode"))?, Modes(r.u8()?));
    let request = Request { relation, mode, holds, yields, pid: r.u32()?.cast_signed(), since: r.ts()? };
    Ok(LockStep { wanted: Some(request), take, ..step })
}

impl Message {
    /// As bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        match self {
            Message::Freeze { id, held, more, until, wait_ms } => {
                out.push(1);
                put_txn(&mut out, *id);
                put_tables(&mut out, held);
                put_tables(&mut out, more);
                put_ts(&mut out, *until);
                put_u64(&mut out, *wait_ms);
            }
            Message::Lock { id, step, until, wait_ms } => {
                out.push(17);
                put_txn(&mut out, *id);
                put_step(&mut out, step);
                put_ts(&mut out, *until);
                put_u64(&mut out, *wait_ms);
            }
            Message::Publish { id, version } => {
                out.push(2);
                put_txn(&mut out, *id);
                put_u64(&mut out, *version);
            }
            Message::Labels { version, labels } => {
                out.push(18);
                put_u64(&mut out, *version);
                put_labels(&mut out, labels);
            }
            Message::Statistics { table_id, taken } => {
                out.push(19);
                put_u64(&mut out, (*table_id).into());
                put_ts(&mut out, *taken);
            }
            Message::Zones => out.push(20),
            Message::Vacate { database, force } => {
                out.push(16);
                put_u64(&mut out, (*database).into());
                out.push((*force).into());
            }
            Message::Release { id } => {
                out.push(3);
                put_txn(&mut out, *id);
            }
            Message::Notified { at, database } => {
                out.push(if database.is_some() { 6 } else { 5 });
                put_ts(&mut out, *at);
                database.iter().for_each(|oid| put_u64(&mut out, (*oid).into()));
            }
            Message::Sequence { oid, epoch, base } => {
                out.push(4);
                put_u64(&mut out, u64::from(*oid));
                put_u64(&mut out, *epoch);
                out.extend_from_slice(&base.to_be_bytes());
            }
        }
        out.into()
    }

    /// The inverse of [`Message::encode`].
    pub fn decode(bytes: Bytes) -> Result<Message, DecodeError> {
        let mut r = Reader::new(bytes);
        let kind = kind(&mut r)?;
        let message = match kind {
            1 => Message::Freeze {
                id: r.txn()?,
                held: get_tables(&mut r)?,
                more: get_tables(&mut r)?,
                until: r.ts()?,
                wait_ms: r.u64()?,
            },
            2 => Message::Publish { id: r.txn()?, version: r.u64()? },
            16 => Message::Vacate { database: r.u32()?, force: r.u8()? == 1 },
            17 => Message::Lock { id: r.txn()?, step: get_step(&mut r)?, until: r.ts()?, wait_ms: r.u64()? },
            18 => Message::Labels { version: r.u64()?, labels: get_labels(&mut r)? },
            19 => Message::Statistics { table_id: r.u32()?, taken: r.ts()? },
            20 => Message::Zones,
            3 => Message::Release { id: r.txn()? },
            4 => {
                let (oid, epoch) = (r.u32()?, r.u64()?);
                let base = r.take(16)?[..].try_into().map_err(|_| DecodeError::Invalid("base"))?;
                Message::Sequence { oid, epoch, base: i128::from_be_bytes(base) }
            }
            5 => Message::Notified { at: r.ts()?, database: None },
            6 => Message::Notified { at: r.ts()?, database: Some(r.u32()?) },
            _ => return Err(DecodeError::Invalid("kind of message")),
        };
        r.finish()?;
        Ok(message)
    }
}

impl Answer {
    /// As bytes.
    pub fn encode(self) -> Bytes {
        let kind = match self {
            Answer::Frozen => 1,
            Answer::Waiting => 2,
            Answer::Lost => 3,
            Answer::Done => 4,
            Answer::Deadlock => 17,
        };
        vec![VERSION, kind].into()
    }

    /// The inverse of [`Answer::encode`].
    pub fn decode(bytes: Bytes) -> Result<Answer, DecodeError> {
        let mut r = Reader::new(bytes);
        let answer = match kind(&mut r)? {
            1 => Answer::Frozen,
            2 => Answer::Waiting,
            3 => Answer::Lost,
            4 => Answer::Done,
            17 => Answer::Deadlock,
            _ => return Err(DecodeError::Invalid("kind of answer")),
        };
        r.finish()?;
        Ok(answer)
    }
}

fn kind(r: &mut Reader) -> Result<u8, DecodeError> {
    if r.u8()? != VERSION {
        return Err(DecodeError::Invalid("version of the encoding"));
    }
    r.u8()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn all() -> Vec<Message> {
        let id = TxnId(7 << 100);
        let (relation, holds) = (Relation { database: 5, oid: 16_384 }, Mode::RowShare.into());
        let request =
            Request { relation, mode: Mode::Share, pid: 1 << 20, since: Timestamp(98), holds, yields: false };
        let lock = |step| Message::Lock { id, step, until: Timestamp(99), wait_ms: 250 };
        vec![
            lock(LockStep { number: 3, held: 1, wanted: Some(request), take: true }),
            lock(LockStep { wanted: Some(Request { yields: true, ..request }), ..LockStep::default() }),
            lock(LockStep::default()),
            Message::Freeze {
                id,
                held: vec![16_384, 5],
                more: vec![u32::MAX],
                until: Timestamp(99),
                wait_ms: 1_000,
            },
            Message::Publish { id, version: 300 },
            Message::Labels {
                version: 300,
                labels: vec![(Place { database: 5, ty: 6, order: 7 }, "ä".into())],
            },
            Message::Release { id },
            Message::Zones,
            Message::Statistics { table_id: 100, taken: Timestamp(99) },
            Message::Notified { at: Timestamp(99), database: None },
            Message::Notified { at: Timestamp(99), database: Some(16_384) },
            Message::Sequence { oid: 16_400, epoch: 3, base: i128::MIN },
        ]
    }

    #[test]
    fn roundtrip() {
        for m in all() {
            let bytes = m.encode();
            assert_eq!(Message::decode(bytes.clone()), Ok(m));
            for cut in 0..bytes.len() {
                assert!(Message::decode(bytes.slice(..cut)).is_err(), "cut at {cut}");
            }
            let mut other = bytes.to_vec();
            other[0] = 9;
            assert!(Message::decode(other.into()).is_err());
        }
        for a in [Answer::Frozen, Answer::Waiting, Answer::Lost, Answer::Done, Answer::Deadlock] {
            assert_eq!(Answer::decode(a.encode()), Ok(a));
        }
        assert!(Answer::decode(vec![VERSION, 5].into()).is_err());
    }

    proptest! {
        #[test]
        fn garbage_never_panics(b: Vec<u8>, which in 0..all().len(), at: usize, to: u8) {
            let _ = Answer::decode(b.clone().into());
            let _ = Message::decode(b.into());
            let mut m = all()[which].encode().to_vec();
            let at = at % m.len();
            m[at] = to;
            let _ = Message::decode(m.into());
        }
    }
}
